//! Downloads files of the row log once, and many at a time, although a command reads them several times.
//!
//! They wait in one temporary file without a name, as they are stored: those of an encrypted archive stay encrypted.
//! Only intact files are kept. A reader gets any other from the archive, and so finds out itself what is wrong with it.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use eyrie_catalog::StoredPath;
use eyrie_catalog::record::{RowFile, Stored};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};

use super::{PartReader, request, verify};
use crate::leases::Read;
use crate::limits::{
    PACK_BLOCK_LEN, ROWS_CACHE_LEN_MAX, ROWS_CACHE_SPACE_DIVISOR, ROWS_LARGE_FETCHES_PER_CALL, ROWS_SMALL_FILE_LEN_MAX,
};
use crate::scratch::{create_temporary, temporary_fault};
use crate::{ErrorKind, HeldFiles, Result, damage, prefetch};

/// The files that a command has downloaded. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct RowCache(Arc<Mutex<CacheState>>);

/// Opens the files of one [`HeldFiles::fetch_rows`]. They stay readable as long as it exists.
#[derive(Debug)]
pub struct FetchedRows {
    /// The archive, with the small files in memory that found no room in the temporary folder.
    bucket: Bucket,
    cached: BTreeMap<StoredPath, Extent>,
    /// Keeps the point held for the files that are still to be read from the archive.
    pub(crate) held: Option<HeldFiles>,
}

#[derive(Debug, Default)]
struct CacheState {
    spool: Option<Arc<Spool>>,
    /// The bytes of the spool that are given out.
    used_len: u64,
    /// By the address that each was read from, since a replica's copy must not hide the damage of the archive's own.
    files: BTreeMap<String, Extent>,
}

/// The temporary file.
#[derive(Debug)]
struct Spool {
    file: File,
    folder: PathBuf,
}

/// The place of one file in the spool.
#[derive(Debug, Clone)]
struct Extent {
    spool: Arc<Spool>,
    offset: u64,
    len: u64,
}

impl RowCache {
    /// Downloads those of these files that it does not have yet into `folder`, as far as there is room. A failure
    /// is left to the reader of the file.
    pub(crate) async fn fetch(&self, archive: &Bucket, folder: &Path, files: Vec<Stored>) -> FetchedRows {
        self.fetch_within(archive, folder, files, ROWS_CACHE_LEN_MAX).await
    }

    /// Forgets all files. Their space is free once no [`FetchedRows`] has them.
    pub fn clear(&self) {
        *self.lock() = CacheState::default();
    }

    async fn fetch_within(&self, archive: &Bucket, folder: &Path, files: Vec<Stored>, len_max: u64) -> FetchedRows {
        let places = self.lock().reserve(archive, folder, &files, len_max);
        let is_bucket_usable = match self.download_all(archive, places).await {
            Ok(()) => true,
            Err(error) if error.kind == ErrorKind::LocalFile => {
                self.clear();
                true
            }
            Err(_) => false,
        };

        let (cached, others) = self.lock().find(archive, files);
        let bucket = if is_bucket_usable { prefetch::prefetch(archive, others).await } else { archive.clone() };
        FetchedRows { bucket, cached, held: None }
    }

    /// Stops at the first failure that is not that of a single file.
    async fn download_all(&self, archive: &Bucket, places: Vec<(Stored, Extent)>) -> Result<()> {
        let mut small = Vec::new();
        let mut large = Vec::new();
        for (file, extent) in places {
            let group = if file.len <= ROWS_SMALL_FILE_LEN_MAX { &mut small } else { &mut large };
            group.push(self.download(archive, file, extent));
        }

        let small_at_once = archive.parallel_small_reads();
        let large_at_once = (archive.parallel() * ROWS_LARGE_FETCHES_PER_CALL).min(small_at_once);
        let small = futures::stream::iter(small).buffer_unordered(small_at_once);
        let large = futures::stream::iter(large).buffer_unordered(large_at_once);
        futures::stream::select(small, large).try_collect().await
    }

