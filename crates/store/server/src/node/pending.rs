//! Proposals that are in the log and not applied yet. The raft loop adds them, the applier completes them.

use std::time::Duration;

use parking_lot::Mutex;

use crate::errors::ServeError;
use crate::node::completions::{CompletionQueues, Waiter};
use crate::node::inbox::Outcome;

/// See the module.
#[derive(Default)]
pub(crate) struct PendingProposals(Mutex<eyrie_raft::PendingProposals<Waiter<Outcome>>>);

impl PendingProposals {
    /// Adds a batch whose first entry has the index `first`. `None` stands for an entry without a waiter.
    pub(crate) fn add(&self, first: u64, term: u64, waiters: Vec<(Option<Waiter<Outcome>>, Duration)>) {
        let unknown = self.0.lock().add(first, term, waiters);
        fail(unknown, &ServeError::TimeoutLeaderFailed);
    }

    /// Whether anybody waits for the outcome of this entry.
    pub(crate) fn has_waiter(&self, index: u64, term: u64) -> bool {
        self.0.lock().has_waiter(index, term)
    }

    /// A snapshot has replaced all entries up to `index`.
    pub(crate) fn skip_to(&self, index: u64) {
        let unknown = self.0.lock().skip_to(index);
        fail(unknown, &ServeError::TimeoutLeaderFailed);
    }

    /// Answers the waiters of applied entries, given in the order of their indexes with their terms.
    pub(crate) fn answer(&self, queues: &CompletionQueues<Outcome>, outcomes: Vec<(u64, u64, Outcome)>) {
        let mut due = Vec::with_capacity(outcomes.len());
        {
            let mut pending = self.0.lock();
            for (index, term, outcome) in outcomes {
                let waiter = pending.take(index, term, |replaced| due.push((replaced, Err(leader_changed()))));
                due.extend(waiter.map(|waiter| (waiter, outcome)));
            }
        }
        queues.answer(due);
    }

    /// Takes the waiters of proposals from before `cutoff`, each with its time. The proposals remain.
    pub(crate) fn overdue(&self, cutoff: Duration) -> Vec<(Waiter<Outcome>, Duration)> {
        self.0.lock().overdue(cutoff)
    }

    /// How many proposals are pending.
    pub(crate) fn len(&self) -> usize {
        self.0.lock().len()
    }

    /// Answers all waiters with the same error.
    pub(crate) fn fail_all(&self, error: &ServeError) {
        let all = self.0.lock().drain();
        fail(all, error);
    }
}

fn fail(waiters: Vec<Waiter<Outcome>>, error: &ServeError) {
    waiters.into_iter().for_each(|waiter| waiter.answer(Err(error.clone())));
}

fn leader_changed() -> ServeError {
    ServeError::other(tonic::Code::Unavailable, "etcdserver: leader changed")
}
