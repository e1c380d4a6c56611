//! Which messages of Milvus's queue a restore replays. Field numbers are those of `msg.proto` and `schema.proto` in
//! milvus-proto v2.3.5, and of `data_coord.proto` and `etcd_meta.proto` in Milvus 2.3.5.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_milvus::ids::{CollectionId, HybridTs};
use eyrie_milvus::wal::{Body, LaterChanges, LogMessage, LogPositions, Properties, Replay};
use eyrie_milvus::{Key, Roots};

use crate::common::Fixture;

const CHANNEL: &str = "dml_0";
/// Types of `messages.proto` in Milvus 3.0.0.
const DROP_PARTITION: &str = "8";
const TRUNCATE: &str = "38";

/// The checkpoint is at 100 ms. The growing segment 30 has its rows up to 150 ms in binlogs; partition 21 is dropped.
fn replay_until(until_ms: u64) -> Replay {
    let text = format!(
        r#"
by-dev/meta/root-coord/database/collection-info/1/10 = 1:10 2:{{1:"birds"}} 7:"dml_0_10v0" 15:1
by-dev/meta/root-coord/fields/10/100 = 1:100 2:"id" 3:1 5:5
by-dev/meta/root-coord/partitions/10/20 = 1:20 4:10
by-dev/meta/root-coord/partitions/10/21 = 1:21 4:10 5:3
by-dev/meta/datacoord-meta/channel-cp/dml_0_10v0 = 2:x0100000000000000 4:{}
by-dev/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 6:2 7:5000 10:{{4:{}}}
"#,
        100 << 18,
        150 << 18
    );
    let (fixture, roots) = (Fixture::parse("wal", &text), Roots::new("by-dev"));
    let mut replay = Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards);
    replay.end_at(HybridTs::last_of_unix_ms(until_ms));
    replay
}

#[test]
fn only_writes_between_the_checkpoint_and_the_chosen_time_that_binlogs_lack_are_replayed() {
    let replay = replay_until(200);
    let cases = [
        (delete(100, 1), false),
        (delete(101, 1), true),
        (delete(200, 1), true),
        (delete(201, 1), false),
        (insert(150, (20, 30), 1), false),
        (insert(151, (20, 30), 1), true),
        (insert(101, (20, 31), 1), true),
        (insert(151, (21, 32), 1), false),
        // the drop of the collection
        (encode(&format!("1:{{1:101 3:{}}}", 160 << 18)), false),
    ];
    for (number, (payload, is_replayed)) in cases.iter().enumerate() {
        assert_eq!(replay.accepts(CHANNEL, &decode(payload)), *is_replayed, "case {number}");
        assert!(!replay.accepts("dml_1", &decode(payload)));
    }
}

#[test]
fn a_segment_that_began_after_the_revision_gets_a_key() {
    let mut replay = replay_until(200);
    for payload in [insert(160, (20, 30), 1), insert(170, (20, 31), 2)] {
        replay.count(CHANNEL, &decode(&payload));
    }
    let segments = replay.new_segments();
    assert!(matches!(&segments[..], [(Key::Segment(path), _)] if path.segment.0 == 31), "{segments:?}");
}

#[test]
fn an_upsert_whose_insert_is_in_binlogs_leaves_its_row_present() {
    let mut replay = replay_until(200);
    for payload in [delete(140, 7), insert(140, (20, 30), 7), insert(160, (20, 30), 8), delete(170, 8), delete(201, 7)]
    {
        replay.sample(CHANNEL, &decode(&payload));
    }
    let sample = &replay.replayed()[&CollectionId(10)].sample;
    assert_eq!((sample.present(), sample.absent()), (Some(("id in [7]".into(), 1)), Some(("id in [8]".into(), 1))));
}

