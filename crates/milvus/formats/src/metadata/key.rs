//! Parsing and printing of all etcd keys that Milvus 2.2 to 3.0 writes.
//!
//! ```text
//! by-dev / meta / datacoord-meta / binlog / 47061 / 47062 / 47063 / 101
//!  root     part   component        class   collection, partition, segment, field
//! ```
//!
//! Printing a parsed key gives the same bytes. A key that cannot be parsed exactly is an [`UnknownKey`].

mod parse;

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::ids::{BuildId, CollectionId, DatabaseId, FieldId, HybridTs, IndexId, PartitionId, SegmentPath, TaskId};
use crate::metadata::roots::{Part, Roots};

/// A parsed key of a Milvus deployment.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// `root-coord/database/db-info/…`: a database.
    Database(DatabaseId),
    /// `root-coord/database/collection-info/…`; without a database ID, `root-coord/collection/…` of Milvus 2.2.
    Collection(Option<DatabaseId>, CollectionId),
    /// `root-coord/partitions/…`
    Partition(CollectionId, PartitionId),
    /// `root-coord/fields/…`: a field of a schema.
    Field(CollectionId, FieldId),
    /// `root-coord/struct-array-fields/…`
    StructField(CollectionId, FieldId),
    /// `root-coord/functions/…`
    Function(CollectionId, i64),
    /// An alias of a collection.
    Alias(AliasPlace, String),
    /// `root-coord/credential/users/…`; value: JSON with the password hash.
    User(String),
    /// `root-coord/credential/roles/…`; value: empty.
    Role(String),
    /// `root-coord/credential/user-role-mapping/…`: user and role; value: empty.
    UserRole(String, String),
    /// `root-coord/credential/grantee-privileges/…`: role, object type and object name; value: an ID.
    Grantee(String, String, String),
    /// `root-coord/credential/grantee-id/…`: that ID and a privilege; value: the grantor.
    GranteeId(String, String),
    /// `root-coord/privilege-group/…` (2.5)
    PrivilegeGroup(String),
    /// `root-coord/file_resource…` (2.6): the part after `root-coord/`.
    FileResource(String),
    /// `snapshots/…_ts…`: a historical value of a root coordinator key.
    History(Box<Key>, HybridTs),

    /// `datacoord-meta/s/…`: a segment, without its logs.
    Segment(SegmentPath),
    /// `datacoord-meta/binlog/…` and similar: the log files of one field of a segment.
    Logs(LogKind, SegmentPath, FieldId),
    /// `datacoord-meta/channel-cp/…`: the position up to which a channel is in object storage.
    ChannelCheckpoint(String),
    /// `datacoord-meta/channel-removal/…`: whether a channel is to be removed.
    ChannelRemoval(String),
    /// `datacoord-meta/import-job/…` (2.4)
    ImportJob(TaskId),
    /// `datacoord-meta/import-task/…` (2.4)
    ImportTask(TaskId),
    /// `datacoord-meta/preimport-task/…` (2.4)
    PreImportTask(TaskId),
    /// `datacoord-meta/import-task-v3/…` and similar (3.0.7): the tasks of Import V3.
    ImportWork(ImportWork, TaskId),
    /// `importtask/…` (2.3)
    OldImportTask(TaskId),
    /// `datacoord-meta/compaction-task/…` (2.4): type, trigger ID and plan ID.
    CompactionTask(String, TaskId, TaskId),
    /// `datacoord-meta/analyze-task/…` (2.4)
    AnalyzeTask(TaskId),
    /// `datacoord-meta/stats-task/…` (2.5)
    StatsTask(TaskId),
    /// `datacoord-meta/partition-stats/…` (2.4): collection, partition, channel and version.
    PartitionStats(CollectionId, PartitionId, String, i64),
    /// `datacoord-meta/current-partition-stats-version/…` (2.4)
    CurrentPartitionStats(CollectionId, PartitionId, String),
    /// `datacoord-meta/snapshot/…` (3.0): a snapshot of a collection, by ID.
    Snapshot(CollectionId, i64),
    /// `datacoord-meta/copy-segment-job/…` and similar (3.0): jobs for snapshots and external collections.
    SnapshotWork(SnapshotWork, TaskId),
    /// `datacoord-meta/export-snapshot-task/…` (3.0.8): the job that exports a snapshot, and one of its tasks.
    ExportTask(TaskId, TaskId),
    /// `datacoord-meta/file_resource…` (3.0): the part after `datacoord-meta/`. No release writes it yet.
    OtherFileResource(String),
    /// `datacoord-meta/global-segment-expire`
    SegmentExpire,
    /// `idTimestamp` (2.5): the data coordinator's allocator of IDs.
    DataCoordIds,
    /// `field-index/…`: an index of a collection.
    FieldIndex(CollectionId, IndexId),
    /// `segment-index/…`: the build of an index on one segment.
    SegmentIndex(SegmentPath, BuildId),
    /// `channelwatch/…` (up to 2.5): node and channel.
    ChannelWatch(i64, String),

    /// `querycoord-collection-loadinfo/…`: a loaded collection.
    CollectionLoad(CollectionId),
    /// `querycoord-partition-loadinfo/…`
    PartitionLoad(CollectionId, PartitionId),
    /// `querycoord-replica/…`
    Replica(CollectionId, i64),
    /// `queryCoord-ResourceGroup/…`
    ResourceGroup(String),
    /// `queryCoord-Collection-Target/…`: the segments to load, which Milvus recomputes.
    LoadTarget(CollectionId),
    /// `queryCoord-collectionMeta/…` (up to 2.1)
    OldCollectionLoad(CollectionId),
    /// `queryCoord-ReplicaMeta/…` (up to 2.1)
    OldReplica(i64),

    /// `session/id`: the counter for server IDs, not a session.
    SessionCounter,
    /// `session/version` (2.6.8): the last started release, as text. It remains after Milvus stops.
    Release,
    /// `session/…`: a running process.
    Session(String),

    /// `streamingcoord-meta/pchannel/…` (2.6)
    Pchannel(String),
    /// `streamingcoord-meta/broadcast-task/…` (2.6): a schema change in progress.
    BroadcastTask(String),
    /// `streamingcoord-meta/version…` and `cchannel…` (2.6): the part after `streamingcoord-meta/`.
    StreamingCoord(String),
    /// Like `StreamingCoord`, for `replicate-configuration` and `replicating-pchannel/…`: replication to or from another
    /// cluster.
    Replication(String),
    /// `streamingnode-meta/wal/…` (2.6): WAL metadata of a physical channel.
    Wal(String, WalKey),

    /// `kv/…/timestamp`: a timestamp or ID allocator; 8 bytes, big endian, in nanoseconds.
    Clock(String),
    /// Any other key of `kv/`. None of them references objects; a restore keeps them.
    OtherKv(String),
    /// `config/…`: a setting changed at runtime.
    Config(String),
    /// A key of Woodpecker, the message queue based on etcd and object storage (2.6).
    Woodpecker(String),
}

