//! The catalog: the combined state of all records, and the only way to write the next record.
//!
//! ```text
//! records ──replay──▶ Catalog ──draft──▶ Draft (name, bytes) ──caller creates the file──▶ commit ──▶ Catalog
//! ```
//! Drafts are checked by the same rules as records during a replay, so a writer can't write a record that readers would
//! reject. The file must be created only if its name is free. If the name is taken, either another writer has taken
//! over or the response to an earlier attempt was lost: the writer compares the bytes and stops unless they are its
//! own. The catalog does not know the contents of the files that it names.

mod annotations;
mod check;
mod drills;
mod file_names;
mod first_record;
mod fold;
mod history;
mod inline;
mod inspect;
mod oversight;
mod rebuild;
mod replay;
mod timeline;
mod traffic;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::{
    annotations::{DatedSummary, Outage},
    check::Fault,
    file_names::{parse_full_name, parse_segment_name},
    first_record::UNKNOWN_CLUSTER,
    fold::copied::Replica,
    history::{Closing, HistoryFiles, is_history_file},
    oversight::{AgentReport, SharedOversight},
    rebuild::{FoundSegment, Remains},
    replay::{Damage, Reading, Start},
    timeline::{Full, Gap, Hole, Observation, TailPiece, Timeline, VerifiedMark},
    traffic::MonthlyTraffic,
};
use crate::{
    Error, ErrorKind, Policy,
    audit::PossibleLoss,
    codec,
    encryption::KeyPeriod,
    holds::{Hold, Label},
    ids::{ArchiveId, LivedMillis, Seq, Sha256, StoredPath, TimelineId, UnixMillis, WriterId},
    index::ReferencedRange,
    keys::KeyState,
    limits::{CHECKPOINT_EVERY, FORMAT, SILENCE_MAX},
    merge::MergedRange,
    names,
    record::{Acknowledged, Checkpoint, Copied, Drilled, Link, Opened, Record, RecordBody, Stored, Verified},
};

/// The combined state of all records up to [`Catalog::head`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub(crate) archive: ArchiveId,
    /// The highest format of any record.
    #[serde(default = "first_format")]
    pub(crate) format: u32,
    pub(crate) head: Link,
    pub(crate) head_at_ms: UnixMillis,
    pub(crate) lived: LivedMillis,
    pub(crate) checkpoint: Option<Link>,
    /// All checkpoints whose files exist, with the archive's age at each.
    pub(crate) checkpoints: Vec<(Seq, LivedMillis)>,
    /// Records between the first and this one may have been deleted.
    pub(crate) records_from: Seq,
    pub(crate) opened_at_ms: UnixMillis,
    pub(crate) writer: WriterId,
    pub(crate) fence: u64,
    pub(crate) sealed_to: Vec<String>,
    /// The recipients before each change of them, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) earlier_keys: Vec<KeyPeriod>,
    #[serde(default, skip_serializing_if = "KeyState::is_empty")]
    pub(crate) key_state: KeyState,
    pub(crate) current: TimelineId,
    pub(crate) timelines: BTreeMap<TimelineId, Timeline>,
    /// Index files and removal lists, in the order in which they apply.
    pub(crate) pieces: BTreeMap<Seq, Piece>,
    /// Whether the oldest of them was rebuilt after damage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_index_rebuilt: bool,
    /// The newest record that has moved objects to other packs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) last_repack: Option<Seq>,
    /// Files replaced by merges, by merge record.
    pub(crate) superseded: BTreeMap<Seq, Superseded>,
    /// Files expired by retention that may not be deleted yet, by expiry record.
    pub(crate) unswept: BTreeMap<Seq, PendingDeletion>,
    /// Files that were damaged at their latest verification.
    pub(crate) damaged: BTreeMap<StoredPath, String>,
    /// For damaged objects: the revisions that reference them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) damaged_uses: BTreeMap<StoredPath, Vec<ReferencedRange>>,
    /// By full snapshot: revisions of its chain that reference damaged objects beyond the limit of names per record.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) damaged_unnamed: BTreeMap<Seq, Vec<ReferencedRange>>,
    pub(crate) verifications: Vec<Past<Verified>>,
    pub(crate) drills: Vec<Past<Drilled>>,
    /// The failed drills that no later one has repeated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) failed_drills: Vec<Past<Drilled>>,
    /// The ended row logs whose gaps were acknowledged, by the times at which they began.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) acknowledged_gaps: Vec<UnixMillis>,
    /// See [`Acknowledged::accepts_shared_place`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) accepts_shared_place: bool,
    #[serde(default, skip_serializing_if = "oversight::Oversight::is_empty")]
    pub(crate) oversight: oversight::Oversight,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) holds: BTreeMap<Label, Hold>,
    /// Losses at the source before this point are intended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) acknowledged: Option<Acknowledged>,
    #[serde(default, skip_serializing_if = "history::History::is_empty")]
    pub(crate) history: history::History,
    /// What was written recently.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) traffic: Option<traffic::Traffic>,
    /// Set if the archive is or was a replica.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replica: Option<Replica>,
    /// The retention policy that was last chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) retention: Option<Policy>,
    /// Whether that policy is from the time as a replica, and no shorter one was stored since the promotion.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_policy_of_replica: bool,
    /// Whether a running command holds everything. Only set for plans.
    #[serde(skip)]
    pub(crate) is_all_held: bool,
    /// All names in use; each name is used only once.
    #[serde(skip)]
    pub(crate) names: BTreeSet<StoredPath>,
    /// What a replica has copied in rounds that do not count, because a record was lost.
    #[serde(skip)]
    pub(crate) stranded: Vec<(Seq, Copied)>,
    /// The first lost record, and the first point in time whose objects it may have named.
    #[serde(skip)]
    pub(crate) first_loss: Option<(Seq, TimelineId, crate::Revision)>,
    /// Whether the messages of a row log go on after a damaged or missing file.
    #[serde(skip)]
    pub(crate) skips_row_gaps: bool,
}

