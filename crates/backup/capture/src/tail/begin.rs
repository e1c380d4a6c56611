//! Starts a run: from a new full snapshot, or from the end of an earlier run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::index::rebuild;
use eyrie_archive::{Error, ErrorKind, Result, traces, unguarded};
use eyrie_catalog::limits::INDEX_PART_LINES;
use eyrie_catalog::record::{HoleCause, HoleFound, Opened, Source};
use eyrie_catalog::{Catalog, RecordBody, Revision, Timeline, UnixMillis};
use eyrie_milvus_formats::References;
use eyrie_object_storage::crypto::Identities;
use eyrie_source::limits::RESTORED_REVISION_JUMP;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::receipt::RestoreReceipt;
use eyrie_state::ClusterId;
use eyrie_text::build;
use tokio::task::{JoinSet, spawn_blocking};

use super::batcher::SegmentBatcher;
use super::collections::Collections;
use super::inline::Streak;
use super::logins::LoginWatch;
use super::merging::Merges;
use super::requests::Requests;
use super::resume_point::SourceState;
use super::rows::RowTasks;
use super::run::{Run, RunSummary, Until};
use super::setup::SetupWatch;
use super::source_timeout::UnresponsiveSource;
use crate::limits::{MODIFIED_MARGIN, PACK_FROM_DEFAULT};
use crate::maintenance::{expire, keys};
use crate::objects::milvus::referenced_after;
use crate::objects::tracker::{History, Known, ObjectTracker};
use crate::objects::{IndexReads, Mirror, misplaced, shards};
use crate::snapshot::{BackupJob, FullSnapshot};
use crate::watch::ResumePoint;

impl<'a> Run<'a> {
    pub(super) async fn begin(backup: &'a BackupJob, until: Until, options: &OpenOptions) -> Result<Self> {
        match unguarded::open_for_writer(backup.bucket(), options).read_recent_catalog().await {
            Ok(reading) => {
                check_encryption(backup, &reading.catalog)?;
                keys::check_recipients(backup.bucket(), &reading.catalog, &backup.seal_to, &backup.reporter).await?;
                let timeline = reading.catalog.current();
                let meant = backup.milvus.as_ref().is_none_or(|milvus| milvus.continues(&timeline.source, &[]));
                let same = timeline.source.objects == backup.milvus.is_some() && meant;
                if timeline.tail_head.is_some() && same {
                    let opened = describe_writer(backup, timeline.source.clone());
                    drop(reading);
                    Self::resume(backup, Writer::open(backup.bucket(), &opened, options).await?, until).await
                } else {
                    Self::with_full(backup, until, options).await
                }
            }
            Err(error) if error.kind == ErrorKind::NoArchive && !options.must_exist => {
                traces::check_unused(backup.bucket(), false).await?;
                check_encryption_of_new(backup).await?;
                Self::with_full(backup, until, options).await
            }
            Err(error) => Err(error),
        }
    }

    /// Starts with a full snapshot.
    async fn with_full(backup: &'a BackupJob, until: Until, options: &OpenOptions) -> Result<Self> {
        let full = first_full(backup).await?;
        let opened = describe_writer(backup, backup.described(&full));
        let writer = Writer::open(backup.bucket(), &opened, options).await?;
        Self::begin_with(backup, writer, until, full).await
    }

    async fn begin_with(backup: &'a BackupJob, writer: Writer, until: Until, full: FullSnapshot) -> Result<Self> {
        let mut run = Self::start(backup, writer, anchor_of(&full)).await?;
        run.goal = (until == Until::CaughtUp).then_some(full.downloaded.revision);
        run.continue_from(full, None).await?;
        Ok(run)
    }

