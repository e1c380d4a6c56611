//! Records of the row log: the archived messages of Milvus's message queue.

use serde::{Deserialize, Serialize};

use super::{Plain, Stored};
use crate::ids::{Revision, TimelineId, UnixMillis};

/// See [`RecordBody::RowsCut`](super::RecordBody::RowsCut).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsCut {
    /// The log that it continues, or begins.
    pub log: RowLogStart,
    /// The new messages; absent if there were only time ticks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file: Option<RowFile>,
    /// How far the log is complete with them.
    pub mark: RowMark,
}

/// The beginning of a row log. From there on, the queue was read without a gap.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowLogStart {
    /// When it began, by the writer's clock. Identifies it within its timeline.
    pub began_ms: UnixMillis,
    /// The row log begins at the checkpoints of this revision, so it serves no earlier one.
    pub from: Revision,
    /// The type of the queue in which it began, as in Milvus's `mq.type`.
    pub queue: String,
    /// Whether the messages are those of Milvus's streaming service (2.6).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_streaming: bool,
    /// Set if the queue no longer had all messages since these checkpoints: it lacks some before this time, by Milvus's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks_until_ms: Option<UnixMillis>,
}

/// A file with messages. Its times are by Milvus's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowFile {
    /// The number of its first part; the parts of a log are counted from 0.
    pub first: u64,
    /// The number of its last part.
    pub last: u64,
    /// The time of its oldest message, not counting ticks.
    pub oldest_ms: UnixMillis,
    /// The time of the newest message before it.
    pub before_ms: UnixMillis,
    /// The time of the newest message in or before it.
    pub newest_ms: UnixMillis,
    /// Whether the file's parts are encrypted.
    pub is_encrypted: bool,
    /// The file's first bytes, which count the rows, and can be read without a key.
    pub head: Plain,
    pub stored: Stored,
}

/// How far a row log is complete.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RowMark {
    /// The number of parts so far.
    pub parts: u64,
    /// The time of the newest message, not counting ticks, by Milvus's clock.
    pub newest_ms: UnixMillis,
    /// No further message has this time or an earlier one, by Milvus's clock.
    pub complete_ms: UnixMillis,
    /// The same as a hybrid timestamp, where time ticks prove it. Without its store, only the counter of Milvus's clock
    /// advances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_ts: Option<u64>,
    /// Every write that was acknowledged before this time, by the writer's clock, is among those up to `complete_ms`.
    pub until_ms: UnixMillis,
    /// The source's revision at `until_ms`.
    pub revision: Revision,
    /// No channel checkpoint of that revision or a later one is older.
    pub checkpoint_ms: UnixMillis,
    /// The last revision by then that changed what messages cannot replace: collections, partitions and imports.
    pub needs: Revision,
    /// The physical channels that are read.
    pub channels: Vec<ChannelMark>,
    /// The types of queue beside [`RowLogStart::queue`] from which the log has messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_queues: Vec<String>,
    /// Set while Milvus uses another queue than the writer's configuration names.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switched: Option<Box<SwitchedQueue>>,
    /// Set while the queue lacks rows that Milvus has flushed. `until_ms` then stays before them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unseen: Option<Box<UnseenRows>>,
}

/// See [`RowMark::switched`]. Types are named as in [`RowLogStart::queue`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchedQueue {
    /// The type that Milvus uses.
    pub queue: String,
    /// The type of `milvus.queue`.
    pub configured: String,
}

/// See [`RowMark::unseen`]. Its times are by Milvus's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnseenRows {
    /// The unseen rows' physical channel.
    pub channel: String,
    /// The ID of their segment.
    pub segment: i64,
    /// The number of unseen rows.
    pub count: u64,
    /// None of them is older.
    pub from_ms: UnixMillis,
    /// None of them is newer.
    pub to_ms: UnixMillis,
}

impl RowMark {
    /// Removes what an earlier release leaves out of its checkpoints.
    pub(crate) fn remove_annotations(&mut self) {
        self.complete_ts = None;
        self.switched = None;
        self.unseen = None;
        self.other_queues.clear();
        self.channels.iter_mut().for_each(|channel| channel.queue = None);
    }
}

/// Where reading continues in a physical channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelMark {
    pub name: String,
    /// The log has its messages after this time, by Milvus's clock.
    pub since_ms: UnixMillis,
    /// The ID of the last message that was read; without `time`, of the first one to read.
    pub id: Vec<u8>,
    /// The hybrid timestamp of that message. It shows whether the queue is still the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<u64>,
    /// As [`RowMark::complete_ms`], for this channel.
    pub complete_ms: UnixMillis,
    /// The type of the queue that has `id`, if it is not [`RowLogStart::queue`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
}

/// See [`RecordBody::RowsMerged`](super::RecordBody::RowsMerged).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsMerged {
    /// The log, by [`RowLogStart::began_ms`].
    pub log: UnixMillis,
    /// The merged file; it has exactly the parts of existing files.
    pub file: RowFile,
}

/// See [`RecordBody::RowsStopped`](super::RecordBody::RowsStopped).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowsStopped {
    /// What follows from it.
    pub kind: RowStop,
    /// The cause, as text.
    pub cause: String,
    /// Whether the log ends because Milvus was upgraded to the streaming service, which loses no message.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_upgrade: bool,
    /// Whether the log ends because the archive is damaged, which says nothing about Milvus or its queue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_damage: bool,
}

impl RowsStopped {
    /// For a log that cannot be continued because one of its own files is unusable.
    pub fn by_damage() -> Self {
        Self { is_damage: true, ..Self::new(RowStop::Lost, "a file of the row log is damaged or missing") }
    }

    /// For any other cause but an upgrade.
    pub fn new(kind: RowStop, cause: impl Into<String>) -> Self {
        Self { kind, cause: cause.into(), is_upgrade: false, is_damage: false }
    }
}

/// Why a row log does not grow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowStop {
    /// No queue is configured any more.
    Disabled,
    /// The queue has dropped messages that were not read yet. The log can't be continued.
    Lost,
    /// The queue can't be read now. The log may be continued later.
    #[serde(other)]
    Failing,
}

/// Consecutive files of a row log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowRange {
    pub timeline: TimelineId,
    /// The log, by [`RowLogStart::began_ms`].
    pub log: UnixMillis,
    /// The first part of the first file.
    pub first: u64,
    /// The last part of the last file.
    pub last: u64,
}
