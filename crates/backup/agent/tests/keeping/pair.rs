//! Consistency of metadata and objects. A simulated Milvus (`fast_milvus.rs`) runs with a mirror that is slow,
//! interrupted and given wrong responses, with retention that deletes as much as it may and is interrupted, too, and
//! with restores, after which another timeline has the same revisions and writes the same names again. No revision that
//! the archive reports as recoverable may lack an object, or have one with another content. `EYRIE_LONG=1` tests 10,000
//! histories.

#![allow(clippy::disallowed_methods, reason = "how long a test runs is set from outside")]

use std::time::Duration;

use eyrie_archive::change::RevisionChanges;
use eyrie_archive::progress::Reporter;
use eyrie_archive::segment::Segment;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::index::read_index;
use eyrie_archive::unguarded::{self, download, upload};
use eyrie_capture::maintenance::expire::{Deleted, finish};
use eyrie_capture::objects::milvus::apply;
use eyrie_capture::objects::tracker::{History, Known, ObjectTracker, Recheck};
use eyrie_capture::objects::{IndexReads, Mirror};
use eyrie_catalog::record::{
    Depth, GapCause, GapFound, HoleFound, ObjectsRemoved, Opened, Progress, Source, TailCut, TimelineBegan, Verified,
};
use eyrie_catalog::retention::{ByUse, Period, Policy, Rule, plan, plan_objects};
use eyrie_catalog::{RecordBody, Revision, RevisionRange, SourcePath, UnixMillis, names};
use eyrie_milvus_formats::{ObjectRoot, References, Roots};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::testing::faults::FaultInjector;
use eyrie_test_support::says;

use super::fast_milvus::{Chance, Milvus};
use crate::common::sample::{HOUR, hasty, now, stored_full};

const HISTORIES: [u64; 2] = [250, 10_000];
const STEPS: u64 = 80;

#[test]
fn no_recoverable_revision_needs_an_object_that_is_not_there() {
    let histories = HISTORIES[usize::from(std::env::var_os("EYRIE_LONG").is_some())];
    let one: Option<u64> = std::env::var("EYRIE_SEED").ok().and_then(|seed| seed.parse().ok());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let mut all = Seen::default();
    for seed in one.map_or(0..histories, |seed| seed..seed + 1) {
        println!("history {seed}; repeat it with EYRIE_SEED={seed}");
        let seen = runtime.block_on(async { World::new(seed).await.live().await });
        all.whole += seen.whole;
        all.required += seen.required;
        all.holes += seen.holes;
        all.kills += seen.kills;
        all.deleted += seen.deleted;
        all.expired += seen.expired;
        all.restores += seen.restores;
        all.older += seen.older;
        all.rewritten += seen.rewritten;
        all.resumed += seen.resumed;
    }
    eprintln!("{all:?}");
    let enough = |count: u64, of_ten: u64| one.is_some() || count * 10 >= histories * of_ten;
    let met = enough(all.whole, 150) && enough(all.required, 800) && enough(all.kills, 3) && enough(all.deleted, 40);
    let met = met && enough(all.expired, 1) && enough(all.restores, 2) && enough(all.older, 8);
    let met = met && (one.is_some() || all.rewritten * 20 > histories && all.resumed * 20 > histories);
    assert!(met, "these histories try next to nothing: {all:?}");
    assert!(one.is_some() || all.holes > histories / 10, "the collector never comes first: {all:?}");
}

/// Coverage of the test.
#[derive(Debug, Default)]
struct Seen {
    whole: u64,
    required: u64,
    holes: u64,
    kills: u64,
    deleted: u64,
    /// Objects deleted by retention.
    expired: u64,
    restores: u64,
    /// Recoverable revisions of earlier timelines.
    older: u64,
    /// Manifests written again with another content.
    rewritten: u64,
    /// Runs that began without the whole index.
    resumed: u64,
}