    /// Begins to watch the source, stores the retention policy, and completes earlier expiries.
    async fn start(backup: &'a BackupJob, mut writer: Writer, anchor: ResumePoint) -> Result<Self> {
        let follow = backup.follow(anchor);
        writer.note_protection(&writer.catalog().protection());
        // commands without this configuration then apply the same policy
        let policy = backup.config.policy_for(writer.catalog());
        writer.store_policy(&policy).await?;

        let tail = &backup.config.tail;
        let follows_expiry = expire::has_objects_to_delete(writer.catalog());
        let mut run = Self {
            backup,
            writer,
            mirror: None,
            sweeping: JoinSet::new(),
            merges: Merges::default(),
            rows: RowTasks::default(),
            requests: Requests::default(),
            logins: LoginWatch::default(),
            setup: SetupWatch::default(),
            collections: Collections::default(),
            batcher: SegmentBatcher::new(tail.segment_bytes, tail.segment_age()).idle_for(backup.config.idle_age()),
            streak: Streak::default(),
            storing: None,
            follow,
            unresponsive: UnresponsiveSource::default(),
            skip_to: Revision(0),
            skip_end: None,
            previous: [0; 32],
            up_to_date: None,
            full_at: Instant::now(),
            full_failed_at: None,
            progress_at: None,
            reported_recoverable: Revision(0),
            reported_head: None,
            full: None,
            full_stored: None,
            full_wanted: false,
            anchored: false,
            is_source_known: false,
            is_state_unknown: false,
            follows_expiry,
            digests: BTreeMap::new(),
            goal: None,
            done: RunSummary::default(),
        };
        run.finish_sweeps().await?;
        Ok(run)
    }

    /// Continues an earlier run. Objects are tracked from the last fully mirrored revision, to include those that were
    /// referenced and released since.
    async fn resume(backup: &'a BackupJob, writer: Writer, until: Until) -> Result<Self> {
        let timeline = writer.catalog().current();
        let cluster = ClusterId(u64::from_str_radix(&timeline.source.cluster, 16).unwrap_or_default());
        let head = timeline.tail_head.unwrap_or_default();
        let (end, previous) = known_end(timeline, head);

        let state = SourceState::read(backup, timeline, head).await?;
        let roots: Vec<String> = state.iter().flat_map(|state| &state.roots).map(|roots| roots.root.clone()).collect();
        if backup.milvus.as_ref().is_some_and(|milvus| !milvus.continues(&timeline.source, &roots)) {
            // the objects of another Milvus instance must be backed up: a full snapshot defines from which revision
            return Self::begin_with(backup, writer, until, first_full(backup).await?).await;
        }

        let base = state.as_ref().map_or(head, |state| state.revision);
        let digest = if base == head { end } else { None };
        let anchor = ResumePoint { cluster, revision: base, digest };
        let mut run = Self::start(backup, writer, anchor).await?;
        (run.skip_to, run.skip_end, run.previous) = (head, end, previous);
        match state {
            Some(state) => run.resume_tracking(state, &roots, until).await?,
            // the watch tells whether the source was compacted or replaced, and a full snapshot follows
            None => run.is_state_unknown = true,
        }

        if until == Until::CaughtUp {
            run.goal = Some(Revision(i64::MAX));
            run.full_wanted = true;
        } else {
            let newest = run.writer.catalog().current().newest_full();
            let quiet = UnixMillis::now().since(newest.map_or(UnixMillis(0), |full| full.taken.taken_at_ms));
            run.full_at = Instant::now().checked_sub(Duration::from_millis(quiet)).unwrap_or(run.full_at);
        }
        backup
            .reporter
            .info(format!("continuing at revision {head}; checking that the source's history has not changed"));
        Ok(run)
    }

