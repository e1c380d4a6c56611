//! Decodes the columns of inserts and the keys of deletes into the values that binlogs have.
//!
//! Field numbers are those of `msg.proto` and `schema.proto` in milvus-proto v3.0.0; the types of the columns are those
//! of `storage/payload_writer.go` in Milvus 2.4. The proxy has filled in default values and generated keys already.

use prost::Message;
use prost::encoding::encode_varint;

use super::message::{FIELD_OF_COLUMN, LogMessage, TIMES};
use crate::data::binlog::{self, Descriptor, EventKind, Physical, Values};
use crate::data::logical::ElementType;
use crate::data::logical::bm25::{self, TermField};
use crate::data::logical::meta::{CollectionSchema, FieldSchema};
use crate::data::long_texts::TEXT;
use crate::data::salvage::schema::{ROW_ID_FIELD, TIME_FIELD, type_name};
use crate::data::salvage::{PrimaryKey, format_delete};
use crate::metadata::wire::{Content, fields, put_bytes, read_bytes, read_id, read_number, read_packed};
use crate::{Error, ErrorKind};

const ROW_IDS_OF_INSERT: u32 = 11;
pub(crate) const COLUMNS_OF_INSERT: u32 = 13;
const KEYS_OF_DELETE: u32 = 12;
const NUMBERS_AND_TEXTS_OF_KEYS: [u32; 2] = [1, 2];
pub(crate) const SCALARS: u32 = 3;
pub(crate) const VECTORS: u32 = 4;
pub(crate) const VALID_OF_COLUMN: u32 = 7;
/// A `ScalarField` and a `VectorField` have the same for their rows, or in an array for its elements.
pub(crate) const VALID_OF_SCALARS: u32 = 17;
pub(crate) const VALID_OF_VECTORS: u32 = 9;
pub(crate) const VALUES: u32 = 1;

/// Milvus's numbers of data types.
pub(crate) const STRING: i32 = 20;
pub(crate) const JSON: i32 = 23;
pub(crate) const GEOMETRY: i32 = 24;
pub(crate) const TIMESTAMPTZ: i32 = 26;
pub(crate) const ARRAY_OF_VECTORS: i32 = 106;
/// The field of a `VectorField` whose floats are in a message of their own.
pub(crate) const FLOAT_VECTORS: u32 = 2;
const PATH_OF_TEXTS: &[u32] = &[SCALARS, 6, VALUES];

/// The values of one field that are not in a log yet.
#[derive(Clone, Debug)]
pub(crate) struct Column {
    schema: FieldSchema,
    physical: Physical,
    source: Source,
    /// Without the nulls.
    values: Values,
    /// For a nullable field, whether each row has a value.
    valid: Option<Vec<bool>>,
    /// The column's default value as a `ValueField`; empty without one.
    default: Vec<u8>,
    /// For an array whose elements may be null or arrays.
    element_type: Option<ElementType>,
    /// For a member of a struct that older rows may lack, the oldest member.
    sibling: Option<Box<Column>>,
}

/// The default value of a field. At most one is set.
#[derive(Clone, PartialEq, Message)]
struct ValueField {
    #[prost(bool, optional, tag = "1")]
    flag: Option<bool>,
    #[prost(int32, optional, tag = "2")]
    int: Option<i32>,
    #[prost(int64, optional, tag = "3")]
    long: Option<i64>,
    #[prost(float, optional, tag = "4")]
    float: Option<f32>,
    #[prost(double, optional, tag = "5")]
    double: Option<f64>,
    #[prost(bytes, optional, tag = "6")]
    text: Option<Vec<u8>>,
    #[prost(bytes, optional, tag = "7")]
    bytes: Option<Vec<u8>>,
    #[prost(int64, optional, tag = "8")]
    timestamp: Option<i64>,
}

