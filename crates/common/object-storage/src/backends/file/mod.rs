//! A local folder as an object store.
//!
//! Paths are opened component by component below the root, without following symbolic links. So nothing outside the
//! root is accessed, even if folders are concurrently replaced by links. Writes go to a temporary file, which is synced
//! and renamed, followed by a sync of its folder. Create-if-absent renames without replacing.
//!
//! A folder supports fewer names than an object store ([`no_path`]): not both `a` and `a/b`, and on some file systems
//! not both `c` and `C`. Unsupported names are an error and never refer to another object.

mod direct;
mod safe_open;
mod spelling;
mod walk;

use std::fs::File;
use std::io::Write;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use rustix::fs::FileType;

use self::safe_open::{ParentDir, errno_fault};
use crate::bucket::BucketConfig;
use crate::key::{Key, no_path};
use crate::limits::BUFFER_BYTES;
use crate::object_store::{ByteRange, Listed, ObjectReader, ObjectStore, Parts, Stat};
use crate::store_error::StoreError;
use crate::{ErrorKind, buffer_pool};

/// A folder. It is created by the first write.
pub(crate) struct Folder {
    root: Arc<PathBuf>,
    bypass_cache: bool,
    inherits_readers: bool,
}

impl Folder {
    pub(crate) fn new(root: &Path, config: &BucketConfig) -> Self {
        let BucketConfig { bypass_page_cache: bypass_cache, inherits_readers, .. } = *config;
        Self { root: Arc::new(root.to_owned()), bypass_cache, inherits_readers }
    }

    /// Runs `work` on a thread that may block.
    async fn blocking<T: Send + 'static>(
        &self,
        key: &Key,
        work: impl FnOnce(&Path, &Key) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        if let Some(why) = no_path(key.as_str()) {
            return Err(StoreError::config(format!("a folder cannot store this name: {why}")));
        }
        let root = self.root.clone();
        let key = key.clone();
        blocking(move || work(&root, &key)).await
    }
}

/// Starts `work` at once, on a thread that may block.
fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> impl Future<Output = Result<T, StoreError>> {
    tokio::task::spawn_blocking(work)
        .map(|joined| joined.map_err(|error| StoreError::of_task("a file I/O task", &error))?)
}

#[async_trait]
impl ObjectStore for Folder {
    async fn read(&self, key: &Key, range: ByteRange) -> Result<ObjectReader, StoreError> {
        let bypass_cache = self.bypass_cache;
        self.blocking(key, move |root, key| {
            let (file, stat) = ParentDir::find(root, key)?.open()?;
            let span = range.within(stat.len);
            if bypass_cache && stat.len > BUFFER_BYTES as u64 {
                direct::bypass_cache(&file, stat.len);
            }
            // Opening also reads the first chunk, which is all there is for most objects.
            let first = read_piece(&file, span.clone())?;
            let rest = read_pieces(file, span.start + first.len() as u64..span.end);
            let first = futures::stream::iter((!first.is_empty()).then_some(Ok(first)));
            Ok(ObjectReader { stat, bytes: first.chain(rest).boxed() })
        })
        .await
    }

    async fn stat(&self, key: &Key) -> Result<Option<Stat>, StoreError> {
        self.blocking(key, |root, key| match ParentDir::find(root, key).and_then(|parent_dir| parent_dir.stat()) {
            Ok(stat) => Ok(Some(stat)),
            Err(fault) if fault.kind == ErrorKind::NotFound => Ok(None),
            Err(fault) => Err(fault),
        })
        .await
    }

    async fn put(&self, key: &Key, bytes: Bytes) -> Result<(), StoreError> {
        let inherits_readers = self.inherits_readers;
        self.blocking(key, move |root, key| {
            let mut temporary = ParentDir::make(root, key, inherits_readers)?.temporary()?;
            temporary.write(&bytes)?;
            temporary.replace()
        })
        .await
    }

    async fn create(&self, key: &Key, bytes: Bytes) -> Result<bool, StoreError> {
        let inherits_readers = self.inherits_readers;
        self.blocking(key, move |root, key| {
            let parent_dir = ParentDir::make(root, key, inherits_readers)?;
            if parent_dir.is_taken()? {
                return Ok(false);
            }
            let mut temporary = parent_dir.temporary()?;
            temporary.write(&bytes)?;
            temporary.take_free_name()
        })
        .await
    }

    async fn write(&self, key: &Key) -> Result<Box<dyn Parts>, StoreError> {
        let inherits_readers = self.inherits_readers;
        self.blocking(key, move |root, key| {
            let temporary = ParentDir::make(root, key, inherits_readers)?.temporary()?;
            Ok(Box::new(FileParts { temporary: Some(temporary) }) as Box<dyn Parts>)
        })
        .await
    }

