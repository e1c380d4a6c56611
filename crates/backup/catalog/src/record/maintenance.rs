//! Records of verifications, restore drills, expiries and checkpoints.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{RowRange, Stored};
use crate::ids::{LivedMillis, Revision, Seq, StoredPath, TimelineId};
use crate::index::ReferencedRange;
use crate::limits::{NAMED_MAX, REPAIRED_NAMED_MAX};

/// How thoroughly a verification checks the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Depth {
    /// All files exist and have the recorded length.
    Structure,
    /// All metadata files and a sample of the objects were read and hashed.
    Sample,
    /// All files were read and hashed.
    Data,
}

/// See [`RecordBody::Verified`](super::RecordBody::Verified).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verified {
    /// Record of the chain's full snapshot.
    pub full: Seq,
    /// Last revision of the chain's change log that was checked.
    pub up_to: Revision,
    /// How thoroughly the files were checked.
    pub depth: Depth,
    /// Whether no damage was found.
    pub ok: bool,
    /// Number of files checked.
    pub files: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Damaged files, at most [`NAMED_MAX`]. Addenda have the others.
    pub damaged: Vec<DamagedFile>,
    /// Revisions that reference damaged objects which no addendum names either.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unnamed: Vec<ReferencedRange>,
    /// Duration in milliseconds.
    pub took_ms: u64,
    /// Set if the record is no result for its chain, and only continues the lists of a verification: it has more
    /// damaged files, or here those that were known as damaged and are intact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub addendum: Option<Vec<StoredPath>>,
}

impl Verified {
    /// Records that continue this one, with any number of damaged files and of files that are intact again.
    pub fn addenda(&self, damaged: &[DamagedFile], intact: &[StoredPath]) -> Vec<Self> {
        let empty = Self {
            // the only depth that withdraws no finding by itself
            depth: Depth::Structure,
            ok: false,
            files: 0,
            bytes: 0,
            damaged: Vec::new(),
            unnamed: Vec::new(),
            addendum: Some(Vec::new()),
            ..*self
        };
        let more = damaged.chunks(NAMED_MAX).map(|files| Self { damaged: files.to_vec(), ..empty.clone() });
        let fewer =
            intact.chunks(REPAIRED_NAMED_MAX).map(|paths| Self { addendum: Some(paths.to_vec()), ..empty.clone() });
        more.chain(fewer).collect()
    }
}

/// A file that does not match its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamagedFile {
    /// The file's path in the archive.
    pub path: StoredPath,
    /// The damage, as text.
    pub what: String,
    /// For an object: the revisions that reference it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uses: Vec<ReferencedRange>,
}

/// See [`RecordBody::Drilled`](super::RecordBody::Drilled).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drilled {
    /// Record of the restored full snapshot.
    pub full: Seq,
    /// The restored revision.
    pub revision: Revision,
    /// Whether the restored store had the recorded hash and all objects.
    pub ok: bool,
    /// Recovery point: how far the restored state was behind the source when the drill began, in milliseconds.
    pub rpo_ms: u64,
    /// Recovery time: the estimated milliseconds of a restore. Records of 0.3.0 and earlier leave out the objects.
    pub rto_ms: u64,
    /// The comparisons made and their results, as text.
    pub detail: String,
    /// Where the next drill continues to compare the archive with the running Milvus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<ComparisonTurn>,
    /// What the drill has tested; absent in records of 0.3.0 and earlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scope: Option<DrillScope>,
}

/// The subject and the depth of a drill.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrillScope {
    /// The timeline of the restored revision.
    pub timeline: TimelineId,
    /// Whether the newest point in time was asked for.
    pub is_newest: bool,
    /// The optional checks that have passed, or, if the drill has failed, those that have failed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub checks: BTreeSet<DrillCheck>,
    /// The size of the objects in the archive at that time, in bytes.
    pub archive_bytes: u64,
    /// The releases of Milvus that the restored keys name; empty if they name none, and in records of 0.4.0.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub milvus_releases: BTreeSet<String>,
    /// Whether the rows of a collection stayed unknown, because the drill did not understand something.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_doubt: bool,
    /// Whether no rows were compared, because Milvus has not answered or has rejected the login.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_uncompared: bool,
    /// Whether the drill had no settings of Milvus, and so has not tried to compare rows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_without_milvus: bool,
    /// The archive's recipients at that time; absent in records of format 3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipients: Option<Vec<String>>,
    /// Whether the drill ran on another machine than the agent, with a private key that is not the agent's file.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_elsewhere: bool,
    /// In the state of a replica: whether the drill has tested the replica's origin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_copied: bool,
    /// What to do about a failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<eyrie_text::Advice>,
}

/// A check that a drill makes only on request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrillCheck {
    /// Every object was read.
    ReadData,
    /// The user's command was run.
    Command,
    /// A Milvus was started.
    Milvus,
    /// A check of a later release.
    #[serde(other)]
    Other,
}

/// What each drill passes on to the next about its comparison with the running Milvus.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonTurn {
    /// The ID of the collection whose turn was last.
    pub last: i64,
    /// The IDs of the collections that have differed, and have not agreed since.
    pub differing: BTreeSet<i64>,
}

