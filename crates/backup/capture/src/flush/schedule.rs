//! Decides which collection the agent flushes when. No I/O; times are milliseconds of a steady clock.
//!
//! A collection is flushed only on a sign of unflushed writes:
//!
//! | sign | shows | when |
//! |---|---|---|
//! | a growing or sealed segment | inserts and upserts | at once |
//! | a changed count of rows, with deleted ones among them | deletes in a loaded collection | within half the limit |
//! | an overdue checkpoint | any write | within 80 s |
//!
//! Such writes are younger than the checkpoint, than the last flush, and than the last time without a sign. The flush
//! is due when all three have reached the limit. An overdue checkpoint is proof enough by itself.
//!
//! A count does not show which client has flushed, or why rows are gone. So one more flush may follow the last delete,
//! and rows that expire by a TTL count as deleted. Such a flush seals no segment.

#[cfg(test)]
pub(super) mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use eyrie_archive::wording::duration_at_least;
use eyrie_milvus_client::flush::RowCounts;
use eyrie_milvus_formats::census::{IDLE_CHECKPOINT_AGE_MAX_MS, WriteState};
use eyrie_milvus_formats::ids::HybridTs;

use super::{CollectionKey, Failure, FailureKind, Trouble, key_of};
use crate::limits::{
    FLUSH_CALLS_MAX, FLUSH_FAILING_MAX_MS, FLUSH_REPEAT_AFTER_MS, FLUSH_RETRY_MS, FLUSH_STALLED_AFTER_MS,
    INSPECT_EVERY_MAX_MS, MILVUS_START_MS, MILVUS_STOPPED_AFTER_MS,
};

/// The collections, and the calls that were made for them.
#[derive(Debug)]
pub struct FlushSchedule {
    /// `milvus.max-unflushed`.
    limit_ms: u64,
    collections: BTreeMap<CollectionKey, Tracked>,
    /// The collections that existed at the start are known, so further ones are new.
    has_begun: bool,
}

/// A call of Milvus to make.
#[derive(Debug, Clone)]
pub struct Call {
    pub(crate) kind: CallKind,
    pub(crate) collection: WriteState,
    planned_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    Flush,
    /// An inspection that only checks that Milvus has the collection.
    Identify,
    /// An inspection that also counts its rows.
    Count,
}

/// The result of a call.
#[derive(Debug)]
pub enum Outcome {
    /// The time that the checkpoint will reach, if Milvus reports it.
    Flush(Result<Option<HybridTs>, Failure>),
    /// The rows, if they were counted.
    Inspection(Result<Option<RowCounts>, Failure>),
}

#[derive(Debug)]
struct Tracked {
    state: WriteState,
    /// When Milvus's clock last changed.
    clock_changed_ms: u64,
    /// Until then, Milvus may still be starting.
    starting_until_ms: u64,
    /// Earlier writes were flushed, or would have left a sign.
    clean_ms: Option<u64>,
    /// The last count.
    rows: Option<RowCounts>,
    /// Deletes would show in the next count, so only that can advance `clean_ms`.
    is_counted: bool,
    /// A count has shown deletes before this time of Milvus's clock.
    deletes_before_ms: Option<u64>,
    /// The oldest accepted flush that has not ended.
    unfinished: Option<UnfinishedFlush>,
    flushes: Calls,
    inspections: Calls,
}

#[derive(Debug, Clone, Copy)]
struct UnfinishedFlush {
    goal: HybridTs,
    /// Milvus's clock when it was accepted.
    clock_ms: u64,
    repeat_ms: u64,
}

/// The calls of one kind for one collection.
#[derive(Debug, Default)]
struct Calls {
    is_running: bool,
    not_before_ms: u64,
    /// The start of the first of consecutive failed calls, and the last failure.
    failing: Option<(u64, Failure)>,
}

impl FlushSchedule {
    /// A schedule that lets no write stay unflushed for longer than `limit_ms`.
    pub fn new(limit_ms: u64) -> Self {
        Self { limit_ms, collections: BTreeMap::new(), has_begun: false }
    }

