//! The record that moves old entries of the catalog state into a history file.

use serde::{Deserialize, Serialize};

use super::{RecordBody, Stored};
use crate::catalog::TailPiece;
use crate::ids::{TimelineId, UnixMillis};
use crate::rows::RowLogFile;

/// See [`RecordBody::HistoryClosed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryClosed {
    /// The timeline of the entries.
    pub timeline: TimelineId,
    /// The number of entries.
    pub entries: usize,
    /// The stored size of the files that they describe.
    pub stored_bytes: u64,
    /// What stands for them in checkpoints.
    pub summary: HistorySummary,
}

/// Consecutive entries, described as if their files were merged. Its stored file is the history file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HistorySummary {
    /// Change-log segments.
    Tail(TailPiece),
    /// Files of a row log.
    Rows {
        /// The log, by [`RowLogStart::began_ms`](super::RowLogStart::began_ms).
        log: UnixMillis,
        /// The summary.
        file: RowLogFile,
    },
}

impl HistoryClosed {
    pub fn file(&self) -> &Stored {
        match &self.summary {
            HistorySummary::Tail(piece) => &piece.segment.stored,
            HistorySummary::Rows { file, .. } => &file.file.stored,
        }
    }
}

impl RecordBody {
    /// Whether the record may concern entries of history files, as far as that can be told without the catalog.
    pub(crate) fn may_change_history(&self) -> bool {
        match self {
            Self::Expired(expired) => !expired.tails.is_empty() || !expired.rows.is_empty(),
            Self::Verified(verified) => !verified.damaged.is_empty(),
            _ => false,
        }
    }
}
