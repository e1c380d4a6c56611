//! What a restore does to the keys of Milvus 2.5 to 3.0. Each test names the source of its keys.

use eyrie_milvus_formats::proto::{MsgPosition, PulsarId, SegmentInfo};
use eyrie_milvus_formats::transform::{ChangeReason, Options, Queue};
use eyrie_milvus_formats::{Catalog, Layout, ObjectRoot, QueueKind, References, Transform, TransformReport};
use prost::Message;

use crate::common::Fixture;

const DATABASE: &str = r#"a/meta/root-coord/database/db-info/1 = 2:"default" 3:1"#;
const CHECKPOINT: &str = "a/meta/datacoord-meta/channel-cp/dml_0_100v0";
const WAL_CHECKPOINT: &str = "a/meta/streamingnode-meta/wal/dml_0/consume-checkpoint";
const SEGMENT: &str = "a/meta/datacoord-meta/s/100/101/200";

/// Woodpecker v0.1.13, `meta/constant.go`. The lock is one of etcd's client, which appends its lease.
const WOODPECKER: &str = "\
woodpecker/instance 0d5c
woodpecker/version = 1:1
woodpecker/logidgen 16
woodpecker/quorumidgen 0
woodpecker/conditionwrite true
woodpecker/logs/dml_0 = 1:16
woodpecker/logs/dml_0/lock/694d9a x
woodpecker/logs/dml_0/segments/5 = 1:5";

fn fixture(keys: &str) -> Fixture {
    Fixture::parse("restores", &format!("{DATABASE}\n{keys}"))
}

fn queue_of(keys: &str) -> Option<QueueKind> {
    let fixture = fixture(keys);
    Catalog::read(&Layout::detect(fixture.pairs())[0].roots, fixture.pairs()).queue()
}

fn restore(keys: &str, options: Options) -> (Fixture, TransformReport) {
    let mut fixture = fixture(keys);
    let layout = &Layout::detect(fixture.pairs())[0];
    let catalog = Catalog::read(&layout.roots, fixture.pairs());
    let (pairs, report) = Transform::new(layout, &catalog, options).run(fixture.pairs()).unwrap();
    fixture.pairs = pairs;
    (fixture, report)
}

fn value<'f>(fixture: &'f Fixture, key: &str) -> &'f [u8] {
    fixture.pairs().find(|(name, _)| *name == key.as_bytes()).unwrap().1
}

fn keys_below<'f>(fixture: &'f Fixture, prefix: &str) -> Vec<&'f str> {
    fixture.pairs().filter_map(|(key, _)| std::str::from_utf8(key).unwrap().strip_prefix(prefix)).collect()
}

fn lost_woodpecker() -> Options {
    Options::new(Queue::Lost(QueueKind::Woodpecker))
}

/// Milvus 2.6.0 to 2.6.13. IDs: Woodpecker v0.1.35, `woodpecker/log/log_message.go`.
#[test]
fn woodpecker_is_recognized_in_positions_that_do_not_name_it() {
    for id in ["{1:5 2:17}", "{2:17}", "{1:5}", "{1:20000 2:20000}", "x08001000"] {
        assert_eq!(queue_of(&format!("{WOODPECKER}\n{CHECKPOINT} = 2:{id}")), Some(QueueKind::Woodpecker), "{id}");
    }
    let idle = format!("{WOODPECKER}\na/meta/streamingcoord-meta/pchannel/dml_0 x\n{CHECKPOINT} = 4:1");
    assert_eq!(queue_of(&idle), Some(QueueKind::Woodpecker));
    assert_eq!(queue_of(&format!("{WAL_CHECKPOINT} = 1:{{2:4}}")), Some(QueueKind::Woodpecker));
}

#[test]
fn woodpecker_of_another_milvus_does_not_hide_the_own_queue() {
    for (id, kind) in [
        ("{1:40 2:17 3:0 4:0}", QueueKind::Pulsar),
        ("{1:-1 2:-1}", QueueKind::Pulsar),
        ("x0805100000000000", QueueKind::Kafka),
        ("x67000cc7050c8806", QueueKind::RocksMq),
    ] {
        assert_eq!(queue_of(&format!("{WOODPECKER}\n{CHECKPOINT} = 2:{id}")), Some(kind), "{id}");
    }
    assert_eq!(queue_of(WOODPECKER), None);
}

#[test]
fn start_positions_show_the_queue_before_the_first_checkpoint() {
    let collection = r#"a/meta/root-coord/database/collection-info/1/100 = 1:100 11:{1:"dml_0" 2:{1:4 2:1 3:0 4:0}}"#;
    assert_eq!(queue_of(collection), Some(QueueKind::Pulsar));
}

