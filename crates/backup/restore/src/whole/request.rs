//! What the caller wants to restore, and where.

use std::path::PathBuf;

use eyrie_archive::RequestedPoint;
use eyrie_milvus_formats::{Layout, NamedRelease, ObjectRoot, QueueKind, ReleaseFault};
use eyrie_object_storage::bucket::Bucket;

use super::invocation::Invocation;
use super::rows::{OldQueue, OldQueueUse, QueueTarget, ReplayKeys};
use super::shards::Shard;
use super::targets::MetadataTarget;
use crate::render::Operation;

/// A restore request.
#[derive(Debug, Clone)]
pub struct Request {
    /// The point in time.
    pub point: RequestedPoint,
    /// Target of the metadata; `None`: restore objects only.
    pub metadata: Option<MetadataTarget>,
    /// How objects are handled.
    pub objects: ObjectMode,
    /// Restores only this share of the objects, and no metadata.
    pub shard: Option<Shard>,
    /// Changes to Milvus's keys; `None` restores them unmodified.
    pub changes: Option<Changes>,
    /// How much the revision is increased.
    pub bump_revision: u64,
    /// Restore even if objects are missing or damaged, or keys are of an unknown kind.
    pub partial: bool,
    /// Directory for temporary files.
    pub scratch: PathBuf,
    /// Disables authentication in the restored store: for drills, whose store no other client can reach.
    pub disable_auth: bool,
    /// The command and the configuration behind the request.
    pub invocation: Invocation,
}

/// How objects are handled.
#[derive(Debug, Clone)]
pub enum ObjectMode {
    /// Copies them to a bucket.
    Restore(ObjectsTarget),
    /// Copies nothing, and checks that all objects that the metadata needs exist.
    Check(ObjectsTarget),
    /// Ignores objects.
    Skip,
    /// Not specified: an error if the archive has objects, so that they are not forgotten.
    Unspecified,
}

impl Request {
    pub(super) fn operation(&self) -> Operation {
        self.invocation.renderer.operation()
    }

    /// Whether the restored store is meant to replace the source.
    pub(super) fn replaces_source(&self) -> bool {
        matches!(self.operation(), Operation::Restore | Operation::Recover)
    }

    /// The directories or files that get the metadata.
    pub(super) fn list_metadata_targets(&self) -> Vec<String> {
        self.metadata.as_ref().map(MetadataTarget::names).unwrap_or_default()
    }

    pub(super) fn restores_objects(&self) -> bool {
        matches!(self.objects, ObjectMode::Restore(_))
    }

    /// Whether replaced segments and deleted indexes are left out. Their keys must go with them, so objects that are restored
    /// for an existing store are complete. So are the keys for a bucket that stays as it is, except in a recovery: its members
    /// make their keys without seeing the bucket.
    pub(super) fn omits_replaced(&self) -> bool {
        let removes_keys = self.changes.is_some() && (self.metadata.is_some() || self.shard.is_some());
        removes_keys && (self.restores_objects() || self.operation() == Operation::Recover)
    }

    /// The changes, if keys are written. Otherwise they only select the objects.
    pub(super) fn key_changes(&self) -> Option<&Changes> {
        self.metadata.as_ref().and(self.changes.as_ref())
    }
}

impl ObjectMode {
    /// The bucket, if objects are restored or checked.
    pub fn to(&self) -> Option<&ObjectsTarget> {
        match self {
            Self::Restore(to) | Self::Check(to) => Some(to),
            Self::Skip | Self::Unspecified => None,
        }
    }
}

#[derive(Debug, Clone)]
pub struct ObjectsTarget {
    /// Milvus's bucket.
    pub bucket: Bucket,
    /// The root path in it; `None`: as at the source, or `files` if the source was a local directory.
    pub at: Option<ObjectRoot>,
    /// The object root at the source; `None`: derived from the names in the archive.
    pub from: Option<ObjectRoot>,
    /// The bucket may contain other objects, and damaged ones are replaced.
    pub into_existing: bool,
}

/// Changes to the restored Milvus instances.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// A new `etcd.rootPath`.
    pub to_root: Option<String>,
    /// The queue that gets the archived messages, unless the old one is kept.
    pub queue: QueueTarget,
    /// What happens to the queue that Milvus had.
    pub queue_use: OldQueueUse,
    /// The queue that Milvus had, if writes that only that queue has are to be restored.
    pub old_queue: Option<OldQueue>,
    /// What the restore of the queue has found for this point in time. With these, no message is read.
    pub replay_keys: Option<ReplayKeys>,
    /// Which instances to restore.
    pub which: InstanceSelection,
    /// The Milvus release that will run on the restored data; `None`: the same or a newer one.
    pub release: Option<NamedRelease>,
    /// Milvus will run beside the source. Settings in etcd that could connect it to the source's storage are removed.
    pub beside_source: bool,
    /// Milvus will have a single query node.
    pub one_node: bool,
    /// Milvus will use rocksmq instead of a broker.
    pub embedded_queue: bool,
}

impl Changes {
    /// The type of the empty message queue. Woodpecker needs no broker either.
    pub(crate) fn empty_queue(&self, at_source: Option<QueueKind>) -> QueueKind {
        at_source.filter(|kind| !(self.embedded_queue && kind.is_broker())).unwrap_or(QueueKind::RocksMq)
    }

    /// Whether the request knows a queue that may have writes of the old Milvus.
    pub(super) fn names_queue(&self) -> bool {
        self.old_queue.is_some() || matches!(self.queue, QueueTarget::Named(_))
    }

    /// Whether the release that will start on these keys may have a fault.
    pub(super) fn may_have_fault(&self, layout: &Layout, fault: ReleaseFault) -> bool {
        match self.release.filter(|release| release.precedes(layout)) {
            Some(older) => fault.may_affect_version(&older.to_string()),
            None => fault.may_affect(layout),
        }
    }

    /// Whether the target release is of an older line than the one that wrote these keys.
    pub(super) fn is_downgrade(&self, layout: &Layout) -> bool {
        self.release.is_some_and(|release| release.line < layout.release())
    }
}

/// Selects Milvus instances.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum InstanceSelection {
    /// The instances whose objects are in the archive; all if no objects are restored.
    #[default]
    Archived,
    /// Also those of which the archive has only the keys.
    All,
    /// The instance at this `etcd.rootPath`.
    One(String),
}
