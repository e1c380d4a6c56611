//! Catalog records: one small record per event, which commits the files that it names.
//!
//! Files are written first, the record last. So a file that no record names is invisible to readers, and every record
//! names complete files only. The format is frozen, see docs/dev/format/archive.md: a release may add record types and
//! fields, but never changes or reuses one.

mod copied;
mod findings;
mod history;
mod hole_cause;
mod inline;
mod maintenance;
mod milvus;
mod rows;
mod write_check;

use serde::{Deserialize, Serialize};

pub use self::copied::{Commit, Copied, CopiedItem, Position};
pub use self::findings::{Accepted, Notified, Reported};
pub use self::history::{HistoryClosed, HistorySummary};
pub(crate) use self::hole_cause::NOT_IN_REPLICA;
pub use self::hole_cause::{EXISTS_CAUSE, HoleCause, INDEX_FILE_LOST};
pub use self::inline::{Inline, StoredSetup, TailStored};
pub use self::maintenance::{
    Checkpoint, ComparisonTurn, DamagedFile, DeletionDone, Depth, DrillCheck, DrillScope, Drilled, Expired,
    ObjectsRemoved, Repacked, TailRange, UndeletedFile, Verified,
};
pub use self::milvus::{
    Acknowledged, Collection, CollectionPeak, Decrease, MilvusSummary, QueueWindow, SegmentFault, SegmentFaultKind,
    Unflushed, Unnamed,
};
pub use self::rows::{
    ChannelMark, RowFile, RowLogStart, RowMark, RowRange, RowStop, RowsCut, RowsMerged, RowsStopped, SwitchedQueue,
    UnseenRows,
};
pub use self::write_check::{CheckState, CheckedWrites, MissingWrites, NamedPoint, WriteCheck};
use crate::FileHash;
use crate::holds::{Held, Released};
use crate::ids::{ArchiveId, Revision, Seq, Sha256, SourcePath, StoredPath, TimelineId, UnixMillis, WriterId};
use crate::keys::KeysChanged;

/// One record of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The format of the archive; at most [`crate::limits::FORMAT`].
    pub v: u32,
    /// Sequence number; the file name contains the same number.
    pub seq: Seq,
    /// Hash of the previous record as stored; absent in the first record.
    pub prev: Option<Sha256>,
    /// The newest checkpoint before this record, if any.
    pub checkpoint: Option<Link>,
    /// The archive that the record belongs to.
    pub archive: ArchiveId,
    /// The current timeline, or the one that this record begins.
    pub timeline: TimelineId,
    pub writer: WriterId,
    /// Time of writing, by the writer's clock.
    pub at_ms: UnixMillis,
    /// The period of writes that a restore would have lost just before this record, if that is the longest of its day so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss_secs: Option<u64>,
    /// The event.
    pub what: RecordBody,
}

/// Reference to a record and its hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The record's sequence number.
    pub seq: Seq,
    /// Hash of the record as stored.
    pub sha256: Sha256,
}

