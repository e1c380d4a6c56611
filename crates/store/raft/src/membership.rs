//! Membership changes as the log stores them.
//!
//! An entry contains the `ConfChange` of raft-rs, with the state machine's command as its context: consensus and state machine
//! read the same entry.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{ConfChange, ConfChangeType};

use crate::node::RaftError;

/// What a member becomes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VoteChange {
    Voter,
    Learner,
    /// No member any more.
    Removed,
}

/// A change of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MembershipChange {
    pub member: u64,
    /// What it becomes.
    pub vote: VoteChange,
}

impl MembershipChange {
    pub(crate) fn to_raft(self) -> ConfChange {
        let mut change = ConfChange { node_id: self.member, ..Default::default() };
        change.set_change_type(match self.vote {
            VoteChange::Voter => ConfChangeType::AddNode,
            VoteChange::Learner => ConfChangeType::AddLearnerNode,
            VoteChange::Removed => ConfChangeType::RemoveNode,
        });
        change
    }

    /// Encodes an entry with the state machine's command.
    ///
    /// # Errors
    /// The command is larger than the encoding allows.
    pub fn encode(self, command: &Bytes) -> Result<Vec<u8>, RaftError> {
        let mut change = self.to_raft();
        change.context = command.clone();
        change.write_to_bytes().map_err(|error| RaftError::Other(format!("cannot encode a membership change: {error}")))
    }

    /// Decodes an entry: the change, and the state machine's command.
    ///
    /// # Errors
    /// The bytes are not a membership change.
    pub fn decode(bytes: &[u8]) -> Result<(Self, Bytes), RaftError> {
        let mut change = ConfChange::default();
        change
            .merge_from_bytes(bytes)
            .map_err(|error| RaftError::Other(format!("invalid membership change: {error}")))?;
        let vote = match change.get_change_type() {
            ConfChangeType::AddNode => VoteChange::Voter,
            ConfChangeType::AddLearnerNode => VoteChange::Learner,
            ConfChangeType::RemoveNode => VoteChange::Removed,
        };
        Ok((Self { member: change.node_id, vote }, change.context))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_decoded_with_its_command() {
        for vote in [VoteChange::Voter, VoteChange::Learner, VoteChange::Removed] {
            let change = MembershipChange { member: u64::MAX - 3, vote };
            let command = Bytes::from_static(b"\x01\x0ccommand");
            let bytes = change.encode(&command).unwrap();
            assert_eq!(MembershipChange::decode(&bytes).unwrap(), (change, command));
        }
        assert!(MembershipChange::decode(b"\xff\xff\xff").is_err());
    }
}
