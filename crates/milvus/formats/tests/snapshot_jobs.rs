//! What a restore does with the jobs that restore and export Milvus's own snapshots. The keys are written by hand, from
//! `pkg/proto/data_coord.proto` and `internal/datacoord/snapshot_manager.go` of Milvus 3.0.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_milvus_formats::proto::SegmentInfo;
use eyrie_milvus_formats::transform::{Options, Queue};
use eyrie_milvus_formats::{Catalog, Layout, QueueKind, Transform, TransformReport};
use prost::Message;

use crate::common::Fixture;

const DATA: &str = "a/meta/datacoord-meta";
const COLLECTIONS: &str = r#"a/meta/root-coord/database/db-info/1 = 2:"default" 3:1
a/meta/root-coord/database/collection-info/1/100 = 1:100 2:{1:"birds"}
a/meta/root-coord/database/collection-info/1/300 = 1:300 2:{1:"copy"} 14:{1:"preserve_field_ids" 2:"true"}"#;
const SNAPSHOT: &str =
    r#"a/meta/datacoord-meta/snapshot/100/7 = 1:"nightly" 2:7 4:100 7:"files/snapshots/100/metadata/7.json" 8:2"#;
/// Pin 9 is of the job, pin 5 of a user.
const BOTH_PINS: &str = "11:x0905 12:{1:9 2:1000} 12:{1:5 2:2000}";

const EXECUTING: u8 = 2;
const COMPLETED: u8 = 3;
const FAILED: u8 = 4;
const FLUSHED: i32 = 4;
const DROPPED: i32 = 6;
const IMPORTING: i32 = 7;

/// A job that copies two segments in two tasks, of which the first is completed.
fn describe_job(job: u8, second_task: u8, second_segment: i32) -> String {
    format!(
        r#"{SNAPSHOT} {BOTH_PINS}
{DATA}/copy-segment-job/51 = 1:51 3:300 5:{job} 7:{{1:200 2:400}} 7:{{1:201 2:401}} 16:"nightly" 17:100 18:9
{DATA}/copy-segment-task/52 = 1:52 2:51 3:300 7:{COMPLETED} 9:{{1:200 2:400}}
{DATA}/copy-segment-task/53 = 1:53 2:51 3:300 7:{second_task} 9:{{1:201 2:401}}
{DATA}/s/300/301/400 = 1:400 2:300 3:301 5:80 6:{FLUSHED}
{DATA}/s/300/301/401 = 1:401 2:300 3:301 5:80 6:{second_segment}"#
    )
}

fn restore(keys: &str, options: Options) -> (Fixture, TransformReport) {
    let mut fixture = Fixture::parse("jobs", &format!("{COLLECTIONS}\n{keys}"));
    let layout = &Layout::detect(fixture.pairs())[0];
    let catalog = Catalog::read(&layout.roots, fixture.pairs());
    let (pairs, report) = Transform::new(layout, &catalog, options).run(fixture.pairs()).unwrap();
    fixture.pairs = pairs;
    (fixture, report)
}

fn lose_queue() -> Options {
    Options::new(Queue::Lost(QueueKind::Woodpecker))
}

fn find_value<'f>(fixture: &'f Fixture, below: &str) -> Option<&'f [u8]> {
    fixture.pairs().find(|(key, _)| key.ends_with(below.as_bytes())).map(|(_, value)| value)
}

/// Whether the job and each of its tasks have a key.
fn find_job(fixture: &Fixture) -> [bool; 3] {
    ["-job/51", "-task/52", "-task/53"].map(|key| find_value(fixture, key).is_some())
}

fn assert_pins(fixture: &Fixture, pins: &str) {
    let expected = Fixture::parse("expected", &format!("{SNAPSHOT} {pins}"));
    assert_eq!(find_value(fixture, "snapshot/100/7"), find_value(&expected, "snapshot/100/7"));
}

#[test]
fn a_job_that_has_copied_everything_stays() {
    for state in [COMPLETED, EXECUTING] {
        let (restored, report) = restore(&describe_job(state, COMPLETED, FLUSHED), lose_queue());

        assert_eq!(find_job(&restored), [true; 3], "state {state}");
        assert!(report.snapshot_restores.is_empty(), "state {state}");
    }
}

