//! Archives in a store without conditional writes, such as the MinIO release in Milvus's own compose files: claims
//! guarantee a single writer.

use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::{ErrorKind, unguarded};
use eyrie_capture::maintenance::expire::Survey;
use eyrie_catalog::Policy;
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};

use crate::common::{self, Etcd, Segment, backup, must_be_recoverable, must_be_whole, start_tail, take, wait_for};

/// A bucket without conditional writes.
fn plain() -> Bucket {
    let (bucket, faults) = FaultInjector::over(&Bucket::memory());
    faults.on(Action::Create, Fault::Unconditional);
    bucket
}

#[tokio::test]
async fn a_milvus_is_taken_and_followed_there() {
    let mut etcd = Etcd::start().await;
    let archive = plain();
    let milvus = Bucket::memory();
    let segment = Segment::recorded();
    segment.store(&milvus).await;
    let revision = segment.write(&mut etcd).await;
    let backup = backup(&etcd, Some(&milvus), &archive).await;
    let done = take(&backup).await.unwrap();
    must_be_recoverable(&archive, revision, usize::try_from(done.objects).unwrap()).await;

    let (handle, stop) = start_tail(backup);
    let last = etcd.put("a", "x").await;
    wait_for(&archive, last).await;
    // retention writes records alongside the tail
    handle.expire(Survey::read(&unguarded::open(&archive), Policy::default()).await.unwrap()).await.unwrap();
    stop.await;
    must_be_whole(&archive).await;
}

#[tokio::test]
async fn the_first_of_two_writers_stops_there_and_says_who_took_over() {
    common::the_first_of_two_writers_stops(&plain()).await;
}

/// Several writers compete for the same record: each record has one writer, and the others have stopped.
#[tokio::test]
async fn of_many_that_take_over_at_once_one_continues() {
    let etcd = Etcd::start().await;
    let archive = plain();
    take(&backup(&etcd, None, &archive).await).await.unwrap();
    let writers = (0..6).map(|_| {
        let archive = archive.clone();
        tokio::spawn(async move { Writer::join(&archive, &OpenOptions::default()).await })
    });
    let mut open = Vec::new();
    for writer in writers.collect::<Vec<_>>() {
        match writer.await.unwrap() {
            Ok(writer) => open.push(writer),
            Err(error) if error.kind == ErrorKind::TakenOver => {}
            Err(error) => panic!("{error}"),
        }
    }
    let head = unguarded::open(&archive).read_catalog().await.unwrap().catalog;
    let alive = open.iter().filter(|writer| writer.catalog().head() == head.head()).count();
    assert_eq!(alive, 1, "of {} writers that believed so", open.len());
    must_be_whole(&archive).await;
}
