//! The error type of this crate.

use eyrie_object_storage as storage;
use eyrie_text::Advice;

use crate::reason::Reason;

/// Result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Kinds of errors, by who can resolve them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// Invalid request.
    Request,
    /// Invalid configuration.
    Config,
    NotFound,
    /// Already exists, or is being written.
    Exists,
    /// Milvus rejected the credentials or permissions, or a key is missing.
    Denied,
    /// Milvus does not respond.
    Unavailable,
    /// This Milvus does not support the operation.
    Unsupported,
    /// Milvus has not executed the request because of a rate limit.
    RateLimited,
    /// Milvus rejected the request for another reason.
    Refused,
    /// The object storage failed.
    Store,
    /// A backup is corrupt or incomplete.
    Damaged,
    /// A collection has all its rows, but Milvus has rejected something else of it.
    Unfinished,
}

impl ErrorKind {
    /// Whether Milvus has answered, and will give the same answer again.
    pub fn is_rejection(self) -> bool {
        matches!(self, Self::Refused | Self::Denied | Self::Unsupported)
    }

    /// Whether the same command may succeed later, so that what it has done is worth keeping.
    pub fn is_passing(self) -> bool {
        matches!(self, Self::Unavailable | Self::Store)
    }

    /// Stable identifier for machine-readable output.
    pub fn word(self) -> &'static str {
        match self {
            Self::Request => "Request",
            Self::Config => "config",
            Self::NotFound => "NotFound",
            Self::Exists => "Exists",
            Self::Denied => "Denied",
            Self::Unavailable => "Unavailable",
            Self::Unsupported => "Unsupported",
            Self::RateLimited => "RateLimited",
            Self::Refused => "Refused",
            Self::Store => "Store",
            Self::Damaged => "Damaged",
            Self::Unfinished => "Unfinished",
        }
    }

    /// What is safe despite the error. Empty if that depends on the operation, whose description then has it.
    pub fn safe(self) -> &'static str {
        if self == Self::Config { "Nothing was changed" } else { "" }
    }

    fn advice(self) -> Option<Advice> {
        Some(self.next_step().into())
    }

    /// Advice for the user.
    pub fn next_step(self) -> &'static str {
        match self {
            Self::Request => "correct the command line or the request",
            Self::Config => "correct the configuration; docs/milvus-backup.md lists all keys",
            Self::NotFound => "check the name",
            Self::Exists => "wait until the other process finishes, or stop that process",
            Self::Denied => "check milvus.user and milvus.password, and the user's privileges",
            Self::Unavailable => "check that Milvus is running and healthy, then run again",
            Self::Unsupported => "upgrade Milvus to use this feature",
            Self::RateLimited => "raise Milvus's rate limits (quotaAndLimits), then run again",
            Self::Refused => "fix the reported cause (Milvus's log has details), then run again",
            Self::Store => "run the same command again",
            Self::Unfinished => {
                "do the remaining steps manually; or fix the reported cause, and run the same command again"
            }
            Self::Damaged => "restore the file from another copy of this backup, or take another backup",
        }
    }
}

/// What an error says beyond its kind.
#[derive(Debug, Clone, Default)]
pub struct Details {
    /// What Milvus has said.
    pub reason: Option<Reason>,
    /// Whether the advice replaces the target of a restore, so that no further advice has to.
    pub advises_new_target: bool,
}

eyrie_text::error_type!(ErrorKind, Advice, Box<Details>);

impl Error {
    /// An invalid request, which `cause` describes.
    pub fn invalid(cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::new(ErrorKind::Request, cause.to_string()).caused_by(cause)
    }

    /// Changes the kind, and keeps the message.
    #[must_use]
    pub fn with_kind(self, kind: ErrorKind) -> Self {
        Self { kind, remedy: self.advice().map(Into::into), safe: Some(self.what_is_safe().into()), ..self }
    }

    /// Whether Milvus has rejected a call because it denies all writes.
    pub fn denies_writes(&self) -> bool {
        self.details.reason == Some(Reason::WritesDenied)
    }

    /// The description on a single line.
    pub fn line(&self) -> String {
        self.what().replace('\n', " ")
    }
}

impl From<storage::Error> for Error {
    fn from(error: storage::Error) -> Self {
        let kind = match error.kind {
            storage::ErrorKind::NotFound => ErrorKind::NotFound,
            storage::ErrorKind::NoMatchingKey => ErrorKind::Denied,
            storage::ErrorKind::Undecodable => ErrorKind::Damaged,
            storage::ErrorKind::Recipient | storage::ErrorKind::Identity | storage::ErrorKind::KeyFile => {
                ErrorKind::Request
            }
            _ => ErrorKind::Store,
        };
        let next = match error.kind {
            storage::ErrorKind::NoMatchingKey => {
                "pass --identity with the private key of one of the backup's recipients"
            }
            _ => error.next_step(),
        };
        Self::new(kind, error.what()).safe(error.kind.safe()).advise(next).caused_by(error)
    }
}

impl From<eyrie_milvus_formats::Error> for Error {
    fn from(error: eyrie_milvus_formats::Error) -> Self {
        Self::new(ErrorKind::Damaged, error.to_string())
            .advise("if the file was modified, restore the original; otherwise take another backup")
            .caused_by(error)
    }
}