/// A checkpoint or a history file, as its record names it.
fn describe_file(path: StoredPath, bytes: &[u8]) -> Stored {
    Stored { path, len: bytes.len() as u64, hash: Sha256::of(bytes).into(), locked_until_ms: None }
}

fn first_format() -> u32 {
    1
}

/// An index file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Piece {
    /// The stored file.
    pub stored: Stored,
    /// Whether the index file removes objects from the index.
    pub removes: bool,
    /// Number of objects in it.
    pub objects: u64,
    /// The total size of the objects at the source in bytes.
    pub bytes: u64,
    /// The total stored size of the objects in bytes.
    pub stored_bytes: u64,
    /// Set if it has replaced some index files, but not the oldest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<MergedRange>,
}

/// Files that a merged file replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Superseded {
    /// The replaced files.
    pub files: Vec<Stored>,
    /// The archive's age at the merge.
    pub lived: LivedMillis,
}

/// Files that an expiry still has to delete. Deletion is idempotent: files may be gone already.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingDeletion {
    /// Files to delete.
    pub files: Vec<Stored>,
    /// The list of objects to delete.
    pub objects: Option<Stored>,
    /// Records to delete.
    pub records: Option<OldRecords>,
}

/// Records covered by a later checkpoint, and older checkpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldRecords {
    /// The first record to delete; the archive's first record is always kept.
    pub from: Seq,
    /// The first record to keep.
    pub before: Seq,
    /// Records whose checkpoint files are deleted.
    pub checkpoints: Vec<Seq>,
}

impl PendingDeletion {
    /// The names to delete, without the objects listed in [`PendingDeletion::objects`].
    pub fn names(&self) -> impl Iterator<Item = StoredPath> {
        let records = self.records.iter().flat_map(|old| {
            let records = (old.from.0.max(2)..old.before.0).map(|seq| names::record(Seq(seq)));
            records.chain(old.checkpoints.iter().map(|seq| names::checkpoint(*seq)))
        });
        self.files.iter().map(|file| file.path.clone()).chain(records)
    }
}

/// An event with its record and time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past<T> {
    /// The entry's record.
    pub seq: Seq,
    /// Time of the record, by the writer's clock.
    pub at_ms: UnixMillis,
    /// The content of the record.
    pub what: T,
}

