//! What the user must know before using the result of a restore.

use eyrie_catalog::catalog::Outage;
use eyrie_catalog::record::{SegmentFault, WriteCheck};
use eyrie_catalog::rows::RowGap;
use eyrie_catalog::{Revision, SourceLoss, SourcePath, TimelineId, UnixMillis, Verdict};
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::snapshot_jobs::UnfinishedRestore;
use eyrie_milvus_formats::{Catalog, Doubt, Doubts};
use eyrie_milvus_queues::{Preparation, QueueConfig};

use super::{ChangeWarning, Consequence, PartialRestore};
use crate::Error;
use crate::point::RequestedPoint;

/// A warning of a plan or a report.
#[derive(Debug, Clone)]
pub enum Warning {
    /// The store has lost everything, so the default is the point before that.
    WentBeforeLoss,
    /// Most collections were dropped before the point in time.
    FollowsCleanUp(SourceLoss),
    /// The user has chosen a point after a large loss. The one before it may be incomplete.
    FollowsLoss { loss: SourceLoss, is_partial: bool },
    /// Milvus had stored this segment wrongly by then.
    FollowsSegmentFault(SegmentFault),
    /// The timeline may be missing the replayed writes of its restore, or writes that its queue has lost.
    FollowsMissingWrites(WriteCheck),
    /// The requested time is within an outage of the backup.
    InOutage { timeline: TimelineId, outage: Outage },
    /// `latest` is an earlier revision, because the newest one is incomplete.
    NotNewest { chosen: Revision, newest: Revision, verdict: Box<Verdict>, partial: Option<PartialRestore> },
    /// Records of the catalog are damaged. Without an example, the notes name them.
    CatalogDamaged { example: Option<String> },
    /// The last copy to this replica has no last record, so its points are not used.
    CopyUnfinished,
    /// The archive has damaged files, and others were used. Each sentence says how.
    DamageAvoided(Vec<String>),
    /// Some keys or values are of an unknown kind.
    UnknownMetadata { problem: String, objects: Option<UnknownObjects> },
    /// Nothing can be said about the rows of these collections, for this reason.
    NotUnderstood { collections: Vec<String>, doubt: String },
    /// The users of this full snapshot may be stricter, but it cannot be read.
    UsersUnknown { revision: Revision, at_ms: UnixMillis, error: Error },
    /// A change of Milvus was unfinished at the revision, or followed it.
    Change(ChangeWarning),
    /// These collections lack files of indexes or statistics. Milvus builds them again if the restore adapts the keys.
    IndexesMissing { collections: Vec<String>, is_rebuilt: bool },
    /// The text indexes and JSON statistics of these collections are left out, because Milvus could not load them.
    StatisticsUnloadable(Vec<String>),
    /// Milvus cannot restore this one of its own snapshots, because files such as the example are missing.
    SnapshotIncomplete { name: String, example: String },
    /// Milvus was restoring one of its own snapshots.
    SnapshotRestoreUnfinished(UnfinishedRestore),
    /// These collections lack objects.
    Incomplete(Vec<String>),
    /// Objects of these collections may have the wrong content.
    DoubtfulObjects { doubt: ObjectDoubt, count: u64, example: SourcePath, collections: Vec<String> },
    /// The objects go to the archive's server, because no other was named.
    SharedServer { bucket: String, server: String },
    /// The archived settings cannot be read.
    SettingsUnreadable(Error),
    /// The settings cannot be written.
    SettingsUnwritten(Error),
    /// The archive keeps no objects.
    OnlyMetadata,
    /// A drill does not test the newest revision.
    NewestNotTested,
    /// About Milvus's old queue.
    Queue(QueueWarning),
    /// About the replayed writes.
    Rows(RowWarning),
    /// About the replayed writes of these collections.
    RowsOf(String, RowWarning),
    /// About a collection that is restored by itself.
    Collection(CollectionName, CollectionWarning),
    /// These collections are not restored, because they were dropped before the others.
    DroppedEarlier(Vec<String>),
    /// These collections are not restored, because Milvus has them.
    Existing(Vec<String>),
    /// What Milvus's client or the diagnosis of `recover` has reported, in its words.
    Reported(String),
}

impl Warning {
    /// One warning for each reason why collections of this Milvus are not understood.
    pub fn of_doubts(doubts: &Doubts, milvus: &Catalog) -> Vec<Self> {
        let warn = |(doubt, ids): (&Doubt, Vec<_>)| Self::NotUnderstood {
            collections: ids.into_iter().map(|id| milvus.name_of(id)).collect(),
            doubt: doubt.to_sentence(),
        };
        doubts.by_reason().into_iter().map(warn).collect()
    }

    /// Whether something that this release does not understand leaves the rows of a collection unknown.
    #[must_use]
    pub fn is_doubt(&self) -> bool {
        self.consequence() == Consequence::NotUnderstood
    }
}

/// What happens to the objects that only unknown keys reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownObjects {
    Restored,
    Unchecked,
    /// An earlier release has not archived them.
    Missing,
}

/// Why an object may have the wrong content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectDoubt {
    OfOtherRevision,
    HashLost,
}

