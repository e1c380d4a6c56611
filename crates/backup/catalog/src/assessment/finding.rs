//! Findings as data, and the table of the answers that each gives. Their sentences are in the crate `agent`.

use eyrie_text::Advice;
use serde::{Deserialize, Serialize};

use super::{
    Answer, DamagedFiles, EvidenceDepth, Judge, LockFault, Question, ReplicaFault, Risk, Stop, StoreFault, Subject,
    Untested,
};
use crate::catalog::{Damage, Past};
use crate::ids::{Revision, TimelineId, UnixMillis};
use crate::loss::SourceLoss;
use crate::record::{CheckState, Drilled, SegmentFault, WriteCheck};
use crate::retention::Period;
use crate::verdict::Verdict;

/// A reason why a question cannot be answered with yes. The variant is its typed cause.
///
/// Those with a [check](Finding::check) are stored in the archive, so their names and fields are frozen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Finding {
    /// The archive's catalog is gone, with the error that shows it.
    #[serde(skip)]
    ArchiveEmptied(String),
    /// Nothing is at the archive's address, and this machine has never seen an archive there.
    #[serde(skip)]
    NoArchive,
    /// The archive's storage has failed with this error, or does not respond. The error may have advice.
    #[serde(skip)]
    ArchiveUnreadable(String, Option<Advice>),
    /// Records or checkpoints that a restore reads are damaged.
    #[serde(skip)]
    CatalogDamaged(Damage),
    /// Files of the archive are damaged or missing.
    FilesDamaged(DamagedFiles),
    /// Files of the archive could not be checked, as this text says.
    #[serde(skip)]
    FilesUnchecked(String),
    /// Waiting for running copies does not complete the newest revision.
    #[serde(skip)]
    NewestIncomplete(Box<Verdict>),
    /// The current timeline has no complete point in time.
    #[serde(skip)]
    NeverBackedUp,
    /// Milvus's bucket is configured, but the newest point in time has only metadata.
    #[serde(skip)]
    ObjectsNotArchived,
    /// The row log does not have the newest writes, for this cause.
    #[serde(skip)]
    QueueNotArchived(String),
    /// The newest point in time needs a private key that the archive does not name.
    #[serde(skip)]
    KeyUnknown,
    /// This release cannot verify the restored rows of some collections, as this text says.
    NotUnderstood(String),
    /// A drill has failed, and no later one has repeated its test.
    #[serde(skip)]
    DrillFailed(Past<Drilled>),
    /// The newest complete point in time is too old.
    #[serde(skip)]
    Behind {
        age_ms: u64,
        /// The allowed age.
        limit_ms: u64,
    },
    /// The row log is further behind the metadata than the allowed age.
    #[serde(skip)]
    RowLogBehind {
        /// How far.
        behind_ms: u64,
    },
    /// Writes that are older than this limit may be lost.
    #[serde(skip)]
    RowsBehind(Period),
    /// Milvus uses another store, bucket or queue than the backup, as this text says.
    MilvusMoved(String),
    /// Milvus does not answer a request, for this cause.
    MilvusSilent(String),
    /// Milvus rejects the configured login, with this error.
    LoginRejected(String),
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
    /// The store has a critical problem of its own, such as a full disk, by this rule of `doctor`.
    ClusterCritical { rule: String, what: String, next: String },
    /// Milvus's bucket is missing files, as this text says.
    BucketDamaged(String),
    /// The source has lost most of its data.
    #[serde(skip)]
    SourceLost {
        /// What it has lost.
        loss: SourceLoss,
        /// Whether a restore goes back to before the loss, and that point in time is incomplete.
        has_no_point: bool,
        /// Whether a user may have wanted it: nothing shows a lost store, or a restore has gone back to such a time.
        is_chosen: bool,
    },
    /// Milvus writes to the collections with these IDs, whose keys were deleted.
    #[serde(skip)]
    CollectionsUnnamed(Vec<i64>),
    /// Milvus has stored rows twice, or not at all.
    #[serde(skip)]
    SegmentFaults {
        /// The segments; at least one.
        faults: Vec<SegmentFault>,
        /// The newest point in time without them: a timeline, and a revision or else its end.
        before: Option<(TimelineId, Option<Revision>)>,
    },
    /// Milvus is missing unflushed writes, or is not known to have them.
    #[serde(skip)]
    WritesUnconfirmed(WriteCheck),
    /// Milvus's queue has recently lost messages that the backup had not read.
    #[serde(skip)]
    QueueGap {
        /// The last time of which the row log has all writes.
        after_ms: UnixMillis,
        /// When the next row log began; `None` if none has.
        continued_ms: Option<UnixMillis>,
        /// What the backup has seen, as text.
        cause: String,
    },
    /// The backup is not known to be running.
    Stopped(Stop),
    /// These scheduled jobs do not start or end. `running` is the one that holds them up.
    JobsLate { jobs: Vec<String>, running: Option<String> },
    /// The last run of a job has failed, on the archive or on a replica.
    JobFailed { job: String, replica: Option<String>, cause: String },
    /// The last logical backup lacks collections, for this cause.
    LogicalIncomplete(String),
    /// `milvus.max-unflushed` does not hold.
    FlushFailed { effect: String, next: String },
    /// Milvus has not flushed these collections for longer than usual, and only its queue has their newest writes.
    FlushesOverdue(String),
    /// A scheduled verification is overdue.
    Unverified,
    /// Notifications have been waiting for this receiver for minutes.
    Undelivered { receiver: String, cause: String },
    /// No drill stands for a real restore.
    Untested(Untested),
    /// A standing risk that the user has not accepted, with what is known about it.
    Risk(Risk, String),
    /// An agent of a later release has stored a finding that this one cannot read.
    OfLaterRelease,
}