/// Totals of the object index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Totals {
    /// Number of objects.
    pub objects: u64,
    /// The total size of the objects at the source in bytes.
    pub bytes: u64,
    /// The total stored size of the objects in bytes.
    pub stored_bytes: u64,
}

/// The next record, to be created under its name. It has no effect until its file exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Draft {
    record: Record,
    bytes: Vec<u8>,
}

impl Draft {
    /// The name of the file, which must be created only if the name is free.
    pub fn name(&self) -> StoredPath {
        names::record(self.record.seq)
    }
    /// The complete content of the file.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
    pub fn record(&self) -> &Record {
        &self.record
    }
    fn link(&self) -> Link {
        Link { seq: self.record.seq, sha256: Sha256::of(&self.bytes) }
    }
}

impl Catalog {
    /// Drafts the first record of a new archive. Create its file, then call [`Catalog::begin`].
    ///
    /// # Errors
    /// [`ErrorKind::RecordRejected`] if the record is too large.
    pub fn open(archive: ArchiveId, writer: WriterId, at_ms: UnixMillis, opened: Opened) -> Result<Draft, Error> {
        Self::draft_first(FORMAT, archive, writer, at_ms, opened)
    }

    /// A first record that replaces a lost one keeps the format of its archive.
    fn draft_first(
        format: u32,
        archive: ArchiveId,
        writer: WriterId,
        at_ms: UnixMillis,
        opened: Opened,
    ) -> Result<Draft, Error> {
        let record = Record {
            v: format,
            seq: Seq::FIRST,
            prev: None,
            checkpoint: None,
            archive,
            timeline: TimelineId(1),
            writer,
            at_ms,
            loss_secs: None,
            what: RecordBody::Opened(opened),
        };
        let bytes = codec::encode_record(&record).map_err(Error::rejected)?;
        Ok(Draft { record, bytes })
    }

    /// The catalog of a new archive, once the file of its first record exists.
    ///
    /// # Errors
    /// [`ErrorKind::RecordRejected`] if the draft does not come from [`Catalog::open`].
    pub fn begin(draft: Draft) -> Result<Self, Error> {
        Ok(Self::opened(&draft.record, draft.link()).ok_or(Fault::NotTheFirst)?)
    }

    /// Drafts the next record.
    ///
    /// # Errors
    /// If the record is not allowed or too large.
    pub fn draft(&self, writer: &WriterId, at_ms: UnixMillis, what: RecordBody) -> Result<Draft, Error> {
        self.draft_with_loss(writer, at_ms, what, None)
    }

    /// Like `draft`, for a writer that knows the period of writes that a restore would lose now.
    ///
    /// # Errors
    /// As [`Self::draft`].
    pub fn draft_with_loss(
        &self,
        writer: &WriterId,
        at_ms: UnixMillis,
        what: RecordBody,
        loss_ms: Option<u64>,
    ) -> Result<Draft, Error> {
        let takes_over = matches!(what, RecordBody::WriterTookOver(_));
        if !takes_over && *writer != self.writer {
            return Err(Error::new(
                ErrorKind::TakenOver,
                format!("another writer, {}, has taken over this archive from {writer}", self.writer),
            ));
        }
        let timeline = match what {
            RecordBody::TimelineBegan(_) => TimelineId(self.current.0.saturating_add(1)),
            _ => self.current,
        };
        let v = if let RecordBody::Migrated(migrated) = &what { migrated.format } else { self.format };
        let record = Record {
            v,
            seq: self.head.seq.next(),
            prev: Some(self.head.sha256),
            checkpoint: self.checkpoint,
            archive: self.archive.clone(),
            timeline,
            writer: writer.clone(),
            at_ms,
            loss_secs: loss_ms
                .map(|ms| ms.div_ceil(1000))
                .filter(|&secs| self.is_new_loss(PossibleLoss { at_ms, secs })),
            what,
        };
        self.check(&record)?;
        let bytes = codec::encode_record(&record).map_err(Error::rejected)?;
        Ok(Draft { record, bytes })
    }

