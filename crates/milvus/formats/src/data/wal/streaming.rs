//! The properties that the streaming service (Milvus 2.6) gives its messages.
//!
//! Names are those of `streaming/util/message/properties.go`, and field numbers those of `messages.proto`, in Milvus
//! 2.6.3. Times and IDs are in base 36, and protobuf messages in base 64.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::message::{PARTITION, count_deletes};
use super::{Body, LogMessage, NewSegment, Rows, Transaction};
use crate::ids::{HybridTs, SegmentPath};
use crate::known::find_unknown;
use crate::metadata::queue::QueueKind;
use crate::metadata::wire::{read_bytes, read_id, read_number};

/// The properties of a message.
pub type Properties = BTreeMap<String, String>;

pub(crate) const VERSION: &str = "_v";
pub(crate) const TYPE: &str = "_t";
const TIME: &str = "_tt";
pub(crate) const HEADER: &str = "_h";
const TRANSACTION: &str = "_tx";
pub(crate) const SHARD: &str = "_vc";
pub(crate) const BROADCAST: &str = "_bh";
const CIPHER: &str = "_ch";
/// The number of a chunk, and the number of chunks, in a part of a message that Milvus has split (after 3.0.1).
const CHUNK_MARKS: [&str; 2] = ["_ci", "_ct"];
/// The ID from which a consumer finds all later messages, or the mark that it is the message's own.
pub(super) const CONFIRMED_ID: &str = "_lc";
const CONFIRMS_ITSELF: &str = "_lcs";

const TICK: u64 = 1;
const INSERT: u64 = 2;
const DELETE: u64 = 3;
const NEW_SEGMENT: u64 = 10;
/// Types in this range that are not named here are flushes, imports, and changes of collections and partitions.
const FIRST_CHANGE: u64 = 4;
const LAST_CHANGE: u64 = 12;
/// Of releases after 2.6.3.
const TRUNCATE: u64 = 38;
const BEGIN: u64 = 900;
const COMMIT: u64 = 901;
const ROLLBACK: u64 = 902;

const COLLECTION_OF_HEADER: u32 = 1;
const ROWS_OF_DELETE: u32 = 2;
const PARTITIONS_OF_INSERT: u32 = 2;
const ID_OF_PARTITION: u32 = 1;
const ROWS_OF_PARTITION: u32 = 2;
const SEGMENT_OF_PARTITION: u32 = 4;
const ID_OF_SEGMENT: u32 = 1;
const PARTITION_OF_NEW_SEGMENT: u32 = 2;
const ID_OF_NEW_SEGMENT: u32 = 3;
const STORAGE_OF_NEW_SEGMENT: u32 = 4;
const ID_OF_TRANSACTION: u32 = 1;
const KEEPALIVE_OF_TRANSACTION: u32 = 2;

/// Whether the streaming service has written a message.
pub(super) fn is_own(properties: &Properties) -> bool {
    properties.contains_key(VERSION)
}

/// Reads a message of the streaming service. `None` if its properties cannot be read.
pub(super) fn decode<'m>(properties: &Properties, payload: &'m [u8]) -> Option<LogMessage<'m>> {
    let time = HybridTs(u64::from_str_radix(properties.get(TIME)?, 36).ok()?);
    let payload = if properties.contains_key(CIPHER) { &[] } else { payload };
    let header = properties.get(HEADER).and_then(|text| STANDARD.decode(text).ok());

    let body = match properties.get(TYPE)?.parse().ok()? {
        // Each chunk has the properties of its whole message, but only a part of its payload.
        _ if is_chunk(properties) => Body::Unknown,
        TICK => Body::Tick,
        // After 3.0, the header is in the payload.
        INSERT | DELETE | NEW_SEGMENT if header.is_none() => Body::Unknown,
        INSERT => read_insert(header.as_ref()?).map_or(Body::Unknown, Body::Insert),
        DELETE => Body::Delete(read_delete(header.as_ref()?, payload)),
        NEW_SEGMENT => Body::NewSegment(read_new_segment(header.as_ref()?)),
        BEGIN => Body::Begin,
        COMMIT => Body::Commit,
        ROLLBACK => Body::Rollback,
        FIRST_CHANGE..=LAST_CHANGE => Body::Other,
        _ if properties.contains_key(BROADCAST) => Body::Other,
        _ => Body::Unknown,
    };

    let transaction = match properties.get(TRANSACTION) {
        Some(text) => Some(read_transaction(&STANDARD.decode(text).ok()?)),
        None => None,
    };
    let unknown_in_header = match body {
        Body::Insert(_) => find_unknown("messages.InsertMessageHeader", header.as_ref()?),
        Body::Delete(_) => find_unknown("messages.DeleteMessageHeader", header.as_ref()?),
        _ => None,
    };
    Some(LogMessage { time, body, payload, transaction, is_streaming: true, unknown_in_header })
}

fn is_chunk(properties: &Properties) -> bool {
    CHUNK_MARKS.iter().any(|mark| properties.contains_key(*mark))
}

/// The rows of the whole insert, if a message is the first chunk of one.
pub fn read_split_insert(properties: &Properties) -> Option<Rows> {
    if properties.get(CHUNK_MARKS[0])? != "0" || properties.get(TYPE)?.parse() != Ok(INSERT) {
        return None;
    }
    read_insert(&STANDARD.decode(properties.get(HEADER)?).ok()?)
}