impl Finding {
    /// The questions that it answers, the most important one first.
    pub fn effects(&self) -> &'static [(Question, Answer)] {
        use Answer::{No, Unknown};
        use Question::{Agent, History, Milvus, Restore, Risks};
        match self {
            Self::ArchiveEmptied(_) => &[(Restore, No), (History, No)],
            Self::NoArchive => &[(Restore, No), (History, Unknown), (Agent, Unknown), (Risks, Unknown)],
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
            | Self::LoginRejected(_)
            | Self::QueueGap { .. }
            | Self::WritesUnconfirmed(WriteCheck { state: CheckState::Unknown, .. }) => &[(Milvus, Unknown)],
            Self::Store(_)
            | Self::ClusterCritical { .. }
            | Self::BucketDamaged(_)
            | Self::SourceLost { .. }
            | Self::CollectionsUnnamed(_)
            | Self::SegmentFaults { .. }
            | Self::WritesUnconfirmed(_) => &[(Milvus, No)],
            Self::Stopped(Stop::Unread) => &[(Restore, Unknown), (History, Unknown), (Agent, Unknown)],
            Self::Stopped(Stop::Starting | Stop::Silent(_) | Stop::NoReport) | Self::OfLaterRelease => {
                &[(Agent, Unknown)]
            }
            Self::Stopped(_)
            | Self::JobsLate { .. }
            | Self::JobFailed { .. }
            | Self::LogicalIncomplete(_)
            | Self::FlushFailed { .. }
            | Self::FlushesOverdue(_)
            | Self::Unverified
            | Self::Undelivered { .. } => &[(Agent, No)],
            Self::Untested(_) => &[(Risks, Unknown)],
            Self::Risk(..) => &[(Risks, No)],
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
            Self::NoArchive | Self::ArchiveEmptied(_) | Self::ArchiveUnreadable(..) | Self::CatalogDamaged(_) => {
                Subject::Archive
            }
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
            | Self::RowsBehind(_)
            | Self::Untested(_) => Subject::NewestPoint,
            Self::Replica { name, .. } => Subject::Replica { name: name.clone() },
            Self::NotLocked(fault) => fault.replica.clone().map_or(Subject::Archive, |name| Subject::Replica { name }),
            Self::Store(_) => Subject::Store,
            Self::BucketDamaged(_) => Subject::Bucket,
            Self::ClusterCritical { rule, .. } => Subject::Cluster { name: rule.clone() },
            Self::WritesUnconfirmed(check @ WriteCheck { point: Some(point), .. }) if !check.is_of_restore() => {
                Subject::LostWrites { name: point.at.clone() }
            }
            Self::WritesUnconfirmed(_) | Self::QueueGap { .. } | Self::FlushFailed { .. } | Self::FlushesOverdue(_) => {
                Subject::Queue
            }
            Self::Stopped(_) | Self::JobsLate { .. } | Self::Unverified | Self::OfLaterRelease => Subject::Agent,
            Self::JobFailed { replica: Some(name), .. } => Subject::Replica { name: name.clone() },
            Self::JobFailed { job, .. } => Subject::Job { name: job.clone() },
            Self::LogicalIncomplete(_) => Subject::Job { name: "logical".into() },
            Self::Undelivered { receiver, .. } => Subject::Receiver { name: receiver.clone() },
            Self::Risk(risk, _) => Subject::Risk { name: risk.name().into() },
            Self::MilvusMoved(_)
            | Self::MilvusSilent(_)
            | Self::LoginRejected(_)
            | Self::NotUnderstood(_)
            | Self::SourceLost { .. }
            | Self::CollectionsUnnamed(_)
            | Self::SegmentFaults { .. } => Subject::Milvus,
        }
    }

    /// How thorough its evidence is.
    pub fn depth(&self) -> EvidenceDepth {
        match self {
            Self::FilesDamaged(files) => files.depth,
            Self::FilesUnchecked(_) | Self::BucketDamaged(_) => EvidenceDepth::Verification,
            Self::DrillFailed(_) | Self::KeyUnknown | Self::NotUnderstood(_) | Self::Untested(_) => {
                EvidenceDepth::Drill
            }
            Self::Store(_) => EvidenceDepth::Lookup,
            _ if self.check().is_some() => EvidenceDepth::Lookup,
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
        matches!(
            self,
            Self::NoArchive | Self::ArchiveEmptied(_) | Self::ArchiveUnreadable(..) | Self::Stopped(Stop::Unread)
        )
    }

    /// The check of an ended row log adds to [`Finding::QueueGap`] only when it has found missing writes.
    pub(super) fn of_write_check(check: &WriteCheck) -> Option<Self> {
        (check.is_of_restore() || check.state == CheckState::Missing).then(|| Self::WritesUnconfirmed(check.clone()))
    }
}
