//! Compression and encryption.

use std::io::{self, Write};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;

use super::payload::Chunks;
use super::{Encoding, Recipients};
use crate::bucket::Written;
use crate::bucket::hash::{Hash, Hasher};
use crate::bucket::part_buffers::PartBuffers;
use crate::limits::{HASHED_APART_BYTES, SEAL_BLOCK_BYTES, SEAL_SAMPLE_BYTES, ZSTD_LEVEL};
use crate::{Error, ErrorKind, Result};

/// When to compress.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compress {
    /// Never: for data that other tools read, and for incompressible data such as vectors.
    Never,
    /// If a sample from the beginning shrinks by at least a tenth.
    IfItPays,
}

/// A stream that is compressed and encrypted as it is read.
pub struct Sealed<E> {
    /// The applied encoding. Append its suffix to the file name.
    pub encoding: Encoding,
    /// The bytes to store.
    pub bytes: BoxStream<'static, Result<Bytes, E>>,
    plain: Arc<Mutex<Option<Written>>>,
}

impl<E> Sealed<E> {
    /// Returns length and hashes of the plain bytes, or `None` until `bytes` has ended without an error.
    pub fn content(&self) -> impl Fn() -> Option<Written> + Send + 'static {
        let plain = self.plain.clone();
        move || plain.lock().clone()
    }
}

/// Compresses a stream, if useful, and encrypts it for the recipients `to`, if there are any.
///
/// Reads the beginning of the stream to decide about compression. Without `hash`, the hash of the plain bytes is zeros.
///
/// # Errors
/// [`ErrorKind::Encryption`] and errors of the stream.
pub async fn seal<S, E>(plain: S, to: &Recipients, compress: Compress, hash: Option<Hash>) -> Result<Sealed<E>, E>
where
    S: Stream<Item = Result<Bytes, E>> + Send + 'static,
    E: From<Error> + Send + 'static,
{
    let mut plain = plain.fuse().boxed();
    let mut sample = BytesMut::new();
    while sample.len() < SEAL_SAMPLE_BYTES {
        match plain.next().await {
            Some(piece) => sample.extend_from_slice(&piece?),
            None => break,
        }
    }
    let encoding = Encoding { zstd: compress == Compress::IfItPays && pays(&sample), age: !to.is_empty() };
    let hash = hash.map_or_else(Hasher::without_hash, Hash::hasher);
    let encoder = Some(Encoder { layers: Layers::new(encoding, to)?, hash });
    let digest = Arc::new(Mutex::new(None));
    let plain = futures::stream::iter([Ok(sample.freeze())]).chain(plain).boxed();
    let state = State { plain, encoder, digest: digest.clone(), buffers: PartBuffers::for_blocks() };
    let bytes = futures::stream::try_unfold(state, State::step).boxed();
    Ok(Sealed { encoding, bytes, plain: digest })
}

/// Whether a sample shrinks by at least a tenth.
fn pays(sample: &[u8]) -> bool {
    let sample = &sample[..sample.len().min(SEAL_SAMPLE_BYTES)];
    zstd::bulk::compress(sample, 1).is_ok_and(|small| small.len() * 10 <= sample.len() * 9)
}

struct State<E> {
    plain: BoxStream<'static, Result<Bytes, E>>,
    /// `None` after the last block.
    encoder: Option<Encoder>,
    /// Length and hash of the plain bytes, once all were read.
    digest: Arc<Mutex<Option<Written>>>,
    buffers: PartBuffers,
}

impl<E: From<Error> + Send + 'static> State<E> {
    /// Returns the next bytes to store.
    async fn step(mut self) -> Result<Option<(Bytes, Self)>, E> {
        while let Some(mut encoder) = self.encoder.take() {
            let mut block = Vec::new();
            let mut len = 0;
            while len < SEAL_BLOCK_BYTES
                && let Some(piece) = self.plain.next().await.transpose()?
            {
                len += piece.len();
                block.push(piece);
            }

            // allocated here, because each blocking thread would keep free memory of its own
            if let Layers::Plain(Output::Age(chunks)) = &mut encoder.layers {
                chunks.reserve(len);
            }
            if len >= HASHED_APART_BYTES {
                // on a blocking thread, so that it does not delay other async tasks
                let work = tokio::task::spawn_blocking(move || encoder.push(&block).map(|()| encoder));
                encoder = work.await.map_err(failed)?.map_err(failed)?;
            } else {
                encoder.push(&block).map_err(failed)?;
            }

            let stored = if len >= SEAL_BLOCK_BYTES {
                self.encoder.insert(encoder).layers.output().take(self.buffers.take(0))
            } else {
                let rest = encoder.layers.finish().map_err(failed)?;
                *self.digest.lock() = Some(encoder.hash.finish());
                rest
            };
            if !stored.is_empty() {
                let stored = self.buffers.lend(stored);
                return Ok(Some((stored, self)));
            }
        }
        Ok(None)
    }
}

pub(super) fn failed(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Encryption, format!("encryption failed: {why}"))
}

/// Hashes and encodes plain bytes.
struct Encoder {
    layers: Layers,
    hash: Hasher,
}

impl Encoder {
    fn push(&mut self, block: &[Bytes]) -> io::Result<()> {
        for piece in block {
            self.hash.update(piece);
            match &mut self.layers {
                Layers::Plain(output) => output.write_all(piece)?,
                Layers::Zstd(encoder) => encoder.write_all(piece)?,
            }
        }
        Ok(())
    }
}

/// The output, with or without zstd before it.
enum Layers {
    Plain(Output),
    Zstd(Box<zstd::stream::write::Encoder<'static, Output>>),
}

impl Layers {
    fn new(encoding: Encoding, to: &Recipients) -> Result<Self> {
        let output = if encoding.age { Output::Age(Box::new(Chunks::begin(to)?)) } else { Output::Clear(Vec::new()) };
        if !encoding.zstd {
            return Ok(Self::Plain(output));
        }
        let mut encoder = zstd::stream::write::Encoder::new(output, ZSTD_LEVEL).map_err(failed)?;
        encoder.include_checksum(true).map_err(failed)?;
        Ok(Self::Zstd(Box::new(encoder)))
    }

    fn output(&mut self) -> &mut Output {
        match self {
            Self::Plain(output) => output,
            Self::Zstd(encoder) => encoder.get_mut(),
        }
    }

    /// Ends the file, and returns the rest of it.
    fn finish(self) -> io::Result<Vec<u8>> {
        let output = match self {
            Self::Plain(output) => output,
            Self::Zstd(encoder) => encoder.finish()?,
        };
        Ok(match output {
            Output::Clear(bytes) => bytes,
            Output::Age(chunks) => chunks.finish(),
        })
    }
}

/// The bytes to store that have not been read yet.
enum Output {
    Clear(Vec<u8>),
    Age(Box<Chunks>),
}

impl Output {
    /// Removes them, and continues in the empty buffer `next`.
    fn take(&mut self, next: Vec<u8>) -> Vec<u8> {
        match self {
            Self::Clear(bytes) => std::mem::replace(bytes, next),
            Self::Age(chunks) => chunks.take(next),
        }
    }
}

impl Write for Output {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        match self {
            Self::Clear(bytes) => bytes.extend_from_slice(more),
            Self::Age(chunks) => chunks.push(more),
        }
        Ok(more.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
