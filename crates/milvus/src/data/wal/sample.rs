//! A sample of the primary keys that messages insert or delete, with what is true of each afterwards.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::columns::{COLUMNS_OF_INSERT, KEYS_OF_DELETE, SCALARS, VALUES};
use super::message::FIELD_OF_COLUMN;
use super::{Body, LogMessage};
use crate::ids::HybridTs;
use crate::limits::SAMPLED_KEYS_MAX;
use crate::metadata::wire::{read_bytes, read_id, read_packed};
use crate::proto;

/// Field numbers of `msg.proto` and `schema.proto`.
const NUMBERS_AND_TEXTS_OF_SCALARS: [u32; 2] = [3, 6];
const NUMBERS_AND_TEXTS_OF_KEYS: [u32; 2] = [1, 2];

/// The keys with the lowest hashes. A key that is in the sample at the end was in it since its first message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySample {
    field: String,
    /// By hash: the key as it is written in an expression, and its last change.
    keys: BTreeMap<u64, (String, (HybridTs, Presence))>,
}

/// Of two changes with the same time, the greater one counts: a delete removes only older rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Presence {
    /// It was deleted in one partition, and may be in another.
    Unknown,
    Absent,
    Present,
}

impl KeySample {
    /// An expression for rows that must exist, and their number; `None` if there are none.
    pub fn present(&self) -> Option<(String, u64)> {
        self.expression(Presence::Present)
    }

    /// The same for rows that must not exist.
    pub fn absent(&self) -> Option<(String, u64)> {
        self.expression(Presence::Absent)
    }

    pub(super) fn observe(&mut self, field: &proto::FieldSchema, message: &LogMessage<'_>) {
        self.field.clone_from(&field.name);
        match message.body {
            Body::Insert(_) => {
                let is_key = |column: &&[u8]| read_id(column, FIELD_OF_COLUMN) == field.field_id;
                let column = read_bytes(message.payload, COLUMNS_OF_INSERT).filter(is_key);
                for scalars in column.flat_map(|column| read_bytes(column, SCALARS)) {
                    self.add_all(scalars, NUMBERS_AND_TEXTS_OF_SCALARS, (message.time, Presence::Present));
                }
            }
            Body::Delete(rows) => {
                let presence = if rows.path.partition.0 <= 0 { Presence::Absent } else { Presence::Unknown };
                for keys in read_bytes(message.payload, KEYS_OF_DELETE) {
                    self.add_all(keys, NUMBERS_AND_TEXTS_OF_KEYS, (message.time, presence));
                }
            }
            _ => {}
        }
    }

    fn add_all(&mut self, values: &[u8], [numbers, texts]: [u32; 2], change: (HybridTs, Presence)) {
        for number in read_bytes(values, numbers).flat_map(|array| read_packed(array, VALUES)) {
            self.add(number.cast_signed().to_string(), change);
        }

        // the releases of Milvus differ in how they read escapes
        let needs_no_escape =
            |text: &&[u8]| text.iter().all(|byte| matches!(byte, b' '..=b'~') && !b"\"'\\".contains(byte));
        for text in read_bytes(values, texts).flat_map(|array| read_bytes(array, VALUES)).filter(needs_no_escape) {
            self.add(format!("\"{}\"", String::from_utf8_lossy(text)), change);
        }
    }

    fn add(&mut self, key: String, change: (HybridTs, Presence)) {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(&key);
        let (_, last) = self.keys.entry(hash).or_insert((key, change));
        *last = change.max(*last);
        if self.keys.len() > SAMPLED_KEYS_MAX {
            self.keys.pop_last();
        }
    }

    fn expression(&self, wanted: Presence) -> Option<(String, u64)> {
        let keys = self.keys.values().filter(|(_, (_, presence))| *presence == wanted);
        let keys: Vec<&str> = keys.map(|(key, _)| key.as_str()).collect();
        (!keys.is_empty()).then(|| (format!("{} in [{}]", self.field, keys.join(", ")), keys.len() as u64))
    }
}
