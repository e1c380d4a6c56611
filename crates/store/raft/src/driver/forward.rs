//! Proposals that a follower forwards to the leader.
//!
//! A proposal is sent to one leader once. It is sent again only if no log can have it: when the leader said so, or when it never
//! left this member. In all other cases its outcome is unknown, and its proposer gets that error. A leader that transfers its
//! leadership still answers, so a new leader alone is no reason to give up.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use super::{Action, Driver, Host, Proposal, ProposalError};
use crate::membership::MembershipChange;
use crate::node::mix;

/// A proposal on its way to the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForwardedProposal {
    /// Identifies it in the response; unique for a follower, also across its restarts.
    pub number: u64,
    /// The encoded command.
    pub data: Bytes,
    /// The membership change that it makes, if any.
    pub change: Option<MembershipChange>,
}

/// The leader's response to forwarded proposals.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForwardResult {
    /// The proposals.
    pub numbers: Vec<u64>,
    /// The index of the first and the term of all, or why none was appended.
    pub position: Result<(u64, u64), ForwardError>,
}

/// Why the leader appended no proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForwardError {
    /// The receiver is not the leader, or cannot append this now.
    NotLeader,
    DiskFull,
}

/// Proposals that were sent and not answered.
#[derive(Debug)]
pub(super) struct ForwardQueue<W> {
    sent: BTreeMap<u64, Sent<W>>,
    pub(super) last_number: u64,
    /// The leader that appended none of what waits. It is tried again after the next tick, another one at once.
    refused_by: Option<u64>,
}

#[derive(Debug)]
struct Sent<W> {
    to: u64,
    proposal: Proposal<W>,
    sent_at: Duration,
    /// Set while `to` is not the leader. Its response is awaited for one election timeout from this time.
    in_doubt_since: Option<Duration>,
}

/// Proposals of followers that wait on the leader, by message.
#[derive(Debug, Default)]
pub(super) struct ForwardedQueue {
    messages: VecDeque<(u64, Vec<ForwardedProposal>)>,
    bytes: u64,
}

impl ForwardedQueue {
    pub(super) fn push(&mut self, from: u64, proposals: Vec<ForwardedProposal>) {
        self.bytes += memory_of(&proposals);
        self.messages.push_back((from, proposals));
    }

    pub(super) fn peek(&self) -> Option<&[ForwardedProposal]> {
        self.messages.front().map(|(_, proposals)| &proposals[..])
    }

    pub(super) fn pop(&mut self) -> Option<(u64, Vec<ForwardedProposal>)> {
        let (from, proposals) = self.messages.pop_front()?;
        self.bytes -= memory_of(&proposals);
        Some((from, proposals))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }
}

fn memory_of(proposals: &[ForwardedProposal]) -> u64 {
    proposals.iter().map(|proposal| (size_of::<ForwardedProposal>() + proposal.data.len()) as u64).sum()
}

impl<W> ForwardQueue<W> {
    /// Numbers begin at random: the leader may still answer what this member sent before its restart.
    pub(super) fn new(seed: u64) -> Self {
        Self { sent: BTreeMap::new(), last_number: mix(seed) >> 1, refused_by: None }
    }

    /// The leader that refused is tried again.
    pub(super) fn retry(&mut self) {
        self.refused_by = None;
    }

    pub(super) fn leader_changed(&mut self, leader: u64, now: Duration) {
        for sent in self.sent.values_mut() {
            sent.in_doubt_since = match leader {
                // the same leader may return
                0 => sent.in_doubt_since.or(Some(now)),
                _ if leader == sent.to => None,
                _ => Some(sent.sent_at),
            };
        }
    }

    /// Takes the proposals from before `cutoff`.
    pub(super) fn overdue(&mut self, cutoff: Duration) -> impl Iterator<Item = Proposal<W>> {
        self.sent.extract_if(.., move |_, sent| sent.proposal.since < cutoff).map(|(_, sent)| sent.proposal)
    }
}

