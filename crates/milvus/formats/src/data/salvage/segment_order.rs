//! Decides from which segment each row is taken.
//!
//! The order is greedy: the segment with the most rows that are not covered yet comes next. This prefers the output of
//! a compaction to its inputs without knowing which is which. Among equals, the segment with fewer rows in its logs
//! comes first, because deletes were applied there. Each row is taken from the first segment that contains it, and so
//! exactly once in any order.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::SegmentCounts;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentOrder {
    ranks: Vec<Option<u32>>,
    shares: Vec<Share>,
}

/// How the live rows of a segment overlap with other segments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Share {
    /// Number of distinct live rows.
    pub alive: u64,
    /// Number of rows taken from this segment.
    pub own: u64,
    /// Number of deleted rows.
    pub dead: u64,
    /// Number of additional copies of live rows within the segment.
    pub doubles: u64,
    /// Number of rows taken from this segment that no other segment contains.
    pub alone: u64,
    /// The segments from which the remaining rows are taken.
    pub elsewhere: BTreeSet<u32>,
}

impl SegmentOrder {
    /// Computes the order; `rows` contains the number of rows in the logs of each segment.
    pub fn of(tally: &SegmentCounts, rows: &[u64]) -> SegmentOrder {
        let sets: Vec<(&[u32], u64)> = tally.alike.iter().map(|(holders, rows)| (&**holders, *rows)).collect();
        let mut sets_of: Vec<Vec<u32>> = vec![Vec::new(); rows.len()];
        let mut free = vec![0u64; rows.len()];
        for (set, (holders, count)) in sets.iter().enumerate() {
            for segment in *holders {
                sets_of[*segment as usize].push(set as u32);
                free[*segment as usize] += count;
            }
        }
        let mut shares: Vec<Share> = (0..rows.len())
            .map(|n| Share { alive: free[n], dead: tally.dead[n], doubles: tally.doubles[n], ..Share::default() })
            .collect();
        let place = |segment: usize, free: u64| (free, Reverse(rows[segment]), Reverse(segment));
        let mut heap: BinaryHeap<_> = (0..rows.len()).map(|segment| place(segment, free[segment])).collect();
        let mut ranks = vec![None; rows.len()];
        let mut taken_by = vec![None; sets.len()];
        let mut next = 0;
        while let Some((was, _, Reverse(segment))) = heap.pop() {
            if was != free[segment] {
                // Other segments covered some of its rows in the meantime, so insert it again with the current count.
                heap.push(place(segment, free[segment]));
                continue;
            }
            if was == 0 {
                break;
            }
            ranks[segment] = Some(next);
            next += 1;
            for set in &sets_of[segment] {
                let (holders, count) = sets[*set as usize];
                if taken_by[*set as usize].is_some() {
                    continue;
                }
                taken_by[*set as usize] = Some(segment as u32);
                shares[segment].own += count;
                if holders.len() == 1 {
                    shares[segment].alone += count;
                }
                for holder in holders {
                    free[*holder as usize] -= count;
                }
            }
        }
        for (set, (holders, _)) in sets.iter().enumerate() {
            let Some(by) = taken_by[set] else { continue };
            for holder in holders.iter().filter(|holder| **holder != by) {
                shares[*holder as usize].elsewhere.insert(by);
            }
        }
        SegmentOrder { ranks, shares }
    }

    /// The rank of a segment, or `None` if no rows are taken from it.
    pub fn rank(&self, segment: u32) -> Option<u32> {
        *self.ranks.get(segment as usize)?
    }

    /// The overlap of each segment with the others.
    pub fn shares(&self) -> &[Share] {
        &self.shares
    }

    /// Total number of rows taken.
    pub fn rows(&self) -> u64 {
        self.shares.iter().map(|share| share.own).sum()
    }
}
