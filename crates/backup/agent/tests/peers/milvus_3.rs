//! Milvus 3.0: segments with a manifest and shared long texts, names written again after a restore, and unknown kinds
//! of keys. The manifests and snapshots are recorded; see `crates/milvus/formats/tests/version_3/README.md`.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use eyrie_archive::RequestedPoint;
use eyrie_capture::snapshot::BackupJob;
use eyrie_catalog::limits::INDEX_PIECES_MAX;
use eyrie_catalog::{PointInTime, Revision, TimelineId};
use eyrie_milvus_formats::proto::{SegmentInfo, SnapshotInfo};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::crypto::{Identities, Recipients, keygen};
use eyrie_object_storage::progress::Reporter;
use eyrie_object_storage::testing::faults::FaultInjector;
use eyrie_restore::whole::{
    Changes, Clearance, MetadataTarget, ObjectMode, ObjectRoot, ObjectsTarget, OldQueueUse, Request, RestoreReport,
    prepare,
};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_test_support::{assert_says, says};
use futures::TryStreamExt;
use prost::Message;

use crate::common::segment::{read_folder, read_segment};
use crate::common::{
    Etcd, Segment, backup, live_pairs, must_be_whole, open_archive, open_without_keys, take, verbatim,
};

const SEGMENT: &str = "by-dev/meta/datacoord-meta/s/100/101/200";
const FOLDER: &str = "files/insert_log/100/101/200";
const FLUSHED: i32 = 4;
/// The snapshot of the collection `mixed`: its key, its JSON file, and the file of its dropped segment.
const SNAPSHOT: &str = "by-dev/meta/datacoord-meta/snapshot/471553860739793135/471553860739973233";
const JSON: &str = "snapshots/471553860739793135/metadata/471553860739973233.json";
const AVRO: &str = "snapshots/471553860739793135/manifests/471553860739973233/471553860739893166.avro";

/// Contents by path.
type Files = BTreeMap<String, Bytes>;

