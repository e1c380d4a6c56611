//! A sample of the primary keys that messages insert or delete, with what is true of each afterwards.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use super::columns::{SCALARS, decode_deleted_keys, decode_keys_at, find_column};
use super::{Body, LogMessage};
use crate::data::salvage::PrimaryKey;
use crate::ids::HybridTs;
use crate::limits::SAMPLED_KEYS_MAX;
use crate::metadata::wire::read_bytes;
use crate::proto;

/// Field numbers of `schema.proto`.
const NUMBERS_AND_TEXTS_OF_SCALARS: [u32; 2] = [3, 6];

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
    /// The key was deleted in one partition, and may be in another.
    Unknown,
    Absent,
    Present,
}

impl KeySample {
    /// An expression for rows that must exist, and their number; `None` if there are none.
    pub fn present(&self) -> Option<(String, u64)> {
        self.expression(Presence::Present)
    }

    /// Like `present`, for rows that must not exist.
    pub fn absent(&self) -> Option<(String, u64)> {
        self.expression(Presence::Absent)
    }

    pub(super) fn observe(&mut self, field: &proto::FieldSchema, message: &LogMessage<'_>) {
        self.field.clone_from(&field.name);
        let (keys, presence) = match message.body {
            Body::Insert(_) => {
                let column = find_column(message.payload, field.field_id).unwrap_or_default();
                let scalars = read_bytes(column, SCALARS).next().unwrap_or_default();
                (decode_keys_at(scalars, NUMBERS_AND_TEXTS_OF_SCALARS), Presence::Present)
            }
            Body::Delete(rows) if rows.path.partition.0 <= 0 => (decode_deleted_keys(message), Presence::Absent),
            Body::Delete(_) => (decode_deleted_keys(message), Presence::Unknown),
            _ => return,
        };

        // the releases of Milvus differ in how they read escapes
        let needs_no_escape = |byte: &u8| matches!(byte, b' '..=b'~') && !b"\"'\\".contains(byte);
        for key in &keys {
            let literal = match key {
                PrimaryKey::Number(number) => number.to_string(),
                PrimaryKey::Text(text) if text.iter().all(needs_no_escape) => format!("\"{key}\""),
                PrimaryKey::Text(_) => continue,
            };
            self.add(literal, (message.time, presence));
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
