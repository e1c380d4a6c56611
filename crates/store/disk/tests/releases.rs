//! Databases, snapshots and data directories of all supported releases of etcd, and of some unsupported ones.

#[path = "../../../../tests/src/etcd_files.rs"]
#[allow(dead_code, unreachable_pub)]
mod etcd_files;

use std::path::{Path, PathBuf};

use etcd_files::{CLUSTER, Database, Log, MEMBER};
use eyrie_disk::datadir::{DataDir, Identity};
use eyrie_disk::etcd::EtcdDir;
use eyrie_disk::snapshot::{Export, HashKv, RestoreTarget, SnapshotFile, restore, restore_unverified};
use eyrie_disk::storage_version::StorageVersion;
use eyrie_disk::tables::{Options, RedbTables};
use eyrie_disk::{Error, ErrorKind};
use eyrie_state::{Bucket, ClusterId, Member, MemberId, Revision, State};

/// One store, as each release has written it.
fn releases() -> [(Option<StorageVersion>, Database); 3] {
    [
        (None, Database::etcd_3_5()),
        (Some(StorageVersion::new(3, 6)), Database::later("3.6.0")),
        (Some(StorageVersion::new(3, 7)), Database::later("3.7.0")),
    ]
}

fn saved(dir: &Path, database: &Database) -> PathBuf {
    let path = dir.join("saved.db");
    std::fs::write(&path, database.snapshot()).unwrap();
    path
}

fn target(data_dir: &Path) -> RestoreTarget<'_> {
    let member = Member {
        id: MemberId(MEMBER),
        name: "default".into(),
        peer_urls: vec!["http://localhost:2380".into()],
        client_urls: Vec::new(),
        learner: false,
    };
    let identity = Identity { cluster: ClusterId(CLUSTER), member: member.id, name: "default".into() };
    RestoreTarget { data_dir, wal_dir: None, identity, members: vec![member], bump_revision: 0 }
}

fn served(data_dir: &Path) -> State<RedbTables> {
    let dir = DataDir::open(data_dir, None).unwrap();
    State::open(RedbTables::open(&dir.tables_path(), Options::default()).unwrap()).unwrap()
}

/// Hash, revision and compact revision, as a member returns them.
fn digest(state: &State<RedbTables>) -> (u32, i64, i64) {
    let digest = state.hash_kv(None).unwrap().run().unwrap();
    (digest.hash, state.revision().0, digest.compact_revision)
}

#[test]
fn snapshots_of_every_release_are_restored_with_the_same_digest() {
    let mut digests = Vec::new();
    for (version, database) in releases() {
        let dir = tempfile::tempdir().unwrap();
        let path = saved(dir.path(), &database);
        let file = SnapshotFile::open_for_restore(&path, false).unwrap();
        let HashKv { hash, revision, compact_revision } = file.hash_kv(0).unwrap();
        assert_eq!((revision, compact_revision, file.status().unwrap().version), (46, 10, version));
        for (name, unproven) in [("proven", false), ("unproven", true)] {
            let data = dir.path().join(name);
            if unproven {
                restore_unverified(SnapshotFile::open_unverified(&path, false).unwrap(), target(&data)).unwrap();
            } else {
                restore(&file, target(&data)).unwrap();
            }
            let state = served(&data);
            assert_eq!(digest(&state), (hash, revision, compact_revision), "{version:?}");
            assert_eq!((state.key_count(), state.leases().len()), (12, 1));
        }
        digests.push(hash);
    }
    assert!(digests.iter().all(|hash| *hash == digests[0]), "{digests:x?}");
}

#[test]
fn what_is_saved_afterwards_is_in_the_format_of_3_5() {
    for (_, database) in releases() {
        let dir = tempfile::tempdir().unwrap();
        let path = saved(dir.path(), &database);
        restore(&SnapshotFile::open(&path, false).unwrap(), target(&dir.path().join("data"))).unwrap();
        let state = served(&dir.path().join("data"));
        let export = Export::plan(state.tables().view()).unwrap();
        export.write_to(std::fs::File::create(&path).unwrap()).unwrap();
        let file = SnapshotFile::open_for_restore(&path, false).unwrap();
        assert_eq!(file.status().unwrap().version, None);
        // etcd 3.5 rejects the cluster version of a later release, and would continue another cluster's downgrade.
        let cluster = file.small(Bucket::Cluster).unwrap();
        assert!(cluster.iter().all(|(key, value)| key == "clusterVersion" && value == "3.5.0"), "{cluster:?}");
    }
}