/// Kinds of log files of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogKind {
    /// Inserted rows.
    Insert,
    /// Deleted rows.
    Delta,
    /// Bloom filters and bounds of the primary key.
    Stats,
    /// BM25 term statistics for full-text search (2.5).
    Bm25,
}

impl LogKind {
    pub const ALL: [LogKind; 4] = [LogKind::Insert, LogKind::Delta, LogKind::Stats, LogKind::Bm25];

    /// The name used in keys.
    pub fn in_keys(self) -> &'static str {
        match self {
            LogKind::Insert => "binlog",
            LogKind::Delta => "deltalog",
            LogKind::Stats => "statslog",
            LogKind::Bm25 => "bm25log",
        }
    }

    /// The folder in object storage.
    pub fn in_paths(self) -> &'static str {
        match self {
            LogKind::Insert => "insert_log",
            LogKind::Delta => "delta_log",
            LogKind::Stats => "stats_log",
            LogKind::Bm25 => "bm25_stats",
        }
    }
}

/// Key prefixes for aliases in different releases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum AliasPlace {
    /// `root-coord/database/aliases/<database>/`
    Database(DatabaseId),
    /// `root-coord/aliases/`
    Aliases,
    /// `root-coord/collection-alias/`
    CollectionAlias,
}

/// The kinds of tasks of Import V3, in the order in which a job has them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ImportWork {
    /// Counts the rows of the source files.
    Count,
    /// Sorts the rows into temporary files for each shard.
    Reshard,
    /// Writes one segment from such files.
    Segment,
}

