//! What consensus leaves on disk: log entries, the vote, the members. Plain values, which `disk` stores.

use bytes::Bytes;

/// What an entry contains. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// A command of the state machine; empty for the first entry of a new leader.
    Normal = 0,
    /// A membership change.
    Membership = 1,
}

/// One entry of the replicated log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The entry's position: the first is 1, without gaps.
    pub index: u64,
    /// The term of the leader that created it.
    pub term: u64,
    /// What `data` contains.
    pub kind: EntryKind,
    /// Not interpreted here.
    pub data: Bytes,
}

/// What a member must never forget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HardState {
    /// The current term.
    pub term: u64,
    /// The member that got this member's vote in that term; 0 for none.
    pub vote: u64,
    /// The last index known to be committed.
    pub commit: u64,
}

/// Voters and learners.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Membership {
    /// Voters, ascending.
    pub voters: Vec<u64>,
    /// Learners, ascending.
    pub learners: Vec<u64>,
}

impl Membership {
    /// Builds the sets from pairs of a member and whether it is a learner.
    pub fn of(members: impl IntoIterator<Item = (u64, bool)>) -> Self {
        let (learners, voters): (Vec<_>, Vec<_>) = members.into_iter().partition(|(_, learner)| *learner);
        let ascending = |some: Vec<(u64, bool)>| {
            let mut ids: Vec<u64> = some.into_iter().map(|(id, _)| id).collect();
            ids.sort_unstable();
            ids
        };
        Self { voters: ascending(voters), learners: ascending(learners) }
    }
}

/// Where the log starts: everything up to this index is in the tables.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogStart {
    /// The last index that the tables replace.
    pub index: u64,
    pub term: u64,
    /// The members as of that index.
    pub membership: Membership,
}