#[test]
fn a_half_filled_collection_is_named_and_keeps_its_finished_segments() {
    let (restored, report) = restore(&describe_job(EXECUTING, EXECUTING, IMPORTING), lose_queue());

    assert_eq!(find_job(&restored), [false; 3]);
    let state_of = |key| SegmentInfo::decode(find_value(&restored, key).unwrap()).unwrap().state;
    assert_eq!([state_of("301/400"), state_of("301/401")], [FLUSHED, DROPPED]);
    assert_pins(&restored, "12:{1:5 2:2000} 11:x05");
    let text = report.snapshot_restores[0].to_string();
    assert!(text.starts_with("default.copy is incomplete: Milvus was still restoring"), "{text}");
    assert!(text.contains(r#"client.restore_snapshot("nightly", "birds", "copy", source_db_name="default""#), "{text}");
}

#[test]
fn a_job_is_unfinished_until_each_segment_has_a_task() {
    let keys = describe_job(1, COMPLETED, FLUSHED);
    let keys: Vec<&str> = keys.lines().filter(|line| !line.contains("-task/53")).collect();

    let (restored, report) = restore(&keys.join("\n"), lose_queue());

    assert_eq!((find_job(&restored), report.snapshot_restores.len()), ([false; 3], 1));
}

#[test]
fn a_failed_job_stays_and_its_collection_is_named() {
    let (restored, report) = restore(&describe_job(FAILED, EXECUTING, IMPORTING), lose_queue());

    assert_eq!(find_job(&restored), [true, true, false]);
    assert!(report.snapshot_restores[0].has_failed);
}

#[test]
fn a_job_whose_collection_was_dropped_is_not_named() {
    let keys = describe_job(FAILED, FAILED, DROPPED).replace("3:300 5:", "3:999 5:");

    let (_, report) = restore(&keys, lose_queue());

    assert!(report.snapshot_restores.is_empty());
}

#[test]
fn a_broadcast_without_a_job_is_removed_with_any_queue() {
    let header = Fixture::parse("header", r#"header = 1:"nightly" 2:300 3:51 4:100 5:9"#);
    let header = STANDARD.encode(&header.pairs[0].1);
    let keys = format!(
        r#"{SNAPSHOT} 11:x09 12:{{1:9 2:1000}}
a/meta/streamingcoord-meta/broadcast-task/60 = 1:{{2:{{1:"_t" 2:"39"}} 2:{{1:"_h" 2:"{header}"}}}} 2:1"#
    );

    for options in [lose_queue(), Options::new(Queue::Kept)] {
        let (restored, report) = restore(&keys, options);

        assert_eq!(find_value(&restored, "broadcast-task/60"), None);
        assert_pins(&restored, "");
        assert_eq!(report.snapshot_restores.len(), 1);
        assert_eq!(report.snapshot_restores[0].snapshot, Some(("nightly".to_owned(), "default.birds".to_owned())));
    }
}

#[test]
fn an_empty_collection_is_named_only_while_a_pin_awaits_its_broadcast() {
    for (pins, count) in [("11:x09", 1), ("", 0)] {
        let (restored, report) = restore(&format!("{SNAPSHOT} {pins}"), lose_queue());

        assert_eq!(report.snapshot_restores.len(), count, "{pins}");
        assert_pins(&restored, pins);
    }
}

#[test]
fn an_unfinished_export_is_removed_with_its_pin() {
    let keys = format!(
        "{SNAPSHOT} 11:x09
{DATA}/export-snapshot-job/70 = 1:70 8:{COMPLETED}
{DATA}/export-snapshot-job/71 = 1:71 8:{EXECUTING} 21:9"
    );

    let (restored, _) = restore(&keys, lose_queue());

    assert_eq!(["-job/70", "-job/71"].map(|key| find_value(&restored, key).is_some()), [true, false]);
    assert_pins(&restored, "");
}

#[test]
fn an_older_milvus_gets_no_job() {
    let options = Options { downgrade: true, ..lose_queue() };

    let (restored, _) = restore(&describe_job(COMPLETED, COMPLETED, FLUSHED), options);

    assert_eq!(find_job(&restored), [false; 3]);
}
