//! Starts a run: from a new full snapshot, or from the end of an earlier run.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use eyrie_archive::record::{HoleFound, Opened};
use eyrie_archive::{Index, RecordBody, Revision, Timeline, UnixMillis};
use eyrie_milvus::RootFinder;
use eyrie_object_storage::crypto::Identities;
use eyrie_state::ClusterId;

use super::batcher::SegmentBatcher;
use super::merging::Merges;
use super::requests::Requests;
use super::run::{Run, RunSummary, Until};
use super::source_timeout::UnresponsiveSource;
use crate::capture::snapshot::{BackupJob, FullSnapshot, MilvusBucket};
use crate::change::Event;
use crate::objects::tracker::{Known, ObjectTracker};
use crate::objects::{Mirror, misplaced, rebuild};
use crate::repository::catalog::{self, OpenOptions, Writer};
use crate::source::{ChangeStream, ResumePoint};
use crate::{ErrorKind, Result};

impl<'a> Run<'a> {
    pub(super) async fn begin(backup: &'a BackupJob, until: Until, options: &OpenOptions) -> Result<Self> {
        match catalog::read(&backup.archive, options.pinned()).await {
            Ok(reading) => {
                let timeline = reading.catalog.current();
                let meant = backup.milvus.as_ref().is_none_or(|milvus| milvus.continues(&timeline.source, &[]));
                let same = timeline.source.objects == backup.milvus.is_some() && meant;
                if timeline.tail_head.is_some() && same {
                    Self::resume(backup, until, options).await
                } else {
                    Self::with_full(backup, until, options).await
                }
            }
            Err(error) if error.kind == ErrorKind::NoArchive && !options.must_exist => {
                Self::with_full(backup, until, options).await
            }
            Err(error) => Err(error),
        }
    }

    /// Starts with a full snapshot.
    async fn with_full(backup: &'a BackupJob, until: Until, options: &OpenOptions) -> Result<Self> {
        let full = first_full(backup).await?;
        let opened = Opened { source: backup.described(&full), sealed_to: backup.seal_to.texts() };
        let writer = Writer::open(&backup.archive, &opened, options).await?;
        Self::begin_with(backup, writer, until, full).await
    }

    async fn begin_with(backup: &'a BackupJob, writer: Writer, until: Until, mut full: FullSnapshot) -> Result<Self> {
        let mut run = Self::new(backup, writer, until, &full);
        run.finish_sweeps().await?;
        run.record_untracked().await?;
        run.record_first_full(&full).await?;
        run.start_tracker(&mut full, false).await?;
        run.is_source_known = true;
        Ok(run)
    }

    fn new(backup: &'a BackupJob, writer: Writer, until: Until, full: &FullSnapshot) -> Self {
        let anchor = anchor_of(full);
        let revision = Revision(anchor.revision.0);
        let mut run = Self::bare(backup, writer, backup.follow(anchor));
        run.skip_to = revision;
        run.goal = (until == Until::CaughtUp).then_some(revision);
        run
    }

    fn bare(backup: &'a BackupJob, writer: Writer, follow: ChangeStream) -> Self {
        let now = Instant::now();
        let tail = &backup.config.tail;
        Self {
            backup,
            writer,
            mirror: None,
            sweeping: None,
            merges: Merges::default(),
            requests: Requests::default(),
            batcher: SegmentBatcher::new(tail.segment_bytes, tail.segment_age()),
            storing: None,
            follow,
            unresponsive: UnresponsiveSource::default(),
            skip_to: Revision(0),
            skip_end: None,
            previous: [0; 32],
            up_to_date: None,
            full_at: now,
            reconciled_at: now,
            reported_recoverable: Revision(0),
            reported_head: None,
            full: None,
            full_stored: None,
            full_wanted: false,
            anchored: false,
            is_source_known: false,
            digests: BTreeMap::new(),
            goal: None,
            done: RunSummary::default(),
        }
    }