    async fn resume_tracking(&mut self, state: SourceState, roots: &[String], until: Until) -> Result<()> {
        self.collections = Collections::new(state.census, state.revision);
        let Some(milvus) = &self.backup.milvus else { return Ok(()) };
        let last_complete = self.last_complete_at();
        self.record_untracked(Some(state.revision)).await?;

        // `take` promises to check every object
        let catalog = self.writer.catalog();
        if until == Until::Stopped
            && state.history == History::Continuous
            && catalog.totals().objects > INDEX_PART_LINES as u64
            && let Some(reads) =
                IndexReads::begin(self.backup.bucket(), catalog, &state.references, state.revision).await?
            && misplaced::is_in_place(milvus, &state.references).await
        {
            let tracker = ObjectTracker::resume(state.references, catalog, state.revision);
            self.start_mirror(tracker, milvus, None, roots).read_index_later(reads);
            return Ok(());
        }

        let tracker = self.new_tracker(state.references).await?;
        misplaced::check_again(milvus, &tracker, until == Until::CaughtUp, &self.backup.reporter).await?;
        let mut tracker = begun(tracker, state.revision, state.history).await?;
        if state.history == History::AfterGap {
            tracker.resume_after_gap(|path, since| state.written_at.get(path).is_some_and(|at| at <= since));
            tracker.doubt_assumed_uses(self.writer.catalog().current().mirrored_to.unwrap_or_default(), |_| true);
        }
        self.start_mirror(tracker, milvus, (state.history == History::AfterGap).then_some(last_complete), roots);
        self.adopt_from_shards(milvus).await
    }

    /// Continues from a full snapshot: the first one of a timeline, or the first one after a gap. `new_timeline` is
    /// the reason for one, if the caller knows any.
    pub(super) async fn continue_from(&mut self, mut full: FullSnapshot, new_timeline: Option<String>) -> Result<()> {
        let revision = full.downloaded.revision;
        let last_complete = self.last_complete_at();
        // a restore raises the revision, so keys up to the newest archived one are those that it has brought
        let archived_to = self.writer.catalog().timelines().filter_map(Timeline::newest_revision).max();
        let restored_to = archived_to.filter(|to| revision.0 - to.0 >= RESTORED_REVISION_JUMP);
        let tracked_to = self.mirror.as_mut().map(|mirror| mirror.tracker().tracked_to());
        let receipt = RestoreReceipt::find_in(&full.downloaded)?;
        if let Some(why) = new_timeline.or_else(|| self.why_new_timeline(&full).map(str::to_owned)) {
            self.record_untracked(None).await?;
            self.begin_timeline(self.backup.described(&full), why, receipt.as_ref()).await?;
            if let Some(mirror) = &mut self.mirror {
                mirror.tracker().abandon();
            }
        } else if tracked_to < self.writer.catalog().current().newest_revision() {
            self.record_untracked(Some(revision)).await?;
        }

        if let Some(receipt) = receipt {
            self.take_in_receipt(receipt).await?;
        }
        let taken = self.backup.store_full(&full, self.writer.catalog().current().id).await?;
        self.record_full(&full, taken).await?;
        let timeline = self.writer.catalog().current();
        let head = timeline.tail_head.unwrap_or_default();
        self.previous = known_end(timeline, head).1;

        self.collections = Collections::new(std::mem::take(&mut full.milvus.census), revision);
        if let Some(milvus) = &self.backup.milvus {
            let tracker = self.new_tracker(std::mem::take(&mut full.milvus.kept)).await?;
            let modified_since = tracker.has_any_in_use().then_some(last_complete);
            let mut tracker = begun(tracker, revision, History::AfterGap).await?;
            resume_unchanged_absences(&mut tracker, &full)?;
            if let Some(complete) = self.writer.catalog().current().mirrored_to
                && tracker.has_assumed_uses()
            {
                let anew = referenced_after(&full.downloaded, tracker.references(), |_| Some(complete))?;
                tracker.doubt_assumed_uses(complete, |path| anew.contains(path));
            }
            let are_losses_named = !self.writer.catalog().timelines().any(Timeline::lacks_more_than_named);
            if are_losses_named && let Some(restored_to) = restored_to {
                let mut anew = referenced_after(&full.downloaded, tracker.references(), |_| Some(restored_to))?;
                // the restored point may have lacked an object, while an earlier timeline has one of that name
                let missing = self.writer.catalog().timelines().flat_map(Timeline::missing_objects);
                anew.extend(missing.map(ToString::to_string));
                tracker.inherit_all_but(&anew);
            }
            self.start_mirror(tracker, milvus, modified_since, &full.milvus.roots);
            self.adopt_from_shards(milvus).await?;
        }

        (self.is_source_known, self.is_state_unknown) = (true, false);
        (self.skip_to, self.skip_end, self.up_to_date) = (head.max(revision), None, None);
        self.goal = self.goal.map(|_| revision);
        Ok(())
    }

