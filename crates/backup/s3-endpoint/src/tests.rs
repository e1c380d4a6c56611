//! The cache and the overlay. `tests/backup/time_travel/opened.rs` compares the S3 calls with another server.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;

use super::*;

const LEN: u64 = 100_000;

/// All objects have the same content. `damaged` fails its verification, `stalled` never ends, and `blocks` has ten.
#[derive(Default)]
struct Archive {
    keys: Vec<String>,
    reads: Mutex<Vec<String>>,
    /// Each open download has a reference.
    open: Arc<()>,
}

impl Origin for Archive {
    fn objects_from(&self, first: &str, max: usize) -> Vec<OriginObject> {
        let keys = self.keys.iter().filter(|key| key.as_str() >= first).take(max);
        keys.map(|key| object(key, LEN)).collect()
    }

    fn read_block<'a>(&'a self, key: &'a str, block: Range<u64>, _: bool) -> BoxFuture<'a, io::Result<Bytes>> {
        self.reads.lock().push(format!("{key} {block:?}"));
        Box::pin(async { Ok(content(block).into()) })
    }

    fn read<'a>(&'a self, key: &'a str, _: bool) -> BoxFuture<'a, io::Result<ByteStream>> {
        self.reads.lock().push(key.to_owned());
        let blocks = (0..10).map(|block| Ok(content(block * LEN / 10..(block + 1) * LEN / 10).into()));
        let failure = async {
            tokio::time::sleep(Duration::from_millis(50)).await;
            Err(io::Error::other("checksum mismatch"))
        };
        let end = match key {
            "damaged" => futures::stream::once(failure).boxed(),
            "stalled" => futures::stream::pending().boxed(),
            _ => futures::stream::empty().boxed(),
        };
        let open = self.open.clone();
        Box::pin(async { Ok(futures::stream::iter(blocks).chain(end).inspect(move |_| drop(open.clone())).boxed()) })
    }
}

fn object(key: &str, len: u64) -> OriginObject {
    let verification = if key == "blocks" { Verification::InBlocks(LEN / 10) } else { Verification::AtEnd };
    OriginObject { key: key.into(), len, etag: "e".into(), modified_ms: 0, verification }
}

fn content(range: Range<u64>) -> Vec<u8> {
    range.map(|at| (at % 251) as u8).collect()
}

fn open(dir: &Path, keys: &[&str], cache_len: u64) -> (LayeredBucket, Arc<Archive>) {
    if !dir.join("blobs").exists() {
        LayeredBucket::create(dir).unwrap();
    }
    let mut keys: Vec<String> = keys.iter().map(|&key| key.into()).collect();
    keys.sort();
    let archive = Arc::new(Archive { keys, ..Archive::default() });
    (LayeredBucket::open(dir, archive.clone(), cache_len).unwrap(), archive)
}

/// The bytes that arrive, and whether the stream ends without an error.
async fn read(bucket: &LayeredBucket, key: &str, range: Range<u64>) -> (Vec<u8>, bool) {
    let mut all = Vec::new();
    let content = bucket.read(key, &bucket.get(key).unwrap(), range).await.unwrap();
    let ended = content.map_ok(|block| all.extend(block)).try_collect::<()>().await;
    (all, ended.is_ok())
}

fn files(dir: PathBuf) -> Vec<PathBuf> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

