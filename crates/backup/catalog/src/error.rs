//! The error type of this crate. [`Damage`] and [`Fault`] are findings: reading continues after them.

use std::borrow::Cow;
use std::fmt;

use eyrie_basics::InvalidText;
use eyrie_text::command;

use crate::catalog::{Damage, Fault};

/// Kinds of errors, by what the caller or the user must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The bucket has no catalog.
    NoArchive,
    /// The bucket has no catalog, but one was seen there before.
    Vanished,
    /// A newer release wrote a record, a checkpoint or an index file.
    Newer,
    /// The catalog has neither a readable first record nor a readable checkpoint.
    NoBeginning,
    /// The catalog is readable, but damaged.
    CatalogDamaged,
    /// A file can't be decoded, or contradicts the catalog.
    Damaged,
    /// Another writer has taken over the archive.
    TakenOver,
    /// A new record contradicts the catalog or exceeds a limit.
    RecordRejected,
    /// The point in time is not in the archive.
    NotRestorable,
    /// The archive lacks objects that the point in time needs.
    ObjectsMissing,
    /// The target of a restore or of a copy has other content, a label or a file is in use, or keys can't be changed.
    Occupied,
    /// A retention policy is not valid.
    InvalidPolicy,
    /// A name, an identifier or a period is not valid.
    InvalidText,
}

/// A failed operation. This crate changes nothing, so its caller knows what is safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", eyrie_text::error_line(&self.what, "", self.next_step()))]
pub struct Error {
    pub kind: ErrorKind,
    /// What failed and why, without advice.
    pub what: String,
    /// The findings behind [`ErrorKind::NoBeginning`].
    pub(crate) damage: Vec<Damage>,
    next: Option<Cow<'static, str>>,
}

impl Error {
    /// Creates an error with the advice of its kind.
    pub(crate) fn new(kind: ErrorKind, what: impl Into<String>) -> Self {
        let next = match kind {
            ErrorKind::Newer => Some("use the newer version of eyrie".into()),
            ErrorKind::NoBeginning => Some(Cow::Owned(format!(
                "if the bucket has versioning, pass --as-of with an earlier time. Otherwise restore the catalog files \
                 from a copy of the bucket, or run `{}`",
                command!("rebuild --dry-run")
            ))),
            ErrorKind::TakenOver => Some("only one writer may be active: stop one of the two writers".into()),
            ErrorKind::Occupied => Some("restore into an empty bucket or under another root path".into()),
            _ => None,
        };
        Self { kind, what: what.into(), damage: Vec::new(), next }
    }

    pub(crate) fn no_beginning(damage: Vec<Damage>) -> Self {
        let what = "the archive has neither a readable first record nor a readable checkpoint";
        Self { damage, ..Self::new(ErrorKind::NoBeginning, what) }
    }

    pub(crate) fn rejected(why: impl fmt::Display) -> Self {
        Self::new(ErrorKind::RecordRejected, format!("the record was not written: {why}"))
    }

    /// Prepends context.
    pub(crate) fn context(self, context: impl fmt::Display) -> Self {
        Self { what: format!("{context}: {}", self.what), ..self }
    }

    /// Replaces the advice of the kind.
    pub(crate) fn advise(self, next: impl Into<Cow<'static, str>>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    /// Advice for the user.
    pub fn next_step(&self) -> Option<&str> {
        self.next.as_deref()
    }
}

impl From<InvalidText> for Error {
    fn from(error: InvalidText) -> Self {
        Self::new(ErrorKind::InvalidText, error.to_string())
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        Self::rejected(fault)
    }
}
