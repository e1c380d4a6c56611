//! Restores the writes that Milvus had not flushed, by rebuilding its message queue from the row log.
//!
//! ```text
//! archived   keys + point in time ─▶ the files of the row log, and the messages that the keys lack
//! reader     files ─▶ messages
//! requests   messages ─▶ the requests that took effect
//! old_queue  what the queue that Milvus had has now, and the writes that only it has
//! choice     whether that queue is kept or replaced; `kept` repairs the keys for a kept one
//! plan       the target queue, and the keys that must change for Milvus to replay it
//! woodpecker the IDs and the form of new logs in the bucket
//! step_back  whether `latest` is a slightly earlier revision, which the row log has reached
//! rebuild    files ─▶ queue, read back
//! ```

mod archived;
mod choice;
mod files;
mod kept;
mod old_queue;
mod plan;
mod reader;
mod rebuild;
mod replay_keys;
mod requests;
mod rescue;
mod step_back;
mod woodpecker;

use std::fmt;
use std::path::PathBuf;

use eyrie_archive::wording::plural;
use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::wal::Replayed;
use eyrie_milvus_queues::QueueConfig;
use eyrie_text::{byte_size, printable};
use serde::Serialize;

pub(crate) use self::archived::{ArchivedRows, RowSource, list_left_out};
pub(super) use self::choice::QueueAction;
pub(crate) use self::files::LogFile;
pub use self::old_queue::OldQueue;
pub(super) use self::old_queue::{QueueSurvey, Surveyor};
pub(super) use self::plan::{PreparedRows, RowPlanner, warn_of_hidden_deletes};
pub(crate) use self::reader::LogReader;
pub use self::replay_keys::ReplayKeys;
use self::requests::Requests;
pub(crate) use self::requests::decode_all;
pub(crate) use self::step_back::step_back;
use crate::limits::NAMES_SHOWN_MAX;

/// The message queue that a restore rebuilds.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum QueueTarget {
    /// None: Milvus starts on an empty one.
    #[default]
    Empty,
    /// Not specified: an error if the archive has messages, so that they are not forgotten.
    Unspecified,
    /// The queue of the configuration. It must be empty.
    Configured(QueueConfig),
    /// A queue that the user has named. It may have these messages already.
    Named(QueueConfig),
    /// One in a new folder: Woodpecker for its own messages, else a rocksmq.
    Private(PathBuf),
    /// Like `Private`, for a Milvus that runs on the target bucket, which then has Woodpecker's logs.
    Opened(PathBuf),
}

/// What the user wants done with the queue that Milvus had.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OldQueueUse {
    /// Nothing: the restore is for another Milvus.
    #[default]
    Untouched,
    /// Whatever loses least.
    Automatic,
    /// Milvus replays it.
    Keep,
    /// The queue makes room for a new one, and is not deleted.
    MoveAside,
    /// The caller deletes its topics between the plan and the restore.
    Delete,
}

impl QueueTarget {
    /// Whether the queue is new, and known to no Milvus.
    pub(super) fn is_private(&self) -> bool {
        matches!(self, Self::Private(_) | Self::Opened(_))
    }
}

/// The messages that a restore gives Milvus to replay.
#[derive(Debug, Clone, Serialize)]
pub struct RowsPlan {
    /// The address of the queue.
    pub queue: String,
    #[serde(skip)]
    pub kind: QueueKind,
    /// Whether the queue is a Woodpecker that has run as a service.
    #[serde(skip)]
    pub is_service: bool,
    /// The `woodpecker.meta.prefix` that Milvus needs if these messages go to Woodpecker; `None` if any will do.
    #[serde(skip)]
    pub woodpecker_prefix: Option<String>,
    /// Milvus will have the inserts and deletes up to this time.
    #[serde(rename = "complete_until_ms")]
    pub until_ms: UnixMillis,
    /// The time of `until_ms`, if Milvus will have no later writes. `None` if its clock may have stopped before its last write.
    #[serde(rename = "until_ms")]
    pub end_ms: Option<UnixMillis>,
    /// The time of the last message, by Milvus's clock.
    #[serde(skip)]
    pub cut: HybridTs,
    /// Files of the row log that are read.
    pub files: u64,
    pub bytes: u64,
    /// The collections that get messages.
    pub collections: Vec<ReplayedCollection>,
    /// Whether the queue's present content is renamed first.
    pub moves_aside: bool,
    /// If the old queue was read: the time up to which changes of collections are known.
    #[serde(skip)]
    pub keys_until_ms: Option<UnixMillis>,
    /// The old queue, if writes that only it has are among them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rescued_from: Option<String>,
}

/// The messages of one collection.
#[derive(Debug, Clone, Serialize)]
pub struct ReplayedCollection {
    /// The collection's ID in Milvus.
    #[serde(skip)]
    pub id: CollectionId,
    /// The collection's name.
    pub collection: String,
    /// What they do.
    #[serde(flatten)]
    pub rows: Replayed,
}

impl RowsPlan {
    /// Whether Milvus may get writes that it has acknowledged after [`Self::until_ms`].
    pub fn is_end_open(&self) -> bool {
        self.end_ms.is_none()
    }

    /// What follows [`Self::until_ms`] in a sentence.
    pub(crate) fn qualify_end(&self) -> &'static str {
        if self.is_end_open() { " or later" } else { "" }
    }
}

/// Formats as indented lines.
impl fmt::Display for RowsPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { queue, until_ms, bytes, collections, .. } = self;
        let until = format!("{until_ms}{}", self.qualify_end());
        writeln!(f, "  message queue {queue}: the unflushed writes up to {until} ({} read)", byte_size(*bytes))?;
        if let Some(old) = &self.rescued_from {
            writeln!(f, "    plus the writes that are not in the archive, from {old}")?;
        }
        if self.moves_aside {
            writeln!(f, "    the queue's current folders are renamed to *.before-restore-*")?;
        }
        for ReplayedCollection { collection, rows, .. } in collections.iter().take(NAMES_SHOWN_MAX) {
            let inserts = plural(rows.inserts, "insert");
            let deletes = plural(rows.deletes, "delete");
            writeln!(f, "    {}: {inserts}, {deletes}", printable(collection))?;
        }
        match collections.len().saturating_sub(NAMES_SHOWN_MAX) {
            0 => Ok(()),
            more => writeln!(f, "    and {}", plural(more as u64, "more collection")),
        }
    }
}
