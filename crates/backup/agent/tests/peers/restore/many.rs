//! Many objects in packs: the requests of a restore, objects that move, and shards.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::unguarded::index::{read_index, store_sorted};
use eyrie_archive::unguarded::pack::PackWriter;
use eyrie_archive::{RequestedPoint, unguarded};
use eyrie_capture::snapshot::BackupJob;
use eyrie_catalog::record::ObjectsMirrored;
use eyrie_catalog::{Line, PointInTime, RecordBody, Revision, Sha256, names};
use eyrie_milvus_formats::proto::{Binlog, FieldBinlog, SegmentInfo};
use eyrie_object_storage::bucket::{Action, Bucket};
use eyrie_object_storage::crypto::{Identities, Recipients, keygen};
use eyrie_object_storage::progress::Reporter;
use eyrie_object_storage::testing::faults::{Fault, FaultInjector};
use eyrie_restore::whole::{Clearance, Request, RestoreReport, prepare};
use eyrie_test_support::{phrase, says};
use prost::Message;

use crate::common::{Etcd, backup, must_be_whole, open_archive, take};
use crate::restore_requests::{contents, restore, whole};

const FLUSHED: i32 = 4;

/// An archive of one segment.
pub(super) struct Archived {
    pub(super) archive: Bucket,
    pub(super) keys: Identities,
    pub(super) revision: Revision,
    /// Milvus's objects.
    objects: BTreeMap<String, Sha256>,
}

/// The name of the segment's object with this number.
pub(super) fn log_name(number: usize) -> String {
    format!("insert_log/1/2/3/100/{}", 1000 + number)
}

/// Small contents.
pub(super) fn small(count: usize) -> Vec<Vec<u8>> {
    (0..count).map(|number| format!("rows of log {number}").into_bytes()).collect()
}

impl Archived {
    /// With these contents; encrypted if there is a folder for the key.
    pub(super) async fn of(logs: Vec<Vec<u8>>, key_folder: Option<&Path>) -> Self {
        let mut etcd = Etcd::start().await;
        let milvus = Bucket::memory();
        let archive = Bucket::memory();
        let binlogs = (1000..).take(logs.len()).map(|log_id| Binlog { log_id, entries_num: 1, ..Binlog::default() });
        let field = FieldBinlog { field_id: 100, binlogs: binlogs.collect(), ..FieldBinlog::default() };
        let segment =
            SegmentInfo { id: 3, collection_id: 1, partition_id: 2, state: FLUSHED, ..SegmentInfo::default() };
        for (number, content) in logs.into_iter().enumerate() {
            milvus.put(&log_name(number), content).await.unwrap();
        }
        etcd.put("by-dev/meta/datacoord-meta/s/1/2/3", segment.encode_to_vec()).await;
        let revision = Revision(etcd.put("by-dev/meta/datacoord-meta/binlog/1/2/3/100", field.encode_to_vec()).await);

        let mut seal_to = Recipients::none();
        let mut keys = Identities::default();
        if let Some(file) = key_folder.map(|folder| folder.join("key")) {
            seal_to = Recipients::parse([keygen(&file, "today").unwrap().to_string().as_str()]).unwrap();
            keys = Identities::parse(&std::fs::read_to_string(file).unwrap()).unwrap();
        }
        let job = BackupJob { seal_to, ..backup(&etcd, Some(&milvus), &archive).await };
        take(&job).await.unwrap();
        Self { archive, keys, revision, objects: contents(&milvus).await }
    }

