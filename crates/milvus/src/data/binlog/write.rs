//! Writes logs: a subset of the rows of an existing log, or new values.
//!
//! The column's metadata is copied unchanged, so that every reader of the old log can read the new one. Values are
//! written with plain encoding and without compression: vectors hardly compress, and no codec is needed.

use super::parquet::{Inflate, Parquet, Physical, Values};
use super::thrift::{self, Writer};
use super::{Descriptor, EventKind, HEADER_LEN, Log, MAGIC, MAGIC_LEN, POST_HEADERS_LEN, TIMES_LEN};
use crate::Error;

/// Approximate size of a page in bytes.
const PAGE_LEN: usize = 1 << 20;
/// Parquet's magic bytes at both ends of a file.
const MARK: &[u8] = b"PAR1";
const TOO_LONG: Error = Error::binlog("the data is too large for a binlog");
/// Thrift type numbers.
const I32: u8 = 5;
const LIST: u8 = 9;
/// Parquet's converted types of Milvus's data types: Int8, Int16, String and VarChar. Milvus refuses such a column
/// without it.
const CONVERTED_TYPES: [(i32, i64); 4] = [(2, 15), (3, 16), (20, 0), (21, 0)];

/// Creates a log with the rows of another log whose positions are kept, as one event. `None` if no row is kept.
///
/// # Errors
/// The log cannot be read completely, or contains nulls.
pub fn only(bytes: &[u8], keep: &dyn Fn(usize) -> bool, inflate: Inflate<'_>) -> Result<Option<Vec<u8>>, Error> {
    let log = Log::read(bytes)?;
    let first = log.events.first().ok_or(Error::binlog("there are no rows"))?;
    let shape = Shape::of(&Parquet::read(first.payload)?)?;
    let values = log.values(inflate)?.only(keep);
    if values.is_empty() {
        return Ok(None);
    }
    let descriptor_len = u32::from_le_bytes([bytes[13], bytes[14], bytes[15], bytes[16]]) as usize;
    let (head, event) = bytes.split_at(MAGIC_LEN + descriptor_len);
    let from = log.events.iter().map(|event| event.from).min().unwrap_or_default();
    let to = log.events.iter().map(|event| event.to).max().unwrap_or_default();
    let mut out = head.to_vec();
    put_event(&mut out, &event[..8], first.kind, from, to, &parquet(&shape, &values)?)?;
    Ok(Some(out))
}

/// Creates a log with these values.
///
/// # Errors
/// The values do not match the physical type, or are too many for one log.
pub fn log(at: &Descriptor, kind: EventKind, physical: Physical, values: &Values) -> Result<Vec<u8>, Error> {
    wrap(at, kind, false, &parquet(&Shape::plain(physical, at.data_type, false), values)?)
}