    /// Takes the current collections, and returns the calls to start. Each must be passed to [`Self::finish`].
    pub fn plan(&mut self, states: Vec<WriteState>, now_ms: u64) -> Vec<Call> {
        let limit_ms = self.limit_ms;
        // from this limit on, checkpoints show deletes in time
        let needs_counts = limit_ms < IDLE_CHECKPOINT_AGE_MAX_MS;

        let mut earlier = std::mem::take(&mut self.collections);
        for state in states {
            let key = key_of(&state);
            let mut tracked = earlier.remove(&key).unwrap_or_else(|| Tracked {
                state: state.clone(),
                clock_changed_ms: now_ms,
                starting_until_ms: 0,
                clean_ms: None,
                rows: self.has_begun.then(RowCounts::default),
                is_counted: needs_counts,
                deletes_before_ms: None,
                unfinished: None,
                flushes: Calls::default(),
                inspections: Calls::default(),
            });
            tracked.observe(state, now_ms);
            self.collections.insert(key, tracked);
        }
        self.has_begun = true;

        let mut calls = Vec::new();
        let running = self.collections.values().filter(|one| one.flushes.is_running).count();
        let mut due: Vec<_> = self.collections.values_mut().filter(|one| one.is_flush_due(limit_ms, now_ms)).collect();
        due.sort_by_key(|one| (one.flushes.not_before_ms, Reverse(one.state.behind_ms())));
        for tracked in due.into_iter().take(FLUSH_CALLS_MAX.saturating_sub(running)) {
            tracked.flushes.is_running = true;
            calls.push(Call { kind: CallKind::Flush, collection: tracked.state.clone(), planned_ms: now_ms });
        }

        let running = self.collections.values().filter(|one| one.inspections.is_running).count();
        let mut due: Vec<_> = self.collections.values_mut().filter(|one| one.inspections.may_start(now_ms)).collect();
        due.sort_by_key(|one| one.inspections.not_before_ms);
        for tracked in due.into_iter().take(FLUSH_CALLS_MAX.saturating_sub(running)) {
            tracked.inspections.is_running = true;
            let kind =
                if needs_counts && !tracked.state.has_open_segment { CallKind::Count } else { CallKind::Identify };
            calls.push(Call { kind, collection: tracked.state.clone(), planned_ms: now_ms });
        }
        calls
    }

    /// Takes the result of a call.
    pub fn finish(&mut self, call: &Call, outcome: Outcome, now_ms: u64) {
        let Some(tracked) = self.collections.get_mut(&key_of(&call.collection)) else { return };
        match outcome {
            Outcome::Flush(Ok(goal)) => {
                tracked.flushes.succeed(call.planned_ms.saturating_add(self.limit_ms));
                tracked.note_flush(goal, call.planned_ms);
            }
            Outcome::Inspection(Ok(rows)) => {
                tracked.inspections.succeed(call.planned_ms + (self.limit_ms / 2).min(INSPECT_EVERY_MAX_MS));
                if call.kind == CallKind::Count {
                    tracked.note_count(rows, call.planned_ms);
                }
            }
            Outcome::Flush(Err(failure)) => tracked.flushes.fail(failure, call.planned_ms, now_ms),
            Outcome::Inspection(Err(failure)) => tracked.inspections.fail(failure, call.planned_ms, now_ms),
        }
    }

    /// Why the limit does not hold now.
    pub fn trouble(&self, now_ms: u64) -> Option<Trouble> {
        let failures = self.collections.values().filter_map(|one| Some((&one.state, one.failure(now_ms)?)));
        Trouble::worst(&failures.collect::<Vec<_>>())
    }
}

impl Tracked {
    fn observe(&mut self, state: WriteState, now_ms: u64) {
        if state.clock_ms != self.state.clock_ms {
            if now_ms.saturating_sub(self.clock_changed_ms) > MILVUS_STOPPED_AFTER_MS {
                self.starting_until_ms = now_ms + MILVUS_START_MS;
            }
            self.clock_changed_ms = now_ms;
        }
        if state.name != self.state.name && self.flushes.failing.take().is_some() {
            // it was called by its old name
            self.flushes.not_before_ms = now_ms;
        }
        self.unfinished.take_if(|flush| state.checkpoint >= flush.goal);
        self.deletes_before_ms.take_if(|before_ms| state.checkpoint.unix_ms() >= *before_ms);
        self.state = state;

        if !self.has_known_writes() && !self.state.is_overdue() {
            self.flushes.failing = None;
            if !self.is_counted {
                self.clean_ms = Some(now_ms);
            }
        }
    }

