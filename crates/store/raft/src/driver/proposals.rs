//! Where proposals go: into the own log, to the leader, or they wait.

use std::collections::VecDeque;
use std::time::Duration;

use super::forward::{ForwardError, ForwardResult, ForwardedProposal};
use super::{Action, Driver, Host, Proposal, ProposalError};
use crate::node::ProposeError;

impl<H: Host> Driver<H> {
    pub(super) fn enqueue(&mut self, proposal: Proposal<H::Proposer>) {
        let error = if self.handover.is_some() {
            ProposalError::Stopped
        } else if self.disk.is_log_blocked {
            ProposalError::DiskFull
        } else if self.waiting.len() >= self.settings.waiting_max {
            ProposalError::TooMany
        } else {
            return self.waiting.push_back(proposal);
        };
        self.actions.push(Action::Fail(proposal.waiter, error));
    }

    /// A follower sends refused proposals again after its next tick.
    pub(super) fn enqueue_forwarded(&mut self, from: u64, proposals: Vec<ForwardedProposal>) {
        if self.waiting_forwarded.bytes() > self.settings.in_flight_bytes_max {
            self.refuse(from, proposals, ForwardError::NotLeader);
        } else {
            self.waiting_forwarded.push(from, proposals);
        }
    }

    /// Appends what waits, or forwards it, as far as that is possible now.
    pub(super) fn propose_waiting(&mut self) {
        if !self.node.can_propose() {
            self.refuse_forwarded(ForwardError::NotLeader);
            for proposal in take_if(&mut self.waiting, |proposal| proposal.only_in_term.is_some()) {
                self.actions.push(Action::Fail(proposal.waiter, ProposalError::NoLeader));
            }
            return self.forward_waiting();
        }
        if self.disk.is_log_blocked {
            return self.fail_for_full_disk();
        }
        // If followers or the state machine are stuck, the log must not grow without them.
        if self.is_writing() || self.appended.bytes() > self.settings.backlog_bytes_max {
            return;
        }

        while let Some(proposals) = self.waiting_forwarded.peek() {
            let bytes = proposals.iter().map(|proposal| proposal.data.len()).sum();
            let count = proposals.len();
            if !self.reserve(bytes, count) {
                return;
            }
            let Some((from, proposals)) = self.waiting_forwarded.pop() else { break };
            self.propose_for(from, proposals);
        }

        let mut count = 0;
        let mut bytes = 0;
        while count < self.settings.batch_max && bytes < self.settings.batch_bytes_max {
            let Some(proposal) = self.waiting.get(count) else { break };
            bytes += proposal.data.len();
            count += 1;
        }
        if count > 0 && self.reserve(bytes, count) {
            let batch = self.waiting.drain(..count).collect();
            self.propose(batch);
        }
    }

    /// Whether the log has room for this much. If not, more is requested.
    fn reserve(&mut self, data_bytes: usize, entries: usize) -> bool {
        let bytes = (self.settings.log_bytes)(data_bytes as u64, entries as u64);
        if let Some(free) = self.log_free.checked_sub(bytes) {
            self.log_free = free;
            return true;
        }
        self.request_space(bytes);
        false
    }

    pub(super) fn request_space(&mut self, bytes: u64) {
        self.space_requested = true;
        self.disk.requested = (bytes, self.now);
        self.actions.push(Action::ReserveSpace(bytes));
    }

    fn propose(&mut self, mut batch: Vec<Proposal<H::Proposer>>) {
        let term = self.node.status().term;
        let outdated = batch.extract_if(.., |proposal| proposal.only_in_term.is_some_and(|only| only != term));
        self.actions.extend(outdated.map(|proposal| Action::Fail(proposal.waiter, ProposalError::NoLeader)));

        let (changes, plain): (Vec<_>, Vec<_>) = batch.into_iter().partition(|proposal| proposal.change.is_some());
        if !plain.is_empty() {
            // Moved, not cloned: a clone would cost an allocation for each command.
            let (data, waiters): (Vec<_>, Vec<_>) =
                plain.into_iter().map(|proposal| (proposal.data, (Some(proposal.waiter), proposal.since))).unzip();
            match self.node.propose(data) {
                Ok(first) => self.actions.push(Action::Await { first, term, waiters }),
                // Cannot happen after `can_propose`; nothing was appended.
                Err(_) => {
                    let waiters = waiters.into_iter().filter_map(|(waiter, _)| waiter);
                    self.actions.extend(waiters.map(|waiter| Action::Fail(waiter, ProposalError::NoLeader)));
                }
            }
        }
        for proposal in changes {
            let Some(change) = proposal.change else { continue };
            match self.node.propose_change(change, &proposal.data) {
                Ok(first) => {
                    let waiters = vec![(Some(proposal.waiter), proposal.since)];
                    self.actions.push(Action::Await { first, term, waiters });
                }
                Err(ProposeError::Busy) => self.waiting_changes.push(proposal),
                Err(ProposeError::NotLeader) => self.waiting.push_back(proposal),
            }
        }
    }