impl ImportWork {
    const ALL: [ImportWork; 3] = [ImportWork::Count, ImportWork::Reshard, ImportWork::Segment];

    fn in_keys(self) -> &'static str {
        match self {
            ImportWork::Count => "preimport-v3-task",
            ImportWork::Reshard => "reshard-task",
            ImportWork::Segment => "import-task-v3",
        }
    }
}

/// Data coordinator jobs that are not continued after a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SnapshotWork {
    /// Copies segments from a snapshot.
    CopyJob,
    /// A task of such a job.
    CopyTask,
    /// Exports a snapshot to another location.
    ExportJob,
    /// Compares an external collection with its source.
    RefreshJob,
    /// A task of such a job.
    RefreshTask,
}

impl SnapshotWork {
    const ALL: [SnapshotWork; 5] = [
        SnapshotWork::CopyJob,
        SnapshotWork::CopyTask,
        SnapshotWork::ExportJob,
        SnapshotWork::RefreshJob,
        SnapshotWork::RefreshTask,
    ];

    fn in_keys(self) -> &'static str {
        match self {
            SnapshotWork::CopyJob => "copy-segment-job",
            SnapshotWork::CopyTask => "copy-segment-task",
            SnapshotWork::ExportJob => "export-snapshot-job",
            SnapshotWork::RefreshJob => "external-collection-refresh-job",
            SnapshotWork::RefreshTask => "external-collection-refresh-task",
        }
    }
}

/// Keys below `streamingnode-meta/wal/<physical channel>/`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WalKey {
    /// `consume-checkpoint`: the position at which replay starts after a restart.
    Checkpoint,
    /// `vchannel/…`
    Vchannel(String),
    /// A key whose value is not read: `salvage-checkpoint…`, `segment-assign/…` for a growing segment, or
    /// `vchannel/…/schema/…` for a schema version.
    Other(String),
}

/// A key that matches no known class.
#[derive(Clone, Debug, Error, PartialEq, Eq, Serialize)]
#[error("unknown key `{key}`: {why}")]
pub struct UnknownKey {
    /// The key as text; invalid UTF-8 is replaced.
    pub key: String,
    /// The reason.
    pub why: &'static str,
}

impl Key {
    /// Parses a key of the deployment at `roots`.
    ///
    /// # Errors
    /// [`UnknownKey`] if the key is not below these roots or matches no known class.
    pub fn parse(roots: &Roots, key: &[u8]) -> Result<Key, UnknownKey> {
        let unknown = |why| UnknownKey { key: String::from_utf8_lossy(key).into_owned(), why };
        let text = std::str::from_utf8(key).map_err(|_| unknown("not UTF-8 text"))?;
        let (part, rest) = roots.split(text).ok_or_else(|| unknown("not in a known folder of this Milvus"))?;
        let read = match part {
            Part::Meta => parse::meta(rest),
            Part::Kv => Some(parse::kv(rest)),
            Part::Config => Some(Key::Config(rest.to_owned())),
            Part::Woodpecker => Some(Key::Woodpecker(rest.to_owned())),
        };
        read.ok_or_else(|| unknown("not a key class of Milvus 2.2 to 3.0"))
    }

    /// The key as stored in etcd for the deployment at `roots`.
    pub fn print(&self, roots: &Roots) -> String {
        let part = match self {
            Key::Clock(_) | Key::OtherKv(_) => Part::Kv,
            Key::Config(_) => Part::Config,
            Key::Woodpecker(_) => Part::Woodpecker,
            _ => Part::Meta,
        };
        let prefix = roots.prefix(part);
        if prefix.is_empty() { self.to_string() } else { format!("{prefix}/{self}") }
    }

