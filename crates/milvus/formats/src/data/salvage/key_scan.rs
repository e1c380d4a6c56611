//! Counts which rows of a partition are stored in which segments.
//!
//! To limit memory, the primary keys are split into partitions by hash. All rows and deletes of a key are in the same
//! key partition, so these can be scanned one after the other and their counts added. The peak memory is that of the
//! largest key partition.

use std::collections::BTreeMap;

use super::{KeyChecksum, PrimaryKey, SegmentOrder};
use crate::data::delete_rule::removes_row;
use crate::ids::HybridTs;
use crate::limits::HOLDERS_MAX;
use crate::{Error, ErrorKind};

/// One of several disjoint sets of primary keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPartition {
    /// Index, starting at 0.
    pub nth: u64,
    /// Number of key partitions; at least 1.
    pub of: u64,
}

impl KeyPartition {
    /// Whether a key belongs to this set.
    pub fn has(self, key: &PrimaryKey) -> bool {
        self.of <= 1 || key.spread() % self.of == self.nth
    }
}

/// The rows and deletes of one key partition.
#[derive(Clone, Debug)]
pub struct KeyScan {
    slice: KeyPartition,
    rows: Vec<Row>,
    deletes: Vec<(PrimaryKey, u64)>,
    sorted: bool,
}

/// One copy of a row in a segment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    key: PrimaryKey,
    at: u64,
    segment: u32,
    place: u32,
    /// Milvus's ID of the row; 0 if it is not known.
    id: i64,
}

/// Counts over all segments, without individual rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentCounts {
    /// Number of live rows by the set of segments that contain them.
    pub(super) alike: BTreeMap<Box<[u32]>, u64>,
    /// Number of deleted rows per segment.
    pub(super) dead: Vec<u64>,
    /// Number of additional copies of live rows per segment.
    pub(super) doubles: Vec<u64>,
}

impl KeyScan {
    /// Creates an empty scan.
    pub fn new(slice: KeyPartition) -> KeyScan {
        KeyScan { slice, rows: Vec::new(), deletes: Vec::new(), sorted: true }
    }

    /// Adds the row at position `place` of a segment. Keys of other key partitions are ignored.
    ///
    /// `id` is Milvus's ID of the row, or 0. Rows with the same key and ID are copies of one row, which has the latest
    /// of their timestamps.
    pub fn row_with_id(&mut self, segment: u32, place: u32, key: &PrimaryKey, at: u64, id: i64) {
        if self.slice.has(key) {
            self.rows.push(Row { key: key.clone(), at, segment, place, id });
            self.sorted = false;
        }
    }

    /// Adds a delete, which applies to all older rows with this key.
    pub fn delete(&mut self, key: &PrimaryKey, at: u64) {
        if self.slice.has(key) {
            self.deletes.push((key.clone(), at));
            self.sorted = false;
        }
    }

    /// Adds the counts of this key partition to `tally`; `segments` is the total number of segments.
    ///
    /// # Errors
    /// [`Error`].
    pub fn tally(&mut self, segments: usize, tally: &mut SegmentCounts) -> Result<(), Error> {
        tally.dead.resize(segments, 0);
        tally.doubles.resize(segments, 0);
        let mut holders = Vec::new();
        for (alive, rows) in self.groups() {
            holders.clear();
            for row in rows {
                let segment = row.segment as usize;
                if !alive {
                    tally.dead[segment] += 1;
                } else if holders.last() == Some(&row.segment) {
                    tally.doubles[segment] += 1;
                } else {
                    holders.push(row.segment);
                }
            }
            if holders.is_empty() {
                continue;
            }
            let sets = tally.alike.len();
            match tally.alike.get_mut(&holders[..]) {
                Some(rows) => *rows += 1,
                None if sets >= HOLDERS_MAX => {
                    return Err(Error::new(
                        ErrorKind::Limit,
                        format!("the rows are spread over more than {HOLDERS_MAX} different sets of segments"),
                    ));
                }
                None => drop(tally.alike.insert(holders.as_slice().into(), 1)),
            }
        }
        Ok(())
    }

    /// Calls `keep` with the segment and position of each live row exactly once, and returns the checksum of their
    /// keys.
    pub fn kept(&mut self, choice: &SegmentOrder, mut keep: impl FnMut(u32, u32)) -> KeyChecksum {
        let mut sum = KeyChecksum::default();
        for (alive, rows) in self.groups() {
            if !alive {
                continue;
            }
            // Take the row from the segment with the lowest rank, and there from the first position.
            let taken =
                rows.iter().filter_map(|row| Some((choice.rank(row.segment)?, row))).min_by_key(|(rank, _)| *rank);
            if let Some((_, row)) = taken {
                keep(row.segment, row.place);
                sum.add(&row.key);
            }
        }
        sum
    }

    /// The first compaction of imported rows gives them the time of their commit, since Milvus 3.0.
    fn align_times_of_copies(&mut self) {
        if self.rows.iter().all(|row| row.id == 0) {
            return;
        }

        self.rows.sort_unstable_by(|a, b| (&a.key, a.id).cmp(&(&b.key, b.id)));
        for copies in self.rows.chunk_by_mut(|a, b| a.id != 0 && a.id == b.id && a.key == b.key) {
            let latest = copies.iter().map(|row| row.at).max().unwrap_or_default();
            copies.iter_mut().for_each(|row| row.at = latest);
        }
    }

    /// Groups the copies of each row (same key and timestamp) in order of segment and position, with whether it is
    /// live. So rows with one key from one request count as one row, as in Milvus's queries.
    fn groups(&mut self) -> impl Iterator<Item = (bool, &[Row])> {
        if !self.sorted {
            self.align_times_of_copies();
            self.rows.sort_unstable();
            // Only the latest delete of each key is needed.
            self.deletes.sort_unstable_by(|a, b| a.0.cmp(&b.0).then(b.1.cmp(&a.1)));
            self.deletes.dedup_by(|next, kept| next.0 == kept.0);
            self.sorted = true;
        }
        let mut deletes = self.deletes.iter().peekable();
        self.rows.chunk_by(|a, b| (&a.key, a.at) == (&b.key, b.at)).map(move |rows| {
            let row = &rows[0];
            while deletes.next_if(|(key, _)| *key < row.key).is_some() {}
            let deleted =
                deletes.peek().is_some_and(|(key, at)| *key == row.key && removes_row(HybridTs(*at), HybridTs(row.at)));
            (!deleted, rows)
        })
    }
}
