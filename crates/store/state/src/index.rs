//! The key index: the positions of each key's changes in history.
//!
//! Values are stored in the tables. A key that was put once takes about 30 bytes and what distinguishes it from its neighbours.
//! ```text
//! tree      ──► leaf: up to 32 keys ──► Once  (position, lease slot)
//!                                    └─► Many  [ position, position, tombstone … ]  + create, version, lease slot of the newest
//! ```
//! The index does not depend on values or leases.

use std::ops::Bound;

use crate::command::KeyRange;
use crate::ids::Position;

mod bulk;
mod collected;
mod history;
mod leaf;
#[cfg(test)]
mod model_tests;
mod tree;

pub(crate) use bulk::IndexBuilder;
pub(crate) use collected::RecordMeta;
pub(crate) use history::{History, LeaseSlot, Live, Mark};
use leaf::KEYS_MAX;
pub(crate) use leaf::Key;
pub(crate) use leaf::common_len;
use tree::{LeafBound, LeafTree, Stretch, Tally};

/// All keys with their histories, in key order.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    leaves: LeafTree,
}

impl KeyIndex {
    /// Number of keys whose newest change is not a tombstone.
    pub(crate) fn live_count(&self) -> usize {
        self.leaves.tally().live
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&History> {
        let (_, leaf, _) = self.leaves.find(Bound::Included(key));
        leaf.find(key).ok().map(|at| leaf.history(at))
    }

    /// Records a put. Returns the key's previous state, if it was live, and its new one.
    pub(crate) fn put(&mut self, key: &[u8], at: Mark, lease: LeaseSlot) -> (Option<Live>, Live) {
        let (before, next) = self.leaves.update(key, |leaf, tally| {
            let (before, next) = match leaf.find(key) {
                Ok(place) => (leaf.history_mut(place).put(at, lease), None),
                Err(place) => (None, leaf.insert(place, key, History::once(at, lease))),
            };
            if next.is_some() {
                *tally = leaf.tally();
            } else if before.is_none() {
                *tally = Tally { live: tally.live + 1, settled_at: at.main };
            }
            (before, next)
        });
        if let Some(next) = next {
            self.leaves.insert(next);
        }

        let after = match before {
            Some(live) => Live { at: at.position(), create: live.create, version: live.version + 1, lease },
            None => Live { at: at.position(), create: at.main, version: 1, lease },
        };
        (before, after)
    }

    /// Records a delete and returns the key's previous state. If the key is not live, returns `None` and records
    /// nothing.
    pub(crate) fn delete(&mut self, key: &[u8], at: Mark) -> Option<Live> {
        self.leaves.update(key, |leaf, tally| {
            let place = leaf.find(key).ok()?;
            let before = leaf.history_mut(place).delete(at)?;
            *tally = Tally { live: tally.live - 1, settled_at: at.main };
            Some(before)
        })
    }

    /// The keys of a range in order, including deleted ones.
    pub(crate) fn range<'a>(&'a self, keys: &'a KeyRange) -> impl Iterator<Item = (Key<'a>, &'a History)> {
        let (from, to) = ends_of(keys);
        self.entries(from, to)
    }

    /// Counts the keys of a range that exist after all changes before `end`. Most keys need no visit for that. Each one that
    /// does is taken from `visits_left`; if none is left, also returns the first key that was not counted.
    pub(crate) fn count<'a>(
        &'a self,
        keys: &'a KeyRange,
        end: Position,
        visits_left: &mut usize,
    ) -> (usize, Option<Key<'a>>) {
        let (from, to) = ends_of(keys);
        let mut count = 0;
        for stretch in self.leaves.stretches(from, to, end.main) {
            match stretch {
                Stretch::Counted(live) => count += live,
                Stretch::Keys(leaf, places) => {
                    for (key, history) in leaf.entries(places) {
                        let Some(left) = visits_left.checked_sub(1) else { return (count, Some(key)) };
                        *visits_left = left;
                        count += usize::from(history.before(end).is_some());
                    }
                }
            }
        }
        (count, None)
    }

    /// All histories, in key order, including those of deleted keys.
    pub(crate) fn histories(&self) -> impl Iterator<Item = &History> {
        self.entries(b"", Bound::Unbounded).map(|(_, history)| history)
    }

    /// Removes the changes that compaction at `revision` makes obsolete, for at most `budget` keys (or changes) after
    /// `cursor`. Appends the removed changes to `dropped`. Returns the next cursor, or `None` at the end.
    pub(crate) fn compact(
        &mut self,
        revision: i64,
        cursor: Option<&[u8]>,
        budget: usize,
        dropped: &mut Vec<Mark>,
    ) -> Option<Box<[u8]>> {
        let mut cursor = LeafBound::from_slice(cursor.unwrap_or_default());
        let mut visited = 0;
        loop {
            let next_bound = self.leaves.find(Bound::Included(&cursor)).2.map(LeafBound::from_slice);
            // A compaction removes no live key, so the tally stays right.
            let (unfinished, has_become_small) = self.leaves.update(&cursor, |leaf, _| {
                let len = leaf.len();
                let from = leaf.find(&cursor).unwrap_or_else(|place| place);
                let unfinished = leaf.compact(from, revision, budget, &mut visited, dropped);
                (unfinished, leaf.len() < len && leaf.len() < KEYS_MAX / 4)
            });
            if has_become_small {
                self.merge(&cursor);
            }
            if unfinished.is_some() {
                return unfinished;
            }
            cursor = next_bound?;
        }
    }

    /// Moves the keys of the leaf that may have `key` into the leaf before it, if they fit.
    fn merge(&mut self, key: &[u8]) {
        let (bound, leaf, _) = self.leaves.find(Bound::Included(key));
        let (_, before, _) = self.leaves.find(Bound::Excluded(bound));
        let fits = leaf.len() == 0 || before.len() + leaf.len() <= KEYS_MAX / 2;
        if bound.is_empty() || !fits {
            return;
        }

        let bound = LeafBound::from_slice(bound);
        let leaf = self.leaves.remove(&bound);
        self.leaves.update(&bound, |before, tally| {
            *tally = [*tally, leaf.tally()].into_iter().sum();
            before.append(leaf);
        });
    }

    fn entries<'a>(&'a self, from: &'a [u8], to: Bound<&'a [u8]>) -> impl Iterator<Item = (Key<'a>, &'a History)> {
        self.leaves.stretches(from, to, i64::MIN).flat_map(|stretch| match stretch {
            Stretch::Keys(leaf, places) => leaf.entries(places),
            Stretch::Counted(_) => unreachable!("no key is settled before the lowest revision"),
        })
    }
}

fn ends_of(keys: &KeyRange) -> (&[u8], Bound<&[u8]>) {
    match keys {
        KeyRange::One(key) => (key, Bound::Included(key)),
        KeyRange::Span(from, to) => (from, Bound::Excluded(to)),
        KeyRange::From(from) => (from, Bound::Unbounded),
    }
}
