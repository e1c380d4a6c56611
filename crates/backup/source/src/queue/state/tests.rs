use bytes::Bytes;
use eyrie_archive::rows::decode_messages;
use prost::encoding::{bytes as encode_bytes, uint64};

use super::*;

const INSERT: u64 = 400;
const DELETE: u64 = 401;
const TICK: u64 = 1200;
const CAUGHT_UP: Followed = Followed { revision: Revision(10), needs: Revision(5) };

#[test]
fn a_round_counts_once_every_channel_has_a_tick_after_its_writes() {
    let mut log = begin(&["a", "b"]);
    log.take(0, vec![message(1, TICK, 1000), message(2, INSERT, 1100), message(3, TICK, 1200)]).unwrap();
    log.take(1, vec![message(1, TICK, 1000)]).unwrap();
    log.end_round(Some(round(50)), |_| true);
    assert!(!log.prove(CAUGHT_UP));
    assert!(log.awaits_ticks());

    // the other half of the request arrives late
    log.take(1, vec![message(1, TICK, 1000), message(2, DELETE, 1100), message(3, TICK, 1200)]).unwrap();
    log.end_round(None, |_| true);
    assert!(log.prove(CAUGHT_UP));
    assert_eq!((log.mark.until_ms, log.mark.complete_ms), (UnixMillis(50), UnixMillis(1199)));

    let counts = log.cut().unwrap().counts;
    assert_eq!(Vec::from_iter(counts.iter().map(|one| (one.inserted, one.deleted, one.upserted))), [(0, 0, 7)]);
}

#[test]
fn a_round_that_may_have_missed_a_new_collection_never_counts() {
    let mut log = begin(&["a"]);
    log.take(0, vec![message(1, TICK, 1000)]).unwrap();
    log.end_round(Some(round(50)), |_| true);

    assert!(!log.prove(Followed { revision: Revision(9), needs: Revision(5) }), "the change log is behind");
    assert!(!log.prove(Followed { revision: Revision(10), needs: Revision(9) }));
    assert!(!log.prove(CAUGHT_UP));
}

#[test]
fn ticks_far_behind_the_clock_of_milvus_prove_nothing() {
    let mut log = begin(&["a"]);
    log.take(0, vec![message(1, TICK, 1000)]).unwrap();
    log.end_round(Some(Round { clock_ms: UnixMillis(60_000), ..round(50) }), |_| true);
    assert!(!log.prove(CAUGHT_UP));
}

#[test]
fn only_the_last_tick_before_a_write_is_stored() {
    let mut log = begin(&["a"]);
    log.take(0, (1..=100).map(|id| message(id, TICK, 1000 + id)).collect()).unwrap();
    assert!(log.cut().is_none());

    log.take(0, vec![message(100, TICK, 1100), message(101, INSERT, 1200), message(102, TICK, 1300)]).unwrap();
    let stored = decode_messages(log.cut().unwrap().content.into()).unwrap();
    assert_eq!(stored, [("a".into(), message(100, TICK, 1100)), ("a".into(), message(101, INSERT, 1200))]);

    log.take(0, vec![message(102, TICK, 1300)]).unwrap();
    assert!(log.cut().is_none(), "the message at the mark is not stored twice");
}

#[test]
fn flushed_rows_are_not_called_unseen_after_a_message_that_was_not_understood() {
    let [from, to] = [1100, 1200].map(HybridTs::from_unix_ms);
    let segment = eyrie_milvus_formats::ids::SegmentId(3);
    let flushed =
        eyrie_milvus_formats::wal::FlushedRows { segment, shard: "a_1v0".into(), from, to, count: 7, is_final: true };
    let log = begin(&["a"]);

    for (unknown_ms, is_unseen) in [(1099, true), (1100, false)] {
        let mut seen = SeenRows::new(UnixMillis(0), true);
        seen.add_unknown("a", UnixMillis(unknown_ms));
        assert_eq!(seen.find_unseen(&flushed, log.mark.channels.first()).is_some(), is_unseen);
    }
}

#[test]
fn a_queue_without_the_last_read_message_is_not_continued() {
    let mut log = begin(&["a"]);
    log.take(0, vec![message(1, TICK, 1000), message(2, TICK, 1200)]).unwrap();

    assert_eq!(log.take(0, vec![message(3, TICK, 1400)]), Err(Dropped));
    assert_eq!(log.take(0, Vec::new()), Err(Dropped));
    assert_eq!(log.take(0, vec![message(2, TICK, 9000)]), Err(Dropped), "a new topic has the same offsets");
}

#[test]
fn a_checkpoint_of_woodpecker_is_compared_with_the_message_that_was_read() {
    let at = |entry: u8, kind, at_ms| Message { id: vec![0x10, entry].into(), ..message(0, kind, at_ms) };
    let mut log = begin(&[]);
    log.add_channel(
        begin_channel(QueueKind::Woodpecker, "a", &[(HybridTs::from_unix_ms(1000), vec![0x10, 1])]),
        "woodpecker",
    );
    log.take(0, vec![at(1, TICK, 1000), at(2, INSERT, 1100), at(3, TICK, 1200)]).unwrap();

    let fits =
        |entry: u8, at_ms: u64| log.recall("a", &[0x10, entry]).map(|found| found.fits(HybridTs::from_unix_ms(at_ms)));
    assert_eq!(
        [fits(3, 1200), fits(3, 1199), fits(2, 1000), fits(4, 1300)],
        [Some(true), Some(false), Some(true), None]
    );
}

fn begin(channels: &[&str]) -> LogState {
    let checkpoint = [(HybridTs::from_unix_ms(1000), 1u64.to_le_bytes().to_vec())];
    let channels = channels.iter().map(|name| begin_channel(QueueKind::Kafka, name, &checkpoint)).collect();
    let start = RowLogStart {
        began_ms: UnixMillis(1),
        from: Revision(8),
        queue: "kafka".into(),
        is_streaming: false,
        lacks_until_ms: None,
    };
    LogState::new(start, RowMark { channels, ..RowMark::default() }, QueueKind::Kafka)
}

fn round(began_ms: i64) -> Round {
    let began_ms = UnixMillis(began_ms);
    let clock_ms = UnixMillis(4000);
    let checkpoint_ms = UnixMillis(1000);
    Round { began_ms, revision: Revision(10), clock_ms, channels_at: Revision(8), checkpoint_ms }
}

/// An insert or delete has seven rows.
fn message(id: u64, kind: u64, at_ms: u64) -> Message {
    let mut base = Vec::new();
    let mut payload = Vec::new();
    uint64::encode(1, &kind, &mut base);
    uint64::encode(3, &(at_ms << 18), &mut base);
    encode_bytes::encode(1, &base, &mut payload);
    [(7, 1), (11, 7), (14, 7)].iter().for_each(|(field, value)| uint64::encode(*field, value, &mut payload));
    Message { id: Bytes::copy_from_slice(&id.to_le_bytes()), properties: BTreeMap::new(), payload: payload.into() }
}
