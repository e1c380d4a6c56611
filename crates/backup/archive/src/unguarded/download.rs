//! Downloads files and objects from the archive, and verifies them against their records.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Entry, StoredPath};
use eyrie_object_storage::bucket::{Bucket, ByteRange, Reading};
use eyrie_object_storage::crypto::{Identities, open};
use futures::stream::{BoxStream, poll_fn};
use futures::{StreamExt, TryStreamExt};

use crate::content::{Check, joined, verified};
use crate::damage::{describe_fault, is_damage, is_for_other_keys, is_unusable};
use crate::limits::UNPACK_LEN_MAX;
use crate::{Error, Result};

/// Reads a file or a packed object, and returns why it can't be used; `None` if it is intact.
///
/// # Errors
/// The bucket failed.
pub async fn find_fault(bucket: &Bucket, stored: &Stored) -> Result<Option<String>> {
    let read =
        async { verify_stored(open_stored(bucket, stored).await?.bytes.map_err(Error::from).boxed(), stored).await };
    match read.await {
        Ok(()) => Ok(None),
        Err(error) if is_unusable(&error) => Ok(Some(describe_fault(error))),
        Err(error) => Err(error),
    }
}

/// Reads the stored bytes of a file to their end, and compares their hash.
async fn verify_stored(bytes: BoxStream<'static, Result<Bytes>>, stored: &Stored) -> Result<()> {
    verified(bytes, stored.path.to_string(), Check::of(stored.hash)).try_for_each(|_| std::future::ready(Ok(()))).await
}

/// Downloads a small unencrypted file.
///
/// # Errors
/// [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) if it does not match its record, and errors of the bucket.
#[boxed]
pub(crate) async fn bytes(bucket: &Bucket, stored: &Stored) -> Result<Bytes> {
    bytes_with(bucket, stored, &Identities::default()).await
}

/// Downloads a small file, decrypting it with one of `identities` if it is encrypted.
///
/// # Errors
/// As [`bytes()`], and if none of the private keys matches.
#[boxed]
pub(crate) async fn bytes_with(bucket: &Bucket, stored: &Stored, identities: &Identities) -> Result<Bytes> {
    let file = futures::stream::iter([Ok::<_, Error>(stored_bytes(bucket, stored).await?)]);
    joined(open(file, Encoding::of(&stored.path), identities, UNPACK_LEN_MAX).await?).await
}

/// The content of an unencrypted file of any size. Only the compressed file is held in memory, so that it is verified
/// before its first byte is used.
pub(crate) async fn plain_stream(bucket: &Bucket, stored: &Stored) -> Result<BoxStream<'static, Result<Bytes>>> {
    let file = futures::stream::iter([Ok::<_, Error>(stored_bytes(bucket, stored).await?)]);
    open(file, Encoding::of(&stored.path), &Identities::default(), u64::MAX).await
}

pub(crate) async fn stored_bytes(bucket: &Bucket, stored: &Stored) -> Result<Bytes> {
    let file = bucket.read_max(stored.path.as_str(), stored.len).await?;
    if file.len() as u64 != stored.len {
        return Err(Error::damaged(&stored.path, "size mismatch"));
    }
    if !stored.hash.matches(&file) {
        return Err(Error::damaged(&stored.path, "checksum mismatch"));
    }
    Ok(file)
}

/// The file that has the stored bytes of this name, and where they begin in it: the file itself, or a pack.
pub(crate) fn locate(path: &StoredPath) -> (StoredPath, u64) {
    names::packed_at(path).map_or_else(|| (path.clone(), 0), |at| (names::pack(at.pack), at.offset))
}

/// Opens stored bytes with one request, whether they are a file or a part of a pack. Checks only their length.
///
/// # Errors
/// The file is missing or has another length, or the bucket failed.
pub async fn open_stored(archive: &Bucket, stored: &Stored) -> Result<Reading> {
    let reading = match names::packed_at(&stored.path) {
        Some(at) => {
            archive.read_stream(names::pack(at.pack).as_str(), at.offset..at.offset.saturating_add(stored.len)).await?
        }
        None => archive.read_stream(stored.path.as_str(), ByteRange::ALL).await?,
    };
    if reading.len == stored.len { Ok(reading) } else { Err(Error::damaged(&stored.path, "size mismatch")) }
}

