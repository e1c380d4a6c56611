//! The error type of this crate. Findings about a deployment, such as unknown keys, are values that reports contain.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

/// What could not be processed. Callers know where it came from, and add the advice.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// A binlog is not valid.
    Binlog,
    /// A protobuf message is not valid.
    Protobuf,
    /// The metadata of a logical backup is not valid.
    BackupMetadata,
    /// A manifest, or a file of a snapshot or an export, is not valid or not supported.
    Document,
    /// A text is not a backup name, a filter or a rule for new names.
    Name,
    /// Rows do not fit the schema.
    Schema,
    /// A text is not a version of Milvus.
    Release,
    /// A message of the queue cannot be turned into binlogs.
    Unconvertible,
    /// The input exceeds a limit.
    Limit,
}

/// A failed operation.
#[derive(Debug, Clone, thiserror::Error)]
pub struct Error {
    pub kind: ErrorKind,
    /// The file of a logical backup that is concerned.
    pub file: Option<&'static str>,
    /// What is wrong.
    pub cause: Cow<'static, str>,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, cause: impl Into<Cow<'static, str>>) -> Self {
        Self { kind, file: None, cause: cause.into(), source: None }
    }

    pub(crate) const fn constant(kind: ErrorKind, cause: &'static str) -> Self {
        Self { kind, file: None, cause: Cow::Borrowed(cause), source: None }
    }

    pub(crate) fn in_file(file: &'static str, cause: String) -> Self {
        Self { file: Some(file), ..Self::new(ErrorKind::BackupMetadata, cause) }
    }

    pub(crate) fn document(cause: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Document, cause.to_string())
    }

    /// A document is not valid, in the words of `source`.
    pub(crate) fn of_document(source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::document(&source).caused_by(source)
    }

    /// A binlog is not valid. Does not allocate.
    pub const fn binlog(cause: &'static str) -> Self {
        Self::constant(ErrorKind::Binlog, cause)
    }

    /// Keeps the error that has led to this one. The message stays the same.
    pub(crate) fn caused_by(self, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self { source: Some(Arc::new(source)), ..self }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = &self.cause;
        match (self.file, self.kind) {
            (Some(file), _) => write!(f, "{file} cannot be read: {cause}"),
            (None, ErrorKind::Binlog) => write!(f, "not a valid binlog: {cause}"),
            (None, ErrorKind::Protobuf) => write!(f, "not a valid protobuf message: {cause}"),
            (None, _) => f.write_str(cause),
        }
    }
}

/// Sources cannot be compared, and are ignored.
impl PartialEq for Error {
    fn eq(&self, other: &Self) -> bool {
        (self.kind, self.file, &self.cause) == (other.kind, other.file, &other.cause)
    }
}

impl Eq for Error {}
