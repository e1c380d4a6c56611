//! Compaction. The command only raises the oldest readable revision; old records are then deleted in short steps.
//!
//! ```text
//! Compact{C} ─► scheduled = C ─► step, step, step … ─► finished = C
//!               a step: the index, in key order ─► positions to drop ─► the tables, in their order
//! ```
//! Positions are collected before they are dropped from the tables. The records of neighbouring keys are scattered over
//! history: dropped in key order, a few hundred records would touch as many pages; sorted by position, they are
//! adjacent. Collected positions are not persisted; after a restart the index scan starts again and finds them.
//!
//! Each scan has a fixed target revision. A newer target is processed by the next scan, so that compaction also
//! finishes in a store that is compacted continuously.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::fatal::FatalError;
use crate::ids::{Position, Revision};
use crate::record::{META_COMPACT_FINISHED, revision_bytes};
use crate::state::State;
use crate::tables::{Bucket, Change, TableOp, Tables};

/// The progress of compaction.
#[derive(Debug)]
pub(crate) struct Compaction {
    scheduled: Option<Revision>,
    finished: Option<Revision>,
    scan: Option<CompactionScan>,
    collected_max: usize,
}

#[derive(Debug)]
struct CompactionScan {
    target: Revision,
    /// The first key that was not visited.
    cursor: Option<Box<[u8]>>,
    /// All keys were visited.
    visited: bool,
    /// Positions removed from the index but not yet from the tables, and whether each is a tombstone.
    collected: BTreeMap<Position, bool>,
    /// All collected positions are dropped from the tables before the scan continues.
    dropping: bool,
}

impl CompactionScan {
    fn new(target: Revision) -> Self {
        Self { target, cursor: None, visited: false, collected: BTreeMap::new(), dropping: false }
    }

    /// A step has visited keys.
    fn has_begun(&self) -> bool {
        self.visited || self.cursor.is_some()
    }

    /// All keys were visited and all collected positions dropped.
    fn is_done(&self) -> bool {
        self.visited && self.collected.is_empty()
    }
}

/// Number of positions collected before they are dropped from the tables: enough for adjacent records (every twentieth
/// of ten million), in at most about 30 MiB of memory.
const DROPS_COLLECTED_MAX: usize = 1 << 19;
/// Records dropped per key that a step may visit. Dropping adjacent records is cheaper than visiting keys.
const DROPS_PER_KEY: usize = 2;

/// The result of one compaction step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Progress {
    /// Number of records dropped from the tables by this step.
    pub dropped: usize,
    /// Set if this step completed a compaction: all obsolete records below this revision are deleted.
    pub finished: Option<Revision>,
    /// Whether more steps are needed.
    pub more: bool,
}

impl Compaction {
    pub(crate) fn resume(scheduled: Option<Revision>, finished: Option<Revision>) -> Self {
        let mut compaction =
            Self { scheduled: scheduled.max(finished), finished, scan: None, collected_max: DROPS_COLLECTED_MAX };
        compaction.start_scan();
        compaction
    }

    pub(crate) fn compacted(&self) -> Option<Revision> {
        self.scheduled
    }

    pub(crate) fn schedule(&mut self, revision: Revision) {
        self.scheduled = Some(revision);
        self.start_scan();
    }

    fn start_scan(&mut self) {
        if self.scan.is_none() && self.scheduled > self.finished {
            self.scan = self.scheduled.map(CompactionScan::new);
        }
    }
}

impl<T: Tables> State<T> {
    /// Whether a compaction is in progress and [`State::compaction_step`] has work to do.
    pub fn compaction_pending(&self) -> bool {
        self.compaction.scan.is_some()
    }

    /// The target of a compaction that has not removed anything yet. Until the next [`State::compaction_step`], earlier
    /// revisions can still be read with [`State::plan_part`].
    pub fn compaction_to_begin(&self) -> Option<Revision> {
        self.compaction.scan.as_ref().filter(|scan| !scan.has_begun()).map(|scan| scan.target)
    }

    /// The revision of the last completed compaction.
    pub fn compaction_finished(&self) -> Option<Revision> {
        self.compaction.finished
    }