    fn has_known_writes(&self) -> bool {
        self.state.has_open_segment || self.deletes_before_ms.is_some()
    }

    fn is_flush_due(&self, limit_ms: u64, now_ms: u64) -> bool {
        let is_waiting = self.unfinished.is_some_and(|flush| now_ms < flush.repeat_ms);
        if is_waiting || !self.flushes.may_start(now_ms) || self.state.behind_ms() < limit_ms {
            return false;
        }
        let has_old_writes =
            self.has_known_writes() && self.clean_ms.is_none_or(|clean_ms| now_ms.saturating_sub(clean_ms) >= limit_ms);
        has_old_writes || (self.state.is_overdue() && now_ms >= self.starting_until_ms)
    }

    fn note_flush(&mut self, goal: Option<HybridTs>, began_ms: u64) {
        self.clean_ms = self.clean_ms.max(Some(began_ms));
        self.deletes_before_ms = None;

        let repeat_ms = began_ms + FLUSH_REPEAT_AFTER_MS;
        self.unfinished = match self.unfinished {
            Some(oldest) => Some(UnfinishedFlush { repeat_ms, ..oldest }),
            None => goal.map(|goal| UnfinishedFlush { goal, clock_ms: self.state.clock_ms, repeat_ms }),
        };
    }

    fn note_count(&mut self, rows: Option<RowCounts>, began_ms: u64) {
        self.is_counted = rows.is_some();
        let Some(rows) = rows else { return };
        if self.rows.replace(rows).is_some_and(|earlier| may_have_deleted(earlier, rows)) {
            self.deletes_before_ms = Some(self.state.clock_ms);
        } else if self.deletes_before_ms.is_none() {
            self.clean_ms = self.clean_ms.max(Some(began_ms));
        }
    }

    /// The worst failure that has lasted.
    fn failure(&self, now_ms: u64) -> Option<Failure> {
        // by Milvus's clock in the same keys, so that a backup that lags does not blame Milvus
        let waited_ms = self.unfinished.map_or(0, |flush| self.state.clock_ms.saturating_sub(flush.clock_ms));
        let stalled = (waited_ms > FLUSH_STALLED_AFTER_MS).then(|| {
            let cause = format!(
                "a checkpoint has not yet reached the flush that was requested {} ago",
                duration_at_least(waited_ms)
            );
            Failure::new(FailureKind::Stalled, cause)
        });
        let failures = [self.flushes.lasting_failure(now_ms), self.inspections.lasting_failure(now_ms), stalled];
        failures.into_iter().flatten().min_by_key(|failure| failure.kind)
    }
}

impl Calls {
    fn may_start(&self, now_ms: u64) -> bool {
        !self.is_running && now_ms >= self.not_before_ms
    }

    fn succeed(&mut self, next_ms: u64) {
        *self = Self { is_running: false, not_before_ms: next_ms, failing: None };
    }

    fn fail(&mut self, failure: Failure, began_ms: u64, now_ms: u64) {
        let since_ms = self.failing.as_ref().map_or(began_ms, |(since_ms, _)| *since_ms);
        *self = Self { is_running: false, not_before_ms: now_ms + FLUSH_RETRY_MS, failing: Some((since_ms, failure)) };
    }

    fn lasting_failure(&self, now_ms: u64) -> Option<Failure> {
        let (since_ms, failure) = self.failing.as_ref()?;
        (now_ms.saturating_sub(*since_ms) >= FLUSH_FAILING_MAX_MS).then(|| failure.clone())
    }
}

/// Whether rows may have been deleted between two counts. A compaction only lowers the stored rows. Inserts can hide
/// deletes, so any other change counts while some rows are deleted.
fn may_have_deleted(earlier: RowCounts, later: RowCounts) -> bool {
    let was_written = later.live != earlier.live || later.stored > earlier.stored;
    later.live < earlier.live || (was_written && later.live < later.stored)
}