/// The event that a record describes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, strum::VariantNames)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum RecordBody {
    /// The archive was created. Always the first record, and only the first.
    Opened(Opened),
    /// A new timeline begins, after a restore or because the source changed.
    TimelineBegan(TimelineBegan),
    /// Another writer took over; further records of the previous writer are rejected.
    WriterTookOver(WriterTookOver),
    /// A full snapshot of the metadata is complete.
    FullTaken(FullTaken),
    /// The next change-log segment is complete.
    TailCut(TailCut),
    /// One merged change-log segment replaces the short ones that it covers.
    TailMerged(TailMerged),
    /// Inline segments now have files of their own.
    TailStored(TailStored),
    /// Old entries of the catalog state are in a history file, so that later checkpoints need not list them.
    HistoryClosed(Box<HistoryClosed>),
    /// The archive has a newer format from this record on.
    Migrated(Migrated),
    /// Changes after the end of the change log are lost; a new full snapshot is needed to continue it.
    GapFound(GapFound),
    /// The archive is up to date with the source, or object mirroring has caught up.
    Progress(Progress),
    /// Objects are mirrored and verified; the index file lists them.
    ObjectsMirrored(ObjectsMirrored),
    /// One index file replaces previous ones.
    IndexMerged(IndexMerged),
    /// Objects were deleted before they could be copied: revisions that reference them can't be restored completely.
    HoleFound(HoleFound),
    /// The range of revisions with missing objects has ended: later revisions do not reference them.
    HoleClosed(HoleClosed),
    /// All objects that were missing have been mirrored.
    HoleHealed(HoleHealed),
    /// A part of another archive was copied into this one, its replica.
    Copied(Copied),
    /// Retention keeps a point in time under a label.
    Held(Held),
    /// The hold with this label has ended.
    Released(Released),
    /// A key ring was added, or keys were removed.
    KeysChanged(KeysChanged),
    /// A snapshot chain was verified, successfully or not.
    Verified(Verified),
    /// A restore drill was run, successfully or not.
    Drilled(Drilled),
    /// Retention deletes the items named here. Their files may be deleted only after this record is written.
    Expired(Expired),
    /// The files of an expiry have been deleted.
    Swept(DeletionDone),
    /// Objects have moved to new packs, which replace mostly unused ones.
    Repacked(Repacked),
    /// The catalog state before this record is stored in a file.
    Checkpoint(Checkpoint),
    /// The row log has further messages of Milvus's queue, or is complete up to a later time.
    RowsCut(RowsCut),
    /// One file of the row log replaces the short ones that it covers.
    RowsMerged(RowsMerged),
    /// The queue is not read any more, until a [`RecordBody::RowsCut`] is complete up to a later time.
    RowsStopped(RowsStopped),
    /// Milvus writes to collections whose keys were deleted without a drop, or does so no longer.
    Unnamed(Unnamed),
    /// Milvus has stored the rows of a segment wrongly.
    SegmentFault(SegmentFault),
    /// A check whether Milvus has unflushed writes has begun, or has a result.
    WriteCheck(WriteCheck),
    /// The user has accepted the open findings that can be acknowledged.
    Acknowledged(Acknowledged),
    /// The user has accepted standing risks.
    Accepted(Accepted),
    /// The agent's findings have changed.
    Reported(Reported),
}

/// A complete file of the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The file's path in the archive.
    pub path: StoredPath,
    /// Stored length in bytes.
    pub len: u64,
    /// Hash of the stored bytes, so that verification needs no decryption key. Only an object may have a BLAKE3.
    #[serde(flatten)]
    pub hash: FileHash,
    /// End of the object lock, if the store enforces one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locked_until_ms: Option<UnixMillis>,
}

/// The content of a stored file before compression and encryption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plain {
    /// Length in bytes; readers reject longer content.
    pub len: u64,
    /// Hash of the content.
    pub sha256: Sha256,
}

/// The source of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Source {
    /// The etcd cluster id, 16 hexadecimal digits.
    pub cluster: String,
    /// Root paths of the Milvus instances whose objects are mirrored; empty if only metadata is backed up.
    pub milvus_roots: Vec<String>,
    /// Whether referenced objects are mirrored. If not, every revision can be restored as metadata only.
    pub objects: bool,
}

/// See [`RecordBody::Opened`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    /// The source of the backup.
    pub source: Source,
    /// Fingerprints of the recipients that can decrypt files; empty if files are not encrypted.
    pub sealed_to: Vec<String>,
    /// Version and commit of the program that writes from here on; absent in records of the first releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
}

/// See [`RecordBody::Migrated`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Migrated {
    /// The new format.
    pub format: u32,
}

/// See [`RecordBody::TimelineBegan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimelineBegan {
    /// The point that was restored; absent if the source changed without a restore.
    pub parent: Option<Branch>,
    /// Reason, as text.
    pub why: String,
    /// The source from here on.
    pub source: Source,
}

/// The point where a timeline branches off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Branch {
    /// The parent timeline.
    pub timeline: TimelineId,
    /// The last revision that both timelines share.
    pub revision: Revision,
}

/// See [`RecordBody::WriterTookOver`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriterTookOver {
    /// Fencing number: one more than at the previous takeover; the first writer has 1.
    pub fence: u64,
    /// The previous writer.
    pub was: WriterId,
    /// Reason, as text.
    pub why: String,
    /// See [`Opened::sealed_to`]; applies from here on.
    pub sealed_to: Vec<String>,
    /// See [`Opened::program`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub program: Option<String>,
    /// The retention policy that was chosen for the archive; absent if it stays as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retention: Option<crate::Policy>,
    /// The first and the last of each range of lost records that the user has chosen to do without.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted: Vec<(Seq, Seq)>,
}

