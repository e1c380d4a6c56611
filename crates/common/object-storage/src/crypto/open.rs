//! Decryption and decompression of untrusted files: all lengths are limited.

use std::io::{self, BufRead, Read};
use std::sync::Arc;

use age::DecryptError;
use bytes::{Buf, Bytes};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use ring::aead::LessSafeKey;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use zstd::stream::raw::DParameter;

use super::payload::{self, Payload};
use super::{Encoding, Identities};
use crate::bucket::part_buffers::PartBuffers;
use crate::limits::{SEAL_BLOCK_BYTES, SEAL_BLOCKS_AHEAD, ZSTD_WINDOW_LOG_MAX};
use crate::{Error, ErrorKind, Result};

/// Decrypts and decompresses a stream to at most `limit` bytes.
///
/// With a wrong or missing key, this fails before it returns data. If the stream ends with an error, the file was
/// damaged, truncated or too long: discard all of its data.
///
/// # Errors
/// [`ErrorKind::NoMatchingKey`], [`ErrorKind::Undecodable`], [`ErrorKind::Encryption`], and errors of the stored
/// stream.
pub async fn open<S, E>(
    stored: S,
    encoding: Encoding,
    keys: &Identities,
    limit: u64,
) -> Result<BoxStream<'static, Result<Bytes, E>>, E>
where
    S: Stream<Item = Result<Bytes, E>> + Send + 'static,
    E: From<Error> + Send + 'static,
{
    if encoding.age && keys.is_empty() {
        let what = "this data is encrypted, and no private key was provided";
        return Err(Error::new(ErrorKind::NoMatchingKey, what).into());
    }
    let (stored_sender, stored_blocks) = mpsc::channel(SEAL_BLOCKS_AHEAD);
    let (plain_sender, plain_blocks) = mpsc::channel(SEAL_BLOCKS_AHEAD);
    tokio::spawn(async move {
        let mut stored = stored.boxed();
        while let Some(block) = stored.next().await {
            let failed = block.is_err();
            if stored_sender.send(block).await.is_err() || failed {
                return;
            }
        }
    });

    let source_error = Arc::new(Mutex::new(None));
    let stored = StoredReader { blocks: stored_blocks, current: Bytes::new(), error: source_error.clone() };
    // An error of the stored stream explains more than the decoding error that results from it.
    let cause = move |error: Error| source_error.lock().take().unwrap_or_else(|| E::from(error));
    let content = if encoding.age {
        let (stored, key) = unlock(stored, keys).await.map_err(&cause)?;
        Content::Chunks(Box::new(Payload::new(stored, key)))
    } else {
        Content::Reader(Box::new(stored))
    };

    tokio::task::spawn_blocking(move || {
        let plain = if encoding.zstd { content.decompress() } else { Ok(content) };
        let sent = plain.and_then(|plain| send_blocks(plain, limit, &plain_sender));
        if let Err(error) = sent {
            let _ = plain_sender.blocking_send(Err(cause(error)));
        }
    });
    Ok(ReceiverStream::new(plain_blocks).boxed())
}

/// Reads the header, and returns the key of the chunks. Loads the key rings if no key matches.
async fn unlock<E: Send + 'static>(
    mut stored: StoredReader<E>,
    keys: &Identities,
) -> Result<(StoredReader<E>, LessSafeKey)> {
    let given = keys.len();
    let copy = keys.clone();
    let attempt = tokio::task::spawn_blocking(move || {
        let header = payload::read_header(&mut stored).map_err(|error| of_age(&error.into(), given))?;
        let key = payload::unlock(&header, &copy).map_err(|error| of_age(&error, given));
        Ok::<_, Error>((stored, header, key))
    });
    let (stored, header, key) = attempt.await.map_err(failed)??;

    match key {
        Err(error) if error.kind == ErrorKind::NoMatchingKey => {
            keys.load_rings().await?;
            Ok((stored, payload::unlock(&header, keys).map_err(|error| of_age(&error, given))?))
        }
        key => Ok((stored, key?)),
    }
}

