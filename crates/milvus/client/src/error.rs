//! The error type of this crate.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use eyrie_object_storage as storage;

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

/// A failed operation: its kind, what failed and why, and advice.
///
/// Formats as what failed, what is safe, and on a second line the next step for the user.
#[derive(Debug, Clone)]
pub struct Error {
    pub kind: ErrorKind,
    /// What failed and why.
    pub what: String,
    /// Overrides the advice of `kind`.
    next: Option<Cow<'static, str>>,
    /// What Milvus has said beyond the kind.
    pub reason: Option<Reason>,
    /// Whether the advice replaces the target of a restore, so that no further advice has to.
    pub advises_new_target: bool,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

impl Error {
    /// Creates an error with the advice of its kind. The description has no final full stop.
    pub fn new(kind: ErrorKind, what: impl Into<String>) -> Self {
        Self { kind, what: what.into(), next: None, reason: None, advises_new_target: false, source: None }
    }

    /// An invalid request, which `cause` describes.
    pub fn invalid(cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::new(ErrorKind::Request, cause.to_string()).caused_by(cause)
    }

    /// Keeps the error that has caused this one. The description stays.
    #[must_use]
    pub fn caused_by(self, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self { source: Some(Arc::new(source)), ..self }
    }

    /// Replaces the advice of the kind by a specific next step, an imperative sentence without a final full stop.
    #[must_use]
    pub fn advise(self, next: impl Into<Cow<'static, str>>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    /// Changes the kind, and keeps the message.
    #[must_use]
    pub fn with_kind(self, kind: ErrorKind) -> Self {
        let what = match self.kind.safe() {
            "" => self.what,
            safe => format!("{}. {safe}", self.what),
        };
        Self { kind, what, next: Some(self.next.unwrap_or(Cow::Borrowed(self.kind.next_step()))), ..self }
    }

    /// Prepends context to the description.
    #[must_use]
    pub fn context(mut self, context: impl fmt::Display) -> Self {
        self.what = format!("{context}: {}", self.what);
        self
    }

    /// Advice for the user.
    pub fn next_step(&self) -> &str {
        self.next.as_deref().unwrap_or_else(|| self.kind.next_step())
    }

    /// Whether Milvus has rejected a call because it denies all writes.
    pub fn denies_writes(&self) -> bool {
        self.reason == Some(Reason::WritesDenied)
    }

    /// The description on a single line.
    pub fn line(&self) -> String {
        self.what.replace('\n', " ")
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&eyrie_text::error_message(&self.what, self.kind.safe(), self.next_step()))
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(self.source.as_deref()?)
    }
}

/// Sources cannot be compared, but the description has their text.
impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, &self.what, &self.next) == (other.kind, &other.what, &other.next)
    }
}

impl Eq for Error {}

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
        let what = match error.kind.safe() {
            "" => error.what(),
            safe => format!("{}. {safe}", error.what()),
        };
        let next = match error.kind {
            storage::ErrorKind::NoMatchingKey => {
                "pass --identity with the private key of one of the backup's recipients"
            }
            _ => error.next_step(),
        };

        // backup.yaml has another name for this setting of a bucket.
        let rename = |text: &str| text.replace("`ca-file`", "`eyrie.storage.caCertPath`");
        Self::new(kind, rename(&what)).advise(rename(next)).caused_by(error)
    }
}

impl From<eyrie_milvus_formats::Error> for Error {
    fn from(error: eyrie_milvus_formats::Error) -> Self {
        Self::new(ErrorKind::Damaged, error.to_string())
            .advise("if the file was modified, restore the original; otherwise take another backup")
            .caused_by(error)
    }
}
