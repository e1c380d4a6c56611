//! A large index: merges write little more than what has changed, and a search reads little more than it needs.

use std::time::Duration;

use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::index::{open_lookup, read_index, rebuild, store_sorted};
use eyrie_capture::objects::tracker::ObjectTracker;
use eyrie_capture::objects::{IndexReads, Mirror};
use eyrie_catalog::limits::{INDEX_PART_LINES, INDEX_PIECES_MAX};
use eyrie_catalog::record::{ObjectsMirrored, Progress, Stored};
use eyrie_catalog::{Entry, Index, Line, RecordBody, ReferencedRange, Revision, Sha256, SourcePath, TimelineId, names};
use eyrie_object_storage::crypto::{Identities, Recipients};
use eyrie_object_storage::testing::faults::FaultInjector;
use eyrie_test_support::assert_says;

use super::packs::{logs_of, references_to};
use crate::common::sample::{Sample, contents, hasty};

/// All logs have six digits, so that their names sort like their numbers.
const FIRST_LOG: usize = 100_000;
const TIMELINE: TimelineId = TimelineId(1);
const OBJECTS: usize = 2 * INDEX_PART_LINES + 100;

fn source(number: usize) -> SourcePath {
    SourcePath::new(format!("files/insert_log/1/2/3/100/{}", FIRST_LOG + number)).unwrap()
}

fn mirrored(number: usize) -> Line {
    let source = source(number);
    let sha256 = Sha256::of(&number.to_le_bytes());
    let path = names::object(&source, Default::default()).unwrap();
    let stored = Stored { path, len: 8, hash: sha256.into(), locked_until_ms: None };
    let uses = vec![ReferencedRange { timeline: TIMELINE, from: Revision(10), to: None }];
    let entry = serde_json::json!({
        "source": source, "len": 8, "sha256": sha256, "stored": stored, "lived_ms": 0, "uses": uses,
    });
    Line::Mirrored(serde_json::from_value::<Entry>(entry).unwrap())
}

/// An archive, and the index that it should have.
struct Scene {
    writer: Writer,
    faults: FaultInjector,
    expected: Index,
}

impl Scene {
    async fn new() -> Self {
        let mut sample = Sample::open(1).await;
        sample.full(10).await;
        let (archive, faults) = FaultInjector::over(&sample.bucket);
        let writer = Writer::join(&archive, &OpenOptions::default()).await.unwrap();
        let mut scene = Self { writer, faults, expected: Index::new() };
        scene.record((0..OBJECTS).map(mirrored).collect()).await;
        scene
    }

    async fn record(&mut self, lines: Vec<Line>) {
        let objects = lines.iter().filter(|line| matches!(line, Line::Mirrored(_))).count() as u64;
        self.expected.apply(&lines);
        let piece = store_sorted(self.writer.bucket(), self.writer.catalog(), lines.into_iter()).await.unwrap();
        let bytes = 8 * objects;
        let stored_bytes = 8 * objects;
        let record = ObjectsMirrored { piece, objects, bytes, stored_bytes, mirrored_to: None, repaired: Vec::new() };
        self.writer.append(RecordBody::ObjectsMirrored(record)).await.unwrap();
    }

    /// Each change adds an object, and ends or resumes the use of an old one. Merges when that is due.
    async fn change(&mut self, times: usize) {
        for step in 0..times {
            let old = source(step / 2 * 50);
            let at = Revision(20 + 2 * step as i64);
            let mark = match step % 2 {
                0 => Line::Released { source: old, timeline: TIMELINE, to: at, proof: None },
                _ => Line::Used { source: old, timeline: TIMELINE, from: at },
            };
            self.record(vec![mark, mirrored(OBJECTS + step)]).await;

            if self.writer.catalog().index_merge_due() {
                let merged = rebuild::merge_newest(self.writer.bucket(), self.writer.catalog()).await.unwrap().unwrap();
                assert!(!merged.is_outdated(self.writer.catalog()));
                merged.record(&mut self.writer, &Reporter::none()).await.unwrap();
            }
        }
    }

    /// Runs the mirror until it has nothing more to do.
    async fn run(&mut self, mirror: &mut Mirror) {
        for _ in 0..100 {
            assert!(!mirror.continue_reading(self.writer.catalog()).unwrap());
            mirror.pump();
            if mirror.is_due() {
                mirror.settle(&mut self.writer).await.unwrap();
            }
            tokio::time::timeout(Duration::from_millis(100), mirror.next()).await.unwrap_or(Ok(())).unwrap();
        }
        assert!(mirror.is_settled());
    }

    async fn index_bytes(&self) -> usize {
        let files = contents(self.writer.bucket()).await;
        files.iter().filter(|(name, _)| name.starts_with(names::INDEX)).map(|(_, bytes)| bytes.len()).sum()
    }
}