/// Where a message has the values of a column.
#[derive(Clone, Copy, Debug)]
enum Source {
    /// The row IDs of the request.
    RowIds,
    /// The times of its rows.
    Times,
    /// At this path of field numbers, in the request's column of the field.
    Column(&'static [u32]),
    /// The values are the term vectors of the texts in this field, by the standard analyzer.
    Terms(i64),
    /// Nowhere: they are term vectors that only Milvus can compute. The restore asks it for them.
    Deferred,
    /// The values are the entries of a delta log.
    Deletes,
}

impl Column {
    /// The empty columns of a collection's rows, with those that Milvus leaves out of the schema that it returns.
    pub(super) fn of_inserts(schema: &CollectionSchema) -> Result<Vec<Self>, Error> {
        let term_fields = TermField::all_of(schema)?;
        let mut columns = Vec::new();
        for field in schema.list_stored_fields() {
            let column = Self::of_field_in(schema, &field)?;
            let source = match term_fields.iter().find(|terms| terms.id == field.field_id) {
                Some(terms) if terms.is_standard() => Source::Terms(terms.text_id),
                Some(_) => Source::Deferred,
                None if field.field_id == ROW_ID_FIELD => Source::RowIds,
                None if field.field_id == TIME_FIELD => Source::Times,
                None => column.source,
            };
            columns.push(Self { source, ..column });
        }
        Ok(columns)
    }

    /// The empty column of a delta log.
    pub(super) fn of_deletes() -> Self {
        let schema = FieldSchema { name: "deletes".into(), data_type: STRING, ..FieldSchema::default() };
        Self::new(schema, Physical::Text, Source::Deletes)
    }

    /// The ID of its field; 0 for deletes.
    pub(super) fn field(&self) -> i64 {
        self.schema.field_id
    }

    /// Whether the column gets logs.
    pub(super) fn has_logs(&self) -> bool {
        !matches!(self.source, Source::Deferred)
    }

    /// Appends the values of a message with this number of rows.
    pub(super) fn append(&mut self, message: &LogMessage<'_>, rows: usize) -> Result<(), Error> {
        // Every Milvus with the streaming service can analyze texts for a client.
        if !self.has_logs() && message.is_streaming {
            return Ok(());
        }

        let binlog::Column { values, valid } = self.read(message, rows)?;
        if let Some(all) = &mut self.valid {
            all.extend(valid);
        }
        self.values.append(values)
    }

    /// The values that a message with this number of rows has for the field.
    pub(crate) fn read(&self, message: &LogMessage<'_>, rows: usize) -> Result<binlog::Column, Error> {
        if let Some(sibling) = &self.sibling
            && find_column(message.payload, self.schema.field_id).is_none()
        {
            let binlog::Column { values, valid } = sibling.read(message, rows)?;
            let nulls = values.iter().map(|value| sibling.schema.imitate_with_nulls(&value));
            return Ok(binlog::Column { values: Values::Texts(nulls.collect::<Result<_, _>>()?), valid });
        }

        let (mut values, valid) = self.decode(message, rows)?;
        if let Values::Texts(arrays) = &mut values {
            match &self.element_type {
                Some(element_type) => {
                    *arrays = arrays.iter().map(|array| element_type.decode(array)).collect::<Result<_, _>>()?;
                }
                None if self.schema.data_type == ARRAY_OF_VECTORS => {
                    arrays.iter_mut().for_each(|array| *array = unwrap_vectors(array));
                }
                None => {}
            }
        }

        let count = values.len();
        let is_whole = !matches!(&values, Values::Fixed(width, bytes) if !bytes.len().is_multiple_of(*width));
        // A null vector has no placeholder.
        let is_compact = valid.len() == rows && count == valid.iter().filter(|is_valid| **is_valid).count();
        if is_whole && is_compact && self.valid.is_some() {
            return Ok(binlog::Column { values, valid });
        }
        if count != rows || !is_whole || !valid.is_empty() && valid.len() != rows {
            return Err(invalid(format!("a message with {rows} rows has {count} values of {}", self.schema.name)));
        }
        Ok(self.without_placeholders(values, valid))
    }

    /// The value of a row that was inserted before the field was added; `None` if it cannot have been added.
    pub(crate) fn read_default(&self) -> Result<Option<binlog::Column>, Error> {
        let filled = self.valid.is_some().then(|| self.repeat_default(1)).transpose()?;
        Ok(filled.map(|(values, valid)| self.without_placeholders(values, valid)))
    }