/// A running mirror.
struct Running {
    writer: Writer,
    mirror: Mirror,
    followed: i64,
    heard: Vec<RevisionChanges>,
    previous: [u8; 32],
}

struct World {
    chance: Chance,
    milvus: Milvus,
    /// The archive without fault injection.
    archive: Bucket,
    lying: Bucket,
    faults: FaultInjector,
    seed: u64,
    seen: Seen,
}

impl World {
    async fn new(seed: u64) -> Self {
        let archive = hasty();
        let (lying, faults) = FaultInjector::over(&archive);
        let mut chance = Chance(seed);
        let milvus = Milvus::new(hasty(), chance.below(3) > 0);
        let mut world = Self { chance, milvus, archive, lying, faults, seed, seen: Seen::default() };
        for _ in 0..world.chance.below(10) {
            world.milvus.step(&mut world.chance).await;
        }
        world
    }

    async fn live(mut self) -> Seen {
        self.faults.by_chance(self.seed, if self.chance.below(2) == 0 { 0 } else { 30 });
        let mut running = self.begin().await;
        for _ in 0..STEPS {
            match self.chance.below(20) {
                0..=7 => self.milvus.step(&mut self.chance).await,
                8..=10 => self.follow(&mut running),
                11..=14 => self.copy(&mut running).await,
                15..=16 => self.cut(&mut running).await,
                17 => running.mirror.settle(&mut running.writer).await.unwrap(),
                18 => match self.chance.below(7) {
                    0 => {
                        drop(running);
                        self.seen.kills += 1;
                        running = self.begin().await;
                    }
                    4 | 6 => {
                        drop(running);
                        self.expire().await;
                        running = self.begin().await;
                    }
                    5 => {
                        drop(running);
                        self.milvus.restore(&mut self.chance).await;
                        self.seen.restores += 1;
                        running = self.begin().await;
                    }
                    1 => self.full(&mut running).await,
                    3 => self.milvus.upgrade(),
                    2 => self.milvus.compacted = self.milvus.revision - self.chance.below(20) as i64,
                    _ => running.mirror.tracker().recheck(Recheck::All),
                },
                _ => self.check().await,
            }
        }
        if self.seed.is_multiple_of(2) {
            // a run that began without the whole index reads it now
            tokio::time::sleep(Duration::from_millis(HOUR as u64)).await;
        }
        // no more changes: eventually everything is processed, copied and recorded
        self.faults.clear();
        for _ in 0..200 {
            self.follow(&mut running);
            self.copy(&mut running).await;
            running.mirror.settle(&mut running.writer).await.unwrap();
            self.cut(&mut running).await;
            if running.mirror.is_settled() && running.followed == self.milvus.revision {
                break;
            }
            tokio::time::sleep(Duration::from_secs(3)).await;
        }
        let head = running.writer.catalog().current().tail_head.unwrap();
        assert_eq!(head.0, self.milvus.revision);
        let mirrored_to = running.mirror.mirrored_to(running.writer.catalog(), None);
        if mirrored_to.is_some() {
            running
                .writer
                .append(RecordBody::Progress(Progress { revision: head, mirrored_to, up_to_date_ms: None }))
                .await
                .unwrap();
        }
        assert_eq!(running.writer.catalog().current().mirrored_to, Some(head), "in the end all is mirrored, or a hole");
        self.check().await;
        self.seen.holes = running.writer.catalog().current().holes.len() as u64;
        (self.seen.deleted, self.seen.rewritten) = (self.milvus.deleted, self.milvus.rewritten);
        self.seen
    }

    fn references(&self) -> References {
        References::new(Roots::new("by-dev"), ObjectRoot::bucket("files"))
    }

    /// Starts like a real run: from a full snapshot if the archive can't be continued, otherwise from the last mirrored
    /// revision.
    async fn begin(&mut self) -> Running {
        loop {
            // a truncated listing ends a run; the next one starts again
            if let Some(running) = self.begin_once().await {
                return running;
            }
        }
    }

