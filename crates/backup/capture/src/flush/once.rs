//! Decides what `take --flush` flushes, and when all earlier writes are in Milvus's bucket. No I/O; times are
//! milliseconds of a steady clock.
//!
//! A collection is finished when its checkpoint has passed the start. One without a sign of writes is not flushed:
//! either Milvus advances its checkpoint within a minute, or deletes hold that back until it is overdue.

use std::collections::BTreeMap;

use eyrie_archive::wording::duration_at_least;
use eyrie_milvus_formats::census::WriteState;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_source::limits::MILVUS_CLOCK_LEAD_MAX_MS;

use super::{CollectionKey, Failure, FailureKind, Trouble, key_of};
use crate::limits::{FLUSH_CALLS_MAX, FLUSH_ONCE_ATTEMPTS, FLUSH_ONCE_SILENCE_MAX_MS, FLUSH_RETRY_MS};

/// The collections that existed at the start, and are not finished.
#[derive(Debug)]
pub(super) struct FlushOnce {
    remaining: BTreeMap<CollectionKey, Remaining>,
    flushed: u64,
    progress_ms: u64,
}

#[derive(Debug)]
struct Remaining {
    state: WriteState,
    /// A time of Milvus's clock after the start.
    goal: Option<HybridTs>,
    is_accepted: bool,
    attempts: u32,
    not_before_ms: u64,
    failure: Option<Failure>,
}

impl FlushOnce {
    /// `states` must have been read after the start of the command.
    pub(super) fn new(states: &[WriteState], now_ms: u64) -> Self {
        let remaining = states.iter().map(|state| {
            let goal = state.is_clock_saved.then(|| HybridTs::from_unix_ms(state.clock_ms + 1));
            let remaining = Remaining {
                state: state.clone(),
                goal,
                is_accepted: false,
                attempts: 0,
                not_before_ms: 0,
                failure: None,
            };
            (key_of(state), remaining)
        });
        Self { remaining: remaining.collect(), flushed: 0, progress_ms: now_ms }
    }

    /// Takes the current collections, and returns those to flush. Each must be passed to [`Self::finish`] before the
    /// next plan.
    pub(super) fn plan(&mut self, states: Vec<WriteState>, now_ms: u64) -> Vec<WriteState> {
        let mut earlier = std::mem::take(&mut self.remaining);
        let count = earlier.len();
        for state in states {
            let key = key_of(&state);
            if let Some(remaining) = earlier.remove(&key)
                && remaining.goal.is_none_or(|goal| state.checkpoint < goal)
            {
                self.remaining.insert(key, Remaining { state, ..remaining });
            }
        }
        if self.remaining.len() < count {
            self.progress_ms = now_ms;
        }

        let due = self.remaining.values().filter(|remaining| remaining.is_due(now_ms));
        due.take(FLUSH_CALLS_MAX).map(|remaining| remaining.state.clone()).collect()
    }

    /// Takes the result of a request to flush.
    pub(super) fn finish(&mut self, state: &WriteState, result: Result<Option<HybridTs>, Failure>, now_ms: u64) {
        let Some(remaining) = self.remaining.get_mut(&key_of(state)) else { return };
        remaining.attempts += 1;
        remaining.not_before_ms = now_ms + FLUSH_RETRY_MS;
        remaining.failure = result.as_ref().err().cloned();

        if let Ok(goal) = result {
            // Milvus saves its clock ahead, so the checkpoint of the flush may not reach that
            let earliest_ms =
                remaining.goal.map_or(0, |start| start.unix_ms().saturating_sub(MILVUS_CLOCK_LEAD_MAX_MS));
            let goal = goal.filter(|goal| goal.unix_ms() >= earliest_ms);
            remaining.goal = remaining.goal.into_iter().chain(goal).min();
            remaining.is_accepted = true;
            self.flushed += 1;
        }
    }

    /// The number of collections whose flush Milvus has accepted.
    pub(super) fn flushed(&self) -> u64 {
        self.flushed
    }

    /// The number of collections that are not finished.
    pub(super) fn remaining(&self) -> u64 {
        self.remaining.len() as u64
    }

    /// Why waiting longer does not help.
    pub(super) fn trouble(&self, now_ms: u64) -> Option<Trouble> {
        let silent_ms = now_ms.saturating_sub(self.progress_ms);
        if silent_ms < FLUSH_ONCE_SILENCE_MAX_MS && !self.remaining.values().all(Remaining::has_failed) {
            return None;
        }
        let cause = format!("a checkpoint has not advanced for {}", duration_at_least(silent_ms));
        self.fail_all(&Failure::new(FailureKind::Stalled, cause))
    }

