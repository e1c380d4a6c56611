//! Findings as data, and the table of the answers that each gives. Their sentences are in the crate `agent`.

use std::fmt;

use eyrie_text::{Advice, plural};
use serde::Serialize;

use super::{Answer, Judge, Question};
use crate::catalog::{Damage, Past};
use crate::ids::{Revision, TimelineId, UnixMillis};
use crate::loss::SourceLoss;
use crate::record::{CheckState, Drilled, SegmentFault, WriteCheck};
use crate::retention::Period;
use crate::verdict::Verdict;

/// A reason why a question cannot be answered with yes. The variant is its typed cause.
#[derive(Debug, Clone, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Finding {
    /// The archive's catalog is gone, with the error that shows it.
    ArchiveEmptied(String),
    /// The archive's storage has failed with this error, or does not respond. The error may have advice.
    ArchiveUnreadable(String, Option<Advice>),
    /// Records or checkpoints that a restore reads are damaged.
    CatalogDamaged(Damage),
    /// Files of the archive are damaged or missing.
    FilesDamaged(DamagedFiles),
    /// Files of the archive could not be checked, as this text says.
    FilesUnchecked(String),
    /// Waiting for running copies does not complete the newest revision.
    NewestIncomplete(Box<Verdict>),
    /// The current timeline has no complete point in time.
    NeverBackedUp,
    /// Milvus's bucket is configured, but the newest point in time has only metadata.
    ObjectsNotArchived,
    /// The row log does not have the newest writes, for this cause.
    QueueNotArchived(String),
    /// The newest point in time needs a private key that the archive does not name.
    KeyUnknown,
    /// This release cannot verify the restored rows of some collections, as this text says.
    NotUnderstood(String),
    /// A drill has failed, and no later one has repeated its test.
    DrillFailed(Past<Drilled>),
    /// The newest complete point in time is too old.
    Behind {
        age_ms: u64,
        /// The allowed age.
        limit_ms: u64,
    },
    /// The row log is further behind the metadata than the allowed age.
    RowLogBehind {
        /// How far.
        behind_ms: u64,
    },
    /// Writes that are older than this limit may be lost.
    RowsBehind(Period),
    /// Milvus uses another store, bucket or queue than the backup, as this text says.
    MilvusMoved(String),
    /// Nothing accepts connections at Milvus's address, as this text says.
    MilvusSilent(String),
    /// A replica does not have what the archive has.
    Replica {
        /// The replica's name in the configuration.
        name: String,
        /// What is wrong.
        fault: ReplicaFault,
    },
    /// Object Lock is configured for a copy, but its files are not known to be locked.
    NotLocked(LockFault),
    /// The metadata store does not continue the archive, or may not.
    Store(StoreFault),
    /// Milvus's bucket is missing files, as this text says.
    BucketDamaged(String),
    /// The source has lost most of its data.
    SourceLost {
        /// What it has lost.
        loss: SourceLoss,
        /// Whether a restore goes back to before the loss, and that point in time is incomplete.
        has_no_point: bool,
    },
    /// Milvus writes to the collections with these IDs, whose keys were deleted.
    CollectionsUnnamed(Vec<i64>),
    /// Milvus has stored rows twice, or not at all.
    SegmentFaults {
        /// The segments; at least one.
        faults: Vec<SegmentFault>,
        /// The newest point in time without them: a timeline, and a revision or else its end.
        before: Option<(TimelineId, Option<Revision>)>,
    },
    /// Milvus is missing unflushed writes, or is not known to have them.
    WritesUnconfirmed(WriteCheck),
    /// Milvus's queue has recently lost messages that the backup had not read.
    QueueGap {
        /// The last time of which the row log has all writes.
        after_ms: UnixMillis,
        /// When the next row log began; `None` if none has.
        continued_ms: Option<UnixMillis>,
        /// What the backup has seen, as text.
        cause: String,
    },
}

/// Damaged or missing files of an archive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DamagedFiles {
    /// Whether the newest point in time, the catalog or the object index may be affected. Such damage sorts last.
    pub affects_newest: bool,
    /// The number of damaged files. After a lookup, there may be many more.
    pub count: u64,
    /// One of them, and what is wrong with it.
    pub example: String,
    /// How they were found.
    pub depth: EvidenceDepth,
    /// Whether some are in a storage tier from which they cannot be read at once.
    pub is_frozen: bool,
}

