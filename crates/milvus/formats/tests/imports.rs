//! Imports and broadcasts of Milvus 3.0. Numbers are those of `data_coord.proto`, `internal.proto`, `messages.proto`
//! and `streaming.proto` in Milvus 3.0.0; the steps are those of `HandleCommitVchannel` in `internal/datacoord`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_milvus_formats::broadcast::{Broadcast, BroadcastKind};
use eyrie_milvus_formats::history::Deployments;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs, TaskId};
use eyrie_milvus_formats::logical::stored_segments::StoredSegments;
use eyrie_milvus_formats::proto::{ImportJob, KeyValuePair, SegmentInfo};
use eyrie_milvus_formats::rollback::{Pairs, Rollback};
use eyrie_milvus_formats::transform::{Options, Queue};
use eyrie_milvus_formats::undo::find_backfill_target;
use eyrie_milvus_formats::wal::{Body, LaterChanges, LogMessage, LogPositions, Properties, Replay};
use eyrie_milvus_formats::{Catalog, Key, Layout, QueueKind, Roots, Transform, TransformReport, Value};
use prost::Message;

use crate::common::Fixture;

const SHARDS: [&str; 2] = ["dml_0_10v0", "dml_1_10v1"];
const JOB: &str = "a/meta/datacoord-meta/import-job/7";
const TASK: &str = "a/meta/datacoord-meta/import-task/8";
const OPTIONS: &str = r#"15:{1:"auto_commit" 2:"true"} 15:{1:"timeout" 2:"9s"}"#;
const HIDDEN: &str = "17:1";

/// States of a job.
const FAILED: i32 = 4;
const SORTING: i32 = 7;
const UNCOMMITTED: i32 = 8;
const COMMITTING: i32 = 9;

/// The job's fields that tell how it goes on.
#[derive(Message)]
struct JobProgress {
    #[prost(uint64, tag = "8")]
    timeout: u64,
    #[prost(int32, tag = "11")]
    state: i32,
    #[prost(message, repeated, tag = "15")]
    options: Vec<KeyValuePair>,
    #[prost(string, repeated, tag = "19")]
    committed_channels: Vec<String>,
    #[prost(bool, tag = "20")]
    auto_commit: bool,
}

#[test]
fn a_commit_is_finished_whichever_of_its_steps_was_the_last() {
    for (first, second) in [(HIDDEN, HIDDEN), ("36:150", HIDDEN), ("36:150", "36:151")] {
        for queue in [Queue::Kept, Queue::Lost(QueueKind::Woodpecker)] {
            let keys = format!("{}\n{}", import(COMMITTING, first, second), task("45", "2:5 4:{3:150} 4:{3:151}"));

            let (restored, report) = restore(&keys, Options::new(queue));

            assert_eq!(list_segments(&restored), [(4, false, 150), (4, false, 151)], "{first}, {second}, {queue:?}");
            let job = JobProgress::decode(find(&restored, JOB).unwrap()).unwrap();
            assert_eq!((job.state, job.timeout), (COMMITTING, u64::MAX));
            assert_eq!(job.committed_channels, SHARDS);
            assert_eq!((report.imports.len(), report.committed_imports.len()), (0, 1));
        }
    }
}

#[test]
fn a_shard_that_the_commit_has_not_reached_gets_the_time_of_another() {
    let keys = format!("{}\n{}", import(COMMITTING, HIDDEN, HIDDEN), task("45", "2:1 4:{} 4:{3:151}"));

    let (restored, _) = restore(&keys, empty_queue());

    assert_eq!(list_segments(&restored), [(4, false, 151), (4, false, 151)]);
}

