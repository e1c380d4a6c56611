//! Continued, compacted and contested history, and missing objects.

use crate::common;

mod batched_reads;
mod slow_member;

use std::time::Duration;

use eyrie_archive::unguarded;
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_archive::unguarded::index::read_index;
use eyrie_capture::tail::run::Until;
use eyrie_catalog::record::GapCause;
use eyrie_catalog::{Catalog, PointInTime, RestoreRequest, Scope};
use eyrie_object_storage::bucket::Bucket;
use eyrie_test_support::assert_says;
use tokio::sync::oneshot;

use crate::common::{Etcd, Segment, backup, must_be_recoverable, must_be_whole, start_tail, take, wait_for};

#[tokio::test]
async fn every_revision_is_what_it_was() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    etcd.put("a", "before").await;
    let backup = backup(&etcd, None, &archive).await;
    take(&backup).await.unwrap();
    let (stop, stopped) = oneshot::channel::<()>();
    let tail = tokio::spawn(async move {
        backup.run(Until::Stopped, &OpenOptions::default(), async { drop(stopped.await) }).await
    });
    let mut expected = Vec::new();
    for n in 0..300 {
        let revision = etcd.put(format!("key-{}", n % 7), format!("value-{n}")).await;
        expected.push((revision, format!("key-{}", n % 7), Some(format!("value-{n}"))));
        if n % 10 == 9 {
            let revision = etcd.delete(format!("key-{}", n % 7)).await;
            expected.push((revision, format!("key-{}", n % 7), None));
        }
        if n % 50 == 0 {
            wait_for(&archive, revision).await;
        }
    }
    let last = expected.last().unwrap().0;
    wait_for(&archive, last).await;
    stop.send(()).unwrap();
    let done = tail.await.unwrap().unwrap();
    assert!(done.pieces > 1, "{done:?}");
    let catalog = must_be_whole(&archive).await;
    for (revision, key, value) in expected.iter().step_by(17).chain(expected.last()) {
        let at = PointInTime::Revision(eyrie_catalog::Revision(*revision));
        let request = RestoreRequest { at, timeline: None, scope: Scope::MetadataOnly };
        let space = crate::common::read_keys(&archive, &catalog, request).await;
        let found = space.pairs.get(key.as_bytes()).map(|value| String::from_utf8_lossy(value).into_owned());
        assert_eq!(found, *value, "{key} at revision {revision}");
        assert_eq!(space.revision.0, *revision);
    }
}

#[tokio::test]
async fn short_pieces_become_one_and_the_chain_continues() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    let mut run = backup(&etcd, None, &archive).await;
    // At any pace, each change is one segment, and is too large to be stored inline instead of in a file.
    run.config.tail.segment_bytes = 1 << 20;
    let (stop, stopped) = oneshot::channel::<()>();
    let tail =
        tokio::spawn(
            async move { run.run(Until::Stopped, &OpenOptions::default(), async { drop(stopped.await) }).await },
        );
    // revisions before the first snapshot cannot be restored
    wait_for(&archive, 1).await;
    let mut expected = Vec::new();
    // more than fits into one merged segment, so that an interval ends early
    for n in 0..24 {
        let revision = etcd.put(format!("key-{}", n % 5), vec![n; 1_100_000]).await;
        expected.push((revision, format!("key-{}", n % 5), n));
    }
    wait_for(&archive, expected.last().unwrap().0).await;
    // a stop would cancel the merge
    wait_for_superseded(&archive, 5).await;
    stop.send(()).unwrap();
    tail.await.unwrap().unwrap();
    // the next run references the last segment of the previous one
    let again = backup(&etcd, None, &archive).await;
    let revision = etcd.put("key-0", vec![77; 10]).await;
    expected.push((revision, "key-0".into(), 77));
    take(&again).await.unwrap();
    let catalog = must_be_whole(&archive).await;
    let line = catalog.current();
    let merged = line.tail.values().filter(|piece| piece.segment.followed_as.is_some()).count();
    assert!(merged >= 1, "nothing was merged: {:#?}", line.tail.keys());
    assert!(count_superseded(&catalog) >= 5);
    for (revision, key, n) in expected {
        let at = PointInTime::Revision(eyrie_catalog::Revision(revision));
        let request = RestoreRequest { at, timeline: None, scope: Scope::MetadataOnly };
        let space = crate::common::read_keys(&archive, &catalog, request).await;
        assert_eq!(space.pairs[key.as_bytes()][0], n, "{key} at revision {revision}");
    }
}

fn count_superseded(catalog: &Catalog) -> usize {
    catalog.superseded().map(|(_, old)| old.files.len()).sum()
}

