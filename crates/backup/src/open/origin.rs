//! Reads the objects of an opened point in time from the archive.

use std::io;
use std::sync::OnceLock;

use bytes::Bytes;
use eyrie_archive::{Entry, UnixMillis};
use eyrie_object_storage::bucket::{Bucket, ByteRange};
use eyrie_s3_endpoint::{ByteStream, Origin, OriginObject};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use crate::repository::archive_reader::ArchiveReader;
use crate::repository::download;
use crate::repository::download::Check;
use crate::{Error, ErrorKind, Result, restore};

/// The archived objects.
pub(super) struct ArchivedObjects {
    archive: ArchiveReader,
    /// Ordered by `source`, the name by which each is served.
    entries: Vec<Entry>,
    /// The new bucket of a promotion.
    pub(super) copies: OnceLock<Bucket>,
}

impl ArchivedObjects {
    pub(super) fn new(archive: &ArchiveReader, entries: Vec<Entry>) -> Self {
        Self { archive: archive.clone(), entries, copies: OnceLock::new() }
    }

    pub(super) fn all(&self, at_ms: UnixMillis) -> impl Iterator<Item = OriginObject> {
        self.entries.iter().map(move |entry| OriginObject {
            key: entry.source.to_string(),
            len: entry.len,
            // in the form of a multipart upload, which clients don't take for an MD5
            etag: format!("{}-1", &entry.sha256.to_string()[..32]),
            modified_ms: at_ms.since(UnixMillis(0)),
        })
    }

    pub(super) async fn read_archived(&self, key: &str) -> Result<BoxStream<'static, Result<Bytes>>> {
        let entry = self.entry(key)?;
        let file = download::open_object(&self.archive.bucket, entry).await.map_err(explained)?;
        let content = download::decoded(file, entry, &self.archive.identities).await?;
        Ok(download::verified(content, entry.stored.path.to_string(), Check::quickest(entry)))
    }

    /// Copies an object to a bucket, and verifies it.
    pub(super) async fn copy(&self, key: &str, to: &Bucket) -> Result<()> {
        restore::copy_object(&self.archive.bucket, &self.archive.identities, self.entry(key)?, to, key).await
    }

    async fn read_copy(&self, bucket: &Bucket, key: &str) -> Result<BoxStream<'static, Result<Bytes>>> {
        let content = bucket.read_stream(key, ByteRange::ALL).await?.bytes.map_err(Error::from).boxed();
        Ok(download::verified(content, format!("{bucket}/{key}"), Check::quickest(self.entry(key)?)))
    }

    fn entry(&self, key: &str) -> Result<&Entry> {
        let found = self.entries.binary_search_by(|entry| entry.source.as_str().cmp(key));
        found.map(|at| &self.entries[at]).map_err(|_| Error::new(ErrorKind::Internal, format!("{key} is not archived")))
    }
}

impl Origin for ArchivedObjects {
    fn read<'a>(&'a self, key: &'a str, exported: bool) -> BoxFuture<'a, io::Result<ByteStream>> {
        Box::pin(async move {
            let content = match self.copies.get().filter(|_| exported) {
                Some(bucket) => match self.read_copy(bucket, key).await {
                    Err(error) => self.read_archived(key).await.map_err(|_| error),
                    content => content,
                },
                None => self.read_archived(key).await,
            };
            Ok(content.map_err(io::Error::other)?.map_err(io::Error::other).boxed())
        })
    }
}

fn explained(error: Error) -> Error {
    match error.kind {
        ErrorKind::Storage(eyrie_object_storage::ErrorKind::NotFound) => error.advise(
            "check the archive's address; `eyrie backup list` shows whether retention has deleted this point in time",
        ),
        _ => error,
    }
}
