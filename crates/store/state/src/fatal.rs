//! Errors that stop a member while it applies committed commands.

use crate::ids::LogIndex;
use crate::tables::TableFault;

/// The reason why this member must stop. Never a response to a request: other members may be healthy.
#[derive(Debug, Clone, thiserror::Error)]
pub enum FatalError {
    /// The tables failed.
    #[error(
        "this member's tables failed: {0}. All acknowledged data is in the log. Check the disk before you restart \
         this member, or restore it from a snapshot"
    )]
    Tables(#[from] TableFault),
    /// A row was read intact, but no release writes such content.
    #[error(
        "bucket {bucket}, row {row}: {what}. The row's checksum is correct, so a newer release or another program \
         wrote it. Start the release that wrote it, or restore from a snapshot"
    )]
    InvalidRow {
        /// Bucket name.
        bucket: &'static str,
        /// The row's key in printable form.
        row: String,
        what: String,
    },
    /// The log delivered an unexpected entry.
    #[error(
        "log entry {got} follows entry {applied}: an entry is missing or repeated. The log and the tables of this \
         member do not match. Restore the member from a snapshot"
    )]
    OutOfOrder {
        /// Index of the last applied entry.
        applied: LogIndex,
        /// Index of the delivered entry.
        got: LogIndex,
    },
}

impl FatalError {
    /// An error for a row with invalid content.
    pub(crate) fn invalid_row(bucket: &'static str, row: &[u8], what: impl Into<String>) -> Self {
        FatalError::InvalidRow { bucket, row: row.escape_ascii().to_string(), what: what.into() }
    }
}

/// A failed read.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// The request was rejected.
    #[error(transparent)]
    Refused(#[from] crate::response::RequestError),
    /// The tables failed.
    #[error(transparent)]
    Fault(#[from] TableFault),
}
