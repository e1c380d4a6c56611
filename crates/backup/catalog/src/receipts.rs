//! Receipts: what the shards of a first backup have copied. No record names these copies until a backup adopts them.
//!
//! A name does not identify a content, and Milvus may have been restored since a shard ran. So a copy counts only if
//! both buckets show that neither the object nor its file was written since.

use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::ids::{Sha256, StoredPath};
use crate::index::Entry;
use crate::limits::FORMAT;
use crate::shard::Shard;
use crate::verify::file_of;
use crate::{Error, codec, names};

/// How the names of receipts begin.
const PREFIX: &str = "shards/take-";
const SUFFIX: &str = ".json.zst";
/// Stands for no recipients in a name.
const CLEAR: &str = "clear";

/// What one shard has copied since its last receipt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub shard: Shard,
    /// The recipients of the copies.
    pub sealed_to: Vec<String>,
    /// Whether the shard has ended with it.
    pub is_last: bool,
    /// The copies; all objects of a pack are in one receipt.
    pub copies: Vec<ShardCopy>,
}

/// An object that a shard has copied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardCopy {
    /// The copy's future entry in the index, without age and uses.
    pub entry: Entry,
    /// The object in Milvus's bucket, before it was read.
    pub listed: ListedFile,
}

/// What a listing says of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedFile {
    /// Length in bytes.
    pub len: u64,
    /// The store's entity tag.
    pub etag: Option<String>,
    /// Time of the last write by the store's clock, in nanoseconds since 1970.
    pub modified_ns: Option<u64>,
}

/// What the name of a receipt says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReceiptName {
    /// The shard that has written it.
    pub shard: Shard,
    recipients: String,
}

impl Receipt {
    /// The receipt's file, before compression.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode_state(FORMAT, self)
    }

    /// Decodes a file.
    ///
    /// # Errors
    /// It is corrupt, or from a newer version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        codec::decode_state(bytes)
    }

    /// The name of its file. `nonce` has letters and digits.
    pub fn name(&self, nonce: &str) -> String {
        let Shard { number, count } = self.shard;
        format!("{PREFIX}{number}-of-{count}-{}-{nonce}{SUFFIX}", digest_of(&self.sealed_to))
    }

    /// Whether the receipt's copies are encrypted to exactly these recipients.
    pub fn is_sealed_to(&self, recipients: &[String]) -> bool {
        digest_of(&self.sealed_to) == digest_of(recipients)
    }
}

impl ReceiptName {
    /// Parses a name; `None` for that of any other file.
    pub fn parse(name: &str) -> Option<Self> {
        let words: Vec<&str> = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.split('-').collect();
        let [number, "of", count, recipients, _] = words[..] else { return None };
        Some(Self { shard: format!("{number}/{count}").parse().ok()?, recipients: recipients.to_owned() })
    }

    /// Whether the shard has encrypted its copies.
    pub fn is_sealed(&self) -> bool {
        self.recipients != CLEAR
    }

    /// Whether the shard has used exactly these recipients.
    pub fn is_sealed_to(&self, recipients: &[String]) -> bool {
        self.recipients == digest_of(recipients)
    }
}

impl ShardCopy {
    /// The file that has it: its own, or a pack.
    pub fn file(&self) -> StoredPath {
        file_of(&self.entry.stored)
    }

    /// Whether Milvus's bucket, which now has `object` under its name, still has the content that was copied.
    pub fn is_current(&self, object: &ListedFile) -> bool {
        self.listed == *object && object.len == self.entry.len && object.shows_writes()
    }

    /// Whether the copy's `file` is long enough, and was not written after the receipt, by the same clock.
    pub fn is_stored(&self, file: &ListedFile, receipt_ns: Option<u64>) -> bool {
        let stored = &self.entry.stored;
        let has_len = match names::packed_at(&stored.path) {
            Some(at) => file.len > at.offset.saturating_add(stored.len),
            None => file.len == stored.len,
        };
        has_len && file.modified_ns.is_some() && file.modified_ns <= receipt_ns
    }
}

impl ListedFile {
    /// Whether another write of the same length would change it.
    fn shows_writes(&self) -> bool {
        self.etag.is_some() || self.modified_ns.is_some()
    }
}

/// Whether any revision can be restored with its objects. Shards work only until then.
pub fn has_first_backup(catalog: &Catalog) -> bool {
    catalog.timelines().any(|line| line.source.objects && catalog.newest_restorable(line).is_some())
}

/// Does not depend on the order of the recipients.
fn digest_of(recipients: &[String]) -> String {
    if recipients.is_empty() {
        return CLEAR.to_owned();
    }
    let mut sorted = recipients.to_vec();
    sorted.sort();
    sorted.dedup();
    Sha256::of(sorted.join(",").as_bytes()).to_string()[..16].to_owned()
}
