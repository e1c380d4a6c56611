//! What happens to a user who never reads a warning. Whatever is not harmless decides the exit code.
//!
//! The matches have no wildcard, so a new warning must be classified.

use eyrie_catalog::PointInTime;
use eyrie_milvus_formats::broadcast::BroadcastKind;

use super::{ChangeOutcome, ChangeWarning, CollectionWarning, QueueWarning, RowWarning, UnknownObjects, Warning};
use crate::ErrorKind;

/// The consequence of an unread warning, from the least to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Consequence {
    /// The user gets what was asked for, or has chosen the difference by a flag.
    #[default]
    Harmless,
    /// The result differs from what the source had at the time that the user meant, or may differ.
    Differs,
    /// This release does not understand enough to say.
    NotUnderstood,
}

use Consequence::{Differs, Harmless, NotUnderstood};

impl Warning {
    /// Like [`Self::consequence`], for a result at this point in time. Records that are lost after a named revision take
    /// nothing from it.
    pub fn consequence_at(&self, at: PointInTime) -> Consequence {
        match (self, at) {
            (Self::CatalogDamaged { .. }, PointInTime::Revision(_) | PointInTime::Held(_)) => Harmless,
            _ => self.consequence(),
        }
    }

    /// What happens if nobody reads it.
    pub fn consequence(&self) -> Consequence {
        match self {
            Self::Change(warning) => warning.consequence(),
            Self::Queue(warning) => warning.consequence(),
            Self::Rows(warning) | Self::RowsOf(_, warning) => warning.consequence(),
            Self::Collection(_, warning) => warning.consequence(),
            Self::NotUnderstood { .. } => NotUnderstood,

            Self::InOutage { .. }
            | Self::CatalogDamaged { .. }
            | Self::UnknownMetadata { objects: Some(UnknownObjects::Missing), .. }
            | Self::UsersUnknown { .. }
            | Self::SnapshotIncomplete { .. }
            | Self::Incomplete(_)
            | Self::DoubtfulObjects { .. } => Differs,

            // The choice of the newest usable point, whose time is the first line of every report.
            Self::WentBeforeLoss | Self::NotNewest { .. } | Self::CopyUnfinished
            // The source was like this.
            | Self::FollowsCleanUp(_)
            | Self::FollowsLoss { .. }
            | Self::FollowsSegmentFault(_)
            | Self::FollowsMissingWrites(_)
            | Self::SnapshotRestoreUnfinished(_)
            | Self::DroppedEarlier(_)
            | Self::Existing(_)
            // No row is affected.
            | Self::DamageAvoided(_)
            | Self::IndexesMissing { .. }
            | Self::StatisticsUnloadable(_)
            | Self::SharedServer { .. }
            | Self::SettingsUnreadable(_)
            | Self::SettingsUnwritten(_)
            // A warning about the collections, a finding or a check of the result has the consequence.
            | Self::UnknownMetadata { .. }
            | Self::OnlyMetadata
            | Self::NewestNotTested
            | Self::Reported(_) => Harmless,
        }
    }
}

impl ChangeWarning {
    fn consequence(&self) -> Consequence {
        match self.outcome {
            _ if matches!(self.change.kind, BroadcastKind::Unknown(_)) => NotUnderstood,
            ChangeOutcome::HalfDone => Differs,
            // The point in time is the one before the change.
            ChangeOutcome::TakenBack(_)
            | ChangeOutcome::LeftOut(..)
            // Milvus completes the change.
            | ChangeOutcome::Overtaken(_)
            | ChangeOutcome::Unconfirmed
            | ChangeOutcome::Applied(_)
            | ChangeOutcome::InKeptQueue(_) => Harmless,
        }
    }
}

impl QueueWarning {
    fn consequence(&self) -> Consequence {
        match self {
            // The queue exists, and is corrupt.
            Self::Unreadable { error, is_absent: false, .. } if error.kind == ErrorKind::SourceUnusable => Differs,
            Self::PartlyRead { .. }
            | Self::HasLaterWrites { .. }
            | Self::HasLaterCollections { .. }
            | Self::KeptButNewer
            | Self::KeptWithResends { .. }
            | Self::KeptUnchecked { .. }
            | Self::KeptWithoutFiles
            | Self::KeptWithShortRetention { .. } => Differs,

            // The archive's newest point is restored, and nothing shows later writes.
            Self::Unreadable { .. }
            | Self::LaterCollectionsUnchecked { .. }
            | Self::RebuiltBefore
            // The backup checks that Milvus has the replayed writes.
            | Self::NamespaceMayBeIgnored { .. }
            | Self::Prepared(_) => Harmless,
        }
    }
}

impl RowWarning {
    fn consequence(&self) -> Consequence {
        match self {
            Self::LogDamaged
            | Self::NoLog(_)
            | Self::Gap { .. }
            | Self::EndsEarly { .. }
            | Self::EndsWithKeys
            | Self::Unread(_)
            | Self::FewerThanBefore(_)
            | Self::ClockAhead(_)
            | Self::FlushedLater(_)
            | Self::LaterSchema { .. }
            | Self::Undecodable(_)
            | Self::BrokenRequests(_)
            | Self::DeletesNearDrop(_) => Differs,

            Self::GivenUp
            // More than the archive has.
            | Self::RescuedWithoutKeys(_)
            // Faults that Milvus also has after a crash.
            | Self::HiddenDeletes(_)
            | Self::FlushMayBeSkipped => Harmless,
        }
    }
}

impl CollectionWarning {
    fn consequence(&self) -> Consequence {
        match self {
            Self::KeyDeleted { .. }
            | Self::DroppedInGap { .. }
            | Self::DropNotArchived { has_begun: false, .. }
            | Self::Incomplete { .. }
            | Self::SnapshotRestoreUnfinished
            | Self::KeysInSeveralPartitions(_)
            | Self::Unflushed(_)
            | Self::Unread
            | Self::TtlLeftOut { outlived: None, .. }
            | Self::Unconvertible(_)
            | Self::LaterSchema { .. } => Differs,

            // The archive has the state before the drop's first step.
            Self::DropNotArchived { has_begun: true, .. }
            // The report names the time, and the existing collection is kept.
            | Self::TruncateMayBeOld(_)
            | Self::EarlierWasLarger { .. }
            | Self::Replaced(_)
            | Self::SnapshotsStay
            | Self::AlreadyRestored
            // Queries return what the original collection would.
            | Self::Expires(_)
            | Self::ExpiresByField(_)
            | Self::OlderRowsLeftOut(_)
            // No row is lost.
            | Self::TtlLeftOut { outlived: Some(_), .. }
            // Zilliz's program fails on such an export.
            | Self::LacksTermVectors
            | Self::NeedsConversion => Harmless,
        }
    }
}