/// See [`RecordBody::FullTaken`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FullTaken {
    /// Revision of the snapshot.
    pub revision: Revision,
    /// Time of the snapshot, by the writer's clock.
    pub taken_at_ms: UnixMillis,
    /// Compacted revision of the source at that time: the history in the snapshot begins after it.
    pub compact_revision: Revision,
    /// Raft term of the source.
    pub raft_term: u64,
    /// Number of live keys.
    pub keys: u64,
    /// Root paths of all Milvus instances with keys in the snapshot, including those whose objects are not mirrored;
    /// absent if not determined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub milvus_roots: Option<Vec<String>>,
    /// Hash of the changes of the last revision (docs/dev/format/tail.md). A writer that resumes uses it to detect
    /// whether the source still has the same history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<Sha256>,
    /// The snapshot's collections; absent if not determined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub milvus: Option<MilvusSummary>,
    /// The state of its users and roles; absent if not determined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auth: Option<AuthState>,
    /// The settings of Milvus and of the backup at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setup: Option<StoredSetup>,
    /// Hashes of the compared members; they are equal.
    pub members: Vec<MemberDigest>,
    /// The snapshot in etcd's format.
    pub plain: Plain,
    /// The stored file.
    pub stored: Stored,
}

impl FullTaken {
    /// Whether the snapshot is known to have no keys of a Milvus.
    pub fn is_without_milvus(&self) -> bool {
        self.milvus_roots.as_ref().is_some_and(Vec::is_empty)
    }
}

/// The state of the source's authentication. Changes of it are not in the change log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuthState {
    /// Whether clients must log in.
    pub enabled: bool,
    /// The source's count of changes to users and roles.
    pub revision: u64,
}

/// A member's HashKV response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberDigest {
    /// Member id, 16 hexadecimal digits.
    pub member: String,
    /// The revision that was hashed.
    pub revision: Revision,
    /// The member's compacted revision.
    pub compact_revision: Revision,
    pub hash: u32,
}

/// A change-log segment: all events of the revisions `first..=last`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    pub first: Revision,
    pub last: Revision,
    /// Time when the first revision was received, by the writer's clock.
    pub first_at_ms: UnixMillis,
    /// Time when the last revision was received, by the writer's clock.
    pub last_at_ms: UnixMillis,
    /// Number of events.
    pub events: u64,
    /// Hash of the changes of the last revision (docs/dev/format/tail.md). A writer that resumes uses it to detect
    /// whether the source still has the same history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<Sha256>,
    /// The hash by which the next segment refers to this one, if it is not the hash of `plain`: this is a merged
    /// segment, and the next one refers to the last segment that it replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub followed_as: Option<Sha256>,
    /// The content, in the format of docs/dev/format/tail.md.
    pub plain: Plain,
    /// The stored file. It need not exist while `inline` has its bytes.
    pub stored: Stored,
    /// The bytes of that file, until the segment is merged or stored. Only in format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inline: Option<Inline>,
}

/// See [`RecordBody::TailCut`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailCut {
    /// The segment; it begins where the change log ended.
    pub segment: Segment,
    /// See [`Progress::mirrored_to`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirrored_to: Option<Revision>,
    /// See [`Progress::up_to_date_ms`]; absent if nothing is known beyond the segment's last revision.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_to_date_ms: Option<UnixMillis>,
    /// The collections at the segment's last revision; absent if not determined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub milvus: Option<MilvusSummary>,
    /// Revisions after which the number of collections decreased, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peaks: Vec<CollectionPeak>,
    /// A new mark of the row log, without a file; it applies after the segment. Only in format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<Box<RowsCut>>,
}

/// See [`RecordBody::TailMerged`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailMerged {
    /// The merged segment; it covers one or more existing segments exactly.
    pub segment: Segment,
}

/// See [`RecordBody::GapFound`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GapFound {
    /// First lost revision.
    pub from: Revision,
    /// Last revision known to be lost.
    pub to: Option<Revision>,
    pub cause: GapCause,
    /// Details as text, including the source's response.
    pub detail: String,
}

