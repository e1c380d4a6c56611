//! Messages between members. Opaque outside of this crate, except for sender and receiver.

use protobuf::Message as _;
use raft::eraftpb::{self, ConfState, MessageType};

use crate::log::Membership;
use crate::node::RaftError;

/// A message from one member to another.
#[derive(Debug, Clone)]
pub struct Message(pub(crate) eraftpb::Message);

/// The log position that a snapshot contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotMark {
    /// The last entry in the snapshot.
    pub index: u64,
    pub term: u64,
    /// The members as of that entry.
    pub membership: Membership,
}

impl Message {
    /// Decodes a message.
    ///
    /// # Errors
    /// The bytes are not a message.
    pub fn decode(bytes: &[u8]) -> Result<Self, RaftError> {
        let mut message = eraftpb::Message::default();
        message
            .merge_from_bytes(bytes)
            .map_err(|error| RaftError::Other(format!("cannot decode a message: {error}")))?;
        Ok(Self(message))
    }

    /// Encodes it.
    ///
    /// # Errors
    /// The message is larger than the encoding allows.
    pub fn encode(&self) -> Result<Vec<u8>, RaftError> {
        self.0.write_to_bytes().map_err(|error| RaftError::Other(format!("cannot encode a message: {error}")))
    }

    /// The sender.
    pub fn from(&self) -> u64 {
        self.0.from
    }

    /// The receiver.
    pub fn to(&self) -> u64 {
        self.0.to
    }

    /// Whether the message announces a snapshot; the snapshot itself is transferred separately.
    pub fn is_snapshot(&self) -> bool {
        self.0.get_msg_type() == MessageType::MsgSnapshot
    }

    /// The snapshot that it announces.
    pub fn snapshot(&self) -> Option<SnapshotMark> {
        self.is_snapshot().then(|| mark_of(self.0.get_snapshot()))
    }

    /// This announcement for a snapshot that was taken at `mark`.
    pub fn with_snapshot(mut self, mark: &SnapshotMark) -> Self {
        self.0.set_snapshot(raft_snapshot(mark));
        self
    }

    /// Whether the message contains entries for the log.
    pub fn has_entries(&self) -> bool {
        !self.0.entries.is_empty()
    }

    /// Whether the message is a leader's request to append entries. Requests for a read index have an entry too.
    pub(crate) fn is_append(&self) -> bool {
        self.0.get_msg_type() == MessageType::MsgAppend && self.has_entries()
    }

    /// Whether the message may be sent before this member's writes are durable: it says nothing about this member's log.
    pub(crate) fn is_independent_of_writes(&self) -> bool {
        matches!(self.0.get_msg_type(), MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex)
    }

    /// Whether only the local process may create it; such messages from other members are ignored.
    pub(crate) fn is_local(&self) -> bool {
        raft::raw_node::is_local_msg(self.0.get_msg_type()) || self.0.get_msg_type() == MessageType::MsgPropose
    }
}

pub(crate) fn mark_of(snapshot: &eraftpb::Snapshot) -> SnapshotMark {
    let meta = snapshot.get_metadata();
    let state = meta.get_conf_state();
    SnapshotMark { index: meta.index, term: meta.term, membership: membership_of(state) }
}

pub(crate) fn raft_snapshot(mark: &SnapshotMark) -> eraftpb::Snapshot {
    let mut snapshot = eraftpb::Snapshot::default();
    let meta = snapshot.mut_metadata();
    meta.index = mark.index;
    meta.term = mark.term;
    meta.set_conf_state(conf_state(&mark.membership));
    snapshot
}

pub(crate) fn conf_state(membership: &Membership) -> ConfState {
    ConfState { voters: membership.voters.clone(), learners: membership.learners.clone(), ..Default::default() }
}

pub(crate) fn membership_of(state: &ConfState) -> Membership {
    let mut membership = Membership { voters: state.voters.clone(), learners: state.learners.clone() };
    membership.voters.sort_unstable();
    membership.learners.sort_unstable();
    membership
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_announced_snapshot_keeps_its_mark_over_the_wire() {
        let mark = SnapshotMark { index: 9, term: 2, membership: Membership { voters: vec![1, 2], learners: vec![3] } };
        let mut raw = eraftpb::Message { from: 1, to: 3, ..Default::default() };
        raw.set_msg_type(MessageType::MsgSnapshot);
        let sent = Message(raw).with_snapshot(&mark);
        let received = Message::decode(&sent.encode().unwrap()).unwrap();
        assert_eq!((received.from(), received.to(), received.snapshot()), (1, 3, Some(mark)));
    }
}
