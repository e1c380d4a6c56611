//! Encodes and decodes the files of the row log. Format: `docs/dev/format/rows.md`.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use eyrie_catalog::UnixMillis;
use eyrie_catalog::names::Encoding;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_queues::Message;

use crate::segment::{len_u32, put_bytes, take_bytes};
use crate::{Error, ErrorKind, Result};

const MAGIC: [u8; 8] = *b"EYRROWS\0";
const VERSION: u32 = 1;
const HEAD_START_LEN: usize = 16;
const COUNT_LEN: usize = 48;
/// The length of the frame before each part: its encoding, and its length.
pub(crate) const FRAME_LEN: usize = 9;
const ZSTD: u8 = 1;
const AGE: u8 = 2;

/// What the messages of one part did to one collection within one second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowCount {
    /// The number of the part.
    pub part: u64,
    /// The time of the first of these messages, by Milvus's clock.
    pub at_ms: UnixMillis,
    pub collection: CollectionId,
    pub inserted: u64,
    pub deleted: u64,
    pub upserted: u64,
}

impl RowCount {
    /// Stands for the collection in a count of messages that the agent did not understand. `inserted` is their number.
    pub const NOT_UNDERSTOOD: CollectionId = CollectionId(0);

    /// Adds the rows of another count of the same second.
    pub fn add_rows(&mut self, other: Self) {
        self.at_ms = self.at_ms.min(other.at_ms);
        self.inserted = self.inserted.saturating_add(other.inserted);
        self.deleted = self.deleted.saturating_add(other.deleted);
        self.upserted = self.upserted.saturating_add(other.upserted);
    }
}

/// Encodes the head of a file.
pub(crate) fn encode_head(counts: &[RowCount]) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEAD_START_LEN + counts.len() * COUNT_LEN);
    out.put_slice(&MAGIC);
    out.put_u32_le(VERSION);
    out.put_u32_le(len_u32(counts.len()));
    for count in counts {
        out.put_u64_le(count.part);
        out.put_i64_le(count.at_ms.0);
        out.put_i64_le(count.collection.0);
        [count.inserted, count.deleted, count.upserted].into_iter().for_each(|rows| out.put_u64_le(rows));
    }
    out
}

/// Decodes the head of a file.
pub(crate) fn decode_head(mut head: &[u8]) -> Result<Vec<RowCount>> {
    if head.len() < HEAD_START_LEN || head[..MAGIC.len()] != MAGIC {
        return Err(Error::new(ErrorKind::Damaged, "this is not a file of the row log"));
    }
    head.advance(MAGIC.len());
    let version = head.get_u32_le();
    let counts = head.get_u32_le();
    if version != VERSION {
        let cause =
            format!("the file of the row log has version {version}; this version of eyrie reads only version 1");
        return Err(Error::new(ErrorKind::ArchiveNewer, cause));
    }
    if head.len() as u64 != u64::from(counts) * COUNT_LEN as u64 {
        return Err(Error::new(
            ErrorKind::Damaged,
            "the length of the file's header differs from the length that the header states",
        ));
    }

    let decode = |mut count: &[u8]| RowCount {
        part: count.get_u64_le(),
        at_ms: UnixMillis(count.get_i64_le()),
        collection: CollectionId(count.get_i64_le()),
        inserted: count.get_u64_le(),
        deleted: count.get_u64_le(),
        upserted: count.get_u64_le(),
    };
    Ok(head.chunks_exact(COUNT_LEN).map(decode).collect())
}

/// Encodes the frame of a part with this stored length.
pub(crate) fn encode_frame(encoding: Encoding, len: usize) -> Vec<u8> {
    let mut out = vec![if encoding.zstd { ZSTD } else { 0 } | if encoding.age { AGE } else { 0 }];
    out.put_u64_le(len as u64);
    out
}

/// Decodes [`FRAME_LEN`] bytes into the encoding and the stored length of a part.
pub(crate) fn decode_frame(mut frame: &[u8]) -> (Encoding, u64) {
    let flags = frame.get_u8();
    (Encoding { zstd: flags & ZSTD != 0, age: flags & AGE != 0 }, frame.get_u64_le())
}

/// Appends a message to the content of a part.
pub fn encode_message(out: &mut Vec<u8>, channel: &str, time: HybridTs, message: &Message) {
    put_bytes(out, channel.as_bytes());
    put_bytes(out, &message.id);
    out.put_u64_le(time.0);
    out.put_u32_le(len_u32(message.properties.len()));
    for (name, value) in &message.properties {
        put_bytes(out, name.as_bytes());
        put_bytes(out, value.as_bytes());
    }
    put_bytes(out, &message.payload);
}

/// Decodes the content of a part into messages, each with its physical channel. Payloads are slices of it.
pub fn decode_messages(mut rest: Bytes) -> Option<Vec<(String, Message)>> {
    let mut messages = Vec::new();
    while rest.has_remaining() {
        let channel = take_text(&mut rest)?;
        let id = take_bytes(&mut rest)?;
        let _time = rest.try_get_u64_le().ok()?;
        let count = rest.try_get_u32_le().ok()?;
        let mut properties = BTreeMap::new();
        for _ in 0..count {
            properties.insert(take_text(&mut rest)?, take_text(&mut rest)?);
        }
        messages.push((channel, Message { id, properties, payload: take_bytes(&mut rest)? }));
    }
    Some(messages)
}

fn take_text(rest: &mut Bytes) -> Option<String> {
    String::from_utf8(take_bytes(rest)?.to_vec()).ok()
}
