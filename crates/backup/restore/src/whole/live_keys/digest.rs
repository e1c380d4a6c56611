//! A hash of all live keys, by which a restored store is compared with its source.

use eyrie_archive::Result;
use eyrie_catalog::Revision;
use eyrie_source::etcd::Source;
use serde::Serialize;

use crate::limits::HASHED_AT_ONCE_BYTES;

/// The number of keys, and a hash of everything that etcd returns for each: equal digests mean equal key spaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Digest {
    /// Live keys.
    pub keys: u64,
    /// BLAKE3 of each key's name, value, create and mod revision, version and lease, in key order; 64 hex digits.
    pub blake3: String,
}

/// Computes a [`Digest`] of keys in order.
#[derive(Debug, Default)]
pub struct Digester {
    hash: blake3::Hasher,
    /// Buffered input: BLAKE3 is several times faster on large blocks.
    next: Vec<u8>,
    keys: u64,
}

impl Digest {
    /// The digest of all keys which a store serves at a revision; `None` if it does not have that revision.
    ///
    /// # Errors
    /// The store can't be read.
    pub async fn read(source: &Source, revision: Revision) -> Result<Option<Self>> {
        let mut digester = Digester::default();
        let is_readable = source.pairs_at(revision, |kv| {
            digester.take(&kv.key, &kv.value, [kv.create_revision, kv.mod_revision, kv.version, kv.lease]);
        });
        Ok(is_readable.await?.then(|| digester.finish()))
    }
}

impl Digester {
    /// Adds the next key; `numbers` are its create revision, mod revision, version and lease.
    pub fn take(&mut self, key: &[u8], value: &[u8], numbers: [i64; 4]) {
        self.keys += 1;
        for bytes in [key, value] {
            self.next.extend((bytes.len() as u64).to_le_bytes());
            self.next.extend_from_slice(bytes);
        }
        numbers.iter().for_each(|number| self.next.extend(number.to_le_bytes()));
        if self.next.len() >= HASHED_AT_ONCE_BYTES {
            self.hash.update(&self.next);
            self.next.clear();
        }
    }

    /// The digest of all keys added.
    pub fn finish(mut self) -> Digest {
        let hash = self.hash.update(&self.next).finalize();
        Digest { keys: self.keys, blake3: hash.to_string() }
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} keys, digest {}", self.keys, self.blake3.get(..16).unwrap_or(&self.blake3))
    }
}
