//! Responses and request errors.

use bytes::Bytes;

use crate::command::{AlarmKind, Member};
use crate::ids::{LeaseId, LogIndex, MemberId, Position, Revision};

/// A key with its value and metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeyValue {
    pub key: Bytes,
    /// Revision of the put that created the key (0 in a delete event).
    pub create_revision: i64,
    /// Revision of the last change.
    pub mod_revision: i64,
    /// Number of puts since creation (0 in a delete event).
    pub version: i64,
    pub value: Bytes,
    /// The attached lease; 0 for none.
    pub lease: LeaseId,
}

/// One change of one key, as delivered to watchers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Whether this is a delete; `kv` then has only `key` and `mod_revision`.
    pub delete: bool,
    /// The key after the change.
    pub kv: KeyValue,
    /// Position of the previous pair in history; `None` if there was none. Watchers that request `prev_kv` read it from
    /// there.
    pub prev: Option<Position>,
}

/// The response to a [`crate::command::Range`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RangeOutput {
    /// The pairs.
    pub kvs: Vec<KeyValue>,
    /// More pairs exist than the limit allows.
    pub more: bool,
    /// Number of keys in the range at that revision, regardless of limit and filters.
    pub count: i64,
}

/// The response to one operation of a transaction. `revision` is that of its nested header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpOutput {
    Range { revision: Revision, answer: RangeOutput },
    Put { revision: Revision, prev: Option<KeyValue> },
    DeleteRange { revision: Revision, deleted: i64, prev: Vec<KeyValue> },
    Txn(TxnOutput),
}

/// The response to a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TxnOutput {
    /// Whether all conditions held.
    pub succeeded: bool,
    /// One response per operation of the branch that ran.
    pub answers: Vec<OpOutput>,
}

/// An active alarm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The member that it concerns.
    pub member: MemberId,
    /// The type of alarm.
    pub kind: AlarmKind,
}

/// The response to a successful command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandResponse {
    Put {
        prev: Option<KeyValue>,
    },
    DeleteRange {
        deleted: i64,
        prev: Vec<KeyValue>,
    },
    Txn(TxnOutput),
    Compact,
    LeaseGrant {
        id: LeaseId,
        ttl_secs: i64,
    },
    LeaseRevoke,
    LeaseCheckpoint,
    /// The alarms that the request changed.
    Alarm(Vec<Alarm>),
    /// The members after the change.
    Members(Vec<Member>),
    ClusterVersion,
    /// Users or roles are now as requested (or already were).
    Auth,
    /// The user was deleted or has a new password: all of the user's earlier tokens are invalid.
    TokensRevoked {
        user: String,
    },
    /// The token is valid on every member that has applied this entry.
    Token {
        index: LogIndex,
        user: String,
        fingerprint: [u8; 32],
        issued_millis: u64,
    },
}

/// The result of an applied command. Equal on all members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The store's revision after the command.
    pub revision: Revision,
    /// The response, or the reason for the rejection.
    pub outcome: Result<CommandResponse, RequestError>,
    /// The changes in order, all of one revision. Empty if nothing changed.
    pub events: Vec<Event>,
}

/// A request was rejected. The result is the same on every member, and nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error("key is not provided")]
    EmptyKey,
    #[error("key not found")]
    KeyNotFound,
    #[error("value is provided")]
    ValueProvided,
    #[error("lease is provided")]
    LeaseProvided,
    #[error("too many operations in txn request")]
    TooManyOps,
    #[error("duplicate key given in txn request")]
    DuplicateKey,
    #[error("required revision has been compacted")]
    Compacted,
    #[error("required revision is a future revision")]
    FutureRevision,
    #[error("database space exceeded")]
    NoSpace,
    #[error("corrupt cluster")]
    Corrupt,
    #[error("requested lease not found")]
    LeaseNotFound,
    #[error("lease already exists")]
    LeaseExists,
    #[error("too large lease TTL")]
    LeaseTtlTooLarge,
    #[error("member ID already exist")]
    MemberExists,
    #[error("Peer URLs already exists")]
    PeerUrlExists,
    #[error("member not found")]
    MemberNotFound,
    #[error("can only promote a learner member")]
    MemberNotLearner,
    #[error("too many learner members in cluster")]
    TooManyLearners,
    #[error("the last voting member cannot be removed")]
    LastVoter,
    #[error("root user does not exist")]
    RootUserMissing,
    #[error("root user does not have root role")]
    RootRoleMissing,
    #[error("user name is empty")]
    UserEmpty,
    #[error("user name already exists")]
    UserExists,
    #[error("user name not found")]
    UserNotFound,
    #[error("role name is empty")]
    RoleEmpty,
    #[error("role name already exists")]
    RoleExists,
    #[error("role name not found")]
    RoleNotFound,
    #[error("authentication failed, invalid user ID or password")]
    AuthFailed,
    #[error("permission denied")]
    PermissionDenied,
    #[error("role is not granted to the user")]
    RoleNotGranted,
    #[error("permission is not granted to the role")]
    PermissionNotGranted,
    #[error("authentication is not enabled")]
    AuthNotEnabled,
    #[error("invalid auth management")]
    InvalidAuthManagement,
    #[error("revision of auth store is old")]
    AuthOldRevision,
}