/// How many of the stored bytes exist, whether they are a file or a part of a pack; `None` without the file or pack.
///
/// # Errors
/// The bucket failed.
pub async fn stored_len(archive: &Bucket, stored: &Stored) -> Result<Option<u64>> {
    Ok(match names::packed_at(&stored.path) {
        Some(at) => {
            let stat = archive.stat(names::pack(at.pack).as_str()).await?;
            stat.map(|pack| pack.len.saturating_sub(at.offset).min(stored.len))
        }
        None => archive.stat(stored.path.as_str()).await?.map(|file| file.len),
    })
}

/// The content of an object as it was at the source. The stream ends with an error if its hash is wrong, or if it is a log
/// of zeros.
///
/// # Errors
/// The content can't be decrypted or decoded.
pub(crate) async fn object_stream(
    reading: Reading,
    entry: &Entry,
    identities: &Identities,
) -> Result<BoxStream<'static, Result<Bytes>>> {
    let content = decoded(reading, entry, identities).await?;
    Ok(verified(content, entry.stored.path.to_string(), Check::hash(entry)))
}

/// Like [`object_stream`], but not verified.
///
/// # Errors
/// The content can't be decrypted or decoded.
pub(crate) async fn decoded(
    reading: Reading,
    entry: &Entry,
    identities: &Identities,
) -> Result<BoxStream<'static, Result<Bytes>>> {
    let stored = reading.bytes.map_err(Error::from);
    let encoding = Encoding::of(&entry.stored.path);
    if encoding == Encoding::default() {
        return Ok(stored.boxed());
    }

    let shared = Arc::new(Mutex::new(Rewindable { head: Some(Vec::new()), rest: stored.boxed() }));
    let polled = shared.clone();
    let opened =
        open(poll_fn(move |context| Rewindable::lock(&polled).poll(context)), encoding, identities, entry.len).await;
    let head = Rewindable::lock(&shared).head.take().unwrap_or_default();

    // a damaged header looks like one for other keys
    if !identities.is_empty() && opened.as_ref().is_err_and(is_for_other_keys) {
        let rest = std::mem::replace(&mut Rewindable::lock(&shared).rest, futures::stream::empty().boxed());
        verify_stored(futures::stream::iter(head).map(Ok).chain(rest).boxed(), &entry.stored).await?;
    }
    opened
}

/// A stream that keeps what was read of it, as long as `head` is set.
struct Rewindable {
    head: Option<Vec<Bytes>>,
    rest: BoxStream<'static, Result<Bytes>>,
}

impl Rewindable {
    fn lock(shared: &Mutex<Self>) -> MutexGuard<'_, Self> {
        shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes>>> {
        let polled = self.rest.poll_next_unpin(context);
        if let (Some(head), Poll::Ready(Some(Ok(chunk)))) = (&mut self.head, &polled) {
            head.push(chunk.clone());
        }
        polled
    }
}

/// Whether an object is encrypted for none of these keys. Reads only its beginning; a damaged object needs no key.
///
/// # Errors
/// The bucket failed.
pub async fn needs_another_key(archive: &Bucket, identities: &Identities, entry: &Entry) -> Result<bool> {
    if !Encoding::of(&entry.stored.path).age {
        return Ok(false);
    }
    let opened = async { decoded(open_stored(archive, &entry.stored).await?, entry, identities).await };
    match opened.await {
        Ok(_) => Ok(false),
        Err(error) if is_for_other_keys(&error) => Ok(true),
        Err(error) if is_damage(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Reads an object of the archive into memory.
///
/// # Errors
/// The file is missing or damaged, no private key matches, or the bucket failed.
pub async fn object(archive: &Bucket, identities: &Identities, entry: &Entry) -> Result<Bytes> {
    joined(object_stream(open_stored(archive, &entry.stored).await?, entry, identities).await?).await
}

/// Checks an object of the archive: its existence and length, or with `read` its complete content.
///
/// # Errors
/// The object is missing or damaged, or can't be read.
pub(crate) async fn check_object(archive: &Bucket, identities: &Identities, entry: &Entry, read: bool) -> Result<()> {
    let stored = &entry.stored;
    if !read {
        return match stored_len(archive, stored).await? {
            Some(len) if len == stored.len => Ok(()),
            Some(_) => Err(Error::damaged(&stored.path, "size mismatch")),
            None => Err(Error::damaged(&stored.path, "the file is missing")),
        };
    }
    let content = object_stream(open_stored(archive, &entry.stored).await?, entry, identities).await?;
    let len = content.try_fold(0, async |sum, chunk| Ok(sum + chunk.len() as u64)).await?;
    if len == entry.len { Ok(()) } else { Err(Error::damaged(&stored.path, "size mismatch")) }
}
