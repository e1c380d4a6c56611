//! What an archive tells without a point: which files and objects it has. None of it is data of the source.

use eyrie_catalog::keys::KeyState;
use eyrie_catalog::{Catalog, Index, Seq, StoredPath, UnixMillis, names};
use eyrie_object_storage::bucket::{Entry, Stat};
use futures::{Stream, StreamExt, TryStreamExt};

use super::Archive;
use crate::unguarded::index::{self, Lookup, rebuild};
use crate::unguarded::{catalog, key_rings};
use crate::{Error, Result};

impl Archive {
    /// How many requests a caller should make at once.
    pub fn parallel(&self) -> usize {
        self.bucket.parallel()
    }

    /// Like `parallel`, for small files.
    pub fn parallel_small_reads(&self) -> usize {
        self.bucket.parallel_small_reads()
    }

    /// The server of its bucket.
    pub fn server(&self) -> String {
        self.bucket.server()
    }

    /// Length and state of a file; `None` if it is missing.
    ///
    /// # Errors
    /// The bucket failed.
    pub async fn stat(&self, file: &StoredPath) -> Result<Option<Stat>> {
        Ok(self.bucket.stat(file.as_str()).await?)
    }

    /// Whether a record exists and can be decoded.
    ///
    /// # Errors
    /// The bucket failed.
    pub async fn has_record(&self, seq: Seq) -> Result<bool> {
        Ok(catalog::read_record(&self.bucket, seq).await?.is_some())
    }

    /// Lists the packs, and the files of single objects.
    pub fn list_object_files(&self) -> impl Stream<Item = Result<Entry>> + Unpin + use<> {
        self.bucket.list(names::PACKS).chain(self.bucket.list(names::OBJECTS)).map_err(Error::from)
    }

    /// Reads the object index.
    ///
    /// # Errors
    /// One of its files is missing or damaged, or the bucket failed.
    pub async fn read_index(&self, catalog: &Catalog) -> Result<Index> {
        index::read_index(&self.bucket, catalog).await
    }

    /// Reads the object index, and rebuilds in memory what is damaged.
    ///
    /// # Errors
    /// The bucket failed.
    pub async fn read_or_rebuild_index(&self, catalog: &Catalog) -> Result<rebuild::Reading> {
        rebuild::read(&self.bucket, catalog, None, &self.identities).await
    }

    /// The object index, of which each search reads only a part.
    pub fn open_lookup(&self, catalog: &Catalog) -> Lookup {
        index::open_lookup(&self.bucket, catalog)
    }

    /// Reads its recipients and key rings.
    ///
    /// # Errors
    /// The bucket failed.
    pub async fn read_key_state(&self, catalog: &Catalog) -> Result<KeyState> {
        key_rings::read_state(&self.bucket, catalog).await
    }
}

/// When a file was last written, if its bucket says so.
pub fn modified_at(stat: &Stat) -> Option<UnixMillis> {
    let since_epoch = stat.modified?.duration_since(std::time::UNIX_EPOCH).ok()?;
    Some(UnixMillis(since_epoch.as_millis().try_into().ok()?))
}
