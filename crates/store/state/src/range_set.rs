//! A set of keys, stored as disjoint ranges.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

/// Ranges by their first key, neither overlapping nor adjacent. The end is exclusive; `None` means unbounded.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct RangeSet(BTreeMap<Bytes, Option<Bytes>>);

impl RangeSet {
    /// Adds the keys from `from` up to `to` (exclusive), which must not be less than `from`.
    pub(crate) fn insert(&mut self, mut from: Bytes, mut to: Option<Bytes>) {
        // Adjacent ranges are merged too.
        let reaches = |end: &Option<Bytes>, key: &Bytes| end.as_ref().is_none_or(|end| end >= key);
        // Merge the preceding range if it reaches `from`, then all ranges that start inside.
        if let Some((first, end)) = self.0.range(..=from.clone()).next_back()
            && reaches(end, &from)
        {
            from = first.clone();
        }
        while let Some((first, end)) = self.0.range(from.clone()..).next() {
            if !reaches(&to, first) {
                break;
            }
            to = match (to, end) {
                (Some(a), Some(b)) => Some(a.max(b.clone())),
                _ => None,
            };
            let first = first.clone();
            self.0.remove(&first);
        }
        self.0.insert(from, to);
    }

    /// Adds one key.
    pub(crate) fn insert_key(&mut self, key: &Bytes) {
        self.insert(key.clone(), Some(after(key)));
    }

    /// Adds all keys of another set.
    pub(crate) fn extend(&mut self, other: RangeSet) {
        other.0.into_iter().for_each(|(from, to)| self.insert(from, to));
    }

    /// Whether the set contains this key.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.range_end_of(key).is_some()
    }

    /// Whether the set contains every key from `from` up to `to`.
    pub(crate) fn contains_range(&self, from: &[u8], to: Option<&[u8]>) -> bool {
        self.range_end_of(from).is_some_and(|end| match (to, end) {
            (_, None) => true,
            (None, Some(_)) => false,
            (Some(to), Some(end)) => to <= &end[..],
        })
    }

    /// The end of the range that contains this key.
    fn range_end_of(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        let before = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        before.map(|(_, end)| end).filter(|end| end.as_ref().is_none_or(|end| key < &end[..]))
    }
}

/// The next key in byte order.
fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// Compares with a plain set of one-letter keys. After the last letter there are only longer keys.
        #[test]
        fn ranges_equal_a_set_of_keys(spans in prop::collection::vec((b'a'..b'h', prop::option::of(b'a'..=b'h')), 0..12)) {
            let mut set = RangeSet::default();
            let mut keys = [false; 8];
            for (from, to) in spans {
                if to.is_some_and(|to| to <= from) {
                    continue;
                }
                set.insert(Bytes::from(vec![from]), to.map(|to| Bytes::from(vec![to])));
                let end = to.map_or(keys.len(), |to| usize::from(to - b'a'));
                keys[usize::from(from - b'a')..end].fill(true);
            }
            for (at, held) in (b'a'..).zip(keys) {
                prop_assert_eq!(set.contains(&[at]), held);
            }
            for from in 0..keys.len() {
                for to in from + 1..keys.len() {
                    let held = keys[from..to].iter().all(|held| *held);
                    let name = |at: usize| [b'a' + u8::try_from(at).unwrap()];
                    prop_assert_eq!(set.contains_range(&name(from), Some(&name(to))), held);
                }
            }
            let starts = set.0.keys().skip(1);
            let ends = set.0.values();
            prop_assert!(starts.zip(ends).all(|(start, end)| end.as_ref().is_some_and(|end| end < start)), "{:?}", set);
        }
    }
}
