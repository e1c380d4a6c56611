//! Message queue positions, as stored in metadata values.
//!
//! | queue | position | start of an empty queue |
//! |---|---|---|
//! | rocksmq | 8 bytes, little endian: a hybrid timestamp | 0 |
//! | kafka | 8 bytes, little endian: an offset | 0 |
//! | pulsar | protobuf: ledger, entry, partition, batch index | "earliest": ledger and entry -1 |
//! | woodpecker | protobuf: segment, entry | segment 0, entry 0 |

use prost::Message;
use serde::Serialize;

use crate::proto;

/// Message queues supported by Milvus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum QueueKind {
    /// Embedded in a standalone Milvus, stored in its local folder.
    RocksMq,
    /// Apache Kafka.
    Kafka,
    /// Apache Pulsar.
    Pulsar,
    /// Woodpecker, stored in object storage (2.6).
    Woodpecker,
}

/// Rocksmq IDs are recent hybrid timestamps; Kafka offsets do not get that large.
const ROCKSMQ_ID_MIN: u64 = 1 << 56;

impl QueueKind {
    /// The queue kind of a position: stored in newer values, guessed from the ID's encoding in older ones.
    ///
    /// The guess can be wrong, since a rocksmq ID can look like one of Pulsar. Callers should compare several
    /// positions.
    pub(crate) fn of(position: &proto::MsgPosition) -> Option<QueueKind> {
        match position.wal_name {
            1 => return Some(QueueKind::RocksMq),
            2 => return Some(QueueKind::Pulsar),
            3 => return Some(QueueKind::Kafka),
            4 => return Some(QueueKind::Woodpecker),
            _ => {}
        }
        let id = &*position.msg_id;
        match <[u8; 8]>::try_from(id) {
            _ if id.is_empty() => None,
            _ if proto::PulsarId::decode(id).is_ok_and(|read| read.ledger.is_some() && read.entry.is_some()) => {
                Some(QueueKind::Pulsar)
            }
            Ok(id) if u64::from_le_bytes(id) >= ROCKSMQ_ID_MIN => Some(QueueKind::RocksMq),
            Ok(_) => Some(QueueKind::Kafka),
            Err(_) => None,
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

    /// The encoded start position of an empty queue.
    pub fn start(self) -> &'static [u8] {
        match self {
            QueueKind::RocksMq | QueueKind::Kafka => &[0; 8],
            // Fields 1 and 2 are -1: ledger and entry.
            QueueKind::Pulsar => &[
                0x08, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01, //
                0x10, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01,
            ],
            // Fields 1 and 2 are written explicitly, since an empty ID would mean that there is no position.
            QueueKind::Woodpecker => &[0x08, 0x00, 0x10, 0x00],
        }
    }
}
