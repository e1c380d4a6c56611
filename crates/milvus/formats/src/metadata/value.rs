//! Decoding of metadata values: protobuf, JSON, text or empty, depending on the key's class.

use prost::Message;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::metadata::key::{Key, WalKey};
use crate::proto;

/// The value that the root coordinator writes for a deleted entry; also used in historical versions.
pub const TOMBSTONE: [u8; 3] = [0xE2, 0x9B, 0xBC];

/// A decoded value, limited to what a backup needs.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Value {
    /// The entry is deleted; Milvus removes the key later.
    Tombstone,
    Database(proto::DatabaseInfo),
    /// A collection; its fields have their own keys.
    Collection(proto::CollectionInfo),
    Partition(proto::PartitionInfo),
    Field(proto::FieldSchema),
    Alias(proto::AliasInfo),
    Segment(Box<proto::SegmentInfo>),
    /// The logs of one field.
    Logs(proto::FieldBinlog),
    /// A position in the message queue.
    Position(proto::MsgPosition),
    /// An index of a collection.
    FieldIndex(proto::FieldIndex),
    /// The build of an index on one segment.
    SegmentIndex(proto::SegmentIndex),
    /// A channel watched by a node.
    ChannelWatch(proto::ChannelWatchInfo),
    ImportJob(proto::ImportJob),
    ImportTask(proto::ImportTask),
    /// A pre-import task, which scans the files before the import.
    PreImportTask(proto::PreImportTask),
    CompactionTask(proto::CompactionTask),
    /// An analysis task before a clustering compaction.
    AnalyzeTask(proto::AnalyzeTask),
    /// A statistics task.
    StatsTask(proto::StatsTask),
    /// Statistics of a clustered partition.
    PartitionStats(proto::PartitionStatsInfo),
    /// A snapshot of a collection (3.0).
    Snapshot(proto::SnapshotInfo),
    /// A file resource, such as an analyzer's dictionary (2.6).
    FileResource(proto::FileResourceInfo),
    /// A loaded collection.
    CollectionLoad(proto::CollectionLoadInfo),
    /// The position at which WAL replay starts after a restart (2.6).
    WalCheckpoint(proto::WalCheckpoint),
    /// A virtual channel of the streaming service (2.6).
    Vchannel(proto::VchannelMeta),
    /// A timestamp allocator: nanoseconds since the Unix epoch.
    Clock(u64),
    /// A value that a backup does not interpret and keeps unchanged.
    Opaque,
}

/// A value that does not match the class of its key.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize)]
#[error("the value of `{key}` ({bytes} bytes) is not a valid {class}: {why}")]
pub struct BadValue {
    /// The key without its prefix.
    pub key: String,
    /// The expected class.
    pub class: &'static str,
    /// Length of the value in bytes.
    pub bytes: usize,
    /// The reason.
    pub why: String,
}

impl Value {
    /// Decodes the value of a key.
    ///
    /// # Errors
    /// [`BadValue`] if the value does not match the key's class: it is corrupt, or from an unsupported release.
    pub fn decode(key: &Key, value: &[u8]) -> Result<Value, BadValue> {
        if value == TOMBSTONE && is_root_coord(key) {
            return Ok(Value::Tombstone);
        }
        let value = match key {
            Key::History(key, _) => return Value::decode(key, value),
            Key::Database(_) => Value::Database(message(key, value)?),
            Key::Collection(..) => Value::Collection(message(key, value)?),
            Key::Partition(..) => Value::Partition(message(key, value)?),
            Key::Field(..) => Value::Field(message(key, value)?),
            Key::Alias(..) => Value::Alias(message(key, value)?),
            Key::Segment(_) => Value::Segment(Box::new(message(key, value)?)),
            Key::Logs(..) => Value::Logs(message(key, value)?),
            Key::ChannelCheckpoint(_) => Value::Position(message(key, value)?),
            Key::FieldIndex(..) => Value::FieldIndex(message(key, value)?),
            Key::SegmentIndex(..) => Value::SegmentIndex(message(key, value)?),
            Key::ChannelWatch(..) => Value::ChannelWatch(message(key, value)?),
            Key::ImportJob(_) => Value::ImportJob(message(key, value)?),
            Key::ImportTask(_) => Value::ImportTask(message(key, value)?),
            Key::PreImportTask(_) => Value::PreImportTask(message(key, value)?),
            Key::CompactionTask(..) => Value::CompactionTask(message(key, value)?),
            Key::AnalyzeTask(_) => Value::AnalyzeTask(message(key, value)?),
            Key::StatsTask(_) => Value::StatsTask(message(key, value)?),
            Key::PartitionStats(..) => Value::PartitionStats(message(key, value)?),
            Key::Snapshot(..) => Value::Snapshot(message(key, value)?),
            Key::FileResource(rest) if rest.starts_with(FILE_RESOURCE) => Value::FileResource(message(key, value)?),
            Key::CollectionLoad(_) => Value::CollectionLoad(message(key, value)?),
            Key::Wal(_, WalKey::Checkpoint) => Value::WalCheckpoint(message(key, value)?),
            Key::Wal(_, WalKey::Vchannel(_)) => Value::Vchannel(message(key, value)?),
            Key::Clock(_) => Value::Clock(clock(key, value)?),
            _ => Value::Opaque,
        };
        Ok(value)
    }
}

