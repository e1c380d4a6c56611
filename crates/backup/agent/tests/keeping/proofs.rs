//! The entries of an older archive get their proofs while the backup runs.

use std::time::Duration;

use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::index::{read_index, store_sorted};
use eyrie_capture::objects::Mirror;
use eyrie_capture::objects::tracker::{History, Known, ObjectTracker};
use eyrie_catalog::record::ObjectsMirrored;
use eyrie_catalog::{Entry, Index, Line, RecordBody, Revision};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::testing::faults::FaultInjector;

use super::packs::references_to;
use crate::common::sample::{Sample, hasty};

const REVISION: Revision = Revision(10);

fn name(log: i64) -> String {
    format!("files/insert_log/1/2/3/100/{log}")
}

/// Runs a mirror of three logs for at most so many seconds, and returns the index.
async fn run_mirror(milvus: &Bucket, writer: &mut Writer, secs: u64) -> Index {
    let index = read_index(writer.bucket(), writer.catalog()).await.unwrap();
    let mut tracker = ObjectTracker::new(vec![references_to(1..=3)], Known::of(&index, writer.catalog()));
    tracker.begin(REVISION, History::Continuous);
    let mut mirror = Mirror::new(tracker, milvus.clone(), writer.bucket().clone(), Recipients::none(), 4);

    for _ in 0..secs {
        mirror.pump();
        if mirror.is_due() {
            mirror.settle(writer).await.unwrap();
        }
        tokio::time::timeout(Duration::from_secs(1), mirror.next()).await.unwrap_or(Ok(())).unwrap();
    }
    read_index(writer.bucket(), writer.catalog()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn an_entry_without_a_proof_is_read_once_and_gets_one_only_for_its_content() {
    let (milvus, calls) = FaultInjector::over(&hasty());
    for log in 1..=3 {
        milvus.put(&name(log), "the rows of a log").await.unwrap();
    }
    let mut sample = Sample::open(1).await;
    sample.full(REVISION.0).await;
    let mut writer = Writer::join(&sample.bucket, &OpenOptions::default()).await.unwrap();
    let archived = run_mirror(&milvus, &mut writer, 20).await;
    assert_eq!(archived.entries().filter(|entry| entry.proof.is_some()).count(), 3);

    let lines = archived.entries().map(|entry| Line::Mirrored(Entry { proof: None, ..entry }));
    let piece = store_sorted(writer.bucket(), writer.catalog(), lines).await.unwrap();
    let record =
        ObjectsMirrored { piece, objects: 0, bytes: 0, stored_bytes: 0, mirrored_to: None, repaired: Vec::new() };
    writer.append(RecordBody::ObjectsMirrored(record)).await.unwrap();
    milvus.put(&name(2), "the logs of a row").await.unwrap();

    calls.restart_count();
    let index = run_mirror(&milvus, &mut writer, 3600).await;
    assert_eq!(calls.log().iter().filter(|call| call.action == Action::Read).count(), 3);
    assert_eq!(index.get(&name(2)).unwrap().proof, None);
    for log in [1, 3] {
        assert_eq!(index.get(&name(log)), archived.get(&name(log)));
    }
}
