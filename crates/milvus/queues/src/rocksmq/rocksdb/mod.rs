//! The part of RocksDB's file formats that rocksmq uses. Only the default column family is read.

mod block;
pub(super) mod log;
pub(super) mod manifest;
pub(super) mod table;
pub(super) mod write_batch;

use std::ops::Range;

use bytes::Bytes;
use prost::encoding::encode_varint;

use crate::{Error, Result};

/// A range of keys that was deleted.
pub(super) type Deletion = Range<Vec<u8>>;

/// The checksum of two adjacent parts as RocksDB stores it: CRC-32C, rotated and offset.
fn checksum(first: &[u8], second: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(first), second).rotate_right(15).wrapping_add(0xa282_ead8)
}

/// Splits a key of a table into the user's key and the type of its entry, which begins the last eight bytes.
fn split_internal_key(key: &[u8]) -> Result<(&[u8], u8)> {
    let (key, trailer) = key.split_last_chunk::<8>().ok_or_else(|| Error::damaged("a key is too short"))?;
    Ok((key, trailer[0]))
}

fn user_key(key: &Bytes) -> Result<Vec<u8>> {
    Ok(split_internal_key(key)?.0.to_vec())
}

fn put_string(output: &mut Vec<u8>, string: &[u8]) {
    encode_varint(string.len() as u64, output);
    output.extend_from_slice(string);
}

/// An error for a feature of RocksDB that Milvus is not known to use.
fn unsupported(what: &str) -> Error {
    Error::damaged(format!("{what} is not supported; the file is damaged, or of an unknown release of Milvus"))
}
