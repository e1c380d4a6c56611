//! The served bucket: the origin's objects below the overlay.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use crate::cache::Cache;
use crate::origin::Origin;
use crate::overlay::{Attributes, Blob, Object, Overlay};
use crate::streams::ByteStream;

/// A bucket whose changes are local. Clones share it.
///
/// It can be *exported* while it changes: it records which version of each object was copied to another place.
#[derive(Clone)]
pub struct LayeredBucket {
    pub(crate) overlay: Arc<Overlay>,
    pub(crate) origin: Arc<dyn Origin>,
    cache: Arc<Cache>,
}

/// An object or a deletion that is not exported yet.
#[derive(Debug)]
pub struct PendingExport {
    /// The name.
    pub key: String,
    /// The object; `None` if it is deleted.
    pub object: Option<Arc<Object>>,
    pub(crate) version: u64,
}

impl LayeredBucket {
    /// Creates the directory of a bucket without changes.
    ///
    /// # Errors
    /// The directory can't be written.
    pub fn create(dir: &Path) -> io::Result<()> {
        Overlay::create(dir)
    }

    /// Opens a bucket with a cache of `cache_len` bytes. The origin must have the same objects each time.
    ///
    /// # Errors
    /// Its files are missing, damaged or in use.
    pub fn open(dir: &Path, origin: Arc<dyn Origin>, cache_len: u64) -> io::Result<Self> {
        let overlay = Arc::new(Overlay::open(dir, origin.clone())?);
        Ok(Self { overlay, cache: Cache::new(dir.join("cache"), cache_len, origin.clone())?, origin })
    }

    /// Writes an object to the overlay.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn put(&self, key: String, content: Bytes) -> io::Result<()> {
        let blob = self.overlay.write_blob(futures::stream::iter([Ok(content)])).await?;
        self.put_blob(key, blob).await
    }

    /// Moves a file into the overlay as an object, without a copy. It must be on the bucket's file system.
    ///
    /// # Errors
    /// The disk failed. The file may be gone then.
    pub async fn move_in(&self, key: String, file: PathBuf) -> io::Result<()> {
        let blob = self.overlay.move_blob_in(file).await?;
        self.put_blob(key, blob).await
    }

    /// The changes that are not exported now, then the origin's objects that are not when the iteration reaches them.
    pub fn pending_exports(&self) -> impl Iterator<Item = PendingExport> {
        let changes: Vec<PendingExport> = self.overlay.names.read().pending_changes().collect();
        let mut last = String::new();
        changes.into_iter().chain(std::iter::from_fn(move || {
            let next = self.overlay.names.read().next_only_in_origin(&last)?;
            last.clone_from(&next.key);
            Some(next)
        }))
    }

    /// The number and the size of the origin's objects that are not exported; `None` before
    /// [`LayeredBucket::begin_export`].
    pub fn only_in_origin(&self) -> Option<(u64, u64)> {
        self.overlay.names.read().only_in_origin()
    }

    /// Whether an object of this name exists, or was deleted.
    pub fn has_had(&self, key: &str) -> bool {
        self.overlay.names.read().has_had(key)
    }

    /// Whether anything counts as exported.
    pub fn has_exports(&self) -> bool {
        self.overlay.names.read().has_exports()
    }

    /// Records durably that these are exported. Objects that changed meanwhile stay pending.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn set_exported(&self, done: Vec<PendingExport>) -> io::Result<()> {
        let versions: Vec<_> = done.into_iter().map(|one| (one.key, one.version)).collect();
        self.overlay.change(move |writer| writer.set_exported(&versions)).await?
    }

    /// Begins or continues the export. Exported objects for whose name and size `is_missing` holds are pending again.
    /// The origin must know all its objects.
    pub fn begin_export(&self, is_missing: impl Fn(&str, u64) -> bool) {
        self.overlay.names.write().begin_export(is_missing);
    }

    pub(crate) fn get(&self, key: &str) -> Option<Arc<Object>> {
        self.overlay.names.read().get(key)
    }

    /// Reads a range of an object, and begins to fetch those that follow it.
    pub(crate) async fn read(&self, key: &str, object: &Object, range: Range<u64>) -> io::Result<ByteStream> {
        if let Some(content) = object.written_content(range.clone()) {
            return Ok(content);
        }
        let is_complete = range == (0..object.len);
        let wanted = self.overlay.names.read().wanted(key, object);
        let content = self.cache.read(wanted, range).await?;
        if is_complete {
            let following = self.overlay.names.read().following(key);
            self.cache.read_ahead(following);
        }
        Ok(content)
    }

    async fn put_blob(&self, key: String, blob: Arc<Blob>) -> io::Result<()> {
        let object = Object::new(vec![blob.clone()], blob.etag(), Attributes::default());
        self.overlay.change(move |writer| writer.put(&key, object, None)).await?.map(drop)
    }
}

impl PendingExport {
    /// Whether this is an unchanged object of the origin.
    pub fn is_of_origin(&self) -> bool {
        self.version == 0
    }
}
