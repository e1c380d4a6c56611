//! Counts and hashes the live keys of a snapshot file, without holding its keys in memory.

use eyrie_disk::snapshot::{HashKv, SnapshotFile, is_bump};
use eyrie_paged::Sorter;
use eyrie_state::record;
use sha2::{Digest, Sha256};

/// The first half of a key's SHA-256. It is as good as the key, and shorter.
type KeyName = (u64, u64);

/// The number of a record in the file, and what it does.
type Numbered = (usize, Effect);

#[derive(Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
enum Effect {
    Put,
    Delete,
    /// Has no key, and only raises the revision.
    Bump,
}

/// The records that are the last of their key, and do not delete it.
#[derive(Debug, Default)]
struct LiveRecords {
    /// One bit for each record.
    bits: Vec<u64>,
    key_count: u64,
}

/// What a snapshot file has at its last revision.
#[derive(Debug)]
pub struct LiveSummary {
    /// The number of keys.
    pub key_count: u64,
    /// The snapshot's `HashKV`.
    pub digest: HashKv,
}

/// Reads a snapshot file to its last revision.
///
/// # Errors
/// A record is invalid.
pub fn count_and_hash(file: &SnapshotFile) -> Result<LiveSummary, eyrie_disk::Error> {
    let mut by_key = Sorter::<KeyName, Numbered>::default();
    let mut count = 0;
    file.history::<eyrie_disk::Error>(|_, is_tombstone, bytes| {
        let effect = match (is_tombstone, is_bump(bytes)) {
            (true, _) => Effect::Delete,
            (false, true) => Effect::Bump,
            (false, false) => Effect::Put,
        };
        let key = if is_bump(bytes) { &[] } else { &bytes[record::view_valid(bytes).key] };
        by_key.push(name_of(key), (count, effect));
        count += 1;
        Ok(())
    })?;
    let live: LiveRecords = by_key.finish();

    let digest = {
        let mut is_live = live.in_file_order();
        file.hash_kv_of(|_, _| is_live())?
    };
    Ok(LiveSummary { key_count: live.key_count, digest })
}

fn name_of(key: &[u8]) -> KeyName {
    let hash = Sha256::digest(key);
    let (words, _) = hash.as_chunks::<8>();
    (u64::from_le_bytes(words[0]), u64::from_le_bytes(words[1]))
}

impl LiveRecords {
    /// Each call returns whether the next record is live.
    fn in_file_order(&self) -> impl FnMut() -> bool {
        let mut numbers = 0..;
        move || numbers.next().is_some_and(|number| self.contains(number))
    }

    fn contains(&self, number: usize) -> bool {
        self.bits.get(number / 64).is_some_and(|bits| bits & (1 << (number % 64)) != 0)
    }
}

impl FromIterator<(KeyName, Numbered)> for LiveRecords {
    /// Takes records that are sorted by key, and by number within each key.
    fn from_iter<I: IntoIterator<Item = (KeyName, Numbered)>>(records: I) -> Self {
        let mut live = Self::default();
        let mut records = records.into_iter().peekable();
        while let Some((name, (number, effect))) = records.next() {
            let is_last = records.peek().is_none_or(|(next, _)| *next != name);
            if is_last && effect != Effect::Delete {
                live.bits.resize(live.bits.len().max(number / 64 + 1), 0);
                live.bits[number / 64] |= 1 << (number % 64);
                live.key_count += u64::from(effect == Effect::Put);
            }
        }
        live
    }
}
