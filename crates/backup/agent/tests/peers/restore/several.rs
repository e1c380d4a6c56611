//! Several Milvus instances share an etcd or a bucket, or the settings name a wrong location.

use std::collections::BTreeSet;
use std::path::Path;

use eyrie_archive::{ErrorKind, unguarded};
use eyrie_capture::snapshot::BackupJob;
use eyrie_catalog::{Archived, Catalog};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::whole::{
    Changes, Clearance, InstanceSelection, MetadataTarget, ObjectMode, ObjectRoot, ObjectsTarget, Request, RestorePlan,
    prepare,
};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_test_support::{assert_says, phrase, says};
use futures::TryStreamExt;
use tokio::sync::oneshot;

use super::{contents, live_keys, metadata_only};
use crate::common::{self, Etcd, Segment, open_without_keys, take};

/// Writes the keys of a Milvus instance at this root, and its objects below a root path of the bucket.
async fn install(etcd: &mut Etcd, root: &str, bucket: &Bucket, root_path: &str) {
    install_segment(etcd, root, bucket, root_path, &Segment::recorded()).await;
}

async fn install_segment(etcd: &mut Etcd, root: &str, bucket: &Bucket, root_path: &str, segment: &Segment) {
    for (path, len) in &segment.objects {
        bucket.put(&format!("{root_path}{path}"), vec![root_path.len() as u8 + 1; *len as usize]).await.unwrap();
    }
    for (key, value) in &segment.keys {
        let key = String::from_utf8(key.clone()).unwrap();
        etcd.put(format!("{root}/{}", key.strip_prefix("by-dev/").unwrap()), value).await;
    }
}

/// A backup with the settings `milvus.root` and `milvus.root-path`.
async fn backup(etcd: &Etcd, bucket: &Bucket, archive: &Bucket, root: Option<&str>, root_path: &str) -> BackupJob {
    let objects_at = ObjectRoot::bucket(root_path);
    let root = root.map(str::to_owned);
    let milvus = Some(MilvusBucket { bucket: bucket.clone(), objects_at, root, parallel: 4, subfolder: None });
    BackupJob { milvus, ..common::backup(etcd, None, archive).await }
}

async fn catalog(archive: &Bucket) -> Catalog {
    unguarded::open(archive).read_catalog().await.unwrap().catalog
}

fn known(catalog: &Catalog) -> Vec<(String, Archived)> {
    let all = catalog.current().installations();
    assert!(all.complete);
    all.known.into_iter().map(|one| (one.root, one.archived)).collect()
}

fn to_snapshot(dir: &Path, name: &str, objects: ObjectMode, which: Option<InstanceSelection>) -> Request {
    Request {
        metadata: Some(MetadataTarget::Snapshot(dir.join(name))),
        objects,
        changes: which.map(|which| Changes { which, ..Changes::default() }),
        ..metadata_only(dir, "unused")
    }
}

fn into_new_bucket() -> ObjectMode {
    ObjectMode::Restore(ObjectsTarget { bucket: Bucket::memory(), at: None, from: None, into_existing: false })
}

/// Restores; returns the first path components of the restored keys, and the plan.
async fn restored(archive: &Bucket, dir: &Path, request: Request) -> (BTreeSet<String>, RestorePlan) {
    let Some(MetadataTarget::Snapshot(file)) = request.metadata.clone() else { panic!("a snapshot") };
    assert!(file.starts_with(dir));
    let prepared =
        prepare(&open_without_keys(archive), request, Clearance::PrivateTargets, &Reporter::none()).await.unwrap();
    let plan = prepared.plan().clone();
    prepared.run(&Reporter::none()).await.unwrap();
    let first = |key: String| key.split('/').next().unwrap().to_owned();
    (live_keys(&file).into_iter().filter(|key| key != "__eyrie/restore-receipt").map(first).collect(), plan)
}

fn set(roots: &[&str]) -> BTreeSet<String> {
    roots.iter().map(|root| (*root).to_owned()).collect()
}

