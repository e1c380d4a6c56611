//! The IDs that the messages of a rebuilt channel get.

use bytes::Bytes;
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::HybridTs;

use crate::limits::WOODPECKER_SEGMENT_BYTES;
use crate::message::encode_number;
use crate::woodpecker::Position;

/// Numbers the messages of one channel, as its queue would. The same messages always get the same IDs.
#[derive(Debug)]
pub enum Numbering {
    /// With the last ID. rocksmq takes its IDs from Milvus's clock, so those from messages' times are below all future
    /// ones, whichever queue the source had.
    Clock(i64),
    /// With the next offset.
    Offset(i64),
    /// With the next position, and the size of its segment so far.
    Segments(i64, i64, usize),
    /// The broker chooses them. The ID of its start stands for each, since a consumer finds them all from there.
    Unknown(&'static [u8]),
}

impl Numbering {
    /// For an empty channel.
    pub fn new(kind: QueueKind) -> Self {
        match kind {
            QueueKind::RocksMq => Self::Clock(0),
            QueueKind::Kafka => Self::Offset(0),
            QueueKind::Pulsar => Self::Unknown(kind.start()),
            // The first ID of segment 0 is empty, which Milvus takes for "no position".
            QueueKind::Woodpecker => Self::Segments(1, 0, 0),
        }
    }

    /// The ID of the next message, which has this time and about this size.
    pub fn next_id(&mut self, time: HybridTs, len: usize) -> Bytes {
        match self {
            Self::Clock(last) => {
                *last = time.0.cast_signed().max(*last + 1);
                encode_number(*last)
            }
            Self::Offset(next) => {
                *next += 1;
                encode_number(*next - 1)
            }
            Self::Segments(segment, entry, filled) => {
                if *filled >= WOODPECKER_SEGMENT_BYTES {
                    (*segment, *entry, *filled) = (*segment + 1, 0, 0);
                }
                let position = Position { segment: *segment, entry: *entry };
                *entry += 1;
                *filled += len;
                position.id()
            }
            Self::Unknown(start) => Bytes::from_static(start),
        }
    }
}
