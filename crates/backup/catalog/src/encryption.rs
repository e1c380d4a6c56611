//! Which private keys a point in time needs, and what of it is not encrypted.
//!
//! A file is encrypted once, for the recipients of its time. After a change of recipients, a point in time needs the
//! earlier keys for as long as it uses earlier objects, or a key that has them through a [ring](crate::keys).
//! A change is not known if an earlier release has recorded it before that release's last checkpoint of the catalog.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    catalog::{Catalog, Timeline},
    ids::{LivedMillis, Revision, Seq, StoredPath},
    index::Index,
    names::Encoding,
};

/// Stands for the recipient of objects that none of the keys of a rebuild could open. It is stored, and never changes.
pub const UNKNOWN_KEY: &str = "an unknown earlier key";

/// The recipients of a past period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyPeriod {
    /// The record that changed them.
    pub until: Seq,
    /// The archive's age at that record.
    pub lived: LivedMillis,
    /// The recipients before it; empty if files were not encrypted.
    pub sealed_to: Vec<String>,
    /// Number of objects in the archive at that record.
    pub objects: u64,
    /// The size of the objects at the source in bytes.
    pub bytes: u64,
    /// Whether this is one of several keys that a rebuild of the catalog was given. Such periods come first. Any file up
    /// to the next change of recipients may need each of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_guessed: bool,
}

/// The keys that a point in time needs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct KeysNeeded {
    /// Lists of recipients: a restore needs one private key of each list.
    pub recipients: Vec<Vec<String>>,
    /// Whether some encrypted files are for recipients that the catalog no longer knows.
    pub has_unknown_recipients: bool,
    /// Files of metadata and of the row log that are not encrypted.
    pub clear_files: u64,
    /// Objects that are not encrypted.
    pub clear_objects: u64,
    /// The size of the unencrypted objects in bytes.
    pub clear_object_bytes: u64,
    /// Whether the object index was consulted, or need not be. Otherwise the fields above are upper bounds.
    pub is_exact: bool,
}

impl KeysNeeded {
    /// Whether any file is encrypted.
    pub fn is_encrypted(&self) -> bool {
        !self.recipients.is_empty() || self.has_unknown_recipients
    }

    /// Whether any file is not encrypted.
    pub fn has_clear_data(&self) -> bool {
        self.clear_files > 0 || self.clear_objects > 0
    }

    fn require(&mut self, recipients: &[String]) {
        if recipients.is_empty() || recipients == [UNKNOWN_KEY] {
            self.has_unknown_recipients = true;
        } else if !self.recipients.iter().any(|known| known == recipients) {
            self.recipients.push(recipients.to_vec());
        }
    }
}

/// Formats as a predicate: "revision 7 {keys}".
impl fmt::Display for KeysNeeded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_encrypted() {
            return f.write_str("is not encrypted");
        }
        let mut keys: Vec<String> =
            self.recipients.iter().map(|any| format!("the private key of {}", any.join(" or "))).collect();
        if self.has_unknown_recipients {
            keys.push("an earlier private key".into());
        }
        write!(f, "{} {}", if self.is_exact { "needs" } else { "may need" }, keys.join(" and "))?;

        if self.has_clear_data() {
            let bound = if self.is_exact { "" } else { "up to " };
            let files = self.clear_files;
            let objects = self.clear_objects;
            let size = eyrie_text::byte_size(self.clear_object_bytes);
            write!(f, "; not encrypted: {bound}{objects} of its objects ({size}), {files} of its metadata files")?;
        }
        Ok(())
    }
}

impl Catalog {
    /// The recipients before each change of them, oldest first.
    pub fn earlier_keys(&self) -> &[KeyPeriod] {
        &self.earlier_keys
    }

    /// The record from which the catalog has known that objects need [a key that it cannot name](UNKNOWN_KEY).
    pub(crate) fn find_unknown_key(&self) -> Option<Seq> {
        self.earlier_keys.iter().rfind(|period| period.sealed_to == [UNKNOWN_KEY]).map(|period| period.until)
    }

    /// Whether the recipients were ever changed. Only then does [`Catalog::keys_needed`] need the index to be exact.
    pub fn has_earlier_keys(&self) -> bool {
        !self.earlier_keys.is_empty()
    }

    /// The keys that a restore of a revision needs.
    pub fn keys_needed(&self, line: &Timeline, revision: Revision, index: Option<&Index>) -> KeysNeeded {
        let mut keys = KeysNeeded { is_exact: true, ..KeysNeeded::default() };
        let Some((full, tail)) = self.chain_to(line, revision, revision) else { return keys };

        let segments = tail.iter().map(|piece| (piece.seq, &piece.segment.stored.path));
        let files = std::iter::once((full.seq, &full.taken.stored.path)).chain(segments);
        let rows = line.rows.needed(revision, revision).map(|one| (one.seq, one.file.is_encrypted));
        for (seq, is_sealed) in files.map(|(seq, path)| (seq, is_encrypted(path))).chain(rows) {
            if is_sealed {
                self.add_keys_of_period(&mut keys, |period| seq < period.until);
            } else {
                keys.clear_files += 1;
            }
        }

        match index {
            _ if !line.source.objects => {}
            Some(index) => self.add_keys_of_index(&mut keys, index, line, revision),
            None => self.add_possible_keys(&mut keys),
        }
        self.key_state.widen(&mut keys.recipients);
        keys
    }

    fn add_keys_of_index(&self, keys: &mut KeysNeeded, index: &Index, line: &Timeline, revision: Revision) {
        let used = index.entries().filter(|entry| entry.is_used_at(line.id, revision));
        for entry in used {
            if is_encrypted(&entry.stored.path) {
                self.add_keys_of_period(keys, |period| entry.lived_ms < period.lived);
            } else {
                keys.clear_objects += 1;
                keys.clear_object_bytes += entry.len;
            }
        }
    }

    /// Adds the recipients of the first period that `has_file`, or else the current ones.
    fn add_keys_of_period(&self, keys: &mut KeysNeeded, has_file: impl Fn(&KeyPeriod) -> bool) {
        let (guessed, known) = self.earlier_keys.split_at(self.earlier_keys.partition_point(|one| one.is_guessed));
        let position = known.iter().position(has_file).unwrap_or(known.len());

        if position == 0 && !guessed.is_empty() {
            keys.is_exact = false;
            guessed.iter().for_each(|period| keys.require(&period.sealed_to));
        } else {
            keys.require(known.get(position).map_or(&self.sealed_to, |period| &period.sealed_to));
        }
    }

    /// Assumes that objects of every period are in use.
    fn add_possible_keys(&self, keys: &mut KeysNeeded) {
        if self.earlier_keys.first().is_some_and(|period| period.is_guessed) {
            self.add_keys_of_period(keys, |_| true);
        }

        let totals = self.totals();
        let earlier = self.earlier_keys.iter().map(|period| (&period.sealed_to, period.objects, period.bytes));
        let periods = earlier.chain([(&self.sealed_to, totals.objects, totals.bytes)]);

        for (recipients, objects, bytes) in periods.filter(|(_, objects, _)| *objects > 0) {
            keys.is_exact = !self.has_earlier_keys();
            if recipients.is_empty() {
                keys.clear_objects = objects.min(totals.objects);
                keys.clear_object_bytes = bytes.min(totals.bytes);
            } else {
                keys.require(recipients);
            }
        }
    }
}

fn is_encrypted(path: &StoredPath) -> bool {
    Encoding::of(path).age
}