#[test]
fn an_uncommitted_import_stays_hidden_until_the_user_commits_it() {
    let (restored, report) = restore(&import(UNCOMMITTED, HIDDEN, HIDDEN), empty_queue());

    assert_eq!(list_segments(&restored), [(4, true, 0), (4, true, 0)]);
    let job = JobProgress::decode(find(&restored, JOB).unwrap()).unwrap();
    assert_eq!((job.state, job.auto_commit, job.timeout), (UNCOMMITTED, false, u64::MAX));
    let options: Vec<_> = job.options.iter().map(|pair| (pair.key.as_str(), pair.value.as_str())).collect();
    assert_eq!(options, [("timeout", "9s"), ("auto_commit", "false")], "Milvus derives the field from these");
    assert!(find(&restored, TASK).is_some(), "the commit finds the segments by the task");
    assert!(report.list_tasks()[0].contains(r#"POST {"jobId":"7"} to /v2/vectordb/jobs/import/commit"#), "{report}");
}

#[test]
fn a_running_import_is_named_as_lost_and_only_a_kept_queue_needs_its_job() {
    for (options, state) in [(empty_queue(), None), (Options::new(Queue::Kept), Some(FAILED))] {
        let (restored, report) = restore(&import(SORTING, HIDDEN, HIDDEN), options);

        assert_eq!(list_segments(&restored), [(6, true, 0), (6, true, 0)]);
        assert_eq!(find(&restored, JOB).map(|value| ImportJob::decode(value).unwrap().state), state);
        assert!(find(&restored, TASK).is_none());
        assert!(report.list_tasks()[0].contains("import these files again: birds.json"), "{report}");
    }
}

#[test]
fn the_tasks_of_import_v3_lead_to_the_same_segments() {
    let tasks = ["import-task-v3/8 = 1:7 4:4 8:30", "import-task-v3/9 = 1:7 4:4 8:31", "reshard-task/6 = 1:7"];
    let tasks = tasks.map(|task| format!("a/meta/datacoord-meta/{task}")).join("\n");
    for (state, task_count) in [(SORTING, 0), (UNCOMMITTED, 3), (COMMITTING, 3)] {
        let keys = import(state, HIDDEN, HIDDEN);
        let old_task = keys.lines().find(|line| line.starts_with(TASK)).unwrap();

        let (restored, _) = restore(&keys.replace(old_task, &tasks), empty_queue());

        assert_eq!(list_segments(&restored), list_segments(&restore(&keys, empty_queue()).0), "{state}");
        assert_eq!(restored.pairs().filter(|(key, _)| key.windows(5).any(|part| part == b"-task")).count(), task_count);
    }
}

#[test]
fn an_import_with_an_unknown_kind_of_task_is_neither_edited_nor_called_complete() {
    for state in [SORTING, UNCOMMITTED, COMMITTING] {
        let keys = import(state, HIDDEN, HIDDEN).replace(TASK, "a/meta/datacoord-meta/import-task-v4/7/8");

        let (restored, report) = restore(&keys, empty_queue());

        assert_eq!(find(&restored, JOB), find(&fixture(&keys), JOB));
        assert_eq!(list_segments(&restored), [(4, true, 0), (4, true, 0)]);
        assert_eq!(report.list_tasks(), [""; 0]);
    }
}

#[test]
fn writes_after_the_update_of_an_import_or_of_a_file_resource_are_replayed() {
    let replay = replay_of("");
    let payload = encode("1:{1:401 3:160} 7:10 8:-1 11:1");
    let delete = LogMessage::decode(&Properties::new(), &payload);

    for (kind, is_left_out) in [("49", false), ("50", false), ("51", false), ("321", true)] {
        assert_eq!(observe(&replay, kind, "1:10 2:7").leave_out(&replay, "dml_0", &delete), is_left_out, "{kind}");
    }
}

#[test]
fn an_older_release_gets_committed_rows_but_no_job() {
    for (state, segment) in [(COMMITTING, (4, false, 0)), (UNCOMMITTED, (6, true, 0))] {
        let (restored, _) = restore(&import(state, HIDDEN, HIDDEN), Options { downgrade: true, ..empty_queue() });

        assert_eq!(list_segments(&restored), [segment, segment]);
        assert!(find(&restored, JOB).is_none() && find(&restored, TASK).is_none());
    }
}

#[test]
fn a_commit_that_only_the_queue_has_is_applied_to_an_uncommitted_import() {
    let keys = import(UNCOMMITTED, HIDDEN, HIDDEN);
    let mut replay = replay_of(&keys);
    for change in observe(&replay, "45", "1:10 2:7").list_applicable(&replay) {
        replay.apply(&change);
    }

    let (restored, _) = restore(&keys, Options { committed: replay.commits().to_vec(), ..empty_queue() });

    assert_eq!(list_segments(&restored), [(4, false, 150), (4, false, 151)]);
    assert!(observe(&replay, "45", "1:10 2:7").list().is_empty());
}

#[test]
fn a_commit_that_cannot_be_applied_is_reported_and_does_not_block_a_kept_queue() {
    // The state of job 7, and the committed job; then the changes that the keys lack, and the state of an added job.
    let cases = [(SORTING, 7, (1, None)), (SORTING, 9, (1, Some(FAILED))), (COMMITTING, 7, (0, None))];
    for (state, job, expected) in cases {
        let replay = replay_of(&import(state, HIDDEN, HIDDEN));

        let changes = observe(&replay, "45", &format!("1:10 2:{job}"));

        let added = changes.list().iter().find_map(|change| change.to_failed_import(&replay));
        let added = added.map(|(_, value)| ImportJob::decode(&value[..]).unwrap().state);
        assert_eq!((changes.list().len(), added), expected, "{state}, {job}");
        assert!(changes.list_applicable(&replay).is_empty());
    }
}

#[test]
fn readers_of_rows_get_both_shards_of_a_half_finished_commit() {
    let keys = format!("{}\n{}", import(COMMITTING, "36:150", HIDDEN), task("45", "2:5 4:{3:150} 4:{3:151}"));
    let fixture = fixture(&keys);
    let roots = Roots::new("a");
    let catalog = Catalog::read(&roots, fixture.pairs());
    let mut segments = StoredSegments::default();
    for (key, value) in fixture.pairs() {
        let key = Key::parse(&roots, key).unwrap();
        segments.add(&key, Value::decode(&key, value).unwrap());
    }

    segments.finish_commit(&catalog.imports[&TaskId(7)]);

    assert_eq!(Vec::from_iter(segments.select().segments.iter().map(|one| one.commit_timestamp)), [150, 151]);
    assert_eq!(catalog.segments.values().map(|segment| segment.visible_rows()).sum::<i64>(), 10);
}

#[test]
fn the_history_names_a_commit_and_the_revision_at_which_it_began() {
    let mut state = Deployments::of(fixture(&import(UNCOMMITTED, HIDDEN, HIDDEN)).pairs());
    let mut put = |revision: i64, fields: &str| {
        let (key, value) = Fixture::parse("task", &task("45", fields)).pairs.remove(0);
        state.apply(revision, 0, &[(&key[..], Some(&value[..]))])
    };

    assert!(put(20, "2:1").is_empty());
    let events = put(22, "2:5");

    assert_eq!(events[0].to_string(), "collection `birds` altered (import 7 committed)");
    assert_eq!((events.len(), events[0].first_revision), (1, Some(20)));
}

#[test]
fn every_type_of_broadcast_is_known() {
    for number in (4..=9).chain(11..=46).chain([700, 800]) {
        let change = Broadcast::of_message(&describe(&number.to_string(), SHARDS[0], "")).unwrap();
        assert!(!matches!(change.kind, BroadcastKind::Unknown(_)), "{number}");
    }
}

#[test]
fn a_backfill_is_found_by_its_task() {
    for (kind, expected) in [("42", Some(CollectionId(10))), ("45", None)] {
        let (key, value) = Fixture::parse("task", &task(kind, "2:5")).pairs.remove(0);
        assert_eq!(find_backfill_target(&Roots::new("a"), &key, &value), expected);
    }
}

#[test]
fn writes_after_the_drop_of_a_field_are_not_replayed_on_the_schema_before_it() {
    let replay = replay_of("");
    let payload = encode("1:{1:401 3:160} 7:10 8:-1 11:1");
    let delete = LogMessage::decode(&Properties::new(), &payload);

    for (header, is_left_out) in [("2:10 6:x66", true), ("2:10", false)] {
        assert_eq!(observe(&replay, "13", header).leave_out(&replay, "dml_0", &delete), is_left_out, "{header}");
    }
}

#[test]
fn an_unfinished_drop_of_a_field_is_taken_back_with_its_index() {
    let index = |fields: &str| -> Pairs {
        fixture(&format!("a/meta/field-index/10/50 = 1:{{1:10 2:102}} {fields}")).pairs.into_iter().collect()
    };
    let change = Broadcast { id: 3, kind: BroadcastKind::AlterCollection, collection: Some(CollectionId(10)) };

    let edits = Rollback::of(&Roots::new("a"), change).unwrap().list_edits(&index(""), &index("2:1"));

    assert_eq!(Vec::from_iter(edits.into_values()), [Some(encode("1:{1:10 2:102}"))]);
}

/// Milvus 3.0 with the collection `birds` of two shards, whose checkpoints have the time 100, and these further keys.
fn fixture(keys: &str) -> Fixture {
    let [first, second] = SHARDS;
    let text = format!(
        r#"
a/meta/session/version 3.0.0
a/meta/root-coord/database/db-info/1 = 2:"default" 3:1
a/meta/root-coord/database/collection-info/1/10 = 1:10 2:{{1:"birds"}} 7:"{first}" 7:"{second}" 15:1
a/meta/root-coord/partitions/10/20 = 1:20 4:10
a/meta/datacoord-meta/channel-cp/{first} = 2:x0100000000000000 4:100
a/meta/datacoord-meta/channel-cp/{second} = 2:x0100000000000000 4:100
{keys}
"#
    );
    Fixture::parse("imports", &text)
}

/// Job 7 with a timeout and an automatic commit. Its segment in each shard has five rows, and these further fields.
fn import(state: i32, of_first: &str, of_second: &str) -> String {
    let [first, second] = SHARDS;
    format!(
        r#"{JOB} = 1:7 3:10 4:"birds" 6:"{first}" 6:"{second}" 8:999 11:{state} 14:{{2:"birds.json"}} {OPTIONS} 20:1
{TASK} = 1:7 2:8 3:10 6:4 10:30 10:31
a/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 4:"{first}" 5:5 6:4 {of_first}
a/meta/datacoord-meta/s/10/20/31 = 1:31 2:10 3:20 4:"{second}" 5:5 6:4 {of_second}"#
    )
}

/// The key of a task about job 7, with these further fields.
fn task(kind: &str, fields: &str) -> String {
    let entries =
        describe(kind, "", "1:10 2:7").into_iter().map(|(name, text)| format!(r#"2:{{1:"{name}" 2:"{text}"}}"#));
    format!("a/meta/streamingcoord-meta/broadcast-task/3 = 1:{{{}}} {fields}", Vec::from_iter(entries).join(" "))
}

/// The properties of broadcast 3, which goes to both shards.
fn describe(kind: &str, channel: &str, header: &str) -> Properties {
    let [first, second] = SHARDS;
    Properties::from([
        ("_t".to_owned(), kind.to_owned()),
        ("_vc".to_owned(), channel.to_owned()),
        ("_h".to_owned(), STANDARD.encode(encode(header))),
        ("_bh".to_owned(), STANDARD.encode(encode(&format!(r#"1:3 2:"{first}" 2:"{second}""#)))),
    ])
}

fn replay_of(keys: &str) -> Replay {
    let fixture = fixture(keys);
    let roots = Roots::new("a");
    let mut replay = Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards);
    replay.end_at(HybridTs(200));
    replay
}

/// Follows a broadcast that reaches the shards at the times 150 and 151.
fn observe(replay: &Replay, kind: &str, header: &str) -> LaterChanges {
    let mut changes = LaterChanges::default();
    for (physical, channel, time) in [("dml_0", SHARDS[0], 150), ("dml_1", SHARDS[1], 151)] {
        let time = HybridTs(time);
        let message = LogMessage {
            time,
            body: Body::Other,
            payload: &[],
            transaction: None,
            is_streaming: true,
            unknown_in_header: None,
        };
        changes.observe(replay, physical, &message, &describe(kind, channel, header));
    }
    changes
}

fn empty_queue() -> Options {
    Options::new(Queue::Lost(QueueKind::Woodpecker))
}

fn restore(keys: &str, options: Options) -> (Fixture, TransformReport) {
    let mut fixture = fixture(keys);
    let layout = &Layout::detect(fixture.pairs())[0];
    let catalog = Catalog::read(&layout.roots, fixture.pairs());
    let (pairs, report) = Transform::new(layout, &catalog, options).run(fixture.pairs()).unwrap();
    fixture.pairs = pairs;
    (fixture, report)
}

/// The state of each segment, whether it is hidden, and the time of its commit.
fn list_segments(fixture: &Fixture) -> Vec<(i32, bool, u64)> {
    let segments = fixture.pairs().filter(|(key, _)| key.starts_with(b"a/meta/datacoord-meta/s/"));
    let infos = segments.map(|(_, value)| SegmentInfo::decode(value).unwrap());
    infos.map(|info| (info.state, info.is_importing, info.commit_timestamp)).collect()
}

fn find<'f>(fixture: &'f Fixture, key: &str) -> Option<&'f [u8]> {
    fixture.pairs().find(|(name, _)| *name == key.as_bytes()).map(|(_, value)| value)
}

fn encode(fields: &str) -> Vec<u8> {
    Fixture::parse("message", &format!("key = {fields}")).pairs.remove(0).1
}