    /// The number of values that an encoded insert has for the field.
    pub(crate) fn count_values(&self, payload: &[u8]) -> usize {
        find_column(payload, self.schema.field_id)
            .map_or(0, |column| decode_column(self.physical, column, self.path()).len())
    }

    /// The type of its elements, if they may be null or arrays.
    pub(crate) fn element_type(&self) -> Option<&ElementType> {
        self.element_type.as_ref()
    }

    /// The member of the same struct by which older rows get their nulls.
    pub(crate) fn sibling(&self) -> Option<&FieldSchema> {
        self.sibling.as_ref().map(|sibling| &sibling.schema)
    }

    /// The type of its values.
    pub(crate) fn physical(&self) -> Physical {
        self.physical
    }

    /// The field numbers that lead from a column of a request to its values.
    pub(crate) fn path(&self) -> &'static [u32] {
        if let Source::Column(path) = self.source { path } else { &[] }
    }

    /// A message has a placeholder for each null scalar.
    fn without_placeholders(&self, values: Values, valid: Vec<bool>) -> binlog::Column {
        if self.valid.is_none() || valid.is_empty() {
            return binlog::Column { valid: vec![true; values.len()], values };
        }
        binlog::Column { values: values.only(&|row| valid[row]), valid }
    }

    /// Removes the values, and returns them as a log. `at` needs no field and no type.
    pub(super) fn take_log(&mut self, at: Descriptor) -> Result<Vec<u8>, Error> {
        let values = std::mem::replace(&mut self.values, self.physical.none());
        if let Source::Deletes = self.source {
            let at = Descriptor { field: -1, data_type: STRING, ..at };
            return binlog::log(&at, EventKind::Delete, self.physical, &values);
        }

        let valid = self.valid.as_mut().map_or_else(|| vec![true; values.len()], std::mem::take);
        self.schema.encode_log(&at, binlog::Column { values, valid })
    }

    fn new(schema: FieldSchema, physical: Physical, source: Source) -> Self {
        let values = physical.none();
        Self { schema, physical, source, values, valid: None, default: Vec::new(), element_type: None, sibling: None }
    }

    /// The empty column of a field or of a struct's member in this schema.
    pub(crate) fn of_field_in(schema: &CollectionSchema, field: &FieldSchema) -> Result<Self, Error> {
        let mut members = schema.struct_array_fields.iter().map(|array| &array.fields);
        let members = members.find(|members| members.iter().any(|member| member.field_id == field.field_id));
        let oldest = members.into_iter().flatten().min_by_key(|member| member.field_id);
        let sibling = oldest.filter(|oldest| field.element_nullable && oldest.field_id < field.field_id);

        Ok(Self { sibling: sibling.map(Self::of_field).transpose()?.map(Box::new), ..Self::of_field(field)? })
    }

    /// The empty column of a field.
    pub(crate) fn of_field(field: &FieldSchema) -> Result<Self, Error> {
        let (physical, path) = locate_values(field)?;
        let column = Self::new(field.clone(), physical, Source::Column(path));
        if field.is_dynamic {
            // dynamic fields may have been turned on later
            let default = ValueField { bytes: Some(b"{}".to_vec()), ..ValueField::default() }.encode_to_vec();
            return Ok(Self { valid: Some(Vec::new()), default, ..column });
        }
        let element_type = field.read_element_type()?;
        Ok(Self { valid: field.nullable.then(Vec::new), default: field.encoded_default()?, element_type, ..column })
    }

    /// The values of a message, and whether each is valid, if it says so.
    fn decode(&self, message: &LogMessage<'_>, rows: usize) -> Result<(Values, Vec<bool>), Error> {
        let payload = message.payload;
        let values = match self.source {
            Source::RowIds => decode_values(self.physical, payload, ROW_IDS_OF_INSERT),
            Source::Times => Values::Numbers(decode_times(message).map(u64::cast_signed).collect()),
            Source::Deletes => decode_deletes(message)?,
            Source::Terms(text_field) => compute_terms(find_column(payload, text_field).unwrap_or_default())?,
            Source::Deferred => {
                return Err(invalid(format!("only Milvus can compute the BM25 field {}", self.schema.name)));
            }
            Source::Column(path) => {
                let Some(column) = find_column(payload, self.schema.field_id) else {
                    return self.fill_added_field(payload, rows);
                };
                return Ok((decode_column(self.physical, column, path), decode_valid_rows(column)));
            }
        };
        Ok((values, Vec::new()))
    }

