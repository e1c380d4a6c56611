//! Small objects that wait together are stored in packs, and each stays readable, repairable and findable by itself.

use std::time::Duration;

use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::download;
use eyrie_archive::unguarded::index::{read_index, rebuild, store_sorted};
use eyrie_archive::unguarded::pack::PackWriter;
use eyrie_capture::objects::tracker::{History, Known, ObjectTracker};
use eyrie_capture::objects::{Mirror, repair};
use eyrie_catalog::record::ObjectsMirrored;
use eyrie_catalog::{Entry, Index, Line, RecordBody, Revision, names};
use eyrie_milvus_formats::proto::{Binlog, FieldBinlog, SegmentInfo};
use eyrie_milvus_formats::{ObjectRoot, References, Roots};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::crypto::{Identities, Recipients, keygen};
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_test_support::says;
use prost::Message;

use crate::common::sample::{Sample, contents, hasty};

const OBJECTS: i64 = 150;
const REVISION: Revision = Revision(10);

fn name(log: i64) -> String {
    format!("files/insert_log/1/2/3/100/{log}")
}

fn content(path: &str) -> String {
    format!("the rows of {path}\n").repeat(20)
}

/// The value of a key with these logs of a field.
pub(super) fn logs_of(field_id: i64, logs: impl Iterator<Item = i64>) -> Vec<u8> {
    let binlogs = logs.map(|log_id| Binlog { log_id, ..Binlog::default() }).collect();
    FieldBinlog { field_id, binlogs, ..FieldBinlog::default() }.encode_to_vec()
}

/// The references of a flushed segment with these logs.
pub(super) fn references_to(logs: impl Iterator<Item = i64>) -> References {
    let mut references = References::new(Roots::new("by-dev"), ObjectRoot::bucket("files"));
    references.put(b"by-dev/meta/datacoord-meta/binlog/1/2/3/100", &logs_of(100, logs));
    let segment = SegmentInfo { id: 3, collection_id: 1, partition_id: 2, state: 4, ..SegmentInfo::default() };
    references.put(b"by-dev/meta/datacoord-meta/s/1/2/3", &segment.encode_to_vec());
    references
}

/// A Milvus with one flushed segment, and an archive that has its keys.
struct Scene {
    milvus: Bucket,
    writer: Writer,
    faults: FaultInjector,
    mirror: Mirror,
}

impl Scene {
    async fn new(objects: i64, seal_to: Recipients) -> Self {
        let milvus = hasty();
        for log in 1..=objects {
            milvus.put(&name(log), content(&name(log))).await.unwrap();
        }
        let references = references_to(1..=objects);

        let mut sample = Sample::open(1).await;
        sample.full(REVISION.0).await;
        let (archive, faults) = FaultInjector::over(&sample.bucket);
        let writer = Writer::join(&archive, &OpenOptions::default()).await.unwrap();
        let mut tracker = ObjectTracker::new(vec![references], Known::of(&Index::new(), writer.catalog()));
        tracker.begin(REVISION, History::AfterGap);
        let mut mirror = Mirror::new(tracker, milvus.clone(), archive, seal_to, 4);
        mirror.pack_from(100);
        faults.restart_count();
        Self { milvus, writer, faults, mirror }
    }

    /// Runs the mirror for at most this many steps, and returns whether all is recorded.
    async fn copy(&mut self, steps: usize) -> bool {
        for _ in 0..steps {
            self.mirror.pump();
            if self.mirror.is_due() {
                self.mirror.settle(&mut self.writer).await.unwrap();
            }
            if self.mirror.is_settled() {
                return true;
            }
            tokio::time::timeout(Duration::from_millis(100), self.mirror.next()).await.unwrap_or(Ok(())).unwrap();
        }
        false
    }

    async fn entries(&self) -> Vec<Entry> {
        read_index(self.writer.bucket(), self.writer.catalog()).await.unwrap().entries().collect()
    }

