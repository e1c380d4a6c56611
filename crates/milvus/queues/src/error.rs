//! The error type of this crate.

use std::io;
use std::path::Path;
use std::sync::Arc;

/// Result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A failed operation. Formats as its cause; the advice is [`ErrorKind::next_step`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}")]
pub struct Error {
    pub kind: ErrorKind,
    /// What failed, and why.
    pub cause: String,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

/// Kinds of errors, by the action that the user must take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The settings are invalid, or do not match the queue or the messages.
    Config,
    /// The queue cannot be reached now.
    Unavailable,
    /// The queue has stored messages that it does not return now.
    Withheld,
    /// The credentials or the permissions of files do not allow the operation.
    Denied,
    /// The queue's content is corrupt, or in an unknown format.
    Damaged,
    /// The queue has other messages than those to be restored, or is in use.
    NotEmpty,
}

impl ErrorKind {
    /// Advice for the user.
    pub fn next_step(self) -> &'static str {
        match self {
            Self::Config => "correct `milvus.queue` in eyrie.yaml, or the queue's address",
            Self::Unavailable => {
                "check the setting `milvus.queue`; check that the queue is reachable and that its volume is mounted"
            }
            Self::Withheld => "start Milvus if it is not running, and flush its collections",
            Self::Denied => "check the queue's credentials, or the permissions of its files",
            Self::Damaged => "check Milvus's log and the queue's storage; if Milvus runs, flush its collections",
            Self::NotEmpty => "stop Milvus and try again, or restore to another queue",
        }
    }
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, cause: impl Into<String>) -> Self {
        Self { kind, cause: cause.into(), source: None }
    }

    /// An error in the words of `source`.
    pub(crate) fn of(kind: ErrorKind, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::new(kind, source.to_string()).caused_by(source)
    }

    /// Keeps the error that has led to this one. `-v` prints it, so it must not quote a secret.
    pub(crate) fn caused_by(self, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self { source: Some(source.into().into()), ..self }
    }

    /// As `caused_by`, and appends a colon and the source to the message.
    pub(crate) fn because(self, source: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        let source = source.into();
        Self::new(self.kind, format!("{}: {source}", self.cause)).caused_by(source)
    }

    /// An ID that is not one of the `expected` queue.
    pub(crate) fn foreign_id(id: &[u8], expected: &str) -> Self {
        Self::config(format!(
            "Milvus uses another kind of queue: the position {id:02x?} is not a position of {expected}"
        ))
    }

    pub(crate) fn config(cause: impl Into<String>) -> Self {
        Self::new(ErrorKind::Config, cause)
    }

    pub(crate) fn unavailable(cause: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, cause)
    }

    pub(crate) fn denied(cause: impl Into<String>) -> Self {
        Self::new(ErrorKind::Denied, cause)
    }

    pub(crate) fn damaged(cause: impl Into<String>) -> Self {
        Self::new(ErrorKind::Damaged, cause)
    }

    pub(crate) fn not_empty(cause: impl Into<String>) -> Self {
        Self::new(ErrorKind::NotEmpty, cause)
    }

    /// A failed `action`, such as "read", on a file.
    pub(crate) fn io(action: &str, path: &Path, error: io::Error) -> Self {
        let kind = match error.kind() {
            io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => ErrorKind::Denied,
            io::ErrorKind::UnexpectedEof => ErrorKind::Damaged,
            _ => ErrorKind::Unavailable,
        };
        Self::new(kind, format!("cannot {action} {}", path.display())).because(error)
    }

    /// Names the file or object in which a decoder found this error.
    pub(crate) fn within(self, name: impl std::fmt::Display) -> Self {
        Self { cause: format!("{name}: {}", self.cause), ..self }
    }
}

/// Sources cannot be compared, and are ignored.
impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, &self.cause) == (other.kind, &other.cause)
    }
}

impl Eq for Error {}

impl From<eyrie_object_storage::Error> for Error {
    fn from(error: eyrie_object_storage::Error) -> Self {
        use eyrie_object_storage::ErrorKind as Storage;

        let kind = match error.kind {
            Storage::Config => ErrorKind::Config,
            Storage::Denied | Storage::Expired | Storage::Locked => ErrorKind::Denied,
            Storage::Damaged => ErrorKind::Damaged,
            _ => ErrorKind::Unavailable,
        };
        // Its second line is advice, which the caller takes from the kind.
        let cause = error.to_string().lines().next().unwrap_or_default().to_owned();
        Self::new(kind, cause).caused_by(error)
    }
}