/// Milvus 2.5.4, issue 39964; `patchEarliestMessageID` in `pkg/mq/msgstream/mqwrapper/pulsar/pulsar_consumer.go`.
#[test]
fn pulsar_starts_in_partition_zero() {
    let keys = format!("{CHECKPOINT} = 2:{{1:40 2:17 3:0 4:0}}");
    let (restored, _) = restore(&keys, Options::new(Queue::Lost(QueueKind::Pulsar)));

    let id = MsgPosition::decode(value(&restored, CHECKPOINT)).unwrap().msg_id;
    let start = PulsarId { ledger: Some(u64::MAX), entry: Some(u64::MAX), partition: Some(0), batch_index: None };
    assert_eq!(PulsarId::decode(&*id).unwrap(), start);
}

/// Woodpecker v0.1.35, `InitIfNecessary` and `CreateLog` in `meta/metadata_etcd.go`.
#[test]
fn new_woodpecker_logs_get_unused_ids() {
    for prefix in ["woodpecker/", "a/woodpecker/", "a/own-name/"] {
        for (used_log_id, last) in [(0, "16"), (1000, "1000")] {
            let keys = WOODPECKER.replace("woodpecker/", prefix);
            let (restored, _) = restore(&keys, Options { used_log_id, ..lost_woodpecker() });

            assert_eq!(keys_below(&restored, prefix), ["instance", "logidgen", "quorumidgen", "version"]);
            assert_eq!(value(&restored, &format!("{prefix}logidgen")), last.as_bytes());
        }
    }
}

#[test]
fn kept_woodpecker_loses_only_its_locks() {
    let (restored, _) = restore(WOODPECKER, Options { used_log_id: 1000, ..Options::new(Queue::Kept) });

    assert_eq!(keys_below(&restored, "woodpecker/logs/"), ["dml_0", "dml_0/segments/5"]);
    assert_eq!(value(&restored, "woodpecker/logidgen"), b"16");
}

/// Milvus 2.6, `buildDataSyncServiceWithRetry` in `flusherimpl/flusher_components.go` at commit 0128761.
#[test]
fn growing_segment_without_its_streaming_node_is_left_for_the_flush_at_startup() {
    let keys = |mark: &str| {
        format!("{SEGMENT} = 1:200 5:10 6:2 21:2 {mark}\na/meta/datacoord-meta/binlog/100/101/200/0 = 2:{{1:10 6:7}}")
    };

    let (restored, _) = restore(&keys("30:1"), lost_woodpecker());
    assert_eq!(restored.pairs, fixture(&keys("")).pairs);

    let (kept, _) = restore(&keys("30:1"), Options::new(Queue::Kept));
    assert_eq!(kept.pairs, fixture(&keys("30:1")).pairs);
}

/// Milvus 3.0, `internal/metastore/kv/streamingcoord/kv_catalog.go` at commit 11cc7f1.
#[test]
fn restored_milvus_does_not_replicate() {
    let keys = format!(
        "a/meta/streamingcoord-meta/replicate-configuration x\n\
         a/meta/streamingcoord-meta/replicating-pchannel/standby-dml_0 x\n\
         a/meta/streamingcoord-meta/version = 1:1\n\
         {WAL_CHECKPOINT} = 2:7 4:{{1:\"standby\"}} 5:{{1:\"primary\"}}"
    );
    for options in [lost_woodpecker(), Options { beside_source: true, ..lost_woodpecker() }] {
        let (restored, report) = restore(&keys, options);
        assert_eq!(keys_below(&restored, "a/meta/streaming"), ["coord-meta/version"]);
        assert!(report.to_string().contains("set up replication again"), "{report}");
    }

    let (kept, report) = restore(&keys, Options::new(Queue::Kept));
    assert_eq!(keys_below(&kept, "a/meta/streamingcoord-meta/"), ["version"]);
    assert_eq!(value(&kept, WAL_CHECKPOINT), [2 << 3, 7]);
    assert_eq!(report.counts[&ChangeReason::Replication], 3);
}

/// `BroadcastTaskState` in Milvus's `pkg/proto/streaming.proto` at commit 0075acc (after 3.0.0).
#[test]
fn finished_schema_changes_are_not_reported_as_lost() {
    let task = |id: u32, state: u32| format!("a/meta/streamingcoord-meta/broadcast-task/{id} = 2:{state}\n");
    let (restored, report) = restore(&[task(7, 1), task(8, 5)].concat(), lost_woodpecker());

    assert_eq!(Vec::from_iter(report.broadcasts), ["7"]);
    assert_eq!(report.counts[&ChangeReason::Broadcast], 1);
    assert_eq!(keys_below(&restored, "a/meta/streamingcoord-meta/"), [""; 0]);
}

