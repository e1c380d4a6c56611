//! Converts between messages and Kafka's batches of records.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use eyrie_basics::UnixMillis;
use kafka_protocol::records::{
    Compression, NO_PARTITION_LEADER_EPOCH, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
    TimestampType,
};

use crate::message::encode_number;
use crate::{Error, Message, Result};

/// A batch begins with its offset and the length of the rest.
const LENGTH_OF_BATCH: std::ops::Range<usize> = 8..12;

/// The identity by which a broker recognizes a batch that is sent again.
#[derive(Clone, Copy)]
pub(super) struct Producer {
    pub(super) id: i64,
    pub(super) epoch: i16,
}

/// Encodes one batch. It has the current time, from which Kafka's retention counts.
pub(super) fn encode(messages: &[Message], producer: Producer, first_sequence: i32) -> Result<Bytes> {
    let now = UnixMillis::now();
    let to_record = |(message, index): (&Message, i32)| Record {
        transactional: false,
        control: false,
        delete_horizon: false,
        partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
        producer_id: producer.id,
        producer_epoch: producer.epoch,
        timestamp_type: TimestampType::Creation,
        offset: index.into(),
        sequence: first_sequence.wrapping_add(index),
        timestamp: now.0,
        key: None,
        value: Some(message.payload.clone()),
        headers: message
            .properties
            .iter()
            .map(|(name, text)| (name.clone().into(), Some(text.clone().into())))
            .collect(),
    };
    let records: Vec<Record> = messages.iter().zip(0..).map(to_record).collect();

    let mut batch = BytesMut::new();
    let options = RecordEncodeOptions { version: 2, compression: Compression::Zstd };
    let encoded = RecordBatchEncoder::encode(&mut batch, &records, &options);
    encoded.map_err(|error| Error::config("a message cannot be encoded for Kafka").because(error))?;
    Ok(batch.freeze())
}

/// Decodes the messages from the offset `from` on, each with its offset. A broker may cut the last batch short.
pub(super) fn decode(mut batches: Bytes, from: i64) -> Result<Vec<(i64, Message)>> {
    let mut messages = Vec::new();
    while let Some(len) = read_batch_len(&batches).filter(|len| *len <= batches.len()) {
        let batch = RecordBatchDecoder::decode(&mut batches.split_to(len));
        let batch =
            batch.map_err(|error| Error::damaged(format!("a batch at offset {from} or later")).because(error))?;
        for record in batch.records.into_iter().filter(|record| record.offset >= from) {
            messages.push((record.offset, to_message(record)));
        }
    }
    Ok(messages)
}

fn read_batch_len(batches: &[u8]) -> Option<usize> {
    let rest = u32::from_be_bytes(batches.get(LENGTH_OF_BATCH)?.try_into().ok()?);
    LENGTH_OF_BATCH.end.checked_add(rest as usize)
}

/// Milvus's own headers are text. Others, such as those that a proxy adds, need not be.
fn to_message(record: Record) -> Message {
    let mut properties = BTreeMap::new();
    for (name, value) in record.headers {
        properties.insert(name.to_string(), String::from_utf8_lossy(&value.unwrap_or_default()).into_owned());
    }
    Message { id: encode_number(record.offset), properties, payload: record.value.unwrap_or_default() }
}
