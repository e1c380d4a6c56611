//! Writes, merges and reads the files of the row log.
//!
//! ```text
//! file = head (counts of rows, in clear) + parts (messages; each compressed and encrypted by itself)
//! ```
//! So files are merged without a private key, and the history reads only their heads.

mod cache;
mod format;
mod temporary;

use bytes::{Bytes, BytesMut};
use eyrie_catalog::names::Encoding;
use eyrie_catalog::record::{Plain, RowFile, Stored};
use eyrie_catalog::{Sha256, StoredPath, TimelineId, UnixMillis, names};
use eyrie_milvus_queues::Message;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Compress, Identities, Recipients, open, seal};
use eyrie_object_storage::ids;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};

pub use self::cache::{FetchedRows, RowCache};
use self::format::FRAME_LEN;
pub(crate) use self::format::decode_messages;
pub use self::format::{RowCount, encode_message};
pub use self::temporary::TemporaryRows;
use crate::archive::download::{self, Check};
use crate::archive::upload::split_into_blocks;
use crate::limits::{PACK_BLOCK_LEN, ROWS_PART_LEN_MAX, ROWS_PART_RESERVED_LEN_MAX, TAIL_FETCHES};
pub use crate::point::{last_of, millis_of};
use crate::{Error, ErrorKind, Result};

/// Messages that are stored together.
#[derive(Debug, Default)]
pub struct Part {
    /// Its number in the row log.
    pub number: u64,
    /// As in [`RowFile`].
    pub oldest_ms: UnixMillis,
    /// As in [`RowFile`].
    pub before_ms: UnixMillis,
    /// As in [`RowFile`].
    pub newest_ms: UnixMillis,
    /// The rows of its messages, by collection and time.
    pub counts: Vec<RowCount>,
    /// The encoded messages.
    pub content: Vec<u8>,
}

/// Reads the parts of one file, with one in memory at a time.
pub struct PartReader<'a> {
    file: &'a RowFile,
    identities: &'a Identities,
    stored: BoxStream<'static, Result<Bytes>>,
    buffer: BytesMut,
}

/// Stores a part as a file of its own.
///
/// # Errors
/// The part can't be encoded or stored.
pub async fn write(archive: &Bucket, to: &Recipients, timeline: TimelineId, part: Part) -> Result<RowFile> {
    let Part { number, oldest_ms, before_ms, newest_ms, counts, content } = part;
    let sealed = seal(split_into_blocks(content.into()), to, Compress::IfItPays, None).await?;
    let (encoding, blocks) = (sealed.encoding, sealed.bytes.try_collect::<Vec<Bytes>>().await?);

    let frame = Bytes::from(format::encode_frame(encoding, blocks.iter().map(Bytes::len).sum()));
    let parts = futures::stream::iter(std::iter::once(frame).chain(blocks).map(Ok));
    let path = names::rows(timeline, number, number, &ids::random_hex(4))?;
    let (head, stored) = upload(archive, path, &counts, parts).await?;
    Ok(RowFile {
        first: number,
        last: number,
        oldest_ms,
        before_ms,
        newest_ms,
        is_encrypted: encoding.age,
        head,
        stored,
    })
}

/// Stores consecutive files of one part each as one file. Each is verified before it is copied.
///
/// # Errors
/// A file is missing or damaged, or the bucket failed.
pub async fn merge(archive: Bucket, timeline: TimelineId, files: Vec<RowFile>) -> Result<RowFile> {
    let (Some(first), Some(last)) = (files.first().cloned(), files.last().cloned()) else {
        return Err(Error::new(ErrorKind::Internal, "no files to merge"));
    };
    let oldest_ms = files.iter().map(|file| file.oldest_ms).min().unwrap_or(first.oldest_ms);
    let heads: Vec<_> = files.iter().map(|file| read_counts(&archive, file)).collect();
    let counts: Vec<RowCount> = futures::stream::iter(heads).buffered(TAIL_FETCHES).try_concat().await?;

    let from = archive.clone();
    let parts = futures::stream::iter(files).then(move |file| {
        let from = from.clone();
        async move {
            let bytes = download::bytes(&from, &file.stored).await?;
            Ok(bytes.slice(bytes.len().min(file.head.len as usize)..))
        }
    });
    let path = names::rows(timeline, first.first, last.last, &ids::random_hex(4))?;
    let (head, stored) = upload(&archive, path, &counts, parts).await?;
    Ok(RowFile { last: last.last, oldest_ms, newest_ms: last.newest_ms, head, stored, ..first })
}

/// Reads and verifies the head of a file.
///
/// # Errors
/// The file is missing or damaged, or the bucket failed.
pub async fn read_counts(archive: &Bucket, file: &RowFile) -> Result<Vec<RowCount>> {
    verify_head(&archive.read_part(file.stored.path.as_str(), 0..file.head.len).await?, file)
}

