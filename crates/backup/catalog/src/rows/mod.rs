//! The row log: the messages of Milvus's queue, with which a restore has every insert and delete up to a chosen time.
//!
//! ```text
//! messages    ──────[ part 7 ][ part 8 ][ part 9 ][ part 10 ]──────▶
//! a restore             ▲ oldest checkpoint of its revision   ▲ chosen time
//! ```
//! A timeline has several logs if the queue could not be read without a gap. Each begins at the checkpoints of a
//! revision, and serves that revision and later ones.

mod copied;
mod fold;
mod merge;
mod reach;
mod verdict;

use serde::{Deserialize, Serialize};

pub use self::merge::RowMerge;
pub use self::reach::RowReach;
pub use self::verdict::{RowGap, RowProtection, RowSpan, RowVerdict};
use crate::ids::{LivedMillis, Revision, Seq, UnixMillis};
use crate::record::{RowFile, RowLogStart, RowMark, RowStop, RowsStopped};

/// The causes with which releases up to 0.3.0 have ended a row log because the archive was damaged.
const DAMAGE_IN_OLD_RECORDS: [&str; 2] = [
    "a file of the row log is damaged or missing",
    "the catalog was rebuilt, and has the row log only up to its last checkpoint",
];

/// The row logs of a timeline.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RowLogs {
    /// The logs, oldest first.
    pub logs: Vec<RowLog>,
    /// Why the queue is not being read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stopped: Option<RowsStopped>,
}

/// Messages that were read without a gap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowLog {
    /// The row log's beginning.
    pub start: RowLogStart,
    /// The row log's files, in order. Retention leaves gaps between them.
    pub files: Vec<RowLogFile>,
    /// How far it is complete.
    pub mark: RowMark,
    /// The periods for which each channel was read.
    pub channels: Vec<ChannelPeriod>,
    /// Why it can't be continued.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<String>,
    /// Whether an upgrade of Milvus has ended the row log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_upgraded: bool,
    /// Whether damage of the archive has ended the row log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_damaged: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowLogFile {
    /// The record of its first part.
    pub seq: Seq,
    /// The content of its record.
    pub file: RowFile,
    /// The archive's age at its last part.
    pub lived: LivedMillis,
    /// The [`RowMark::revision`] of its first part.
    pub revision: Revision,
    /// The [`RowMark::checkpoint_ms`] of its first part.
    pub checkpoint_ms: UnixMillis,
    /// The last [`RowMark::complete_ms`] before the next file.
    pub complete_ms: UnixMillis,
}

/// A period whose messages in one physical channel were read, by Milvus's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelPeriod {
    pub name: String,
    /// The period's beginning.
    pub since_ms: UnixMillis,
    /// The period's end: no collection used the channel any more.
    pub until_ms: Option<UnixMillis>,
}

impl RowLogs {
    /// Whether no queue was ever configured.
    pub fn is_empty(&self) -> bool {
        self.logs.is_empty() && self.stopped.is_none()
    }

    /// Whether the last writer was set up to read a queue.
    pub fn is_enabled(&self) -> bool {
        !self.is_empty() && self.stopped.as_ref().is_none_or(|stopped| stopped.kind != RowStop::Disabled)
    }

    /// The log that a writer can continue.
    pub fn open_log(&self) -> Option<&RowLog> {
        self.logs.last().filter(|log| log.lost.is_none())
    }

    /// The files of all logs.
    pub fn files(&self) -> impl Iterator<Item = &RowLogFile> {
        self.logs.iter().flat_map(|log| &log.files)
    }

    /// The stored size of the files in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.files().map(|one| one.file.stored.len).fold(0, u64::saturating_add)
    }
}

impl RowLog {
    /// Whether the log has ended because the archive was damaged. That says nothing about Milvus or its queue.
    pub(crate) fn has_ended_by_damage(&self) -> bool {
        self.is_damaged || self.lost.as_deref().is_some_and(|cause| DAMAGE_IN_OLD_RECORDS.contains(&cause))
    }

    /// The types of queue from which it has messages, beginning with the first.
    pub fn queues(&self) -> impl Iterator<Item = &str> {
        [&self.start.queue].into_iter().chain(&self.mark.other_queues).map(String::as_str)
    }

    /// The time before which it lacks messages, if it began after a gap, and a checkpoint is older than that.
    pub fn gap_after(&self, checkpoint_ms: UnixMillis) -> Option<UnixMillis> {
        self.start.lacks_until_ms.filter(|until_ms| checkpoint_ms < *until_ms)
    }

    /// Whether the log follows a channel from a checkpoint on.
    pub fn has_channel(&self, name: &str, checkpoint_ms: UnixMillis) -> bool {
        let checkpoint_ms = self.gap_after(checkpoint_ms).unwrap_or(checkpoint_ms);
        let periods = self.channels.iter().filter(|period| period.name == name && period.since_ms <= checkpoint_ms);
        periods.into_iter().any(|period| period.until_ms.is_none_or(|until| checkpoint_ms <= until))
    }
}
