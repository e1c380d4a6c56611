//! Errors of text input.

use std::fmt;
use std::io;

/// A problem in a text: its line, cause and solution. It never contains the text itself, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flaw {
    /// Line number from 1; `None` if the problem concerns the complete text.
    pub line: Option<usize>,
    pub cause: String,
    /// How to fix it.
    pub advice: String,
}

impl Flaw {
    pub(crate) fn new(line: impl Into<Option<usize>>, cause: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { line: line.into(), cause: cause.into(), advice: advice.into() }
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(line) = self.line {
            write!(f, "line {line}: ")?;
        }
        write!(f, "{}; {}", self.cause, self.advice)
    }
}

impl std::error::Error for Flaw {}

/// Why a file cannot be read as text. The caller adds the file name.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The content is invalid.
    #[error(transparent)]
    Flaw(#[from] Flaw),
}

impl From<ReadError> for io::Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Io(error) => error,
            ReadError::Flaw(flaw) => io::Error::new(io::ErrorKind::InvalidData, flaw),
        }
    }
}
