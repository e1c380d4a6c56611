//! Reads the files of the row log.
//!
//! ```text
//! file = head (counts of rows, in clear) + parts (messages; each compressed and encrypted by itself)
//! ```
//! So files are merged without a private key, and the history reads only their heads.

mod cache;
pub(crate) mod format;
mod temporary;

use bytes::{Bytes, BytesMut};
use eyrie_catalog::names::Encoding;
use eyrie_catalog::record::{RowFile, Stored};
use eyrie_catalog::{Sha256, UnixMillis};
use eyrie_milvus_queues::Message;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Identities, open};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

pub use self::cache::{FetchedRows, RowCache};
use self::format::FRAME_LEN;
pub use self::format::{RowCount, decode_messages, encode_message};
pub use self::temporary::TemporaryRows;
use crate::content::{self, Check};
use crate::limits::{PACK_BLOCK_LEN, ROWS_PART_LEN_MAX, ROWS_PART_RESERVED_LEN_MAX};
pub use crate::point::{last_of, millis_of};
use crate::unguarded::download;
use crate::{Error, Result};

/// Messages that are stored together.
#[derive(Debug, Default)]
pub struct Part {
    /// The part's number in the row log.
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

pub(crate) fn verify_head(head: &[u8], file: &RowFile) -> Result<Vec<RowCount>> {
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
    pub(crate) async fn open(archive: &Bucket, identities: &'a Identities, file: &'a RowFile) -> Result<Self> {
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
    content::verified(bytes, file.path.to_string(), Check::of(file.hash))
}
