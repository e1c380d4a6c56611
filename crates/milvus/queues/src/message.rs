//! Messages, their IDs and their channels.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::wal::{LogMessage, LogPositions, WoodpeckerSegments};

use crate::{Error, Result, limits, pulsar, woodpecker};

/// One message of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// Encoded as in Milvus's `MsgPosition`. The very first ID of a log of Woodpecker is empty.
    pub id: Bytes,
    /// Properties, or Kafka's headers.
    pub properties: BTreeMap<String, String>,
    /// The content.
    pub payload: Bytes,
}

/// A physical channel of Milvus.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel {
    /// The channel's name, which is that of the topic.
    pub name: String,
    /// Woodpecker's ID, from its key `logs/<name>`. Without one, the channel does not exist in Woodpecker.
    pub log_id: Option<u64>,
    /// The segments of that log, if Woodpecker runs as a service. Without `later_servers`, a read reaches the end of
    /// the channel only if no segment was begun since their keys were read.
    pub segments: WoodpeckerSegments,
    /// The known servers of that service, if the keys are archived ones. A read then searches them and their peers for
    /// later segments, and fails unless they show where the log ends.
    pub later_servers: Option<Vec<String>>,
}

/// A message without its ID, as Woodpecker stores it, and rocksmq since Milvus 2.6.
#[derive(prost::Message)]
pub(crate) struct Envelope {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) payload: Bytes,
    #[prost(btree_map = "string, string", tag = "2")]
    pub(crate) properties: BTreeMap<String, String>,
}

/// Compares two IDs of one channel. Returns `None` if one is not an ID of this kind of queue.
pub fn compare_ids(kind: QueueKind, a: &[u8], b: &[u8]) -> Option<Ordering> {
    match kind {
        QueueKind::RocksMq | QueueKind::Kafka => Some(decode_number(a).ok()?.cmp(&decode_number(b).ok()?)),
        QueueKind::Woodpecker => {
            Some(woodpecker::Position::from_id(a).ok()?.cmp(&woodpecker::Position::from_id(b).ok()?))
        }
        QueueKind::Pulsar => Some(pulsar::Position::from_id(a).ok()?.cmp(&pulsar::Position::from_id(b).ok()?)),
    }
}

impl Channel {
    /// A channel that is on no server of Woodpecker.
    pub fn new(name: String, log_id: Option<u64>) -> Self {
        Self { name, log_id, segments: WoodpeckerSegments::default(), later_servers: None }
    }

    /// A channel as Milvus's keys describe it.
    pub fn of(positions: &LogPositions, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            log_id: positions.log_id(name),
            segments: positions.served_segments(name),
            later_servers: positions.later_servers(name).map(<[String]>::to_vec),
        }
    }

    /// Whether servers of Woodpecker may have some of its messages.
    pub(crate) fn is_served(&self) -> bool {
        !self.segments.is_empty() || self.later_servers.is_some()
    }
}

impl Message {
    /// Reads its time, and what it does.
    pub fn decode(&self) -> LogMessage<'_> {
        LogMessage::decode(&self.properties, &self.payload)
    }

    /// The size that a broker must accept for it, or a little more. Only a large one is compressed to find that out.
    pub fn estimate_stored_size(&self) -> usize {
        let plain = self.payload.len();
        let compressed = (plain > limits::WRITE_BYTES).then(|| zstd::bulk::compress(&self.payload, 0).ok()).flatten();
        // a writer's own compression may end its blocks elsewhere
        let payload = compressed.map_or(plain, |compressed| compressed.len() + compressed.len() / 1000);
        self.size() - plain + payload + limits::BATCH_OVERHEAD_BYTES
    }

    /// Whether the two are equal apart from their IDs.
    pub(crate) fn has_content_of(&self, other: &Self) -> bool {
        self.payload == other.payload && self.properties == other.properties
    }

    /// The memory that it takes, roughly.
    pub(crate) fn size(&self) -> usize {
        let properties: usize = self.properties.iter().map(|(name, value)| name.len() + value.len()).sum();
        limits::MESSAGE_OVERHEAD_BYTES * (1 + self.properties.len()) + properties + self.payload.len()
    }

    pub(crate) fn envelope(&self) -> Envelope {
        Envelope { payload: self.payload.clone(), properties: self.properties.clone() }
    }
}

/// Decodes an ID of rocksmq or Kafka.
pub(crate) fn decode_number(id: &[u8]) -> Result<i64> {
    let bytes = id.try_into().map_err(|_| Error::foreign_id(id, "rocksmq or Kafka"))?;
    Ok(i64::from_le_bytes(bytes))
}

/// Encodes an ID of rocksmq or Kafka.
pub(crate) fn encode_number(id: i64) -> Bytes {
    Bytes::copy_from_slice(&id.to_le_bytes())
}

/// Splits messages into groups for one write each. A large message is alone in its group.
pub(crate) fn write_groups(mut messages: &[Message], group_bytes: usize) -> Vec<&[Message]> {
    let mut groups = Vec::new();
    while !messages.is_empty() {
        let mut bytes = 0;
        let too_large = messages.iter().position(|message| {
            bytes += message.size();
            bytes > group_bytes
        });
        let (group, rest) = messages.split_at(too_large.unwrap_or(messages.len()).max(1));
        groups.push(group);
        messages = rest;
    }
    groups
}
