//! What the user can do after a refusal or a restore. Most are changes to the request that was made.

use eyrie_catalog::{MissingData, Revision, UnixMillis};
use eyrie_milvus_queues::QueueConfig;
use eyrie_text::{Advice, Remedial, advice, command};

use crate::point::RequestedPoint;

/// The ways out of an error.
#[derive(Debug, Clone)]
pub enum Remedy {
    /// A step for which there is no other variant.
    Step(Advice),
    /// Words for one command line, with its flags. They are never stored.
    Worded(String),
    /// Find the damage.
    Verify,
    /// Rebuild the object index.
    RepairIndex,
    /// Read all files, and replace the damaged ones.
    RepairData,
    /// Begin a new snapshot chain.
    TakeSnapshot,
    /// Choose among the points that can be restored.
    ChooseListedPoint,

    /// Some collections lack objects: restore the others to their newest point, or all to the last complete one.
    RestoreAroundGap { is_bucket_used: bool },
    /// The archived copy of an index is damaged. Once the catalog knows that, a restore has Milvus build the index.
    RecordIndexDamage,
    /// Restore the point before a loss, or accept the loss. A Milvus that still runs can get the dropped collections.
    ChooseSideOfLoss { before: RequestedPoint, is_partial: bool, may_restore_collections: bool },
    /// Restore the last complete revision, or a newer one in part.
    ChooseRevision { complete: Revision, point: RequestedPoint },
    /// Do without objects that the archive lacks: with Milvus's bucket, in part, at a complete point, or for one of
    /// several instances.
    AvoidMissingObjects {
        may_use_bucket: bool,
        partial: PartialRestore,
        complete: Option<RequestedPoint>,
        instances: Vec<String>,
    },
    /// Give all shards this point.
    FixPoint(RequestedPoint),
    /// Record damaged metadata, so that `latest` avoids it.
    RecordMetadataDamage,
    /// Leave out the objects that turned out to be damaged.
    SkipDamagedObjects(RequestedPoint),
    /// Leave out the objects that are known to be missing.
    SkipLostObjects(PartialRestore),
    /// Leave out the objects that only unknown keys reference.
    SkipUnknownObjects(PartialRestore),
    /// Use objects whose hashes are lost.
    UseUnverifiedObjects(PartialRestore),
    /// End the row log before a damaged file.
    SkipDamagedRows,
    /// Do not adapt the keys.
    RestoreVerbatim,
    /// Use a bucket that has other objects, or choose another.
    UseExistingBucket,
    /// Restore the objects that the bucket lacks, unless `setting` only names the wrong place.
    RestoreObjectsToo { point: RequestedPoint, archived: ArchivedShare, setting: Option<&'static str> },
    /// Give up the unflushed writes, unless the advice of the queue's own error helps.
    EmptyQueue { advice: String },
    /// Keep or replace a queue that has messages. Later writes are those of a Milvus that was restored before.
    FreeQueue { queue: QueueConfig, topics: Vec<String>, may_keep: bool, has_later_writes: bool },
    /// Rebuild a queue that cannot be kept.
    RebuildQueue,
    /// Rebuild an intact queue from its own messages. A broker cannot keep those beside the new ones.
    ReplaceQueue { is_broker: bool },

    /// Look for the drop in the history.
    SeeDrops,
    /// Look for another point in time; with a selection, it may be the one before its drop.
    SeeHistory { has_selection: bool },
    /// Give a private key.
    AddIdentity,
    /// Record damaged binlogs, so that the plan names them.
    RecordBinlogDamage,
    /// Restore a collection without the binlogs that the archive lacks for this reason.
    SkipMissingBinlogs(Option<MissingData>),
    /// Restore a collection without the writes in a damaged file of the row log.
    SkipDamagedWrites,
    /// Restore a collection under this name, instead of replacing one.
    RestoreBeside(String),
    /// Restore a collection under this name, or replace the existing one.
    RenameOrReplace(String),
    /// Restore a partition as a collection of this name, or in place of the existing one.
    PlacePartition { point: RequestedPoint, other_name: String, swap: PartitionSwap },

    /// Instead of an undo, restore the collection as it was at this time, under this name.
    RestoreCopy { at_ms: UnixMillis, other_name: String },
    /// Let an undo generate keys; or, if Milvus can do that, let it accept the old ones.
    AllowNewKeys { may_keep_keys: bool },
    /// Run an undo again after doing this.
    RepeatUndo(Advice),
}

impl Remedial for Remedy {
    fn to_advice(&self) -> Option<Advice> {
        Some(match self {
            Self::Step(step) | Self::RepeatUndo(step) => step.clone(),
            Self::Worded(advice) | Self::EmptyQueue { advice } => advice.as_str().into(),
            Self::Verify => advice!("run `{}`", command!("verify")),
            Self::RepairIndex => advice!("run `{}`", command!("verify --repair")),
            Self::RepairData => advice!("run `{}`", command!("verify --read-data --repair")),
            Self::TakeSnapshot => advice!("take a new full snapshot: {}", command!("take")),
            Self::ChooseListedPoint => {
                advice!("choose a point in time that `{}` shows as recoverable", command!("list"))
            }
            _ => return None,
        })
    }
}

impl From<&str> for Remedy {
    fn from(step: &str) -> Self {
        Self::Step(step.into())
    }
}

impl From<String> for Remedy {
    fn from(step: String) -> Self {
        Self::Step(step.into())
    }
}

impl From<Advice> for Remedy {
    fn from(advice: Advice) -> Self {
        Self::Step(advice)
    }
}

/// A restore of the objects that exist.
#[derive(Debug, Clone, Copy)]
pub struct PartialRestore {
    /// The restore's point in time.
    pub point: RequestedPoint,
    pub revision: Revision,
    /// Whether the target bucket has objects already.
    pub is_bucket_used: bool,
}

/// Which objects of a point in time the archive has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ArchivedShare {
    /// The archive keeps only metadata.
    Nothing,
    /// Some are missing.
    Part,
    All,
}

/// How a restored partition can take the place of an existing one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PartitionSwap {
    /// The partition should not: it is incomplete.
    Never,
    /// After the user has dropped the existing one.
    AfterDrop,
    /// Only with its collection: the default partition cannot be dropped.
    WithCollection,
}

/// A command that completes a restore.
#[derive(Debug, Clone, Copy)]
pub enum FollowUp {
    /// The metadata for restored objects.
    RestoreMetadata { point: RequestedPoint, is_partial: bool },
    /// The objects for restored metadata. Without `has_bucket`, the configuration names no bucket.
    RestoreObjects { point: RequestedPoint, is_partial: bool, has_bucket: bool },
    /// Only a check of those objects.
    CheckBucket { point: RequestedPoint, has_bucket: bool },
    /// The last step after all shards.
    FinishShards,
    /// The same restore to a new target, for the old queue.
    KeepQueue(RequestedPoint),
}