    /// The trouble if all remaining collections without a failure have this one.
    pub(super) fn fail_all(&self, failure: &Failure) -> Option<Trouble> {
        let failures = self.remaining.values().map(|one| (&one.state, one.failure.as_ref().unwrap_or(failure).clone()));
        Trouble::worst(&failures.collect::<Vec<_>>())
    }
}

impl Remaining {
    fn is_due(&self, now_ms: u64) -> bool {
        let needs_flush = self.state.has_open_segment || self.state.is_overdue() || self.goal.is_none();
        needs_flush && !self.is_accepted && !self.has_failed() && now_ms >= self.not_before_ms
    }

    fn has_failed(&self) -> bool {
        self.failure.is_some() && self.attempts >= FLUSH_ONCE_ATTEMPTS
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flush::schedule::tests::{at, state};

    fn written(id: i64, checkpoint_secs: u64, clock_secs: u64) -> WriteState {
        WriteState { has_open_segment: true, ..state(id, checkpoint_secs, clock_secs) }
    }

    fn ids(states: &[WriteState]) -> Vec<i64> {
        states.iter().map(|state| state.id.0).collect()
    }

    #[test]
    fn an_accepted_flush_counts_only_when_the_checkpoint_has_reached_it() {
        let states = [written(1, 0, 50)];
        let mut once = FlushOnce::new(&states, 0);
        assert_eq!(ids(&once.plan(states.to_vec(), 0)), [1]);
        once.finish(&states[0], Ok(Some(HybridTs(at(48).0 + 1))), 0);

        assert!(once.plan(vec![written(1, 48, 70)], 20_000).is_empty());
        assert_eq!((once.remaining(), once.trouble(20_000)), (1, None));
        assert_eq!(once.trouble(FLUSH_ONCE_SILENCE_MAX_MS).unwrap().failure.kind, FailureKind::Stalled);

        once.plan(vec![written(1, 49, 70)], 21_000);
        assert_eq!((once.remaining(), once.flushed()), (0, 1));
    }

    #[test]
    fn the_flush_of_a_copy_with_a_slow_clock_proves_nothing() {
        let states = [written(1, 20, 50)];
        let mut once = FlushOnce::new(&states, 0);
        once.finish(&states[0], Ok(Some(at(10))), 0);
        once.plan(states.to_vec(), 1000);
        assert_eq!(once.remaining(), 1);
    }

    #[test]
    fn idle_collections_are_awaited_and_held_back_ones_are_flushed() {
        let states = [state(1, 20, 50), state(2, 20, 50), state(3, 20, 50)];
        let mut once = FlushOnce::new(&states, 0);
        assert!(once.plan(states.to_vec(), 0).is_empty());
        assert_eq!(once.remaining(), 3);

        // 2 has a delete, 3 was dropped, and 4 is newer than the command
        assert_eq!(ids(&once.plan(vec![state(1, 80, 111), state(2, 30, 111), written(4, 60, 111)], 61_000)), [2]);
        assert_eq!(once.remaining(), 1);
    }

    #[test]
    fn without_a_saved_clock_only_a_flush_is_proof() {
        let states = [WriteState { is_clock_saved: false, ..state(1, 50, 50) }];
        let mut once = FlushOnce::new(&states, 0);
        assert_eq!(ids(&once.plan(vec![state(1, 51, 51)], 0)), [1]);
    }

    #[test]
    fn a_failure_is_retried_and_reported_after_the_other_collections() {
        let states = [written(1, 0, 50), state(2, 20, 50)];
        let mut once = FlushOnce::new(&states, 0);
        let mut attempts = Vec::new();
        for now_ms in (0..30_000).step_by(1000) {
            for state in once.plan(states.to_vec(), now_ms) {
                attempts.push(now_ms);
                once.finish(&state, Err(Failure::new(FailureKind::Denied, "no")), now_ms);
            }
        }
        assert_eq!((attempts, once.trouble(30_000)), (vec![0, FLUSH_RETRY_MS], None));

        once.plan(vec![written(1, 0, 80), state(2, 80, 80)], 30_000);
        assert_eq!(once.trouble(30_000).unwrap().effect(), "c1 cannot be flushed");
    }
}