    /// Why a full snapshot does not belong to the current timeline.
    fn why_new_timeline(&self, full: &FullSnapshot) -> Option<&'static str> {
        let source = self.backup.described(full);
        let timeline = self.writer.catalog().current();
        let revision = full.downloaded.revision;

        // A restored store may have the same cluster ID. Its revision is then lower or far higher, or its term lower.
        let has_jumped = |had: Revision| had > revision || revision.0 - had.0 >= RESTORED_REVISION_JUMP;
        let has_lower_term =
            timeline.newest_full().is_some_and(|had| had.taken.raft_term > full.downloaded.member.term.0);
        let is_other = timeline.source.cluster != source.cluster
            || timeline.newest_revision().is_some_and(has_jumped)
            || has_lower_term
            || contradicts(timeline, full);

        if self.writer.catalog().is_rebuilt() {
            Some("the catalog was rebuilt; the earlier timelines stay as they are")
        } else if is_other {
            Some("the source was replaced or restored")
        } else if timeline.source.objects != source.objects {
            Some("the backup of Milvus's objects was turned on or off")
        } else {
            let milvus = self.backup.milvus.as_ref();
            milvus.is_some_and(|milvus| !milvus.continues(&timeline.source, &full.milvus.roots)).then_some(OTHER_MILVUS)
        }
    }

    /// Records that the objects of archived revisions are not known, where they were not copied and will not be
    /// tracked. `tracked_from` is the revision at which tracking continues on this timeline.
    async fn record_untracked(&mut self, tracked_from: Option<Revision>) -> Result<()> {
        let timeline = self.writer.catalog().current();
        let oldest = timeline.fulls.values().map(|full| full.taken.revision).min();
        let (Some(oldest), Some(newest)) = (oldest, timeline.newest_revision()) else { return Ok(()) };
        let from = timeline.mirrored_to.map_or(oldest, Revision::next);
        let to = tracked_from.map_or(newest, |tracked| newest.min(tracked.before()));

        let is_recorded = timeline.holes.values().any(|hole| (hole.found.from, hole.found.to) == (from, Some(to)));
        if !timeline.source.objects || from > to || is_recorded {
            return Ok(());
        }
        let cause = "the backup was interrupted before their objects were copied, and the source no longer has that \
                     history";
        let hole = HoleFound::unnamed(from, Some(to), HoleCause::NotCopied, cause);
        self.writer.append(RecordBody::HoleFound(hole)).await
    }

    /// A time before which every write to Milvus's bucket is known to the archive.
    fn last_complete_at(&self) -> SystemTime {
        let until = self.writer.catalog().protection().metadata_until_ms.unwrap_or_default().min(UnixMillis::now());
        let since_epoch = Duration::from_millis(until.since(UnixMillis(0)));
        SystemTime::UNIX_EPOCH + since_epoch.saturating_sub(MODIFIED_MARGIN)
    }

    /// Reads the object index for a tracker. Rebuilds a damaged one first, since the mirror can't continue without it.
    async fn new_tracker(&mut self, references: Vec<References>) -> Result<ObjectTracker> {
        let backup = self.backup;
        let from = backup.milvus.as_ref().map(|milvus| &milvus.bucket);
        let identities = available_identities(backup);
        let index = rebuild::read_or_rebuild(&mut self.writer, from, &identities, &backup.reporter).await?;
        let catalog = self.writer.catalog().clone();
        Ok(spawn_blocking(move || ObjectTracker::new(references, Known::of(&index, &catalog))).await?)
    }

    /// `modified_since`: after a gap, objects that were written since this time are compared with the archive.
    fn start_mirror(
        &mut self,
        tracker: ObjectTracker,
        milvus: &MilvusBucket,
        modified_since: Option<SystemTime>,
        roots: &[String],
    ) -> &mut Mirror {
        let backup = self.backup;
        let mirror = match &mut self.mirror {
            Some(mirror) => {
                mirror.restart(tracker);
                mirror
            }
            none => {
                let from = milvus.bucket.clone();
                let to = backup.bucket().clone();
                none.insert(Mirror::new(tracker, from, to, backup.seal_to.clone(), milvus.parallel))
            }
        };
        let configured = backup.config.milvus.as_ref().and_then(|section| section.pack_from);
        mirror.pack_from(configured.unwrap_or(PACK_FROM_DEFAULT));
        if self.follows_expiry {
            mirror.avoid_plain_names();
        }
        if let Some(since) = modified_since {
            mirror.compare_modified(&milvus.objects_at.prefix(), since);
        }
        mirror.report_others(milvus, roots, &backup.reporter);
        mirror
    }

    /// Lets a mirror that has just started use what shards have copied for the first backup.
    async fn adopt_from_shards(&mut self, milvus: &MilvusBucket) -> Result<()> {
        let backup = self.backup;
        let catalog = self.writer.catalog();
        let files = shards::pending_receipts(backup.bucket(), catalog).await?;
        if files.is_empty() {
            return Ok(());
        }
        let Some(mirror) = self.mirror.as_mut() else { return Ok(()) };

        if expire::has_objects_to_delete(catalog) || expire::marker::may_still_delete(backup.bucket()).await? {
            backup.reporter.warn(
                "the copies of the shards are not adopted, and this backup copies all objects itself: an unfinished \
                 `expire` may still delete the shards' copies",
            );
        } else {
            // a run that continues an earlier one begins at an older revision than the shards have seen
            let newest = backup.source.fit_members().await?.into_iter().map(|member| member.revision).max();
            let until = newest.unwrap_or_default().max(mirror.tracker().tracked_to());
            let prefix = milvus.objects_at.prefix();
            let may_delete = !backup.config.append_only;
            mirror.adopt_from_shards(files, prefix, until, catalog.clone(), may_delete, backup.reporter.clone());
        }
        Ok(())
    }
}