async fn eventually(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn ranges_are_exact_and_no_byte_of_a_damaged_object_is_sent() {
    for cache_len in [0, 10 * LEN] {
        let dir = tempfile::tempdir().unwrap();
        let (bucket, _) = open(dir.path(), &["intact", "blocks", "damaged"], cache_len);
        for range in [0..LEN, 0..1, 9_999..30_000, LEN - 1..LEN] {
            assert_eq!(read(&bucket, "intact", range.clone()).await, (content(range.clone()), true));
            assert_eq!(read(&bucket, "blocks", range.clone()).await, (content(range.clone()), true));
            assert_eq!(read(&bucket, "damaged", range).await, (Vec::new(), false), "cache of {cache_len}");
        }
    }
}

#[tokio::test]
async fn a_range_fetches_only_its_blocks_and_those_once() {
    let dir = tempfile::tempdir().unwrap();
    let (bucket, archive) = open(dir.path(), &["blocks"], 10 * LEN);
    for range in [19_999..30_001, 20_000..20_010, 30_000..40_000, LEN - 1..LEN] {
        assert_eq!(read(&bucket, "blocks", range.clone()).await, (content(range), true));
    }
    let blocks = ["10000..20000", "20000..30000", "30000..40000", "90000..100000"];
    assert_eq!(*archive.reads.lock(), blocks.map(|block| format!("blocks {block}")));
}

#[tokio::test]
async fn the_cache_downloads_once_and_evicts_the_least_recently_used() {
    let dir = tempfile::tempdir().unwrap();
    let (bucket, archive) = open(dir.path(), &["a", "b", "c"], 2 * LEN);
    for key in ["a", "b", "a", "c", "a", "b"] {
        tokio::join!(read(&bucket, key, 5..10), read(&bucket, key, 0..LEN));
        assert!(files(dir.path().join("cache")).len() <= 2);
    }
    assert_eq!(*archive.reads.lock(), ["a", "b", "c", "b"]);
}

#[tokio::test]
async fn a_complete_object_gets_a_file_only_at_its_second_download() {
    let dir = tempfile::tempdir().unwrap();
    let (bucket, archive) = open(dir.path(), &["a", "b"], LEN);
    for (key, in_files) in [("a", 0), ("a", 0), ("b", 0), ("a", 1), ("b", 1), ("a", 1)] {
        assert_eq!(read(&bucket, key, 0..LEN).await, (content(0..LEN), true));
        assert_eq!(files(dir.path().join("cache")).len(), in_files);
    }
    assert_eq!(*archive.reads.lock(), ["a", "b", "a"]);
}

#[tokio::test]
async fn slices_of_an_index_are_read_ahead_in_their_order() {
    let dir = tempfile::tempdir().unwrap();
    let (bucket, archive) = open(dir.path(), &["i/s_7", "i/s_8", "i/s_9", "i/s_10", "i/s_11", "j/s_9"], 4 * LEN);
    read(&bucket, "i/s_8", 0..LEN).await;
    assert_eq!(*archive.reads.lock(), ["i/s_8", "i/s_9", "i/s_10"]);
}

#[tokio::test(start_paused = true)]
async fn less_is_read_ahead_of_a_fast_origin() {
    const SLICE: u64 = 16 << 20;
    struct Slices(Duration, Mutex<usize>);
    impl Origin for Slices {
        fn objects_from(&self, first: &str, max: usize) -> Vec<OriginObject> {
            let keys = (10..40).map(|n| n.to_string()).filter(|key| key.as_str() >= first).take(max);
            keys.map(|key| object(&key, SLICE)).collect()
        }

        fn read_block<'a>(&'a self, _: &'a str, _: Range<u64>, _: bool) -> BoxFuture<'a, io::Result<Bytes>> {
            unreachable!("slices have no blocks")
        }

        fn read<'a>(&'a self, _: &'a str, _: bool) -> BoxFuture<'a, io::Result<ByteStream>> {
            *self.1.lock() += 1;
            Box::pin(async {
                tokio::time::sleep(self.0).await;
                Ok(futures::stream::iter([Ok(vec![0; SLICE as usize].into())]).boxed())
            })
        }
    }
    for (millis, ahead) in [(200, 4), (20, 1)] {
        let dir = tempfile::tempdir().unwrap();
        let origin = Arc::new(Slices(Duration::from_millis(millis), Mutex::new(0)));
        LayeredBucket::create(dir.path()).unwrap();
        let bucket = LayeredBucket::open(dir.path(), origin.clone(), 1 << 30).unwrap();
        for key in (10..20).map(|n| n.to_string()) {
            bucket.read(&key, &bucket.get(&key).unwrap(), 0..SLICE).await.unwrap().count().await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(*origin.1.lock(), 10 + ahead);
    }
}

#[tokio::test]
async fn a_client_that_hangs_up_ends_the_download() {
    let dir = tempfile::tempdir().unwrap();
    let (bucket, archive) = open(dir.path(), &["stalled"], LEN);
    let content = bucket.read("stalled", &bucket.get("stalled").unwrap(), 0..LEN).await.unwrap();
    eventually(|| Arc::strong_count(&archive.open) == 2).await;
    drop(content);
    eventually(|| Arc::strong_count(&archive.open) == 1).await;
}

#[tokio::test]
async fn changes_survive_a_restart_and_unrecorded_files_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let (bucket, _) = open(dir.path(), &["a", "b"], 0);
    bucket.put("a".into(), "replaced".into()).await.unwrap();
    bucket.put("a".into(), content(0..2_000_000).into()).await.unwrap();
    bucket.overlay.change(|writer| writer.delete(&["b".into()])).await.unwrap().unwrap();
    assert_eq!(files(dir.path().join("blobs")).len(), 1);
    drop(bucket);
    std::fs::write(dir.path().join("blobs/99"), "interrupted").unwrap();
    let (bucket, _) = open(dir.path(), &["a", "b"], 0);
    assert_eq!(read(&bucket, "a", 500_000..1_900_000).await, (content(500_000..1_900_000), true));
    assert!(bucket.get("b").is_none());
    assert_eq!(files(dir.path().join("blobs")).len(), 1);
}

#[tokio::test]
async fn a_file_that_is_moved_in_equals_a_written_object_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let outside = tempfile::tempdir().unwrap();
    let file = outside.path().join("file");
    std::fs::write(&file, content(0..1_200_000)).unwrap();
    let (bucket, _) = open(dir.path(), &[], 0);

    bucket.move_in("moved".into(), file.clone()).await.unwrap();
    bucket.put("written".into(), content(0..1_200_000).into()).await.unwrap();
    drop(bucket);

    let (bucket, _) = open(dir.path(), &[], 0);
    assert!(!file.exists());
    assert_eq!(read(&bucket, "moved", 1..1_200_000).await, (content(1..1_200_000), true));
    assert_eq!(bucket.get("moved").unwrap().etag, bucket.get("written").unwrap().etag);
}