impl Drilled {
    /// Whether the drill has tested the newest point in time. Records of earlier releases are taken to have done so.
    pub fn is_of_newest(&self) -> bool {
        self.scope.as_ref().is_none_or(|scope| scope.is_newest)
    }

    /// See [`DrillScope::milvus_releases`]; `None` if the record has none.
    pub fn milvus_releases(&self) -> Option<&BTreeSet<String>> {
        self.scope.as_ref().map(|scope| &scope.milvus_releases).filter(|names| !names.is_empty())
    }

    /// See [`DrillScope::has_doubt`].
    pub fn has_doubt(&self) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.has_doubt)
    }

    /// See [`DrillScope::is_copied`].
    pub(crate) fn is_copied(&self) -> bool {
        self.scope.as_ref().is_some_and(|scope| scope.is_copied)
    }

    /// See [`DrillScope::checks`].
    pub fn checks(&self) -> impl Iterator<Item = DrillCheck> {
        self.scope.iter().flat_map(|scope| scope.checks.iter().copied())
    }

    /// Whether the user may dismiss its failure: they have chosen its point in time, or a check whose command may be wrong.
    pub fn can_be_acknowledged(&self) -> bool {
        !self.is_of_newest() || self.checks().any(|check| check != DrillCheck::ReadData)
    }

    /// Whether the drill's result replaces that of a failed drill: it has the same subject, and has made the failed checks.
    pub(crate) fn repeats(&self, failed: &Self) -> bool {
        let point = |drill: &Self| (drill.scope.as_ref().map(|scope| scope.timeline), drill.revision);
        let is_same_subject = if failed.is_of_newest() { self.is_of_newest() } else { point(self) == point(failed) };
        let has_checks = failed.checks().all(|check| self.checks().any(|own| own == check));
        // a failed check can be acknowledged, so it must not replace a failure that cannot
        let is_as_lasting = self.ok || !self.can_be_acknowledged() || failed.can_be_acknowledged();
        is_same_subject && has_checks && is_as_lasting
    }

    /// The estimated time of a restore with its objects; `None` after a failure, and in records without that estimate.
    pub fn restore_time_ms(&self) -> Option<u64> {
        (self.ok && self.scope.is_some()).then_some(self.rto_ms)
    }

    /// The recovery point; `None` if the drill failed before it was known. The record then has 0.
    pub fn measured_rpo_ms(&self) -> Option<u64> {
        (self.ok || self.rpo_ms > 0).then_some(self.rpo_ms)
    }

    /// Like `measured_rpo_ms`, for the recovery time.
    pub fn measured_rto_ms(&self) -> Option<u64> {
        (self.ok || self.rto_ms > 0).then_some(self.rto_ms)
    }
}

/// See [`RecordBody::Expired`](super::RecordBody::Expired). A tombstone: readers stop using these files at once;
/// they are deleted afterwards.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Expired {
    /// Records of the full snapshots to delete.
    pub fulls: Vec<Seq>,
    /// Ranges of complete change-log segments to delete.
    pub tails: Vec<TailRange>,
    /// Files of row logs to delete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rows: Vec<RowRange>,
    /// Merge records whose replaced files are to be deleted.
    pub superseded: Vec<Seq>,
    /// Objects to delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub objects: Option<ObjectsRemoved>,
    /// Records before this one are deleted, except the first: a checkpoint at this position contains their state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub records_before: Option<Seq>,
    /// The retention policy, as text.
    pub policy: String,
}

/// A range of complete change-log segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailRange {
    pub timeline: TimelineId,
    /// First revision of the first segment.
    pub first: Revision,
    /// Last revision of the last segment.
    pub last: Revision,
}

/// Objects that an expiry deletes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectsRemoved {
    /// An index file with a removal entry for each object.
    pub list: Stored,
    /// Number of objects.
    pub objects: u64,
    /// The total size of the removed objects at the source in bytes.
    pub bytes: u64,
    /// The total stored size of the removed objects in bytes.
    pub stored_bytes: u64,
}

/// See [`RecordBody::Swept`](super::RecordBody::Swept).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletionDone {
    /// Record of the expiry.
    pub expired: Seq,
    /// Files that the store refused to delete, to be retried.
    pub left: Vec<UndeletedFile>,
}

/// See [`RecordBody::Repacked`](super::RecordBody::Repacked).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repacked {
    /// An index file with the new places of the objects.
    pub piece: Stored,
    /// The old packs. An expiry deletes them like the files that a merge has replaced.
    pub packs: Vec<Stored>,
}

/// A file that could not be deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndeletedFile {
    /// The file.
    pub stored: Stored,
    /// The store's error message.
    pub why: String,
}

/// See [`RecordBody::Checkpoint`](super::RecordBody::Checkpoint).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The file with the state.
    pub stored: Stored,
    /// Age of the archive at the checkpoint.
    pub lived_ms: LivedMillis,
    /// The history files that complete the state.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub history: Vec<StoredPath>,
}