/// Why a timeline begins when a Milvus appears, or when the settings select another one.
pub(super) const OTHER_MILVUS: &str = "the backup now copies the objects of a different Milvus";

fn describe_writer(backup: &BackupJob, source: Source) -> Opened {
    Opened { source, sealed_to: backup.seal_to.texts(), program: Some(build::name()) }
}

/// Requests the referenced objects. With millions of them that takes long, and the agent must go on responding.
async fn begun(mut tracker: ObjectTracker, at: Revision, history: History) -> Result<ObjectTracker> {
    let begin = move || {
        tracker.begin(at, history);
        tracker
    };
    Ok(spawn_blocking(begin).await?)
}

/// A missing object whose key was not written during a gap is still the one that the revisions before the gap lack.
fn resume_unchanged_absences(tracker: &mut ObjectTracker, full: &FullSnapshot) -> Result<()> {
    let missing = tracker.missing_written_again();
    if missing.is_empty() {
        return Ok(());
    }
    let changed = referenced_after(&full.downloaded, tracker.references(), |path| missing.get(path).copied())?;
    tracker.resume_after_gap(|path, _| !changed.contains(path));
    Ok(())
}

/// Refuses to write in clear into an encrypted archive, unless that is allowed.
pub(crate) fn check_encryption(backup: &BackupJob, catalog: &Catalog) -> Result<()> {
    let recipients = catalog.sealed_to();
    if recipients.is_empty() || !backup.seal_to.is_empty() || backup.config.allow_unencrypted {
        return Ok(());
    }
    let placeholder = ["PUBLIC-KEY".to_owned()];
    let recipients = if catalog.has_unknown_recipients() { &placeholder } else { recipients };
    let cause = "the archive is encrypted, but no recipients are set, so new data would be written without encryption";
    Err(Error::new(ErrorKind::Config, cause).advise(format!(
        "add `recipients: [{}]` to the configuration, or pass --recipient {}. To write without encryption from now on, \
         set `allow-unencrypted: true`, or pass --allow-unencrypted",
        recipients.join(", "),
        recipients.join(" --recipient ")
    )))
}