async fn wait_for_superseded(archive: &Bucket, count: usize) {
    for _ in 0..600 {
        let catalog = unguarded::open(archive).read_catalog().await.unwrap().catalog;
        if count_superseded(&catalog) >= count {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("merges have replaced fewer than {count} files");
}

#[tokio::test]
async fn history_that_is_compacted_is_a_named_gap_and_a_new_full_follows() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    let backup = backup(&etcd, None, &archive).await;
    let first = take(&backup).await.unwrap().revision;
    for n in 0..20 {
        etcd.put("a", n.to_string()).await;
    }
    let compacted = etcd.put("b", "x").await;
    etcd.compact(compacted).await;
    let last = etcd.put("c", "x").await;
    take(&backup).await.unwrap();
    let catalog = must_be_whole(&archive).await;
    let gaps: Vec<_> = catalog.current().gaps.iter().map(|gap| (gap.found.from.0, gap.found.cause)).collect();
    assert_eq!(gaps, [(first + 1, GapCause::Compacted)]);
    let ask = |revision| {
        let at = PointInTime::Revision(eyrie_catalog::Revision(revision));
        catalog.resolve(RestoreRequest { at, timeline: None, scope: Scope::MetadataOnly })
    };
    assert!(ask(first).is_ok() && ask(last).is_ok());
    let why = ask(first + 5).unwrap_err().to_string();
    assert_says!(why, "history_was_compacted");
}

#[tokio::test]
async fn a_damaged_index_stops_neither_the_next_run_nor_the_running_one() {
    let mut etcd = Etcd::start().await;
    let archive = Bucket::memory();
    let milvus = Bucket::memory();
    let segment = Segment::recorded();
    segment.store(&milvus).await;
    let revision = segment.write(&mut etcd).await;
    let backup = backup(&etcd, Some(&milvus), &archive).await;
    take(&backup).await.unwrap();
    let objects = read_index(&archive, &must_be_whole(&archive).await).await.unwrap().len();
    assert!(objects >= 3);
    spoil_index(&archive).await;
    let done = take(&backup).await.unwrap();
    assert_eq!(done.objects, 0, "what lies in the archive is not copied again");
    must_be_recoverable(&archive, revision, objects).await;
    // send commands to a running tail, as the agent does
    let (handle, stop) = start_tail(backup);
    let last = etcd.put("a", "x").await;
    wait_for(&archive, last).await;
    spoil_index(&archive).await;
    handle.rebuild_index().await;
    for tries in 0.. {
        let catalog = unguarded::open(&archive).read_catalog().await.unwrap().catalog;
        if read_index(&archive, &catalog).await.is_ok_and(|index| index.len() == objects) {
            break;
        }
        assert!(tries < 600, "nobody mends the index");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    stop.await;
    must_be_recoverable(&archive, last, objects).await;
}

async fn spoil_index(archive: &Bucket) {
    let catalog = unguarded::open(archive).read_catalog().await.unwrap().catalog;
    let pieces: Vec<String> = catalog.pieces().map(|(_, piece)| piece.stored.path.to_string()).collect();
    assert!(!pieces.is_empty());
    for piece in pieces {
        archive.put(&piece, "corrupt").await.unwrap();
    }
    assert!(read_index(archive, &catalog).await.is_err());
}

#[tokio::test]
async fn the_first_of_two_writers_stops_and_says_who_took_over() {
    common::the_first_of_two_writers_stops(&Bucket::memory()).await;
}

#[tokio::test]
async fn an_object_that_vanished_is_a_hole_until_nothing_needs_it() {
    let mut etcd = Etcd::start().await;
    let segment = Segment::recorded();
    let milvus = Bucket::memory();
    let archive = Bucket::memory();
    segment.store(&milvus).await;
    let lost = segment.objects.iter().map(|(path, _)| path).find(|path| path.contains("insert_log")).unwrap();
    // a required object
    let kept = read_wanted(&etcd, &segment, &milvus).await;
    let lost = kept.iter().find(|path| path.contains("insert_log")).unwrap_or(lost).clone();
    milvus.delete(&lost).await.unwrap();
    let revision = segment.write(&mut etcd).await;
    let backup = backup(&etcd, Some(&milvus), &archive).await;
    take(&backup).await.unwrap();
    let catalog = must_be_whole(&archive).await;
    let holes: Vec<_> = catalog.current().holes.values().collect();
    assert_eq!(holes.len(), 1, "{holes:#?}");
    assert_eq!(holes[0].found.objects[0].as_str(), lost);
    assert_eq!(holes[0].found.to, None);
    // Milvus drops the segment: from here on everything is recoverable again
    let mut dropped = revision;
    for (key, _) in &segment.keys {
        dropped = etcd.delete(key).await;
    }
    take(&backup).await.unwrap();
    must_be_recoverable(&archive, dropped, kept.len() - 1).await;
    let at = PointInTime::Revision(eyrie_catalog::Revision(revision));
    let catalog = must_be_whole(&archive).await;
    let why = catalog.resolve(RestoreRequest { at, timeline: None, scope: Scope::Everything }).unwrap_err().to_string();
    assert_says!(why, "object_is_missing");
    assert!(why.contains(&lost), "{why}");
}

#[tokio::test]
async fn an_index_whose_name_cannot_be_archived_stops_nothing() {
    for name in [b"a\x1bb", b"a\\b"] {
        let mut etcd = Etcd::start().await;
        let segment = Segment::recorded();
        let milvus = Bucket::memory();
        let archive = Bucket::memory();
        segment.store(&milvus).await;
        segment.write(&mut etcd).await;
        // a finished index with one file
        let key = "by-dev/meta/segment-index/1/2/3/4";
        let index = b"\x08\x01\x10\x02\x18\x03(\x050\x04@\x01H\x03Z\x03";
        etcd.put(key, [&index[..], name].concat()).await;
        let backup = backup(&etcd, Some(&milvus), &archive).await;
        take(&backup).await.unwrap();
        assert_eq!(must_be_whole(&archive).await.current().holes.len(), 0);
        let deleted = etcd.delete(key).await;
        take(&backup).await.unwrap();
        // While the value was not understood, all objects were archived.
        must_be_recoverable(&archive, deleted, segment.objects.len()).await;
    }
}

/// The objects in a complete archive of the segment.
async fn read_wanted(_: &Etcd, segment: &Segment, milvus: &Bucket) -> Vec<String> {
    let mut etcd = Etcd::start().await;
    segment.write(&mut etcd).await;
    let archive = Bucket::memory();
    take(&backup(&etcd, Some(milvus), &archive).await).await.unwrap();
    let index = eyrie_archive::unguarded::index::read_index(&archive, &must_be_whole(&archive).await).await.unwrap();
    index.entries().map(|entry| entry.source.as_str().to_owned()).collect()
}