#[test]
fn flushed_deletes_do_not_hide_older_ones_that_are_replayed() {
    // The checkpoint is at 100 ms. Segment 40 has two deletes of partition 20, the second one of 150 ms.
    let find_hidden = |first_ms: u64, unflushed_ms: u64| {
        let text = format!(
            r#"
by-dev/meta/root-coord/database/collection-info/1/10 = 1:10 2:{{1:"birds"}} 7:"dml_0_10v0" 15:1
by-dev/meta/root-coord/partitions/10/20 = 1:20 4:10
by-dev/meta/datacoord-meta/channel-cp/dml_0_10v0 = 2:x0100000000000000 4:{}
by-dev/meta/datacoord-meta/deltalog/10/20/40/100 = 1:100 2:{{1:2 2:{} 3:{} 6:41}}
by-dev/meta/datacoord-meta/s/10/20/40 = 1:40 2:10 3:20 4:"dml_0_10v0" 6:4 20:1
"#,
            100 << 18,
            first_ms << 18,
            150 << 18
        );
        let (fixture, roots) = (Fixture::parse("wal", &text), Roots::new("by-dev"));
        let mut replay = Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards);
        replay.end_at(HybridTs::last_of_unix_ms(200));

        let of_partition = |at_ms: u64| encode(&format!("1:{{1:401 3:{}}} 7:10 8:20 11:1", at_ms << 18));
        for payload in [of_partition(first_ms), delete(unflushed_ms, 1), of_partition(150)] {
            if replay.accepts(CHANNEL, &decode(&payload)) {
                replay.count(CHANNEL, &decode(&payload));
            }
        }
        let hidden = replay.hidden_deletes();
        (hidden.superseded.len(), hidden.collections.len())
    };

    assert_eq!(find_hidden(110, 160), (0, 0), "the unflushed delete is the newest");
    assert_eq!(find_hidden(110, 120), (1, 0), "all three are replayed");
    assert_eq!(find_hidden(90, 120), (0, 1), "only the segment has the first one");
}

#[test]
fn flushed_deletes_do_not_hide_their_own_replay_from_rows_that_follow_the_binlogs() {
    // Segment 30 has binlogs up to 100 ms. L0 segments 40 and 42 have a delete of 150 ms and of 170 ms.
    let find_superseded = |segment: u64, insert_ms: u64| {
        let (checkpoint, first, second) = (100 << 18, 150 << 18, 170 << 18);
        let text = format!(
            r#"
by-dev/meta/root-coord/database/collection-info/1/10 = 1:10 2:{{1:"birds"}} 7:"dml_0_10v0" 15:1
by-dev/meta/root-coord/partitions/10/20 = 1:20 4:10
by-dev/meta/datacoord-meta/channel-cp/dml_0_10v0 = 2:x0100000000000000 4:{checkpoint}
by-dev/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 4:"dml_0_10v0" 6:2 10:{{4:{checkpoint}}}
by-dev/meta/datacoord-meta/deltalog/10/-1/40/100 = 1:100 2:{{1:1 2:{first} 3:{first} 6:41}}
by-dev/meta/datacoord-meta/s/10/-1/40 = 1:40 2:10 3:-1 4:"dml_0_10v0" 6:4 20:1
by-dev/meta/datacoord-meta/deltalog/10/-1/42/100 = 1:100 2:{{1:1 2:{second} 3:{second} 6:43}}
by-dev/meta/datacoord-meta/s/10/-1/42 = 1:42 2:10 3:-1 4:"dml_0_10v0" 6:4 20:1
"#
        );
        let (fixture, roots) = (Fixture::parse("wal", &text), Roots::new("by-dev"));
        let mut replay = Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards);
        replay.end_at(HybridTs::last_of_unix_ms(200));
        for payload in [insert(insert_ms, (20, segment), 1), delete(150, 1), delete(170, 2)] {
            replay.count(CHANNEL, &decode(&payload));
        }
        Vec::from_iter(replay.hidden_deletes().superseded.iter().map(|path| path.segment.0))
    };

    assert_eq!(find_superseded(30, 120), [40, 42]);
    assert_eq!(find_superseded(30, 160), [42]);
    assert!(find_superseded(31, 120).is_empty(), "a segment without binlogs gets no L0 segment");
}

