//! A leader that gets no responses from a majority offers its role to a follower.
//!
//! Its own messages may still arrive, because each direction has its own connection. They keep the followers from starting
//! an election, so without the offer the followers' election timeout would only begin after the leader's.
//!
//! A follower accepts only if the offers keep coming. After a pause of its process or of the network it gets them all at
//! once, its responses end them, and the leader stays.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use raft::StateRole;
use raft::eraftpb::{self, MessageType};

use crate::node::RaftNode;

/// A follower's ticks from the first offer until it accepts one. A single tick can fall between two queued messages.
const ACCEPT_AFTER_TICKS: usize = 2;

/// What a leader knows about missing responses.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    term: u64,
    /// For each other voter, the ticks since its last response.
    ticks: BTreeMap<u64, usize>,
    /// Ticks of this term with responses from a majority: the same in all offers of one silence.
    quorum_ticks: u64,
}

/// The last offer that a follower has got. An offer is a `MsgTimeoutNow` whose `index` is not zero, and identifies the silence.
#[derive(Debug, Default)]
pub(crate) struct LeadershipOffer {
    term_and_index: (u64, u64),
    /// Since it first came.
    ticks: usize,
}

impl Silence {
    /// To be called with each message of another member.
    pub(crate) fn note_message(&mut self, message: &eraftpb::Message) {
        if matches!(message.get_msg_type(), MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse) {
            self.ticks.remove(&message.from);
        }
    }
}

impl LeadershipOffer {
    pub(crate) fn tick(&mut self) {
        self.ticks = self.ticks.saturating_add(1);
    }

    /// Notes an offer. Returns whether the message is one that is too new to accept.
    pub(crate) fn postpone(&mut self, message: &eraftpb::Message) -> bool {
        if message.get_msg_type() != MessageType::MsgTimeoutNow || message.index == 0 {
            return false;
        }

        let term_and_index = (message.term, message.index);
        if self.term_and_index != term_and_index {
            *self = Self { term_and_index, ticks: 0 };
        }
        self.ticks < ACCEPT_AFTER_TICKS
    }
}

impl RaftNode {
    /// Counts one tick, before the library does: it forgets the followers' progress when it steps down. Returns the
    /// follower that should take over, if this member leads without responses from a majority.
    pub(crate) fn tick_quorum(&mut self) -> Option<u64> {
        if self.node.raft.state != StateRole::Leader {
            return None;
        }
        let voters = self.membership().voters;
        let silent = self.count_silence(&voters);
        if voters.len() - silent.len() > voters.len() / 2 {
            self.silence.quorum_ticks += 1;
            return None;
        }

        // Only the longest log can win. A voter that still responds is cut off together with this leader.
        let successor = silent.into_iter().max_by_key(|(voter, ticks)| {
            let sent = self.node.raft.prs().get(*voter).map(|progress| (progress.next_idx, progress.matched));
            (sent, Reverse(*ticks))
        });
        successor.map(|(voter, _)| voter)
    }

    /// Sends an offer. If this member has just stepped down, `successor` takes over at once.
    pub(crate) fn offer_leadership(&mut self, successor: u64) {
        let raft = &mut self.node.raft;
        raft.send_timeout_now(successor);
        if raft.state == StateRole::Leader
            && let Some(offer) = raft.msgs.last_mut()
        {
            offer.index = self.silence.quorum_ticks + 1;
        }
    }

    /// Returns the voters that have not responded for almost an election timeout, with their ticks.
    fn count_silence(&mut self, voters: &[u64]) -> Vec<(u64, usize)> {
        let term = self.node.raft.term;
        if self.silence.term != term {
            self.silence = Silence { term, ..Silence::default() };
        }

        let own_id = self.id();
        let ticks_max = self.timing.election_ticks.saturating_sub(ACCEPT_AFTER_TICKS).max(self.timing.heartbeat_ticks);
        let mut silent = Vec::new();
        for &voter in voters.iter().filter(|voter| **voter != own_id) {
            let ticks = self.silence.ticks.entry(voter).or_default();
            *ticks += 1;
            if *ticks > ticks_max {
                silent.push((voter, *ticks));
            }
        }
        silent
    }
}
