//! A listing decides whether Milvus's bucket has the archived contents, and never passes another one.

use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use eyrie_archive::unguarded::index::read_index;
use eyrie_catalog::names;
use eyrie_milvus_formats::proto::{Binlog, FieldBinlog, SegmentInfo};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::progress::Reporter;
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_restore::whole::{Clearance, ObjectMode, ObjectsTarget, Request, prepare};
use eyrie_test_support::assert_says;
use prost::Message;

use super::many::{Archived, log_name};
use crate::common::{Etcd, backup, open_archive, open_without_keys, take};
use crate::restore_requests::{contents, restore, whole};

const FLUSHED: i32 = 4;

fn logs(count: usize, len: usize) -> Vec<Vec<u8>> {
    (1..=count).map(|number| vec![number as u8; len]).collect()
}

async fn bucket_with(logs: Vec<Vec<u8>>) -> Bucket {
    let bucket = Bucket::memory();
    for (number, content) in logs.into_iter().enumerate() {
        bucket.put(&log_name(number), content).await.unwrap();
    }
    bucket
}

/// Backs up a segment with so many logs. Another etcd than before begins a new timeline.
async fn back_up(etcd: &mut Etcd, count: usize, milvus: &Bucket, archive: &Bucket) {
    let binlogs = (1000..).take(count).map(|log_id| Binlog { log_id, entries_num: 1, ..Binlog::default() });
    let field = FieldBinlog { field_id: 100, binlogs: binlogs.collect(), ..FieldBinlog::default() };
    let segment = SegmentInfo { id: 3, collection_id: 1, partition_id: 2, state: FLUSHED, ..SegmentInfo::default() };
    etcd.put("by-dev/meta/datacoord-meta/s/1/2/3", segment.encode_to_vec()).await;
    etcd.put("by-dev/meta/datacoord-meta/binlog/1/2/3/100", field.encode_to_vec()).await;
    take(&backup(etcd, Some(milvus), archive).await).await.unwrap();
}

fn restore_onto(dir: &Path, name: &str, bucket: &Bucket, mode: fn(ObjectsTarget) -> ObjectMode) -> Request {
    let request = whole(dir, name, bucket);
    let target = ObjectsTarget { into_existing: true, ..request.objects.to().unwrap().clone() };
    Request { objects: mode(target), ..request }
}

fn count_on_logs(calls: &FaultInjector, action: Action) -> usize {
    calls.log().iter().filter(|call| call.action == action && call.key.starts_with("insert_log/")).count()
}

#[tokio::test]
async fn no_object_is_read_from_a_lost_etcd_until_the_next_backup() {
    let (mut first, mut second, mut third) = tokio::join!(Etcd::start(), Etcd::start(), Etcd::start());
    for count in [12, 120] {
        let dir = tempfile::tempdir().unwrap();
        let archive = Bucket::memory();
        let (milvus, calls) = FaultInjector::over(&bucket_with(logs(count, 100_000)).await);
        back_up(&mut first, count, &milvus, &archive).await;

        calls.restart_count();
        let done = restore(&archive, restore_onto(dir.path(), "a", &milvus, ObjectMode::Restore)).await.unwrap();
        assert_eq!((done.objects_copied, done.objects_unread), (0, count as u64));
        assert!(done.summary().to_string().contains("heal --read-data"));
        back_up(&mut second, count, &milvus, &archive).await;
        assert_eq!(count_on_logs(&calls, Action::Read), 0, "{count}");
        assert!(count_on_logs(&calls, Action::Stat) < 100, "many objects are compared by a listing");

        // into a new bucket, without the right to write to the archive
        let (read_only, faults) = FaultInjector::over(&archive);
        faults.on(Action::Write, Fault::Denied);
        faults.on(Action::Create, Fault::Denied);
        let (new, calls) = FaultInjector::over(&Bucket::memory());
        restore(&read_only, whole(dir.path(), "b", &new)).await.unwrap();
        back_up(&mut third, count, &new, &archive).await;
        assert_eq!(count_on_logs(&calls, Action::Read), 0, "{count}");

        // the index has taken over the proofs
        for name in contents(&new).await.keys().filter(|name| name.starts_with("eyrie-restored/")) {
            new.delete(name).await.unwrap();
        }
        let done = restore(&archive, restore_onto(dir.path(), "c", &new, ObjectMode::Restore)).await.unwrap();
        assert_eq!(done.objects_unread, count as u64);
    }
}

#[tokio::test]
async fn another_content_of_the_same_length_never_passes() {
    let (mut first, mut second) = tokio::join!(Etcd::start(), Etcd::start());
    let dir = tempfile::tempdir().unwrap();
    let archive = Bucket::memory();
    let name = log_name(110);
    let other = vec![200; 50];

    // its objects are older than the backup, like versions that were brought back
    let mut older = logs(120, 50);
    older[110].clone_from(&other);
    let older = bucket_with(older).await;
    let milvus = bucket_with(logs(120, 50)).await;
    back_up(&mut first, 120, &milvus, &archive).await;
    milvus.put(&name, other.clone()).await.unwrap();

    for bucket in [&older, &milvus] {
        let refusal = restore(&archive, restore_onto(dir.path(), "a", bucket, ObjectMode::Check)).await.unwrap_err();
        assert_says!(refusal, "object_differs");
        let refusal = restore(&archive, whole(dir.path(), "a", bucket)).await.unwrap_err();
        assert!(refusal.to_string().contains(&name), "{refusal}");
    }

    back_up(&mut second, 120, &milvus, &archive).await;
    let catalog = open_without_keys(&archive).read_catalog().await.unwrap().catalog;
    assert!(read_index(&archive, &catalog).await.unwrap().get(&name).unwrap().hash.matches(&other));
}

