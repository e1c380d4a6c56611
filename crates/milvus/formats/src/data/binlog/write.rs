//! Writes logs: a subset of the rows of an existing log, or new values.
//!
//! The column's metadata is copied unchanged, so that every reader of the old log can read the new one. Values are
//! written with plain encoding and without compression: vectors hardly compress, and no codec is needed.

use std::sync::Arc;

use bytes::Bytes;
use parquet::basic::{ConvertedType, Repetition, Type as PhysicalType};
use parquet::column::writer::ColumnWriter;
use parquet::data_type::{ByteArray, FixedLenByteArray};
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{Type, TypePtr};

use super::lists::{ListLevels, ListType};
use super::parquet::call_library;
use super::{
    Descriptor, EventKind, HEADER_LEN, Log, MAGIC, MAGIC_LEN, POST_HEADERS_LEN, Parquet, Physical, TIMES_LEN, Values,
};
use crate::Error;

const TOO_LONG: Error = Error::binlog("the data is too large for a binlog");
const OTHER_TYPE: Error = Error::binlog("the type of the values differs from the column type");
/// Parquet's converted types of Milvus's data types: Int8, Int16, String, VarChar and Text. Milvus refuses such a
/// column without it.
const CONVERTED_TYPES: [(i32, ConvertedType); 5] = [
    (2, ConvertedType::INT_8),
    (3, ConvertedType::INT_16),
    (20, ConvertedType::UTF8),
    (21, ConvertedType::UTF8),
    (25, ConvertedType::UTF8),
];

/// Creates a log with the rows of another log whose positions are kept, as one event. `None` if no row is kept.
///
/// # Errors
/// The log cannot be read completely.
pub fn only(bytes: &[u8], keep: &dyn Fn(usize) -> bool) -> Result<Option<Vec<u8>>, Error> {
    let log = Log::read(bytes)?;
    let first = log.events.first().ok_or(Error::binlog("there are no rows"))?;
    let column = log.column()?.only(keep);
    if column.valid.is_empty() {
        return Ok(None);
    }

    let parquet = Parquet::read(first.payload)?;
    let original = parquet.metadata.file_metadata();
    let is_optional = parquet.columns.iter().any(|column| column.is_optional);
    if !is_optional && column.valid.contains(&false) {
        return Err(OTHER_TYPE);
    }
    let schema = original.schema_descr().root_schema_ptr();
    let valid = is_optional.then_some(&column.valid[..]);
    let payload = encode(schema, original.key_value_metadata().cloned(), &column.values, valid)?;

    let descriptor_len = u32::from_le_bytes([bytes[13], bytes[14], bytes[15], bytes[16]]) as usize;
    let (head, event) = bytes.split_at(MAGIC_LEN + descriptor_len);
    let from = log.events.iter().map(|event| event.from).min().unwrap_or_default();
    let to = log.events.iter().map(|event| event.to).max().unwrap_or_default();
    let mut out = head.to_vec();
    put_event(&mut out, &event[..8], first.kind, from, to, &payload)?;
    Ok(Some(out))
}

/// Creates a log with these values.
///
/// # Errors
/// The values do not match the physical type, or are too many for one log.
pub fn log(at: &Descriptor, kind: EventKind, physical: Physical, values: &Values) -> Result<Vec<u8>, Error> {
    let schema = make_schema(physical, at.data_type, Repetition::REQUIRED)?;
    wrap(at, kind, false, &encode(schema, None, values, None)?)
}

/// Creates an insert log of a nullable field. `valid` says for each row whether it has one of `values`.
///
/// # Errors
/// As [`log`], or `values` are not as many as the valid rows.
pub fn nullable_log(at: &Descriptor, physical: Physical, values: &Values, valid: &[bool]) -> Result<Vec<u8>, Error> {
    if valid.iter().filter(|is_valid| **is_valid).count() != values.len() {
        return Err(Error::binlog("the numbers of values and of valid rows differ"));
    }
    let schema = make_schema(physical, at.data_type, Repetition::OPTIONAL)?;
    wrap(at, EventKind::Insert, true, &encode(schema, None, values, Some(valid))?)
}

