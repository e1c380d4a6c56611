//! Milvus's own snapshots in a restore: with local storage, with missing files, and while Milvus restores one.

use std::collections::BTreeMap;

use eyrie_milvus_formats::proto::{Binlog, CollectionInfo, CollectionSchema, FieldBinlog, SegmentInfo, SnapshotInfo};
use eyrie_milvus_formats::{LossImpact, ObjectName, References, Roots};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::whole::{
    Changes, Clearance, MetadataTarget, ObjectMode, ObjectRoot, ObjectsTarget, Request, prepare,
};
use eyrie_test_support::{assert_says, says};
use prost::Message;

use crate::common::snapshot::{Lists, SegmentFile, description};
use crate::common::{Etcd, backup, live_pairs, open_without_keys, take, verbatim};

/// Milvus's `localStorage.path`. The backup sees this folder under another path.
const FOLDER: &str = "/milvus/data";
const SNAPSHOT: &str = "by-dev/meta/datacoord-meta/snapshot/100/7";
const JSON: &str = "snapshots/100/metadata/7.json";
const AVRO: &str = "snapshots/100/manifests/7/201.avro";
const LOG: &str = "insert_log/100/101/201/0/7";
/// A log that a backfill has replaced in the keys.
const OLD_LOG: &str = "insert_log/100/101/201/0/6";
const DROPPED: i32 = 6;
const COMMITTED: i32 = 2;

/// A Milvus with local storage, whose snapshot holds a dropped segment.
struct Source {
    etcd: Etcd,
    folder: Bucket,
}

impl Source {
    /// `log` is the file that the snapshot names.
    async fn start(log: &str) -> Self {
        let mut etcd = Etcd::start().await;
        let folder = Bucket::memory();
        folder.put(LOG, "rows").await.unwrap();
        folder.put(JSON, description(FOLDER, &[201], "")).await.unwrap();
        folder.put(AVRO, encode_segment(&format!("{FOLDER}/{log}"), Lists::Sized)).await.unwrap();

        let schema = Some(CollectionSchema { name: "birds".into(), ..CollectionSchema::default() });
        let collection = CollectionInfo { id: 100, schema, ..CollectionInfo::default() };
        etcd.put("by-dev/meta/root-coord/database/collection-info/1/100", collection.encode_to_vec()).await;
        let segment = SegmentInfo { id: 201, state: DROPPED, storage_version: 2, ..SegmentInfo::default() };
        etcd.put("by-dev/meta/datacoord-meta/s/100/101/201", segment.encode_to_vec()).await;
        let binlogs = vec![Binlog { log_id: 7, entries_num: 10, ..Binlog::default() }];
        let logs = FieldBinlog { binlogs, ..FieldBinlog::default() };
        etcd.put("by-dev/meta/datacoord-meta/binlog/100/101/201/0", logs.encode_to_vec()).await;
        let location = format!("{FOLDER}/{JSON}");
        let snapshot = SnapshotInfo { name: "nightly".into(), id: 7, collection_id: 100, location, state: COMMITTED };
        etcd.put(SNAPSHOT, snapshot.encode_to_vec()).await;
        Self { etcd, folder }
    }

    async fn back_up(&self) -> Bucket {
        let archive = Bucket::memory();
        take(&backup(&self.etcd, Some(&self.folder), &archive).await).await.unwrap();
        archive
    }
}

fn encode_segment(log: &str, lists: Lists) -> Vec<u8> {
    SegmentFile { id: 201, storage_version: 2, log }.encode(lists)
}

fn describe_target(bucket: &Bucket, at: ObjectRoot) -> ObjectsTarget {
    ObjectsTarget { bucket: bucket.clone(), at: Some(at), from: None, into_existing: false }
}

