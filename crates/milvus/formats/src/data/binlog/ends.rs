//! Reads the properties of a log from its first and last bytes: IDs, number of rows and physical type. This avoids
//! fetching the data in between, which can be many megabytes for vectors.

use super::{Cursor, Descriptor, HEADER_LEN, Log, Parquet, Physical, TIMES_LEN};
use crate::Error;

/// Properties of a log that are known without reading its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ends {
    /// The IDs and timestamps.
    pub descriptor: Descriptor,
    /// Number of rows.
    pub rows: u64,
    /// Physical type of the values.
    pub physical: Option<Physical>,
}

impl Ends {
    /// Reads the properties from the first and last bytes of a log of `len` bytes. `None` if more bytes are needed, or
    /// if the log has several events and must be read completely.
    ///
    /// # Errors
    /// The bytes are not a log, or the log is truncated.
    pub fn read(head: &[u8], tail: &[u8], len: u64) -> Result<Option<Ends>, Error> {
        let mut at = Cursor { bytes: head, at: 0 };
        let descriptor = at.descriptor()?;
        let Some(event) = head.get(at.at..at.at + HEADER_LEN) else { return Ok(None) };
        let event_len = u64::from(u32::from_le_bytes([event[9], event[10], event[11], event[12]]));
        let behind = (at.at as u64).checked_add(event_len).ok_or(Error::binlog("an event is too long"))?;
        if behind > len {
            return Err(Error::binlog("an event is longer than the remaining data"));
        }
        let Some(payload) = event_len.checked_sub((HEADER_LEN + TIMES_LEN) as u64) else {
            return Err(Error::binlog("an event is too short"));
        };
        if behind < len {
            return Ok(None);
        }
        let tail = &tail[tail.len() - tail.len().min(usize::try_from(payload).unwrap_or(usize::MAX))..];
        let parquet = Parquet::of_tail(tail, payload)?;
        Ok(parquet.map(|parquet| Ends { descriptor, rows: parquet.rows, physical: parquet.physical() }))
    }

    /// Reads the properties of a complete log.
    ///
    /// # Errors
    /// The log's payload is invalid or truncated.
    pub fn of(log: &Log<'_>) -> Result<Ends, Error> {
        let mut ends = Ends { descriptor: log.descriptor, rows: 0, physical: None };
        for event in &log.events {
            let parquet = Parquet::read(event.payload)?;
            ends.rows = ends.rows.checked_add(parquet.rows).ok_or(Error::binlog("the row count is too large"))?;
            ends.physical = parquet.physical();
        }
        Ok(ends)
    }
}