#[tokio::test]
async fn of_two_milvus_the_one_without_objects_is_left_out_only_of_an_earlier_point() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    install(&mut etcd, "prod", &bucket, "files/").await;
    install(&mut etcd, "test", &bucket, "files/test/").await;
    etcd.put("another/program", "x").await;
    let one = backup(&etcd, &bucket, &archive, Some("prod/"), "files").await;
    let done = take(&one).await.unwrap();
    assert_eq!((done.holes, done.mirrored_to), (0, Some(done.revision)));
    let catalog = catalog(&archive).await;
    assert_eq!(known(&catalog), [("prod".into(), Archived::KeysAndObjects), ("test".into(), Archived::KeysOnly)]);

    let mut earlier = to_snapshot(dir, "earlier", into_new_bucket(), Some(InstanceSelection::Archived));
    earlier.point.when =
        eyrie_archive::When::Named(eyrie_catalog::PointInTime::Revision(eyrie_catalog::Revision(done.revision)));
    let (keys, plan) = restored(&archive, dir, earlier).await;
    assert_eq!(keys, set(&["another", "prod", "ready"]));
    let left: Vec<&str> = plan.left_out.iter().map(|one| one.root.as_str()).collect();
    assert_eq!(left, ["test"]);
    assert!(
        plan.not_restored.lines().iter().any(|lost| lost.contains("`test`") && lost.contains("--all-milvus")),
        "{:?}",
        plan.not_restored
    );

    let told = |plan: &RestorePlan| {
        plan.notes.to_vec().iter().any(|note| note.contains("`test`") && says!(note, "only_keys_are_restored"))
    };
    let all = to_snapshot(dir, "all", into_new_bucket(), Some(InstanceSelection::All));
    let verbatim = to_snapshot(dir, "verbatim", into_new_bucket(), None);
    // all buckets are unchanged: the keys of all instances are needed
    let metadata = to_snapshot(dir, "metadata", ObjectMode::Skip, Some(InstanceSelection::Archived));
    let newest = to_snapshot(dir, "newest", into_new_bucket(), Some(InstanceSelection::Archived));
    let (keys, plan) = restored(&archive, dir, newest).await;
    assert!(keys.contains("test") && plan.not_restored.lines().iter().any(|lost| lost.contains("`test`")), "{keys:?}");
    for request in [all, verbatim, metadata] {
        let (keys, plan) = restored(&archive, dir, request).await;
        assert_eq!(keys, set(&["another", "prod", "ready", "test"]));
        assert!(plan.left_out.is_empty() && told(&plan), "{:?}", plan.notes);
    }
    let (keys, plan) = restored(
        &archive,
        dir,
        to_snapshot(dir, "one", ObjectMode::Skip, Some(InstanceSelection::One("/test/".into()))),
    )
    .await;
    assert_eq!((keys, plan.left_out.len()), (set(&["another", "ready", "test"]), 1));
}

#[tokio::test]
async fn the_milvus_with_objects_moves_and_the_other_stays() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    install(&mut etcd, "prod", &bucket, "files/").await;
    install(&mut etcd, "prod/eu", &bucket, "eu/").await;
    take(&backup(&etcd, &bucket, &archive, Some("prod"), "files").await).await.unwrap();
    let request = |name: &str, which| Request {
        changes: Some(Changes { to_root: Some("/new/".into()), which, ..Changes::default() }),
        ..to_snapshot(dir, name, into_new_bucket(), None)
    };
    let count =
        |name: &str, start: &str| live_keys(&dir.join(name)).iter().filter(|key| key.starts_with(start)).count();
    restored(&archive, dir, request("one", InstanceSelection::Archived)).await;
    assert_eq!((count("one", "prod/meta/"), count("one", "/new/meta/")), (0, Segment::recorded().keys.len()));
    restored(&archive, dir, request("both", InstanceSelection::All)).await;
    assert_eq!(count("both", "prod/meta/"), 0);
    assert!(count("both", "prod/eu/meta/") > 0 && count("both", "/new/meta/") > 0);
}

