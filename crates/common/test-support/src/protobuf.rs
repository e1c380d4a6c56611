//! Encodes protobuf messages without the product's definitions of them.

use prost::encoding::{bytes, uint64};

/// A protobuf message, built field by field.
#[derive(Default)]
pub struct Message(pub Vec<u8>);

impl Message {
    /// Adds a number.
    #[must_use]
    pub fn number(mut self, field: u32, value: u64) -> Self {
        uint64::encode(field, &value, &mut self.0);
        self
    }

    /// Adds a text or a nested message.
    #[must_use]
    pub fn bytes(mut self, field: u32, value: impl Into<Vec<u8>>) -> Self {
        bytes::encode(field, &value.into(), &mut self.0);
        self
    }
}

impl From<Message> for Vec<u8> {
    fn from(message: Message) -> Self {
        message.0
    }
}