#[tokio::test]
async fn one_request_confirms_a_restored_object_and_gives_its_proof() {
    let dir = tempfile::tempdir().unwrap();
    let reporter = Reporter::none();
    for (name, key_folder) in [("plain", None), ("encrypted", Some(dir.path()))] {
        let archived = Archived::of([logs(1, 2 << 20), logs(1, 1000)].concat(), key_folder).await;
        let opened = open_archive(&archived.archive, &archived.keys);
        let (target, calls) = FaultInjector::over(&Bucket::memory());
        let prepared =
            prepare(&opened, whole(dir.path(), name, &target), Clearance::PrivateTargets, &reporter).await.unwrap();

        calls.restart_count();
        prepared.run(&reporter).await.unwrap();
        assert_eq!(count_on_logs(&calls, Action::Stat), 2, "{name}");
        assert!(calls.log().iter().any(|call| call.action == Action::Write && call.key.contains("eyrie-restored/")));
    }
}

#[tokio::test]
async fn a_killed_restore_moves_nothing_again_that_it_has_written() {
    for count in [5, 50] {
        let archived = Archived::of(logs(count, 256 << 10), None).await;
        let dir = tempfile::tempdir().unwrap();
        let (archive, reads) = FaultInjector::over(&archived.archive);
        let opened = open_without_keys(&archive);
        let reporter = Reporter::none();

        // a first restore shows which call reads the object at 80 %
        let prepared =
            prepare(&opened, whole(dir.path(), "counted", &Bucket::memory()), Clearance::PrivateTargets, &reporter)
                .await
                .unwrap();
        reads.restart_count();
        prepared.run(&reporter).await.unwrap();
        let of_objects = (1..).zip(reads.log()).filter(|(_, call)| call.key.starts_with(names::OBJECTS));
        let stop_at: usize = of_objects.map(|(number, _)| number).nth(count * 4 / 5).unwrap();

        let (target, calls) = FaultInjector::over(&Bucket::memory());
        let prepared =
            prepare(&opened, whole(dir.path(), "killed", &target), Clearance::PrivateTargets, &reporter).await.unwrap();
        reads.restart_count();
        (stop_at..stop_at + 1000).for_each(|number| reads.at(number, Fault::Silence));
        tokio::time::pause();
        assert!(tokio::time::timeout(Duration::from_secs(5), prepared.run(&reporter)).await.is_err());
        tokio::time::resume();
        let written = count_on_logs(&calls, Action::Write);
        assert!((count / 2..count).contains(&written), "{written} of {count}");

        calls.restart_count();
        let done = restore(&archived.archive, whole(dir.path(), "killed", &target)).await.unwrap();
        assert_eq!((done.objects_copied, done.objects_unread), ((count - written) as u64, written as u64));
        assert_eq!(count_on_logs(&calls, Action::Read), 0);
    }
}

#[tokio::test]
async fn a_local_file_that_a_power_failure_has_zeroed_is_replaced() {
    let archived = Archived::of(logs(5, 256 << 10), None).await;
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("objects");
    let target = Bucket::at(folder.to_str().unwrap()).unwrap();
    restore(&archived.archive, whole(dir.path(), "a", &target)).await.unwrap();

    // one has zeros throughout, the other a hole before its end
    for (number, offset, end) in [(2, 0, vec![0; 256 << 10]), (3, 192 << 10, vec![4; 64 << 10])] {
        let file = std::fs::File::options().write(true).open(folder.join(log_name(number))).unwrap();
        let modified = file.metadata().unwrap().modified().unwrap();
        file.set_len(0).unwrap();
        file.write_all_at(&end, offset).unwrap();
        file.set_modified(modified).unwrap();
    }

    let done = restore(&archived.archive, restore_onto(dir.path(), "b", &target, ObjectMode::Restore)).await.unwrap();
    assert_eq!((done.objects_copied, done.objects_unread), (2, 3));
    assert!(std::fs::read(folder.join(log_name(2))).unwrap() == vec![3; 256 << 10]);
    assert!(std::fs::read(folder.join(log_name(3))).unwrap() == vec![4; 256 << 10]);
}

#[tokio::test]
async fn a_repair_of_objects_alone_reads_those_that_the_listing_would_pass() {
    let mut etcd = Etcd::start().await;
    let dir = tempfile::tempdir().unwrap();
    let archive = Bucket::memory();
    let (milvus, calls) = FaultInjector::over(&bucket_with(logs(12, 100_000)).await);
    back_up(&mut etcd, 12, &milvus, &archive).await;

    // the second run has the record of the first, as after an interruption
    for read_count in [12, 0] {
        calls.restart_count();
        let mut request = Request { metadata: None, ..restore_onto(dir.path(), "a", &milvus, ObjectMode::Restore) };
        request.invocation.only_repairs_objects = true;
        restore(&archive, request).await.unwrap();
        assert_eq!(count_on_logs(&calls, Action::Read), read_count);
    }
}
