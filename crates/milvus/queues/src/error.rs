//! The error type of this crate.

use std::io;
use std::path::Path;

use eyrie_text::Advice;

/// Result of this crate's operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;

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
    fn safe(self) -> &'static str {
        ""
    }

    /// An error is shown as a part of another one, which takes [`Self::next_step`].
    fn advice(self) -> Option<Advice> {
        None
    }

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

eyrie_text::error_type!(ErrorKind);

impl Error {
    /// An error in the words of `source`.
    pub(crate) fn of(kind: ErrorKind, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::new(kind, source.to_string()).caused_by(source)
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

impl From<eyrie_object_storage::Error> for Error {
    fn from(error: eyrie_object_storage::Error) -> Self {
        use eyrie_object_storage::ErrorKind as Storage;

        let kind = match error.kind {
            Storage::Config => ErrorKind::Config,
            Storage::Denied | Storage::Expired | Storage::Locked => ErrorKind::Denied,
            Storage::Damaged => ErrorKind::Damaged,
            _ => ErrorKind::Unavailable,
        };
        Self::new(kind, error.what()).caused_by(error)
    }
}