    /// Moves all objects into new packs that take them in turn, and deletes their old files, as retention does.
    pub(super) async fn repack(&self, packs: usize) {
        let catalog = unguarded::open(&self.archive).read_catalog().await.unwrap().catalog;
        let mut writers: Vec<PackWriter> = (0..packs).map(|_| PackWriter::default()).collect();
        let mut lines = Vec::new();
        let mut old_files = BTreeSet::new();
        for (number, entry) in read_index(&self.archive, &catalog).await.unwrap().entries().enumerate() {
            let place = names::packed_at(&entry.stored.path).map(|at| (names::pack(at.pack), at.offset as usize));
            let (file, offset) = place.unwrap_or((entry.stored.path.clone(), 0));
            let bytes = self.archive.read(file.as_str()).await.unwrap();
            let mut moved = writers[number % packs].add(&entry, &bytes[offset..][..entry.stored.len as usize]).unwrap();
            moved.uses.clear();
            lines.push(Line::Mirrored(moved));
            old_files.insert(file);
        }

        for writer in writers {
            writer.store(&self.archive).await.unwrap();
        }
        self.record(lines, 0).await;
        for file in old_files {
            self.archive.delete(file.as_str()).await.unwrap();
        }
    }

    /// Adds an index file with these sorted lines, of which `objects` are new objects.
    pub(super) async fn record(&self, lines: Vec<Line>, objects: u64) {
        let options = OpenOptions { take_over: true, ..OpenOptions::default() };
        let mut writer = Writer::join(&self.archive, &options).await.unwrap();
        let piece = store_sorted(&self.archive, writer.catalog(), lines.into_iter()).await.unwrap();
        let record =
            ObjectsMirrored { piece, objects, bytes: 0, stored_bytes: 0, mirrored_to: None, repaired: Vec::new() };
        writer.append(RecordBody::ObjectsMirrored(record)).await.unwrap();
    }

    async fn restore(&self, archive: &Bucket, request: Request) -> eyrie_archive::Result<RestoreReport> {
        prepare(&open_archive(archive, &self.keys), request, Clearance::PrivateTargets, &Reporter::none())
            .await?
            .run(&Reporter::none())
            .await
    }

    fn shard(&self, dir: &Path, target: &Bucket, shard: &str) -> Request {
        let at = PointInTime::Revision(self.revision);
        let shard = Some(shard.parse().unwrap());
        Request { point: RequestedPoint::named(at, None), shard, ..whole(dir, "store", target) }
    }
}

fn count(calls: &FaultInjector, action: Action, prefix: &str) -> usize {
    calls.log().iter().filter(|call| call.action == action && call.key.starts_with(prefix)).count()
}

#[tokio::test]
async fn packed_objects_cost_one_read_for_each_pack_and_one_write_each() {
    let dir = tempfile::tempdir().unwrap();
    for (name, key_folder) in [("plain", None), ("encrypted", Some(dir.path()))] {
        let archived = Archived::of([small(199), vec![vec![1]]].concat(), key_folder).await;
        archived.repack(2).await;
        let (archive, reads) = FaultInjector::over(&archived.archive);
        let (target, writes) = FaultInjector::over(&Bucket::memory());

        let prepared = prepare(
            &open_archive(&archive, &archived.keys),
            whole(dir.path(), name, &target),
            Clearance::PrivateTargets,
            &Reporter::none(),
        )
        .await;
        reads.restart_count();
        let done = prepared.unwrap().run(&Reporter::none()).await.unwrap();
        assert_eq!((done.objects_copied, done.objects_verified), (200, 200));
        let is_for_lease = |key: &str| ["catalog/", "readers/"].iter().any(|folder| key.starts_with(folder));
        let other_calls = reads.log().iter().filter(|call| !is_for_lease(&call.key)).count();
        assert_eq!((other_calls, count(&reads, Action::Read, names::PACKS)), (2, 2), "{name}");
        assert_eq!((writes.calls(), count(&writes, Action::List, "")), (200 + 2, 2), "{name}");
        assert_eq!(contents(&target).await, archived.objects);
    }
}