/// Returns the report and the restored keys.
async fn restore(archive: &Bucket, objects: ObjectMode, partial: bool) -> (String, BTreeMap<String, Vec<u8>>) {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("restored.db");
    let request = Request {
        metadata: Some(MetadataTarget::Snapshot(file.clone())),
        objects,
        changes: Some(Changes::default()),
        partial,
        ..verbatim(dir.path())
    };
    let prepared =
        prepare(&open_without_keys(archive), request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
    let report = prepared.run(&Reporter::none()).await.unwrap();
    (report.to_string(), live_pairs(&file))
}

#[tokio::test]
async fn a_snapshot_of_local_storage_moves_to_a_folder_or_a_bucket() {
    let archive = Source::start(LOG).await.back_up().await;

    for (at, root, prefix) in
        [(ObjectRoot::folder("/new"), "/new", ""), (ObjectRoot::bucket("files"), "files", "files/")]
    {
        let bucket = Bucket::memory();
        let (report, keys) = restore(&archive, ObjectMode::Restore(describe_target(&bucket, at)), false).await;

        let read = async |name: &str| bucket.read(&format!("{prefix}{name}")).await.unwrap().to_vec();
        assert_eq!(SnapshotInfo::decode(&keys[SNAPSHOT][..]).unwrap().location, format!("{root}/{JSON}"));
        assert_eq!(read(JSON).await, description(root, &[201], "").into_bytes());
        assert_eq!(read(AVRO).await, encode_segment(&format!("{root}/{LOG}"), Lists::Plain));
        assert_eq!(read(LOG).await, b"rows");
        assert_eq!(says!(report, "snapshot_needs_its_path", "/new"), prefix.is_empty(), "{report}");
        assert!(!says!(report, "snapshot_is_unusable"), "{report}");
    }
}

#[tokio::test]
async fn a_snapshot_stays_if_only_the_metadata_of_local_storage_is_restored() {
    let source = Source::start(LOG).await;
    let archive = source.back_up().await;
    let objects = ObjectMode::Check(describe_target(&source.folder, ObjectRoot::folder(FOLDER)));

    let (report, keys) = restore(&archive, objects, false).await;

    assert!(keys.contains_key(SNAPSHOT) && !says!(report, "snapshot_is_unusable"), "{report}");
}

#[tokio::test]
async fn rows_that_only_a_snapshot_names_are_restored() {
    let source = Source::start(OLD_LOG).await;
    source.folder.put(OLD_LOG, "old rows").await.unwrap();
    let archive = source.back_up().await;
    let bucket = Bucket::memory();
    let objects = ObjectMode::Restore(describe_target(&bucket, ObjectRoot::bucket("files")));

    let (report, _) = restore(&archive, objects, false).await;

    assert_eq!(bucket.read(&format!("files/{OLD_LOG}")).await.unwrap().to_vec(), b"old rows");
    assert!(!says!(report, "snapshot_is_unusable"), "{report}");
}

#[test]
fn a_log_that_only_a_snapshot_names_is_required_but_not_by_the_segment() {
    let at = ObjectRoot::folder(FOLDER);
    let roots = Roots::new("by-dev");
    let log = ObjectName::parse_log(LOG).unwrap();
    let mut references = References::new(roots, at);
    let segment = SegmentInfo { id: 201, state: DROPPED, storage_version: 2, ..SegmentInfo::default() };
    references.put(b"by-dev/meta/datacoord-meta/s/100/101/201", &segment.encode_to_vec());
    let binlogs = vec![Binlog { log_id: 7, log_size: 4, memory_size: 9, ..Binlog::default() }];
    let key = b"by-dev/meta/datacoord-meta/binlog/100/101/201/0";
    references.put(key, &FieldBinlog { binlogs, ..FieldBinlog::default() }.encode_to_vec());
    let snapshot = SnapshotInfo { location: format!("{FOLDER}/{JSON}"), state: COMMITTED, ..SnapshotInfo::default() };
    references.put(SNAPSHOT.as_bytes(), &snapshot.encode_to_vec());
    let avro = encode_segment(&format!("{FOLDER}/{LOG}"), Lists::Sized);
    for content in [description(FOLDER, &[201], "").into_bytes(), avro] {
        let document = references.unread().next().unwrap();
        references.read_document(&document.name, &content);
    }
    let of_both = references.get(&log).unwrap();
    assert_eq!((of_both.size, of_both.segment), (Some(4), log.segment()));

    references.delete(key);

    let of_snapshot = references.get(&log).unwrap();
    assert_eq!((of_snapshot.need, of_snapshot.segment), (LossImpact::Required, None));
    assert!(references.delete(SNAPSHOT.as_bytes()).removed.contains(&log));
}

#[tokio::test]
async fn a_snapshot_that_names_a_missing_file_is_reported() {
    let archive = Source::start("index_files/9/1/101/201/HNSW").await.back_up().await;
    let objects = ObjectMode::Restore(describe_target(&Bucket::memory(), ObjectRoot::folder(FOLDER)));

    let (report, keys) = restore(&archive, objects, false).await;

    assert_says!(report, "snapshot_is_unusable");
    assert_says!(report, "unusable_snapshot_is_named", "nightly", "default.birds");
    assert!(report.contains("index_files/9/1/101/201/HNSW") && keys.contains_key(SNAPSHOT), "{report}");
}

#[tokio::test]
async fn a_partial_restore_leaves_no_key_of_a_snapshot_without_its_json_file() {
    let source = Source::start(LOG).await;
    let archive = source.back_up().await;
    source.folder.delete(JSON).await.unwrap();
    let at = ObjectRoot::folder(FOLDER);
    let same_root = ObjectsTarget { from: Some(at.clone()), ..describe_target(&source.folder, at) };

    let (report, keys) = restore(&archive, ObjectMode::Check(same_root), true).await;

    assert_says!(report, "snapshot_is_left_out", "nightly", "default.birds");
    assert!(!keys.contains_key(SNAPSHOT));
}

#[tokio::test]
async fn a_collection_that_milvus_was_filling_from_a_snapshot_is_a_warning() {
    let mut source = Source::start(LOG).await;
    // job 51 into collection 100 is executing, and segment 99 has no task yet
    let job = vec![0x08, 51, 0x18, 100, 0x28, 2, 0x3a, 2, 0x10, 99];
    source.etcd.put("by-dev/meta/datacoord-meta/copy-segment-job/51", job).await;
    let archive = source.back_up().await;
    let objects = ObjectMode::Restore(describe_target(&Bucket::memory(), ObjectRoot::folder(FOLDER)));

    let (report, _) = restore(&archive, objects, false).await;

    assert_says!(report, "collection_is_incomplete", "default.birds");
}
