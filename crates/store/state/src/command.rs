//! Requests to the store, as values that were validated when they were received.
//!
//! The Raft log carries [`Command`]s. [`Range`] and read-only [`Txn`]s never enter it.

use bytes::Bytes;

use crate::auth::{AuthChange, Author};
use crate::cluster::DOWNGRADE_MARK;
use crate::ids::{LeaseId, MemberId, Revision};

/// A contiguous range of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyRange {
    /// A single key.
    One(Bytes),
    /// From the first key (inclusive) to the second (exclusive). Empty if the second is not greater.
    Span(Bytes, Bytes),
    /// This key and all greater ones.
    From(Bytes),
}

/// The field by which a read is sorted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SortTarget {
    #[default]
    Key,
    Version,
    Create,
    Mod,
    Value,
}

/// The sort direction of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum SortOrder {
    #[default]
    None,
    Ascend,
    Descend,
}

/// A read of keys at one revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    /// The keys to read.
    pub keys: KeyRange,
    /// Maximum number of pairs to return; 0 for no limit.
    pub limit: usize,
    /// The revision to read at; `None` for the current one.
    pub revision: Option<Revision>,
    /// Sort direction.
    pub order: SortOrder,
    /// Sort field.
    pub target: SortTarget,
    /// Omit the values.
    pub keys_only: bool,
    /// Return only the number of keys.
    pub count_only: bool,
    /// Inclusive bounds; 0 for none.
    pub min_mod_revision: i64,
    pub max_mod_revision: i64,
    pub min_create_revision: i64,
    pub max_create_revision: i64,
}

impl Range {
    /// Reads all pairs of these keys at the current revision, in key order.
    pub fn of(keys: KeyRange) -> Self {
        Self {
            keys,
            limit: 0,
            revision: None,
            order: SortOrder::None,
            target: SortTarget::Key,
            keys_only: false,
            count_only: false,
            min_mod_revision: 0,
            max_mod_revision: 0,
            min_create_revision: 0,
            max_create_revision: 0,
        }
    }

    /// Reads the pair of a single key at the current revision.
    pub fn one(key: impl Into<Bytes>) -> Self {
        Self::of(KeyRange::One(key.into()))
    }
}

/// Stores a value for a key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Put {
    /// Never empty.
    pub key: Bytes,
    /// The value; unused if `ignore_value` is set.
    pub value: Bytes,
    /// The lease to attach the key to; 0 detaches it.
    pub lease: LeaseId,
    /// Return the previous pair.
    pub prev_kv: bool,
    /// Keep the current value (the key must exist).
    pub ignore_value: bool,
    /// Keep the current lease (the key must exist).
    pub ignore_lease: bool,
}

/// Deletes keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteRange {
    pub keys: KeyRange,
    /// Return the deleted pairs.
    pub prev_kv: bool,
}

/// The comparison operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompareResult {
    Equal,
    Greater,
    Less,
    NotEqual,
    /// A number that the API does not define: always true, as in etcd.
    Unknown,
}

/// The field to compare and the value to compare it with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CompareTarget {
    Version(i64),
    Create(i64),
    Mod(i64),
    Value(Bytes),
    Lease(i64),
    /// A number that the API does not define: compares as equal, as in etcd.
    Unknown,
}

/// A condition of a transaction. If it has a range, every key of the range must satisfy it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    pub keys: KeyRange,
    /// The operator.
    pub result: CompareResult,
    /// The field and the expected value.
    pub target: CompareTarget,
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    Range(Range),
    Put(Put),
    DeleteRange(DeleteRange),
    Txn(Txn),
}

/// Conditions, and the operations to run depending on whether all of them hold.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Txn {
    /// The conditions.
    pub compare: Vec<Compare>,
    /// Runs if all conditions hold.
    pub success: Vec<Op>,
    /// Runs otherwise.
    pub failure: Vec<Op>,
}

/// The types of alarms. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum AlarmKind {
    /// The storage quota is exceeded.
    NoSpace = 1,
    /// Members have different data, or a corruption check failed.
    Corrupt = 2,
}

/// A member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    /// Empty until the member has published its attributes.
    pub name: String,
    /// URLs for other members.
    pub peer_urls: Vec<String>,
    /// URLs for clients; empty until published.
    pub client_urls: Vec<String>,
    /// Does not vote.
    pub learner: bool,
}

/// The commands of the Raft log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// See [`Put`].
    Put(Put),
    /// See [`DeleteRange`].
    DeleteRange(DeleteRange),
    /// See [`Txn`].
    Txn(Txn),
    /// Discard history before this revision.
    Compact {
        /// The oldest revision that stays readable.
        revision: Revision,
    },
    /// Create a lease.
    LeaseGrant {
        /// Lease id; never 0, since the server has already chosen one.
        id: LeaseId,
        /// TTL in seconds, already raised to the minimum.
        ttl_secs: i64,
    },
    /// Revoke a lease, on request or after expiry, and delete its keys.
    LeaseRevoke { id: LeaseId },
    /// Store the remaining TTL of leases, so that a new leader does not restart them in full.
    LeaseCheckpoint {
        /// Lease ids and remaining seconds.
        remaining: Vec<(LeaseId, i64)>,
    },
    /// Raise an alarm.
    AlarmActivate {
        /// The member that it concerns.
        member: MemberId,
        /// The type of alarm.
        kind: AlarmKind,
    },
    /// Clear an alarm.
    AlarmDeactivate {
        /// The member that it concerns.
        member: MemberId,
        /// The type of alarm.
        kind: AlarmKind,
    },
    /// Publish a member's name and client URLs.
    MemberPublish { id: MemberId, name: String, client_urls: Vec<String> },
    /// Change a member's peer URLs.
    MemberUpdate {
        id: MemberId,
        /// The new peer URLs.
        peer_urls: Vec<String>,
    },
    /// Add a member as a learner or a voter. Carried by a Raft configuration change.
    MemberAdd(Member),
    /// Remove a member permanently.
    MemberRemove { id: MemberId },
    /// Promote a learner to a voter.
    MemberPromote { id: MemberId },
    /// Set the cluster version, such as `3.5.0`: the highest version that all members support.
    ClusterVersion(String),
    /// Change users or roles, or enable or disable authentication.
    Auth(AuthChange),
}

impl Command {
    /// Whether applying it takes a short, bounded time.
    pub fn is_quick(&self) -> bool {
        match self {
            Command::Put(_) => true,
            Command::Txn(txn) => txn.is_small(),
            _ => false,
        }
    }

    /// Begins a downgrade to this version, such as `3.6.0`: sets the cluster version. [`Command::ClusterVersion`] ends it.
    pub fn downgrade(target: &str) -> Self {
        Self::ClusterVersion(format!("{target}{DOWNGRADE_MARK}"))
    }
}

/// A command with its author.
///
/// If authentication is enabled, the author's permissions are checked when the command is applied, regardless of
/// earlier checks. A command without an author is unauthenticated, so a missing author can only deny access, never
/// grant it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AuthoredCommand {
    /// The origin of the command.
    pub author: Author,
    pub command: Command,
}

impl AuthoredCommand {
    /// A command issued by the server itself. Never use it for a client's request.
    pub fn own(command: Command) -> Self {
        Self { author: Author::Store, command }
    }
}

impl From<Command> for AuthoredCommand {
    fn from(command: Command) -> Self {
        Self { author: Author::Anonymous, command }
    }
}