    /// The values of rows that were inserted before the field was added: its default, or else nulls.
    fn fill_added_field(&self, payload: &[u8], rows: usize) -> Result<(Values, Vec<bool>), Error> {
        let mut ids = read_bytes(payload, COLUMNS_OF_INSERT).map(|column| read_number(column, FIELD_OF_COLUMN));
        let is_newer = ids.all(|id| id.cast_signed() < self.schema.field_id);
        // The number of rows is not trusted for an allocation.
        let has_rows = read_packed(payload, ROW_IDS_OF_INSERT).count() == rows;
        if self.valid.is_none() || !is_newer || !has_rows {
            return Ok((self.physical.none(), Vec::new()));
        }
        self.repeat_default(rows)
    }

    pub(crate) fn repeat_default(&self, rows: usize) -> Result<(Values, Vec<bool>), Error> {
        let unreadable = || invalid(format!("the default value of {} cannot be converted", self.schema.name));
        let default = ValueField::decode(&self.default[..]).map_err(|_| unreadable())?;
        let fixed = |bytes: &[u8]| Values::Fixed(bytes.len(), bytes.repeat(rows));
        let values = match self.physical {
            // Milvus stores the default of a geometry as text, and its rows in binary form.
            _ if self.schema.data_type == GEOMETRY && !self.default.is_empty() => {
                Values::Texts(vec![default.text.as_deref().and_then(encode_geometry).ok_or_else(unreadable)?; rows])
            }
            // It describes the default of a time as text.
            _ if self.schema.data_type == TIMESTAMPTZ && default.text.is_some() => {
                let text = String::from_utf8(default.text.unwrap_or_default()).map_err(|_| unreadable())?;
                let time = chrono::DateTime::parse_from_rfc3339(&text).map_err(|_| unreadable())?;
                Values::Numbers(vec![time.timestamp_micros(); rows])
            }
            Physical::Bool => fixed(&[u8::from(default.flag.unwrap_or_default())]),
            Physical::Int32 => fixed(&default.int.unwrap_or_default().to_le_bytes()),
            Physical::Int64 => Values::Numbers(vec![default.long.or(default.timestamp).unwrap_or_default(); rows]),
            Physical::Float => fixed(&default.float.unwrap_or_default().to_le_bytes()),
            Physical::Double => fixed(&default.double.unwrap_or_default().to_le_bytes()),
            Physical::Text => Values::Texts(vec![default.text.or(default.bytes).unwrap_or_default(); rows]),
            Physical::Fixed(width) => fixed(&vec![0; width]),
        };
        Ok((values, vec![!self.default.is_empty(); rows]))
    }
}