/// Creates an insert log of a nullable field. `valid` says for each row whether it has one of `values`.
///
/// # Errors
/// As [`log`], or `values` are not as many as the valid rows.
pub fn nullable_log(at: &Descriptor, physical: Physical, values: &Values, valid: &[bool]) -> Result<Vec<u8>, Error> {
    if valid.iter().filter(|is_valid| **is_valid).count() != values.len() {
        return Err(Error::binlog("the numbers of values and of valid rows differ"));
    }

    // The definition levels are one bit-packed run, and all rows are in one page.
    let mut levels = run_header((valid.len().div_ceil(8) as u64) << 1 | 1);
    levels.extend(valid.chunks(8).map(|bits| bits.iter().rev().fold(0u8, |byte, bit| byte << 1 | u8::from(*bit))));
    let mut body = [&(levels.len() as u32).to_le_bytes()[..], &levels].concat();
    let (required, mut start) = (Shape::plain(physical, at.data_type, false), 0);
    while start < values.len() {
        let (encoded, count) = page(&required, values, start)?;
        body.extend(encoded);
        start += count;
    }

    let mut out = MARK.to_vec();
    put_page(&mut out, &body, valid.len())?;
    wrap(at, EventKind::Insert, true, &with_footer(out, &Shape::plain(physical, at.data_type, true), valid.len())?)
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

/// The metadata of a column.
struct Shape {
    physical: Physical,
    optional: bool,
    name: Vec<u8>,
    /// Metadata fields that do not depend on the rows: ID, type and encoded value.
    fields: Vec<(i16, u8, Vec<u8>)>,
}

impl Shape {
    fn of(parquet: &Parquet<'_>) -> Result<Shape, Error> {
        let physical = parquet.physical.ok_or(Error::binlog("the column type is not supported"))?;
        let (description, _) = thrift::read(parquet.description)?;
        let name = description.list(2).get(1).and_then(|leaf| leaf.bytes(4)).unwrap_or_default().to_vec();
        let fields = thrift::fields(parquet.description)?.into_iter();
        // Fields 3 and 4 describe the rows; 1, 2, 5, 6 and 7 are version, schema, key-value metadata, author and column
        // order.
        let fields = fields.filter(|(id, ..)| matches!(id, 1 | 2 | 5 | 6 | 7));
        Ok(Shape {
            physical,
            optional: parquet.optional,
            name,
            fields: fields.map(|(id, kind, value)| (id, kind, value.to_vec())).collect(),
        })
    }

    fn plain(physical: Physical, data_type: i32, optional: bool) -> Shape {
        let mut version = Writer::default();
        version.i32(1, 1);
        let mut schema = Writer::default();
        schema.structs(1, 2);
        schema.enter();
        schema.text(4, b"schema");
        schema.i32(5, 1);
        schema.end();
        schema.enter();
        schema.i32(1, physical.number());
        if let Physical::Fixed(width) = physical {
            schema.i32(2, width as i64);
        }
        schema.i32(3, i64::from(optional));
        schema.text(4, b"val");
        if let Some((_, converted)) = CONVERTED_TYPES.iter().find(|(of, _)| *of == data_type) {
            schema.i32(6, *converted);
        }
        schema.end();
        // Without the byte that contains the field ID.
        let fields = vec![(1, I32, version.bytes[1..].to_vec()), (2, LIST, schema.bytes[1..].to_vec())];
        Shape { physical, optional, name: b"val".to_vec(), fields }
    }
}

fn parquet(shape: &Shape, values: &Values) -> Result<Vec<u8>, Error> {
    let mut out = MARK.to_vec();
    let mut start = 0;
    while start < values.len() {
        let (body, count) = page(shape, values, start)?;
        put_page(&mut out, &body, count)?;
        start += count;
    }
    with_footer(out, shape, values.len())
}

fn put_page(out: &mut Vec<u8>, body: &[u8], rows: usize) -> Result<(), Error> {
    let len = i32::try_from(body.len()).map_err(|_| TOO_LONG)?;
    let mut head = Writer::default();
    head.i32(1, 0);
    head.i32(2, i64::from(len));
    head.i32(3, i64::from(len));
    head.begin(5);
    head.i32(1, rows as i64);
    head.i32(2, 0);
    head.i32(3, 3);
    head.i32(4, 3);
    head.end();
    head.end();
    out.extend(head.bytes);
    out.extend(body);
    Ok(())
}

/// Completes a Parquet file that has all its pages.
fn with_footer(mut out: Vec<u8>, shape: &Shape, rows: usize) -> Result<Vec<u8>, Error> {
    let (rows, len) = (rows as i64, (out.len() - MARK.len()) as i64);
    let mut groups = Writer::default();
    groups.structs(4, 1);
    groups.enter();
    groups.structs(1, 1);
    groups.enter();
    groups.i64(2, MARK.len() as i64);
    groups.begin(3);
    groups.i32(1, shape.physical.number());
    groups.one_i32(2, 0);
    groups.one_text(3, &shape.name);
    groups.i32(4, 0);
    groups.i64(5, rows);
    groups.i64(6, len);
    groups.i64(7, len);
    groups.i64(9, MARK.len() as i64);
    groups.end();
    groups.end();
    groups.i64(2, len);
    groups.i64(3, rows);
    groups.end();
    let mut count = Writer::default();
    count.i64(3, rows);
    let mut fields = shape.fields.clone();
    fields.push((3, 6, count.bytes[1..].to_vec()));
    fields.push((4, LIST, groups.bytes[1..].to_vec()));
    fields.sort_by_key(|(id, ..)| *id);
    let mut description = Writer::default();
    for (id, kind, value) in &fields {
        description.raw(*id, *kind, value);
    }
    description.end();
    let len = u32::try_from(description.bytes.len()).map_err(|_| TOO_LONG)?;
    out.extend(description.bytes);
    out.extend(len.to_le_bytes());
    out.extend(MARK);
    Ok(out)
}

/// Encodes one page that begins with value `start`, and returns the number of values in it.
fn page(shape: &Shape, values: &Values, start: usize) -> Result<(Vec<u8>, usize), Error> {
    let other = Error::binlog("the type of the values differs from the column type");
    let mut body = Vec::new();
    let count = match (shape.physical, values) {
        (Physical::Bool, Values::Fixed(1, bytes)) => {
            let bytes = &bytes[start..];
            let bits = bytes.chunks(8).map(|bits| bits.iter().rev().fold(0u8, |byte, bit| byte << 1 | (bit & 1)));
            body.extend(bits);
            bytes.len()
        }
        (Physical::Int64, Values::Numbers(numbers)) => {
            let numbers = &numbers[start..numbers.len().min(start + PAGE_LEN / 8)];
            numbers.iter().for_each(|number| body.extend(number.to_le_bytes()));
            numbers.len()
        }
        (Physical::Text, Values::Texts(texts)) => {
            let mut count = 0;
            for text in &texts[start..] {
                let len = u32::try_from(text.len()).map_err(|_| Error::binlog("a string is too long"))?;
                body.extend(len.to_le_bytes());
                body.extend(text);
                count += 1;
                if body.len() >= PAGE_LEN {
                    break;
                }
            }
            count
        }
        (physical, Values::Fixed(width, bytes)) => {
            let right = match physical {
                Physical::Int32 | Physical::Float => 4,
                Physical::Double => 8,
                Physical::Fixed(width) => width,
                Physical::Bool | Physical::Int64 | Physical::Text => return Err(other),
            };
            if right != *width {
                return Err(other);
            }
            let count = (PAGE_LEN / width).max(1).min(values.len() - start);
            body.extend(&bytes[start * width..(start + count) * width]);
            count
        }
        _ => return Err(other),
    };
    if shape.optional {
        // A single run, since all values are present.
        let mut run = run_header((count as u64) << 1);
        run.push(1);
        let len = (run.len() as u32).to_le_bytes();
        body = [&len[..], &run, &body].concat();
    }
    Ok((body, count))
}

fn run_header(mut head: u64) -> Vec<u8> {
    let mut out = Vec::new();
    while head >= 0x80 {
        out.push(head as u8 | 0x80);
        head >>= 7;
    }
    out.push(head as u8);
    out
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_with_room_for_nulls_keeps_it() {
        let mut shape = Shape::plain(Physical::Text, 0, false);
        shape.optional = true;
        let values = Values::Texts(vec![b"a".to_vec(); 300]);
        // The schema declares the column as required, so `optional` must be set to read the definition levels.
        let bytes = parquet(&shape, &values).unwrap();
        let mut read = Parquet::read(&bytes).unwrap();
        assert!(read.values(&|_, _, _| None).is_err() || read.values(&|_, _, _| None).unwrap() != values);
        read.optional = true;
        assert_eq!(read.values(&|_, _, _| None).unwrap(), values);
    }
}