    /// Runs one step: either removes the old records of about `keys_max` keys (and at most that many records) from the
    /// index, or drops a few times as many collected records from the tables. Readers see no change, because all of
    /// these records are below [`State::compacted`].
    ///
    /// # Errors
    /// [`FatalError`] if the tables can no longer be written.
    pub fn compaction_step(&mut self, keys_max: usize) -> Result<Progress, FatalError> {
        let Some(scan) = &mut self.compaction.scan else { return Ok(Progress::default()) };
        let target = scan.target;
        let keys_max = keys_max.max(1);
        let collected_max = self.compaction.collected_max;
        if !scan.dropping {
            let mut removed = Vec::new();
            scan.cursor = self.index.compact(target.0, scan.cursor.as_deref(), keys_max, &mut removed);
            scan.visited = scan.cursor.is_none();
            scan.collected.extend(removed.iter().map(|mark| (mark.position(), mark.tombstone)));
            scan.dropping = scan.visited || scan.collected.len() >= collected_max;
        }
        let mut change = Change::default();
        if scan.dropping {
            let next = || scan.collected.pop_first().map(|(at, tombstone)| TableOp::DropRecord { at, tombstone });
            change.ops.extend(std::iter::from_fn(next).take(keys_max.saturating_mul(DROPS_PER_KEY)));
            scan.dropping = scan.visited || !scan.collected.is_empty();
        }
        let dropped = change.ops.len();
        let done = scan.is_done();
        if done {
            let value = revision_bytes(Position::start_of(target));
            change.ops.push(TableOp::Put {
                bucket: Bucket::Meta,
                key: Bytes::from_static(META_COMPACT_FINISHED),
                value: Bytes::copy_from_slice(&value),
            });
            self.compaction.finished = Some(target);
            self.compaction.scan = None;
            self.compaction.start_scan();
        }
        if !change.ops.is_empty() {
            self.tables.stage(change)?;
        }
        Ok(Progress { dropped, finished: done.then_some(target), more: self.compaction_pending() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, KeyRange, Put};
    use crate::ids::{LogIndex, Term};
    use crate::tables::{MemTables, Records};

    /// The positions in the tables.
    fn positions(state: &State<MemTables>) -> Vec<i64> {
        let mut positions = Vec::new();
        let mut visit = |at: Position, _, _: &Bytes| {
            positions.push(at.main);
            true
        };
        state.tables().records().scan(Position::default(), Position { main: i64::MAX, sub: 0 }, &mut visit).unwrap();
        positions
    }

    #[test]
    fn records_are_dropped_in_the_order_of_revisions() {
        let mut state = State::open(MemTables::default()).unwrap();
        // Four keys with five revisions each, four revisions apart.
        for n in 1..=20_u64 {
            let put = Put { key: format!("k{}", n % 4).into(), ..Put::default() };
            state.apply(LogIndex(n), Term(1), Command::Put(put)).unwrap();
        }
        state.apply(LogIndex(21), Term(1), Command::Compact { revision: Revision(21) }).unwrap();
        state.compaction.collected_max = 6;

        // Two steps collect four positions of k0 and three of k1, which reaches the limit. All of them are dropped,
        // lowest first, before more are collected.
        assert_eq!(state.compaction_step(4).unwrap().dropped, 0);
        assert_eq!(positions(&state).len(), 20);
        assert_eq!(state.compaction_step(3).unwrap(), Progress { dropped: 6, finished: None, more: true });
        assert_eq!(positions(&state), [3, 4, 7, 8, 11, 12, 14, 15, 16, 17, 18, 19, 20, 21]);
        assert_eq!(state.compaction_step(1).unwrap(), Progress { dropped: 1, finished: None, more: true });
        assert_eq!(positions(&state), [3, 4, 7, 8, 11, 12, 14, 15, 16, 18, 19, 20, 21]);
        let mut dropped = 7;
        loop {
            let progress = state.compaction_step(4).unwrap();
            dropped += progress.dropped;
            if !progress.more {
                assert_eq!(progress.finished, Some(Revision(21)));
                break;
            }
        }
        assert_eq!((dropped, positions(&state)), (16, vec![18, 19, 20, 21]));
    }

    #[test]
    fn earlier_revisions_stay_readable_until_a_compaction_begins() {
        let mut state = State::open(MemTables::default()).unwrap();
        for n in 1..=9_u64 {
            let put = Put { key: "key".into(), value: n.to_string().into(), ..Put::default() };
            state.apply(LogIndex(n), Term(1), Command::Put(put)).unwrap();
        }
        let read = |state: &State<MemTables>| {
            let plan = state.plan_part(KeyRange::One("key".into()), Revision(4), 10);
            plan.run(10, 1000, false).unwrap().kvs.iter().map(|kv| kv.value.clone()).collect::<Vec<_>>()
        };
        assert_eq!(state.compaction_to_begin(), None);
        state.apply(LogIndex(10), Term(1), Command::Compact { revision: Revision(8) }).unwrap();
        assert_eq!((state.compaction_to_begin(), read(&state)), (Some(Revision(8)), vec![Bytes::from("3")]));
        state.compaction_step(100).unwrap();
        assert_eq!((state.compaction_to_begin(), read(&state)), (None, vec![]));
    }
}