#[tokio::test]
async fn damage_in_the_overlay_is_an_error_and_deletes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let (bucket, archive) = open(dir.path(), &[], 0);
    bucket.put("a".into(), "right".into()).await.unwrap();
    std::fs::write(&files(dir.path().join("blobs"))[0], "wrong").unwrap();
    assert_eq!(read(&bucket, "a", 1..2).await, (Vec::new(), false));
    drop(bucket);
    std::fs::write(dir.path().join("overlay.redb"), "").unwrap();
    assert!(LayeredBucket::open(dir.path(), archive, 0).is_err());
    assert_eq!(files(dir.path().join("blobs")).len(), 1);
}

#[tokio::test]
async fn an_object_that_changes_during_its_export_stays_pending() {
    let dir = tempfile::tempdir().unwrap();
    let pending = |bucket: &LayeredBucket| bucket.pending_exports().map(|one| one.key).collect::<Vec<_>>();
    let (bucket, _) = open(dir.path(), &["a", "b"], 0);
    bucket.begin_export(|_, _| false);
    assert_eq!(bucket.only_in_origin(), Some((2, 2 * LEN)));
    let begun = bucket.pending_exports().collect();
    bucket.put("a".into(), Bytes::new()).await.unwrap();
    bucket.set_exported(begun).await.unwrap();
    assert_eq!(pending(&bucket), ["a"]);
    assert_eq!(bucket.only_in_origin(), Some((0, 0)));
    drop(bucket);
    assert_eq!(pending(&open(dir.path(), &["a", "b"], 0).0), ["a"]);
}

#[test]
fn pages_of_any_size_list_each_name_once() {
    let dir = tempfile::tempdir().unwrap();
    let (bucket, _) =
        open(dir.path(), &["a", "p/", "p/a", "p/a/", "p/a/1", "p/a/\u{10ffff}z", "p/a0", "p/b/1", "q"], 0);
    for max in 1..7 {
        let mut names = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = bucket.overlay.names.read().list("p/", "/", &after, max);
            names.extend(page.objects.into_iter().map(|(key, _)| key).chain(page.prefixes));
            next = page.next;
        }
        names.sort();
        assert_eq!(names, ["p/", "p/a", "p/a/", "p/a0", "p/b/"], "pages of {max}");
    }
}
