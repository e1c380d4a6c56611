//! Decides which collections a drill compares, and how much of each it reads. Does no I/O.

use eyrie_catalog::record::ComparisonTurn;

use super::ComparisonOutcome;
use crate::limits::{COMPARED_WRITES_MIN, COMPARISON_BUDGET_PER_WRITE};

/// The bytes of binlogs and of the row log that one drill may read for its comparison.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    total: u64,
    left: u64,
}

/// What it takes to count the rows of a collection.
#[derive(Debug, Clone, Copy)]
pub(super) struct CountCost {
    /// The row log since its checkpoints.
    pub(super) message_bytes: u64,
    /// The logs of its keys, times and deletes.
    pub(super) binlog_bytes: u64,
    /// The rows and deletes in these logs.
    pub(super) writes: u64,
}

/// How much of a collection is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// All keys.
    Everything,
    /// The row log since the checkpoints, and the newest binlogs.
    NewestBinlogs,
    /// Only the end of the row log.
    NewestMessages,
}

impl Budget {
    pub(super) fn new(total: u64) -> Self {
        Self { total, left: total }
    }

    pub(super) fn spent(self) -> u64 {
        self.total - self.left
    }

    /// What a sample may take, so that most is left for the row log and for other collections.
    pub(super) fn sample_share(self) -> u64 {
        self.left / 8
    }

    /// The number of writes that may be in memory.
    pub(super) fn writes_max(self) -> u64 {
        (self.total / COMPARISON_BUDGET_PER_WRITE).max(COMPARED_WRITES_MIN)
    }

    /// Takes these bytes, if that many are left.
    pub(super) fn try_spend(&mut self, bytes: u64) -> bool {
        self.left.checked_sub(bytes).map(|left| self.left = left).is_some()
    }

    /// `None` if the collection should wait for the next drill, in which it comes first and gets more.
    pub(super) fn choose_extent(self, cost: CountCost) -> Option<Extent> {
        // The other half is for the sample, and for the writes that arrive meanwhile.
        let choose = |bytes: u64| match (bytes / 2).checked_sub(cost.message_bytes) {
            Some(rest) if cost.binlog_bytes <= rest && cost.writes <= self.writes_max() => Extent::Everything,
            Some(_) => Extent::NewestBinlogs,
            None => Extent::NewestMessages,
        };
        let extent = choose(self.total);
        (self.left >= self.total / 2 && choose(self.left) == extent).then_some(extent)
    }
}

/// Collections that have differed come first, then those after the last one.
pub(super) fn order(turn: &ComparisonTurn, ids: impl Iterator<Item = i64>) -> Vec<i64> {
    let mut ids: Vec<i64> = ids.collect();
    ids.sort_by_key(|id| (!turn.differing.contains(id), *id <= turn.last, *id));
    ids
}

/// Only an agreement ends a difference.
pub(super) fn advance(turn: &mut ComparisonTurn, id: i64, outcome: &ComparisonOutcome) {
    if !turn.differing.contains(&id) {
        turn.last = id;
    }
    match outcome {
        ComparisonOutcome::Equal(_) => turn.differing.retain(|other| *other != id),
        ComparisonOutcome::Different(_) | ComparisonOutcome::Damaged { .. } => turn.differing.extend([id]),
        ComparisonOutcome::NotCompared { .. } => {}
    }
}