/// The type of a field's values, and the field numbers that lead to them from a column of a request.
pub(crate) fn locate_values(field: &FieldSchema) -> Result<(Physical, &'static [u32]), Error> {
    let name = &field.name;
    let vector = |bits: usize| {
        let dimension = field.type_params.iter().find(|pair| pair.key == "dim");
        let width = dimension.and_then(|pair| pair.value.parse::<usize>().ok()?.checked_mul(bits));
        let width = width.map(|bits| bits / 8).filter(|width| *width > 0);
        width.map(Physical::Fixed).ok_or_else(|| invalid(format!("the field {name} has no dimension")))
    };

    Ok(match type_name(field.data_type).as_str() {
        "Bool" => (Physical::Bool, &[SCALARS, 1, VALUES]),
        "Int8" | "Int16" | "Int32" => (Physical::Int32, &[SCALARS, 2, VALUES]),
        "Int64" => (Physical::Int64, &[SCALARS, 3, VALUES]),
        "Float" => (Physical::Float, &[SCALARS, 4, VALUES]),
        "Double" => (Physical::Double, &[SCALARS, 5, VALUES]),
        "String" | "VarChar" => (Physical::Text, PATH_OF_TEXTS),
        _ if field.data_type == TEXT => (Physical::Text, PATH_OF_TEXTS),
        "Array" => (Physical::Text, &[SCALARS, 8, VALUES]),
        "JSON" => (Physical::Text, &[SCALARS, 9, VALUES]),
        "Geometry" => (Physical::Text, &[SCALARS, 10, VALUES]),
        "Timestamptz" => (Physical::Int64, &[SCALARS, 11, VALUES]),
        "FloatVector" => (vector(32)?, &[VECTORS, 2, VALUES]),
        "BinaryVector" => (vector(1)?, &[VECTORS, 3]),
        "Float16Vector" => (vector(16)?, &[VECTORS, 4]),
        "BFloat16Vector" => (vector(16)?, &[VECTORS, 5]),
        "SparseFloatVector" => (Physical::Text, &[VECTORS, 6, VALUES]),
        "Int8Vector" => (vector(8)?, &[VECTORS, 7]),
        "ArrayOfVector" => (Physical::Text, &[VECTORS, 8, 2]),
        other => return Err(invalid(format!("the field {name} is of {other}, which cannot be converted"))),
    })
}

/// Whether each row of a column has a value; empty if it does not say. The older of the two places counts first.
fn decode_valid_rows(column: &[u8]) -> Vec<bool> {
    let read = |message, number| read_packed(message, number).map(|flag| flag != 0).collect::<Vec<_>>();
    let of_scalars = read_bytes(column, SCALARS).map(|scalars| read(scalars, VALID_OF_SCALARS));
    let of_vectors = read_bytes(column, VECTORS).map(|vectors| read(vectors, VALID_OF_VECTORS));
    let mut masks = std::iter::once(read(column, VALID_OF_COLUMN)).chain(of_scalars).chain(of_vectors);
    masks.find(|valid| !valid.is_empty()).unwrap_or_default()
}

/// The bytes of the vectors in an encoded `VectorField`.
pub(crate) fn unwrap_vectors(encoded: &[u8]) -> Vec<u8> {
    let parts = fields(encoded).flatten().map(|field| match field.content {
        _ if field.number == VALID_OF_VECTORS => Vec::new(),
        Content::Bytes(floats) if field.number == FLOAT_VECTORS => read_bytes(floats, 1).collect::<Vec<_>>().concat(),
        Content::Bytes(bytes) => bytes.to_vec(),
        Content::Number(_) | Content::Fixed => Vec::new(),
    });
    parts.flatten().collect()
}

fn encode_geometry(text: &[u8]) -> Option<Vec<u8>> {
    let geometry: wkt::Wkt<f64> = str::from_utf8(text).ok()?.parse().ok()?;
    let options = wkb::writer::WriteOptions { endianness: wkb::Endianness::LittleEndian };
    let mut binary = Vec::new();
    wkb::writer::write_geometry(&mut binary, &geometry, &options).ok()?;
    Some(binary)
}

/// The time of each row. The streaming service replaces those of the proxy by that of the message.
fn decode_times<'m>(message: &LogMessage<'m>) -> impl Iterator<Item = u64> + use<'m> {
    let assigned = message.is_streaming.then_some(message.time.0);
    read_packed(message.payload, TIMES).map(move |own| assigned.unwrap_or(own))
}

pub(super) fn find_column(payload: &[u8], field: i64) -> Option<&[u8]> {
    read_bytes(payload, COLUMNS_OF_INSERT).find(|column| read_id(column, FIELD_OF_COLUMN) == field)
}

/// The values at a path of field numbers in a column.
pub(crate) fn decode_column(physical: Physical, column: &[u8], path: &[u32]) -> Values {
    let (last, above) = path.split_last().unwrap_or((&VALUES, &[]));
    let array = above.iter().fold(column, |message, number| read_bytes(message, *number).next().unwrap_or_default());
    decode_values(physical, array, *last)
}