    async fn begin_once(&mut self) -> Option<Running> {
        let source = Source { cluster: "aa".into(), milvus_roots: vec!["by-dev".into()], objects: true };
        let opened = Opened { source, sealed_to: Vec::new(), program: None };
        let mut writer = Writer::open(&self.lying, &opened, &OpenOptions::default()).await.ok()?;
        finish(&mut writer, &Reporter::none(), &mut Deleted::default()).await.unwrap();
        if writer.catalog().current().id.0 != self.milvus.line {
            self.other_history(&mut writer).await;
        }
        let line = writer.catalog().current().clone();
        let oldest = line.fulls.values().map(|full| full.taken.revision).min();
        let head = line.tail_head.filter(|head| head.0 >= self.milvus.compacted);
        let unwatched = |from: Revision, to: Revision| {
            let cause = "nobody watched".into();
            RecordBody::HoleFound(HoleFound {
                from: from.next(),
                to: Some(to),
                cause,
                code: None,
                objects: Vec::new(),
                count: 1,
                details: Vec::new(),
            })
        };
        let mirrored = line.mirrored_to.or(oldest);
        let (base, previous) = match (head, mirrored) {
            (Some(head), Some(mirrored)) => {
                let base = mirrored.min(head);
                if base.0 >= self.milvus.compacted {
                    (base, [0; 32])
                } else {
                    if base < head {
                        writer.append(unwatched(base, head)).await.unwrap();
                    }
                    (head, [0; 32])
                }
            }
            _ => {
                if let (Some(last), Some(oldest)) = (line.newest_revision(), oldest) {
                    let from = line.mirrored_to.unwrap_or(oldest.before());
                    if from < last {
                        writer.append(unwatched(from, last)).await.unwrap();
                    }
                    let gap = GapFound {
                        from: last.next(),
                        to: None,
                        cause: GapCause::Compacted,
                        detail: "compacted".into(),
                    };
                    writer.append(RecordBody::GapFound(gap)).await.unwrap();
                }
                let revision = Revision(self.milvus.revision);
                take_full(&mut writer, &self.lying, revision).await;
                (revision, [0; 32])
            }
        };
        let history = if Some(base) == mirrored { History::Continuous } else { History::AfterGap };
        let mirror = self.start_mirror(&writer, base, history).await;
        Some(Running { writer, mirror, followed: base.0, heard: Vec::new(), previous })
    }

    async fn start_mirror(&mut self, writer: &Writer, base: Revision, history: History) -> Mirror {
        let mut references = self.references();
        for event in self.milvus.keys_at(base.0) {
            apply(&mut references, &event);
        }
        let references = vec![references];
        let reads = IndexReads::begin(&self.lying, writer.catalog(), &references, base).await.unwrap();
        let ledger = if reads.is_some() {
            self.seen.resumed += 1;
            ObjectTracker::resume(references, writer.catalog(), base)
        } else {
            let index = read_index(&self.lying, writer.catalog()).await.unwrap();
            let mut ledger = ObjectTracker::new(references, Known::of(&index, writer.catalog()));
            ledger.begin(base, history);
            ledger
        };
        let mut mirror = Mirror::new(ledger, self.milvus.bucket.clone(), self.lying.clone(), Recipients::none(), 4);
        mirror.pack_from(self.seed as usize % 3);
        if let Some(reads) = reads {
            mirror.read_index_later(reads);
        }
        mirror
    }

