//! All errors that clients can see, with gRPC code and text, and the reasons for which a member stops.
//!
//! Clients recognise errors by their text, so the texts are exactly etcd's.

mod tls;

use eyrie_disk::ErrorKind;
use eyrie_raft::RaftError;
use eyrie_state::{FatalError, RequestError, TableFault};
use tonic::{Code, Status};

pub use self::tls::TlsError;

/// etcd's table of errors gives it the code `FailedPrecondition`, but its server sends it as `Unknown`.
pub(crate) const NOT_ENOUGH_STARTED: &str = "etcdserver: re-configuration failed due to not enough started members";

/// Why a request failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ServeError {
    /// The request is invalid or not permitted; nothing changed.
    #[error("{0}")]
    Refused(#[from] RequestError),
    /// No leader is known now. Retry.
    #[error("no leader")]
    NoLeader,
    /// The member is stopping.
    #[error("server stopped")]
    Stopped,
    /// There was no response in time; the request may still be executed.
    #[error("request timed out")]
    Timeout,
    /// There was no response in time, and the leader was lost meanwhile; the request may still be executed.
    #[error("request timed out, possibly due to previous leader failure")]
    TimeoutLeaderFailed,
    /// The connection to the leader is lost; the request may still be executed.
    #[error("request timed out, possibly due to connection lost")]
    TimeoutConnectionLost,
    /// This member is a learner. The code depends on the reported release.
    #[error("rpc not supported for learner")]
    Learner(Code),
    /// The client's version in the metadata is not UTF-8. Rejected since etcd 3.6.
    #[error("invalid client api version")]
    InvalidClientVersion,
    /// Too few members are connected to change the membership safely.
    #[error("unhealthy cluster")]
    Unhealthy,
    /// The queue of waiting requests is full.
    #[error("too many requests")]
    TooManyRequests,
    /// The request is larger than this member accepts.
    #[error("request is too large")]
    TooLarge,
    /// The disk has no space for the WAL; reads continue, and writes do once there is space.
    #[error("database space exceeded: no space left on the disk of the write-ahead log")]
    DiskFull,
    /// This member cannot serve the request, which was not executed; another one can.
    #[error("this member cannot serve the request: try another one")]
    TryElsewhere,
    /// Another store runs at an address of this cluster.
    #[error("another store runs at an address of this cluster, so this member does not serve: see its log")]
    Rival,
    /// A record on disk is corrupt.
    #[error("{0}")]
    Damaged(#[from] TableFault),
    /// Any other of etcd's errors.
    #[error("{text}")]
    Other {
        /// The gRPC code.
        code: Code,
        /// The complete text.
        text: String,
    },
}

impl ServeError {
    /// One of etcd's errors that is used in a single place.
    pub fn other(code: Code, text: impl Into<String>) -> Self {
        Self::Other { code, text: text.into() }
    }
}

impl From<eyrie_state::ReadError> for ServeError {
    fn from(error: eyrie_state::ReadError) -> Self {
        match error {
            eyrie_state::ReadError::Refused(why) => Self::Refused(why),
            eyrie_state::ReadError::Fault(fault) => Self::Damaged(fault),
        }
    }
}

/// Code and text of a rejected request.
pub(crate) const fn refusal(refusal: RequestError) -> (Code, &'static str) {
    match refusal {
        RequestError::EmptyKey => (Code::InvalidArgument, "etcdserver: key is not provided"),
        RequestError::KeyNotFound => (Code::InvalidArgument, "etcdserver: key not found"),
        RequestError::ValueProvided => (Code::InvalidArgument, "etcdserver: value is provided"),
        RequestError::LeaseProvided => (Code::InvalidArgument, "etcdserver: lease is provided"),
        RequestError::TooManyOps => (Code::InvalidArgument, "etcdserver: too many operations in txn request"),
        RequestError::DuplicateKey => (Code::InvalidArgument, "etcdserver: duplicate key given in txn request"),
        RequestError::Compacted => (Code::OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
        RequestError::FutureRevision => (Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
        RequestError::NoSpace => (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
        RequestError::Corrupt => (Code::DataLoss, "etcdserver: corrupt cluster"),
        RequestError::LeaseNotFound => (Code::NotFound, "etcdserver: requested lease not found"),
        RequestError::LeaseExists => (Code::FailedPrecondition, "etcdserver: lease already exists"),
        RequestError::LeaseTtlTooLarge => (Code::OutOfRange, "etcdserver: too large lease TTL"),
        RequestError::MemberExists => (Code::FailedPrecondition, "etcdserver: member ID already exist"),
        RequestError::PeerUrlExists => (Code::FailedPrecondition, "etcdserver: Peer URLs already exists"),
        RequestError::MemberNotFound => (Code::NotFound, "etcdserver: member not found"),
        RequestError::MemberNotLearner => (Code::FailedPrecondition, "etcdserver: can only promote a learner member"),
        RequestError::LastVoter => (Code::Unknown, NOT_ENOUGH_STARTED),
        RequestError::TooManyLearners => (Code::FailedPrecondition, "etcdserver: too many learner members in cluster"),
        RequestError::RootUserMissing => (Code::FailedPrecondition, "etcdserver: root user does not exist"),
        RequestError::RootRoleMissing => (Code::FailedPrecondition, "etcdserver: root user does not have root role"),
        RequestError::UserEmpty => (Code::InvalidArgument, "etcdserver: user name is empty"),
        RequestError::UserExists => (Code::FailedPrecondition, "etcdserver: user name already exists"),
        RequestError::UserNotFound => (Code::FailedPrecondition, "etcdserver: user name not found"),
        RequestError::RoleEmpty => (Code::InvalidArgument, "etcdserver: role name is empty"),
        RequestError::RoleExists => (Code::FailedPrecondition, "etcdserver: role name already exists"),
        RequestError::RoleNotFound => (Code::FailedPrecondition, "etcdserver: role name not found"),
        RequestError::AuthFailed => {
            (Code::InvalidArgument, "etcdserver: authentication failed, invalid user ID or password")
        }
        RequestError::PermissionDenied => (Code::PermissionDenied, "etcdserver: permission denied"),
        RequestError::RoleNotGranted => (Code::FailedPrecondition, "etcdserver: role is not granted to the user"),
        RequestError::PermissionNotGranted => {
            (Code::FailedPrecondition, "etcdserver: permission is not granted to the role")
        }
        RequestError::AuthNotEnabled => (Code::FailedPrecondition, "etcdserver: authentication is not enabled"),
        RequestError::InvalidAuthManagement => (Code::InvalidArgument, "etcdserver: invalid auth management"),
        RequestError::AuthOldRevision => (Code::InvalidArgument, "etcdserver: revision of auth store is old"),
    }
}

impl From<ServeError> for Status {
    fn from(error: ServeError) -> Self {
        match error {
            ServeError::Refused(why) => {
                let (code, text) = refusal(why);
                Status::new(code, text)
            }
            ServeError::NoLeader => Status::unavailable("etcdserver: no leader"),
            ServeError::Stopped => Status::unavailable("etcdserver: server stopped"),
            ServeError::Timeout => Status::unavailable("etcdserver: request timed out"),
            ServeError::TimeoutLeaderFailed => {
                Status::unavailable("etcdserver: request timed out, possibly due to previous leader failure")
            }
            ServeError::TimeoutConnectionLost => {
                Status::unavailable("etcdserver: request timed out, possibly due to connection lost")
            }
            ServeError::Learner(code) => Status::new(code, "etcdserver: rpc not supported for learner"),
            ServeError::InvalidClientVersion => Status::invalid_argument("etcdserver: invalid client api version"),
            ServeError::Unhealthy => Status::unavailable("etcdserver: unhealthy cluster"),
            // etcd's table says ResourceExhausted, but its server sends this error as Unknown.
            ServeError::TooManyRequests => Status::unknown("etcdserver: too many requests"),
            ServeError::TooLarge => Status::invalid_argument("etcdserver: request is too large"),
            ServeError::DiskFull => Status::resource_exhausted("etcdserver: mvcc: database space exceeded"),
            // Go's clients repeat a write only after exactly this text.
            ServeError::TryElsewhere => Status::unavailable(eyrie_api::client::NO_CONNECTION),
            ServeError::Rival => Status::unavailable(format!("etcdserver: {error}")),
            ServeError::Damaged(TableFault::Io { .. }) => Status::internal(format!("etcdserver: {error}")),
            // The details are in the log; clients know this text.
            ServeError::Damaged(_) => Status::data_loss("etcdserver: corrupt cluster"),
            ServeError::Other { code, text } => Status::new(code, text),
        }
    }
}

/// Why a member cannot start or continue. Each message says which data is safe and what to do.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The data directory or the log.
    #[error("{0}")]
    Disk(#[from] eyrie_disk::Error),
    #[error("{0}")]
    Tables(#[source] TableFault),
    /// The state machine.
    #[error("{0}")]
    Halt(#[source] FatalError),
    /// Consensus.
    #[error(
        "the log and the tables do not match: {0}; restore this member from a snapshot (eyrie utl snapshot restore), \
         or recover what is left (eyrie utl rescue DATA-DIR --to NEW)"
    )]
    Raft(#[source] RaftError),
    /// The leader knows that this member had more entries.
    #[error(
        "this member's log is missing entries that the member had acknowledged: its data directory is an old copy, or \
         its disk has lost writes. The member must not vote with this log. Start it with its newest data directory, or \
         replace it: etcdctl member remove ID, then etcdctl member add NAME --learner --peer-urls=URL, start it with \
         an empty --data-dir and --initial-cluster-state=existing, and run etcdctl member promote with the new ID"
    )]
    LogWentBack,
    /// The leader lacks entries that this member has committed. `utl rescue --uncommitted` can still read them.
    ///
    /// Nothing detects this if the leader has written so much that it sends a snapshot: this member then loses the
    /// entries. If this member wins the next election, the others lose what they have written in the meantime.
    #[error(
        "this member has acknowledged writes that are missing on the leader: another member has started on an old copy \
         of its data directory. Nothing was changed. Keep this member's data directory: it may be the only copy of \
         those writes. Stop the clients. To continue with this member's data, stop the other members and start this \
         member once with --force-new-cluster. That discards what the other members have written since. To continue \
         with the other members' data, replace this member: etcdctl member remove ID. See docs/clusters.md"
    )]
    AheadOfLeader,
    /// Certificates and settings of TLS.
    #[error("{0}")]
    Tls(#[from] TlsError),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

impl Fatal {
    /// The data on this member's disk is corrupt, and can only be restored from other copies.
    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Disk(error) => {
                matches!(
                    error.kind,
                    ErrorKind::LogDamaged | ErrorKind::LogMissing | ErrorKind::LogMismatch | ErrorKind::PeersDamaged
                )
            }
            Self::Tables(fault) | Self::Halt(FatalError::Tables(fault)) => matches!(fault, TableFault::Damaged { .. }),
            Self::LogWentBack => true,
            Self::Halt(_) | Self::Raft(_) | Self::AheadOfLeader | Self::Tls(_) | Self::Other(_) => false,
        }
    }

    pub(crate) fn tables(error: TableFault) -> Self {
        Self::Tables(error)
    }
    pub(crate) fn halt(error: FatalError) -> Self {
        Self::Halt(error)
    }
    pub(crate) fn raft(error: RaftError) -> Self {
        match error {
            RaftError::LogWentBack => Self::LogWentBack,
            RaftError::AheadOfLeader => Self::AheadOfLeader,
            RaftError::Other(_) => Self::Raft(error),
        }
    }
    pub(crate) fn entry(index: u64, error: &dyn std::fmt::Display) -> Self {
        Self::Other(format!(
            "cannot read log entry {index}: {error}. Its checksum is correct, so a newer release wrote it: start that \
             release, or restore from a snapshot"
        ))
    }
    pub(crate) fn apply_ended() -> Self {
        Self::Other("the apply thread has stopped".into())
    }
    pub(crate) fn panicked(thread: &str) -> Self {
        Self::Other(format!(
            "internal error: the {thread} thread panicked. No acknowledged data is lost. Restart the member, and \
             report the log lines above"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_text_names_its_origin() {
        for why in [RequestError::EmptyKey, RequestError::Compacted, RequestError::NoSpace, RequestError::LeaseNotFound]
        {
            let status = Status::from(ServeError::Refused(why));
            assert!(status.message().starts_with("etcdserver: "), "{status:?}");
        }
        let status = Status::from(ServeError::Refused(RequestError::FutureRevision));
        assert_eq!(status.code(), Code::OutOfRange);
        assert_eq!(status.message(), "etcdserver: mvcc: required revision is a future revision");
    }
}
