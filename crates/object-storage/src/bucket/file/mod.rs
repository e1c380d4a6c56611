//! A local folder as an object store.
//!
//! Paths are opened component by component below the root, without following symbolic links. So nothing outside the
//! root is accessed, even if folders are concurrently replaced by links. Writes go to a temporary file, which is synced
//! and renamed, followed by a sync of its folder. Create-if-absent renames without replacing.
//!
//! A folder supports fewer names than an object store ([`no_path`]): not both `a` and `a/b`, and on some file systems
//! not both `c` and `C`. Unsupported names are an error and never refer to another object.

mod pool;
mod safe_open;
mod spelling;
mod walk;

use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use rustix::fs::FileType;

use self::pool::Pool;
use self::safe_open::{ParentDir, errno_fault};
use super::error::StoreError;
use super::key::{Key, no_path};
use super::object_store::{ByteRange, Conditional, CopySource, Listed, ObjectReader, ObjectStore, Parts, Stat};
use crate::ErrorKind;
use crate::limits::FILE_READ_BYTES;

type Answer<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// A folder. It is created by the first write.
pub(crate) struct Folder {
    root: Arc<PathBuf>,
    pool: Pool,
}

impl Folder {
    pub(crate) fn new(root: &Path) -> Self {
        Self { root: Arc::new(root.to_owned()), pool: Pool::default() }
    }

    /// Runs `work` on a thread that may block.
    fn blocking<'a, T: Send + 'static>(
        &'a self,
        key: &Key,
        work: impl FnOnce(&Path, &Key) -> Result<T, StoreError> + Send + 'static,
    ) -> Answer<'a, T> {
        if let Some(why) = no_path(key.as_str()) {
            return std::future::ready(Err(StoreError::permanent(
                ErrorKind::Config,
                format!("a folder cannot store this name: {why}"),
            )))
            .boxed();
        }
        let (root, key) = (self.root.clone(), key.clone());
        blocking(move || work(&root, &key)).boxed()
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    match tokio::task::spawn_blocking(work).await {
        Ok(answer) => answer,
        Err(error) => Err(StoreError::permanent(
            ErrorKind::Unavailable,
            format!("internal error: a file I/O task failed: {error}"),
        )),
    }
}

impl ObjectStore for Folder {
    fn read<'a>(&'a self, key: &'a Key, range: ByteRange) -> Answer<'a, ObjectReader> {
        let pool = self.pool.clone();
        self.blocking(key, move |root, key| {
            let (file, stat) = ParentDir::find(root, key)?.open()?;
            let span = range.within(stat.len);
            // Opening also reads the first chunk, which is all there is for most objects.
            let first = read_piece(&pool, &file, span.clone())?;
            let next = span.start + first.len() as u64..span.end;
            let rest = futures::stream::try_unfold((pool, file, next), |(pool, file, span)| async move {
                if span.is_empty() {
                    return Ok(None);
                }
                blocking(move || {
                    let piece = read_piece(&pool, &file, span.clone())?;
                    let next = span.start + piece.len() as u64..span.end;
                    Ok((!piece.is_empty()).then_some((piece, (pool, file, next))))
                })
                .await
            });
            let first = futures::stream::iter((!first.is_empty()).then_some(Ok(first)));
            Ok(ObjectReader { stat, bytes: first.chain(rest).boxed() })
        })
    }

    fn stat<'a>(&'a self, key: &'a Key) -> Answer<'a, Option<Stat>> {
        self.blocking(key, |root, key| match ParentDir::find(root, key).and_then(|spot| spot.stat()) {
            Ok(stat) => Ok(Some(stat)),
            Err(fault) if fault.kind == ErrorKind::NotFound => Ok(None),
            Err(fault) => Err(fault),
        })
    }

    fn put<'a>(&'a self, key: &'a Key, bytes: Bytes) -> Answer<'a, ()> {
        self.blocking(key, move |root, key| {
            let mut temporary = ParentDir::make(root, key)?.temporary()?;
            temporary.write(&bytes)?;
            temporary.replace()
        })
    }

    fn create<'a>(&'a self, key: &'a Key, bytes: Bytes) -> Answer<'a, bool> {
        self.blocking(key, move |root, key| {
            let spot = ParentDir::make(root, key)?;
            if spot.is_taken()? {
                return Ok(false);
            }
            let mut temporary = spot.temporary()?;
            temporary.write(&bytes)?;
            temporary.take_free_name()
        })
    }

    fn write<'a>(&'a self, key: &'a Key, _part: usize) -> Answer<'a, Box<dyn Parts>> {
        self.blocking(key, |root, key| {
            let temporary = ParentDir::make(root, key)?.temporary()?;
            Ok(Box::new(FileParts { temporary: Some(temporary) }) as Box<dyn Parts>)
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> Answer<'a, BoxStream<'static, Result<Listed, StoreError>>> {
        let (root, prefix) = (self.root.clone(), prefix.to_owned());
        async move { walk::list(root, prefix).await }.boxed()
    }

    fn delete<'a>(&'a self, key: &'a Key) -> Answer<'a, ()> {
        self.blocking(key, |root, key| match ParentDir::find(root, key) {
            Ok(spot) => spot.remove(root, key),
            Err(fault) if fault.kind == ErrorKind::NotFound => Ok(()),
            Err(fault) => Err(fault),
        })
    }

    fn copy<'a>(&'a self, _from: CopySource<'a>, _key: &'a Key) -> Answer<'a, bool> {
        async move { Ok(false) }.boxed()
    }

    fn conditional(&self) -> Conditional {
        Conditional::Guaranteed
    }

    fn cannot_hold(&self, key: &Key) -> Option<&'static str> {
        no_path(key.as_str())
    }

    fn is_tree(&self) -> bool {
        true
    }

    fn part_len(&self) -> usize {
        FILE_READ_BYTES
    }
}

/// Reads the next chunk, at most [`FILE_READ_BYTES`]. Empty at the end of the file.
fn read_piece(pool: &Pool, file: &File, span: std::ops::Range<u64>) -> Result<Bytes, StoreError> {
    let len = (span.end - span.start).min(FILE_READ_BYTES as u64) as usize;
    if len == 0 {
        return Ok(Bytes::new());
    }
    let mut room = pool.room();
    while room.len() < len {
        let at = span.start + room.len() as u64;
        match file.read_at(room.rest(len), at) {
            Ok(0) => break,
            Ok(n) => room.fill(n),
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(io_fault(&error)),
        }
    }
    Ok(room.freeze())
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
    Some(Stat { len, etag: Some(etag), modified })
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

impl Parts for FileParts {
    fn push(&mut self, part: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let mut temporary = self.temporary.take().ok_or_else(Self::over)?;
            self.temporary = Some(blocking(move || temporary.write(&part).map(|()| temporary)).await?);
            Ok(())
        }
        .boxed()
    }

    fn finish(&mut self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let temporary = self.temporary.take().ok_or_else(Self::over)?;
            blocking(move || temporary.replace()).await
        }
        .boxed()
    }

    fn abort(&mut self) -> BoxFuture<'_, Result<(), StoreError>> {
        async move {
            let temporary = self.temporary.take();
            blocking(move || {
                drop(temporary);
                Ok(())
            })
            .await
        }
        .boxed()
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
