//! The interface that each store implements: single attempts, without retries or policy.
//!
//! An [`ObjectStore`] reports whether a failure is transient ([`StoreError`]). [`crate::bucket::Bucket`] retries, checks and
//! limits.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use bytes::Bytes;
use eyrie_basics::UnixMillis;
use futures::StreamExt;
use futures::stream::BoxStream;

use crate::key::Key;
use crate::limits::PART_BYTES;
use crate::store_error::StoreError;
use crate::write_settings::ObjectLock;

/// Metadata of an object.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stat {
    /// Length in bytes.
    pub len: u64,
    /// The store's entity tag. Within one store, equal tags mean equal content.
    pub etag: Option<String>,
    /// Time of the last write by the store's clock.
    pub modified: Option<SystemTime>,
    /// Whether the object is in an archive tier, such as Glacier, and must be thawed before it can be read. A listing also
    /// says so of one that has been thawed.
    pub is_frozen: bool,
    /// Whether the entity tag is known to be no hash of the content, as with SSE-KMS. A listing does not tell.
    pub is_etag_opaque: bool,
}

/// An item of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listed {
    Object(Entry),
    /// Something that is not an object and is ignored: a link, a device or an unsupported name.
    Unsupported {
        /// The object's name, with unprintable parts replaced.
        name: String,
        /// Why it is not an object.
        why: String,
    },
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Name in the bucket, byte for byte.
    pub key: String,
    /// Metadata from the listing.
    pub stat: Stat,
}

impl Entry {
    /// Whether this is a folder marker: an empty object whose name ends in a slash, as some consoles create.
    pub fn is_folder_marker(&self) -> bool {
        self.stat.len == 0 && self.key.ends_with('/')
    }

    /// Whether a file manager has left this file, such as `.DS_Store`. Copies of a folder bring them into buckets, too.
    pub fn is_desktop_file(&self) -> bool {
        let name = self.key.rsplit('/').next().unwrap_or_default();
        // macOS stores the attributes of `name` in `._name` on file systems that have none.
        name.starts_with("._") || matches!(name, ".DS_Store" | ".directory" | "Thumbs.db" | "desktop.ini")
    }
}

/// A multipart upload that was neither completed nor aborted. Its parts use space, but appear in no listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnfinishedUpload {
    /// Name of the object that it would become.
    pub key: String,
    /// Total length of its parts in bytes.
    pub len: u64,
}

/// The byte range `start..end` of an object. Without `end`, it extends to the last byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ByteRange {
    /// Offset of the first byte.
    pub start: u64,
    /// Offset after the last byte.
    pub end: Option<u64>,
}

impl ByteRange {
    /// The complete object.
    pub const ALL: Self = Self { start: 0, end: None };

    /// Clamps the range to an object of `len` bytes.
    pub(crate) fn within(self, len: u64) -> std::ops::Range<u64> {
        let end = self.end.unwrap_or(len).min(len);
        self.start.min(end)..end
    }
}

impl From<std::ops::Range<u64>> for ByteRange {
    fn from(range: std::ops::Range<u64>) -> Self {
        Self { start: range.start, end: Some(range.end) }
    }
}

/// An open object: metadata of the complete object and the bytes of the requested range.
pub(crate) struct ObjectReader {
    pub(crate) stat: Stat,
    pub(crate) bytes: BoxStream<'static, Result<Bytes, StoreError>>,
}

/// Opens an existing object with an empty range.
pub(crate) async fn empty(body: &impl ObjectStore, key: &Key) -> Result<ObjectReader, StoreError> {
    let stat = body.stat(key).await?.ok_or_else(StoreError::missing)?;
    Ok(ObjectReader { stat, bytes: futures::stream::empty().boxed() })
}

/// An object in another store, as the source of a server-side copy.
pub(crate) struct CopySource<'a> {
    pub(crate) body: &'a dyn ObjectStore,
    pub(crate) key: &'a Key,
    pub(crate) stat: &'a Stat,
}

/// Identifies a store, to decide whether it can copy objects between two buckets itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StoreId {
    /// Equal to no other store.
    Unique,
    /// A bucket at an S3 endpoint, with the access key in use.
    S3 { endpoint: String, bucket: String, access_key: String },
    /// A bucket or container of another provider.
    Other { scheme: &'static str, endpoint: String, bucket: String },
}