/// Decodes a value as a protobuf message.
pub(crate) fn message<M: Message + Default>(key: &Key, value: &[u8]) -> Result<M, BadValue> {
    M::decode(value).map_err(|e| bad(key, value, e.to_string()))
}

fn clock(key: &Key, value: &[u8]) -> Result<u64, BadValue> {
    let bytes: [u8; 8] = value.try_into().map_err(|_| bad(key, value, "expected 8 bytes".into()))?;
    Ok(u64::from_be_bytes(bytes))
}

/// Creates the error for a key's value.
pub(crate) fn bad(key: &Key, value: &[u8], why: String) -> BadValue {
    BadValue { key: key.to_string(), class: key.class(), bytes: value.len(), why }
}

fn is_root_coord(key: &Key) -> bool {
    matches!(
        key,
        Key::History(..)
            | Key::Database(_)
            | Key::Collection(..)
            | Key::Partition(..)
            | Key::Field(..)
            | Key::StructField(..)
            | Key::Function(..)
            | Key::Alias(..)
    )
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SegmentState {
    /// The segment accepts new rows.
    Growing,
    /// The segment accepts no more rows.
    Sealed,
    /// All rows are in object storage.
    Flushed,
    /// The segment is being written to object storage.
    Flushing,
    /// The segment was compacted or dropped; garbage collection deletes its objects.
    Dropped,
    /// The segment is being imported.
    Importing,
    /// Not set, or an unknown number.
    #[default]
    Unknown,
}

impl SegmentState {
    /// The protobuf number of [`SegmentState::Dropped`].
    pub const DROPPED: i32 = 6;

    /// Converts the protobuf number.
    pub fn from_number(number: i32) -> SegmentState {
        match number {
            2 => SegmentState::Growing,
            3 => SegmentState::Sealed,
            4 => SegmentState::Flushed,
            5 => SegmentState::Flushing,
            SegmentState::DROPPED => SegmentState::Dropped,
            7 => SegmentState::Importing,
            _ => SegmentState::Unknown,
        }
    }

    /// Whether the segment is not flushed yet.
    pub(crate) fn is_open(self) -> bool {
        matches!(self, SegmentState::Growing | SegmentState::Sealed)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SegmentLevel {
    /// Written before levels were introduced.
    #[default]
    Legacy,
    /// Only deletes.
    L0,
    /// Rows.
    L1,
    /// Rows, after clustering compaction.
    L2,
}

impl SegmentLevel {
    /// Converts the protobuf number; unknown numbers count as a level with rows.
    pub fn from_number(number: i32) -> SegmentLevel {
        match number {
            0 => SegmentLevel::Legacy,
            1 => SegmentLevel::L0,
            3 => SegmentLevel::L2,
            _ => SegmentLevel::L1,
        }
    }
}

/// Prefix, after `root-coord/`, of the keys that describe a file resource.
pub(crate) const FILE_RESOURCE: &str = "file_resource_info/";

/// Protobuf number of the state "created" of collections, partitions and aliases.
pub(crate) const CREATED: i32 = 0;

/// Protobuf numbers of the states "dropping" and "dropped" of collections and partitions.
pub(crate) const DROPPED_STATES: [i32; 2] = [2, 3];

/// Field number of a segment's state.
pub(crate) const STATE_OF_SEGMENT: u32 = 6;

/// Protobuf number of a complete snapshot. Lower numbers mean pending, higher ones deleting.
pub(crate) const SNAPSHOT_COMMITTED: i32 = 2;

/// Protobuf number of a finished index build.
pub(crate) const INDEX_FINISHED: i32 = 3;