/// Makes this version of the manifest current in etcd.
async fn commit(etcd: &mut Etcd, version: u32) -> i64 {
    let info = SegmentInfo {
        id: 200,
        collection_id: 100,
        partition_id: 101,
        num_of_rows: 10,
        state: FLUSHED,
        storage_version: 3,
        manifest_path: format!(r#"{{"ver":{version},"base_path":"{FOLDER}"}}"#),
        ..SegmentInfo::default()
    };
    etcd.put(SEGMENT, info.encode_to_vec()).await
}

/// A version of a segment, of which each adds rows, a Bloom filter and a file of long texts.
fn read_version(version: u32) -> Files {
    read_segment(&["stories"], version)
}

async fn write(milvus: &Bucket, files: &Files) {
    for (path, content) in files {
        milvus.put(path, content.clone()).await.unwrap();
    }
}

/// These files below another root than `files`.
fn move_to(root: &str, files: Files) -> Files {
    files.into_iter().map(|(path, content)| (path.replacen("files", root, 1), content)).collect()
}

async fn read_all(bucket: &Bucket) -> Files {
    let names: Vec<String> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    let mut all = Files::new();
    for name in names {
        let content = bucket.read(&name).await.unwrap();
        all.insert(name, content);
    }
    all
}

async fn of_bucket(etcd: &Etcd, milvus: &Bucket, archive: &Bucket) -> BackupJob {
    let objects_at = ObjectRoot::bucket("files");
    let milvus = Some(MilvusBucket { bucket: milvus.clone(), objects_at, root: None, parallel: 4, subfolder: None });
    BackupJob { milvus, ..backup(etcd, None, archive).await }
}

/// Restores the objects of a point in time, and the keys to a file; returns the objects with their contents.
async fn restored(archive: &Bucket, keys: &Identities, timeline: Option<u32>, root: &str, dir: &Path) -> Files {
    let bucket = Bucket::memory();
    let at = Some(ObjectRoot::bucket(root));
    let objects = ObjectMode::Restore(ObjectsTarget { bucket: bucket.clone(), at, from: None, into_existing: false });
    let request = Request {
        point: RequestedPoint::named(PointInTime::Latest, timeline.map(TimelineId)),
        metadata: Some(MetadataTarget::Snapshot(dir.join(format!("{root}.db")))),
        objects,
        changes: Some(Changes::default()),
        ..verbatim(dir)
    };
    prepare(&open_archive(archive, keys), request, Clearance::PrivateTargets, &Reporter::none())
        .await
        .unwrap()
        .run(&Reporter::none())
        .await
        .unwrap();
    read_all(&bucket).await
}

#[tokio::test]
async fn a_segment_is_restored_with_what_its_manifest_lists_below_another_root() {
    let mut etcd = Etcd::start().await;
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    // the third is an interrupted change
    for version in 1..=3 {
        write(&milvus, &read_version(version)).await;
    }
    commit(&mut etcd, 2).await;
    let key = dir.path().join("mine.key");
    let seal_to = Recipients::parse([keygen(&key, "today").unwrap().to_string().as_str()]).unwrap();
    take(&BackupJob { seal_to, ..of_bucket(&etcd, &milvus, &archive).await }).await.unwrap();
    let keys = Identities::parse(&std::fs::read_to_string(key).unwrap()).unwrap();
    let back = restored(&archive, &keys, None, "other", dir.path()).await;
    // the manifest, and twice three column groups, a Bloom filter and long texts
    assert_eq!(back.len(), 11);
    assert_eq!(back, move_to("other", read_version(2)));
}

/// The stored content is the one that was parsed.
#[tokio::test]
async fn a_manifest_is_asked_for_once() {
    let mut etcd = Etcd::start().await;
    let (milvus, faults) = FaultInjector::over(&Bucket::memory());
    write(&milvus, &read_version(1)).await;
    commit(&mut etcd, 1).await;
    let key = tempfile::tempdir().unwrap();
    let sealed = Recipients::parse([keygen(&key.path().join("key"), "today").unwrap().to_string().as_str()]).unwrap();
    for seal_to in [Recipients::none(), sealed] {
        let archive = Bucket::memory();
        faults.restart_count();
        take(&BackupJob { seal_to, ..of_bucket(&etcd, &milvus, &archive).await }).await.unwrap();
        let calls = faults.log().into_iter().filter(|call| call.key.ends_with("manifest-1.avro"));
        // the first request checks that the settings name the right bucket
        assert_eq!(calls.map(|call| call.action).collect::<Vec<_>>(), [Action::Stat, Action::Read]);
        must_be_whole(&archive).await;
    }
}

#[tokio::test]
async fn a_manifest_that_another_history_wrote_again_is_kept_for_each() {
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    let histories = [read_version(2), read_segment(&["sorted", "flushed"], 2)];
    for files in &histories {
        // the second etcd is a different one, as after a restore of version 1
        let mut etcd = Etcd::start().await;
        let milvus = Bucket::memory();
        write(&milvus, files).await;
        commit(&mut etcd, 2).await;
        take(&of_bucket(&etcd, &milvus, &archive).await).await.unwrap();
    }
    for (timeline, files) in (1..).zip(histories) {
        let root = format!("t{timeline}");
        let back = restored(&archive, &Identities::default(), Some(timeline), &root, dir.path()).await;
        assert_eq!(back, move_to(&root, files), "{timeline}");
    }
}

/// Restores a point in time; returns the report and the bucket with its objects.
async fn restore_to_memory(archive: &Bucket, at: PointInTime) -> (RestoreReport, Bucket) {
    let bucket = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    let target = ObjectsTarget { bucket: bucket.clone(), at: None, from: None, into_existing: false };
    let request = Request {
        point: RequestedPoint::named(at, None),
        metadata: Some(MetadataTarget::Snapshot(dir.path().join("restored.db"))),
        objects: ObjectMode::Restore(target),
        changes: Some(Changes::default()),
        ..verbatim(dir.path())
    };
    let prepared =
        prepare(&open_without_keys(archive), request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
    (prepared.run(&Reporter::none()).await.unwrap(), bucket)
}

#[tokio::test]
async fn while_a_key_is_of_an_unknown_kind_everything_below_the_root_is_archived_and_restored() {
    const TASK: &str = "by-dev/meta/datacoord-meta/next-task/7";
    let mut etcd = Etcd::start().await;
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    let segment = Segment::recorded();
    segment.store(&milvus).await;
    let before = segment.write(&mut etcd).await;
    let backup = backup(&etcd, Some(&milvus), &archive).await;
    take(&backup).await.unwrap();

    for name in ["reshard/a", "reshard/b", "wp/1/0/0.blk", "eyrie-replaced/1/c"] {
        milvus.put(name, "first").await.unwrap();
    }
    let first = etcd.put(TASK, "a and b").await;
    assert_eq!(take(&backup).await.unwrap().holes, 0);

    milvus.put("reshard/a", "second").await.unwrap();
    milvus.delete("reshard/b").await.unwrap();
    etcd.put("other", "b is gone").await;
    take(&backup).await.unwrap();
    let second = etcd.put(TASK, "a").await;
    take(&backup).await.unwrap();
    etcd.delete(TASK).await;
    take(&backup).await.unwrap();
    let after = etcd.put("other", "all is known").await;

    take(&backup).await.unwrap();
    let expected: [(i64, &[&str]); 4] =
        [(before, &[]), (first, &["a: first", "b: first"]), (second, &["a: second"]), (after, &[])];
    for (revision, unexplained) in expected {
        let (done, bucket) = restore_to_memory(&archive, PointInTime::Revision(Revision(revision))).await;
        assert!(!done.lacks_objects);
        assert_eq!(
            done.warnings.lines().iter().any(|warning| warning.contains(TASK)),
            !unexplained.is_empty(),
            "{done}"
        );

        let mut restored = Vec::new();
        for entry in bucket.list("").try_collect::<Vec<_>>().await.unwrap() {
            if ObjectRoot::of_object(&entry.key).is_none() {
                let content = bucket.read(&entry.key).await.unwrap();
                restored.push(format!(
                    "{}: {}",
                    entry.key.trim_start_matches("files/reshard/"),
                    content.escape_ascii()
                ));
            }
        }
        assert_eq!(restored, unexplained, "revision {revision}");
    }

    // Without objects, the keys are restored as they are.
    let dir = tempfile::tempdir().unwrap();
    let metadata = Some(MetadataTarget::Snapshot(dir.path().join("verbatim.db")));
    let request = Request {
        point: RequestedPoint::named(PointInTime::Revision(Revision(first)), None),
        metadata,
        ..verbatim(dir.path())
    };
    let prepared =
        prepare(&open_without_keys(&archive), request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
    let done = prepared.run(&Reporter::none()).await.unwrap();
    assert_eq!(done.source_digest, done.restored_digest);
}

#[tokio::test]
async fn unexplained_objects_stay_in_the_newest_point_when_the_bucket_loses_them() {
    const NOVEL: &str = "by-dev/novel/1";
    let mut etcd = Etcd::start().await;
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    let segment = Segment::recorded();
    segment.store(&milvus).await;
    segment.write(&mut etcd).await;
    milvus.put("novel/1", "needed").await.unwrap();
    etcd.put(NOVEL, "it names an object").await;
    let backup = backup(&etcd, Some(&milvus), &archive).await;
    take(&backup).await.unwrap();

    for name in ["novel/1", segment.needed().next().unwrap()] {
        milvus.delete(name).await.unwrap();
    }
    for value in ["after the loss", "later"] {
        etcd.put(NOVEL, value).await;
        take(&backup).await.unwrap();
    }

    let (_, bucket) = restore_to_memory(&archive, PointInTime::Latest).await;
    assert_eq!(bucket.read("files/novel/1").await.unwrap(), "needed");
}

#[tokio::test]
async fn an_older_milvus_gets_only_what_it_can_read() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    etcd.put("by-dev/meta/session/version", "3.0.1").await;
    let unreadable = commit(&mut etcd, 2).await;
    let readable = SegmentInfo { id: 200, state: FLUSHED, storage_version: 2, ..SegmentInfo::default() };
    let backup = backup(&etcd, None, &archive).await;
    take(&backup).await.unwrap();
    etcd.put(SEGMENT, readable.encode_to_vec()).await;
    take(&backup).await.unwrap();
    let file = dir.path().join("restored.db");
    let prepared = async |at: PointInTime, release: &str, keep_queue: bool| {
        let release = Some(release.parse().unwrap());
        let request = Request {
            point: RequestedPoint::named(at, None),
            metadata: Some(MetadataTarget::Snapshot(file.clone())),
            changes: Some(Changes {
                release,
                queue_use: if keep_queue { OldQueueUse::Keep } else { OldQueueUse::Untouched },
                ..Changes::default()
            }),
            ..verbatim(dir.path())
        };
        prepare(&open_without_keys(&archive), request, Clearance::PrivateTargets, &Reporter::none())
            .await
            .map_err(|why| why.to_string())
    };
    let before = PointInTime::Revision(Revision(unreadable));
    let why = prepared(before, "2.6", false).await.unwrap_err();
    assert_says!(why, "nothing_was_changed");
    assert!(why.contains(SEGMENT), "{why}");
    assert!(why.contains("--for-milvus 3.0"), "{why}");
    let why = prepared(PointInTime::Latest, "2.6", true).await.unwrap_err();
    assert!(why.contains("--keep-queue"), "{why}");
    for (at, release, goes_down) in [(before, "3.0.2", false), (PointInTime::Latest, "2.6.20", true)] {
        let prepared = prepared(at, release, false).await.unwrap();
        let warned = says!(prepared.plan(), "downgrade_warning");
        let done = prepared.run(&Reporter::none()).await.unwrap();
        if goes_down {
            assert_says!(done, "downgrade_warning");
        }
        assert_eq!((warned, says!(done, "downgrade_warning")), (goes_down, goes_down));
        assert_eq!(live_pairs(&file).contains_key("by-dev/meta/session/version"), !goes_down, "{release}");
        std::fs::remove_file(&file).unwrap();
    }
}

/// Writes a snapshot with a segment in an older manifest version, and a dropped segment without a manifest.
async fn write_snapshot(etcd: &mut Etcd, milvus: &Bucket) {
    write(milvus, &read_folder("mixed")).await;
    etcd.put_recorded(include_str!("../../../../milvus/formats/tests/version_3/mixed.txt")).await;
}

#[tokio::test]
async fn a_snapshot_of_milvus_moves_with_all_paths_in_its_files() {
    let mut etcd = Etcd::start().await;
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&mut etcd, &milvus).await;
    take(&of_bucket(&etcd, &milvus, &archive).await).await.unwrap();
    let bucket = Bucket::memory();
    let at = Some(ObjectRoot::bucket("other/root"));
    let to = ObjectsTarget { bucket: bucket.clone(), at, from: None, into_existing: false };
    let mut expected = move_to("other/root", read_folder("mixed"));
    expected.extend(read_folder("moved").into_iter().filter(|(path, _)| path.starts_with("other/root/")));
    // the second restore finds the objects of the first, the third only checks them
    for (file, objects, copied) in [
        ("first.db", ObjectMode::Restore(to.clone()), 12),
        ("again.db", ObjectMode::Restore(to.clone()), 0),
        ("check.db", ObjectMode::Check(to), 0),
    ] {
        let file = dir.path().join(file);
        let request = Request {
            metadata: Some(MetadataTarget::Snapshot(file.clone())),
            objects,
            changes: Some(Changes::default()),
            ..verbatim(dir.path())
        };
        let done = prepare(&open_without_keys(&archive), request, Clearance::PrivateTargets, &Reporter::none())
            .await
            .unwrap()
            .run(&Reporter::none())
            .await
            .unwrap();
        assert_eq!(done.objects_copied, copied, "{file:?}");
        let key = &live_pairs(&file)[SNAPSHOT];
        assert_eq!(SnapshotInfo::decode(&key[..]).unwrap().location, format!("other/root/{JSON}"));
    }
    assert_eq!(read_all(&bucket).await, expected);
}

#[tokio::test]
async fn a_recorded_snapshot_of_local_storage_moves_to_a_folder_or_a_bucket() {
    const KEY: &str = "by-dev/meta/datacoord-meta/snapshot/471553902142030908/471553902142281991";
    const LOCAL_JSON: &str = "snapshots/471553902142030908/metadata/471553902142281991.json";
    let mut etcd = Etcd::start().await;
    etcd.put_recorded(include_str!("../../../../milvus/formats/tests/version_3/local.txt")).await;
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    let recorded = read_folder("local");
    write(&milvus, &recorded).await;
    take(&backup(&etcd, Some(&milvus), &archive).await).await.unwrap();

    for (at, root, prefix) in
        [(ObjectRoot::folder("/new"), "/new", ""), (ObjectRoot::bucket("files"), "files", "files/")]
    {
        let bucket = Bucket::memory();
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("restored.db");
        let to = ObjectsTarget { bucket: bucket.clone(), at: Some(at), from: None, into_existing: false };
        let request = Request {
            metadata: Some(MetadataTarget::Snapshot(file.clone())),
            objects: ObjectMode::Restore(to),
            changes: Some(Changes::default()),
            ..verbatim(dir.path())
        };
        let prepared =
            prepare(&open_without_keys(&archive), request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
        let report = prepared.run(&Reporter::none()).await.unwrap().to_string();

        let mut expected = recorded.clone();
        expected.extend(read_folder(&format!("moved/{}", root.trim_start_matches('/'))));
        for (path, content) in expected {
            assert_eq!(bucket.read(&format!("{prefix}{path}")).await.unwrap(), content, "{root}: {path}");
        }
        assert_eq!(SnapshotInfo::decode(&live_pairs(&file)[KEY][..]).unwrap().location, format!("{root}/{LOCAL_JSON}"));
        assert!(!says!(report, "snapshot_is_unusable"), "{report}");
    }
}

#[tokio::test]
async fn a_snapshot_with_a_file_that_is_not_understood_loses_its_key_and_no_file() {
    let mut etcd = Etcd::start().await;
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    write_snapshot(&mut etcd, &milvus).await;
    milvus.put(&format!("files/{AVRO}"), "of tomorrow").await.unwrap();
    take(&of_bucket(&etcd, &milvus, &archive).await).await.unwrap();
    let keys = Identities::default();
    for (root, is_there) in [("files", true), ("other", false)] {
        let back = restored(&archive, &keys, None, root, dir.path()).await;
        assert_eq!(back.keys().filter(|name| name.contains("/snapshots/")).count(), 3);
        assert_eq!(back[&format!("{root}/{AVRO}")], "of tomorrow");
        assert_eq!(back.keys().filter(|name| name.ends_with(".parquet")).count(), 2);
        let file = dir.path().join(format!("{root}.db"));
        assert_eq!(live_pairs(&file).contains_key(SNAPSHOT), is_there, "{root}");
    }
}

#[tokio::test]
async fn a_series_of_short_backups_completes_the_merges_of_the_index() {
    let mut etcd = Etcd::start().await;
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    let files = read_version(1);
    write(&milvus, &files).await;
    let manifest = |version: u32| format!("{FOLDER}/_metadata/manifest-{version}.avro");
    for version in 1..=INDEX_PIECES_MAX as u32 + 2 {
        milvus.put(&manifest(version), files[&manifest(1)].clone()).await.unwrap();
        commit(&mut etcd, version).await;
        take(&of_bucket(&etcd, &milvus, &archive).await).await.unwrap();

        assert!(!must_be_whole(&archive).await.index_merge_due(), "after backup {version}");
    }
}
