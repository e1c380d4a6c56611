//! Encryption of binlogs and metadata with age: written with public keys, read with a private key.
//!
//! Encrypted objects have the suffix `.age` and use the standard age format, so the age command-line tool can decrypt
//! them.

use bytes::{Bytes, BytesMut};
use eyrie_basics::hex;
use eyrie_milvus_formats::logical::manifest::Object;
use eyrie_object_storage::bucket::{Bucket, ByteRange};
use eyrie_object_storage::crypto::{Compress, Encoding, Identities, Recipients, open, seal};
use eyrie_object_storage::limits::COPY_ATTEMPTS;
use futures::{Stream, TryStreamExt};

use super::checksums::HASH;
use crate::{Error, ErrorKind, Result};

/// Encoding of each object; no compression, since binlogs are already compressed.
const ENCODING: Encoding = Encoding { zstd: false, age: true };

/// The key of the encrypted object.
pub(crate) fn named(key: &str) -> String {
    format!("{key}{}", ENCODING.ending())
}

/// The key without the suffix; `None` if the object is not encrypted.
pub(crate) fn plain_name(key: &str) -> Option<&str> {
    key.strip_suffix(ENCODING.ending())
}

/// Encrypts an object while copying it to another bucket; returns its entry for the manifest.
///
/// # Errors
/// The source object does not exist, or a storage failed.
pub(crate) async fn copy_in(source: &Bucket, from: &str, to: &Bucket, key: &str, keys: &Recipients) -> Result<Object> {
    again(async || {
        let reading = source.read_stream(from, ByteRange::ALL).await?;
        let stored = put_stream(to, key, reading.bytes.map_err(Error::from), reading.len, keys).await?;
        let received = stored.content_len();
        if received != reading.len {
            let what = format!("{from} in {source} has {} bytes, but {received} were received", reading.len);
            return Err(Error::new(ErrorKind::Store, what));
        }
        Ok(stored)
    })
    .await
}

/// Encrypts and writes bytes; returns their entry for the manifest.
///
/// # Errors
/// The storage failed.
pub(crate) async fn put(to: &Bucket, key: &str, bytes: Bytes, keys: &Recipients) -> Result<Object> {
    let len = bytes.len() as u64;
    put_stream(to, key, futures::stream::iter([Ok(bytes)]), len, keys).await
}

async fn put_stream<S>(to: &Bucket, key: &str, plain: S, expected_len: u64, keys: &Recipients) -> Result<Object>
where
    S: Stream<Item = Result<Bytes>> + Send + 'static,
{
    let sealed = seal(plain, keys, Compress::Never, None).await?;
    let digest = sealed.content();
    let written = to.write_sealed::<_, Error>(key, sealed.bytes, expected_len, HASH).await?;
    let unfinished = || Error::new(ErrorKind::Store, format!("the stream that is stored as {key} in {to} ended early"));
    let plain_len = digest().ok_or_else(unfinished)?.len;
    if to.stat(key).await?.is_none_or(|stat| stat.len != written.len) {
        return Err(Error::new(ErrorKind::Store, format!("{key} in {to} has a different length than was written")));
    }
    Ok(Object { len: written.len, plain_len: Some(plain_len), blake3: Some(hex(&written.hash)), ..Object::default() })
}

/// Decrypts an object while copying it to another bucket; the result must have `len` bytes.
///
/// # Errors
/// The key is wrong, the encrypted file is corrupt, or a storage failed.
pub(crate) async fn copy_out(
    source: &Bucket,
    from: &str,
    to: &Bucket,
    key: &str,
    len: u64,
    keys: &Identities,
) -> Result<()> {
    again(async || {
        let reading = source.read_stream(from, ByteRange::ALL).await?;
        let plain = open(reading.bytes.map_err(Error::from), ENCODING, keys, len).await?;
        to.write_stream::<_, Error>(key, plain, Some(len)).await?;
        Ok(())
    })
    .await
}

/// Reads and decrypts an object of at most `limit` bytes after decryption.
///
/// # Errors
/// The key is wrong, the encrypted file is corrupt, or the storage failed.
pub(crate) async fn read(source: &Bucket, key: &str, limit: u64, keys: &Identities) -> Result<Bytes> {
    let reading = source.read_stream(key, ByteRange::ALL).await?;
    let plain = open(reading.bytes.map_err(Error::from), ENCODING, keys, limit).await;
    let plain = plain.map_err(|failure| failure.context(format!("{key} in {source}")))?;
    let all = plain.try_fold(BytesMut::new(), |mut all, piece| async move {
        all.extend_from_slice(&piece);
        Ok(all)
    });
    Ok(all.await.map_err(|failure| failure.context(format!("{key} in {source}")))?.freeze())
}

/// The decrypted length of an object in bytes; reads it completely.
///
/// # Errors
/// As [`read`].
pub(crate) async fn len(source: &Bucket, key: &str, limit: u64, keys: &Identities) -> Result<u64> {
    let reading = source.read_stream(key, ByteRange::ALL).await?;
    let plain = open(reading.bytes.map_err(Error::from), ENCODING, keys, limit).await;
    let plain = plain.map_err(|failure| failure.context(format!("{key} in {source}")))?;
    let len = plain.try_fold(0, |len, piece| async move { Ok(len + piece.len() as u64) });
    len.await.map_err(|failure| failure.context(format!("{key} in {source}")))
}

/// Retries a complete transfer: a stream can't be rewound if the storage fails in the middle.
async fn again<T>(attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
    let mut attempts = 1;
    loop {
        match attempt().await {
            Err(failure) if failure.kind == ErrorKind::Store && attempts < COPY_ATTEMPTS => attempts += 1,
            done => return done,
        }
    }
}
