//! The error type of this crate. [`Damage`] and [`Fault`] are findings: reading continues after them.

use std::fmt;

use eyrie_basics::InvalidText;
use eyrie_text::{Advice, advice, command};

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

impl ErrorKind {
    /// This crate changes nothing, so its caller knows what is safe.
    fn safe(self) -> &'static str {
        ""
    }

    fn advice(self) -> Option<Advice> {
        Some(match self {
            Self::Newer => "use the newer version of eyrie".into(),
            Self::NoBeginning => advice!(
                "if the bucket has versioning, pass --as-of with an earlier time. Otherwise restore the catalog files \
                 from a copy of the bucket, or run `{}`",
                command!("rebuild --dry-run")
            ),
            Self::TakenOver => "only one writer may be active: stop one of the two writers".into(),
            Self::Occupied => "restore into an empty bucket or under another root path".into(),
            _ => return None,
        })
    }
}

// The details are the findings behind `ErrorKind::NoBeginning`.
eyrie_text::error_type!(ErrorKind, Advice, Vec<Damage>);

impl Error {
    pub(crate) fn no_beginning(damage: Vec<Damage>) -> Self {
        let what = "the archive has neither a readable first record nor a readable checkpoint";
        Self { details: damage, ..Self::new(ErrorKind::NoBeginning, what) }
    }

    pub(crate) fn rejected(why: impl fmt::Display) -> Self {
        Self::new(ErrorKind::RecordRejected, format!("the record was not written: {why}"))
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
