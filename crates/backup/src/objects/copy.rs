//! Copies one object from the source bucket to the archive, with its length and hash, encrypted if the archive is.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use bytes::{Bytes, BytesMut};
use eyrie_archive::names::{self, Encoding, Version};
use eyrie_archive::record::Stored;
use eyrie_archive::{Entry, LivedMillis, ReferencedRange, Sha256, SourcePath};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, ByteRange, CopyCheck, crc32c_append};
use eyrie_object_storage::crypto::Recipients;
use futures::TryStreamExt;

use super::tracker::{Content, Wanted, What};
use crate::limits::{CHECKSUMMED_LEN_MIN, DOCUMENT_BYTES_MAX};
use crate::repository::upload;
use crate::{Error, ErrorKind};

/// An object that was copied to the archive's bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Copied {
    pub(super) source: SourcePath,
    pub(super) len: u64,
    pub(super) sha256: Sha256,
    crc32c: Option<u32>,
    pub(super) stored: Stored,
}

impl Copied {
    /// Its entry in the object index.
    pub(super) fn entry(&self, lived_ms: LivedMillis, uses: Vec<ReferencedRange>) -> Entry {
        let Self { source, len, sha256, crc32c, stored } = self.clone();
        Entry { source, len, sha256, crc32c: crc32c.filter(|_| len >= CHECKSUMMED_LEN_MIN), stored, lived_ms, uses }
    }
}

/// Why an object was not copied.
#[derive(Debug)]
pub(super) enum CopyFault {
    /// The source does not have it.
    Gone,
    /// A transient failure.
    Transient(Error),
    /// A permanent failure that requires an operator.
    Permanent(Error),
}

/// Result of a copy job.
#[derive(Debug, Default)]
pub(super) struct CopyResult {
    /// The copied objects; empty if the archive has them already.
    pub(super) copied: Vec<Copied>,
    /// The content, if the object is a document.
    pub(super) document: Option<Bytes>,
}

/// Copies a requested object unless the archive has it already.
pub(super) async fn wanted(
    from: &Bucket,
    wanted: &Wanted,
    to: &Bucket,
    seal_to: &Recipients,
) -> Result<CopyResult, CopyFault> {
    let Wanted { path, what, before } = wanted;
    let document = match what {
        What::Folder => return Ok(CopyResult { copied: folder(from, path, to, seal_to).await?, document: None }),
        What::Object => None,
        What::Document => Some(read(from, path).await?),
    };
    let hash = match (before, &document) {
        (None, _) => None,
        (Some(_), Some(bytes)) if !bytes.is_empty() => Some(Sha256::of(bytes)),
        (Some(_), _) => Some(hash_of(from, path).await?),
    };
    if before.as_ref().is_some_and(|before| hash == Some(before.sha256)) {
        return Ok(CopyResult { copied: Vec::new(), document });
    }
    let version = before.as_ref().map(|before| before.next);
    let copied = match &document {
        Some(bytes) if !bytes.is_empty() => store(path, bytes.clone(), to, seal_to, version).await?,
        _ => one(from, path, to, seal_to, version).await?,
    };
    Ok(CopyResult { copied: vec![copied], document })
}

async fn hash_of(from: &Bucket, path: &str) -> Result<Sha256, CopyFault> {
    let (_, hash) = from.sha256(path).await.map_err(|error| classified(from, path, error))?;
    Ok(Sha256(hash))
}

/// Reads a document completely. One that exceeds the limit is returned empty, so that parsing it fails.
async fn read(from: &Bucket, path: &str) -> Result<Bytes, CopyFault> {
    let failed = |error| classified(from, path, error);
    let reading = from.read_stream(path, ByteRange::ALL).await.map_err(failed)?;
    if reading.len > DOCUMENT_BYTES_MAX {
        return Ok(Bytes::new());
    }
    let joined = reading.bytes.try_fold(BytesMut::new(), async |mut all, chunk| {
        all.extend_from_slice(&chunk);
        Ok(all)
    });
    Ok(joined.await.map_err(failed)?.freeze())
}

/// Stores a document from memory: the archive must have the content that was parsed, even if the source has changed.
async fn store(
    path: &str,
    bytes: Bytes,
    to: &Bucket,
    seal_to: &Recipients,
    version: Option<Version>,
) -> Result<Copied, CopyFault> {
    let source = SourcePath::new(path).map_err(invalid_name)?;
    let len = bytes.len() as u64;
    if !seal_to.is_empty() {
        let name = |wrap| names::object_again(&source, version, wrap);
        let packed = upload::bytes(to, seal_to, name, bytes).await.map_err(of_upload)?;
        return Ok(Copied { len, sha256: packed.plain.sha256, crc32c: None, stored: packed.stored, source });
    }
    let target = names::object_again(&source, version, Encoding::default());
    let target = target.map_err(invalid_name)?;
    let stream = futures::stream::iter([Ok::<_, storage::Error>(bytes)]);
    let failed = |error: storage::Error| of_upload(error.into());
    let sha256 = Sha256(to.write_stream(target.as_str(), stream, Some(len)).await.map_err(failed)?.hash);
    match to.stat(target.as_str()).await.map_err(failed)? {
        Some(stat) if stat.len == len => {
            let stored = Stored { path: target, len, sha256, locked_until_ms: None };
            Ok(Copied { source, len, sha256, crc32c: None, stored })
        }
        _ => Err(inconsistent(format!("{path} was written without an error, but is missing or has the wrong size"))),
    }
}