#[test]
fn a_flushed_delete_does_not_hide_those_of_a_segment_that_is_replayed() {
    // L0 segment 40 has deletes of 110 and 140 ms, and hides the unflushed one of 130 ms. Segment 42 has one delete.
    let find_superseded = |flushed_ms: u64| {
        let [checkpoint, first, last, flushed] = [100, 110, 140, flushed_ms].map(|at_ms: u64| at_ms << 18);
        let text = format!(
            r#"
by-dev/meta/root-coord/database/collection-info/1/10 = 1:10 2:{{1:"birds"}} 7:"dml_0_10v0" 15:1
by-dev/meta/root-coord/partitions/10/20 = 1:20 4:10
by-dev/meta/root-coord/partitions/10/21 = 1:21 4:10
by-dev/meta/datacoord-meta/channel-cp/dml_0_10v0 = 2:x0100000000000000 4:{checkpoint}
by-dev/meta/datacoord-meta/deltalog/10/20/40/100 = 1:100 2:{{1:2 2:{first} 3:{last} 6:41}}
by-dev/meta/datacoord-meta/s/10/20/40 = 1:40 2:10 3:20 4:"dml_0_10v0" 6:4 20:1
by-dev/meta/datacoord-meta/deltalog/10/21/42/100 = 1:100 2:{{1:1 2:{flushed} 3:{flushed} 6:43}}
by-dev/meta/datacoord-meta/s/10/21/42 = 1:42 2:10 3:21 4:"dml_0_10v0" 6:4 20:1
"#
        );
        let (fixture, roots) = (Fixture::parse("wal", &text), Roots::new("by-dev"));
        let mut replay = Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards);
        replay.end_at(HybridTs::last_of_unix_ms(200));

        let delete_in =
            |partition: u64, at_ms: u64| encode(&format!("1:{{1:401 3:{}}} 7:10 8:{partition} 11:1", at_ms << 18));
        for payload in [delete_in(20, 110), delete_in(21, flushed_ms), delete(130, 1), delete_in(20, 140)] {
            replay.count(CHANNEL, &decode(&payload));
        }
        Vec::from_iter(replay.hidden_deletes().superseded.iter().map(|path| path.segment.0))
    };

    assert_eq!(find_superseded(120), [40, 42]);
    assert_eq!(find_superseded(105), [40], "its delete is older than all that are replayed");
}

#[test]
fn compacted_deletes_hide_older_ones_of_their_partition() {
    // Segment 30 of partition 20 has got deletes up to 90 ms. L0 segment 40 has one delete.
    let is_hidden = |partition: u64, flushed_ms: u64| {
        let (checkpoint, compacted, flushed) = (100 << 18, 90 << 18, flushed_ms << 18);
        let text = format!(
            r#"
by-dev/meta/root-coord/database/collection-info/1/10 = 1:10 2:{{1:"birds"}} 7:"dml_0_10v0" 15:1
by-dev/meta/datacoord-meta/channel-cp/dml_0_10v0 = 2:x0100000000000000 4:{checkpoint}
by-dev/meta/datacoord-meta/deltalog/10/20/30/100 = 1:100 2:{{1:1 2:{compacted} 3:{compacted} 6:31}}
by-dev/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 4:"dml_0_10v0" 6:4 20:2
by-dev/meta/datacoord-meta/deltalog/10/{partition}/40/100 = 1:100 2:{{1:1 2:{flushed} 3:{flushed} 6:41}}
by-dev/meta/datacoord-meta/s/10/{partition}/40 = 1:40 2:10 3:{partition} 4:"dml_0_10v0" 6:4 20:1
"#
        );
        let (fixture, roots) = (Fixture::parse("wal", &text), Roots::new("by-dev"));
        let replay = Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards);
        !replay.hidden_deletes().collections.is_empty()
    };

    assert!(is_hidden(20, 80));
    assert!(!is_hidden(20, 95), "the delete is newer");
    assert!(!is_hidden(21, 80), "it is of another partition");
}

#[test]
fn a_growing_or_sealed_segment_gets_the_rows_after_its_binlogs_and_a_closed_one_gets_none() {
    let position = format!("10:{{4:{}}}", 150 << 18);
    let cases = [
        ("growing", format!("6:2 {position}"), [false, true]),
        ("sealed", format!("6:3 {position}"), [false, true]),
        ("growing, without binlogs", "6:2".to_owned(), [true, true]),
        ("sealed, without binlogs", "6:3".to_owned(), [true, true]),
        ("flushed", format!("6:4 {position}"), [false, false]),
        ("flushing", format!("6:5 {position}"), [false, false]),
        ("dropped by a compaction", format!("6:6 {position}"), [false, false]),
    ];
    for (state, fields, expected) in cases {
        let replay = replay_with(&format!("by-dev/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 {fields}"));

        assert_eq!([150, 151].map(|at_ms| accepts(&replay, &insert(at_ms, (20, 30), 1))), expected, "{state}");
        assert!(accepts(&replay, &delete(120, 1)), "{state}");
    }
}

