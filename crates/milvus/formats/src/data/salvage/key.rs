//! Primary keys, and checksums over sets of them.

use std::fmt;

/// The primary key of a row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PrimaryKey {
    /// An integer key.
    Number(i64),
    /// A string key.
    Text(Box<[u8]>),
}

impl PrimaryKey {
    /// A uniformly distributed hash that depends only on the key.
    pub fn spread(&self) -> u64 {
        let seed = match self {
            PrimaryKey::Number(number) => *number as u64,
            PrimaryKey::Text(text) => text.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
                (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
            }),
        };
        let mixed = (seed ^ seed >> 30).wrapping_add(0x9e37_79b9_7f4a_7c15).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// The value as a binlog has it.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self {
            PrimaryKey::Number(number) => number.to_le_bytes().to_vec(),
            PrimaryKey::Text(text) => text.to_vec(),
        }
    }

    /// Size of the key's value in bytes.
    pub fn len(&self) -> usize {
        match self {
            PrimaryKey::Number(_) => 8,
            PrimaryKey::Text(text) => text.len(),
        }
    }

    /// Whether this is an empty string.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl fmt::Display for PrimaryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PrimaryKey::Number(number) => number.fmt(f),
            PrimaryKey::Text(text) => String::from_utf8_lossy(text).fmt(f),
        }
    }
}

/// A number or a string in JSON.
impl serde::Serialize for PrimaryKey {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            PrimaryKey::Number(number) => serializer.serialize_i64(*number),
            PrimaryKey::Text(_) => serializer.collect_str(self),
        }
    }
}

/// A primary key in Milvus's JSON.
#[derive(Clone, serde::Deserialize)]
#[serde(untagged)]
pub(crate) enum JsonKey {
    Number(i64),
    Text(String),
}

impl From<JsonKey> for PrimaryKey {
    fn from(key: JsonKey) -> Self {
        match key {
            JsonKey::Number(number) => Self::Number(number),
            JsonKey::Text(text) => Self::Text(text.into_bytes().into()),
        }
    }
}

/// An order-independent checksum over a multiset of keys. Equal multisets have equal checksums; collisions are
/// unlikely.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyChecksum {
    /// Number of keys.
    pub keys: u64,
    sum: u64,
}

impl KeyChecksum {
    pub fn add(&mut self, key: &PrimaryKey) {
        self.keys += 1;
        self.sum = self.sum.wrapping_add(key.spread());
    }

    /// Adds the keys of another checksum.
    pub fn and(&mut self, other: KeyChecksum) {
        self.keys += other.keys;
        self.sum = self.sum.wrapping_add(other.sum);
    }
}
