//! Message queue positions, as stored in metadata values.
//!
//! | queue | position | start of an empty queue |
//! |---|---|---|
//! | rocksmq | 8 bytes, little endian: a hybrid timestamp | 0 |
//! | kafka | 8 bytes, little endian: an offset | 0 |
//! | pulsar | protobuf: ledger, entry, partition, batch index (never omitted) | ledger and entry -1, partition 0 |
//! | woodpecker | protobuf: segment, entry; zeros are omitted | segment 0, entry 0 |

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use serde::de::value::StrDeserializer;
use serde::{Deserialize, Serialize};

use crate::metadata::key::Key;
use crate::metadata::roots::Roots;
use crate::metadata::value::Value;
use crate::proto;

/// Message queues supported by Milvus.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum QueueKind {
    /// Embedded in a standalone Milvus, stored in its local folder.
    #[default]
    RocksMq,
    /// Apache Kafka.
    Kafka,
    /// Apache Pulsar.
    Pulsar,
    /// Woodpecker, stored in object storage (2.6).
    Woodpecker,
}

/// What the keys of a deployment say about its message queue. Positions name their queue only since Milvus 2.6.14.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueEvidence {
    /// Queues named by the streaming nodes' checkpoints, which override `mq.type`.
    of_wal_checkpoints: Votes,
    /// Queues of the channels' checkpoints.
    of_checkpoints: Votes,
    /// Queues of the collections' start positions, which stay when the queue is changed.
    of_start_positions: Votes,
    /// The physical channels of the streaming service.
    pchannels: BTreeSet<String>,
    /// Woodpecker's logs. If its keys are outside of the root, they may belong to another deployment.
    woodpecker_logs: BTreeSet<String>,
}

type Votes = BTreeMap<QueueKind, usize>;

/// Rocksmq IDs are recent hybrid timestamps; Kafka offsets do not get that large.
const ROCKSMQ_ID_MIN: u64 = 1 << 56;

impl QueueEvidence {
    /// The queue according to the majority of the most reliable keys, or `None` if no key shows it.
    pub(crate) fn queue(&self) -> Option<QueueKind> {
        let majority = |votes: &Votes| votes.iter().max_by_key(|(_, count)| **count).map(|(kind, _)| *kind);
        let has_own_log = !self.pchannels.is_disjoint(&self.woodpecker_logs);
        majority(&self.of_wal_checkpoints)
            .or_else(|| majority(&self.of_checkpoints))
            .or_else(|| majority(&self.of_start_positions))
            .or(has_own_log.then_some(QueueKind::Woodpecker))
    }

    /// Records one key of the deployment at `roots`.
    pub(crate) fn observe(&mut self, roots: &Roots, key: &Key, value: &Value) {
        let vote = |votes: &mut Votes, kind: Option<QueueKind>| {
            if let Some(kind) = kind {
                *votes.entry(kind).or_default() += 1;
            }
        };
        match (key, value) {
            (_, Value::WalCheckpoint(proto::WalCheckpoint { message_id: Some(id), .. })) => {
                vote(&mut self.of_wal_checkpoints, QueueKind::from_number(id.wal_name));
            }
            (Key::ChannelCheckpoint(_), Value::Position(position)) => {
                let kind = QueueKind::from_number(position.wal_name);
                vote(&mut self.of_checkpoints, kind.or_else(|| QueueKind::guess(&position.msg_id, roots)));
            }
            (Key::Collection(..), Value::Collection(collection)) => {
                for position in &collection.start_positions {
                    vote(&mut self.of_start_positions, QueueKind::guess(&position.data, roots));
                }
            }
            (Key::Pchannel(name), _) => {
                self.pchannels.insert(name.clone());
            }
            (Key::Woodpecker(rest), _) => {
                let log = rest.strip_prefix("logs/").filter(|name| !name.contains('/'));
                self.woodpecker_logs.extend(log.map(str::to_owned));
            }
            _ => {}
        }
    }
}

impl QueueKind {
    /// The queue's `WALName` in Milvus.
    pub(crate) fn number(self) -> u64 {
        match self {
            QueueKind::RocksMq => 1,
            QueueKind::Pulsar => 2,
            QueueKind::Kafka => 3,
            QueueKind::Woodpecker => 4,
        }
    }

    /// Converts Milvus's `WALName`.
    pub(crate) fn from_number(number: i32) -> Option<QueueKind> {
        let all = [QueueKind::RocksMq, QueueKind::Pulsar, QueueKind::Kafka, QueueKind::Woodpecker];
        all.into_iter().find(|kind| u64::try_from(number) == Ok(kind.number()))
    }

