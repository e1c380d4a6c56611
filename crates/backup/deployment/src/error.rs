//! The error of this crate.

use std::path::Path;

use eyrie_text::Advice;

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The kind of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// Milvus or one of its parts was not found.
    NotFound,
    /// The installation or the request cannot be handled.
    Unsupported,
    /// `kubectl` or `docker` cannot be run, or has failed.
    Tool,
    /// A wait has exceeded its limit.
    Timeout,
    /// A step has failed.
    Failed,
}

impl ErrorKind {
    fn safe(self) -> &'static str {
        ""
    }

    fn advice(self) -> Option<Advice> {
        None
    }
}

eyrie_text::error_type!(ErrorKind);

impl Error {
    /// An error of the kind [`ErrorKind::Unsupported`], without advice.
    pub(crate) fn unsupported(what: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unsupported, what)
    }

    /// An error whose cause is `what`, a colon and its source.
    pub(crate) fn caused(kind: ErrorKind, what: &str, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::new(kind, format!("{what}: {source}")).caused_by(source)
    }

    /// A failed operation on a file or a folder.
    pub(crate) fn of_file(verb: &str, path: &Path, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::caused(ErrorKind::Failed, &format!("cannot {verb} {}", path.display()), source)
    }
}

impl From<eyrie_milvus_settings::Error> for Error {
    fn from(error: eyrie_milvus_settings::Error) -> Self {
        let kind = match error.kind {
            eyrie_milvus_settings::ErrorKind::Unreadable => ErrorKind::NotFound,
            eyrie_milvus_settings::ErrorKind::Unsupported => ErrorKind::Unsupported,
        };
        Self::wrap(kind, error)
    }
}