    /// The source now has another history: uncopied objects are missing from the old timeline.
    async fn other_history(&mut self, writer: &mut Writer) {
        let line = writer.catalog().current();
        let oldest = line.fulls.values().map(|full| full.taken.revision.before()).min();
        if let (Some(from), Some(last)) = (line.mirrored_to.or(oldest), line.newest_revision())
            && from < last
        {
            let cause = "nobody watched".into();
            let hole = HoleFound {
                from: from.next(),
                to: Some(last),
                cause,
                code: None,
                objects: Vec::new(),
                count: 1,
                details: Vec::new(),
            };
            writer.append(RecordBody::HoleFound(hole)).await.unwrap();
        }
        let source = writer.catalog().current().source.clone();
        let began = TimelineBegan { parent: None, why: "it was restored".into(), source };
        writer.append(RecordBody::TimelineBegan(began)).await.unwrap();
    }

    /// Runs retention as the command does, a day later: deletes everything that it may, or half of it.
    async fn expire(&mut self) {
        let Ok(mut writer) = Writer::join(&self.lying, &OpenOptions::default()).await else { return };
        let Some((line, full)) = writer.catalog().fulls().last().copied() else { return };
        let up_to = line.chain(full).last().map_or(full.taken.revision, |last| last.segment.last);
        let full = full.seq;
        let depth = Depth::Data;
        let ok = true;
        let damaged = Vec::new();
        let unnamed = Vec::new();
        let verified =
            Verified { full, up_to, depth, ok, files: 1, bytes: 1, damaged, unnamed, addendum: None, took_ms: 1 };
        writer.append(RecordBody::Verified(verified)).await.unwrap();
        let hour = Period::hours(1);
        let policy = Policy {
            fulls: vec![Rule { every: hour, keep: hour }],
            keep_last: 0,
            tail: hour,
            min_age: hour,
            superseded: hour,
            keep_before_loss: false,
        };
        let index = read_index(&self.lying, writer.catalog()).await.unwrap();
        let plan = plan(writer.catalog(), &policy, UnixMillis(now().0 + 24 * HOUR)).unwrap();
        let objects = plan_objects(&plan, &index, &ByUse { current: writer.catalog().current().id });
        if plan.is_empty() && objects.removed.is_empty() {
            return;
        }
        let mut expired = plan.record();
        if !objects.removed.is_empty() {
            let after = writer.catalog().head().seq;
            let nonce = format!("e{}", writer.catalog().head().seq);
            let name = |wrap| names::index(after, &nonce, wrap);
            let list =
                upload::bytes(&self.lying, &Recipients::none(), name, objects.list().into()).await.unwrap().stored;
            let (bytes, stored_bytes) = objects.bytes();
            let count = objects.removed.len() as u64;
            expired.objects = Some(ObjectsRemoved { list, objects: count, bytes, stored_bytes });
            self.seen.expired += count;
        }
        writer.append(RecordBody::Expired(expired)).await.unwrap();
        // sometimes interrupted before the first deletion: the next run completes it
        if self.chance.below(2) == 0 {
            finish(&mut writer, &Reporter::none(), &mut Deleted::default()).await.unwrap();
        }
    }

    fn follow(&mut self, running: &mut Running) {
        let count = 1 + self.chance.below(6) as usize;
        let new: Vec<RevisionChanges> =
            self.milvus.history.iter().filter(|one| one.revision.0 > running.followed).take(count).cloned().collect();
        running.mirror.follow(&new);
        running.followed = new.last().map_or(running.followed, |last| last.revision.0);
        let head = running.writer.catalog().current().tail_head.unwrap_or_default();
        running.heard.extend(new.into_iter().filter(|one| one.revision.0 > head.0));
    }