/// Why revisions are missing from the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    /// The source compacted revisions before they were read.
    Compacted,
    /// The connection was lost for longer than the source keeps its history.
    ConnectionLost,
    /// No writer was running.
    WriterAway,
    /// The source has an older revision than the archive: it was restored or replaced.
    SourceWentBack,
    /// The received changes are inconsistent with earlier ones.
    Damaged,
    /// A cause that this version does not know.
    #[serde(other)]
    Other,
}

/// See [`RecordBody::Progress`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The source's newest revision; the archive contains it.
    pub revision: Revision,
    /// All objects that archived revisions up to this one reference are mirrored and verified, except known missing
    /// ones.
    pub mirrored_to: Option<Revision>,
    /// Time at which the source had no newer revision; absent in records of old writers: use the record's time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub up_to_date_ms: Option<UnixMillis>,
}

/// See [`RecordBody::ObjectsMirrored`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectsMirrored {
    /// The index file.
    pub piece: Stored,
    /// Number of objects that it adds.
    pub objects: u64,
    /// The total size of the added objects at the source in bytes.
    pub bytes: u64,
    /// The total stored size of the added objects in bytes.
    pub stored_bytes: u64,
    /// See [`Progress::mirrored_to`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mirrored_to: Option<Revision>,
    /// Damaged objects that were mirrored again, at most [`crate::limits::NAMED_MAX`]. They are counted once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub repaired: Vec<StoredPath>,
}

/// See [`RecordBody::IndexMerged`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndexMerged {
    /// The file with the complete index, or with the lines of the files from `from` on.
    pub piece: Stored,
    /// Only in format 2: index files of records before this one stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Seq>,
    /// Whether the merged index was rebuilt after damage, so that the uses of its objects are assumed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rebuilt: bool,
    /// The merged index replaces all index files and removals of records up to and including this one.
    pub up_to: Seq,
    /// Number of objects that it adds to the index.
    pub objects: u64,
    /// The total size of the added objects at the source in bytes.
    pub bytes: u64,
    /// The total stored size of the added objects in bytes.
    pub stored_bytes: u64,
}

/// See [`RecordBody::HoleFound`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoleFound {
    /// First revision that references a missing object.
    pub from: Revision,
    /// Last such revision; absent while the newest revision still references a missing object.
    pub to: Option<Revision>,
    /// Cause, as text. Decisions use [`HoleFound::kind`].
    pub cause: String,
    /// The same as a code. Releases up to 0.3.0 did not store it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<HoleCause>,
    /// The missing objects, at most [`crate::limits::NAMED_MAX`].
    pub objects: Vec<SourcePath>,
    /// Number of missing objects. At least 1, also if `objects` is empty because it is not known what is missing.
    pub count: u64,
    /// What the metadata says about each of `objects`; may be empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<MissingObject>,
}

impl HoleFound {
    /// A range of which it is not known which objects are missing.
    pub fn unnamed(from: Revision, to: Option<Revision>, code: HoleCause, cause: impl Into<String>) -> Self {
        Self { from, to, cause: cause.into(), code: Some(code), objects: Vec::new(), count: 1, details: Vec::new() }
    }

    /// Whether the range contains the revision.
    pub fn contains(&self, revision: Revision) -> bool {
        self.from <= revision && self.to.is_none_or(|to| revision <= to)
    }

    /// The meaning of its cause.
    pub fn kind(&self) -> HoleCause {
        self.code.unwrap_or_else(|| HoleCause::parse(&self.cause))
    }

    /// Whether the record only reports an unknown key that names no object. All objects were archived as usual.
    pub fn is_void(&self) -> bool {
        self.objects.is_empty() && self.kind() == HoleCause::UnknownTimestampKey
    }
}

/// What the metadata says about a missing object.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MissingObject {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collection: Option<Collection>,
    /// The missing object's size in bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub len: Option<u64>,
    /// Whether the missing object is a single object that lists no others, so that a copy of it is all that its revisions
    /// lack.
    #[serde(default)]
    pub is_single: bool,
}

/// See [`RecordBody::HoleClosed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoleClosed {
    /// Sequence number of the [`RecordBody::HoleFound`] record.
    pub hole: Seq,
    /// Last revision that references a missing object.
    pub to: Revision,
}

/// See [`RecordBody::HoleHealed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoleHealed {
    /// Sequence number of the [`RecordBody::HoleFound`] record.
    pub hole: Seq,
    /// How the objects were recovered, as text.
    pub how: String,
}
