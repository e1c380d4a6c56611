//! Summary of a command, kept after the command itself was applied.

use crate::command::Command;
use crate::ids::{LeaseId, MemberId};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandKind {
    Put,
    Delete,
    /// A transaction.
    Txn,
    /// The revocation of a lease.
    LeaseRevoke(LeaseId),
    /// A change of the members or their addresses.
    Membership {
        /// The removed member, if any.
        removed: Option<MemberId>,
    },
    /// Any other command.
    Other,
}

impl CommandKind {
    /// Returns the kind of this command.
    pub fn of(command: &Command) -> Self {
        match command {
            Command::Put(_) => Self::Put,
            Command::DeleteRange(_) => Self::Delete,
            Command::Txn(_) => Self::Txn,
            Command::LeaseRevoke { id } => Self::LeaseRevoke(*id),
            Command::MemberRemove { id } => Self::Membership { removed: Some(*id) },
            Command::MemberAdd(_)
            | Command::MemberUpdate { .. }
            | Command::MemberPromote { .. }
            | Command::MemberPublish { .. } => Self::Membership { removed: None },
            _ => Self::Other,
        }
    }
}
