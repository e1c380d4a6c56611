//! What `open` reads from the archive: at its start, for a range, and after an object has moved.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use eyrie_api::listener::Listener;
use eyrie_archive::blocks::choose_hash;
use eyrie_archive::unguarded;
use eyrie_archive::unguarded::index::read_index;
use eyrie_catalog::limits::INDEX_PART_LINES;
use eyrie_catalog::{Entry, HashKind, Line, SourcePath, names};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl, RetryConfig, SecretSource, crc32c_append};
use eyrie_object_storage::progress::Reporter;
use eyrie_object_storage::testing::faults::FaultInjector;
use eyrie_restore::limits::OPEN_READS_INDEX_MAX;
use eyrie_restore::open::{Access, OpenRequest, Opened, OpenedDirectory};
use eyrie_restore::whole::{InstanceSelection, Invocation, ObjectRoot};
use futures::TryStreamExt;

use super::many::{Archived, log_name, small};
use crate::restore_requests::contents;

const MIB: u64 = 1 << 20;
/// Large objects have the first in formats 1 and 2.
const HASH_KINDS: [HashKind; 2] = [HashKind::Sha256, HashKind::Blake3];

/// An opened point in time, and what it has read from the archive.
struct Watched {
    opened: Opened,
    calls: FaultInjector,
    bytes: Arc<AtomicU64>,
}

fn request() -> OpenRequest {
    OpenRequest {
        point: Default::default(),
        which: InstanceSelection::Archived,
        objects_from: Some(ObjectRoot::folder("/var/lib/milvus/data")),
        same_queue_type: false,
        partial: false,
        checks_later: true,
        disable_auth: false,
        invocation: Invocation::default(),
    }
}

impl Watched {
    /// Opens the latest point in time in `dir`, or continues there.
    async fn open(archived: &Archived, dir: &Path) -> Self {
        let (bucket, calls) = FaultInjector::over(&archived.archive);
        let bytes = Arc::<AtomicU64>::default();
        let bucket = bucket.with_meter(bytes.clone());
        let identities = archived.keys.clone();
        let mut archive = unguarded::open_with_keys(bucket, &identities);
        dir.clone_into(&mut archive.scratch);

        let directory = OpenedDirectory::kept(&dir.join("opened")).unwrap();
        if directory.state().unwrap().is_none() {
            let prepared = request().prepare(&archive, &directory, &Reporter::none()).await.unwrap();
            prepared.write(&directory, &Reporter::none()).await.unwrap();
        }
        Self { opened: Opened::resume(directory, &archive, 64 * MIB).await.unwrap(), calls, bytes }
    }

    /// Serves it while `client` uses its bucket.
    async fn with_client<T>(&self, client: impl AsyncFnOnce(&Bucket) -> T) -> T {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), None).await.unwrap();
        let key = self.opened.path().join("key of the test");
        std::fs::write(&key, "a-key").unwrap();
        let config = BucketConfig {
            endpoint: Some(listener.url()),
            region: Some("us-east-1".into()),
            path_style: Some(true),
            access_key: Some(SecretSource::File(key.clone())),
            secret_key: Some(SecretSource::File(key)),
            retry: RetryConfig { attempts: 1, total_secs: 1, ..RetryConfig::default() },
            ..BucketConfig::new(BucketUrl::parse("s3://a-bucket/files").unwrap())
        };

        let bucket = Bucket::open(&config).unwrap();
        let access = Access { bucket: "a-bucket".into(), access_key: "a-key".into(), secret_key: "a-key".into() };
        tokio::select! {
            result = client(&bucket) => result,
            never = self.opened.serve(listener, access, Reporter::none()) => match never {},
        }
    }

    /// The bytes that were read since the last call.
    fn take_bytes(&self) -> u64 {
        self.bytes.swap(0, Ordering::Relaxed)
    }
}

/// The bytes that arrive, and whether they are all.
async fn read(bucket: &Bucket, number: usize, range: Range<u64>) -> (Vec<u8>, bool) {
    let Ok(reading) = bucket.read_stream(&log_name(number), range).await else { return (Vec::new(), false) };
    let mut all = Vec::new();
    let ended = reading.bytes.map_ok(|part| all.extend(part)).try_collect::<()>().await;
    (all, ended.is_ok())
}

