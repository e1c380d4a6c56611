//! The served bucket: the origin's objects below the overlay.

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::cache::Cache;
use crate::overlay::{Attributes, Object, OriginObject, Overlay};
use crate::streams::ByteStream;

/// Has the content of the read-only objects.
pub trait Origin: Send + Sync + 'static {
    /// Reads a complete object. The stream must end with an error unless length and content are correct.
    ///
    /// `exported` says that the object was passed to [`LayeredBucket::set_exported`], so there is a second copy.
    fn read<'a>(&'a self, key: &'a str, exported: bool) -> BoxFuture<'a, io::Result<ByteStream>>;
}

/// A bucket whose changes are local. Clones share it.
///
/// It can be *exported* while it changes: it records which version of each object was copied to another place.
#[derive(Clone)]
pub struct LayeredBucket {
    pub(crate) overlay: Arc<Overlay>,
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

    /// Opens a bucket with a cache of `cache_len` bytes. `objects` must be the same each time.
    ///
    /// # Errors
    /// Its files are missing, damaged or in use.
    pub fn open(
        dir: &Path,
        objects: impl Iterator<Item = OriginObject>,
        origin: Arc<dyn Origin>,
        cache_len: u64,
    ) -> io::Result<Self> {
        let overlay = Arc::new(Overlay::open(dir, objects)?);
        Ok(Self { overlay, cache: Cache::new(dir.join("cache"), cache_len, origin)? })
    }

    /// Writes an object to the overlay.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn put(&self, key: String, content: Bytes) -> io::Result<()> {
        let blob = self.overlay.write_blob(futures::stream::iter([Ok(content)])).await?;
        let object = Object::new(vec![blob.clone()], blob.etag(), Attributes::default());
        self.overlay.change(move |writer| writer.put(&key, object, None)).await?.map(drop)
    }

    /// Everything that is not exported yet.
    pub fn pending_exports(&self) -> Vec<PendingExport> {
        self.overlay.names.read().pending().collect()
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

    /// Makes the objects pending again for whose name and size `is_missing` holds.
    pub fn export_again(&self, is_missing: impl Fn(&str, u64) -> bool) {
        self.overlay.names.write().export_again(is_missing);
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
}

impl PendingExport {
    /// Whether this is an unchanged object of the origin.
    pub fn is_of_origin(&self) -> bool {
        self.version == 0
    }
}
