//! The key index: the positions of each key's changes in history.
//!
//! Values are stored in the tables. A key that was put once takes about 30 bytes and what distinguishes it from its neighbours.
//! ```text
//! first key ──► leaf: up to 32 keys ──► Once  (position, lease slot)
//!                                    └─► Many  [ position, position, tombstone … ]  + create, version, lease slot of the newest
//! ```
//! The index does not depend on values or leases.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::command::KeyRange;

mod bulk;
mod collected;
mod history;
mod leaf;
#[cfg(test)]
mod model_tests;

pub(crate) use bulk::IndexBuilder;
pub(crate) use collected::RecordMeta;
pub(crate) use history::{History, LeaseSlot, Live, Mark};
pub(crate) use leaf::Key;
pub(crate) use leaf::common_len;
use leaf::{KEYS_MAX, Leaf};

/// The lowest key that a leaf may have. A short one lies in the tree itself, which saves a cache miss per comparison.
type LeafBound = smallvec::SmallVec<[u8; 24]>;

/// All keys with their histories, in key order.
#[derive(Debug, Default)]
pub(crate) struct KeyIndex {
    /// Each leaf has the keys from its own bound to that of the next leaf. The first bound is empty.
    leaves: BTreeMap<LeafBound, Leaf>,
    /// Number of keys whose newest change is not a tombstone.
    live: usize,
}

impl KeyIndex {
    pub(crate) fn live_count(&self) -> usize {
        self.live
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&History> {
        let (_, leaf) = self.leaf(key)?;
        leaf.find(key).ok().map(|at| leaf.history(at))
    }

    /// Records a put. Returns the key's previous state, if it was live, and its new one.
    pub(crate) fn put(&mut self, key: &[u8], at: Mark, lease: LeaseSlot) -> (Option<Live>, Live) {
        let before = match self.leaf_mut(key) {
            None => {
                self.leaves
                    .insert(LeafBound::new(), Leaf::of(b"", std::iter::once(key), vec![History::once(at, lease)]));
                None
            }
            Some(leaf) => match leaf.find(key) {
                Ok(place) => leaf.history_mut(place).put(at, lease),
                Err(place) => {
                    if let Some(next) = leaf.insert(place, key, History::once(at, lease)) {
                        self.leaves.insert(next.key(0).to_vec().into(), next);
                    }
                    None
                }
            },
        };
        self.live += usize::from(before.is_none());
        let after = match before {
            Some(live) => Live { at: at.position(), create: live.create, version: live.version + 1, lease },
            None => Live { at: at.position(), create: at.main, version: 1, lease },
        };
        (before, after)
    }

    /// Records a delete and returns the key's previous state. If the key is not live, returns `None` and records
    /// nothing.
    pub(crate) fn delete(&mut self, key: &[u8], at: Mark) -> Option<Live> {
        let leaf = self.leaf_mut(key)?;
        let place = leaf.find(key).ok()?;
        let before = leaf.history_mut(place).delete(at)?;
        self.live -= 1;
        Some(before)
    }

    /// The keys of a range in order, including deleted ones.
    pub(crate) fn range<'a>(&'a self, keys: &KeyRange) -> impl Iterator<Item = (Key<'a>, &'a History)> + use<'a> {
        let (from, to) = match keys {
            KeyRange::One(key) => (key, Bound::Included(&key[..])),
            KeyRange::Span(from, to) => (from, Bound::Excluded(&to[..])),
            KeyRange::From(from) => (from, Bound::Unbounded),
        };
        let is_empty = matches!(to, Bound::Excluded(to) if to <= &from[..]);
        let ends = if is_empty { None } else { self.leaf(from).zip(self.leaf_until(to)) };
        let found = ends.map(|((first, first_leaf), (last, last_leaf))| {
            let begin = first_leaf.find(from).unwrap_or_else(|place| place);
            let end = match to {
                Bound::Included(to) => last_leaf.find(to).map_or_else(|place| place, |place| place + 1),
                Bound::Excluded(to) => last_leaf.find(to).unwrap_or_else(|place| place),
                Bound::Unbounded => last_leaf.len(),
            };
            let leaves = self.leaves.range::<[u8], _>((Bound::Included(first), Bound::Included(last)));
            leaves.flat_map(move |(bound, leaf)| {
                let begin = if **bound == *first { begin } else { 0 };
                let end = if **bound == *last { end } else { leaf.len() };
                leaf.entries(begin..end)
            })
        });
        found.into_iter().flatten()
    }

    /// All histories, in key order, including those of deleted keys.
    pub(crate) fn histories(&self) -> impl Iterator<Item = &History> {
        self.leaves.values().flat_map(Leaf::histories)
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
        let cursor = cursor.unwrap_or_default();
        let first = self.leaf(cursor)?.0.to_vec();
        let (mut visited, mut small, mut next) = (0, Vec::new(), None);
        for (bound, leaf) in self.leaves.range_mut::<[u8], _>((Bound::Included(&first[..]), Bound::Unbounded)) {
            let from = if **bound == *first { leaf.find(cursor).unwrap_or_else(|place| place) } else { 0 };
            let len = leaf.len();
            next = leaf.compact(from, revision, budget, &mut visited, dropped);
            if leaf.len() < len && leaf.len() < KEYS_MAX / 4 {
                small.push(bound.clone());
            }
            if next.is_some() {
                break;
            }
        }
        small.iter().for_each(|bound| self.merge(bound));
        next
    }

    /// Moves the keys of a leaf into the one before it, if they fit.
    fn merge(&mut self, bound: &[u8]) {
        let Some((bound, leaf)) = self.leaves.remove_entry(bound) else { return };
        match self.leaves.range_mut::<[u8], _>((Bound::Unbounded, Bound::Excluded(&*bound))).next_back() {
            Some((_, before)) if leaf.len() == 0 || before.len() + leaf.len() <= KEYS_MAX / 2 => before.append(leaf),
            _ => {
                self.leaves.insert(bound, leaf);
            }
        }
    }

    /// The leaf that has this key, if it is there, and its bound.
    fn leaf(&self, key: &[u8]) -> Option<(&[u8], &Leaf)> {
        self.leaf_until(Bound::Included(key))
    }

    /// The last leaf that may have keys up to this one.
    fn leaf_until(&self, key: Bound<&[u8]>) -> Option<(&[u8], &Leaf)> {
        self.leaves.range::<[u8], _>((Bound::Unbounded, key)).next_back().map(|(bound, leaf)| (&**bound, leaf))
    }

    fn leaf_mut(&mut self, key: &[u8]) -> Option<&mut Leaf> {
        self.leaves.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back().map(|(_, leaf)| leaf)
    }
}
