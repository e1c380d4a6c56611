//! Which messages of Milvus's queue a restore replays. Field numbers are those of `msg.proto` and `schema.proto` in
//! milvus-proto v2.3.5, and of `data_coord.proto` and `etcd_meta.proto` in Milvus 2.3.5.

use std::collections::BTreeMap;

use eyrie_milvus::ids::{CollectionId, HybridTs};
use eyrie_milvus::wal::{Body, LogMessage, LogPositions, Replay};
use eyrie_milvus::{Key, Roots};

use crate::common::Fixture;

const CHANNEL: &str = "dml_0";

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
fn a_truncated_message_is_unreadable() {
    let payload = insert(160, (20, 30), 7);
    assert_eq!(decode(&payload).time, HybridTs(160 << 18));
    assert_eq!(decode(&payload[..payload.len() - 1]).body, Body::Unreadable);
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