#[tokio::test]
async fn merges_write_in_proportion_to_the_change() {
    let mut scene = Scene::new().await;
    let whole = scene.index_bytes().await;
    let before_changes = scene.writer.catalog().head().seq;
    scene.change(3 * INDEX_PIECES_MAX + 10).await;

    // nothing was deleted, so this is all that was written
    assert!(scene.index_bytes().await - whole < whole / 3);
    let catalog = scene.writer.catalog();
    assert_eq!(read_index(scene.writer.bucket(), catalog).await.unwrap(), scene.expected);
    assert_eq!(catalog.totals().objects, scene.expected.len() as u64);
    assert!(catalog.pieces_after(before_changes).is_some());
    assert_eq!(catalog.pieces_after(before_changes.next()), None, "merged lines would apply twice");
}

#[tokio::test]
async fn a_search_reads_one_part_of_each_index_file() {
    let mut scene = Scene::new().await;
    scene.change(4).await;
    let lookup = open_lookup(scene.writer.bucket(), scene.writer.catalog());
    scene.faults.restart_count();

    for number in [0, 50, 51, INDEX_PART_LINES - 1] {
        let expected: Vec<Entry> = scene.expected.versions(&source(number)).collect();
        assert_eq!(lookup.versions(&source(number)).await.unwrap(), expected);
    }
    assert_eq!(scene.faults.calls(), 2 + 4, "the list, one part and the small files: {:?}", scene.faults.log());
    assert_eq!(lookup.versions(&source(800_000)).await.unwrap(), []);
    let prefix = "files/insert_log/1/2/3/100/1081";
    let across_parts = lookup.below(prefix).await.unwrap();
    assert!(across_parts.len() == 100 && across_parts.entries().eq(scene.expected.below(prefix)));
}

#[tokio::test]
async fn a_lost_part_takes_only_its_own_lines() {
    let scene = Scene::new().await;
    let archive = scene.writer.bucket();
    let catalog = scene.writer.catalog();
    let part = contents(archive).await.into_keys().find(|name| name.contains("/000002.jsonl")).unwrap();
    archive.delete(&part).await.unwrap();

    assert!(read_index(archive, catalog).await.unwrap_err().to_string().contains(&part));
    let reading = rebuild::read(archive, catalog, None, &Identities::default()).await.unwrap();
    assert_eq!(reading.index.len(), OBJECTS - INDEX_PART_LINES);
    assert_says!(reading.description().unwrap(), "missing_lines_are_counted", INDEX_PART_LINES);
}

#[tokio::test(start_paused = true)]
async fn a_run_continues_without_the_whole_index_and_compares_with_it_later() {
    let mut scene = Scene::new().await;
    let at = Revision(10);
    // the first entry has lost its reference, and the index lacks the last referenced object
    let references = vec![references_to((1..=OBJECTS).map(|number| (FIRST_LOG + number) as i64))];
    let archive = scene.writer.bucket().clone();
    assert!(IndexReads::begin(&archive, scene.writer.catalog(), &references, at).await.unwrap().is_none());
    let progress = Progress { revision: at, mirrored_to: Some(at), up_to_date_ms: None };
    scene.writer.append(RecordBody::Progress(progress)).await.unwrap();
    let moved = [references_to(1..=5)];
    assert!(IndexReads::begin(&archive, scene.writer.catalog(), &moved, at).await.unwrap().is_none());

    scene.faults.restart_count();
    let reads = IndexReads::begin(&archive, scene.writer.catalog(), &references, at).await.unwrap().unwrap();
    let milvus = hasty();
    let new = "files/insert_log/1/2/3/101/7";
    for path in [new, source(OBJECTS).as_str()] {
        milvus.put(path, "rows").await.unwrap();
    }
    let tracker = ObjectTracker::resume(references, scene.writer.catalog(), at);
    let mut mirror = Mirror::new(tracker, milvus, archive.clone(), Recipients::none(), 4);
    mirror.read_index_later(reads);

    let key = "by-dev/meta/datacoord-meta/binlog/1/2/3/101".into();
    let value = logs_of(101, 7..=7).into();
    let revision = eyrie_state::Revision(11);
    let events = vec![Event::Put { key, value, create_revision: revision, version: 1, lease: Default::default() }];
    mirror.follow(&[RevisionChanges { revision, received_at: Default::default(), events }]);
    scene.run(&mut mirror).await;
    let parts_read = scene.faults.log().into_iter().filter(|call| names::index_list_of(&call.key).is_some());
    assert_eq!(parts_read.count(), 1, "{:?}", scene.faults.log());
    assert_eq!(mirror.tracker().mirrored_to(), Revision(11));
    assert!(read_index(&archive, scene.writer.catalog()).await.unwrap().get(new).is_some());

    tokio::time::sleep(Duration::from_secs(3600)).await;
    scene.run(&mut mirror).await;
    mirror.settle(&mut scene.writer).await.unwrap();
    let index = read_index(&archive, scene.writer.catalog()).await.unwrap();
    assert!(!mirror.tracker().is_partial() && index.get(source(OBJECTS).as_str()).is_some());
    let released: Vec<SourcePath> =
        index.entries().filter(|entry| entry.uses[0].to.is_some()).map(|entry| entry.source).collect();
    assert_eq!(released, [source(0)]);
}