/// A store. Names include the bucket's prefix.
#[async_trait]
pub(crate) trait ObjectStore: Send + Sync + 'static {
    /// Opens an object for reading. Fails with [`crate::bucket::ErrorKind::NotFound`] if it does not exist.
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError>;
    /// Returns an object's metadata, or `None` if it does not exist.
    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError>;
    /// Writes an object atomically and durably.
    async fn put(&self, key: &Key, bytes: Bytes) -> Result<(), StoreError>;
    /// Writes an object unless the name exists. Returns `false` if it does.
    async fn create(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError>;
    /// Starts an object that is uploaded in parts.
    async fn write(&self, key: &Key) -> Result<Box<dyn Parts>, StoreError>;
    /// Lists names that start with `prefix`, which can be any text, byte for byte and in the store's order.
    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError>;
    /// This store, asked to begin its listings after this name. Returns `None` if there is no way to ask for that.
    fn listing_after(&self, _name: &str) -> Option<Arc<dyn ObjectStore>> {
        None
    }
    /// Whether any name starts with `prefix`. Returns `None` if the store has no cheaper way than a listing.
    async fn has_any(&self, _prefix: &str) -> Result<Option<bool>, StoreError> {
        Ok(None)
    }
    /// Lists the folders directly under `prefix`, which is empty or ends in `/`. Returns `None` if the store can't do
    /// this.
    async fn folders(&self, _prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        Ok(None)
    }
    /// Lists the unfinished uploads of names that start with `prefix`, with retries. Returns `None` if the store can't
    /// do this.
    async fn unfinished_uploads(&self, _prefix: &str) -> Result<Option<Vec<UnfinishedUpload>>, StoreError> {
        Ok(None)
    }
    /// Deletes an object. Succeeds if it does not exist.
    async fn delete(&self, key: &Key) -> Result<(), StoreError>;
    /// Deletes objects with one request. Returns `false` if the store can't do this, or any of them may remain.
    async fn delete_batch(&self, _keys: &[Key]) -> Result<bool, StoreError> {
        Ok(false)
    }
    /// Locks an existing object for at least the days of `lock` from now.
    async fn extend_lock(&self, _key: &Key, _lock: ObjectLock) -> Result<(), StoreError> {
        Err(StoreError::config("Object Lock is supported only for S3"))
    }
    /// The end of an object's lock. `None` if it has none, or does not exist.
    async fn read_lock_end(&self, _key: &Key) -> Result<Option<UnixMillis>, StoreError> {
        Err(StoreError::config("Object Lock can be read only in the present state of an S3 bucket"))
    }
    /// Copies an object within the store. Returns `false` if the store can't copy from this source.
    async fn copy(&self, _from: CopySource<'_>, _key: &Key) -> Result<bool, StoreError> {
        Ok(false)
    }
    /// Creates the bucket itself.
    async fn create_bucket(&self) -> Result<(), StoreError> {
        Err(StoreError::config("this kind of storage has no buckets to create"))
    }
    /// Returns why the store can't hold this name, if known. A write may reveal further restrictions.
    fn cannot_hold(&self, _key: &Key) -> Option<&'static str> {
        None
    }
    /// Whether names are file paths, so that `a` and `a/b` can't both exist.
    fn is_tree(&self) -> bool {
        self.folder().is_some()
    }
    /// Smallest part size in bytes that is worth a separate call.
    fn part_len(&self) -> usize {
        PART_BYTES
    }
    /// Whether [`ObjectStore::create`] enforces its condition by design. Other stores must be tested.
    fn is_always_conditional(&self) -> bool {
        false
    }
    /// Identifies the store.
    fn store(&self) -> StoreId {
        StoreId::Unique
    }
    /// The local folder that has the objects, if there is one.
    fn folder(&self) -> Option<&Path> {
        None
    }
}

/// A multipart upload. The object becomes visible when [`Parts::finish`] succeeds.
#[async_trait]
pub(crate) trait Parts: Send {
    /// Uploads a part.
    async fn push(&mut self, part: Bytes) -> Result<(), StoreError>;
    /// Makes the object visible and durable.
    async fn finish(&mut self) -> Result<(), StoreError>;
    /// Deletes the uploaded parts.
    async fn abort(&mut self) -> Result<(), StoreError>;
}
