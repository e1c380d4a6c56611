//! Which messages of Milvus's queue a restore replays. Field numbers are those of `msg.proto` and `schema.proto` in
//! milvus-proto v2.3.5, and of `data_coord.proto` and `etcd_meta.proto` in Milvus 2.3.5.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs, PartitionId, SegmentId, SegmentPath};
use eyrie_milvus_formats::wal::{Body, LaterChanges, LogMessage, LogPositions, NewSegment, Properties, Replay};
use eyrie_milvus_formats::{Key, Roots};

use crate::common::Fixture;

const CHANNEL: &str = "dml_0";
/// Types of `messages.proto` in Milvus 3.0.0.
const DROP_PARTITION: &str = "8";
const TRUNCATE: &str = "38";

/// The type and the task of a broadcast, or else a delete; its virtual channel; and its time in milliseconds.
type Step = (Option<(&'static str, u64)>, &'static str, u64);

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
    let fixture = Fixture::parse("wal", &text);
    let roots = Roots::new("by-dev");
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
    let path = SegmentPath { collection: CollectionId(10), partition: PartitionId(20), segment: SegmentId(31) };
    replay.learn_segment(&streaming(155, Body::NewSegment(NewSegment { path, storage_version: 3 })));
    for payload in [insert(160, (20, 30), 1), insert(180, (20, 31), 2), insert(170, (20, 31), 3)] {
        replay.count(CHANNEL, &decode(&payload));
    }

    // It is growing, has the newest format that needs no path, the usual capacity, and expires with its newest row.
    let value = encode(&format!(r#"1:31 2:10 3:20 4:"dml_0_10v0" 6:2 21:2 7:5000 8:{}"#, 180 << 18));
    assert_eq!(replay.new_segments(None), Ok(vec![(Key::Segment(path), value)]));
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
        let fixture = Fixture::parse("wal", &text);
        let roots = Roots::new("by-dev");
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
        let checkpoint = 100 << 18;
        let first = 150 << 18;
        let second = 170 << 18;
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
        let fixture = Fixture::parse("wal", &text);
        let roots = Roots::new("by-dev");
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
        let fixture = Fixture::parse("wal", &text);
        let roots = Roots::new("by-dev");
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
        let checkpoint = 100 << 18;
        let compacted = 90 << 18;
        let flushed = flushed_ms << 18;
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
        let fixture = Fixture::parse("wal", &text);
        let roots = Roots::new("by-dev");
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
    let earlier = 110 << 18;
    let later = 160 << 18;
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
fn a_shard_ends_at_a_later_change_unless_that_has_reached_all_shards_and_writes_follow_it() {
    let a = "dml_0_11v0";
    let b = "dml_1_11v1";
    let coordinator = "dml_0_vcchan";
    let write = None;
    let cut = Some((TRUNCATE, 1));
    let finished = Some((TRUNCATE, 9));
    let part = Some((DROP_PARTITION, 2));
    let load = Some(("14", 3));
    let unknown = Some(("99", 4));

    // the messages; then the replayed writes, the number of applied changes, and that of changes that are left out
    let cases: &[(&[Step], (&[u64], usize, usize))] = &[
        (&[(write, a, 140), (cut, a, 150), (write, a, 151), (write, b, 153), (cut, b, 155)], (&[151], 1, 0)),
        (&[(cut, coordinator, 145), (write, a, 147), (cut, a, 150), (cut, b, 150), (write, b, 160)], (&[160], 1, 0)),
        (&[(cut, a, 150), (cut, b, 150), (write, a, 160), (cut, a, 170), (write, a, 180)], (&[160, 180], 1, 0)),
        (&[(part, a, 140), (part, b, 140), (cut, a, 150), (cut, b, 150), (write, a, 160)], (&[160], 2, 0)),
        (&[(write, a, 140), (cut, a, 150), (cut, b, 150)], (&[140], 0, 1)),
        (&[(write, a, 140), (cut, a, 150), (write, a, 160), (write, b, 161)], (&[140, 161], 0, 1)),
        (&[(write, a, 130), (unknown, a, 140), (cut, a, 150), (cut, b, 150), (write, a, 160)], (&[130], 0, 2)),
        (&[(cut, a, 100), (cut, b, 100), (write, a, 160)], (&[160], 0, 0)),
        (&[(write, a, 160), (cut, a, 201), (cut, b, 201)], (&[160], 0, 0)),
        (&[(write, a, 140), (finished, a, 150), (finished, b, 150), (write, a, 160)], (&[140, 160], 0, 0)),
        (&[(load, a, 150), (write, a, 160)], (&[160], 0, 1)),
    ];
    for (steps, expected) in cases {
        let mut replay = replay_with(&format!(
            r#"
by-dev/meta/root-coord/database/collection-info/1/11 = 1:11 3:{} 7:"{a}" 7:"{b}"
by-dev/meta/root-coord/partitions/11/25 = 1:25 4:11
by-dev/meta/streamingcoord-meta/broadcast-task/9 = 2:2
"#,
            100 << 18
        ));
        let applicable = follow(&replay, steps).0.list_applicable(&replay);
        for change in &applicable {
            replay.apply(change);
        }

        let (left_out, writes) = follow(&replay, steps);
        assert_eq!((&writes[..], applicable.len(), left_out.list().len()), *expected, "{steps:?}");
    }
}

#[test]
fn segments_that_hide_the_oldest_write_are_dropped_only_if_every_delete_of_each_is_replayed() {
    // L0 segment 40 has two logs with one delete each, and 42 has one. Segment 30 has binlogs up to 100 ms.
    for (first_ms, expected) in [(110, (2, 0)), (90, (0, 1))] {
        let [checkpoint, first, other, last] = [100, first_ms, 140, 150].map(|at_ms: u64| at_ms << 18);
        let keys = format!(
            r#"
by-dev/meta/root-coord/partitions/10/21 = 1:21 4:10
by-dev/meta/datacoord-meta/s/10/20/30 = 1:30 2:10 3:20 4:"dml_0_10v0" 6:2 10:{{4:{checkpoint}}}
by-dev/meta/datacoord-meta/deltalog/10/20/40/100 = 2:{{1:1 2:{first} 3:{first}}} 2:{{1:1 2:{last} 3:{last}}}
by-dev/meta/datacoord-meta/s/10/20/40 = 1:40 2:10 3:20 4:"dml_0_10v0" 6:4 20:1
by-dev/meta/datacoord-meta/deltalog/10/21/42/100 = 2:{{1:1 2:{other} 3:{other}}}
by-dev/meta/datacoord-meta/s/10/21/42 = 1:42 2:10 3:21 4:"dml_0_10v0" 6:4 20:1
"#
        );
        let flushed = [(20, first), (21, other), (20, last)]
            .map(|(partition, time)| encode(&format!("1:{{1:401 3:{time}}} 7:10 8:{partition} 11:1")));

        let times = [160, 120, 170];
        for unflushed in [times.map(|at_ms| delete(at_ms, 1)), times.map(|at_ms| insert(at_ms, (20, 30), 1))] {
            let mut replay = replay_with(&keys);
            for payload in flushed.iter().chain(&unflushed) {
                if accepts(&replay, payload) {
                    replay.count(CHANNEL, &decode(payload));
                }
            }
            let hidden = replay.hidden_deletes();
            assert_eq!((hidden.superseded.len(), hidden.collections.len()), expected, "{first_ms}");
        }
    }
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
    let fixture = Fixture::parse("wal", &text);
    let roots = Roots::new("by-dev");
    let mut replay = Replay::new(&roots, fixture.pairs(), LogPositions::read(&roots, fixture.pairs()).shards);
    replay.end_at(HybridTs::last_of_unix_ms(200));
    replay
}

fn accepts(replay: &Replay, payload: &[u8]) -> bool {
    replay.accepts(CHANNEL, &decode(payload))
}

fn apply_broadcast(replay: &mut Replay, at_ms: u64, kind: &str, header: &str) {
    let properties = describe_broadcast(kind, "dml_0_10v0", header, r#"1:7 2:"dml_0_10v0""#);
    let mut changes = LaterChanges::default();
    changes.observe(replay, CHANNEL, &streaming(at_ms, Body::Other), &properties);
    replay.apply(&changes.list()[0]);
}

/// The changes of collection 11 that the replay lacks, and the times of the deletes that it takes.
fn follow(replay: &Replay, steps: &[Step]) -> (LaterChanges, Vec<u64>) {
    let mut changes = LaterChanges::default();
    let mut writes = Vec::new();
    for &(broadcast, channel, at_ms) in steps {
        let physical = &channel[..CHANNEL.len()];
        if let Some((kind, id)) = broadcast {
            let properties = describe_broadcast(kind, channel, "2:25", &format!(r#"1:{id} 2:"dml_0_11v0""#));
            changes.observe(replay, physical, &streaming(at_ms, Body::Other), &properties);
            continue;
        }

        let payload = encode(&format!("1:{{1:401 3:{}}} 7:11 8:-1 11:1", at_ms << 18));
        let message = decode(&payload);
        if !changes.leave_out(replay, physical, &message) && replay.accepts(physical, &message) {
            writes.push(at_ms);
        }
    }
    (changes, writes)
}

fn describe_broadcast(kind: &str, channel: &str, header: &str, task: &str) -> Properties {
    Properties::from([
        ("_t".to_owned(), kind.to_owned()),
        ("_vc".to_owned(), channel.to_owned()),
        ("_h".to_owned(), STANDARD.encode(encode(header))),
        ("_bh".to_owned(), STANDARD.encode(encode(task))),
    ])
}

fn streaming(at_ms: u64, body: Body) -> LogMessage<'static> {
    LogMessage {
        time: HybridTs(at_ms << 18),
        body,
        payload: &[],
        transaction: None,
        is_streaming: true,
        unknown_in_header: None,
    }
}

fn insert(at_ms: u64, (partition, segment): (u64, u64), key: u64) -> Vec<u8> {
    let time = at_ms << 18;
    let column = format!("{{3:{{3:{{1:x{key:02x}}}}} 5:100}}");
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