#[test]
fn the_cut_includes_its_own_time_and_no_later_one_of_that_millisecond() {
    let mut replay = replay_with("");
    let cut = (160 << 18) + 5;
    replay.end_at(HybridTs(cut));

    for payload in [delete(160, 1), insert(160, (20, 30), 1)] {
        let is_replayed = |time| replay.accepts(CHANNEL, &LogMessage { time: HybridTs(time), ..decode(&payload) });
        assert_eq!([cut, cut + 1].map(is_replayed), [true, false]);
    }
}

#[test]
fn since_2_6_a_write_at_the_time_of_the_checkpoint_is_replayed_whichever_release_wrote_it() {
    let upgraded = r#"by-dev/meta/streamingcoord-meta/pchannel/dml_0 = 1:{1:"dml_0"}"#;
    for (keys, is_streaming) in [(upgraded, true), (upgraded, false), ("", true)] {
        let replay = replay_with(keys);
        let is_replayed = |payload: Vec<u8>| replay.accepts(CHANNEL, &LogMessage { is_streaming, ..decode(&payload) });

        let writes = [delete(99, 1), insert(99, (20, 30), 1), delete(100, 1), insert(100, (20, 30), 1)];
        assert_eq!(writes.map(is_replayed), [false, false, true, true], "`{keys}`, {is_streaming}");
    }
}

#[test]
fn collections_that_share_a_channel_are_replayed_from_their_own_checkpoints() {
    let replay = replay_with(&format!(
        r#"
by-dev/meta/root-coord/database/collection-info/1/11 = 1:11 2:{{1:"fish"}} 7:"dml_0_11v0" 15:1
by-dev/meta/datacoord-meta/channel-cp/dml_0_11v0 = 2:x0200000000000000 4:{}
"#,
        150 << 18
    ));
    let delete_fish = |at_ms: u64| encode(&format!("1:{{1:401 3:{}}} 7:11 8:-1 11:1", at_ms << 18));

    let writes = [delete(120, 1), delete_fish(120), delete_fish(151)];
    assert_eq!(writes.map(|payload| accepts(&replay, &payload)), [true, false, true]);
    assert!(replay.may_lack(CHANNEL, HybridTs(120 << 18)));
}

#[test]
fn a_delete_is_replayed_unless_it_names_a_partition_that_the_keys_lack() {
    let replay = replay_with("");
    let delete_in = |partition: i64| encode(&format!("1:{{1:401 3:{}}} 7:10 8:{partition} 11:1", 120 << 18));

    assert_eq!([-1, 0, 20, 22].map(|partition| accepts(&replay, &delete_in(partition))), [true, true, true, false]);
}

#[test]
fn only_an_insert_with_a_later_partition_or_field_is_beyond_the_keys() {
    // The struct 101 has the members 102 and 103.
    let replay = replay_with("by-dev/meta/root-coord/struct-array-fields/10/101 = 1:101 4:{1:102} 4:{1:103}");

    for (partition, field, expected) in [(20, 100, false), (20, 103, false), (20, 104, true), (22, 100, true)] {
        let payload = encode(&format!("1:{{1:400 3:1}} 7:10 8:{partition} 9:30 13:{{5:100}} 13:{{5:{field}}} 14:1"));
        let message = LogMessage { is_streaming: true, ..decode(&payload) };
        assert_eq!(replay.is_beyond_keys(&message), expected, "partition {partition}, field {field}");
    }
}

#[test]
fn an_applied_truncate_removes_only_the_earlier_rows_of_its_collection() {
    let (earlier, later) = (110 << 18, 160 << 18);
    let mut replay = replay_with(&format!(
        r#"
by-dev/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 4:"dml_0_10v0" 6:4 9:{{4:{earlier}}}
by-dev/meta/datacoord-meta/s/10/20/31 = 1:31 2:10 3:20 4:"dml_0_10v0" 6:4 9:{{4:{later}}}
by-dev/meta/datacoord-meta/s/10/20/32 = 1:32 2:10 3:20 4:"dml_0_10v0" 6:2
by-dev/meta/datacoord-meta/s/10/20/33 = 1:33 2:10 3:20 4:"dml_0_10v0" 6:2
by-dev/meta/datacoord-meta/s/11/25/34 = 1:34 2:11 3:25 4:"dml_0_11v0" 6:4 9:{{4:{earlier}}}
"#
    ));
    apply_broadcast(&mut replay, 150, TRUNCATE, "2:10");

    let after = insert(151, (20, 33), 1);
    assert!(!accepts(&replay, &insert(149, (20, 32), 1)));
    assert!(accepts(&replay, &after));
    replay.count(CHANNEL, &decode(&after));
    assert_eq!(Vec::from_iter(replay.removed_segments().iter().map(|path| path.segment.0)), [30, 32]);
}