impl fmt::Display for DamagedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, example, .. } = self;
        if self.depth == EvidenceDepth::Lookup {
            return write!(f, "at least {} in the archive cannot be used, such as {example}", plural(*count, "file"));
        }
        let effect = if self.affects_newest { "" } else { "; the newest point in time is not affected" };
        write!(f, "the archive has {}, such as {example}{effect}", plural(*count, "damaged file"))
    }
}

/// What is wrong with a replica.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReplicaFault {
    /// The replica cannot be read, for this cause.
    Unreadable(String),
    /// The replica has no complete point in time, or one that is this much older than the archive's.
    Behind(Option<u64>),
    /// The replica has damaged or missing files, such as this one.
    Damaged(String),
    /// The replica's address has an archive that is not a copy of this one.
    OtherArchive,
}

/// A copy without a known lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockFault {
    /// The replica's name in the configuration; `None` for the archive.
    pub replica: Option<String>,
    /// Why the locks cannot be read; `None` if the server reports that there are none.
    pub unreadable: Option<String>,
}

/// What is wrong with the metadata store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreFault {
    /// No configuration names it.
    NotConfigured,
    /// There is no catalog to compare it with.
    NotCompared,
    /// The store cannot be read, for this cause.
    Unreadable(String),
    /// The store was restored, and the archive knows nothing of the result yet.
    RestoreNotFollowed,
    /// Milvus was restored, but this store is not the restored one.
    NotTheRestored,
    /// The store has an earlier revision than the archive.
    Older,
    /// The store has another history than the archive, as this text says.
    Replaced(String),
    /// The store has this critical problem of its own, such as a full disk.
    Unhealthy(String),
}

/// What a finding is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Subject {
    /// The archive as a whole, or its catalog.
    Archive,
    /// Files of the archive.
    Files,
    /// The private keys.
    Keys,
    /// The newest point in time, whichever that is.
    NewestPoint,
    /// An earlier point in time.
    Point { revision: Revision },
    Replica {
        /// The replica's name in the configuration.
        name: String,
    },
    /// Milvus's metadata store.
    Store,
    /// Milvus's bucket.
    Bucket,
    /// Milvus's message queue.
    Queue,
    /// Milvus's collections.
    Milvus,
}

/// How the evidence for a finding was gathered, from the cheapest to the most thorough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum EvidenceDepth {
    /// The catalog was read.
    Catalog,
    /// Files, the store or a replica were looked up.
    Lookup,
    /// Files were verified.
    Verification,
    /// A restore was tested.
    Drill,
}

