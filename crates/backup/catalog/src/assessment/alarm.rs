//! The name and the level of each finding, as metrics and notifications show them.

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantArray};

use super::{Finding, ReplicaFault, Risk, StoreFault};
use crate::loss::LossCause;
use crate::record::CheckState;

/// How urgent a finding is. Both levels fail the verdict, and are notified.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum Level {
    /// An operator must act now.
    Critical,
    /// An operator should look.
    Warning,
}

/// The kinds of findings. Lists show those of one level in this order, which has a cause before its consequences.
/// `docs/reference/alarms.md` describes each.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, IntoStaticStr, VariantArray)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum AlarmKind {
    ArchiveEmptied,
    ArchiveUnreachable,
    MilvusMoved,
    Damaged,
    BucketDamaged,
    ObjectsMissing,
    Stopped,
    SourceUnreachable,
    SourceReplaced,
    SourceEmptied,
    CollectionUnnamed,
    RowsStoredWrongly,
    RestoreIncomplete,
    NeverBackedUp,
    Behind,
    DrillFailed,
    KeyUnknown,
    NotUnderstood,
    ClusterCritical,
    JobsLate,
    JobFailed,
    WritesLost,
    QueueGap,
    RestoreUnverified,
    SourceLostData,
    MilvusUnreachable,
    LoginRejected,
    HistoryDamaged,
    NotLocked,
    MetadataOnly,
    QueueNotArchived,
    FlushFailed,
    RowsBehind,
    ReplicaBehind,
    ReplicaDamaged,
    ReplicaJobFailed,
    LogicalIncomplete,
    Unverified,
    Undelivered,
    Untested,
    OpenRisk,
}

impl Level {
    /// The level's name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl AlarmKind {
    /// The kind's name in JSON and in metrics.
    pub fn name(self) -> &'static str {
        self.into()
    }

    pub fn level(self) -> Level {
        use AlarmKind::*;
        match self {
            ArchiveEmptied | ArchiveUnreachable | MilvusMoved | Damaged | BucketDamaged | ObjectsMissing | Stopped
            | SourceUnreachable | SourceReplaced | SourceEmptied | CollectionUnnamed | RowsStoredWrongly
            | RestoreIncomplete | NeverBackedUp | Behind | DrillFailed | KeyUnknown | NotUnderstood
            | ClusterCritical | JobsLate | JobFailed => Level::Critical,
            WritesLost | QueueGap | RestoreUnverified | SourceLostData | MilvusUnreachable | LoginRejected
            | HistoryDamaged | NotLocked | MetadataOnly | QueueNotArchived | FlushFailed | RowsBehind
            | ReplicaBehind | ReplicaDamaged | ReplicaJobFailed | LogicalIncomplete | Unverified | Undelivered
            | Untested | OpenRisk => Level::Warning,
        }
    }

    /// Whether an alarm of the kind `cause` brings this one with it, or hides its end.
    pub fn follows_from(self, cause: Self) -> bool {
        use AlarmKind::*;
        let is_of_delay = matches!(self, Behind | NeverBackedUp | Untested);
        let needs_backup = is_of_delay
            || matches!(self, QueueNotArchived | RowsBehind | FlushFailed | MilvusUnreachable | ClusterCritical)
            || matches!(self, JobFailed | JobsLate | Unverified | ReplicaBehind | ReplicaJobFailed);
        match cause {
            ArchiveEmptied | ArchiveUnreachable => needs_backup || matches!(self, Stopped | SourceUnreachable),
            Stopped => needs_backup || self == SourceUnreachable,
            SourceUnreachable => needs_backup,
            Damaged => is_of_delay || self == HistoryDamaged,
            ObjectsMissing => is_of_delay,
            NeverBackedUp | LoginRejected => self == Untested,
            WritesLost => self == QueueGap,
            _ => false,
        }
    }
}

impl Finding {
    pub fn kind(&self) -> AlarmKind {
        // Long because it is a table.
        use AlarmKind::*;
        match self {
            Self::ArchiveEmptied(_) => ArchiveEmptied,
            Self::ArchiveUnreadable(..) | Self::FilesUnchecked(_) => ArchiveUnreachable,
            Self::CatalogDamaged(damage) if damage.is_of_checkpoint() => HistoryDamaged,
            Self::FilesDamaged(files) if !files.affects_newest => HistoryDamaged,
            Self::CatalogDamaged(_) | Self::FilesDamaged(_) => Damaged,
            Self::NewestIncomplete(newest) if newest.describe_damage().is_some() => Damaged,
            Self::NewestIncomplete(_) => ObjectsMissing,
            Self::NoArchive | Self::NeverBackedUp => NeverBackedUp,
            Self::ObjectsNotArchived | Self::Risk(Risk::MetadataOnly, _) => MetadataOnly,
            Self::QueueNotArchived(_) | Self::RowLogBehind { .. } => QueueNotArchived,
            Self::KeyUnknown => KeyUnknown,
            Self::NotUnderstood(_) | Self::OfLaterRelease => NotUnderstood,
            Self::DrillFailed(drill) if drill.what.is_of_newest() => DrillFailed,
            Self::DrillFailed(_) => HistoryDamaged,
            Self::Behind { .. } => Behind,
            Self::RowsBehind(_) | Self::FlushesOverdue(_) => RowsBehind,
            Self::MilvusMoved(_) => MilvusMoved,
            Self::MilvusSilent(_) => MilvusUnreachable,
            Self::LoginRejected(_) => LoginRejected,
            Self::Replica { fault: ReplicaFault::Damaged(_) | ReplicaFault::Incomplete(_), .. } => ReplicaDamaged,
            Self::Replica { .. } => ReplicaBehind,
            Self::NotLocked(_) => NotLocked,
            Self::Store(StoreFault::NotConfigured | StoreFault::NotCompared | StoreFault::Unreadable(_)) => {
                SourceUnreachable
            }
            Self::Store(_) => SourceReplaced,
            Self::ClusterCritical { .. } => ClusterCritical,
            Self::BucketDamaged(_) => BucketDamaged,
            Self::SourceLost { loss, is_chosen, .. } if *is_chosen || loss.cause == LossCause::Dropped => {
                SourceLostData
            }
            Self::SourceLost { .. } => SourceEmptied,
            Self::CollectionsUnnamed(_) => CollectionUnnamed,
            Self::SegmentFaults { .. } => RowsStoredWrongly,
            Self::WritesUnconfirmed(check) if !check.is_of_restore() => WritesLost,
            Self::WritesUnconfirmed(check) if check.state == CheckState::Missing => RestoreIncomplete,
            Self::WritesUnconfirmed(_) => RestoreUnverified,
            Self::QueueGap { .. } => QueueGap,
            Self::Stopped(_) => Stopped,
            Self::JobsLate { .. } => JobsLate,
            Self::JobFailed { replica: None, .. } => JobFailed,
            Self::JobFailed { .. } => ReplicaJobFailed,
            Self::LogicalIncomplete(_) => LogicalIncomplete,
            Self::FlushFailed { .. } => FlushFailed,
            Self::Unverified => Unverified,
            Self::Undelivered { .. } => Undelivered,
            Self::Untested(_) => Untested,
            Self::Risk(..) => OpenRisk,
        }
    }
}
