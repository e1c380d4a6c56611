//! Decryption and decompression of untrusted files: all lengths are limited.

use std::io::{self, BufRead, Read};
use std::sync::{Arc, Mutex, PoisonError};

use age::DecryptError;
use bytes::{Buf, Bytes};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use zstd::stream::raw::DParameter;

use super::payload::Payload;
use super::{Encoding, Identities};
use crate::buffer_pool;
use crate::limits::{BUFFER_BYTES, SEAL_BLOCKS_AHEAD, ZSTD_WINDOW_LOG_MAX};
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
        let what = "this data is encrypted and no private key was given";
        return Err(Error::new(ErrorKind::NoMatchingKey, what).into());
    }
    let (stored_sender, stored_blocks) = mpsc::channel(SEAL_BLOCKS_AHEAD);
    let (plain_sender, plain_blocks) = mpsc::channel(SEAL_BLOCKS_AHEAD);
    let (opened_sender, opened) = oneshot::channel();
    tokio::spawn(async move {
        let mut stored = stored.boxed();
        while let Some(block) = stored.next().await {
            let failed = block.is_err();
            if stored_sender.send(block).await.is_err() || failed {
                return;
            }
        }
    });
    let keys = keys.clone();
    tokio::task::spawn_blocking(move || decode(stored_blocks, encoding, &keys, limit, opened_sender, &plain_sender));
    match opened.await {
        Ok(Ok(())) => Ok(ReceiverStream::new(plain_blocks).boxed()),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(failed("the decryption thread stopped").into()),
    }
}

/// Decodes the stream on one blocking thread: first reports whether a key matches, then sends the blocks.
fn decode<E: From<Error> + Send + 'static>(
    stored: mpsc::Receiver<Result<Bytes, E>>,
    encoding: Encoding,
    keys: &Identities,
    limit: u64,
    opened: oneshot::Sender<Result<(), E>>,
    blocks: &mpsc::Sender<Result<Bytes, E>>,
) {
    let source_error = Arc::new(Mutex::new(None));
    let stored = StoredReader { blocks: stored, current: Bytes::new(), error: source_error.clone() };
    // An error of the stored stream explains more than the decoding error that results from it.
    let cause = |error: Error| {
        source_error.lock().unwrap_or_else(PoisonError::into_inner).take().unwrap_or_else(|| E::from(error))
    };
    let plain = match decoder(stored, encoding, keys) {
        Ok(plain) => plain,
        Err(error) => {
            let _ = opened.send(Err(cause(error)));
            return;
        }
    };
    if opened.send(Ok(())).is_err() {
        return;
    }
    if let Err(error) = send_blocks(plain, limit, blocks) {
        let _ = blocks.blocking_send(Err(cause(error)));
    }
}

/// Returns a reader of the plain bytes. Checks the key.
fn decoder<E: Send + 'static>(stored: StoredReader<E>, encoding: Encoding, keys: &Identities) -> Result<Box<dyn Read>> {
    let outer: Box<dyn Read> = match encoding.age {
        true => Box::new(Payload::open(stored, keys).map_err(|error| of_age(&error, keys.len()))?),
        false => Box::new(stored),
    };
    if !encoding.zstd {
        return Ok(outer);
    }
    let mut decoder = zstd::stream::read::Decoder::new(outer).map_err(failed)?;
    decoder.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_LOG_MAX)).map_err(failed)?;
    Ok(Box::new(decoder))
}

/// Sends all blocks. Ends early without an error if the receiver is dropped.
fn send_blocks<E>(mut plain: impl Read, limit: u64, blocks: &mpsc::Sender<Result<Bytes, E>>) -> Result<()> {
    let mut total = 0;
    loop {
        let block = buffer_pool::read(BUFFER_BYTES, |into, _| plain.read(into)).map_err(damaged)?;
        total += block.len() as u64;
        if total > limit {
            let what = format!("decrypted data is larger than the {limit} bytes recorded in the catalog");
            return Err(Error::new(ErrorKind::Undecodable, what));
        }
        if block.is_empty() || blocks.blocking_send(Ok(block)).is_err() {
            return Ok(());
        }
    }
}

fn of_age(error: &DecryptError, given: usize) -> Error {
    match error {
        DecryptError::NoMatchingKeys => Error::new(
            ErrorKind::NoMatchingKey,
            format!("none of the {given} given keys can decrypt this data: it was encrypted for other keys"),
        ),
        DecryptError::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof => damaged("the header is truncated"),
        error => damaged(error),
    }
}

fn damaged(why: impl std::fmt::Display) -> Error {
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
                    *self.error.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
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
