//! Woodpecker: a log per channel, as objects `wp/<log ID>/<segment>/<block>.blk` in Milvus's bucket, or as
//! files `<log ID>/<segment>/data.log` on its volume.

mod format;
mod local_log;
mod local_reader;
mod log;
mod reader;
mod store;
mod writer;

use bytes::Bytes;
use prost::Message as _;

pub(crate) use self::local_log::{check_unlocked, move_aside};
pub(crate) use self::local_reader::LocalReader;
pub(crate) use self::reader::Reader;
pub(crate) use self::store::Store;
pub(crate) use self::writer::Writer;
use crate::{Channel, Error, Result};

/// A decoded message ID. Entries count from 0 in each segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub(crate) struct Position {
    #[prost(int64, tag = "1")]
    pub(crate) segment: i64,
    #[prost(int64, tag = "2")]
    pub(crate) entry: i64,
}

impl Position {
    pub(crate) fn from_id(id: &[u8]) -> Result<Self> {
        // Protobuf skips unknown fields, which the ID of another queue may look like. Only zeros may be written out.
        let is_exact = |position: &Self| {
            let zeros = usize::from(position.segment == 0) + usize::from(position.entry == 0);
            id.len() <= position.encoded_len() + 2 * zeros
        };
        let position = Self::decode(id).ok().filter(is_exact);
        position.ok_or_else(|| Error::config(format!("{id:02x?} is not a message ID of Woodpecker")))
    }

    pub(crate) fn id(self) -> Bytes {
        self.encode_to_vec().into()
    }
}

/// Whether the logs have no segments. Even an empty one would make Milvus lose what it writes under that number.
pub(crate) async fn is_empty(store: &Store, channels: &[Channel]) -> Result<bool> {
    for id in channels.iter().filter_map(|channel| channel.log_id) {
        if store.open(id)?.first_segment_from(0).await?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}
