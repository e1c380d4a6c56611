//! Builds the index at startup: collects records in history order, sorts them once by key, and fills the leaves from sorted
//! input. Two threads do the sorting and filling, each for half of the keys.

use super::collected::{Collected, Place, Record, RecordMeta};
use super::leaf::{KEYS_MAX, Leaf};
use super::tree::LeafTree;
use super::{History, KeyIndex, LeaseSlot, Mark};
use crate::ids::{LeaseId, Position};
use crate::key_sort::{self, FETCHED_AT_ONCE, Sortable};

/// With fewer records, a second thread takes longer to start than it saves.
const TWO_THREADS_MIN: usize = 100_000;

/// Collects records and builds the index from them.
#[derive(Default)]
pub(crate) struct IndexBuilder {
    records: Collected,
    count: usize,
    last: Option<Position>,
}

/// The leaves of some of the keys.
struct Part {
    leaves: Vec<Leaf>,
    /// Live keys with a lease: the leaf, the place in it, and the lease.
    leased: Vec<(usize, usize, LeaseId)>,
}

impl IndexBuilder {
    /// Adds a record. Records must be added in the order of their positions.
    pub(crate) fn add(&mut self, name: &[u8], mark: Mark, meta: RecordMeta) {
        self.records.add(name, mark, meta);
        self.count += 1;
        self.last = Some(mark.position());
    }

    /// Adds the records of another builder, which follow these.
    pub(crate) fn append(&mut self, later: Self) {
        self.records.append(later.records);
        self.count += later.count;
        self.last = later.last.or(self.last);
    }

    /// The oldest position that was added.
    pub(crate) fn first(&self) -> Option<Position> {
        self.records.keys().next().map(|(place, _)| self.records.read(place).mark.position())
    }

    /// The newest position that was added.
    pub(crate) fn last(&self) -> Option<Position> {
        self.last
    }

    /// Builds the index. Calls `attach` for each live key with a lease, in key order.
    #[expect(clippy::disallowed_methods, reason = "the thread ends here, and the index does not depend on it")]
    pub(crate) fn build(self, mut attach: impl FnMut(LeaseId, &[u8]) -> LeaseSlot) -> KeyIndex {
        let parts = if self.count < TWO_THREADS_MIN {
            vec![self.part(&|_| true)]
        } else {
            let middle = self.records.middle_key();
            std::thread::scope(|scope| {
                let second = scope.spawn(|| self.part(&|key| key >= middle));
                let first = self.part(&|key| key < middle);
                vec![first, second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))]
            })
        };
        let mut leaves = Vec::new();
        for mut part in parts {
            for (leaf, place, lease) in part.leased {
                let leaf = &mut part.leaves[leaf];
                let slot = attach(lease, &leaf.key(place).to_vec());
                leaf.history_mut(place).attach(slot);
            }
            leaves.append(&mut part.leaves);
        }
        KeyIndex { leaves: LeafTree::of(leaves) }
    }

    /// Sorts the records of some keys and fills leaves from them.
    fn part(&self, is_wanted: &dyn Fn(&[u8]) -> bool) -> Part {
        let records = &self.records;
        let mut places = Vec::with_capacity(self.count);
        places.extend(records.keys().filter(|(_, key)| is_wanted(key)).map(|(place, _)| Sortable::from(place)));
        key_sort::sort(&mut places, |place| records.read(place).key);
        let mut sorted = places.chunks(FETCHED_AT_ONCE).flat_map(|places| fetch(records, places)).peekable();
        let mut part = Part { leaves: Vec::with_capacity(places.len() / KEYS_MAX + 1), leased: Vec::new() };
        let mut marks: Vec<Mark> = Vec::new();
        let mut names = Vec::with_capacity(KEYS_MAX);
        let mut histories = Vec::with_capacity(KEYS_MAX);
        while let Some(record @ Record { mark, key: name, .. }) = sorted.next() {
            marks.push(mark);
            let next = sorted.peek();
            if next.is_some_and(|next| next.key == name) {
                continue;
            }
            let RecordMeta { create, version, lease } = record.meta();
            if !mark.tombstone && lease != LeaseId(0) {
                part.leased.push((part.leaves.len(), names.len(), lease));
            }
            names.push(name);
            histories.push(History::rebuilt(&marks, create, version));
            marks.clear();
            if names.len() == KEYS_MAX || next.is_none() {
                let full = std::mem::replace(&mut histories, Vec::with_capacity(KEYS_MAX));
                part.leaves.push(Leaf::of(b"", names.iter().copied(), full));
                names.clear();
            }
        }
        part
    }
}

fn fetch<'a>(records: &'a Collected, places: &[Sortable<Place>]) -> Vec<Record<'a>> {
    let fetched: Vec<Record<'_>> = places.iter().map(|item| records.read(item.place)).collect();
    key_sort::fetch(fetched.iter().map(|record| record.key));
    fetched
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::KeyRange;

    /// Enough records for two threads, in the order of their keys or not.
    #[test]
    fn halves_make_the_same_index() {
        let count = TWO_THREADS_MIN as i64 + 1000;
        for factor in [1, 7919] {
            let mut bulk = IndexBuilder::default();
            let mut index = KeyIndex::default();
            for number in 0..count {
                // Some keys have several records.
                let name = format!("common/{:06}", number * factor % count / 3 * 3);
                let mark = Mark::live(Position { main: number + 2, sub: 0 });
                let (_, live) = index.put(name.as_bytes(), mark, None);
                bulk.add(
                    name.as_bytes(),
                    mark,
                    RecordMeta { create: live.create, version: live.version, lease: LeaseId(0) },
                );
            }
            let built = bulk.build(|_, _| None);
            let all = KeyRange::From(Bytes::new());
            assert!(built.range(&all).map(|(key, _)| key.to_vec()).eq(index.range(&all).map(|(key, _)| key.to_vec())));
            assert!(built.histories().eq(index.histories()));
            assert_eq!(built.live_count(), index.live_count());
            for end in [2, count / 2, count + 2].map(|main| Position { main, sub: 0 }) {
                let visited = index.histories().filter(|history| history.before(end).is_some()).count();
                assert_eq!(built.count(&all, end, &mut { usize::MAX }).0, visited);
            }
        }
    }

    #[test]
    fn keys_are_sorted_and_their_changes_keep_their_order() {
        let mut bulk = IndexBuilder::default();
        let names: [&[u8]; 7] = [b"app", b"ap", b"apple-pie-1", b"app", b"apple-pie-0", b"ap\0", b"app"];
        for (main, name) in (2..).zip(names) {
            let at = Position { main, sub: 0 };
            let mark = if main == 5 { Mark::tombstone(at) } else { Mark::live(at) };
            bulk.add(name, mark, RecordMeta::of_first_put(mark));
        }
        let index = bulk.build(|_, _| None);
        let all = KeyRange::From(Bytes::new());
        let keys: Vec<_> =
            index.range(&all).map(|(key, history)| (key.to_vec(), history.live().map(|l| l.at.main))).collect();
        let want: [(&[u8], _); 5] = [
            (b"ap", Some(3)),
            (b"ap\0", Some(7)),
            (b"app", Some(8)),
            (b"apple-pie-0", Some(6)),
            (b"apple-pie-1", Some(4)),
        ];
        let want = want.map(|(key, live)| (key.to_vec(), live));
        assert_eq!(keys, want);
        assert_eq!(index.live_count(), 5);
        assert_eq!(index.get(b"app").unwrap().at(5), None);
        assert_eq!(index.get(b"app").unwrap().at(4).map(|p| p.main), Some(2));
    }
}
