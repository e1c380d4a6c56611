//! Verifies a content while it is read.

use bytes::{Bytes, BytesMut};
use eyrie_catalog::{Entry, FileHash, SourcePath};
use eyrie_milvus_formats::file_ends::{END_LEN, is_zeroed};
use eyrie_object_storage::bucket::{Hash, Hasher};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryStreamExt};

use crate::{Error, Result};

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