#[tokio::test]
async fn objects_of_another_milvus_in_the_bucket_are_neither_archived_nor_in_the_way() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    install(&mut etcd, "a", &bucket, "").await;
    install(&mut etcd, "b", &bucket, "other/").await;
    let done = take(&backup(&etcd, &bucket, &archive, Some("a"), "").await).await.unwrap();
    let stored: Vec<String> = archive.list("objects/").map_ok(|entry| entry.key).try_collect().await.unwrap();
    assert!(done.objects > 0 && stored.iter().all(|key| !key.contains("other")), "{stored:?}");
    // the objects of the first instance are lost, those of the other exist: the bucket does not count as in use
    let theirs: Vec<String> = bucket.list("other/").map_ok(|entry| entry.key).try_collect().await.unwrap();
    let target = Bucket::memory();
    for key in &theirs {
        target.put(key, bucket.read(key).await.unwrap()).await.unwrap();
    }
    let top = Some(ObjectRoot::bucket(""));
    let to = ObjectsTarget { bucket: target.clone(), at: top.clone(), from: top, into_existing: false };
    let (_, plan) = restored(
        &archive,
        dir.path(),
        to_snapshot(dir.path(), "a", ObjectMode::Restore(to), Some(InstanceSelection::Archived)),
    )
    .await;
    assert_eq!(plan.objects.unwrap().copy, done.objects);
    assert_eq!(contents(&target).await.len() as u64, done.objects + theirs.len() as u64);
}

#[tokio::test]
async fn settings_that_find_no_object_are_named_and_nothing_is_archived() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let other = Bucket::memory();
    let archive = Bucket::memory();
    install(&mut etcd, "by-dev", &bucket, "file/").await;
    other.put("elsewhere/insert_log/1/2/3/4/5", vec![1]).await.unwrap();
    let cases: [(&Bucket, Option<&str>, &str, &[String]); 5] = [
        (
            &bucket,
            None,
            "files",
            &["files/".into(), phrase!("objects_are_elsewhere", "file"), phrase!("root_path_is_proposed", "file")],
        ),
        (&bucket, Some("by-dev"), "", &[phrase!("objects_are_elsewhere", "file")]),
        (&Bucket::memory(), None, "file", &[phrase!("bucket_is_empty"), "minio.bucketName".into()]),
        (&other, None, "file", &[phrase!("objects_of_another_milvus", "elsewhere"), "minio.bucketName".into()]),
        (
            &bucket,
            Some("by-def"),
            "file",
            &[phrase!("root_has_no_milvus", "by-def"), phrase!("other_root_is_named", "by-dev")],
        ),
    ];
    for (bucket, root, root_path, words) in cases {
        let error = take(&backup(&etcd, bucket, &archive, root, root_path).await).await.unwrap_err();
        let said = error.to_string();
        assert_eq!(error.kind, ErrorKind::Config, "{said}");
        assert!(words.iter().all(|word| said.contains(word)), "{said}");
        assert_says!(said, "advice");
        assert!(contents(&archive).await.is_empty(), "{said}");
    }
    // equivalent spellings are accepted
    for (root, root_path) in [(Some("/by-dev/"), "/file/"), (None, "file//")] {
        let archive = Bucket::memory();
        let done = take(&backup(&etcd, &bucket, &archive, root, root_path).await).await.unwrap();
        assert!(done.objects > 0 && done.mirrored_to == Some(done.revision), "{done:?}");
    }
}

#[tokio::test]
async fn two_milvus_with_one_root_path_are_distinguished_in_the_advice() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let archive = Bucket::memory();
    install(&mut etcd, "/milvus", &bucket, "production/").await;
    install_segment(&mut etcd, "by-dev", &bucket, "test/", &Segment::recorded_as(1)).await;
    let said = take(&backup(&etcd, &bucket, &archive, None, "production").await).await.unwrap_err().to_string();
    assert_says!(said, "settings_are_proposed", "by-dev", "test");
    assert!(said.contains("`/milvus`"), "{said}");
}