impl<H: Host> Driver<H> {
    /// Sends all waiting proposals to the leader, if there is one that may take them.
    pub(super) fn forward_waiting(&mut self) {
        let leader = self.node.status().leader;
        if leader == 0 || leader == self.node.id() || self.forward.refused_by == Some(leader) || self.waiting.is_empty()
        {
            return;
        }

        let mut proposals = Vec::with_capacity(self.waiting.len());
        let mut bytes = 0;
        for proposal in self.waiting.drain(..) {
            bytes += proposal.data.len();
            if bytes > self.settings.forward_bytes_max && !proposals.is_empty() {
                self.actions.push(Action::Forward(leader, std::mem::take(&mut proposals)));
                bytes = proposal.data.len();
            }
            self.forward.last_number += 1;
            let number = self.forward.last_number;
            proposals.push(ForwardedProposal { number, data: proposal.data.clone(), change: proposal.change });
            self.forward.sent.insert(number, Sent { to: leader, proposal, sent_at: self.now, in_doubt_since: None });
        }
        self.actions.push(Action::Forward(leader, proposals));
    }

    /// Forwarded proposals could not be sent: they wait again.
    pub fn forward_failed(&mut self, numbers: impl IntoIterator<Item = u64>) {
        for number in numbers {
            if let Some(sent) = self.forward.sent.remove(&number) {
                self.forward.refused_by = Some(sent.to);
                self.waiting.push_back(sent.proposal);
            }
        }
    }

    /// The leader has answered.
    pub(super) fn forwarded(&mut self, result: ForwardResult) {
        let ForwardResult { numbers, position } = result;
        match position {
            Err(ForwardError::NotLeader) => self.forward_failed(numbers),
            Err(ForwardError::DiskFull) => {
                let sent = numbers.into_iter().filter_map(|number| self.forward.sent.remove(&number));
                let failed = sent.map(|sent| Action::Fail(sent.proposal.waiter, ProposalError::LeaderDiskFull));
                self.actions.extend(failed);
            }
            Ok((first, term)) => {
                if !numbers.iter().any(|number| self.forward.sent.contains_key(number)) {
                    return;
                }
                let now = self.now;
                let waiter = |number: u64| match self.forward.sent.remove(&number) {
                    Some(sent) => (Some(sent.proposal.waiter), sent.proposal.since),
                    None => (None, now),
                };
                let waiters = numbers.into_iter().map(waiter).collect();
                self.actions.push(Action::Await { first, term, waiters });
            }
        }
    }

    /// Gives up on forwarded proposals: `is_lost` gets the receiver, and since when its response is in doubt.
    pub(super) fn fail_forwarded(&mut self, is_lost: impl Fn(u64, Option<Duration>) -> bool, error: ProposalError) {
        let lost = self.forward.sent.extract_if(.., |_, sent| is_lost(sent.to, sent.in_doubt_since));
        #[cfg(feature = "flaws")]
        if self.flaw == Some(super::Flaw::RepeatsForwarded) {
            self.waiting.extend(lost.map(|(_, sent)| sent.proposal));
            return;
        }
        self.actions.extend(lost.map(|(_, sent)| Action::Fail(sent.proposal.waiter, error)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_for_a_replaced_leader_counts_from_the_sending() {
        let [sent_at, lost_at, elected_at] = [1, 2, 3].map(Duration::from_secs);
        let proposal = Proposal { data: Bytes::new(), change: None, only_in_term: None, waiter: (), since: sent_at };
        let mut queue = ForwardQueue::new(0);
        queue.sent.insert(1, Sent { to: 7, proposal, sent_at, in_doubt_since: None });

        for (leader, now, expected) in [(0, lost_at, Some(lost_at)), (7, lost_at, None), (8, elected_at, Some(sent_at))]
        {
            queue.leader_changed(leader, now);
            assert_eq!(queue.sent[&1].in_doubt_since, expected, "leader {leader}");
        }
    }
}