/// `pkg/util/metautil/binlog.go` at commit 0df5629 (Milvus 3.0): relative files may have folders.
#[test]
fn relative_files_of_a_json_index_stay_when_objects_leave_the_top_of_the_bucket() {
    let keys = format!(r#"{SEGMENT} = 1:200 6:4 29:{{1:103 2:{{3:"shared_key_index/a" 3:"json_stats/2/x" 7:2}}}}"#);
    let objects = Some((ObjectRoot::bucket(""), ObjectRoot::bucket("files")));
    let (restored, _) = restore(&keys, Options { objects, ..lost_woodpecker() });

    let segment = SegmentInfo::decode(value(&restored, SEGMENT)).unwrap();
    assert_eq!(segment.json_key_stats[&103].files, ["shared_key_index/a", "files/json_stats/2/x"]);
}

/// `IsJSONKeyStatsFullPath` and `BuildStatsFilePaths` in the same file.
#[test]
fn full_paths_of_indexes_in_a_segment_folder_are_taken_as_they_are() {
    let folder = "files/insert_log/100/101/200";
    let text = format!("{folder}/_stats/text_index.102/a");
    let json = format!("{folder}/_stats/json_stats.103/a");
    let fixture = fixture(&format!(
        r#"{SEGMENT} = 1:200 6:4 21:3 26:{{1:102 2:{{3:"{text}"}}}} 29:{{1:103 2:{{3:"{json}" 7:3}}}} 32:'{{"ver":1,"base_path":"{folder}"}}'"#
    ));

    let roots = Layout::detect(fixture.pairs()).remove(0).roots;
    let references = References::of(roots, ObjectRoot::bucket("files"), fixture.pairs());
    let paths: Vec<String> = references.iter().map(|object| object.path).collect();
    assert!(paths.contains(&text) && paths.contains(&json) && paths.len() == 3, "{paths:?}");
}

/// Seen with Milvus 2.6.3: it added the second task while it completed the job, and failed both seconds later.
#[test]
fn a_completed_import_keeps_its_rows_and_loses_its_unfinished_task() {
    let keys = format!(
        "a/meta/datacoord-meta/import-job/7 = 1:7 3:100 11:5
a/meta/datacoord-meta/import-task/8 = 1:7 2:8 3:100 4:200 6:4
a/meta/datacoord-meta/import-task/9 = 1:7 2:9 3:100 4:201 6:2
{SEGMENT} = 1:200 2:100 3:101 5:30 6:4"
    );
    let (restored, _) = restore(&keys, lost_woodpecker());
    assert_eq!(keys_below(&restored, "a/meta/datacoord-meta/import-task/"), ["8"]);
    assert_eq!(SegmentInfo::decode(value(&restored, SEGMENT)).unwrap().state, 4);
}

#[test]
fn the_start_positions_of_an_earlier_restore_do_not_outvote_the_queue() {
    let start = |collection| format!("a/meta/datacoord-meta/channel-cp/dml_0_{collection}v0 = 2:x0000000000000000");
    let keys = [start(1), start(2), format!("{CHECKPOINT} = 2:x67000cc7050c8806")].join("\n");
    assert_eq!(queue_of(&keys), Some(QueueKind::RocksMq));
}

/// `Replica` and `CollectionLoadInfo` in Milvus's `query_coord.proto`.
#[test]
fn one_node_gets_one_replica_in_the_default_group() {
    let keys = r#"a/meta/queryCoord-ResourceGroup/fast = 1:"fast" 2:1
a/meta/querycoord-replica/100/1 = 1:1 2:100 4:"fast"
a/meta/querycoord-replica/100/2 = 1:2 2:100 4:"fast"
a/meta/querycoord-collection-loadinfo/100 = 1:100 3:2"#;
    let (restored, _) = restore(keys, Options { one_node: true, ..lost_woodpecker() });

    assert!(keys_below(&restored, "a/meta/queryCoord-ResourceGroup/").is_empty());
    assert_eq!(keys_below(&restored, "a/meta/querycoord-replica/"), ["100/1"]);
    assert_eq!(value(&restored, "a/meta/querycoord-replica/100/1"), [0x08, 1, 0x10, 100]);
    assert_eq!(value(&restored, "a/meta/querycoord-collection-loadinfo/100"), [0x08, 100, 0x18, 1]);
    assert_eq!(keys_below(&restore(keys, lost_woodpecker()).0, "a/meta/querycoord-replica/").len(), 2);
}