    /// Continues an earlier run. Objects are tracked from the last fully mirrored revision, to include those that were
    /// referenced and released since.
    async fn resume(backup: &'a BackupJob, until: Until, options: &OpenOptions) -> Result<Self> {
        let reading = catalog::read(&backup.archive, options.pinned()).await?;
        let timeline = reading.catalog.current();
        let opened = Opened { source: timeline.source.clone(), sealed_to: backup.seal_to.texts() };
        let mut writer = Writer::open(&backup.archive, &opened, options).await?;
        let timeline = writer.catalog().current();
        let cluster = ClusterId(u64::from_str_radix(&timeline.source.cluster, 16).unwrap_or_default());
        let head = timeline.tail_head.unwrap_or_default();
        let (end, previous) = known_end(timeline, head);
        let mut begin = Begin { base: head, hole: None, tracker: None, roots: Vec::new() };
        if let Some(milvus) = &backup.milvus {
            match Begin::find(backup, &mut writer, head, milvus, until).await? {
                Some(found) => begin = found,
                // the objects of another Milvus instance must be backed up: a full snapshot defines from which revision
                None => return Self::begin_with(backup, writer, until, first_full(backup).await?).await,
            }
        }
        let base = begin.base;
        let digest = if base == head { end } else { None };
        let anchor = ResumePoint { cluster, revision: eyrie_state::Revision(base.0), digest };
        let mut run = Self::bare(backup, writer, backup.follow(anchor));
        (run.skip_to, run.skip_end, run.previous) = (head, end, previous);
        run.finish_sweeps().await?;
        if let Some(hole) = begin.hole {
            run.writer.append(RecordBody::HoleFound(hole)).await?;
        }
        if let (Some(tracker), Some(milvus)) = (begin.tracker, &backup.milvus) {
            let mut mirror = run.mirror_with(tracker, milvus);
            mirror.report_others(milvus, &begin.roots, &backup.reporter);
            run.mirror = Some(mirror);
        }
        if until == Until::CaughtUp {
            run.goal = Some(Revision(i64::MAX));
            run.full_wanted = true;
        } else {
            let quiet = catalog::now().since(newest_full_at(run.writer.catalog().current()));
            run.full_at = Instant::now().checked_sub(Duration::from_millis(quiet)).unwrap_or(run.full_at);
        }
        backup
            .reporter
            .info(format!("continuing at revision {head}; checking that the source's history has not changed"));
        Ok(run)
    }

    fn mirror_with(&self, tracker: ObjectTracker, milvus: &MilvusBucket) -> Mirror {
        let (from, to) = (milvus.bucket.clone(), self.backup.archive.clone());
        Mirror::new(tracker, from, to, self.backup.seal_to.clone(), milvus.parallel)
    }

    /// Stores the first full snapshot of a timeline, or the first one after a gap.
    pub(super) async fn record_first_full(&mut self, full: &FullSnapshot) -> Result<()> {
        let source = self.backup.described(full);
        let timeline = self.writer.catalog().current();
        let revision = Revision(full.downloaded.revision.0);
        let other =
            timeline.source.cluster != source.cluster || timeline.newest_revision().is_some_and(|had| had > revision);
        let kept = timeline.source.objects != source.objects;
        let milvus = self.backup.milvus.as_ref();
        let others = milvus.is_some_and(|milvus| !milvus.continues(&timeline.source, &full.milvus.roots));
        if other || kept || others {
            let why = match (other, kept) {
                (true, _) => "the source is another one, or was restored",
                (_, true) => "objects are kept, or not any more",
                _ => "the objects of another Milvus are kept than before",
            };
            self.begin_timeline(source, why.to_owned()).await?;
        }
        let taken = self.backup.store_full(full, self.writer.catalog().current().id).await?;
        self.record_full(full, taken).await?;
        let timeline = self.writer.catalog().current();
        self.previous = known_end(timeline, timeline.tail_head.unwrap_or_default()).1;
        Ok(())
    }

    /// Records missing objects for revisions that an earlier run did not mirror and that are no longer tracked.
    async fn record_untracked(&mut self) -> Result<()> {
        let timeline = self.writer.catalog().current();
        let oldest = timeline.fulls.values().map(|full| full.taken.revision.before()).min();
        let mirrored_to = timeline.mirrored_to.or(oldest);
        let (Some(mirrored_to), Some(newest), true) =
            (mirrored_to, timeline.newest_revision(), timeline.source.objects)
        else {
            return Ok(());
        };
        if mirrored_to < newest {
            self.writer.append(RecordBody::HoleFound(uncertain(mirrored_to, newest))).await?;
        }
        Ok(())
    }

    async fn read_index(&mut self) -> Result<Index> {
        index_of(self.backup, &mut self.writer).await
    }

    /// Starts tracking the objects that the full snapshot references; moves the references out of it.
    pub(super) async fn start_tracker(&mut self, full: &mut FullSnapshot, keep: bool) -> Result<()> {
        let Some(milvus) = &self.backup.milvus else { return Ok(()) };
        let known = Known::of(&self.read_index().await?, self.writer.catalog());
        let mut tracker = ObjectTracker::new(std::mem::take(&mut full.milvus.kept), known);
        tracker.begin(Revision(full.downloaded.revision.0));
        match &mut self.mirror {
            Some(mirror) => mirror.restart(tracker, keep),
            None => self.mirror = Some(self.mirror_with(tracker, milvus)),
        }
        if let Some(mirror) = &mut self.mirror {
            mirror.report_others(milvus, &full.milvus.roots, &self.backup.reporter);
        }
        Ok(())
    }
}

