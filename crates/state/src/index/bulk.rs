//! Builds the index at startup: collects records in history order, sorts them once by key, and fills the leaves from sorted
//! input. Two threads do the sorting and filling, each for half of the keys.
//!
//! Records are collected in large buffers, each followed by its key, so that reading them in sorted order costs one cache
//! miss per record. They are sorted by the eight bytes after the common prefix of all keys, so that most comparisons do not
//! access the buffers:
//! ```text
//! main (8) │ sub (4) │ length of the key, top bit: tombstone (4) │ key
//! ```

use super::leaf::{KEYS_MAX, Leaf, common_len};
use super::{History, KeyIndex, LeaseSlot, Mark};
use crate::ids::{LeaseId, Position};

const HEAD_LEN: usize = 16;
const TOMBSTONE: u32 = 1 << 31;
/// Size of a buffer. A record that is larger has its own.
const BUFFER_LEN: usize = 1 << 20;
/// With fewer records, a second thread takes longer to start than it saves.
const TWO_THREADS_MIN: usize = 100_000;

/// Collects records and builds the index from them.
#[derive(Default)]
pub(crate) struct IndexBuilder {
    buffers: Vec<Vec<u8>>,
    /// Metadata of records that differs from that of a first put. Sorted by place.
    extras: Vec<(Place, RecordMeta)>,
    last: Option<Last>,
    count: usize,
}

/// Where a record is. Later records have higher places.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    buffer: u32,
    offset: u32,
}

/// State after the last record.
struct Last {
    at: Place,
    /// Length of the common prefix of all keys so far.
    common: usize,
    /// All keys so far came in order.
    sorted: bool,
}

/// The leaves of some of the keys.
struct Part {
    leaves: Vec<Leaf>,
    live: usize,
    /// Live keys with a lease: the leaf, the place in it, and the lease.
    leased: Vec<(usize, usize, LeaseId)>,
}

/// The metadata in a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordMeta {
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: LeaseId,
}

impl IndexBuilder {
    /// Adds a record. Records must be added in the order of their positions.
    pub(crate) fn add(&mut self, name: &[u8], mark: Mark, extra: RecordMeta) {
        let record_len = HEAD_LEN + name.len();
        if self.buffers.last().is_none_or(|buffer| buffer.capacity() - buffer.len() < record_len) {
            self.buffers.push(Vec::with_capacity(BUFFER_LEN.max(record_len)));
        }
        let (common, sorted) = match &self.last {
            None => (name.len(), true),
            Some(last) => {
                let (_, before) = self.read(last.at);
                (common_len(&before[..last.common], name), last.sorted && before <= name)
            }
        };
        let number = self.buffers.len() - 1;
        let buffer = &mut self.buffers[number];
        let at = Place { buffer: fits(number), offset: fits(buffer.len()) };
        let Position { main, sub } = mark.position();
        let len = Some(fits(name.len())).filter(|len| len & TOMBSTONE == 0).expect("a key is below 2 GiB");
        buffer.extend_from_slice(&main.to_le_bytes());
        buffer.extend_from_slice(&sub.to_le_bytes());
        buffer.extend_from_slice(&(len | if mark.tombstone { TOMBSTONE } else { 0 }).to_le_bytes());
        buffer.extend_from_slice(name);
        self.last = Some(Last { at, common, sorted });
        self.count += 1;
        if extra != RecordMeta::of_first_put(mark) {
            self.extras.push((at, extra));
        }
    }

    /// The newest position that was added.
    pub(crate) fn last(&self) -> Option<Position> {
        self.last.as_ref().map(|last| self.read(last.at).0.position())
    }

