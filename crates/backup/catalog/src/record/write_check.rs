//! Records on whether Milvus has writes that the archive has.

use serde::{Deserialize, Serialize};

use super::Collection;
use crate::ids::{Revision, TimelineId, UnixMillis};

/// See [`RecordBody::WriteCheck`](super::RecordBody::WriteCheck). It replaces the earlier check of its subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCheck {
    /// Which writes are in question.
    pub subject: CheckedWrites,
    /// What is known.
    pub state: CheckState,
    /// The point in time that has the writes, if it is in this archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub point: Option<NamedPoint>,
    /// The missing writes; of at most [`COLLECTIONS_NAMED_MAX`](crate::limits::COLLECTIONS_NAMED_MAX) collections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingWrites>,
}

/// Writes that only Milvus's queue had.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum CheckedWrites {
    /// The writes that a restore has put there.
    Replay {
        /// The revision at which the restored store began. It identifies the receipt.
        first_revision: Revision,
        /// Whether the restore was from this archive, and no earlier timeline has followed its result.
        is_new: bool,
    },
    /// The writes of a row log that the queue does not continue.
    EndedLog {
        /// The log, by [`RowLogStart::began_ms`](super::RowLogStart::began_ms).
        log: UnixMillis,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CheckState {
    /// There is no evidence yet. This cannot be acknowledged.
    Waiting,
    /// The evidence is gone.
    Unknown,
    /// Writes are missing.
    Missing,
    /// The check has ended without a finding.
    Closed,
}

/// A point in time, as a command names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPoint {
    pub timeline: TimelineId,
    /// The revision of its keys.
    pub revision: Revision,
    /// The value of `--at`.
    pub at: String,
}

/// Writes to one collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingWrites {
    pub collection: Collection,
    /// Inserted rows.
    pub inserts: u64,
    /// Deleted primary keys.
    pub deletes: u64,
    /// The time of the first, by Milvus's clock, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_ms: Option<UnixMillis>,
}

impl WriteCheck {
    /// A check that waits for evidence.
    pub fn begin(subject: CheckedWrites, point: Option<NamedPoint>) -> Self {
        Self { subject, state: CheckState::Waiting, point, missing: Vec::new() }
    }

    /// Whether the check is about the writes of a restore.
    pub fn is_of_restore(&self) -> bool {
        matches!(self.subject, CheckedWrites::Replay { .. })
    }
}

impl MissingWrites {
    /// Adds writes to the entry of their collection. Add the oldest first.
    pub fn add_to(self, all: &mut Vec<Self>) {
        match all.iter_mut().find(|known| known.collection == self.collection) {
            Some(known) => {
                known.inserts = known.inserts.saturating_add(self.inserts);
                known.deletes = known.deletes.saturating_add(self.deletes);
            }
            None => all.push(self),
        }
    }
}