/// Takes the first full snapshot of a timeline. Detects wrong settings before anything is written.
async fn first_full(backup: &BackupJob) -> Result<FullSnapshot> {
    let full = backup.read_full().await?;
    if let Some(milvus) = &backup.milvus {
        misplaced::check(milvus, &full.milvus).await?;
    }
    Ok(full)
}

/// Reads the object index. Rebuilds a damaged one first, since the mirror can't continue without it.
async fn index_of(backup: &BackupJob, writer: &mut Writer) -> Result<Index> {
    let from = backup.milvus.as_ref().map(|milvus| &milvus.bucket);
    rebuild::read_or_rebuild(writer, from, &available_identities(backup), &backup.reporter).await
}

/// The private keys, if configured: only an agent with drills on an encrypted archive has them.
pub(super) fn available_identities(backup: &BackupJob) -> Identities {
    Identities::load(backup.config.agent.drill_identity.as_ref()).unwrap_or_default()
}

/// The initial tracker state of a resumed run.
struct Begin {
    base: Revision,
    hole: Option<HoleFound>,
    tracker: Option<ObjectTracker>,
    /// Roots of the Milvus instances in the etcd, if its keys could be read.
    roots: Vec<String>,
}

impl Begin {
    /// `None`: an instance must be backed up of which the archive has no objects yet.
    async fn find(
        backup: &BackupJob,
        writer: &mut Writer,
        head: Revision,
        milvus: &MilvusBucket,
        until: Until,
    ) -> Result<Option<Self>> {
        let mut known = Known::of(&index_of(backup, writer).await?, writer.catalog());
        let timeline = writer.catalog().current();
        let oldest_full = timeline.fulls.values().map(|full| full.taken.revision).min();
        let wanted = timeline.mirrored_to.or(oldest_full).unwrap_or(head).min(head);
        for base in [wanted, head] {
            let mut tracker = ObjectTracker::new(milvus.empty(&timeline.source.milvus_roots), known);
            let mut finder = RootFinder::default();
            let load = |event: Event| {
                if let Event::Put { key, .. } = &event {
                    finder.see(key);
                }
                tracker.load(&event);
            };
            if !backup.source.keys_at(eyrie_state::Revision(base.0), load).await? {
                known = tracker.into_known();
                continue;
            }
            let roots: Vec<String> = finder.roots().into_iter().map(|roots| roots.root).collect();
            if !milvus.continues(&timeline.source, &roots) {
                return Ok(None);
            }
            misplaced::check_again(milvus, &tracker, until == Until::CaughtUp, &backup.reporter).await?;
            tracker.begin(base);
            for (seq, hole) in timeline.holes.iter().filter(|(_, hole)| hole.found.to.is_none()) {
                let objects: Vec<String> = hole.found.objects.iter().map(|path| path.as_str().to_owned()).collect();
                tracker.known_hole(*seq, &objects);
            }
            let hole = (base > wanted).then(|| uncertain(wanted, head));
            return Ok(Some(Self { base, hole, tracker: Some(tracker), roots }));
        }
        // the latest archived revision is compacted: the watch reports that, and a full snapshot follows
        let tracker = ObjectTracker::new(milvus.empty(&timeline.source.milvus_roots), known);
        let hole = (head > wanted).then(|| uncertain(wanted, head));
        Ok(Some(Self { base: head, hole, tracker: Some(tracker), roots: Vec::new() }))
    }
}

/// Revisions whose objects were not tracked.
fn uncertain(mirrored_to: Revision, head: Revision) -> HoleFound {
    HoleFound {
        from: mirrored_to.next(),
        to: Some(head),
        cause: "the backup was away before their objects were copied, and the source has compacted that history: what \
                they needed is not known"
            .into(),
        objects: Vec::new(),
        count: 1,
        details: Vec::new(),
    }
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

fn newest_full_at(timeline: &Timeline) -> UnixMillis {
    timeline.newest_full().map_or(UnixMillis(0), |full| full.taken.taken_at_ms)
}

pub(super) fn anchor_of(full: &FullSnapshot) -> ResumePoint {
    ResumePoint { cluster: full.downloaded.member.cluster, revision: full.downloaded.revision, digest: full.end }
}