    /// Builds the index. Calls `attach` for each live key with a lease, in key order.
    #[expect(clippy::disallowed_methods, reason = "the thread ends here, and the index does not depend on it")]
    pub(crate) fn build(self, mut attach: impl FnMut(LeaseId, &[u8]) -> LeaseSlot) -> KeyIndex {
        let mut order = self.order();
        let parts = if order.len() < TWO_THREADS_MIN {
            vec![self.part(&mut order)]
        } else {
            let (first, second) = halves(&mut order);
            std::thread::scope(|scope| {
                let second = scope.spawn(|| self.part(second));
                let first = self.part(first);
                vec![first, second.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))]
            })
        };
        let mut index = KeyIndex::default();
        let mut leaves: Vec<(Box<[u8]>, Leaf)> = Vec::new();
        for mut part in parts {
            for (leaf, place, lease) in part.leased {
                let leaf = &mut part.leaves[leaf];
                let slot = attach(lease, &leaf.key(place).to_vec());
                leaf.history_mut(place).attach(slot);
            }
            index.live += part.live;
            leaves.extend(part.leaves.into_iter().map(|leaf| (leaf.key(0).to_vec().into(), leaf)));
        }
        if let Some((bound, _)) = leaves.first_mut() {
            *bound = Box::default();
        }
        index.leaves = leaves.into_iter().collect();
        index
    }

    /// Sorts records and fills leaves from them. They have all records of their keys.
    fn part(&self, order: &mut [(u64, Place)]) -> Part {
        if self.last.as_ref().is_some_and(|last| !last.sorted) {
            order.sort_unstable_by(|a, b| {
                let names = || self.read(a.1).1.cmp(self.read(b.1).1);
                a.0.cmp(&b.0).then_with(names).then(a.1.cmp(&b.1))
            });
        }
        let mut part = Part { leaves: Vec::with_capacity(order.len() / KEYS_MAX + 1), live: 0, leased: Vec::new() };
        let mut marks: Vec<Mark> = Vec::new();
        let (mut names, mut histories) = (Vec::with_capacity(KEYS_MAX), Vec::with_capacity(KEYS_MAX));
        for (number, &(head, at)) in order.iter().enumerate() {
            let (mark, name) = self.read(at);
            marks.push(mark);
            let next = order.get(number + 1);
            if next.is_some_and(|&(next_head, next)| next_head == head && self.read(next).1 == name) {
                continue;
            }
            let RecordMeta { create, version, lease } = self.extra(at, mark);
            if !mark.tombstone {
                part.live += 1;
                if lease != LeaseId(0) {
                    part.leased.push((part.leaves.len(), names.len(), lease));
                }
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

    /// The places of all records, each with the bytes that it is sorted by.
    fn order(&self) -> Vec<(u64, Place)> {
        let mut order = Vec::with_capacity(self.count);
        let Some(Last { common, .. }) = self.last else { return order };
        for (buffer, number) in self.buffers.iter().zip(0..) {
            let mut offset = 0;
            while offset < buffer.len() {
                let at = Place { buffer: number, offset: fits(offset) };
                let (_, name) = self.read(at);
                let tail = &name[common..];
                let mut head = [0; 8];
                let len = tail.len().min(8);
                head[..len].copy_from_slice(&tail[..len]);
                order.push((u64::from_be_bytes(head), at));
                offset += HEAD_LEN + name.len();
            }
        }
        order
    }

    #[inline]
    fn read(&self, at: Place) -> (Mark, &[u8]) {
        let buffer = &self.buffers[at.buffer as usize];
        let (head, rest) = buffer[at.offset as usize..].split_first_chunk::<HEAD_LEN>().expect("a record begins here");
        let main = i64::from_le_bytes(head[..8].try_into().expect("8 bytes"));
        let sub = u32::from_le_bytes(head[8..12].try_into().expect("4 bytes"));
        let len = u32::from_le_bytes(head[12..].try_into().expect("4 bytes"));
        let at = Position { main, sub };
        let mark = if len & TOMBSTONE == 0 { Mark::live(at) } else { Mark::tombstone(at) };
        (mark, &rest[..(len & !TOMBSTONE) as usize])
    }

    fn extra(&self, at: Place, mark: Mark) -> RecordMeta {
        match self.extras.binary_search_by_key(&at, |(at, _)| *at) {
            Ok(found) => self.extras[found].1,
            Err(_) => RecordMeta::of_first_put(mark),
        }
    }
}

/// Moves the records of the lower keys to the front, about half of them. Those of one key stay together, and sorted records
/// stay sorted.
fn halves(order: &mut [(u64, Place)]) -> (&mut [(u64, Place)], &mut [(u64, Place)]) {
    let mut sample: Vec<u64> = order.iter().step_by(order.len() / 1000 + 1).map(|(head, _)| *head).collect();
    let middle = sample.len() / 2;
    let (_, &mut limit, _) = sample.select_nth_unstable(middle);
    let mut lower = 0;
    for at in 0..order.len() {
        if order[at].0 < limit {
            order.swap(lower, at);
            lower += 1;
        }
    }
    order.split_at_mut(lower)
}

fn fits(number: usize) -> u32 {
    u32::try_from(number).expect("a key is below 2 GiB, and there is memory for fewer buffers")
}

impl RecordMeta {
    fn of_first_put(mark: Mark) -> Self {
        Self { create: mark.main, version: 1, lease: LeaseId(0) }
    }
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
        let all = index.range(&KeyRange::From(Bytes::new()));
        let keys: Vec<_> = all.map(|(key, history)| (key.to_vec(), history.live().map(|l| l.at.main))).collect();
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
