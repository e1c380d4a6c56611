//! The IDs of Pulsar's messages.

use bytes::Bytes;
use magnetar_proto::pb::MessageIdData;
use prost::Message as _;

use crate::{Error, Result};

/// A decoded message ID. Entries count from 0 in each ledger; the numbers of a topic's ledgers grow, with jumps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(super) ledger: i64,
    pub(super) entry: i64,
    /// The message within the entry. One that is alone has 0, although some clients write -1.
    pub(super) index: i32,
}

impl Position {
    /// Before all messages.
    pub(super) const START: Self = Self { ledger: -1, entry: -1, index: 0 };

    pub(crate) fn from_id(id: &[u8]) -> Result<Self> {
        // the decoder does not insist on the ledger and the entry
        let decoded = MessageIdData::decode(id).ok().filter(|decoded| decoded.encoded_len() == id.len());
        Ok(Self::of(&decoded.ok_or_else(|| Error::foreign_id(id, "Pulsar"))?))
    }

    pub(super) fn of(id: &MessageIdData) -> Self {
        let index = id.batch_index.unwrap_or(0).max(0);
        Self { ledger: id.ledger_id.cast_signed(), entry: id.entry_id.cast_signed(), index }
    }

    /// Encodes it as Milvus does.
    pub(super) fn id(self) -> Bytes {
        self.to_data().encode_to_vec().into()
    }

    pub(super) fn to_data(self) -> MessageIdData {
        MessageIdData {
            ledger_id: self.ledger.cast_unsigned(),
            entry_id: self.entry.cast_unsigned(),
            partition: Some(0),
            batch_index: Some(self.index),
            ..MessageIdData::default()
        }
    }

    /// The end of a topic without messages is none.
    pub(super) fn is_message(self) -> bool {
        self.ledger >= 0 && self.entry >= 0
    }

    /// The first message of its entry.
    pub(super) fn start_of_entry(self) -> Self {
        Self { index: 0, ..self }
    }

    /// Whether the numbers alone show that no entry is between the two.
    pub(super) fn adjoins(self, earlier: Self) -> bool {
        self.ledger == earlier.ledger && matches!(self.entry.checked_sub(earlier.entry), Some(0 | 1))
    }
}