/// Like `check_encryption`, for the copies of shards, which no record describes yet.
pub(crate) async fn check_encryption_of_shards(backup: &BackupJob) -> Result<()> {
    if backup.config.allow_unencrypted {
        return Ok(());
    }
    shards::check_encryption(backup.bucket(), &backup.seal_to).await
}

/// Like `check_encryption`, for a new archive.
pub(crate) async fn check_encryption_of_new(backup: &BackupJob) -> Result<()> {
    check_encryption_of_shards(backup).await?;
    if backup.seal_to.is_empty() && backup.config.requires_choice_of_encryption && !backup.config.allow_unencrypted {
        let cause = "no recipients are set, so everybody who can read the new archive could read all data";
        return Err(Error::new(ErrorKind::Config, cause).advise(concat!(
            "run `",
            eyrie_text::command_name!("keygen"),
            " eyrie-backup.key`, and put the public key into `recipients` or --recipient. For an archive without \
             encryption, set `allow-unencrypted: true`, or pass --allow-unencrypted"
        )));
    }
    Ok(())
}

/// Takes the first full snapshot of a timeline. Detects wrong settings before anything is written.
pub(crate) async fn first_full(backup: &BackupJob) -> Result<FullSnapshot> {
    let full = backup.read_full().await?;
    if let Some(milvus) = &backup.milvus {
        misplaced::check(milvus, &full.milvus).await?;
    }
    Ok(full)
}

/// The private keys, if configured: only an agent with drills on an encrypted archive has them.
pub(super) fn available_identities(backup: &BackupJob) -> Identities {
    Identities::load(backup.config.agent.drill_identity.as_ref()).unwrap_or_default()
}

/// Digest of the last archived revision, if known, and the hash that the next segment must reference.
pub(super) fn known_end(timeline: &Timeline, head: Revision) -> (Option<[u8; 32]>, [u8; 32]) {
    if let Some(piece) = timeline.tail.values().next_back().filter(|piece| piece.segment.last == head) {
        let named = piece.segment.followed_as.unwrap_or(piece.segment.plain.sha256);
        return (piece.segment.end.map(|end| end.0), named.0);
    }
    let full = timeline.fulls.values().find(|full| full.taken.revision == head);
    full.map_or((None, [0; 32]), |full| (full.taken.end.map(|end| end.0), full.taken.plain.sha256.0))
}

/// Whether the timeline has the revision of a full snapshot with another content. A compaction up to that revision may
/// remove its deletions, so a snapshot without any of its changes can only be compared by the number of keys.
fn contradicts(timeline: &Timeline, full: &FullSnapshot) -> bool {
    let revision = full.downloaded.revision;
    let has_other_end = known_end(timeline, revision).0.zip(full.end).is_some_and(|(known, end)| known != end);
    let mut same_revision = timeline.fulls.values().filter(|had| had.taken.revision == revision);
    has_other_end || same_revision.any(|had| had.taken.keys != full.downloaded.key_count)
}

pub(super) fn anchor_of(full: &FullSnapshot) -> ResumePoint {
    // during a compaction up to its revision, a snapshot and a watch need not have the same deletions
    let is_comparable = full.downloaded.digest.compact_revision < full.downloaded.revision.0;
    let digest = if is_comparable { full.end } else { None };
    ResumePoint { cluster: full.downloaded.member.cluster, revision: full.downloaded.revision, digest }
}
