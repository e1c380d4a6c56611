//! Notices that the leader lacks entries that a follower has committed. Raft rules that out, unless a member has voted
//! with an old copy of its log. The follower then has the only copy of acknowledged writes, and raft-rs would append the
//! leader's log to it.

use raft::eraftpb::{self, MessageType};
use raft::{GetEntriesContext, StateRole};

use crate::node::RaftNode;

impl RaftNode {
    /// Whether this is an append of the leader that contradicts a committed entry.
    pub(crate) fn contradicts_committed(&self, message: &eraftpb::Message) -> bool {
        let log = &self.node.raft.raft_log;
        if message.get_msg_type() != MessageType::MsgAppend || message.term < self.node.raft.term {
            return false;
        }
        // raft-rs gives 0 for an entry that is no longer in the log
        let has_other_term =
            |index: u64, term: u64| index <= log.committed && log.term(index).is_ok_and(|own| own != 0 && own != term);

        // With an old vote, a term can have had two leaders. Entries of earlier terms may have been imported one by one.
        let has_other_data = |entry: &eraftpb::Entry| {
            let is_known = entry.term == message.term && (log.first_index()..=log.committed).contains(&entry.index);
            let own = || log.slice(entry.index, entry.index + 1, None, GetEntriesContext::empty(false));
            is_known && own().is_ok_and(|own| own.first().is_some_and(|own| own.data != entry.data))
        };
        has_other_term(message.index, message.log_term)
            || message.entries.iter().any(|entry| has_other_term(entry.index, entry.term) || has_other_data(entry))
    }

    /// If a follower acknowledges more than this leader has, tells it so, and returns `true`.
    pub(crate) fn answer_excess(&mut self, message: &eraftpb::Message) -> bool {
        let raft = &mut self.node.raft;
        let is_excess = message.get_msg_type() == MessageType::MsgAppendResponse
            && !message.reject
            && (raft.state, raft.term) == (StateRole::Leader, message.term)
            && message.index > raft.raft_log.last_index();
        if is_excess {
            // no entry has the term 0
            let from = raft.id;
            let to = message.from;
            let term = raft.term;
            let index = message.index;
            let mut append = eraftpb::Message { from, to, term, index, log_term: 0, ..Default::default() };
            append.set_msg_type(MessageType::MsgAppend);
            raft.msgs.push(append);
        }
        is_excess
    }
}