    async fn download(&self, archive: &Bucket, file: Stored, extent: Extent) -> Result<()> {
        match extent.fill(archive, &file).await {
            Ok(()) => {
                self.lock().files.insert(key_of(archive, &file), extent);
                Ok(())
            }
            Err(error) if damage::is_unusable(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn lock(&self) -> MutexGuard<'_, CacheState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl FetchedRows {
    /// Opens a file. One that was not downloaded is read from the archive.
    ///
    /// # Errors
    /// The file can't be opened.
    pub async fn open<'f>(&self, identities: &'f Identities, file: &'f RowFile) -> Result<PartReader<'f>> {
        if let Some(extent) = self.cached.get(&file.stored.path) {
            return PartReader::over(extent.clone().into_stream(), identities, file).await;
        }
        if let Some(held) = &self.held {
            held.bucket_for(Read::File(&file.stored.path)).await;
        }
        PartReader::open(&self.bucket, identities, file).await
    }
}

impl CacheState {
    /// Gives places to the files that it lacks. The smallest come first, since they save the most requests.
    fn reserve(&mut self, archive: &Bucket, folder: &Path, files: &[Stored], len_max: u64) -> Vec<(Stored, Extent)> {
        let mut missing: Vec<&Stored> =
            files.iter().filter(|file| !self.files.contains_key(&key_of(archive, file))).collect();
        missing.sort_by_key(|file| file.len);
        if self.spool.is_none() && !missing.is_empty() {
            self.spool = create_temporary(folder).ok().map(|file| Arc::new(Spool { file, folder: folder.to_owned() }));
        }
        let Some(spool) = self.spool.clone() else { return Vec::new() };

        let share = spool.measure_free_space().saturating_add(self.used_len) / ROWS_CACHE_SPACE_DIVISOR;
        let mut places = Vec::new();
        for file in missing {
            if self.used_len.saturating_add(file.len) > share.min(len_max) {
                break;
            }
            places.push((file.clone(), Extent { spool: spool.clone(), offset: self.used_len, len: file.len }));
            self.used_len += file.len;
        }
        places
    }

    /// The files that it has, and the others.
    fn find(&self, archive: &Bucket, files: Vec<Stored>) -> (BTreeMap<StoredPath, Extent>, Vec<Stored>) {
        let mut cached = BTreeMap::new();
        let mut others = Vec::new();
        for file in files {
            if let Some(extent) = self.files.get(&key_of(archive, &file)) {
                cached.insert(file.path, extent.clone());
            } else {
                others.push(file);
            }
        }
        (cached, others)
    }
}

impl Spool {
    /// Unlimited if the file system does not tell.
    fn measure_free_space(&self) -> u64 {
        let disk = rustix::fs::fstatvfs(&self.file).ok().filter(|disk| disk.f_blocks > 0);
        disk.map_or(u64::MAX, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }
}

impl Extent {
    /// Downloads a file into it, and verifies that.
    async fn fill(&self, archive: &Bucket, file: &Stored) -> Result<()> {
        let mut bytes = verify(request(archive, file).await?, file);
        let mut offset = self.offset;
        while let Some(chunk) = bytes.try_next().await? {
            let written = self.spool.file.write_all_at(&chunk, offset);
            written.map_err(|cause| temporary_fault(&self.spool.folder, &cause))?;
            offset += chunk.len() as u64;
        }
        Ok(())
    }

    fn into_stream(self) -> BoxStream<'static, Result<Bytes>> {
        let Self { spool, offset, len } = self;
        let read = move |start: u64| -> Result<Bytes> {
            let mut block = vec![0; (len - start).min(PACK_BLOCK_LEN as u64) as usize];
            let filled = spool.file.read_exact_at(&mut block, offset + start);
            filled.map_err(|cause| temporary_fault(&spool.folder, &cause))?;
            Ok(Bytes::from(block))
        };
        futures::stream::iter((0..len).step_by(PACK_BLOCK_LEN).map(read)).boxed()
    }
}

fn key_of(archive: &Bucket, file: &Stored) -> String {
    let path = file.path.as_str();
    let (bucket, name) = archive.find_substitute(path).unwrap_or((archive, path));
    format!("{} {bucket}/{name}", bucket.server())
}

#[cfg(test)]
mod tests;
