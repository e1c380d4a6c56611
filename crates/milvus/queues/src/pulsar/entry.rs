//! Decodes an entry of a topic: one message or a batch, with a checksum, and perhaps compressed.

use std::io::Read;

use bytes::{Buf, Bytes};
use magnetar_proto::frame::{MAGIC_BROKER_ENTRY_METADATA, MAGIC_CRC32C};
use magnetar_proto::pb::{CompressionType, KeyValue, MessageMetadata, SingleMessageMetadata};
use prost::Message as _;

use super::Position;
use crate::{Error, ErrorKind, Message, Result, limits};

/// A message as a subscription gets it.
#[derive(Clone)]
pub(super) struct Delivery {
    pub(super) position: Position,
    pub(super) message: Message,
    /// Whether the message is the first one of its producer, as that at the beginning of a topic is.
    pub(super) is_first_sent: bool,
}

/// Returns the messages of the entry at `position`.
pub(super) fn decode(position: Position, mut entry: Bytes) -> Result<Vec<Delivery>> {
    if skip_magic(&mut entry, MAGIC_BROKER_ENTRY_METADATA) {
        split_sized(&mut entry)?;
    }
    if skip_magic(&mut entry, MAGIC_CRC32C) && entry.try_get_u32().map_err(|_| truncated())? != crc32c::crc32c(&entry) {
        return Err(Error::damaged("its checksum is wrong"));
    }
    let metadata = MessageMetadata::decode(split_sized(&mut entry)?).map_err(damaged)?;
    if metadata.num_chunks_from_msg() > 1 || !metadata.encryption_keys.is_empty() {
        return Err(Error::damaged("it is chunked or encrypted, so Milvus has not written it"));
    }

    let mut body = decompress(&metadata, entry)?;
    let deliver = |index, properties: Vec<KeyValue>, payload| {
        let position = Position { index, ..position };
        let properties = properties.into_iter().map(|pair| (pair.key, pair.value)).collect();
        let message = Message { id: position.id(), properties, payload };
        Delivery { position, message, is_first_sent: metadata.sequence_id == 0 && index == 0 }
    };
    let Some(count) = metadata.num_messages_in_batch else {
        return Ok(vec![deliver(0, metadata.properties.clone(), body)]);
    };

    let mut deliveries = Vec::new();
    for index in 0..count {
        let single = SingleMessageMetadata::decode(split_sized(&mut body)?).map_err(damaged)?;
        let len = usize::try_from(single.payload_size).ok().filter(|len| *len <= body.len()).ok_or_else(truncated)?;
        deliveries.push(deliver(index, single.properties, body.split_to(len)));
    }
    Ok(deliveries)
}

fn decompress(metadata: &MessageMetadata, body: Bytes) -> Result<Bytes> {
    let len = metadata.uncompressed_size() as usize;
    if len > limits::RECORD_BYTES_MAX {
        return Err(Error::damaged(format!("it declares a length of {len} bytes")));
    }

    let plain = match CompressionType::try_from(metadata.compression.unwrap_or(0)).map_err(damaged)? {
        CompressionType::None => return Ok(body),
        CompressionType::Zstd => zstd::bulk::decompress(&body, len).map_err(damaged)?,
        CompressionType::Lz4 => lz4::block::decompress(&body, i32::try_from(len).ok()).map_err(damaged)?,
        CompressionType::Snappy => {
            let mut plain = vec![0; len];
            let written = snap::raw::Decoder::new().decompress(&body, &mut plain).map_err(damaged)?;
            plain.truncate(written);
            plain
        }
        // Java's client flushes the stream, but does not end it.
        CompressionType::Zlib => {
            let mut plain = vec![0; len];
            flate2::read::ZlibDecoder::new(&body[..]).read_exact(&mut plain).map_err(damaged)?;
            plain
        }
    };
    if plain.len() == len { Ok(plain.into()) } else { Err(truncated()) }
}

fn skip_magic(entry: &mut Bytes, magic: u16) -> bool {
    let is_there = entry.starts_with(&magic.to_be_bytes());
    if is_there {
        entry.advance(size_of::<u16>());
    }
    is_there
}

/// Takes a length of four bytes, and as many bytes.
fn split_sized(bytes: &mut Bytes) -> Result<Bytes> {
    let len = bytes.try_get_u32().ok().map(|len| len as usize).filter(|len| *len <= bytes.len());
    Ok(bytes.split_to(len.ok_or_else(truncated)?))
}

fn truncated() -> Error {
    Error::damaged("it is shorter than its declared length")
}

fn damaged(source: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::of(ErrorKind::Damaged, source)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use bytes::BufMut;

    use super::*;

    const AT: Position = Position { ledger: 3, entry: 5, index: 0 };

    fn encode_batch(compression: CompressionType) -> Vec<u8> {
        let mut body = Vec::new();
        for payload in ["first", "second"] {
            let properties = vec![KeyValue { key: "_t".into(), value: payload.into() }];
            let payload_size = payload.len().try_into().unwrap();
            let single = SingleMessageMetadata { properties, payload_size, ..SingleMessageMetadata::default() };
            body.put_u32(single.encoded_len().try_into().unwrap());
            body.extend(single.encode_to_vec().iter().chain(payload.as_bytes()));
        }
        let metadata = MessageMetadata {
            compression: Some(compression.into()),
            uncompressed_size: body.len().try_into().ok(),
            num_messages_in_batch: Some(2),
            ..MessageMetadata::default()
        };

        let mut checked = Vec::new();
        checked.put_u32(metadata.encoded_len().try_into().unwrap());
        checked.extend(metadata.encode_to_vec().into_iter().chain(compress(compression, body)));
        [&MAGIC_CRC32C.to_be_bytes()[..], &crc32c::crc32c(&checked).to_be_bytes(), &checked].concat()
    }

    fn compress(compression: CompressionType, body: Vec<u8>) -> Vec<u8> {
        match compression {
            CompressionType::None => body,
            CompressionType::Zstd => zstd::bulk::compress(&body, 1).unwrap(),
            CompressionType::Lz4 => lz4::block::compress(&body, None, false).unwrap(),
            CompressionType::Snappy => snap::raw::Encoder::new().compress_vec(&body).unwrap(),
            CompressionType::Zlib => {
                let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
                encoder.write_all(&body).and_then(|()| encoder.flush()).unwrap();
                encoder.get_ref().clone()
            }
        }
    }

    #[test]
    fn batches_of_every_compression_are_decoded() {
        use CompressionType::{Lz4, None, Snappy, Zlib, Zstd};
        for compression in [None, Lz4, Zlib, Zstd, Snappy] {
            let [first, second] = &decode(AT, encode_batch(compression).into()).unwrap()[..] else { panic!("not two") };
            assert_eq!((&first.message.payload[..], first.is_first_sent), (&b"first"[..], true));
            assert_eq!((second.message.properties["_t"].as_str(), second.is_first_sent), ("second", false));
            assert_eq!(second.message.id[..], [0x08, 3, 0x10, 5, 0x18, 0, 0x20, 1]);
        }
    }

    #[test]
    fn every_flipped_bit_and_every_cut_is_an_error() {
        let entry = encode_batch(CompressionType::Zstd);
        for at in 0..entry.len() {
            assert!(decode(AT, entry[..at].to_vec().into()).is_err(), "cut at {at}");
            let mut flipped = entry.clone();
            flipped[at] ^= 4;
            assert!(decode(AT, flipped.into()).is_err(), "flipped at {at}");
        }
    }
}