#[test]
fn data_directories_of_every_release_are_adopted_with_the_same_digest() {
    let mut digests = Vec::new();
    for (version, database) in releases() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("source");
        let mut log = Log::applied();
        log.put("key-01", "after the database");
        match version {
            None => log.put("new", "value"),
            Some(version) => {
                log.cluster_version(&version.stored());
                log.downgrade("3.5.0");
                log.put_of_3_7("new", "value");
            }
        }
        database.data_dir(&source, &log).unwrap();
        let opened = EtcdDir::open(&source, None).unwrap();
        let data = dir.path().join("data");
        let adopted = opened.import(&data, None, None).unwrap();
        assert_eq!((adopted.revision, adopted.keys), (48, 14), "{version:?}");
        let state = served(&data);
        assert_eq!(state.members().next().unwrap().client_urls, ["http://localhost:2379"]);
        assert!(state.cluster_version().is_none_or(|version| version == "3.5.0"), "{:?}", state.cluster_version());
        digests.push(digest(&state));
    }
    assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:x?}");
    assert_eq!(digests[0].1, Revision(48).0);
}

#[test]
fn later_releases_are_rejected_by_name_wherever_a_file_is_opened() {
    for release in ["3.8.0", "3.10.0", "4.0.0"] {
        let name = format!("written by etcd {}; Eyrie reads 3.5 to 3.7", release.strip_suffix(".0").unwrap());
        for fault in refusals(&Database::later(release)) {
            assert!(fault.contains(&name) && !fault.contains("damaged"), "{fault}");
            assert!(!fault.contains("restore that snapshot"), "a snapshot of it is not read either: {fault}");
        }
    }
}

#[test]
fn a_storage_version_that_is_none_is_shown() {
    for garbage in ["", "later", "3.6.0.0"] {
        for fault in refusals(&Database::later(garbage)) {
            assert!(fault.contains(&format!("the storage version \"{garbage}\", which is not a version")), "{fault}");
        }
    }
}

#[test]
fn a_damaged_file_is_called_damaged_even_where_the_storage_version_is_hit() {
    let dir = tempfile::tempdir().unwrap();
    let mut bytes = Database::later("3.7.0").snapshot();
    let at = bytes.windows(19).position(|window| window == b"storageVersion3.7.0").unwrap();
    bytes[at + 16] = b'8';
    let path = dir.path().join("saved.db");
    std::fs::write(&path, bytes).unwrap();
    assert!(matches!(SnapshotFile::open(&path, false), Err(Error { kind: ErrorKind::SnapshotHash, .. })));
    assert!(matches!(
        SnapshotFile::open_unverified(&path, false).err(),
        Some(Error { kind: ErrorKind::SnapshotHash, .. })
    ));
}

#[test]
fn the_status_of_a_snapshot_checks_its_hash_if_it_has_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("saved.db");
    let mut bytes = Database::later("3.7.0").snapshot();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&path, &bytes).unwrap();
    assert!(matches!(SnapshotFile::open_for_status(&path), Err(Error { kind: ErrorKind::SnapshotHash, .. })));

    std::fs::write(&path, &bytes[..bytes.len() - 32]).unwrap();
    SnapshotFile::open_for_status(&path).unwrap();
}

/// The error of every function that opens this database.
fn refusals(database: &Database) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let path = saved(dir.path(), database);
    let source = dir.path().join("source");
    database.data_dir(&source, &Log::applied()).unwrap();
    vec![
        SnapshotFile::open(&path, false).unwrap_err().to_string(),
        SnapshotFile::open_for_restore(&path, false).unwrap_err().to_string(),
        SnapshotFile::open_for_status(&path).unwrap_err().to_string(),
        SnapshotFile::open_unverified(&path, false).err().unwrap().to_string(),
        EtcdDir::open(&source, None).unwrap_err().to_string(),
    ]
}
