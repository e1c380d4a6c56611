//! A record of a `.log` file: changes that were made atomically.

use bytes::Bytes;

use super::{Deletion, put_string, unsupported};
use crate::input::Input;
use crate::{Error, Result};

const PUT: u8 = 0x1;
const PUT_IN_FAMILY: u8 = 0x5;
const DELETE_RANGE_IN_FAMILY: u8 = 0xe;
const DELETE_RANGE: u8 = 0xf;

/// The changes of the default column family.
pub(crate) struct WriteBatch {
    /// The sequence number of the first change, in any column family.
    pub(crate) sequence: u64,
    /// The sequence number of the batch that follows.
    pub(crate) next_sequence: u64,
    pub(crate) puts: Vec<(Bytes, Bytes)>,
    pub(crate) deletions: Vec<Deletion>,
}

impl WriteBatch {
    pub(crate) fn decode(record: Bytes) -> Result<Self> {
        let mut input = Input::new(record);
        let sequence = input.u64()?;
        let count = input.u32()?;
        let next_sequence = sequence.saturating_add(count.into());
        let mut batch = Self { sequence, next_sequence, puts: Vec::new(), deletions: Vec::new() };

        for _ in 0..count {
            let kind = input.u8()?;
            let family = match kind {
                PUT | DELETE_RANGE => 0,
                PUT_IN_FAMILY | DELETE_RANGE_IN_FAMILY => input.varint()?,
                // Milvus deletes only ranges. A single deleted message would be a gap that nothing shows later.
                _ => return Err(unsupported(&format!("a change of type {kind}"))),
            };
            let key = input.string()?;
            let value = input.string()?;
            match (family, kind) {
                (0, PUT | PUT_IN_FAMILY) => batch.puts.push((key, value)),
                (0, _) => batch.deletions.push(key.to_vec()..value.to_vec()),
                _ => {}
            }
        }

        if !input.is_empty() {
            return Err(Error::damaged("a record has more changes than its header says"));
        }
        Ok(batch)
    }
}

/// Encodes puts into the default column family. They take one sequence number each.
pub(crate) fn encode_puts(sequence: u64, puts: &[(String, Bytes)]) -> Vec<u8> {
    let mut record = sequence.to_le_bytes().to_vec();
    record.extend_from_slice(&(puts.len() as u64).to_le_bytes()[..4]);
    for (key, value) in puts {
        record.push(PUT);
        put_string(&mut record, key.as_bytes());
        put_string(&mut record, value);
    }
    record
}