/// An archive of large objects whose index has hashes of this kind.
async fn archive_with_hash(kind: HashKind, logs: &[Vec<u8>], key_folder: Option<&Path>) -> Archived {
    let archived = Archived::of(logs.to_vec(), key_folder).await;
    if kind == HashKind::Blake3 {
        return archived;
    }

    let catalog = unguarded::open(&archived.archive).read_catalog().await.unwrap().catalog;
    let mut lines = Vec::new();
    for (mut entry, log) in read_index(&archived.archive, &catalog).await.unwrap().entries().zip(logs) {
        entry.hash = kind.of(log);
        entry.blocks = choose_hash(kind, entry.len).describe(log).blocks;
        entry.stored.hash = kind.of(&archived.archive.read(entry.stored.path.as_str()).await.unwrap());
        lines.push(Line::Mirrored(entry));
    }
    archived.record(lines, 0).await;
    archived
}

/// A content that does not compress.
fn noise(len: u64) -> Vec<u8> {
    let mut bytes = vec![0; len as usize];
    blake3::Hasher::new().finalize_xof().fill(&mut bytes);
    bytes
}

#[tokio::test]
async fn a_range_of_a_large_object_costs_one_block_also_when_it_is_encrypted() {
    let logs = vec![noise(6 * MIB + 5), noise(3 * MIB)];
    for (kind, is_encrypted) in HASH_KINDS.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let dir = tempfile::tempdir().unwrap();
        let archived = archive_with_hash(kind, &logs, is_encrypted.then(|| dir.path())).await;
        let entry = first_entry(&archived).await;
        assert_eq!((entry.hash, entry.stored.hash.kind()), (kind.of(&logs[0]), kind));
        assert_eq!(entry.content_sha256, None, "each byte is hashed once");

        let watched = Watched::open(&archived, dir.path()).await;
        watched
            .with_client(async |bucket| {
                for (number, start) in [(0, 2 * MIB + 7), (0, 6 * MIB - 90), (0, 0), (1, 3 * MIB - 95)] {
                    watched.take_bytes();
                    let expected = logs[number][start as usize..][..95].to_vec();
                    assert_eq!(read(bucket, number, start..start + 95).await, (expected, true));
                    assert!((MIB..MIB + 2000).contains(&watched.take_bytes()), "at {start}");
                }
                assert!(bucket.read(&log_name(0)).await.unwrap() == logs[0]);
            })
            .await;
    }
}

#[tokio::test]
async fn no_forged_byte_is_served() {
    for kind in HASH_KINDS {
        serve_forged_object(kind).await;
    }
}

async fn serve_forged_object(kind: HashKind) {
    let content = noise(5 * MIB);
    let dir = tempfile::tempdir().unwrap();
    let archived = archive_with_hash(kind, std::slice::from_ref(&content), None).await;
    let file = contents(&archived.archive).await.into_keys().find(|name| name.starts_with(names::OBJECTS)).unwrap();
    let mut forged = content.clone();
    for (byte, of_polynomial) in forged[2 * MIB as usize + 10..].iter_mut().zip([0xf1, 0x76, 0xec, 0x05, 0x01]) {
        *byte ^= of_polynomial;
    }
    assert_eq!(crc32c_append(0, &forged), crc32c_append(0, &content));
    archived.archive.put(&file, forged).await.unwrap();

    let watched = Watched::open(&archived, dir.path()).await;
    watched
        .with_client(async |bucket| {
            assert_eq!(read(bucket, 0, 4 * MIB..4 * MIB + 9).await, (content[4 * MIB as usize..][..9].to_vec(), true));
            assert_eq!(read(bucket, 0, 2 * MIB..2 * MIB + 1).await, (Vec::new(), false));
            let (arrived, is_complete) = read(bucket, 0, 0..5 * MIB).await;
            assert!(!is_complete && arrived.len() as u64 <= 2 * MIB && content.starts_with(&arrived));
        })
        .await;

    // as archived by an earlier release, or found by a rebuild
    let entry = first_entry(&archived).await;
    archived.record(vec![Line::Mirrored(Entry { blocks: None, ..entry })], 0).await;
    let other = tempfile::tempdir().unwrap();
    let watched = Watched::open(&archived, other.path()).await;
    assert_eq!(watched.with_client(async |bucket| read(bucket, 0, 0..5 * MIB).await).await, (Vec::new(), false));
}