    async fn list(&self, prefix: &str) -> Result<BoxStream<'static, Result<Listed, StoreError>>, StoreError> {
        walk::list(self.root.clone(), prefix.to_owned()).await
    }

    async fn delete(&self, key: &Key) -> Result<(), StoreError> {
        self.blocking(key, |root, key| match ParentDir::find(root, key) {
            Ok(parent_dir) => parent_dir.remove(root, key),
            Err(fault) if fault.kind == ErrorKind::NotFound => Ok(()),
            Err(fault) => Err(fault),
        })
        .await
    }

    fn is_always_conditional(&self) -> bool {
        true
    }

    fn cannot_hold(&self, key: &Key) -> Option<&'static str> {
        no_path(key.as_str())
    }

    fn part_len(&self) -> usize {
        BUFFER_BYTES
    }

    fn folder(&self) -> Option<&Path> {
        Some(self.root.as_path())
    }
}

/// The chunks of a span, or fewer at the end of the file. Each is read while the caller works on the one before.
fn read_pieces(file: File, span: Range<u64>) -> impl Stream<Item = Result<Bytes, StoreError>> {
    let begin = |file: File, span: Range<u64>| {
        let has_more = !span.is_empty();
        has_more.then(|| blocking(move || Ok((read_piece(&file, span.clone())?, file, span))))
    };
    futures::stream::try_unfold(begin(file, span), move |reading| async move {
        let Some(reading) = reading else { return Ok(None) };
        let (piece, file, span) = reading.await?;
        let rest = span.start + piece.len() as u64..span.end;
        Ok((!piece.is_empty()).then(|| (piece, begin(file, rest))))
    })
}

/// Reads the next chunk, at most [`BUFFER_BYTES`]. Empty at the end of the file.
fn read_piece(file: &File, span: Range<u64>) -> Result<Bytes, StoreError> {
    let len = (span.end - span.start).min(BUFFER_BYTES as u64) as usize;
    buffer_pool::read(len, |into, done| direct::read_at(file, into, span.start + done as u64))
        .map_err(|error| io_fault(&error))
}

/// Converts file metadata. Returns `None` for anything but a regular file.
fn stat_of(stat: &rustix::fs::Stat) -> Option<Stat> {
    if FileType::from_raw_mode(stat.st_mode) != FileType::RegularFile {
        return None;
    }
    let modified = u64::try_from(stat.st_mtime)
        .ok()
        .map(|secs| SystemTime::UNIX_EPOCH + Duration::new(secs, u32::try_from(stat.st_mtime_nsec).unwrap_or(0)));
    let len = u64::try_from(stat.st_size).unwrap_or(0);
    let etag = format!("\"{:x}-{:x}.{:x}-{len:x}\"", stat.st_ino, stat.st_mtime, stat.st_mtime_nsec);
    Some(Stat { len, etag: Some(etag), modified, ..Stat::default() })
}

fn io_fault(error: &std::io::Error) -> StoreError {
    match rustix::io::Errno::from_io_error(error) {
        Some(errno) => errno_fault(errno),
        None => StoreError::permanent(ErrorKind::Unavailable, error.to_string()),
    }
}

/// A multipart upload: a temporary file that is removed on drop unless it was renamed.
struct FileParts {
    temporary: Option<safe_open::Temporary>,
}

impl FileParts {
    fn over() -> StoreError {
        StoreError::permanent(ErrorKind::Unavailable, "an earlier part of this write failed")
    }
}

#[async_trait]
impl Parts for FileParts {
    async fn push(&mut self, part: Bytes) -> Result<(), StoreError> {
        let mut temporary = self.temporary.take().ok_or_else(Self::over)?;
        self.temporary = Some(blocking(move || temporary.write(&part).map(|()| temporary)).await?);
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), StoreError> {
        let temporary = self.temporary.take().ok_or_else(Self::over)?;
        blocking(move || temporary.replace()).await
    }

    async fn abort(&mut self) -> Result<(), StoreError> {
        let temporary = self.temporary.take();
        blocking(move || {
            drop(temporary);
            Ok(())
        })
        .await
    }
}

impl safe_open::Temporary {
    /// Appends bytes.
    fn write(&mut self, bytes: &[u8]) -> Result<(), StoreError> {
        self.file.write_all(bytes).map_err(|error| io_fault(&error))
    }
}

#[cfg(test)]
mod tests;
