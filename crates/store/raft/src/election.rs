//! When a member stands for election. It always votes; only its own candidacy is held back.

use raft::StateRole;
use raft::eraftpb::MessageType;

use crate::message::Message;
use crate::node::{RaftNode, mix};

/// Election timeouts that a member with a full disk waits longer than the others, so that one of them is elected.
const RELUCTANT_TIMEOUTS: usize = 2;

/// What decides about a member's candidacy.
#[derive(Debug, Default)]
pub(crate) struct Candidacy {
    /// The index of the last snapshot. Until it is applied, the library would look for entries that it has replaced.
    pub(crate) snapshot_index: u64,
    /// The member could not take writes as a leader. It still stands if nobody else does, since reads need a leader too.
    pub(crate) is_reluctant: bool,
    /// Role changes so far: part of the random election timeout.
    role_changes: u64,
    role: StateRole,
}

impl RaftNode {
    /// Advances the timers of elections and heartbeats by one tick.
    pub(crate) fn tick_election(&mut self) {
        let timeout = self.randomize_election_timeout();
        let raft = &self.node.raft;
        let is_holding_back = self.candidacy.is_reluctant
            && raft.election_elapsed < timeout + RELUCTANT_TIMEOUTS * self.timing.election_ticks;

        if raft.state != StateRole::Leader && (self.is_installing() || is_holding_back) {
            // Time still passes: a member refuses its vote to others for as long as it trusts its last leader.
            self.node.raft.election_elapsed += 1;
        } else {
            self.node.tick();
        }
    }

    /// Whether this is a request to take over the leadership that this member cannot follow now.
    pub(crate) fn declines(&self, message: &Message) -> bool {
        message.0.get_msg_type() == MessageType::MsgTimeoutNow && (self.is_installing() || self.candidacy.is_reluctant)
    }

    fn is_installing(&self) -> bool {
        let log = &self.node.raft.raft_log;
        log.applied < self.candidacy.snapshot_index || log.unstable.snapshot.is_some()
    }

    /// Sets the random election timeout: a function of the seed and of what happened so far, so that runs can be repeated.
    fn randomize_election_timeout(&mut self) -> usize {
        let id = self.id();
        let candidacy = &mut self.candidacy;
        let raft = &mut self.node.raft;
        if raft.state != candidacy.role {
            candidacy.role_changes += 1;
            candidacy.role = raft.state;
        }

        let random = mix(self.timing.seed ^ mix(id) ^ mix(candidacy.role_changes << 32 | raft.term));
        let timeout = self.timing.election_ticks + (random % self.timing.election_ticks as u64) as usize;
        raft.set_randomized_election_timeout(timeout);
        timeout
    }
}