/// The bytes inside the outer layers of a file.
enum Content<E> {
    /// The chunks are decrypted without a further copy.
    Chunks(Box<Payload<StoredReader<E>>>),
    Reader(Box<dyn Read + Send>),
}

impl<E: Send + 'static> Content<E> {
    fn decompress(self) -> Result<Self> {
        let compressed: Box<dyn Read + Send> = match self {
            Self::Chunks(payload) => payload,
            Self::Reader(reader) => reader,
        };
        let mut decoder = zstd::stream::read::Decoder::new(compressed).map_err(failed)?;
        decoder.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX)).map_err(failed)?;
        Ok(Self::Reader(Box::new(decoder)))
    }

    /// The next `len` bytes, rounded up to a whole chunk; fewer only at the end. `block` is an empty buffer for them.
    fn read_block(&mut self, len: usize, mut block: Vec<u8>) -> io::Result<Vec<u8>> {
        match self {
            Self::Chunks(payload) => payload.append_chunks(&mut block, len)?,
            Self::Reader(reader) => {
                block.reserve_exact(len);
                reader.take(len as u64).read_to_end(&mut block)?;
            }
        }
        if block.len() < len {
            block.shrink_to_fit();
        }
        Ok(block)
    }
}

/// Sends all blocks. Ends early without an error if the receiver is dropped.
fn send_blocks<E: Send + 'static>(
    mut plain: Content<E>,
    limit: u64,
    blocks: &mpsc::Sender<Result<Bytes, E>>,
) -> Result<()> {
    let buffers = PartBuffers::for_blocks();
    let mut total = 0;
    loop {
        // one byte beyond the limit shows that the data is too long
        let room = (limit - total).saturating_add(1).min(SEAL_BLOCK_BYTES as u64);
        let block = plain.read_block(room as usize, buffers.take(0)).map_err(damaged)?;

        total += block.len() as u64;
        if total > limit {
            let what = format!("decrypted data is larger than the {limit} bytes recorded in the catalog");
            return Err(Error::new(ErrorKind::Undecodable, what));
        }
        if block.is_empty() || blocks.blocking_send(Ok(buffers.lend(block))).is_err() {
            return Ok(());
        }
    }
}

fn of_age(error: &DecryptError, given: usize) -> Error {
    match error {
        DecryptError::NoMatchingKeys => Error::new(
            ErrorKind::NoMatchingKey,
            match given {
                1 => "the private key cannot decrypt this data: the data was encrypted for other keys".to_owned(),
                _ => format!("none of the {given} private keys can decrypt this data: it was encrypted for other keys"),
            },
        ),
        DecryptError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => damaged("the header is truncated"),
        error => damaged(error),
    }
}

pub(super) fn damaged(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Undecodable, format!("the encrypted data is damaged or was modified: {why}"))
}

fn failed(why: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Encryption, format!("decryption failed: {why}"))
}

/// The stored stream as a reader.
struct StoredReader<E> {
    blocks: mpsc::Receiver<Result<Bytes, E>>,
    current: Bytes,
    /// The error that ended the stream.
    error: Arc<Mutex<Option<E>>>,
}

impl<E> BufRead for StoredReader<E> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.current.is_empty() {
            match self.blocks.blocking_recv() {
                None => break,
                Some(Ok(block)) => self.current = block,
                Some(Err(error)) => {
                    *self.error.lock() = Some(error);
                    return Err(io::Error::other("the stored data cannot be read"));
                }
            }
        }
        Ok(&self.current)
    }

    fn consume(&mut self, len: usize) {
        self.current.advance(len);
    }
}

impl<E> Read for StoredReader<E> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let len = self.fill_buf()?.read(into)?;
        self.consume(len);
        Ok(len)
    }
}
