//! Reads log files as Milvus writes them to its bucket (storage versions 0 and 1): one column of rows, or deletes.
//!
//! ```text
//! magic 4 | descriptor event: IDs, timestamps, type, extras | data event: header 17, timestamps 16, Parquet file | …
//! ```
//!
//! A file of storage version 2 is a [`Parquet`] file by itself, with a group of columns.
//!
//! All integers are little endian. All lengths are checked against the available bytes.

mod chunk_reader;
mod ends;
mod field_reader;
mod lists;
mod parquet;
mod values;
mod write;

use crate::Error;

pub use self::parquet::{Annotation, Chunk, ColumnType, Parquet};
pub use chunk_reader::ChunkReader;
pub use ends::Ends;
pub use field_reader::FieldReader;
pub use lists::ListForm;
pub(crate) use lists::{ListType, append_value, join_elements, split_elements, take_value};
pub use values::{Column, Physical, Values};
pub(crate) use write::list_log;
pub use write::{log, nullable_log, only};

/// The first four bytes.
pub(super) const MAGIC: u32 = 0x00ff_fabc;
/// Length of the magic number in bytes.
const MAGIC_LEN: usize = 4;
/// Length of an event header: timestamp, event type, length, position of the next event.
pub(super) const HEADER_LEN: usize = 17;
/// Length of the descriptor's fixed part: four IDs, two timestamps, the data type.
const DESCRIPTOR_LEN: usize = 52;
/// Length of the post-header lengths: one byte per event type.
const POST_HEADERS_LEN: usize = 8;
/// Length of an event's first and last timestamp.
const TIMES_LEN: usize = 16;

/// The descriptor of a log: its IDs, timestamps and data type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptor {
    /// The collection ID.
    pub collection: i64,
    /// The partition ID.
    pub partition: i64,
    /// The segment ID.
    pub segment: i64,
    /// The field ID.
    pub field: i64,
    /// Hybrid timestamp of the first row.
    pub from: u64,
    /// Hybrid timestamp of the last row.
    pub to: u64,
    /// Milvus's number of the data type.
    pub data_type: i32,
}

/// The type of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// Rows of one field.
    Insert,
    /// Deletes: primary keys and timestamps.
    Delete,
    /// Any other type.
    Other(i8),
}

/// An event with data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'b> {
    /// The type.
    pub kind: EventKind,
    /// Hybrid timestamp of the first row.
    pub from: u64,
    /// Hybrid timestamp of the last row.
    pub to: u64,
    /// A Parquet file.
    pub payload: &'b [u8],
}

/// A parsed log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log<'b> {
    pub descriptor: Descriptor,
    pub events: Vec<Event<'b>>,
}

impl<'b> Log<'b> {
    /// Parses a log.
    ///
    /// # Errors
    /// The bytes are not a log, or the log is truncated.
    pub fn read(bytes: &'b [u8]) -> Result<Log<'b>, Error> {
        let mut at = Cursor { bytes, at: 0 };
        let descriptor = at.descriptor()?;
        let mut events = Vec::new();
        while at.at < bytes.len() {
            events.push(at.event()?);
        }
        if events.is_empty() {
            return Err(Error::binlog("there is no data after the descriptor"));
        }
        Ok(Log { descriptor, events })
    }

    /// The values of all events, in order.
    ///
    /// # Errors
    /// As [`Log::column`], or there are nulls.
    pub fn values(&self) -> Result<Values, Error> {
        self.column()?.without_nulls()
    }

    /// The rows of all events, in order.
    ///
    /// # Errors
    /// An event contains no valid Parquet file with one column, or one with an unsupported type or encoding.
    pub fn column(&self) -> Result<Column, Error> {
        let mut columns = self.events.iter().map(|event| {
            let parquet = Parquet::read(event.payload)?;
            parquet.physical().ok_or(parquet::UNSUPPORTED)?;
            parquet.read_column(0, event.payload)
        });
        let first = columns.next().ok_or(Error::binlog("there are no rows"))??;
        columns.try_fold(first, |all, more| all.and(more?))
    }

    /// Number of rows.
    ///
    /// # Errors
    /// An event contains no valid Parquet file.
    pub fn rows(&self) -> Result<u64, Error> {
        let rows = self.events.iter().map(|event| Parquet::read(event.payload).map(|parquet| parquet.rows));
        rows.sum()
    }
}

struct Cursor<'b> {
    bytes: &'b [u8],
    at: usize,
}

impl<'b> Cursor<'b> {
    fn take(&mut self, len: usize) -> Result<&'b [u8], Error> {
        let rest = self.bytes.get(self.at..).unwrap_or_default();
        let taken = rest.get(..len).ok_or(Error::binlog("the file is truncated"))?;
        self.at += len;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.take(N)?.try_into().map_err(|_| Error::binlog("the file is truncated"))
    }

    fn u32(&mut self) -> Result<u32, Error> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Result<u64, Error> {
        self.array().map(u64::from_le_bytes)
    }

    fn i64(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_le_bytes)
    }

    /// Reads the type and the length of an event, and checks that it lies within the bytes.
    fn header(&mut self) -> Result<(i8, usize), Error> {
        let start = self.at;
        self.u64()?;
        let kind = self.take(1)?[0] as i8;
        let len = usize::try_from(self.u32()?).map_err(|_| Error::binlog("an event is too long"))?;
        self.u32()?;
        if len < HEADER_LEN || start.checked_add(len).is_none_or(|end| end > self.bytes.len()) {
            return Err(Error::binlog("an event is longer than the remaining data"));
        }
        Ok((kind, len))
    }

    fn descriptor(&mut self) -> Result<Descriptor, Error> {
        if self.u32()? != MAGIC {
            return Err(Error::binlog("the magic number at the start is wrong"));
        }
        let (kind, len) = self.header()?;
        if kind != 0 {
            return Err(Error::binlog("the first event is not a descriptor"));
        }
        let descriptor = Descriptor {
            collection: self.i64()?,
            partition: self.i64()?,
            segment: self.i64()?,
            field: self.i64()?,
            from: self.u64()?,
            to: self.u64()?,
            data_type: self.u32()? as i32,
        };
        if len < HEADER_LEN + DESCRIPTOR_LEN + POST_HEADERS_LEN {
            return Err(Error::binlog("the descriptor is too short"));
        }
        self.at = MAGIC_LEN + len;
        Ok(descriptor)
    }

    fn event(&mut self) -> Result<Event<'b>, Error> {
        let (kind, len) = self.header()?;
        let rest = len.checked_sub(HEADER_LEN + TIMES_LEN).ok_or(Error::binlog("an event is too short"))?;
        let from = self.u64()?;
        let to = self.u64()?;
        let payload = self.take(rest)?;
        let kind = match kind {
            1 => EventKind::Insert,
            2 => EventKind::Delete,
            other => EventKind::Other(other),
        };
        Ok(Event { kind, from, to, payload })
    }
}

/// The values of a field without nulls, from its binlog or its column group.
///
/// # Errors
/// The file is invalid, or does not have the field.
pub fn read_values(file: &bytes::Bytes, field: i64) -> Result<Values, Error> {
    match Parquet::is_start(file) {
        true => Parquet::read(file)?.read_field(field, file)?.without_nulls(),
        false => Log::read(file)?.values(),
    }
}
