//! Compression and encryption.

use std::io::{self, Write};
use std::sync::{Arc, Mutex, PoisonError};

use age::stream::StreamWriter;
use bytes::{Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use sha2::Digest;
use zstd::stream::write::Encoder;

use super::{Encoding, Recipients};
use crate::limits::{SEAL_BLOCK_BYTES, SEAL_SAMPLE_BYTES, ZSTD_LEVEL};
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
    plain: Arc<Mutex<Option<(u64, [u8; 32])>>>,
}

impl<E> Sealed<E> {
    /// Returns length and SHA-256 of the plain bytes, or `None` until `bytes` has ended without an error.
    pub fn plain(&self) -> impl Fn() -> Option<(u64, [u8; 32])> + Send + 'static {
        let plain = self.plain.clone();
        move || *plain.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Compresses a stream, if useful, and encrypts it for the recipients `to`, if there are any.
///
/// Reads the beginning of the stream to decide about compression.
///
/// # Errors
/// [`ErrorKind::Encryption`] and errors of the stream.
pub async fn seal<S, E>(plain: S, to: &Recipients, compress: Compress) -> Result<Sealed<E>, E>
where
    S: Stream<Item = Result<Bytes, E>> + Send + 'static,
    E: From<Error> + Send + 'static,
{
    let mut plain = plain.boxed();
    let mut sample = BytesMut::new();
    while sample.len() < SEAL_SAMPLE_BYTES {
        match plain.next().await {
            Some(piece) => sample.extend_from_slice(&piece?),
            None => break,
        }
    }
    let encoding = Encoding { zstd: compress == Compress::IfItPays && pays(&sample), age: !to.is_empty() };
    let spill = Spill::default();
    let layers = Layers::new(encoding, to, spill.clone())?;
    let digest = Arc::new(Mutex::new(None));
    let plain = futures::stream::iter([Ok(sample.freeze())]).chain(plain).boxed();
    let state = State { plain, layers: Some(layers), spill, hash: sha2::Sha256::new(), len: 0, digest: digest.clone() };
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
    layers: Option<Layers>,
    spill: Spill,
    hash: sha2::Sha256,
    len: u64,
    /// Length and SHA-256 of the plain bytes, once all were read.
    digest: Arc<Mutex<Option<(u64, [u8; 32])>>>,
}

impl<E: From<Error> + Send + 'static> State<E> {
    /// Returns the next bytes to store.
    async fn step(mut self) -> Result<Option<(Bytes, Self)>, E> {
        while let Some(mut layers) = self.layers.take() {
            match self.plain.next().await {
                Some(piece) => {
                    let piece = piece?;
                    self.len += piece.len() as u64;
                    let mut hash = std::mem::take(&mut self.hash);
                    // Encryption runs on a blocking thread, so that it does not delay other async tasks.
                    let worked = tokio::task::spawn_blocking(move || {
                        hash.update(&piece);
                        layers.write_all(&piece).map(|()| (layers, hash))
                    });
                    let (layers, hash) = done(worked.await)?;
                    (self.layers, self.hash) = (Some(layers), hash);
                }
                None => {
                    done(tokio::task::spawn_blocking(move || layers.finish()).await)?;
                    let sha256 = std::mem::take(&mut self.hash).finalize().into();
                    *self.digest.lock().unwrap_or_else(PoisonError::into_inner) = Some((self.len, sha256));
                }
            }
            if self.layers.is_none() || self.spill.len() >= SEAL_BLOCK_BYTES {
                break;
            }
        }
        let stored = self.spill.take();
        Ok((!stored.is_empty()).then_some((stored, self)))
    }
}

fn done<T, E: From<Error>>(worked: Result<io::Result<T>, tokio::task::JoinError>) -> Result<T, E> {
    Ok(worked.map_err(failed)?.map_err(failed)?)
}

fn failed(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Encryption, format!("encryption failed: {why}"))
}

/// Output of the layers that has not been read yet.
#[derive(Clone, Default)]
struct Spill(Arc<Mutex<Vec<u8>>>);

impl Spill {
    fn take(&self) -> Bytes {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner)).into()
    }

    fn len(&self) -> usize {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).len()
    }
}

impl Write for Spill {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The writers zstd and age, both optional, on top of the output buffer.
enum Layers {
    Plain(Outer),
    Zstd(Box<Encoder<'static, Outer>>),
}

enum Outer {
    Open(Spill),
    Age(Box<StreamWriter<Spill>>),
}

impl Layers {
    fn new(encoding: Encoding, to: &Recipients, spill: Spill) -> Result<Self> {
        let outer = match encoding.age {
            true => Outer::Age(Box::new(to.encryptor()?.wrap_output(spill).map_err(failed)?)),
            false => Outer::Open(spill),
        };
        if !encoding.zstd {
            return Ok(Self::Plain(outer));
        }
        let mut encoder = Encoder::new(outer, ZSTD_LEVEL).map_err(failed)?;
        encoder.include_checksum(true).map_err(failed)?;
        Ok(Self::Zstd(Box::new(encoder)))
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Plain(outer) => outer.write_all(bytes),
            Self::Zstd(encoder) => encoder.write_all(bytes),
        }
    }

    fn finish(self) -> io::Result<()> {
        let outer = match self {
            Self::Plain(outer) => outer,
            Self::Zstd(encoder) => encoder.finish()?,
        };
        match outer {
            Outer::Open(_) => Ok(()),
            Outer::Age(writer) => writer.finish().map(|_| ()),
        }
    }
}

impl Write for Outer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Open(spill) => spill.write(bytes),
            Self::Age(writer) => writer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Self::Open(spill) => spill.flush(),
            Self::Age(writer) => writer.flush(),
        }
    }
}
