//! Reads the objects of an opened point in time from the archive, or from the new bucket of a promotion.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use eyrie_archive::content::{self, Check};
use eyrie_archive::limits::SMALL_OBJECT_LEN_MAX;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Result, blocks};
use eyrie_catalog::names::Encoding;
use eyrie_catalog::{Entry, StoredPath};
use eyrie_object_storage::bucket::{Bucket, ByteRange};
use eyrie_object_storage::crypto::{ChunkKey, ChunkLayout};
use eyrie_s3_endpoint::{ByteStream, Origin, OriginObject, Selection, Verification};
use eyrie_text::{advice, command};
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use super::served::ServedObjects;
use crate::limits::CHUNK_KEYS_KEPT;
use crate::whole;

type Content = BoxStream<'static, Result<Bytes>>;

pub(super) struct ArchivedObjects {
    pub(super) archive: HeldFiles,
    pub(super) served: ServedObjects,
    /// The time that all objects have, in milliseconds since the Unix epoch.
    modified_ms: u64,
    /// The new bucket of a promotion.
    pub(super) copies: OnceLock<Bucket>,
    /// The keys of the encrypted objects that were last read in blocks, the newest first.
    chunk_keys: Mutex<VecDeque<(StoredPath, Arc<ChunkKey>)>>,
}

impl ArchivedObjects {
    pub(super) fn new(archive: &HeldFiles, served: ServedObjects, modified_ms: u64) -> Self {
        Self { archive: archive.clone(), served, modified_ms, copies: OnceLock::new(), chunk_keys: Mutex::default() }
    }

    pub(super) async fn read_archived(&self, key: &str) -> Result<Content> {
        self.at_current_place(key, |archive, entry| async move {
            let content = archive.stream_unverified_object(&entry).await?;
            let is_small = blocks::of_entry(&entry).is_none() && entry.len <= SMALL_OBJECT_LEN_MAX;
            let content = verified(content, entry.stored.path.to_string(), entry);
            // damage that shows only at the end would come too late for another copy
            Ok(if is_small { futures::stream::iter([Ok(content::joined(content).await?)]).boxed() } else { content })
        })
        .await
    }

    /// Copies an object to a bucket, and verifies it.
    pub(super) async fn copy(&self, key: &str, to: &Bucket) -> Result<()> {
        self.at_current_place(key, |archive, entry| async move {
            whole::copy_object(&archive, &entry, to, key).await.map(drop)
        })
        .await
    }

    /// Calls `read` with the entry of an object, and again if the object has moved within the archive.
    async fn at_current_place<T, F>(&self, key: &str, read: impl Fn(HeldFiles, Entry) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let entry = self.served.get(key)?;
        let place = entry.stored.path.clone();
        let outcome = read(self.archive.clone(), entry.clone()).await;
        let (entry, outcome) = self.served.index.follow(entry, outcome, read).await;
        if outcome.is_ok() && entry.stored.path != place {
            self.served.replace(entry);
        }
        outcome.map_err(explained)
    }

    async fn read_copy(&self, bucket: &Bucket, key: &str) -> Result<Content> {
        let content = bucket.read_stream(key, ByteRange::ALL).await?.bytes.map_err(Error::from).boxed();
        Ok(verified(content, format!("{bucket}/{key}"), self.served.get(key)?))
    }

    async fn read_copied_block(&self, bucket: &Bucket, key: &str, block: &Range<u64>) -> Result<Bytes> {
        let bytes = bucket.read_part(key, block.clone()).await?;
        blocks::verify(&self.served.get(key)?, block, std::slice::from_ref(&bytes), &format!("{bucket}/{key}"))?;
        Ok(bytes)
    }

    async fn read_archived_block(&self, archive: HeldFiles, entry: Entry, block: &Range<u64>) -> Result<Bytes> {
        let path = &entry.stored.path;
        let bytes = if Encoding::of(path).age {
            let layout = ChunkLayout::of(entry.stored.len, entry.len);
            let layout = layout.ok_or_else(|| Error::damaged(path, "size mismatch"))?;
            let (key, stored) = futures::try_join!(
                self.chunk_key(&archive, &entry, layout),
                read_stored(&archive, &entry, layout.stored(block))
            )?;
            key.decrypt(block, stored.into())?
        } else {
            read_stored(&archive, &entry, block.clone()).await?
        };
        blocks::verify(&entry, block, std::slice::from_ref(&bytes), path.as_str())?;
        Ok(bytes)
    }

    async fn chunk_key(&self, archive: &HeldFiles, entry: &Entry, layout: ChunkLayout) -> Result<Arc<ChunkKey>> {
        let path = &entry.stored.path;
        let kept = || self.chunk_keys.lock().unwrap_or_else(PoisonError::into_inner);
        let known = kept().iter().find(|(of, _)| of == path).map(|(_, key)| key.clone());
        if let Some(key) = known {
            return Ok(key);
        }

        let header = read_stored(archive, entry, layout.header()).await?;
        let key = Arc::new(layout.unlock(header, &self.archive.identities).await?);
        let mut kept = kept();
        kept.truncate(CHUNK_KEYS_KEPT - 1);
        kept.push_front((path.clone(), key.clone()));
        Ok(key)
    }

    fn describe(&self, entry: Entry) -> OriginObject {
        let verification = match blocks::of_entry(&entry) {
            None => Verification::AtEnd,
            // a compressed file can't be entered in the middle
            Some(_) if Encoding::of(&entry.stored.path).zstd => Verification::InOrder,
            Some(blocks) => Verification::InBlocks(blocks.len),
        };
        // in the form of a multipart upload, which clients don't take for an MD5
        let etag = format!("{}-1", &entry.hash.to_string()[..32]);
        OriginObject { key: entry.source.into(), len: entry.len, etag, modified_ms: self.modified_ms, verification }
    }
}

impl Origin for ArchivedObjects {
    fn load<'a>(&'a self, names: Selection<'a>) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { self.served.load(names).await.map_err(io::Error::other) })
    }

    fn objects_from(&self, first: &str, max: usize) -> Vec<OriginObject> {
        self.served.entries_from(first, max).into_iter().map(|entry| self.describe(entry)).collect()
    }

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

    fn read_block<'a>(&'a self, key: &'a str, block: Range<u64>, exported: bool) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            let block = &block;
            let archived = self.at_current_place(key, |archive, entry| self.read_archived_block(archive, entry, block));
            let bytes = match self.copies.get().filter(|_| exported) {
                Some(bucket) => match self.read_copied_block(bucket, key, block).await {
                    Err(error) => archived.await.map_err(|_| error),
                    bytes => bytes,
                },
                None => archived.await,
            };
            bytes.map_err(io::Error::other)
        })
    }
}

/// Verifies the content of the file `name` as [`ArchivedObjects::describe`] promises.
fn verified(content: Content, name: String, entry: Entry) -> Content {
    match blocks::of_entry(&entry) {
        Some(_) => blocks::verified(content, entry, name),
        None => content::verified(content, name, Check::hash(&entry)),
    }
}

/// Reads a range of the stored bytes of an object, whether they are a file or a part of a pack.
async fn read_stored(archive: &HeldFiles, entry: &Entry, range: Range<u64>) -> Result<Bytes> {
    Ok(archive.open_range(entry, range).await?.into_bytes().await?)
}

fn explained(error: Error) -> Error {
    match error.kind {
        ErrorKind::Storage(eyrie_object_storage::ErrorKind::NotFound) => error.advise(advice!(
            "check the archive's address; `{}` shows whether retention has deleted this point in time",
            command!("list")
        )),
        _ => error,
    }
}