/// Creates an insert log in which each row is a list of [elements](super::ListForm::Elements). `valid` is given for a
/// nullable field, and says for each row whether it has one of `lists`.
pub(crate) fn list_log(
    at: &Descriptor,
    list_type: &ListType,
    lists: &[Vec<u8>],
    valid: Option<&[bool]>,
) -> Result<Vec<u8>, Error> {
    let all_valid = vec![true; lists.len()];
    let rows = valid.unwrap_or(&all_valid);
    if rows.iter().filter(|is_valid| **is_valid).count() != lists.len() {
        return Err(OTHER_TYPE);
    }

    let mut lists = lists.iter().map(Vec::as_slice);
    let levels = ListLevels { has_null_rows: valid.is_some(), nullable: list_type.nullable.clone() };
    let items = levels.flatten(rows.iter().map(|is_valid| if *is_valid { lists.next() } else { None }))?;
    let values = Values::collect(list_type.item, &items.values).ok_or(OTHER_TYPE)?;

    let schema = make_list_schema(list_type, valid.is_some())?;
    let payload = encode_with(schema, None, |writer| {
        write_values(writer, &values, Some(&items.definitions), Some(&items.repetitions))
    })?;
    wrap(at, EventKind::Insert, valid.is_some(), &payload)
}

/// Puts a Parquet file into a log, as its only event.
fn wrap(at: &Descriptor, kind: EventKind, is_nullable: bool, payload: &[u8]) -> Result<Vec<u8>, Error> {
    let nullable = if is_nullable { r#""nullable":true,"# } else { "" };
    let extras = format!(r#"{{{nullable}"original_size":"{}"}}"#, payload.len());
    let mut out = MAGIC.to_le_bytes().to_vec();
    let len = HEADER_LEN + super::DESCRIPTOR_LEN + POST_HEADERS_LEN + 4 + extras.len();
    put_header(&mut out, &[0; 8], 0, len)?;
    for id in [at.collection, at.partition, at.segment, at.field] {
        out.extend(id.to_le_bytes());
    }
    out.extend(at.from.to_le_bytes());
    out.extend(at.to.to_le_bytes());
    out.extend(at.data_type.to_le_bytes());
    out.push(super::DESCRIPTOR_LEN as u8);
    out.extend([TIMES_LEN as u8; POST_HEADERS_LEN - 1]);
    out.extend((extras.len() as u32).to_le_bytes());
    out.extend(extras.bytes());
    put_event(&mut out, &[0; 8], kind, at.from, at.to, payload)?;
    Ok(out)
}

/// The schema of a Parquet file with the one column that Milvus expects.
fn make_schema(physical: Physical, data_type: i32, repetition: Repetition) -> Result<TypePtr, Error> {
    make_group("schema", None, make_leaf("val", physical, data_type, repetition)?)
}

/// Like [`make_schema`], for a column of lists.
fn make_list_schema(list_type: &ListType, has_null_rows: bool) -> Result<TypePtr, Error> {
    let repetition = |is_nullable: bool| if is_nullable { Repetition::OPTIONAL } else { Repetition::REQUIRED };
    let (has_null_items, above) = list_type.nullable.split_last().ok_or(OTHER_TYPE)?;

    let mut element = make_leaf("item", list_type.item, list_type.data_type, repetition(*has_null_items))?;
    let lists = above.iter().rev().map(|is_nullable| ("item", *is_nullable));
    for (name, is_nullable) in lists.chain([("val", has_null_rows)]) {
        let repeated = make_group("list", Some((Repetition::REPEATED, ConvertedType::NONE)), element)?;
        element = make_group(name, Some((repetition(is_nullable), ConvertedType::LIST)), repeated)?;
    }
    make_group("schema", None, element)
}

/// A group with one member. Only the root has no repetition.
fn make_group(name: &str, kind: Option<(Repetition, ConvertedType)>, member: TypePtr) -> Result<TypePtr, Error> {
    let mut group = Type::group_type_builder(name).with_fields(vec![member]);
    if let Some((repetition, converted)) = kind {
        group = group.with_repetition(repetition).with_converted_type(converted);
    }
    call_library(OTHER_TYPE, || Ok(Arc::new(group.build()?)))
}

fn make_leaf(name: &str, physical: Physical, data_type: i32, repetition: Repetition) -> Result<TypePtr, Error> {
    let (kind, width) = match physical {
        Physical::Bool => (PhysicalType::BOOLEAN, -1),
        Physical::Int32 => (PhysicalType::INT32, -1),
        Physical::Int64 => (PhysicalType::INT64, -1),
        Physical::Float => (PhysicalType::FLOAT, -1),
        Physical::Double => (PhysicalType::DOUBLE, -1),
        Physical::Text => (PhysicalType::BYTE_ARRAY, -1),
        Physical::Fixed(width) => (PhysicalType::FIXED_LEN_BYTE_ARRAY, i32::try_from(width).map_err(|_| TOO_LONG)?),
    };
    let converted = CONVERTED_TYPES.iter().find(|(number, _)| *number == data_type);
    let converted = converted.map_or(ConvertedType::NONE, |(_, converted)| *converted);

    call_library(OTHER_TYPE, || {
        let column = Type::primitive_type_builder(name, kind).with_length(width).with_repetition(repetition);
        Ok(Arc::new(column.with_converted_type(converted).build()?))
    })
}

/// Encodes a Parquet file with one column. `valid` is given if that is optional.
fn encode(
    schema: TypePtr,
    metadata: Option<Vec<KeyValue>>,
    values: &Values,
    valid: Option<&[bool]>,
) -> Result<Vec<u8>, Error> {
    let levels: Option<Vec<i16>> = valid.map(|valid| valid.iter().copied().map(i16::from).collect());
    encode_with(schema, metadata, |writer| write_values(writer, values, levels.as_deref(), None))
}

fn encode_with(
    schema: TypePtr,
    metadata: Option<Vec<KeyValue>>,
    write: impl FnOnce(&mut ColumnWriter<'_>) -> ParquetResult<usize>,
) -> Result<Vec<u8>, Error> {
    let properties = WriterProperties::builder()
        .set_dictionary_enabled(false)
        .set_statistics_enabled(EnabledStatistics::None)
        .set_offset_index_disabled(true)
        .set_key_value_metadata(metadata);

    call_library(OTHER_TYPE, || {
        let mut file = SerializedFileWriter::new(Vec::new(), schema, Arc::new(properties.build()))?;
        let mut row_group = file.next_row_group()?;
        if let Some(mut column) = row_group.next_column()? {
            write(column.untyped())?;
            column.close()?;
        }
        row_group.close()?;
        file.into_inner()
    })
}

fn write_values(
    writer: &mut ColumnWriter<'_>,
    values: &Values,
    levels: Option<&[i16]>,
    repetitions: Option<&[i16]>,
) -> ParquetResult<usize> {
    fn split<T, const WIDTH: usize>(bytes: &[u8], from_bytes: fn([u8; WIDTH]) -> T) -> Vec<T> {
        bytes.as_chunks().0.iter().copied().map(from_bytes).collect()
    }

    match (writer, values) {
        (ColumnWriter::BoolColumnWriter(writer), Values::Fixed(1, bytes)) => {
            writer.write_batch(&split(bytes, |[byte]| byte & 1 == 1), levels, repetitions)
        }
        (ColumnWriter::Int32ColumnWriter(writer), Values::Fixed(4, bytes)) => {
            writer.write_batch(&split(bytes, i32::from_le_bytes), levels, repetitions)
        }
        (ColumnWriter::Int64ColumnWriter(writer), Values::Numbers(numbers)) => {
            writer.write_batch(numbers, levels, repetitions)
        }
        (ColumnWriter::FloatColumnWriter(writer), Values::Fixed(4, bytes)) => {
            writer.write_batch(&split(bytes, f32::from_le_bytes), levels, repetitions)
        }
        (ColumnWriter::DoubleColumnWriter(writer), Values::Fixed(8, bytes)) => {
            writer.write_batch(&split(bytes, f64::from_le_bytes), levels, repetitions)
        }
        (ColumnWriter::ByteArrayColumnWriter(writer), Values::Texts(texts)) => {
            writer.write_batch(&texts.iter().cloned().map(ByteArray::from).collect::<Vec<_>>(), levels, repetitions)
        }
        (ColumnWriter::FixedLenByteArrayColumnWriter(writer), Values::Fixed(width, bytes))
            if writer.get_descriptor().type_length() as usize == *width =>
        {
            writer.write_batch(&split_vectors(bytes, *width), levels, repetitions)
        }
        _ => Err(ParquetError::General("the values have another type".into())),
    }
}

fn split_vectors(bytes: &[u8], width: usize) -> Vec<FixedLenByteArray> {
    let bytes = Bytes::copy_from_slice(bytes);
    bytes.chunks_exact(width).map(|vector| ByteArray::from(bytes.slice_ref(vector)).into()).collect()
}

fn put_header(out: &mut Vec<u8>, time: &[u8], kind: i8, len: usize) -> Result<(), Error> {
    let too_long = |_| TOO_LONG;
    let next = i32::try_from(out.len() + len).map_err(too_long)?;
    out.extend(time);
    out.push(kind as u8);
    out.extend(i32::try_from(len).map_err(too_long)?.to_le_bytes());
    out.extend(next.to_le_bytes());
    Ok(())
}

fn put_event(out: &mut Vec<u8>, time: &[u8], kind: EventKind, from: u64, to: u64, payload: &[u8]) -> Result<(), Error> {
    let kind = match kind {
        EventKind::Insert => 1,
        EventKind::Delete => 2,
        EventKind::Other(other) => other,
    };
    put_header(out, time, kind, HEADER_LEN + TIMES_LEN + payload.len())?;
    out.extend(from.to_le_bytes());
    out.extend(to.to_le_bytes());
    out.extend(payload);
    Ok(())
}
