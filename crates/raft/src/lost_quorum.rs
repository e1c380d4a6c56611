//! A leader that gets no responses from a majority steps down, and asks a follower to take over.
//!
//! Its own messages may still arrive, because each direction has its own connection. They keep the followers from starting
//! an election, so without that request the followers' election timeout would only begin after the leader's.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use raft::StateRole;
use raft::eraftpb::{self, MessageType};

use crate::node::RaftNode;

/// For each other voter, the leader's ticks since its last response.
#[derive(Debug, Default)]
pub(crate) struct Silence {
    term: u64,
    ticks: BTreeMap<u64, usize>,
}

impl Silence {
    /// To be called with each message of another member.
    pub(crate) fn note_message(&mut self, message: &eraftpb::Message) {
        if matches!(message.get_msg_type(), MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse) {
            self.ticks.remove(&message.from);
        }
    }
}

impl RaftNode {
    /// To be called at each tick, before the library's own check of the quorum, which steps down without a message.
    pub(crate) fn step_down_without_quorum(&mut self) {
        if self.node.raft.state != StateRole::Leader {
            return;
        }
        let voters = self.membership().voters;
        let silent = self.count_silence(&voters);
        if voters.len() - silent.len() > voters.len() / 2 {
            return;
        }

        // Only the longest log can win. A voter that still responds is cut off together with this leader.
        let raft = &mut self.node.raft;
        let successor = silent.into_iter().max_by_key(|(voter, ticks)| {
            let sent = raft.prs().get(*voter).map(|progress| (progress.next_idx, progress.matched));
            (sent, Reverse(*ticks))
        });
        if let Some((successor, _)) = successor {
            raft.send_timeout_now(successor);
        }
        raft.become_follower(raft.term, raft::INVALID_ID);
    }

    /// Counts one tick. Returns the voters that have not responded for an election timeout, with their ticks.
    fn count_silence(&mut self, voters: &[u64]) -> Vec<(u64, usize)> {
        let term = self.node.raft.term;
        if self.silence.term != term {
            self.silence = Silence { term, ticks: BTreeMap::new() };
        }

        let own_id = self.id();
        let mut silent = Vec::new();
        for &voter in voters.iter().filter(|voter| **voter != own_id) {
            let ticks = self.silence.ticks.entry(voter).or_default();
            *ticks += 1;
            if *ticks > self.timing.election_ticks {
                silent.push((voter, *ticks));
            }
        }
        silent
    }
}
