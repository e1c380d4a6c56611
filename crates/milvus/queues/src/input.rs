//! Decodes numbers and strings from bytes, with every length checked.

use bytes::{Buf, Bytes};

use crate::{Error, Result};

/// The bytes that remain to be decoded. Numbers of fixed size are little-endian.
pub(crate) struct Input(Bytes);

impl Input {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Self(bytes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn rest(&self) -> &Bytes {
        &self.0
    }

    pub(crate) fn bytes(&mut self, len: u64) -> Result<Bytes> {
        match usize::try_from(len) {
            Ok(len) if len <= self.0.len() => Ok(self.0.split_to(len)),
            _ => Err(truncated()),
        }
    }

    /// Bytes that follow their length, a varint.
    pub(crate) fn string(&mut self) -> Result<Bytes> {
        let len = self.varint()?;
        self.bytes(len)
    }

    pub(crate) fn varint(&mut self) -> Result<u64> {
        prost::encoding::decode_varint(&mut self.0).map_err(|_| truncated())
    }

    pub(crate) fn u8(&mut self) -> Result<u8> {
        self.0.try_get_u8().map_err(|_| truncated())
    }

    pub(crate) fn u16(&mut self) -> Result<u16> {
        self.0.try_get_u16_le().map_err(|_| truncated())
    }

    pub(crate) fn u32(&mut self) -> Result<u32> {
        self.0.try_get_u32_le().map_err(|_| truncated())
    }

    pub(crate) fn u64(&mut self) -> Result<u64> {
        self.0.try_get_u64_le().map_err(|_| truncated())
    }
}

fn truncated() -> Error {
    Error::damaged("a record ends too early")
}