    /// Applies a draft to the catalog, once its file exists.
    ///
    /// # Errors
    /// [`ErrorKind::RecordRejected`] if another record was committed since the draft was made.
    pub fn commit(&mut self, draft: Draft) -> Result<(), Error> {
        let seq = draft.record.seq;
        let next = self.head.seq.next();
        if draft.record.prev != Some(self.head.sha256) || seq != next {
            let what = format!("the draft is for record {seq}, but the next record is {next}");
            return Err(Error::new(ErrorKind::RecordRejected, what));
        }
        let link = draft.link();
        self.fold(&draft.record, link);
        Ok(())
    }

    /// Applies the stored record that follows the newest one, for a reader that follows a writer. Returns `false`
    /// without a change unless it is intact and fits; [`Catalog::replay`] then finds out why.
    pub fn follow(&mut self, bytes: Vec<u8>) -> bool {
        let Ok(record) = codec::decode_record(&bytes) else { return false };
        let fits = record.archive == self.archive && !self.needs_history_for(&record.what);
        fits && self.check(&record).is_ok() && self.commit(Draft { record, bytes }).is_ok()
    }

    /// The name and content of the next checkpoint file. Create the file, then draft [`Catalog::checkpoint_record`].
    pub fn checkpoint_file(&self) -> (StoredPath, Vec<u8>) {
        let mut state = Cow::Borrowed(self);
        if !self.history.is_empty() {
            state.to_mut().unload_history();
        }
        (names::checkpoint(self.head.seq.next()), codec::encode_state(self.format, &*state))
    }

    /// The record for the checkpoint file with the content `bytes`.
    pub fn checkpoint_record(&self, bytes: &[u8]) -> RecordBody {
        let stored = describe_file(names::checkpoint(self.head.seq.next()), bytes);
        let history = self.history.closed_files().map(|file| file.path.clone()).collect();
        RecordBody::Checkpoint(Checkpoint { stored, lived_ms: self.lived, history })
    }

    /// Whether a checkpoint is due: at least [`CHECKPOINT_EVERY`] records since the newest one.
    pub fn checkpoint_due(&self) -> bool {
        self.head.seq.0.saturating_sub(self.checkpoint.map_or(0, |link| link.seq.0)) >= CHECKPOINT_EVERY
    }

    /// The archive's id.
    pub fn archive(&self) -> &ArchiveId {
        &self.archive
    }
    /// The archive's format, which its next record has too.
    pub fn format(&self) -> u32 {
        self.format
    }
    /// Whether the archive has an earlier format, which its next writer migrates.
    pub fn needs_migration(&self) -> bool {
        self.format < FORMAT
    }
    /// The newest record. Store it outside of the archive to detect a rollback to an older state later.
    pub fn head(&self) -> Link {
        self.head
    }
    /// When the newest record was written, by its writer's clock.
    pub fn head_at_ms(&self) -> UnixMillis {
        self.head_at_ms
    }
    /// The newest checkpoint.
    pub fn checkpoint(&self) -> Option<Link> {
        self.checkpoint
    }
    /// All existing checkpoints, with the archive's age at each.
    pub fn checkpoints(&self) -> &[(Seq, LivedMillis)] {
        &self.checkpoints
    }
    /// The oldest existing record, apart from the first one.
    pub fn records_from(&self) -> Seq {
        self.records_from
    }
    /// When the archive was created.
    pub fn opened_at_ms(&self) -> UnixMillis {
        self.opened_at_ms
    }
    /// The active writer.
    pub fn writer(&self) -> &WriterId {
        &self.writer
    }
    /// The fencing number of the active writer: 1 plus the number of takeovers.
    pub fn fence(&self) -> u64 {
        self.fence
    }
    /// Fingerprints of the recipients for which new files are encrypted.
    pub fn sealed_to(&self) -> &[String] {
        &self.sealed_to
    }

    /// What a replica keeps, also after its promotion, until a shorter policy is stored. The configuration may still have
    /// the policy of the lost archive.
    pub fn policy_of_replica(&self) -> Option<Policy> {
        let is_replica = self.has_policy_of_replica || self.replica.as_ref().is_some_and(|own| own.promoted.is_none());
        is_replica.then(|| self.retention.clone().unwrap_or_else(Policy::keeping_all))
    }

