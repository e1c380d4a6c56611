//! Verified records that were read last. A list needs one search in redb for each key, which is most of its time.
//!
//! A record never changes, so commits share a cache until one of them drops a record.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use eyrie_state::{LogIndex, Position};
use parking_lot::Mutex;

/// Each position has one slot. Consecutive revisions do not compete for it.
const SLOTS: usize = 1 << 15;
/// Spreads the records of one transaction.
const SLOTS_PER_SUB: usize = 5003;
/// The search is a small part of reading a longer record.
const RECORD_BYTES_MAX: usize = 2048;
const BYTES_MAX: usize = 12 << 20;
/// A record keeps its slot against this many others since it was last read. Lists of a large store rarely read a
/// record again, and would otherwise spend their time replacing it.
const MISSES_MAX: u8 = 7;

#[derive(Default)]
pub(super) struct RecordCache {
    slots: OnceLock<Box<[Mutex<Option<Cached>>]>>,
    bytes: AtomicUsize,
}

struct Cached {
    at: Position,
    /// The commit in which it was found. An earlier one may not have it.
    found_in: LogIndex,
    record: Bytes,
    /// The other records that have asked for its slot since it was last read.
    misses: u8,
}

impl RecordCache {
    /// The record for a reader of the commit with this applied index.
    pub(super) fn get(&self, at: Position, commit: LogIndex) -> Option<Bytes> {
        let mut slot = self.slots.get()?[slot_of(at)].lock();
        let cached = slot.as_mut().filter(|cached| cached.at == at && cached.found_in <= commit)?;
        cached.misses = 0;
        Some(cached.record.clone())
    }

    pub(super) fn insert(&self, at: Position, found_in: LogIndex, record: &Bytes) {
        if record.len() > RECORD_BYTES_MAX {
            return;
        }
        let slots = self.slots.get_or_init(|| (0..SLOTS).map(|_| Mutex::new(None)).collect());
        let mut slot = slots[slot_of(at)].lock();
        if let Some(old) = slot.as_mut()
            && old.misses < MISSES_MAX
        {
            old.misses += 1;
            return;
        }

        // the old one goes even if the new one has no room, so that a full cache keeps changing
        if let Some(old) = slot.take() {
            self.bytes.fetch_sub(old.record.len(), Ordering::Relaxed);
        }
        if self.bytes.load(Ordering::Relaxed) + record.len() <= BYTES_MAX {
            self.bytes.fetch_add(record.len(), Ordering::Relaxed);
            *slot = Some(Cached { at, found_in, record: record.clone(), misses: 0 });
        }
    }
}

fn slot_of(at: Position) -> usize {
    (at.main as usize).wrapping_add((at.sub as usize).wrapping_mul(SLOTS_PER_SUB)) % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_found_only_at_its_position_and_from_its_commit_on() {
        let cache = RecordCache::default();
        let at = Position { main: 7, sub: 0 };
        let record = Bytes::from("pair");
        cache.insert(at, LogIndex(10), &record);

        assert_eq!(cache.get(at, LogIndex(11)), Some(record));
        assert_eq!(cache.get(at, LogIndex(9)), None);
        assert_eq!(cache.get(Position { main: 7 + SLOTS as i64, sub: 0 }, LogIndex(11)), None);
    }

    #[test]
    fn a_record_loses_its_slot_only_when_it_is_no_longer_read() {
        let cache = RecordCache::default();
        let [old, new] = [7, 7 + SLOTS as i64].map(|main| Position { main, sub: 0 });
        let insert = |at| cache.insert(at, LogIndex(1), &Bytes::from("pair"));
        insert(old);

        for _ in 0..2 * MISSES_MAX {
            insert(new);
            assert!(cache.get(old, LogIndex(1)).is_some());
        }
        (0..=MISSES_MAX).for_each(|_| insert(new));
        assert!(cache.get(new, LogIndex(1)).is_some());
    }

    #[test]
    fn its_size_is_bounded() {
        let cache = RecordCache::default();
        let record = Bytes::from(vec![0; RECORD_BYTES_MAX]);
        let positions = || (0..2 * SLOTS as i64).map(|main| Position { main, sub: 0 });
        positions().for_each(|at| cache.insert(at, LogIndex(1), &record));

        let kept = positions().filter_map(|at| cache.get(at, LogIndex(1))).count();
        assert_eq!(kept, BYTES_MAX / RECORD_BYTES_MAX);
    }
}