#[tokio::test]
async fn a_kept_directory_finds_objects_that_have_moved_into_another_pack() {
    let logs = [small(3), vec![noise(2 * MIB)]].concat();
    let dir = tempfile::tempdir().unwrap();
    let archived = Archived::of(logs.clone(), Some(dir.path())).await;
    archived.repack(1).await;
    drop(Watched::open(&archived, dir.path()).await);

    let watched = Watched::open(&archived, dir.path()).await;
    watched
        .with_client(async |bucket| {
            archived.repack(1).await;
            assert_eq!(read(bucket, 3, MIB..MIB + 3).await, (logs[3][MIB as usize..][..3].to_vec(), true));
            archived.repack(1).await;
            assert_eq!(bucket.read(&log_name(1)).await.unwrap(), logs[1]);
        })
        .await;
}

async fn first_entry(archived: &Archived) -> Entry {
    let catalog = unguarded::open(&archived.archive).read_catalog().await.unwrap().catalog;
    read_index(&archived.archive, &catalog).await.unwrap().entries().next().unwrap()
}

/// An archive whose index also has so many objects that no revision needs.
async fn with_large_index(count: u64) -> Archived {
    let archived = Archived::of(small(30), None).await;
    let entry = first_entry(&archived).await;
    let line = |number| {
        let source =
            SourcePath::new(format!("insert_log/1/2/{}/{number:09}", if number < 100 { 2 } else { 4 })).unwrap();
        Line::Mirrored(Entry { source, uses: Vec::new(), ..entry.clone() })
    };
    archived.record((0..count).map(line).collect(), count).await;
    archived
}

#[tokio::test]
async fn the_start_reads_as_much_of_a_large_index_as_of_a_larger_one() {
    let mut costs = Vec::new();
    for count in [OPEN_READS_INDEX_MAX, OPEN_READS_INDEX_MAX + 8 * INDEX_PART_LINES as u64] {
        let archived = with_large_index(count).await;
        let dir = tempfile::tempdir().unwrap();
        let watched = Watched::open(&archived, dir.path()).await;
        let of_index = watched.calls.log().iter().filter(|call| call.key.starts_with(names::INDEX)).count();
        costs.push((of_index, watched.take_bytes()));

        assert_eq!(watched.opened.archived_objects(), (30, None));
        watched
            .with_client(async |bucket| {
                assert_eq!(bucket.read(&log_name(17)).await.unwrap(), "rows of log 17");
                assert_eq!(bucket.stat(&log_name(30)).await.unwrap(), None);
                bucket.delete(&log_name(5)).await.unwrap();
                assert_eq!(bucket.list("insert_log/1/2/3/").try_collect::<Vec<_>>().await.unwrap().len(), 29);
            })
            .await;
    }
    // the file of the backup, a list and one part; only the list grows
    assert_eq!((costs[0].0, costs[1].0), (3, 3));
    assert!(costs[1].1 < costs[0].1 + 4000, "{costs:?}");
}

#[tokio::test]
async fn an_object_that_a_large_index_lacks_is_reported_by_the_check_also_after_a_restart() {
    let archived = with_large_index(OPEN_READS_INDEX_MAX).await;
    let dir = tempfile::tempdir().unwrap();
    archived.record(vec![Line::Removed { source: SourcePath::new(log_name(7)).unwrap(), stored: None }], 0).await;
    drop(Watched::open(&archived, dir.path()).await);

    let mut watched = Watched::open(&archived, dir.path()).await;
    assert!(watched.opened.promote("new".into(), Bucket::memory()).await.is_err());
    let checked = watched.opened.check_objects(request()).await.unwrap().unwrap();
    assert!(checked.lacks_objects && checked.warnings.concat().contains(&log_name(7)), "{checked:?}");
    drop(watched);

    let watched = Watched::open(&archived, dir.path()).await;
    assert!(watched.opened.state().lacks_objects && watched.calls.calls() == 0);
    assert_eq!(watched.opened.archived_objects(), (29, Some(checked.bytes)));
    assert_eq!(watched.with_client(async |bucket| bucket.read(&log_name(8)).await.unwrap()).await, "rows of log 8");
}