/// A warning about the queue that Milvus had.
#[derive(Debug, Clone)]
pub enum QueueWarning {
    /// The old queue's writes cannot be rescued. `is_absent` says that its folder does not exist.
    Unreadable { queue: QueueConfig, error: Error, is_absent: bool },
    /// The old queue's writes are rescued, but those to these collections only up to this time for certain.
    PartlyRead { queue: QueueConfig, collections: Vec<String>, until_ms: UnixMillis, error: Error },
    /// The old queue's writes are rescued, but the channels of collections that the archive does not know cannot be read.
    LaterCollectionsUnchecked { queue: QueueConfig, error: Error },
    /// The old queue does not continue the archive, and has writes up to this time.
    HasLaterWrites { queue: QueueConfig, until_ms: UnixMillis },
    /// The old queue has so many rows of collections that were created after this time.
    HasLaterCollections { rows: u64, since_ms: UnixMillis },
    /// An earlier restore has rebuilt it, and no backup has seen it since.
    RebuiltBefore,
    /// The old queue is kept, although it is newer than the point in time.
    KeptButNewer,
    /// The old queue is kept, and has inserts into these collections twice.
    KeptWithResends { collections: Vec<String> },
    /// The old queue is kept, but cannot be examined.
    KeptUnchecked { cause: String },
    /// Woodpecker's keys are kept, but the bucket lacks its files.
    KeptWithoutFiles,
    /// The old queue is kept, but may drop its messages before Milvus has read them. The command prevents that.
    KeptWithShortRetention { command: String },
    /// Milvus may look for the rebuilt topics in this queue instead.
    NamespaceMayBeIgnored { default: QueueConfig },
    /// The restore changes more of a broker than the rebuilt topics, or cannot find out whether it must.
    Prepared(Preparation),
}

/// A warning about the writes that Milvus had not flushed.
#[derive(Debug, Clone)]
pub enum RowWarning {
    /// The user has given them up.
    GivenUp,
    /// None is replayed, because the row log is damaged.
    LogDamaged,
    /// None is replayed, because of this gap.
    NoLog(RowGap),
    /// The row log lacks a period in its middle.
    Gap { from_ms: UnixMillis, to_ms: UnixMillis },
    /// The row log ends before the point in time.
    EndsEarly { until_ms: UnixMillis, gap: Option<RowGap> },
    /// The backup ended at this time; the old queue has later writes, but not the later keys.
    RescuedWithoutKeys(UnixMillis),
    /// The row log has ended with the deletion of Milvus's keys, and the old queue does not continue it.
    EndsWithKeys,
    /// The row log lacks the channels of these collections.
    Unread(Vec<String>),
    /// Milvus may at first ignore deletes of these collections.
    HiddenDeletes(Vec<String>),
    /// Milvus may give up its first flush of the replayed rows.
    FlushMayBeSkipped,
    /// An earlier restore of this point has replayed at least so many more inserts and deletes, which Milvus is missing.
    FewerThanBefore(u64),
    /// Milvus's clock was ahead of the backup's by up to so many milliseconds.
    ClockAhead(u64),
    /// The binlogs have writes up to this later time.
    FlushedLater(UnixMillis),
    /// So many rows need a schema that the revision of this time does not have.
    LaterSchema { rows: u64, revision: Revision, at_ms: UnixMillis },
    /// So many messages cannot be decoded.
    Undecodable(u64),
    /// So many requests lack their first messages.
    BrokenRequests(u64),
    /// So many deletes may have followed a drop.
    DeletesNearDrop(u64),
}

/// A warning about one collection. A `partition` is the only part of it that is restored.
#[derive(Debug, Clone)]
pub enum CollectionWarning {
    /// The collection's key was deleted in etcd, without a drop.
    KeyDeleted { partition: Option<String>, at_ms: UnixMillis },
    /// The collection was dropped within a gap of the change log.
    DroppedInGap { partition: Option<String>, from_ms: UnixMillis, to_ms: UnixMillis },
    /// The archive ends at this time, before its drop has ended, or before it has begun.
    DropNotArchived { partition: Option<String>, until_ms: UnixMillis, has_begun: bool },
    /// No backup is running, so a truncate after the one at this time would be unknown.
    TruncateMayBeOld(UnixMillis),
    /// An earlier collection of its name had more rows, at this point. `database` is the new name of its database.
    EarlierWasLarger { dropped_ms: UnixMillis, rows: i64, point: RequestedPoint, database: Option<String> },
    /// The archive lacks binlogs, so that rows are missing, or deleted ones come back.
    Incomplete { revision: Revision, causes: Vec<String>, rows: u64, deletes: u64 },
    /// Milvus had not finished restoring one of its own snapshots into it.
    SnapshotRestoreUnfinished,
    /// The collection's rows expire after so many milliseconds.
    Expires(u64),
    /// So many rows have outlived the collection's TTL since the point in time, which is therefore not restored. `None`: the rows cannot be read.
    TtlLeftOut { ttl_ms: u64, outlived: Option<u64> },
    /// The collection's rows expire at the times in this field.
    ExpiresByField(String),
    /// So many rows are left out, because their partition has a newer row with their primary key.
    OlderRowsLeftOut(u64),
    /// So many primary keys have rows in several partitions, whose order the import does not keep.
    KeysInSeveralPartitions(u64),
    /// The writes of so many milliseconds were only in the queue.
    Unflushed(u64),
    /// The row log lacks its channels.
    Unread,
    /// The collection's messages cannot be turned into binlogs, for this reason.
    Unconvertible(String),
    /// So many rows need a schema that this revision does not have.
    LaterSchema { rows: u64, revision: Revision },
    /// An interrupted run has restored it.
    AlreadyRestored,
    /// The existing one, with so many flushed rows, gets another name.
    Replaced(u64),
    /// Milvus's snapshots of the existing one stay with that.
    SnapshotsStay,

    /// Only Eyrie can restore its export.
    LacksTermVectors,

    /// Only Eyrie can restore the collection's export, because it has segments of storage version 3.
    NeedsConversion,
}