    /// A short name of the key's class.
    pub fn class(&self) -> &'static str {
        match self {
            Key::Database(_) => "database",
            Key::Collection(..) => "collection",
            Key::Partition(..) => "partition",
            Key::Field(..) => "field",
            Key::StructField(..) => "struct field",
            Key::Function(..) => "function",
            Key::Alias(..) => "alias",
            Key::User(_) => "user",
            Key::Role(_) => "role",
            Key::UserRole(..) => "role of a user",
            Key::Grantee(..) => "grant",
            Key::GranteeId(..) => "privilege of a grant",
            Key::PrivilegeGroup(_) => "privilege group",
            Key::FileResource(_) | Key::OtherFileResource(_) => "file resource",
            Key::History(..) => "history",
            Key::Segment(_) => "segment",
            Key::Logs(LogKind::Insert, ..) => "insert logs",
            Key::Logs(LogKind::Delta, ..) => "delta logs",
            Key::Logs(LogKind::Stats, ..) => "statistics logs",
            Key::Logs(LogKind::Bm25, ..) => "bm25 logs",
            Key::ChannelCheckpoint(_) => "channel checkpoint",
            Key::ChannelRemoval(_) => "channel removal",
            Key::ImportJob(_) => "import job",
            Key::ImportTask(_) | Key::ImportWork(..) | Key::OldImportTask(_) => "import task",
            Key::PreImportTask(_) => "pre-import task",
            Key::CompactionTask(..) => "compaction task",
            Key::AnalyzeTask(_) => "analyze task",
            Key::StatsTask(_) => "statistics task",
            Key::PartitionStats(..) | Key::CurrentPartitionStats(..) => "partition statistics",
            Key::Snapshot(..) => "snapshot",
            Key::SnapshotWork(..) | Key::ExportTask(..) => "work on a snapshot",
            Key::SegmentExpire => "segment expiry",
            Key::FieldIndex(..) => "index",
            Key::SegmentIndex(..) => "index of a segment",
            Key::ChannelWatch(..) => "channel watch",
            Key::CollectionLoad(_) | Key::PartitionLoad(..) | Key::OldCollectionLoad(_) => "load state",
            Key::Replica(..) | Key::OldReplica(_) => "replica",
            Key::ResourceGroup(_) => "resource group",
            Key::LoadTarget(_) => "load target",
            Key::SessionCounter => "session counter",
            Key::Release => "release",
            Key::Session(_) => "session",
            Key::Pchannel(_) => "physical channel",
            Key::BroadcastTask(_) => "broadcast task",
            Key::StreamingCoord(_) | Key::Replication(_) => "streaming coordinator",
            Key::Wal(..) => "streaming log",
            Key::Clock(_) | Key::DataCoordIds => "clock",
            Key::OtherKv(_) => "other of kv",
            Key::Config(_) => "setting",
            Key::Woodpecker(_) => "woodpecker",
        }
    }
}