/// Copies an object again whose copy in the archive is damaged. Fails with `Gone` if the source no longer has that
/// content.
pub(super) async fn repair(
    from: &Bucket,
    path: &str,
    to: &Bucket,
    seal_to: &Recipients,
    content: Option<&Content>,
) -> Result<Copied, CopyFault> {
    if let Some(content) = content
        && hash_of(from, path).await? != content.sha256
    {
        return Err(CopyFault::Gone);
    }
    one(from, path, to, seal_to, content.and_then(|content| content.version)).await
}

/// Copies one object. Overwrites a file that an interrupted run left under its name, since no record references it.
async fn one(
    from: &Bucket,
    path: &str,
    to: &Bucket,
    seal_to: &Recipients,
    version: Option<Version>,
) -> Result<Copied, CopyFault> {
    let source = SourcePath::new(path).map_err(invalid_name)?;
    if seal_to.is_empty() {
        let target = names::object_again(&source, version, Encoding::default());
        let target = target.map_err(invalid_name)?;
        let copied = to.copy_from(from, path, target.as_str(), CopyCheck::Hash).await;
        let copied = copied.map_err(|error| classified(from, path, error))?;
        let sha256 = copied.hash.map(Sha256).ok_or_else(|| inconsistent(format!("{path} has no checksum")))?;
        let stored = Stored { path: target, len: copied.len, sha256, locked_until_ms: None };
        return Ok(Copied { source, len: copied.len, sha256, crc32c: copied.crc32c, stored });
    }
    let reading = from.read_stream(path, ByteRange::ALL).await.map_err(|error| classified(from, path, error))?;
    let len = reading.len;
    let named = source.clone();
    let checksum = Arc::new(AtomicU32::new(0));
    let sum = checksum.clone();
    let add = move |chunk: &Bytes| sum.store(crc32c_append(sum.load(Relaxed), chunk), Relaxed);
    let bytes = reading.bytes.map_err(Error::from).inspect_ok(add);
    let packed = upload::stream(to, seal_to, |wrap| names::object_again(&named, version, wrap), bytes).await;
    let packed = packed.map_err(of_upload)?;
    if packed.plain.len != len {
        return Err(inconsistent(format!("{path} has {len} bytes, but {} were received", packed.plain.len)));
    }
    Ok(Copied { source, len, sha256: packed.plain.sha256, crc32c: Some(checksum.load(Relaxed)), stored: packed.stored })
}

/// Copies everything below a path. The content is known from a listing only, so an object in it never counts as
/// missing.
async fn folder(from: &Bucket, path: &str, to: &Bucket, seal_to: &Recipients) -> Result<Vec<Copied>, CopyFault> {
    let listed: Vec<String> = match from.list(path).map_ok(|entry| entry.key).try_collect().await {
        Ok(listed) => listed,
        Err(error) => return Err(classified(from, path, error)),
    };
    if listed.is_empty() {
        return Err(CopyFault::Gone);
    }
    let mut copied = Vec::new();
    for name in listed {
        copied.push(one(from, &name, to, seal_to, None).await?);
    }
    Ok(copied)
}

/// Classifies an error of a copy from the source. Only a "not found" of the *source* means that the object is gone.
fn classified(from: &Bucket, path: &str, error: storage::Error) -> CopyFault {
    if error.is_not_found() && error.is_of(from) && error.key() == path {
        return CopyFault::Gone;
    }
    of_upload(error.into())
}

/// Classifies an error that does not say whether the source has the object.
fn of_upload(error: Error) -> CopyFault {
    use storage::ErrorKind::{Damaged, Expired, Full, NotFound, Unavailable};
    match error.kind {
        ErrorKind::Storage(Unavailable | Damaged | NotFound | Expired | Full) => CopyFault::Transient(error),
        ErrorKind::Storage(kind) if !kind.is_encryption() => CopyFault::Permanent(error),
        _ => CopyFault::Transient(error),
    }
}

fn invalid_name(error: eyrie_archive::Error) -> CopyFault {
    CopyFault::Permanent(error.into())
}

/// The store responded without an error, but its responses don't fit together.
fn inconsistent(cause: String) -> CopyFault {
    CopyFault::Transient(Error::new(ErrorKind::Internal, cause))
}