#[tokio::test]
async fn a_new_milvus_is_not_misplaced_and_wrong_settings_show_with_its_first_objects() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let archive = Bucket::memory();
    let wrong = backup(&etcd, &bucket, &archive, None, "files").await;
    take(&wrong).await.unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let tail = tokio::spawn(async move {
        let options = eyrie_archive::unguarded::catalog::OpenOptions::default();
        wrong.run(eyrie_capture::tail::run::Until::Stopped, &options, async { drop(stopped.await) }).await
    });
    install(&mut etcd, "by-dev", &bucket, "file/").await;
    let mut cause = String::new();
    for _ in 0..600 {
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        let catalog = catalog(&archive).await;
        let holes = catalog.current().holes.values().map(|hole| hole.found.cause.clone());
        cause = holes.into_iter().next_back().unwrap_or_default();
        if !cause.is_empty() {
            break;
        }
    }
    stop.send(()).unwrap();
    tail.await.unwrap().unwrap();
    assert_says!(cause, "objects_are_elsewhere", "file");
    assert!(cause.contains("milvus.root-path"), "{cause}");
    // with corrected settings the same archive continues, and its latest revision is complete
    let done = take(&backup(&etcd, &bucket, &archive, None, "file").await).await.unwrap();
    assert!(done.objects > 0 && done.mirrored_to == Some(done.revision), "{done:?}");
}

#[tokio::test]
async fn an_archive_does_not_continue_with_another_place_or_another_milvus_unnoticed() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let archive = Bucket::memory();
    install(&mut etcd, "a", &bucket, "files/").await;
    take(&backup(&etcd, &bucket, &archive, None, "files").await).await.unwrap();
    let said = take(&backup(&etcd, &bucket, &archive, None, "file").await).await.unwrap_err().to_string();
    assert_says!(said, "objects_are_elsewhere", "files");
    // the bucket is lost, but its objects are archived: the metadata is still backed up
    take(&backup(&etcd, &Bucket::memory(), &archive, None, "files").await).await.unwrap();
    assert_eq!(catalog(&archive).await.timelines().count(), 1);
    // another Milvus instance in the same bucket: its objects are backed up from now on
    install(&mut etcd, "b", &bucket, "files/").await;
    let done = take(&backup(&etcd, &bucket, &archive, None, "files").await).await.unwrap();
    let catalog = catalog(&archive).await;
    assert_eq!(catalog.current().source.milvus_roots, ["a", "b"]);
    assert_eq!((catalog.timelines().count(), done.mirrored_to), (2, Some(done.revision)));
}

#[tokio::test]
async fn a_restore_finds_the_objects_whatever_root_path_the_settings_name() {
    let mut etcd = Etcd::start().await;
    let bucket = Bucket::memory();
    let archive = Bucket::memory();
    let dir = tempfile::tempdir().unwrap();
    install(&mut etcd, "by-dev", &bucket, "production/").await;
    let done = take(&backup(&etcd, &bucket, &archive, None, "production").await).await.unwrap();
    let wrong = Some(ObjectRoot::bucket("files"));
    let target = Bucket::memory();
    let to = ObjectsTarget { bucket: target.clone(), at: None, from: wrong.clone(), into_existing: false };
    let request = to_snapshot(dir.path(), "whole", ObjectMode::Restore(to), Some(InstanceSelection::Archived));
    restored(&archive, dir.path(), request).await;
    let copied = contents(&target).await;
    assert_eq!(copied.len() as u64, done.objects);
    assert!(copied.keys().all(|key| key.starts_with("production/")), "{copied:?}");
    // a check of the bucket reports the wrong setting instead of missing objects
    let to = ObjectsTarget { bucket, at: wrong.clone(), from: wrong, into_existing: false };
    let request = to_snapshot(dir.path(), "checked", ObjectMode::Check(to), Some(InstanceSelection::Archived));
    let said = prepare(&open_without_keys(&archive), request, Clearance::PrivateTargets, &Reporter::none())
        .await
        .unwrap_err()
        .to_string();
    assert_says!(said, "objects_are_elsewhere", "production");
    assert!(said.contains("milvus.root-path"), "{said}");
}
