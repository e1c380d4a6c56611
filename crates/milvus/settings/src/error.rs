//! The error of this crate.

use eyrie_text::Advice;

/// The result of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The kind of an [`Error`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// A file cannot be read.
    Unreadable,
    /// A setting is invalid, or Eyrie cannot follow it.
    Unsupported,
}

impl ErrorKind {
    fn safe(self) -> &'static str {
        ""
    }

    fn advice(self) -> Option<Advice> {
        (self == Self::Unreadable).then(|| "check the path and its permissions".into())
    }
}

eyrie_text::error_type!(ErrorKind);

impl Error {
    pub(crate) fn unsupported(what: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unsupported, what)
    }
}