    async fn must_read_all(&self, keys: &Identities) {
        let entries = self.entries().await;
        assert_eq!(entries.len() as i64, OBJECTS);
        for entry in entries {
            self.faults.restart_count();
            let bytes = download::object(self.writer.bucket(), keys, &entry).await.unwrap();
            assert_eq!(bytes, content(entry.source.as_str()));
            assert_eq!(self.faults.calls(), 1, "{:?}", self.faults.log());
        }
    }

    async fn files(&self, folder: &str) -> Vec<String> {
        contents(self.writer.bucket()).await.into_keys().filter(|name| name.starts_with(folder)).collect()
    }
}

fn key_pair() -> (Recipients, Identities) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("key");
    let public = keygen(&file, "now").unwrap().to_string();
    (Recipients::parse([public.as_str()]).unwrap(), Identities::parse(&std::fs::read_to_string(file).unwrap()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn many_objects_cost_a_few_requests_and_each_is_read_with_one() {
    for (seal_to, keys) in [(Recipients::none(), Identities::default()), key_pair()] {
        let mut scene = Scene::new(OBJECTS, seal_to).await;
        assert!(scene.copy(2000).await);

        assert!(scene.faults.calls() < 30, "{:?}", scene.faults.log());
        assert_eq!(scene.files(names::OBJECTS).await, [""; 0]);
        assert_eq!(scene.writer.catalog().current().mirrored_to, Some(REVISION));
        scene.must_read_all(&keys).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_objects_of_one_flush_get_files_of_their_own() {
    let mut scene = Scene::new(20, Recipients::none()).await;
    assert!(scene.copy(2000).await);

    assert_eq!(scene.files(names::OBJECTS).await.len(), 20);
    assert_eq!(scene.files(names::PACKS).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_recorded_until_its_pack_is_stored() {
    let mut scene = Scene::new(OBJECTS, Recipients::none()).await;
    scene.faults.on(Action::Write, Fault::Full);
    assert!(!scene.copy(300).await);
    assert_eq!(scene.entries().await, []);
    assert!(scene.mirror.mirrored_to(scene.writer.catalog(), None) < Some(REVISION));

    scene.faults.clear();
    assert!(scene.copy(2000).await);
    scene.must_read_all(&Identities::default()).await;
}

#[tokio::test(start_paused = true)]
async fn a_lost_index_is_rebuilt_from_encrypted_packs_without_a_key() {
    let (seal_to, keys) = key_pair();
    let mut scene = Scene::new(OBJECTS, seal_to).await;
    assert!(scene.copy(2000).await);
    for file in scene.files(names::INDEX).await {
        scene.writer.bucket().delete(&file).await.unwrap();
    }

    rebuild::read_or_rebuild(&mut scene.writer, None, &Identities::default(), &Reporter::none()).await.unwrap();
    assert!(scene.writer.catalog().current().holes.is_empty());
    scene.must_read_all(&keys).await;
}

#[tokio::test(start_paused = true)]
async fn a_damaged_object_in_a_pack_is_not_adopted_and_can_be_repaired() {
    let mut scene = Scene::new(OBJECTS, Recipients::none()).await;
    assert!(scene.copy(2000).await);
    let archive = scene.writer.bucket().clone();
    let victim = scene.entries().await.remove(7);
    let at = names::packed_at(&victim.stored.path).unwrap();
    let mut pack = archive.read(names::pack(at.pack).as_str()).await.unwrap().to_vec();
    pack[at.offset as usize] ^= 1;
    archive.put(names::pack(at.pack).as_str(), pack).await.unwrap();
    assert!(download::object(&archive, &Identities::default(), &victim).await.is_err());

    let without_index = crate::common::sample::copy_of(&contents(&archive).await).await;
    for file in scene.files(names::INDEX).await {
        without_index.delete(&file).await.unwrap();
    }
    let rebuilt = rebuild::read(&without_index, scene.writer.catalog(), None, &Identities::default()).await.unwrap();
    assert_eq!(Vec::from_iter(&rebuilt.unconfirmed), [&victim.source]);

    let repaired = repair::objects(&mut scene.writer, &scene.milvus, 2, &[victim.source.to_string()]).await.unwrap();
    assert_eq!(repaired.copied, 1);
    scene.must_read_all(&Identities::default()).await;
}

impl Scene {
    /// Records an index file, as retention does when it moves objects.
    async fn record(&mut self, lines: Vec<Line>) {
        let piece = store_sorted(self.writer.bucket(), self.writer.catalog(), lines.into_iter()).await.unwrap();
        let record =
            ObjectsMirrored { piece, objects: 0, bytes: 0, stored_bytes: 0, mirrored_to: None, repaired: Vec::new() };
        self.writer.append(RecordBody::ObjectsMirrored(record)).await.unwrap();
    }

    /// Expires the first object, and merges the index, which then has no trace of it.
    async fn forget_first_object(&mut self) {
        let bucket = self.writer.bucket().clone();
        let keys = Identities::default();
        let mut reading = rebuild::read(&bucket, self.writer.catalog(), None, &keys).await.unwrap();
        let source = self.entries().await.remove(0).source;
        reading.index.take([Line::Removed { source, stored: None }]);
        let merged = reading.merged(&bucket, self.writer.catalog()).await.unwrap();
        merged.record(&mut self.writer, &Reporter::none()).await.unwrap();
    }

    async fn lose_newest_index_file_and_rebuild(&mut self) {
        let lost = self.writer.catalog().pieces().last().unwrap().1.stored.path.to_string();
        self.writer.bucket().delete(&lost).await.unwrap();
        rebuild::read_or_rebuild(&mut self.writer, None, &Identities::default(), &Reporter::none()).await.unwrap();
        assert!(self.writer.catalog().is_index_rebuilt());
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_does_not_bring_back_an_expired_object_from_a_known_pack() {
    let mut scene = Scene::new(OBJECTS, Recipients::none()).await;
    assert!(scene.copy(2000).await);
    scene.forget_first_object().await;
    scene.record(Vec::new()).await;

    scene.lose_newest_index_file_and_rebuild().await;
    assert_eq!(scene.entries().await.len() as i64, OBJECTS - 1);
    assert!(scene.writer.catalog().current().holes.is_empty());
}

#[tokio::test(start_paused = true)]
async fn expired_objects_in_packs_cannot_hide_missing_ones() {
    let mut scene = Scene::new(OBJECTS, Recipients::none()).await;
    assert!(scene.copy(2000).await);
    scene.forget_first_object().await;

    scene.lose_newest_index_file_and_rebuild().await;
    let causes: Vec<&str> = scene.writer.catalog().current().holes.values().map(|hole| &*hole.found.cause).collect();
    assert!(causes.iter().any(|cause| says!(cause, "objects_are_unknown")), "{causes:?}");
}

#[tokio::test(start_paused = true)]
async fn moved_objects_are_found_again_after_the_index_file_of_their_move_is_lost() {
    let mut scene = Scene::new(OBJECTS, Recipients::none()).await;
    assert!(scene.copy(2000).await);
    let archive = scene.writer.bucket().clone();
    let old_packs = scene.files(names::PACKS).await;
    let mut pack = PackWriter::default();
    let moved = |entry: Entry| pack.add(&entry, content(entry.source.as_str()).as_bytes()).unwrap();
    let lines =
        scene.entries().await.into_iter().map(moved).map(|entry| Line::Mirrored(Entry { uses: Vec::new(), ..entry }));
    let lines = lines.collect();
    pack.store(&archive).await.unwrap();
    scene.record(lines).await;
    for pack in old_packs {
        archive.delete(&pack).await.unwrap();
    }

    scene.lose_newest_index_file_and_rebuild().await;
    scene.must_read_all(&Identities::default()).await;
    assert!(scene.writer.catalog().current().holes.is_empty());
}