    /// The retention policy that was last chosen for the archive.
    pub fn retention(&self) -> Option<&Policy> {
        self.retention.as_ref()
    }
    /// The current timeline.
    pub fn current(&self) -> &Timeline {
        self.timelines.get(&self.current).expect("the current timeline always exists")
    }
    /// Returns a timeline by id.
    pub fn timeline(&self, id: TimelineId) -> Option<&Timeline> {
        self.timelines.get(&id)
    }
    /// All timelines, oldest first.
    pub fn timelines(&self) -> impl DoubleEndedIterator<Item = &Timeline> {
        self.timelines.values()
    }
    /// Returns a full snapshot by its record.
    pub fn full(&self, seq: Seq) -> Option<(&Timeline, &Full)> {
        self.timelines.values().find_map(|timeline| timeline.fulls.get(&seq).map(|full| (timeline, full)))
    }
    /// All full snapshots, in the order in which they were taken.
    pub fn fulls(&self) -> Vec<(&Timeline, &Full)> {
        let mut fulls: Vec<_> =
            self.timelines.values().flat_map(|line| line.fulls.values().map(move |full| (line, full))).collect();
        fulls.sort_by_key(|(_, full)| full.seq);
        fulls
    }
    /// The index files, in the order in which they apply.
    pub fn pieces(&self) -> impl Iterator<Item = (Seq, &Piece)> {
        self.pieces.iter().map(|(seq, piece)| (*seq, piece))
    }
    /// Files replaced by merges, by merge record.
    pub fn superseded(&self) -> impl Iterator<Item = (Seq, &Superseded)> {
        self.superseded.iter().map(|(seq, files)| (*seq, files))
    }
    /// Pending deletions, by expiry record.
    pub fn unswept(&self) -> impl Iterator<Item = (Seq, &PendingDeletion)> {
        self.unswept.iter().map(|(seq, rest)| (*seq, rest))
    }
    /// Files known to be damaged, with a description of the damage.
    pub fn damaged(&self) -> impl Iterator<Item = (&StoredPath, &str)> {
        self.damaged.iter().map(|(path, what)| (path, what.as_str()))
    }
    /// The latest verifications, oldest first; at most [`REMEMBERED_MAX`](crate::limits::REMEMBERED_MAX).
    pub fn verifications(&self) -> &[Past<Verified>] {
        &self.verifications
    }
    /// The latest restore drills, oldest first; at most [`REMEMBERED_MAX`](crate::limits::REMEMBERED_MAX).
    pub fn drills(&self) -> &[Past<Drilled>] {
        &self.drills
    }
    /// Whether a file is known to be damaged.
    pub fn is_damaged(&self, path: &StoredPath) -> bool {
        self.damaged.contains_key(path)
    }
    /// Whether a file is a full snapshot, a change-log segment, a file of a row log or an index file in use.
    pub fn counts_on(&self, path: &StoredPath) -> bool {
        self.metadata_files().chain(self.pieces.values().map(|piece| &piece.stored)).any(|stored| stored.path == *path)
    }
    /// Whether a name is in use, or may be, if the history is not loaded.
    pub fn names(&self, path: &StoredPath) -> bool {
        self.names.contains(path) || self.may_be_in_history(path)
    }
    /// Totals of the mirrored objects.
    pub fn totals(&self) -> Totals {
        let add = |sum: Totals, piece: &Piece| sum.plus(piece.added()).minus(piece.removed());
        self.pieces.values().fold(Totals::default(), add)
    }
    /// The archive's age at `now`, on which retention is based. It never decreases, and a clock jump changes it by at
    /// most [`SILENCE_MAX`].
    pub fn lived_at(&self, now: UnixMillis) -> LivedMillis {
        LivedMillis(self.lived.0.saturating_add(now.since(self.head_at_ms).min(SILENCE_MAX.0)))
    }
    /// The newest full snapshot whose chain was verified and that is not known to be damaged.
    pub fn last_verified(&self) -> Option<(&Timeline, &Full)> {
        self.fulls()
            .into_iter()
            .rev()
            .find(|(_, full)| full.verified.is_some() && !self.is_damaged(&full.taken.stored.path))
    }
}
