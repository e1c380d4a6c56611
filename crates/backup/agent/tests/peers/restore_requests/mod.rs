//! Archives, restore requests and their results, for tests of the restore.

use std::path::Path;

use eyrie_capture::snapshot::BackupJob;
use eyrie_catalog::restore::Step;
use eyrie_catalog::{RecordBody, Sha256, codec};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::whole::{
    Changes, Clearance, ClusterTarget, MemberTarget, MetadataTarget, ObjectMode, ObjectRoot, ObjectsTarget, Request,
    RestorePlan, RestoreReport, prepare,
};
use eyrie_state::{ClusterId, Member, MemberId};
use futures::TryStreamExt;

use super::common::{Etcd, Segment, backup, live_pairs, open_without_keys, take, verbatim};

/// The object root of the recorded Milvus.
const HOME: &str = "/var/lib/milvus/data";

/// An archive of an etcd with one flushed Milvus segment and all its objects.
pub(crate) async fn milvus_archive(seal_to: Recipients) -> (Etcd, Bucket, Segment) {
    let mut etcd = Etcd::start().await;
    let segment = Segment::recorded();
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    segment.store(&milvus).await;
    segment.write(&mut etcd).await;
    let backup = BackupJob { seal_to, ..backup(&etcd, Some(&milvus), &archive).await };
    take(&backup).await.unwrap();
    etcd.put("in the tail", "x").await;
    etcd.put("in the tail", "y").await;
    take(&backup).await.unwrap();
    (etcd, archive, segment)
}

pub(crate) fn cluster(dir: &Path, folder: &str, names: &[&str]) -> MetadataTarget {
    let initial_member = |(name, id): (&&str, u64)| Member {
        id: MemberId(id),
        name: (*name).to_owned(),
        peer_urls: vec![format!("http://localhost:{}", 2000 + id)],
        client_urls: Vec::new(),
        learner: false,
    };
    let initial_members: Vec<Member> = names.iter().zip(1..).map(initial_member).collect();
    let several = (names.len() > 1).then(|| dir.join(folder));
    let place = |name: &str| several.as_ref().map_or_else(|| dir.join(folder), |folder| folder.join(name));
    let write = initial_members.iter().map(|initial_member| MemberTarget {
        name: initial_member.name.clone(),
        member: initial_member.id,
        data_dir: place(&initial_member.name),
        wal_dir: None,
    });
    MetadataTarget::Members(ClusterTarget {
        cluster: ClusterId(77),
        write: write.collect(),
        initial_members,
        folder: several,
        format: eyrie_disk::datadir::DataDirFormat::Eyrie,
    })
}

pub(crate) fn metadata_only(dir: &Path, name: &str) -> Request {
    Request { metadata: Some(cluster(dir, name, &["one"])), ..verbatim(dir) }
}

pub(crate) fn whole(dir: &Path, name: &str, bucket: &Bucket) -> Request {
    let home = Some(ObjectRoot::folder(HOME));
    let to = ObjectsTarget { bucket: bucket.clone(), at: home.clone(), from: home, into_existing: false };
    let changes = Some(Changes::default());
    Request { objects: ObjectMode::Restore(to), changes, bump_revision: 1000, ..metadata_only(dir, name) }
}

pub(crate) async fn restore(archive: &Bucket, request: Request) -> eyrie_archive::Result<RestoreReport> {
    prepare(&open_without_keys(archive), request, Clearance::PrivateTargets, &Reporter::none())
        .await?
        .run(&Reporter::none())
        .await
}

/// All objects of a bucket with their hashes.
pub(crate) async fn contents(bucket: &Bucket) -> std::collections::BTreeMap<String, Sha256> {
    let keys: Vec<String> = bucket.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    let mut all = std::collections::BTreeMap::new();
    for key in keys {
        let hash = Sha256::of(&bucket.read(&key).await.unwrap());
        all.insert(key, hash);
    }
    all
}

pub(crate) fn live_keys(file: &Path) -> std::collections::BTreeSet<String> {
    live_pairs(file).into_keys().collect()
}

/// The files that a restore reads besides the catalog and the index.
pub(crate) fn files_of(plan: &RestorePlan) -> Vec<String> {
    let file = |step: &Step| match step {
        Step::FetchFull { stored, .. } | Step::ApplyTail { stored, .. } => Some(stored.path.to_string()),
        Step::CopyObject { object } => Some(object.stored.path.to_string()),
        Step::WriteMember { .. } | Step::Verify => None,
    };
    plan.steps.steps.iter().filter_map(file).collect()
}

/// The marker of an unfinished restore, created by one that can't complete.
pub(crate) async fn note_of(archive: &Bucket, request: Request) -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    let MetadataTarget::Members(mut to) = request.metadata.clone().unwrap() else { panic!("members") };
    to.folder = Some(dir.path().join("x"));
    to.write.iter_mut().for_each(|one| one.data_dir = dir.path().join("x").join(&one.name));
    // the WAL directory of the last member gets a log after the plan
    let blocked = dir.path().join("log");
    std::fs::create_dir(&blocked).unwrap();
    to.write[2].wal_dir = Some(blocked.clone());
    let note = dir.path().join("x/.eyrie-restore.json");
    let prepared = prepare(
        &open_without_keys(archive),
        Request { metadata: Some(MetadataTarget::Members(to)), ..request },
        Clearance::PrivateTargets,
        &Reporter::none(),
    )
    .await;
    let prepared = prepared.unwrap();
    std::fs::write(blocked.join("0-1.wal"), b"x").unwrap();
    prepared.run(&Reporter::none()).await.unwrap_err();
    std::fs::read(note).unwrap()
}

/// Replaces a text in every index file, and updates all dependent records.
pub(crate) async fn forge(archive: &Bucket, from: &str, to: &str) {
    let mut files: Vec<String> = archive.list("").map_ok(|entry| entry.key).try_collect().await.unwrap();
    files.sort();
    let mut hashes = std::collections::BTreeMap::new();
    for file in files.iter().filter(|file| file.starts_with("index/")) {
        let bytes = archive.read(file).await.unwrap();
        let packed = file.ends_with(".zst");
        let text = if packed { zstd::decode_all(&bytes[..]).unwrap() } else { bytes.to_vec() };
        let text = String::from_utf8(text).unwrap();
        let forged = text.replace(&format!("\"source\":\"{from}"), &format!("\"source\":\"{to}"));
        assert_ne!(text, forged);
        let forged = if packed { zstd::encode_all(forged.as_bytes(), 3).unwrap() } else { forged.into_bytes() };
        hashes.insert(file.clone(), (forged.len() as u64, eyrie_catalog::FileHash::from(Sha256::of(&forged))));
        archive.put(file, forged).await.unwrap();
    }
    let mut before: Option<Sha256> = None;
    for file in files.iter().filter(|file| file.starts_with("catalog/")) {
        let mut record = codec::decode_record(&archive.read(file).await.unwrap()).unwrap();
        record.prev = before;
        if let RecordBody::ObjectsMirrored(mirrored) = &mut record.what {
            (mirrored.piece.len, mirrored.piece.hash) = hashes[mirrored.piece.path.as_str()];
        }
        let bytes = codec::encode_record(&record).unwrap();
        before = Some(Sha256::of(&bytes));
        archive.put(file, bytes).await.unwrap();
    }
}