/// Formats the key without the prefix of its part.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Database(d) => write!(f, "root-coord/database/db-info/{d}"),
            Key::Collection(Some(d), c) => write!(f, "root-coord/database/collection-info/{d}/{c}"),
            Key::Collection(None, c) => write!(f, "root-coord/collection/{c}"),
            Key::Partition(c, p) => write!(f, "root-coord/partitions/{c}/{p}"),
            Key::Field(c, id) => write!(f, "root-coord/fields/{c}/{id}"),
            Key::StructField(c, id) => write!(f, "root-coord/struct-array-fields/{c}/{id}"),
            Key::Function(c, id) => write!(f, "root-coord/functions/{c}/{id}"),
            Key::Alias(AliasPlace::Database(d), name) => write!(f, "root-coord/database/aliases/{d}/{name}"),
            Key::Alias(AliasPlace::Aliases, name) => write!(f, "root-coord/aliases/{name}"),
            Key::Alias(AliasPlace::CollectionAlias, name) => write!(f, "root-coord/collection-alias/{name}"),
            Key::User(user) => write!(f, "root-coord/credential/users/{user}"),
            Key::Role(role) => write!(f, "root-coord/credential/roles/{role}"),
            Key::UserRole(user, role) => write!(f, "root-coord/credential/user-role-mapping/{user}/{role}"),
            Key::Grantee(role, object, name) => {
                write!(f, "root-coord/credential/grantee-privileges/{role}/{object}/{name}")
            }
            Key::GranteeId(id, privilege) => write!(f, "root-coord/credential/grantee-id/{id}/{privilege}"),
            Key::PrivilegeGroup(name) => write!(f, "root-coord/privilege-group/{name}"),
            Key::FileResource(rest) => write!(f, "root-coord/{rest}"),
            Key::History(key, at) => write!(f, "snapshots/{key}_ts{}", at.0),
            Key::Segment(s) => write!(f, "datacoord-meta/s/{s}"),
            Key::Logs(kind, s, field) => write!(f, "datacoord-meta/{}/{s}/{field}", kind.in_keys()),
            Key::ChannelCheckpoint(channel) => write!(f, "datacoord-meta/channel-cp/{channel}"),
            Key::ChannelRemoval(channel) => write!(f, "datacoord-meta/channel-removal/{channel}"),
            Key::ImportJob(id) => write!(f, "datacoord-meta/import-job/{id}"),
            Key::ImportTask(id) => write!(f, "datacoord-meta/import-task/{id}"),
            Key::PreImportTask(id) => write!(f, "datacoord-meta/preimport-task/{id}"),
            Key::ImportWork(work, id) => write!(f, "datacoord-meta/{}/{id}", work.in_keys()),
            Key::OldImportTask(id) => write!(f, "importtask/{id}"),
            Key::CompactionTask(kind, trigger, plan) => {
                write!(f, "datacoord-meta/compaction-task/{kind}/{trigger}/{plan}")
            }
            Key::AnalyzeTask(id) => write!(f, "datacoord-meta/analyze-task/{id}"),
            Key::StatsTask(id) => write!(f, "datacoord-meta/stats-task/{id}"),
            Key::PartitionStats(c, p, channel, version) => {
                write!(f, "datacoord-meta/partition-stats/{c}/{p}/{channel}/{version}")
            }
            Key::CurrentPartitionStats(c, p, channel) => {
                write!(f, "datacoord-meta/current-partition-stats-version/{c}/{p}/{channel}")
            }
            Key::Snapshot(c, id) => write!(f, "datacoord-meta/snapshot/{c}/{id}"),
            Key::SnapshotWork(work, id) => write!(f, "datacoord-meta/{}/{id}", work.in_keys()),
            Key::ExportTask(job, id) => write!(f, "datacoord-meta/export-snapshot-task/{job}/{id}"),
            Key::OtherFileResource(rest) => write!(f, "datacoord-meta/{rest}"),
            Key::SegmentExpire => f.write_str("datacoord-meta/global-segment-expire"),
            Key::DataCoordIds => f.write_str("idTimestamp"),
            Key::FieldIndex(c, index) => write!(f, "field-index/{c}/{index}"),
            Key::SegmentIndex(s, build) => write!(f, "segment-index/{s}/{build}"),
            Key::ChannelWatch(node, channel) => write!(f, "channelwatch/{node}/{channel}"),
            Key::CollectionLoad(c) => write!(f, "querycoord-collection-loadinfo/{c}"),
            Key::PartitionLoad(c, p) => write!(f, "querycoord-partition-loadinfo/{c}/{p}"),
            Key::Replica(c, replica) => write!(f, "querycoord-replica/{c}/{replica}"),
            Key::ResourceGroup(name) => write!(f, "queryCoord-ResourceGroup/{name}"),
            Key::LoadTarget(c) => write!(f, "queryCoord-Collection-Target/{c}"),
            Key::OldCollectionLoad(c) => write!(f, "queryCoord-collectionMeta/{c}"),
            Key::OldReplica(replica) => write!(f, "queryCoord-ReplicaMeta/{replica}"),
            Key::SessionCounter => f.write_str("session/id"),
            Key::Release => f.write_str("session/version"),
            Key::Session(role) => write!(f, "session/{role}"),
            Key::Pchannel(name) => write!(f, "streamingcoord-meta/pchannel/{name}"),
            Key::BroadcastTask(id) => write!(f, "streamingcoord-meta/broadcast-task/{id}"),
            Key::StreamingCoord(rest) | Key::Replication(rest) => write!(f, "streamingcoord-meta/{rest}"),
            Key::Wal(channel, of) => write!(f, "streamingnode-meta/wal/{channel}/{of}"),
            Key::Clock(rest) | Key::OtherKv(rest) | Key::Config(rest) | Key::Woodpecker(rest) => f.write_str(rest),
        }
    }
}

impl fmt::Display for WalKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WalKey::Checkpoint => f.write_str("consume-checkpoint"),
            WalKey::Vchannel(channel) => write!(f, "vchannel/{channel}"),
            WalKey::Other(rest) => f.write_str(rest),
        }
    }
}