#[tokio::test]
async fn a_stale_listing_is_no_failure_but_a_lost_write_is() {
    let archived = Archived::of(small(120), None).await;
    let dir = tempfile::tempdir().unwrap();
    let (target, writes) = FaultInjector::over(&Bucket::memory());
    writes.on(Action::List, Fault::StaleList);
    restore(&archived.archive, whole(dir.path(), "stale", &target)).await.unwrap();
    assert!((1..10).contains(&count(&writes, Action::Stat, "")));

    let target = Bucket::memory();
    let deleting = target.clone();
    let reporter = Reporter::new(move |event| {
        if says!(format!("{event:?}"), "bucket_is_checked") {
            futures::executor::block_on(deleting.delete(&log_name(7))).unwrap();
        }
    });
    let prepared = prepare(
        &open_archive(&archived.archive, &archived.keys),
        whole(dir.path(), "lost", &target),
        Clearance::PrivateTargets,
        &reporter,
    )
    .await;
    let error = prepared.unwrap().run(&reporter).await.unwrap_err().to_string();
    assert!(error.contains(&log_name(7)) && !dir.path().join("lost").exists(), "{error}");
}

#[tokio::test]
async fn objects_that_move_after_the_plan_are_found_and_a_damaged_one_costs_no_neighbor() {
    let archived = Archived::of(small(20), None).await;
    let dir = tempfile::tempdir().unwrap();
    archived.repack(1).await;
    let target = Bucket::memory();
    let prepared = prepare(
        &open_archive(&archived.archive, &archived.keys),
        whole(dir.path(), "moved", &target),
        Clearance::PrivateTargets,
        &Reporter::none(),
    )
    .await;
    archived.repack(1).await;
    prepared.unwrap().run(&Reporter::none()).await.unwrap();
    assert_eq!(contents(&target).await, archived.objects);

    let pack = contents(&archived.archive).await.into_keys().find(|name| name.starts_with(names::PACKS)).unwrap();
    let mut bytes = archived.archive.read(&pack).await.unwrap().to_vec();
    bytes[0] ^= 1;
    archived.archive.put(&pack, bytes).await.unwrap();
    let target = Bucket::memory();
    let error = restore(&archived.archive, whole(dir.path(), "damaged", &target)).await.unwrap_err().to_string();
    assert!(error.contains(&log_name(0)) && error.contains("--partial"), "{error}");

    let request = Request { partial: true, ..whole(dir.path(), "damaged", &target) };
    let done = restore(&archived.archive, request).await.unwrap();
    assert!(done.lacks_objects && done.objects_verified == 19, "{done:?}");
    assert!(contents(&target).await.into_iter().eq(archived.objects.into_iter().skip(1)));
}

#[tokio::test]
async fn the_last_step_reads_only_what_no_shard_has_verified() {
    let archived = Archived::of(small(40), None).await;
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let archive = &archived.archive;
    must_be_whole(archive).await;
    let (target, calls) = FaultInjector::over(&Bucket::memory());

    let latest = Request { point: RequestedPoint::default(), ..archived.shard(dir, &target, "1/4") };
    let refusal = restore(archive, latest).await.unwrap_err().to_string();
    assert!(refusal.contains(&format!("--timeline 1 --at {}", archived.revision)), "{refusal}");

    // the fourth never runs
    for shard in ["3/4", "1/4", "2/4"] {
        let done = archived.restore(archive, archived.shard(dir, &target, shard)).await.unwrap();
        assert_eq!((done.objects_copied, done.objects_verified), (10, 10));
        assert!(done.metadata.is_empty() && !says!(done, "restore_is_complete"), "{done}");
    }
    assert!(!dir.join("store").exists());

    // an object of the second has other bytes of the same length now
    let last_step = || Request { shard: None, ..archived.shard(dir, &target, "1/1") };
    target.put(&log_name(15), "rows of log 51").await.unwrap();
    let refusal = restore(archive, last_step()).await.unwrap_err().to_string();
    assert!(refusal.contains(&log_name(15)), "{refusal}");
    target.delete(&log_name(15)).await.unwrap();

    calls.restart_count();
    let done = restore(archive, last_step()).await.unwrap();
    assert_eq!((done.objects_copied, done.objects_verified), (11, 40));
    assert_eq!(count(&calls, Action::Read, "insert_log/"), 9);
    assert!(
        done.notes.to_vec().iter().any(|note| note.starts_with(&phrase!("shards_are_counted", 2, 4))),
        "{:?}",
        done.notes
    );
    assert_eq!(contents(&target).await, archived.objects);
    assert!(dir.join("store").exists());
}