#[test]
fn an_applied_drop_of_a_partition_leaves_the_rows_and_deletes_of_the_others() {
    let mut replay = replay_with(
        "
by-dev/meta/root-coord/partitions/10/21 = 1:21 4:10
by-dev/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 6:2
by-dev/meta/datacoord-meta/s/10/21/31 = 1:31 2:10 3:21 6:2
by-dev/meta/datacoord-meta/s/10/-1/40 = 1:40 2:10 3:-1 6:4 20:1
",
    );
    apply_broadcast(&mut replay, 150, DROP_PARTITION, "1:10 2:21");

    let writes = [insert(120, (20, 30), 1), delete(120, 1), insert(120, (21, 31), 1)];
    assert_eq!(writes.map(|payload| accepts(&replay, &payload)), [true, true, false]);
    assert_eq!(Vec::from_iter(replay.removed_segments().iter().map(|path| path.segment.0)), [31]);
}

#[test]
fn a_truncated_message_is_unreadable() {
    let payload = insert(160, (20, 30), 7);
    assert_eq!(decode(&payload).time, HybridTs(160 << 18));
    assert_eq!(decode(&payload[..payload.len() - 1]).body, Body::Unreadable);
}

/// From the checkpoint at 100 ms to 200 ms, for collection 10 with partition 20 and these further keys.
fn replay_with(keys: &str) -> Replay {
    let text = format!(
        r#"
by-dev/meta/root-coord/database/collection-info/1/10 = 1:10 2:{{1:"birds"}} 7:"dml_0_10v0" 15:1
by-dev/meta/root-coord/fields/10/100 = 1:100 2:"id" 3:1 5:5
by-dev/meta/root-coord/partitions/10/20 = 1:20 4:10
by-dev/meta/datacoord-meta/channel-cp/dml_0_10v0 = 2:x0100000000000000 4:{}
{keys}
"#,
        100 << 18
    );
    let (fixture, roots) = (Fixture::parse("wal", &text), Roots::new("by-dev"));
    let mut replay = Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards);
    replay.end_at(HybridTs::last_of_unix_ms(200));
    replay
}

fn accepts(replay: &Replay, payload: &[u8]) -> bool {
    replay.accepts(CHANNEL, &decode(payload))
}

fn apply_broadcast(replay: &mut Replay, at_ms: u64, kind: &str, header: &str) {
    let properties = Properties::from([
        ("_t".to_owned(), kind.to_owned()),
        ("_vc".to_owned(), "dml_0_10v0".to_owned()),
        ("_h".to_owned(), STANDARD.encode(encode(header))),
        ("_bh".to_owned(), STANDARD.encode(encode(r#"1:7 2:"dml_0_10v0""#))),
    ]);
    let time = HybridTs(at_ms << 18);
    let message = LogMessage { time, body: Body::Other, payload: &[], transaction: None, is_streaming: true };

    let mut changes = LaterChanges::default();
    changes.observe(replay, CHANNEL, &message, &properties);
    replay.apply(&changes.list()[0]);
}

fn insert(at_ms: u64, (partition, segment): (u64, u64), key: u64) -> Vec<u8> {
    let (time, column) = (at_ms << 18, format!("{{3:{{3:{{1:x{key:02x}}}}} 5:100}}"));
    encode(&format!("1:{{1:400 3:{time}}} 7:10 8:{partition} 9:{segment} 13:{column} 14:1"))
}

fn delete(at_ms: u64, key: u64) -> Vec<u8> {
    let time = at_ms << 18;
    encode(&format!("1:{{1:401 3:{time}}} 7:10 8:-1 11:1 12:{{1:{{1:x{key:02x}}}}}"))
}

fn encode(fields: &str) -> Vec<u8> {
    Fixture::parse("message", &format!("key = {fields}")).pairs.remove(0).1
}

fn decode(payload: &[u8]) -> LogMessage<'_> {
    LogMessage::decode(&BTreeMap::new(), payload)
}