    /// Guesses the queue from the encoding of a message ID. A rocksmq ID can look like protobuf, so callers compare
    /// several IDs.
    fn guess(id: &[u8], roots: &Roots) -> Option<QueueKind> {
        if id.is_empty() {
            return None;
        }

        if let Ok(fields) = proto::PulsarId::decode(id) {
            // Eyrie 0.1 wrote Pulsar's start, ledger -1, without a partition.
            let is_pulsar_only = fields.partition.is_some() || fields.ledger == Some(u64::MAX);
            if roots.woodpecker.is_some() && !is_pulsar_only && fields.encoded_len() == id.len() {
                return Some(QueueKind::Woodpecker);
            }
            if fields.ledger.is_some() && fields.entry.is_some() {
                return Some(QueueKind::Pulsar);
            }
        }

        // a restore sets the positions of both to 0, and those of dropped collections stay so
        let number = Some(u64::from_le_bytes(id.try_into().ok()?)).filter(|number| *number != 0)?;
        Some(if number >= ROCKSMQ_ID_MIN { QueueKind::RocksMq } else { QueueKind::Kafka })
    }

    /// Whether an ID stands for the start of this queue. After a switch, Milvus has its own ways to say that.
    pub fn is_start(self, id: &[u8]) -> bool {
        match self {
            QueueKind::RocksMq | QueueKind::Kafka => {
                id.try_into().is_ok_and(|id| (-2..=0).contains(&i64::from_le_bytes(id)))
            }
            QueueKind::Pulsar => proto::PulsarId::decode(id).is_ok_and(|id| id.ledger == Some(u64::MAX)),
            QueueKind::Woodpecker => id.is_empty() || id == self.start(),
        }
    }

    /// Whether an ID has the form of this queue's IDs.
    pub fn may_have(self, id: &[u8]) -> bool {
        let number = id.try_into().ok().map(u64::from_le_bytes);
        let fields = proto::PulsarId::decode(id).ok();
        self.is_start(id)
            || match self {
                QueueKind::RocksMq => number.is_some_and(|number| number >= ROCKSMQ_ID_MIN),
                QueueKind::Kafka => number.is_some_and(|number| number < ROCKSMQ_ID_MIN),
                QueueKind::Pulsar => fields.is_some_and(|fields| fields.partition.is_some()),
                QueueKind::Woodpecker => {
                    fields.is_some_and(|fields| fields.partition.is_none() && fields.encoded_len() == id.len())
                }
            }
    }

    /// The value of Milvus's setting `mq.type`.
    pub fn setting(self) -> &'static str {
        match self {
            QueueKind::RocksMq => "rocksmq",
            QueueKind::Kafka => "kafka",
            QueueKind::Pulsar => "pulsar",
            QueueKind::Woodpecker => "woodpecker",
        }
    }

    /// Converts the value of Milvus's setting `mq.type`.
    pub fn from_setting(setting: &str) -> Option<QueueKind> {
        Self::deserialize(StrDeserializer::<serde::de::value::Error>::new(setting)).ok()
    }

    /// Whether the queue is a server of its own. Its topics cannot be moved aside, and keep far more than Milvus needs.
    pub fn is_broker(self) -> bool {
        match self {
            QueueKind::Kafka | QueueKind::Pulsar => true,
            QueueKind::RocksMq | QueueKind::Woodpecker => false,
        }
    }

    /// Whether a writer learns the ID of a message only by writing it.
    pub fn chooses_ids(self) -> bool {
        match self {
            QueueKind::Pulsar => true,
            QueueKind::RocksMq | QueueKind::Kafka | QueueKind::Woodpecker => false,
        }
    }

    /// Whether the first message of every channel has the ID [`QueueKind::start`].
    pub fn has_message_at_start(self) -> bool {
        match self {
            QueueKind::Kafka => true,
            QueueKind::RocksMq | QueueKind::Pulsar | QueueKind::Woodpecker => false,
        }
    }

    /// Whether all channels are in the same files, and so are read and rebuilt together.
    pub fn shares_files(self) -> bool {
        match self {
            QueueKind::RocksMq => true,
            QueueKind::Kafka | QueueKind::Pulsar | QueueKind::Woodpecker => false,
        }
    }

    /// Whether the queue has keys of its own in etcd, without which a channel does not exist.
    pub fn has_keys(self) -> bool {
        match self {
            QueueKind::Woodpecker => true,
            QueueKind::RocksMq | QueueKind::Kafka | QueueKind::Pulsar => false,
        }
    }

    /// The encoded start position of an empty queue.
    pub fn start(self) -> &'static [u8] {
        match self {
            QueueKind::RocksMq | QueueKind::Kafka => &[0; 8],
            // Ledger and entry are -1. A missing partition would mean -1, which the client in Milvus 2.5.0 to 2.5.4
            // refuses to seek to; Milvus itself uses 0 for the start of a topic.
            QueueKind::Pulsar => &[
                0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01, //
                0x10, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01, //
                0x18, 0x00,
            ],
            // Fields 1 and 2 are written explicitly, since an empty ID would mean that there is no position.
            QueueKind::Woodpecker => &[0x08, 0x00, 0x10, 0x00],
        }
    }
}
