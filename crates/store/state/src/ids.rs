//! Newtypes for ids and counters, so that they cannot be confused.

pub use eyrie_basics::Revision;

/// Declares a newtype around an integer.
macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub $inner);
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id!(
    /// Identifies a lease. 0 in a put means "no lease"; negative ids are valid.
    LeaseId(i64)
);
id!(
    /// Identifies a member of the cluster.
    MemberId(u64)
);
id!(
    /// Counts the changes of users and roles. It is 1 before the first change, and may be 0 in a store that never had
    /// users.
    AuthRevision(u64)
);
id!(
    /// Identifies the cluster.
    ClusterId(u64)
);
id!(
    /// An index in the Raft log; the first entry has index 1.
    LogIndex(u64)
);
id!(
    /// A Raft term.
    Term(u64)
);

/// The position of one change in history: its revision, and its number within that revision (a transaction can make
/// several changes).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position {
    /// The revision.
    pub main: i64,
    /// The number of the change within the revision, from 0.
    pub sub: u32,
}

impl Position {
    /// The first possible position of a revision.
    pub const fn start_of(revision: Revision) -> Self {
        Self { main: revision.0, sub: 0 }
    }
    /// The position after all changes of a revision.
    pub const fn after(revision: Revision) -> Self {
        Self { main: revision.0.saturating_add(1), sub: 0 }
    }
    pub const fn revision(self) -> Revision {
        Revision(self.main)
    }
}