/// The term vectors of a column of texts. A null has an empty text as its placeholder.
fn compute_terms(column: &[u8]) -> Result<Values, Error> {
    let Values::Texts(texts) = decode_column(Physical::Text, column, PATH_OF_TEXTS) else {
        return Ok(Physical::Text.none());
    };
    let vectors = texts.iter().map(|text| str::from_utf8(text).map(bm25::standard_vector));
    vectors.collect::<Result<_, _>>().map(Values::Texts).map_err(|_| invalid("a text is not UTF-8"))
}

/// The values of a repeated field.
fn decode_values(physical: Physical, message: &[u8], number: u32) -> Values {
    let numbers = read_packed(message, number);
    let bytes = |width| Values::Fixed(width, read_bytes(message, number).collect::<Vec<_>>().concat());
    match physical {
        Physical::Bool => Values::Fixed(1, numbers.map(|flag| u8::from(flag != 0)).collect()),
        Physical::Int32 => Values::Fixed(4, numbers.flat_map(|number| (number as u32).to_le_bytes()).collect()),
        Physical::Int64 => Values::Numbers(numbers.map(u64::cast_signed).collect()),
        Physical::Float => bytes(4),
        Physical::Double => bytes(8),
        Physical::Fixed(width) => bytes(width),
        Physical::Text => Values::Texts(read_bytes(message, number).map(<[u8]>::to_vec).collect()),
    }
}

/// The reverse of [`decode_values`]: a message with these values in a repeated field.
pub(crate) fn pack_values(physical: Physical, number: u32, values: &[&[u8]]) -> Vec<u8> {
    let mut message = Vec::new();
    match physical {
        Physical::Text => values.iter().for_each(|value| put_bytes(&mut message, number, value)),
        Physical::Int32 | Physical::Int64 => {
            let mut packed = Vec::new();
            values.iter().for_each(|value| encode_varint(read_integer(value).cast_unsigned(), &mut packed));
            put_bytes(&mut message, number, &packed);
        }
        Physical::Bool | Physical::Float | Physical::Double | Physical::Fixed(_) => {
            put_bytes(&mut message, number, &values.concat());
        }
    }
    message
}

/// An integer of four or eight bytes.
pub(crate) fn read_integer(value: &[u8]) -> i64 {
    let short = || value.try_into().map_or(0, |bytes| i64::from(i32::from_le_bytes(bytes)));
    value.try_into().map_or_else(|_| short(), i64::from_le_bytes)
}

/// The keys of a delete.
pub(crate) fn decode_deleted_keys(message: &LogMessage<'_>) -> Vec<PrimaryKey> {
    decode_keys(read_bytes(message.payload, KEYS_OF_DELETE).next().unwrap_or_default())
}

/// The keys in an encoded `IDs`.
pub fn decode_keys(keys: &[u8]) -> Vec<PrimaryKey> {
    decode_keys_at(keys, NUMBERS_AND_TEXTS_OF_KEYS)
}

/// The keys in a message that has its numbers and its texts in these fields.
pub(super) fn decode_keys_at(message: &[u8], [numbers, texts]: [u32; 2]) -> Vec<PrimaryKey> {
    let numbers = read_bytes(message, numbers).flat_map(|array| read_packed(array, VALUES));
    let texts = read_bytes(message, texts).flat_map(|array| read_bytes(array, VALUES));
    let numbers = numbers.map(|number| PrimaryKey::Number(number.cast_signed()));
    numbers.chain(texts.map(|text| PrimaryKey::Text(text.into()))).collect()
}

/// The entries of a delta log, as `DeleteLog` in Milvus's `storage/data_codec.go` has them.
fn decode_deletes(message: &LogMessage<'_>) -> Result<Values, Error> {
    let entries = decode_deleted_keys(message).into_iter().zip(decode_times(message)).map(|(key, time)| match &key {
        PrimaryKey::Text(text) if str::from_utf8(text).is_err() => Err(invalid("a deleted primary key is not UTF-8")),
        _ => Ok(format_delete(&key, time)),
    });
    entries.collect::<Result<_, _>>().map(Values::Texts)
}

/// The error for values that cannot be converted.
pub(crate) fn invalid(cause: impl Into<std::borrow::Cow<'static, str>>) -> Error {
    Error::new(ErrorKind::Unconvertible, cause)
}