fn verify_head(head: &[u8], file: &RowFile) -> Result<Vec<RowCount>> {
    let path = &file.stored.path;
    if Sha256::of(head) != file.head.sha256 {
        return Err(Error::damaged(path, "checksum mismatch"));
    }
    format::decode_head(head).map_err(|error| error.context(path))
}

impl<'a> PartReader<'a> {
    /// Opens a file of the archive.
    ///
    /// # Errors
    /// The file can't be opened.
    pub(super) async fn open(archive: &Bucket, identities: &'a Identities, file: &'a RowFile) -> Result<Self> {
        Self::over(request(archive, &file.stored).await?, identities, file).await
    }

    /// Reads the file from its stored bytes.
    async fn over(
        bytes: BoxStream<'static, Result<Bytes>>,
        identities: &'a Identities,
        file: &'a RowFile,
    ) -> Result<Self> {
        let stored = verify(bytes, &file.stored);
        let mut reader = Self { file, identities, stored, buffer: BytesMut::new() };
        verify_head(&reader.take(file.head.len).await?, file)?;
        Ok(reader)
    }

    /// The messages of the next part, each with its physical channel. They are verified only once this returns `None`.
    ///
    /// # Errors
    /// The file is damaged, no private key matches, or the bucket failed.
    pub async fn next(&mut self) -> Result<Option<Vec<(String, Message)>>> {
        if !self.fill(1).await? {
            return Ok(None);
        }
        let path = &self.file.stored.path;
        let (encoding, len) = format::decode_frame(&self.take(FRAME_LEN as u64).await?);
        if len > self.file.stored.len || encoding.age != self.file.is_encrypted {
            return Err(Error::damaged(path, "a part has an invalid frame"));
        }

        // Buffers that grow step by step would take several times the size of the part.
        let expected_len = len.min(ROWS_PART_RESERVED_LEN_MAX) as usize;
        if self.buffer.len() < expected_len {
            self.buffer.reserve(expected_len + PACK_BLOCK_LEN - self.buffer.len());
        }

        let stored = self.take(len).await?;
        match decode_part(stored, encoding, self.identities, expected_len).await {
            Ok(content) => {
                decode_messages(content).map(Some).ok_or_else(|| Error::damaged(path, "a message is truncated"))
            }
            Err(error) => {
                // damage to the header of the encryption looks like a wrong key
                while self.stored.try_next().await?.is_some() {}
                Err(error.context(path))
            }
        }
    }

    async fn take(&mut self, len: u64) -> Result<Bytes> {
        let len = usize::try_from(len).unwrap_or(usize::MAX);
        if !self.fill(len).await? {
            return Err(Error::damaged(&self.file.stored.path, "it ends within a part"));
        }
        Ok(self.buffer.split_to(len).freeze())
    }

    /// Returns `false` if the file ends before the buffer has `len` bytes.
    async fn fill(&mut self, len: usize) -> Result<bool> {
        while self.buffer.len() < len {
            let Some(chunk) = self.stored.try_next().await? else { return Ok(false) };
            self.buffer.extend_from_slice(&chunk);
        }
        Ok(true)
    }
}

/// Decrypts and decompresses a part into a buffer that begins with room for `expected_len` bytes.
async fn decode_part(stored: Bytes, encoding: Encoding, identities: &Identities, expected_len: usize) -> Result<Bytes> {
    let stored = futures::stream::iter([Ok::<_, Error>(stored)]);
    let mut blocks = open(stored, encoding, identities, ROWS_PART_LEN_MAX).await?;

    // vectors of floats compress by about a tenth
    let mut content = BytesMut::with_capacity(expected_len + expected_len / 4);
    while let Some(block) = blocks.try_next().await? {
        content.extend_from_slice(&block);
    }
    Ok(content.freeze())
}

/// The stored bytes of a file. Only their length is checked.
async fn request(archive: &Bucket, file: &Stored) -> Result<BoxStream<'static, Result<Bytes>>> {
    Ok(download::open_stored(archive, file).await?.bytes.map_err(Error::from).boxed())
}

/// Ends these bytes with an error if they are not those of the file.
fn verify(bytes: BoxStream<'static, Result<Bytes>>, file: &Stored) -> BoxStream<'static, Result<Bytes>> {
    download::verified(bytes, file.path.to_string(), Check::of(file.hash))
}

async fn upload(
    archive: &Bucket,
    path: StoredPath,
    counts: &[RowCount],
    parts: impl Stream<Item = Result<Bytes>> + Send,
) -> Result<(Plain, Stored)> {
    let head = Bytes::from(format::encode_head(counts));
    let described = Plain { len: head.len() as u64, sha256: Sha256::of(&head) };
    let content = futures::stream::iter([Ok(head)]).chain(parts).boxed();
    let written = archive.write_stream(path.as_str(), content, None).await?;
    Ok((described, Stored { path, len: written.len, hash: Sha256(written.hash).into(), locked_until_ms: None }))
}