    /// Appends a follower's proposals and tells it where.
    fn propose_for(&mut self, from: u64, proposals: Vec<ForwardedProposal>) {
        let term = self.node.status().term;
        let (plain, changes): (Vec<_>, Vec<_>) = proposals.into_iter().partition(|proposal| proposal.change.is_none());
        let mut answer = |numbers, index: Result<u64, ProposeError>| {
            let position = index.map(|index| (index, term)).map_err(|_| ForwardError::NotLeader);
            self.actions.push(Action::ForwardResult(from, ForwardResult { numbers, position }));
        };
        if !plain.is_empty() {
            let (numbers, data) = plain.into_iter().map(|proposal| (proposal.number, proposal.data)).unzip();
            answer(numbers, self.node.propose(data));
        }
        for ForwardedProposal { number, data, change } in changes {
            if let Some(change) = change {
                answer(vec![number], self.node.propose_change(change, &data));
            }
        }
    }

    fn refuse_forwarded(&mut self, error: ForwardError) {
        while let Some((from, proposals)) = self.waiting_forwarded.pop() {
            self.refuse(from, proposals, error);
        }
    }

    fn refuse(&mut self, from: u64, proposals: Vec<ForwardedProposal>, error: ForwardError) {
        let numbers = proposals.into_iter().map(|proposal| proposal.number).collect();
        self.actions.push(Action::ForwardResult(from, ForwardResult { numbers, position: Err(error) }));
    }

    /// This member's disk is full: nothing that waits can be appended here.
    pub(super) fn fail_for_full_disk(&mut self) {
        if !self.node.can_propose() {
            return;
        }
        self.refuse_forwarded(ForwardError::DiskFull);
        self.fail_waiting(ProposalError::DiskFull);
    }

    pub(super) fn fail_waiting(&mut self, error: ProposalError) {
        let waiting = self.waiting.drain(..).chain(self.waiting_changes.drain(..));
        self.actions.extend(waiting.map(|proposal| Action::Fail(proposal.waiter, error)));
    }

    /// Fails proposals that have waited for too long and have no log position.
    pub(super) fn fail_overdue(&mut self) {
        let Some(cutoff) = self.now.checked_sub(self.settings.request_timeout) else { return };
        let is_late = |proposal: &Proposal<H::Proposer>| proposal.since < cutoff;
        let late = take_if(&mut self.waiting, is_late).into_iter();
        let late = late.chain(self.waiting_changes.extract_if(.., |proposal| is_late(proposal)));
        for proposal in late.chain(self.forward.overdue(cutoff)) {
            let error = timeout_error(self.leader_lost, proposal.since);
            self.actions.push(Action::Fail(proposal.waiter, error));
        }
    }
}

/// Removes the elements that match; the others keep their order.
fn take_if<T>(queue: &mut VecDeque<T>, matches: impl Fn(&T) -> bool) -> Vec<T> {
    if !queue.iter().any(&matches) {
        return Vec::new();
    }
    let (taken, kept): (Vec<T>, Vec<T>) = queue.drain(..).partition(matches);
    *queue = kept.into();
    taken
}

/// Whether the leader was lost after a proposal was made.
fn timeout_error(leader_lost: Option<Duration>, since: Duration) -> ProposalError {
    if leader_lost.is_some_and(|lost| lost >= since) { ProposalError::LeaderReplaced } else { ProposalError::TimedOut }
}