    async fn copy(&mut self, running: &mut Running) {
        for _ in 0..=self.chance.below(6) {
            running.mirror.continue_reading(running.writer.catalog()).unwrap();
            running.mirror.pump();
            // longer than the pause between retries, so that pending copies complete
            if tokio::time::timeout(Duration::from_millis(50), running.mirror.next()).await.is_err() {
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
        if running.mirror.is_due() {
            running.mirror.settle(&mut running.writer).await.unwrap();
        }
    }

    async fn cut(&mut self, running: &mut Running) {
        let revisions = std::mem::take(&mut running.heard);
        let (Some(first), Some(last)) = (revisions.first(), revisions.last()) else { return };
        let first = first.revision;
        let last = last.revision;
        let events = revisions.iter().map(|one| one.events.len() as u64).sum();
        let bytes = Segment { previous: running.previous, revisions }.encode();
        let line = running.writer.catalog().current().id;
        let nonce = format!("n{}", running.writer.catalog().head().seq);
        let name = |wrap| names::tail(line, first, last, &nonce, wrap);
        let packed = upload::bytes(&self.lying, &Recipients::none(), name, bytes.into()).await.unwrap();
        running.previous = packed.plain.sha256.0;
        let segment = eyrie_catalog::record::Segment {
            first,
            last,
            first_at_ms: now(),
            last_at_ms: now(),
            events,
            end: None,
            followed_as: None,
            inline: None,
            plain: packed.plain,
            stored: packed.stored,
        };
        let mirrored_to = running.mirror.mirrored_to(running.writer.catalog(), Some(last));
        running
            .writer
            .append(RecordBody::TailCut(TailCut {
                segment,
                mirrored_to,
                up_to_date_ms: None,
                milvus: None,
                peaks: Vec::new(),
                rows: None,
            }))
            .await
            .unwrap();
    }

    async fn full(&mut self, running: &mut Running) {
        if let Some(head) = running.writer.catalog().current().tail_head {
            take_full(&mut running.writer, &self.lying, head).await;
        }
    }

    /// Checks that every revision reported as recoverable has every object that the model requires.
    async fn check(&mut self) {
        let catalog = unguarded::open(&self.archive).read_catalog().await.unwrap().whole().unwrap();
        let index = read_index(&self.archive, &catalog).await.unwrap();
        assert_eq!(index.len() as u64, catalog.totals().objects, "what is counted is what is there");
        let stretches = catalog.spans().into_iter().flat_map(|spans| {
            let line = spans.timeline;
            spans.stretches.into_iter().map(move |stretch| (line, stretch))
        });
        for (line, stretch) in stretches {
            let RevisionRange::Span(span) = stretch else { continue };
            let lacks = span.lacks.as_ref().map(ToString::to_string).unwrap_or_default();
            assert!(!says!(lacks, "key_is_not_understood"), "the model writes what Milvus does: {lacks}");
            if span.lacks.is_some() {
                continue;
            }
            for revision in span.from.revision.0..=span.to.revision.0 {
                self.seen.whole += 1;
                self.seen.older += u64::from(line != catalog.current().id);
                for (path, content) in &self.milvus.required[&(line.0, revision)] {
                    self.seen.required += 1;
                    let source = SourcePath::new(path.as_str()).unwrap();
                    let Some(entry) = index.at(&source, line, Revision(revision)) else {
                        panic!(
                            "revision {revision} is listed, and {path} is not in the mirror: {:#?}",
                            catalog.spans()
                        );
                    };
                    assert_eq!(
                        entry.hash,
                        eyrie_catalog::FileHash::from(*content),
                        "revision {revision} would get {path} of another one: {entry:?}"
                    );
                    let uses = entry.uses.iter().any(|one| one.meets(line, Revision(revision), Revision(revision)));
                    assert!(uses, "retention would not know that revision {revision} needs {path}: {entry:?}");
                    let len = download::stored_len(&self.archive, &entry.stored).await.unwrap();
                    assert_eq!(len, Some(entry.stored.len), "{path} of revision {revision}");
                }
            }
        }
    }
}

async fn take_full(writer: &mut Writer, bucket: &Bucket, revision: Revision) {
    let line = writer.catalog().current().id;
    let nonce = format!("n{}", writer.catalog().head().seq);
    let taken = stored_full(bucket, &Recipients::none(), line, revision, &nonce, now()).await;
    writer.append(RecordBody::FullTaken(taken)).await.unwrap();
}