/// Whether a message removes all rows of the shard with this virtual channel.
pub fn truncates_shard(properties: &Properties, channel: &str) -> bool {
    let is_truncation = properties.get(TYPE).is_some_and(|number| number.parse() == Ok(TRUNCATE));
    is_truncation && properties.get(SHARD).is_none_or(|shard| shard == channel)
}

/// The properties of a tick.
pub fn describe_tick(time: HybridTs) -> Properties {
    let pairs = [(VERSION, "1".into()), (TYPE, TICK.to_string()), (TIME, base_36(time.0)), (HEADER, String::new())];
    pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

/// Makes a message of the streaming service tell its consumers to continue at `id` after a crash. Milvus stores that ID
/// in its checkpoints, so it must be one of the queue that has the message. Older messages have no such ID.
pub fn confirm_from(properties: &mut Properties, kind: QueueKind, id: &[u8]) {
    if !is_own(properties) {
        return;
    }

    properties.remove(CONFIRMS_ITSELF);
    properties.insert(CONFIRMED_ID.to_owned(), print_id(kind, id));
}

/// The streaming service's text of an ID.
pub(super) fn print_id(kind: QueueKind, id: &[u8]) -> String {
    match kind {
        QueueKind::RocksMq | QueueKind::Kafka => base_36(id.try_into().map_or(0, u64::from_le_bytes)),
        QueueKind::Pulsar | QueueKind::Woodpecker => STANDARD.encode(id),
    }
}

/// Converts the streaming service's text of an ID.
pub(super) fn parse_id(kind: QueueKind, text: &str) -> Option<Vec<u8>> {
    match kind {
        QueueKind::RocksMq | QueueKind::Kafka => Some(i64::from_str_radix(text, 36).ok()?.to_le_bytes().to_vec()),
        QueueKind::Pulsar | QueueKind::Woodpecker => STANDARD.decode(text).ok(),
    }
}

/// Only the header has the segment: it is chosen after the proxy has encoded the payload.
fn read_insert(header: &[u8]) -> Option<Rows> {
    let partition = read_bytes(header, PARTITIONS_OF_INSERT).next()?;
    let segment = read_bytes(partition, SEGMENT_OF_PARTITION).next()?;
    let collection = read_id(header, COLLECTION_OF_HEADER);
    let path = SegmentPath::new(collection, read_id(partition, ID_OF_PARTITION), read_id(segment, ID_OF_SEGMENT));
    Some(Rows { path, count: read_number(partition, ROWS_OF_PARTITION) })
}

fn read_delete(header: &[u8], payload: &[u8]) -> Rows {
    let path = SegmentPath::new(read_id(header, COLLECTION_OF_HEADER), read_id(payload, PARTITION), 0);
    let count = if payload.is_empty() { read_number(header, ROWS_OF_DELETE) } else { count_deletes(payload) };
    Rows { path, count }
}

fn read_new_segment(header: &[u8]) -> NewSegment {
    let id = |field| read_id(header, field);
    let path = SegmentPath::new(id(COLLECTION_OF_HEADER), id(PARTITION_OF_NEW_SEGMENT), id(ID_OF_NEW_SEGMENT));
    NewSegment { path, storage_version: read_number(header, STORAGE_OF_NEW_SEGMENT).cast_signed() }
}

fn read_transaction(context: &[u8]) -> Transaction {
    let keepalive_ms = read_number(context, KEEPALIVE_OF_TRANSACTION);
    let keepalive_ms = (keepalive_ms.cast_signed() > 0).then_some(keepalive_ms);
    Transaction { id: read_number(context, ID_OF_TRANSACTION), keepalive_ms }
}

fn base_36(number: u64) -> String {
    let digit = char::from_digit((number % 36) as u32, 36).unwrap_or('0');
    if number < 36 { digit.into() } else { format!("{}{digit}", base_36(number / 36)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_chunks_of_an_insert_are_no_inserts_and_no_repetitions() {
        // 7 rows for the segment 3 of partition 2 of collection 1
        let header = STANDARD.encode([8, 1, 18, 8, 8, 2, 16, 7, 34, 2, 8, 3]);
        let mut properties = describe_tick(HybridTs(5));
        properties.extend([(TYPE.into(), INSERT.to_string()), (HEADER.into(), header)]);
        let rows = Rows { path: SegmentPath::new(1, 2, 3), count: 7 };
        assert_eq!(LogMessage::decode(&properties, b"whole").body, Body::Insert(rows));

        let mut transactions = crate::wal::Transactions::<()>::default();
        for number in ["0", "1"] {
            properties.extend([("_ci".into(), number.into()), ("_ct".into(), "2".into())]);
            let chunk = LogMessage::decode(&properties, b"part");
            assert_eq!(
                (chunk.body, chunk.time, read_split_insert(&properties)),
                (Body::Unknown, HybridTs(5), (number == "0").then_some(rows))
            );
            assert!(!transactions.is_resent(&chunk));
        }
    }

    #[test]
    fn a_truncation_concerns_only_its_own_shard() {
        let describe =
            |number: &str| Properties::from([("_t".into(), number.into()), ("_vc".into(), "dml_0_7v0".into())]);

        assert!(truncates_shard(&describe("38"), "dml_0_7v0"));
        assert!(!truncates_shard(&describe("38"), "dml_0_8v0"));
        assert!(!truncates_shard(&describe("13"), "dml_0_7v0"));
    }
}
