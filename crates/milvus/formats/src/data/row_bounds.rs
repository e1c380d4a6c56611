//! The numbers of rows that a sound collection can have. `restore`, `recover` and `drill` compare Milvus's count with these.

use std::ops::RangeInclusive;

/// The property that gives all rows of a collection a time to live.
pub const TTL: &str = "collection.ttl.seconds";
/// The property that names a field with the time at which each row expires (3.0).
const TTL_FIELD: &str = "ttl_field";

/// Whether a collection with these properties loses rows without a delete.
pub fn rows_expire<'p>(mut properties: impl Iterator<Item = (&'p str, &'p str)>) -> bool {
    properties.any(|(key, value)| match key {
        TTL => !value.parse::<i64>().is_ok_and(|secs| secs <= 0),
        TTL_FIELD => !value.is_empty(),
        _ => false,
    })
}

/// What Milvus was given for one collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GivenRows {
    /// The rows in the collection's segments, including deleted ones.
    pub stored: u64,
    /// The rows that Milvus reads from its queue.
    pub replayed: u64,
    /// The deleted keys, in segments and in the queue.
    pub deletes: u64,
    /// The rows that remain, if their keys were compared with the deletes.
    pub live: Option<u64>,
}

/// How Milvus has counted a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Counting {
    /// By a query. Otherwise its statistics count the rows in segments, and lose a deleted one only with a compaction.
    pub is_query: bool,
    /// Whether rows may have gone for a reason other than the given deletes, such as their time to live.
    pub may_lose_rows: bool,
}

impl GivenRows {
    /// Bounds that hold whatever the keys of the rows are. A key may occur in many rows, and one delete removes them all.
    pub fn bound(&self, counting: Counting) -> RangeInclusive<u64> {
        let least = match self.live {
            None if self.deletes > 0 => 0,
            _ => *self.estimate(counting).start(),
        };
        least..=*self.estimate(counting).end()
    }

    /// Like `bound`, but if no key occurs twice. A count outside of these bounds needs [`GivenRows::live`] before it is a
    /// fault.
    pub fn estimate(&self, counting: Counting) -> RangeInclusive<u64> {
        let inserted = self.stored.saturating_add(self.replayed);
        let remaining = self.live.unwrap_or(inserted.saturating_sub(self.deletes));
        let least = match counting {
            Counting { may_lose_rows: true, .. } => 0,
            Counting { is_query: true, .. } => remaining,
            Counting { is_query: false, .. } => remaining.saturating_sub(self.replayed),
        };
        least..=self.live.filter(|_| counting.is_query).unwrap_or(inserted)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_query_must_find_exactly_the_live_rows() {
        let query = Counting { is_query: true, may_lose_rows: false };
        let given = GivenRows { stored: 1000, replayed: 100, deletes: 10, live: None };

        assert_eq!(given.estimate(query), 1090..=1100);
        assert_eq!(GivenRows { live: Some(1092), ..given }.bound(query), 1092..=1092);
        assert_eq!(GivenRows { deletes: 0, ..given }.bound(query), 1100..=1100);
    }

    #[test]
    fn both_properties_let_rows_expire() {
        let expire = |key, value| rows_expire([(key, value)].into_iter());
        assert!(expire(TTL, "60") && expire(TTL_FIELD, "until"));
        assert!(!expire(TTL, "0") && !expire(TTL, "-1") && !expire("mmap.enabled", "true"));
    }

    proptest! {
        #[test]
        fn every_right_count_is_within_the_bounds(
            stored in prop::collection::vec(0..8_u8, 0..20),
            replayed in prop::collection::vec(0..8_u8, 0..20),
            deleted in prop::collection::btree_set(0..8_u8, 0..4),
            expired in prop::collection::btree_set(0..8_u8, 0..2),
        ) {
            let count = |rows: &[u8], gone: &BTreeSet<u8>| rows.iter().filter(|key| !gone.contains(key)).count() as u64;
            let all = [&stored[..], &replayed].concat();
            let gone = &deleted | &expired;

            for live in [None, Some(count(&all, &deleted))] {
                let given = GivenRows { stored: stored.len() as u64, replayed: replayed.len() as u64, deletes: deleted.len() as u64, live };
                let bound = |is_query| given.bound(Counting { is_query, may_lose_rows: !expired.is_empty() });
                prop_assert!(bound(true).contains(&count(&all, &gone)));
                // the statistics, before and after a flush and a compaction
                for counted in [stored.len() as u64, count(&stored, &gone), all.len() as u64, count(&all, &gone)] {
                    prop_assert!(bound(false).contains(&counted));
                }
            }
        }
    }
}
