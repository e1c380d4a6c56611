//! Which messages of the streaming service reach the new queue. Numbers are those of `messages.proto` in Milvus 2.6.3.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_archive::findings::RowWarning;
use eyrie_catalog::UnixMillis;
use eyrie_milvus_formats::Roots;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::wal::LogPositions;

use super::*;
use crate::whole::rows::ArchivedRows;
use crate::whole::rows::files::Origin;
use crate::whole::rows::requests::LeftOut;

const CHANNEL: &str = "dml_0";
const INSERT: u64 = 2;
const DELETE: u64 = 3;
const BEGIN: u64 = 900;
const COMMIT: u64 = 901;

#[test]
fn an_upsert_is_cut_at_its_commit_and_keeps_its_transaction_without_a_stored_insert() {
    for begin in 90..210 {
        let expected = match begin + 3 {
            100..=150 => vec![begin, begin + 1, begin + 3],
            151..=200 => vec![begin, begin + 1, begin + 2, begin + 3],
            _ => Vec::new(),
        };
        assert_eq!(rebuild(&upsert(begin, 20)).0, expected, "it begins at {begin} ms");
    }
}

#[test]
fn an_upsert_into_a_later_partition_is_left_out_with_its_delete() {
    for begin in [152, 197] {
        let (replayed, left_out) = rebuild(&upsert(begin, 21));
        assert!(replayed.is_empty(), "{replayed:?}");
        assert_eq!(left_out.later_rows, BTreeMap::from([(CollectionId(10), 1)]));
    }
    assert_eq!(rebuild(&upsert(110, 21)).0, [110, 111, 113], "that partition was dropped before the revision");
}

#[test]
fn a_transaction_without_its_beginning_is_left_out_with_a_warning() {
    for lost in 1..4 {
        let (replayed, left_out) = rebuild(&upsert(160, 20)[lost..]);
        assert!(replayed.is_empty(), "{replayed:?}");
        assert!(matches!(left_out.list_unusable()[..], [RowWarning::BrokenRequests(1)]));
    }
}

#[test]
fn a_message_that_is_not_understood_doubts_the_collection_of_its_shard_or_else_those_of_its_channel() {
    const NEW_TYPE: u64 = 321;
    let list_doubted = |mut message: Message, shard: Option<&str>| {
        message.properties.extend(shard.map(|shard| ("_vc".to_owned(), shard.to_owned())));
        rebuild(&[message]).1.doubts.iter().map(|(id, _)| id.0).collect::<Vec<_>>()
    };
    let with_new_field = message(160, DELETE, &[number(1, 10), number(2, 1), number(321, 1)].concat());
    let mut unreadable = delete(160);
    unreadable.properties.remove("_tt");

    assert_eq!(list_doubted(message(160, NEW_TYPE, &[]), Some("dml_0_11v0")), [11]);
    for doubted in [message(160, NEW_TYPE, &[]), with_new_field, unreadable] {
        assert_eq!(list_doubted(doubted, None), [10]);
    }
    for harmless in [delete(160), message(90, NEW_TYPE, &[]), message(210, NEW_TYPE, &[])] {
        assert_eq!(list_doubted(harmless, None), [0; 0]);
    }
}

#[test]
fn a_message_that_milvus_has_sent_again_is_replayed_once() {
    for resent in 0..4 {
        let mut messages = upsert(160, 20);
        messages.insert(resent + 1, messages[resent].clone());
        for (id, message) in (0_u64..).zip(&mut messages) {
            message.id = id.to_le_bytes().to_vec().into();
        }

        let (replayed, left_out) = rebuild(&messages);

        assert_eq!(replayed, [160, 161, 162, 163], "message {resent}");
        assert!(left_out.list_unusable().is_empty(), "message {resent}");
        assert_eq!(left_out.resent.contains(&CollectionId(10)), resent == 2, "message {resent}");
    }
}

#[test]
fn after_a_crash_milvus_reads_the_new_channel_from_its_first_message() {
    let mut channel = NewChannel::new(QueueKind::Kafka, true);
    for (at_ms, name) in [(160, "_lc"), (170, "_lcs"), (180, "_lc")] {
        let mut message = delete(at_ms);
        message.properties.insert(name.into(), "old".into());
        channel.add(message, HybridTs::from_unix_ms(at_ms));
    }
    for Message { properties, .. } in &channel.pending {
        assert!(properties["_lc"] == "0" && !properties.contains_key("_lcs"), "{properties:?}");
    }
}

/// The times of the messages that the new queue gets, in milliseconds.
fn rebuild(messages: &[Message]) -> (Vec<u64>, LeftOut) {
    let rows = archived_rows();
    let mut requests = Requests::default();
    let mut times = Vec::new();
    for message in messages {
        if let Some(request) = requests.push(&rows, Origin::Archive, CHANNEL, message.clone()) {
            let selected = select(&rows.replay, CHANNEL, &request);
            times.extend(selected.map(|one| one.decode().time.unix_ms()));
        }
    }
    (times, requests.left_out)
}

/// From the checkpoint at 100 ms to 200 ms, with keys of 155 ms. Segment 30 of partition 20 has binlogs up to 150 ms.
fn archived_rows() -> ArchivedRows {
    let pairs = [
        ("root-coord/database/collection-info/1/10", [number(3, 100 << 18), nest(7, b"dml_0_10v0")].concat()),
        ("root-coord/partitions/10/20", number(1, 20)),
        ("datacoord-meta/s/10/20/30", [number(6, 2), nest(10, &number(4, 150 << 18))].concat()),
    ];
    let pairs = pairs.map(|(key, value)| (format!("by-dev/meta/{key}").into_bytes(), value));
    let roots = Roots::new("by-dev");
    let cut = HybridTs::last_of_unix_ms(200);
    let positions = LogPositions::read(&roots, pairs.clone());
    let mut replay = Replay::new(&roots, pairs, positions.shards.clone());
    replay.end_at(cut);

    let rows = ArchivedRows::new(positions, replay, QueueKind::Kafka);
    ArchivedRows { is_streaming: true, revision_ms: UnixMillis(155), cut, ..rows }
}

/// A beginning, a delete, an insert of one row into segment 30, and a commit, in four successive milliseconds.
fn upsert(begin_ms: u64, partition: u64) -> Vec<Message> {
    let rows = [number(1, partition), number(2, 1), nest(4, &number(1, 30))].concat();
    let insert = message(begin_ms + 2, INSERT, &[number(1, 10), nest(2, &rows)].concat());
    let mut messages =
        vec![message(begin_ms, BEGIN, &[]), delete(begin_ms + 1), insert, message(begin_ms + 3, COMMIT, &[])];
    for message in &mut messages {
        message.properties.insert("_tx".into(), STANDARD.encode(number(1, begin_ms)));
    }
    messages
}

fn delete(at_ms: u64) -> Message {
    message(at_ms, DELETE, &[number(1, 10), number(2, 1)].concat())
}

fn message(at_ms: u64, kind: u64, header: &[u8]) -> Message {
    let mut properties = describe_tick(HybridTs::from_unix_ms(at_ms));
    properties.insert("_t".into(), kind.to_string());
    properties.insert("_h".into(), STANDARD.encode(header));
    Message { id: at_ms.to_le_bytes().to_vec().into(), properties, payload: Bytes::new() }
}

fn number(field: u32, value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::uint64::encode(field, &value, &mut out);
    out
}

fn nest(field: u32, content: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(field, &content.to_vec(), &mut out);
    out
}