impl Finding {
    /// The questions that it answers, the most important one first.
    pub fn effects(&self) -> &'static [(Question, Answer)] {
        use Answer::{No, Unknown};
        use Question::{History, Milvus, Restore};
        match self {
            Self::ArchiveEmptied(_) => &[(Restore, No), (History, No)],
            Self::ArchiveUnreadable(..) | Self::FilesUnchecked(_) => &[(Restore, Unknown), (History, Unknown)],
            // a restore reads the records instead
            Self::CatalogDamaged(damage) if damage.is_of_checkpoint() => &[(History, No)],
            Self::CatalogDamaged(_) | Self::FilesDamaged(DamagedFiles { affects_newest: true, .. }) => {
                &[(Restore, No), (History, No)]
            }
            Self::FilesDamaged(_) => &[(History, No)],
            Self::DrillFailed(drill) if !drill.what.is_of_newest() => &[(History, No)],
            Self::NewestIncomplete(_)
            | Self::NeverBackedUp
            | Self::ObjectsNotArchived
            | Self::QueueNotArchived(_)
            | Self::DrillFailed(_)
            | Self::Behind { .. }
            | Self::RowLogBehind { .. }
            | Self::RowsBehind(_)
            | Self::MilvusMoved(_) => &[(Restore, No)],
            Self::KeyUnknown | Self::NotUnderstood(_) => &[(Restore, Unknown)],
            Self::Replica { fault: ReplicaFault::Unreadable(_), .. }
            | Self::NotLocked(LockFault { unreadable: Some(_), .. }) => &[(History, Unknown)],
            Self::Replica { .. } | Self::NotLocked(_) => &[(History, No)],
            Self::SourceLost { has_no_point: true, .. } => &[(Restore, No), (Milvus, No)],
            Self::Store(StoreFault::NotConfigured | StoreFault::NotCompared | StoreFault::Unreadable(_))
            | Self::MilvusSilent(_)
            | Self::QueueGap { .. }
            | Self::WritesUnconfirmed(WriteCheck { state: CheckState::Unknown, .. }) => &[(Milvus, Unknown)],
            Self::Store(_)
            | Self::BucketDamaged(_)
            | Self::SourceLost { .. }
            | Self::CollectionsUnnamed(_)
            | Self::SegmentFaults { .. }
            | Self::WritesUnconfirmed(_) => &[(Milvus, No)],
        }
    }

    /// The most important question that it answers, and its answer.
    pub fn main_effect(&self) -> (Question, Answer) {
        self.effects()[0]
    }

    /// Whether the finding answers one of the questions of `judge`.
    pub fn concerns(&self, judge: Judge) -> bool {
        self.effects().iter().any(|(question, _)| judge.questions().contains(question))
    }

    /// The name of its cause in JSON.
    pub fn code(&self) -> &'static str {
        self.into()
    }

    /// What it is about.
    pub fn subject(&self) -> Subject {
        match self {
            Self::ArchiveEmptied(_) | Self::ArchiveUnreadable(..) | Self::CatalogDamaged(_) => Subject::Archive,
            Self::FilesDamaged(_) | Self::FilesUnchecked(_) => Subject::Files,
            Self::KeyUnknown => Subject::Keys,
            Self::DrillFailed(drill) if !drill.what.is_of_newest() => Subject::Point { revision: drill.what.revision },
            Self::NewestIncomplete(_)
            | Self::NeverBackedUp
            | Self::ObjectsNotArchived
            | Self::QueueNotArchived(_)
            | Self::DrillFailed(_)
            | Self::Behind { .. }
            | Self::RowLogBehind { .. }
            | Self::RowsBehind(_) => Subject::NewestPoint,
            Self::Replica { name, .. } => Subject::Replica { name: name.clone() },
            Self::NotLocked(fault) => fault.replica.clone().map_or(Subject::Archive, |name| Subject::Replica { name }),
            Self::Store(_) => Subject::Store,
            Self::BucketDamaged(_) => Subject::Bucket,
            Self::WritesUnconfirmed(_) | Self::QueueGap { .. } => Subject::Queue,
            Self::MilvusMoved(_)
            | Self::MilvusSilent(_)
            | Self::NotUnderstood(_)
            | Self::SourceLost { .. }
            | Self::CollectionsUnnamed(_)
            | Self::SegmentFaults { .. } => Subject::Milvus,
        }
    }

    /// How thorough its evidence is. Only evidence that is at least as thorough closes it.
    pub fn depth(&self) -> EvidenceDepth {
        match self {
            Self::FilesDamaged(files) => files.depth,
            Self::FilesUnchecked(_) | Self::BucketDamaged(_) => EvidenceDepth::Verification,
            Self::DrillFailed(_) | Self::KeyUnknown | Self::NotUnderstood(_) => EvidenceDepth::Drill,
            Self::MilvusMoved(_)
            | Self::MilvusSilent(_)
            | Self::Replica { .. }
            | Self::NotLocked(_)
            | Self::Store(_) => EvidenceDepth::Lookup,
            _ => EvidenceDepth::Catalog,
        }
    }

    /// Whether the finding only waits until a restored Milvus has started.
    pub fn is_waiting(&self) -> bool {
        matches!(self, Self::WritesUnconfirmed(check) if check.state == CheckState::Waiting)
    }

    /// Whether `acknowledge` closes it.
    pub fn can_be_acknowledged(&self) -> bool {
        match self {
            Self::SourceLost { .. }
            | Self::CollectionsUnnamed(_)
            | Self::SegmentFaults { .. }
            | Self::QueueGap { .. } => true,
            Self::WritesUnconfirmed(_) => !self.is_waiting(),
            Self::DrillFailed(drill) => drill.what.can_be_acknowledged(),
            _ => false,
        }
    }

    /// Whether the catalog could not be read because of it.
    pub(super) fn hides_archive(&self) -> bool {
        matches!(self, Self::ArchiveEmptied(_) | Self::ArchiveUnreadable(..))
    }

    /// The check of an ended row log adds to [`Finding::QueueGap`] only when it has found missing writes.
    pub(super) fn of_write_check(check: &WriteCheck) -> Option<Self> {
        (check.is_of_restore() || check.state == CheckState::Missing).then(|| Self::WritesUnconfirmed(check.clone()))
    }
}
