//! Uploads files to the archive: hashes them, compresses them if worthwhile, encrypts them if configured, and describes
//! the result.
//!
//! ```text
//! plain bytes ─▶ hash ─▶ zstd? ─▶ age? ─▶ bucket (hash and length of what is stored) ─▶ Packed
//! ```
//! Files are streamed. An uploaded file is not part of the archive until a record references it.

use std::io::Read;

use bytes::Bytes;
use eyrie_catalog::names::Encoding;
use eyrie_catalog::record::{Plain, Stored};
use eyrie_catalog::{FileHash, Sha256, StoredPath};
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, Hash, Written};
use eyrie_object_storage::crypto::{Compress, Recipients, seal};
use futures::Stream;

use crate::limits::PACK_BLOCK_LEN;
use crate::{Error, ErrorKind, Result};

/// A complete file in the bucket that no record references yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packed {
    /// The plain content.
    pub plain: Plain,
    /// The stored file.
    pub stored: Stored,
}

impl Packed {
    fn of_sha256((content, stored): (Written, Stored)) -> Self {
        Self { plain: Plain { len: content.len, sha256: Sha256(content.hash) }, stored }
    }
}

/// Uploads a stream, encrypted to `to`. `name` receives the encoding of the file.
///
/// # Errors
/// The stream, the bucket or the encryption failed; no file is visible under the name.
pub(crate) async fn stream(
    bucket: &Bucket,
    to: &Recipients,
    name: impl FnOnce(Encoding) -> Result<StoredPath, eyrie_catalog::Error>,
    plain: impl Stream<Item = Result<Bytes>> + Send + 'static,
) -> Result<Packed> {
    hashed(bucket, to, name, plain, None, Hash::Sha256).await.map(Packed::of_sha256)
}

/// Uploads a stream, with a choice of hash. Returns what was computed of the content, and the stored file, whose hash
/// is of the same kind. Without `plain_len`, the file must fit into the parts of the usual size.
///
/// # Errors
/// The content can't be read, encoded or stored.
pub async fn hashed(
    bucket: &Bucket,
    to: &Recipients,
    name: impl FnOnce(Encoding) -> Result<StoredPath, eyrie_catalog::Error>,
    plain: impl Stream<Item = Result<Bytes>> + Send + 'static,
    plain_len: Option<u64>,
    hash: Hash,
) -> Result<(Written, Stored)> {
    let sealed = seal(plain, to, Compress::IfItPays, Some(hash)).await?;
    let path = name(sealed.encoding)?;
    let content = sealed.content();
    let kind = hash.kind();
    let written = bucket.write_sealed(path.as_str(), sealed.bytes, plain_len.unwrap_or(0), kind.into()).await?;

    let unfinished =
        || storage::Error::new(storage::ErrorKind::Encryption, "encryption failed: the stream ended without its hash");
    let stored = Stored { path, len: written.len, hash: FileHash::new(kind, written.hash), locked_until_ms: None };
    Ok((content().ok_or_else(unfinished)?, stored))
}

/// Uploads bytes.
///
/// # Errors
/// The bucket or the encryption failed; no file is visible under the name.
pub async fn bytes(
    bucket: &Bucket,
    to: &Recipients,
    name: impl FnOnce(Encoding) -> Result<StoredPath, eyrie_catalog::Error>,
    plain: Bytes,
) -> Result<Packed> {
    stream(bucket, to, name, split_into_blocks(plain)).await
}

/// The bytes as a stream of blocks, without a copy.
pub(crate) fn split_into_blocks(plain: Bytes) -> impl Stream<Item = Result<Bytes>> + Send + 'static {
    let starts = (0..plain.len()).step_by(PACK_BLOCK_LEN);
    futures::stream::iter(starts.map(move |at| Ok(plain.slice(at..plain.len().min(at + PACK_BLOCK_LEN)))))
}

/// Uploads a local file from its current position. Calls `sent` with the number of bytes read so far.
///
/// # Errors
/// The bucket or the encryption failed; no file is visible under the name.
pub async fn file(
    bucket: &Bucket,
    to: &Recipients,
    name: impl FnOnce(Encoding) -> Result<StoredPath, eyrie_catalog::Error>,
    file: std::fs::File,
    sent: impl Fn(u64) + Send + 'static,
) -> Result<Packed> {
    let len = file.metadata().ok().map(|metadata| metadata.len());
    let blocks = futures::stream::try_unfold((file, 0u64, sent), |(mut file, so_far, sent)| async move {
        let read = tokio::task::spawn_blocking(move || {
            let mut block = Vec::with_capacity(PACK_BLOCK_LEN);
            (&mut file).take(PACK_BLOCK_LEN as u64).read_to_end(&mut block).map(|_| (file, block))
        });
        let (file, block) = read.await.expect("reading does not panic").map_err(|cause| {
            Error::new(ErrorKind::LocalFile, format!("{cause}. Nothing was recorded"))
                .context("cannot read the data to upload")
        })?;
        let so_far = so_far + block.len() as u64;
        sent(so_far);
        Ok::<_, Error>((!block.is_empty()).then(|| (Bytes::from(block), (file, so_far, sent))))
    });
    hashed(bucket, to, name, blocks, len, Hash::Sha256).await.map(Packed::of_sha256)
}
