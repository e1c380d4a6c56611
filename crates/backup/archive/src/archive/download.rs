//! Downloads files and objects from the archive, and verifies them against their records.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use async_recursion::async_recursion as boxed;
use bytes::{Bytes, BytesMut};
use eyrie_catalog::names::{self, Encoding};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Entry, FileHash, SourcePath, StoredPath};
use eyrie_milvus_formats::file_ends::{END_LEN, is_zeroed};
use eyrie_object_storage::bucket::{Bucket, ByteRange, Hash, Hasher, Reading};
use eyrie_object_storage::crypto::{Identities, open};
use futures::stream::{BoxStream, poll_fn};
use futures::{Stream, StreamExt, TryStreamExt};

use crate::limits::{PREFETCHED_FILE_LEN_MAX, PREFETCHED_LEN_MAX, UNPACK_LEN_MAX};
use crate::{Error, Result};

/// What is wrong with a file that the store has moved to an archive tier.
pub const FROZEN: &str =
    "it is in an archive tier, such as Glacier, and cannot be read until it is restored from that tier";

/// The bucket with the first of these files in memory, as far as they are small and intact. Many are requested at once,
/// so that a caller who reads one after another does not wait for each.
pub(crate) async fn prefetch(bucket: &Bucket, files: Vec<Stored>) -> Bucket {
    let mut room = PREFETCHED_LEN_MAX;
    let is_wanted =
        |file: &Stored| file.len <= PREFETCHED_FILE_LEN_MAX && bucket.find_substitute(file.path.as_str()).is_none();
    let fits = |file: &Stored| room.checked_sub(file.len).map(|left| room = left).is_some();
    let files: Vec<Stored> = files.into_iter().filter(is_wanted).take_while(fits).collect();

    let (memory, mut prefetched) = (Bucket::memory().with_any_name(), bucket.clone());
    if files.len() < 2 {
        return prefetched;
    }
    let read = |file: Stored| async move { (stored_bytes(bucket, &file).await, file.path) };
    let mut reads = futures::stream::iter(files).map(read).buffer_unordered(bucket.parallel_small_reads());
    while let Some((content, path)) = reads.next().await {
        // the caller's own read reports a failure
        match content {
            Ok(bytes) if memory.put(path.as_str(), bytes.clone()).await.is_ok() => {
                prefetched.substitute(path.as_str(), &memory, path.as_str());
            }
            Err(error) if !is_unusable(&error) => break,
            _ => {}
        }
    }
    prefetched
}

/// How many of these files, from the first on, one prefetch has room for; at least one if there are any.
pub fn count_prefetchable<'f>(files: impl Iterator<Item = &'f Stored>) -> usize {
    let mut room = PREFETCHED_LEN_MAX;
    let lens = files.map(|file| if file.len <= PREFETCHED_FILE_LEN_MAX { file.len } else { 0 });
    lens.take_while(|len| room.checked_sub(*len).map(|left| room = left).is_some()).count()
}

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

/// What is wrong with the file of an error that [`is_unusable`].
pub(crate) fn describe_fault(error: Error) -> String {
    match error.kind {
        crate::ErrorKind::Storage(eyrie_object_storage::ErrorKind::NotFound) => "it is missing".into(),
        _ if error.is_frozen() => FROZEN.into(),
        _ => error.cause,
    }
}

/// Whether a read failed because of the file itself, so that another copy of it would help.
pub(crate) fn is_unusable(error: &Error) -> bool {
    is_damage(error)
        || error.is_frozen()
        || error.kind == crate::ErrorKind::Storage(eyrie_object_storage::ErrorKind::Damaged)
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

async fn stored_bytes(bucket: &Bucket, stored: &Stored) -> Result<Bytes> {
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
pub(super) fn locate(path: &StoredPath) -> (StoredPath, u64) {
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
    let (stored, encoding) = (reading.bytes.map_err(Error::from), Encoding::of(&entry.stored.path));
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

/// Whether none of the private keys fits the header of a file.
pub fn is_for_other_keys(error: &Error) -> bool {
    error.kind == crate::ErrorKind::Storage(eyrie_object_storage::ErrorKind::NoMatchingKey)
}

/// What an object's content is compared with, and what was computed so far.
pub struct Check {
    expected: FileHash,
    hash: Hasher,
    /// The path in Milvus's bucket of an object, which also must not be a log of zeros.
    source: Option<SourcePath>,
    /// The first bytes.
    head: Vec<u8>,
}

impl Check {
    /// Expects this hash.
    pub fn of(expected: FileHash) -> Self {
        Self { expected, hash: Hash::from(expected.kind()).hasher(), source: None, head: Vec::new() }
    }

    /// Expects the content of this object.
    pub fn hash(entry: &Entry) -> Self {
        Self { source: Some(entry.source.clone()), ..Self::of(entry.hash) }
    }

    fn update(&mut self, chunk: &[u8]) {
        self.head.extend(chunk.iter().take(END_LEN - self.head.len()));
        self.hash.update(chunk);
    }

    fn finish(self, name: &str) -> Result<()> {
        if self.hash.finish().hash != self.expected.bytes() {
            return Err(Error::damaged(name, "checksum mismatch"));
        }
        if !self.head.is_empty() && self.source.is_some_and(|source| is_zeroed(source.as_str(), &self.head)) {
            let cause = "Milvus's file had zeros in place of its content when it was archived";
            return Err(Error::new(crate::ErrorKind::Damaged, cause).context(format!("{name} is unusable")));
        }
        Ok(())
    }
}

/// Ends the content of the file `name` with an error if it fails the check.
pub fn verified(
    content: BoxStream<'static, Result<Bytes>>,
    name: String,
    check: Check,
) -> BoxStream<'static, Result<Bytes>> {
    let checked = futures::stream::try_unfold((content, check, name), |(mut content, mut check, name)| async move {
        match content.try_next().await? {
            Some(chunk) => {
                check.update(&chunk);
                Ok(Some((chunk, (content, check, name))))
            }
            None => check.finish(&name).map(|()| None),
        }
    });
    checked.boxed()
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

/// Reads a stream into memory.
///
/// # Errors
/// The first error of the stream.
pub async fn joined<E>(stream: impl Stream<Item = Result<Bytes, E>>) -> Result<Bytes, E> {
    let joined = stream.try_fold(BytesMut::new(), async |mut all, chunk| {
        all.extend_from_slice(&chunk);
        Ok(all)
    });
    Ok(joined.await?.freeze())
}

/// Whether reading a file of the archive failed because it is missing or damaged.
pub fn is_damage(error: &Error) -> bool {
    use eyrie_object_storage::ErrorKind::{NotFound, Undecodable};
    matches!(error.kind, crate::ErrorKind::Damaged | crate::ErrorKind::Storage(NotFound | Undecodable))
}
