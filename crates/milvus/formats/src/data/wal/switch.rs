//! The messages around a switch of the queue (since Milvus 2.6.14). Each physical channel switches by itself:
//!
//! ```text
//! old queue   … writes ─ announcement ─ ticks, while Milvus flushes
//! new queue   … what an earlier use has left                         ─ opening tick ─ writes …
//! ```

use super::streaming::{CONFIRMED_ID, HEADER, Properties, TYPE, parse_id};
use super::{Body, LogMessage};
use crate::ids::HybridTs;
use crate::metadata::broadcast::decode_property;
use crate::metadata::queue::QueueKind;
use crate::metadata::wire::read_number;

const ANNOUNCEMENT: &str = "700";
const TARGET_OF_HEADER: u32 = 1;

/// A queue that a position or a message names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedQueue {
    /// `None` for a kind that this release does not know.
    pub kind: Option<QueueKind>,
    /// The time of that position or message.
    pub time: HybridTs,
}

impl NamedQueue {
    /// The queue in which a channel continues, if this message announces a switch.
    pub fn of_announcement(properties: &Properties, time: HybridTs) -> Option<Self> {
        if properties.get(TYPE)? != ANNOUNCEMENT {
            return None;
        }
        let number = read_number(&decode_property(properties, HEADER), TARGET_OF_HEADER).try_into().ok();
        Some(Self { kind: number.and_then(QueueKind::from_number), time })
    }

    /// `None` for a position of a release that does not name its queue.
    pub(super) fn of_position(wal_name: i32, time: u64) -> Option<Self> {
        (wal_name != 0).then(|| Self { kind: QueueKind::from_number(wal_name), time: HybridTs(time) })
    }
}

/// Whether a message is the tick with which Milvus opens a queue after a switch. It refers to the start of the queue.
pub fn is_opening_tick(kind: QueueKind, properties: &Properties) -> bool {
    let confirmed = properties.get(CONFIRMED_ID).and_then(|text| parse_id(kind, text));
    LogMessage::decode(properties, &[]).body == Body::Tick && confirmed.is_some_and(|id| kind.is_start(&id))
}
