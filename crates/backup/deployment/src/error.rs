//! The error of this crate.

use std::path::Path;
use std::sync::Arc;

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// What went wrong, what is still safe, and the next step.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{}", self.message())]
pub struct Error {
    /// The kind of the cause.
    pub kind: ErrorKind,
    what: String,
    safe: String,
    next: Option<String>,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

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

impl Error {
    /// An error without advice.
    pub fn new(kind: ErrorKind, what: impl Into<String>) -> Self {
        Self { kind, what: what.into(), safe: String::new(), next: None, source: None }
    }

    /// An error of the kind [`ErrorKind::Unsupported`], without advice.
    pub(crate) fn unsupported(what: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unsupported, what)
    }

    /// An error whose cause is `what`, a colon and its source.
    pub(crate) fn caused(kind: ErrorKind, what: &str, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::new(kind, format!("{what}: {source}")).caused_by(source)
    }

    /// Keeps the source of a cause that already describes it.
    pub(crate) fn caused_by(self, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self { source: Some(Arc::new(source)), ..self }
    }

    /// A failed operation on a file or a folder.
    pub(crate) fn of_file(verb: &str, path: &Path, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::caused(ErrorKind::Failed, &format!("cannot {verb} {}", path.display()), source)
    }

    /// Sets the next step, an imperative sentence.
    #[must_use]
    pub fn advise(self, next: impl Into<String>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    /// Sets the next step, unless there is one.
    #[must_use]
    pub fn or_advise(self, next: &str) -> Self {
        Self { next: self.next.or_else(|| Some(next.to_owned())), ..self }
    }

    /// Sets what is still safe.
    #[must_use]
    pub fn safe(self, safe: impl Into<String>) -> Self {
        Self { safe: safe.into(), ..self }
    }

    /// The cause alone.
    pub fn cause(&self) -> &str {
        &self.what
    }

    /// The next step alone; empty if there is none.
    pub fn next_step(&self) -> &str {
        self.next.as_deref().unwrap_or_default()
    }

    fn message(&self) -> String {
        match &self.next {
            Some(next) => eyrie_text::error_message(&self.what, &self.safe, next),
            None => eyrie_text::error_line(&self.what, &self.safe, None),
        }
    }
}
