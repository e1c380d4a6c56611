//! The blocks of a table: sorted entries, whose keys leave out the prefix that they share with the key before.

use bytes::Bytes;

use super::{checksum, unsupported};
use crate::input::Input;
use crate::{Error, Result, limits};

/// Type of compression (1 byte) and checksum (4) behind each block.
pub(super) const TRAILER_LEN: u64 = 5;

const UNCOMPRESSED: u8 = 0;
const ZSTD: u8 = 7;

/// Where a block is in its file, without its trailer.
#[derive(Clone, Copy, Default)]
pub(super) struct Handle {
    pub(super) offset: u64,
    pub(super) len: u64,
}

impl Handle {
    pub(super) fn decode(input: &mut Input) -> Result<Self> {
        Ok(Self { offset: input.varint()?, len: input.varint()? })
    }
}

/// Iterates over the entries of a block.
pub(super) struct Block {
    entries: Input,
    /// The key of the entry that was read last.
    pub(super) key: Vec<u8>,
}

impl Block {
    /// Verifies and decompresses a block with its trailer.
    pub(super) fn decode(stored: Bytes) -> Result<Self> {
        let len = (stored.len() as u64).saturating_sub(TRAILER_LEN);
        let mut input = Input::new(stored);
        let content = input.bytes(len)?;
        let compression = input.u8()?;
        if input.u32()? != checksum(&content, &[compression]) {
            return Err(Error::damaged("a block has a wrong checksum"));
        }

        let content = match compression {
            UNCOMPRESSED => content,
            ZSTD => decompress(content)?,
            _ => return Err(unsupported(&format!("compression of type {compression}"))),
        };

        // The block ends with the offsets of the keys that are stored in full, and with their number.
        let restarts = content.last_chunk().map(|count| u64::from(u32::from_le_bytes(*count)));
        let entries_len = restarts.and_then(|restarts| (content.len() as u64).checked_sub(4 * (restarts + 1)));
        let entries_len = entries_len.ok_or_else(|| unsupported("this layout of a block"))?;
        Ok(Self { entries: Input::new(Input::new(content).bytes(entries_len)?), key: Vec::new() })
    }

    /// Reads the next entry, and returns its value.
    pub(super) fn next_value(&mut self) -> Result<Option<Bytes>> {
        if self.entries.is_empty() {
            return Ok(None);
        }
        let shared = self.entries.varint()?;
        let unshared = self.entries.varint()?;
        let value_len = self.entries.varint()?;
        self.read_key(shared, unshared)?;
        self.entries.bytes(value_len).map(Some)
    }

    /// Reads the next entry of an index whose values have no length, and may be relative to the `previous` one.
    pub(super) fn next_delta_handle(&mut self, previous: Handle) -> Result<Option<Handle>> {
        if self.entries.is_empty() {
            return Ok(None);
        }
        let shared = self.entries.varint()?;
        let unshared = self.entries.varint()?;
        self.read_key(shared, unshared)?;
        if shared == 0 {
            return Handle::decode(&mut self.entries).map(Some);
        }

        let zigzag = self.entries.varint()?;
        let len = previous.len.wrapping_add((zigzag >> 1) ^ (zigzag & 1).wrapping_neg());
        Ok(Some(Handle { offset: previous.offset.saturating_add(previous.len).saturating_add(TRAILER_LEN), len }))
    }

    fn read_key(&mut self, shared: u64, unshared: u64) -> Result<()> {
        match usize::try_from(shared) {
            Ok(shared) if shared <= self.key.len() => self.key.truncate(shared),
            _ => return Err(Error::damaged("a key shares more bytes than the key before has")),
        }
        self.key.extend_from_slice(&self.entries.bytes(unshared)?);
        Ok(())
    }
}

fn decompress(content: Bytes) -> Result<Bytes> {
    let mut input = Input::new(content);
    let len = usize::try_from(input.varint()?).unwrap_or(usize::MAX);
    let frame_len = zstd::zstd_safe::get_frame_content_size(input.rest());
    if len > limits::RECORD_BYTES_MAX || !frame_len.is_ok_and(|own| own.is_none_or(|own| own == len as u64)) {
        return Err(Error::damaged("a compressed block has a wrong length"));
    }

    match zstd::bulk::decompress(input.rest(), len) {
        Ok(content) if content.len() == len => Ok(content.into()),
        _ => Err(Error::damaged("a block cannot be decompressed")),
    }
}
