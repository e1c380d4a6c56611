//! The journals and locks that an undo keeps in the archive. No other file can be reached through them.

use bytes::Bytes;
use eyrie_object_storage::bucket::{Bucket, newest_versions};
use eyrie_object_storage::lock::{LockGuard, Taken};
use futures::TryStreamExt;

use super::Archive;
use crate::Result;

pub const FOLDER: &str = "undo";

/// The files of [`FOLDER`], by their names in it.
#[derive(Debug)]
pub struct UndoFiles<'a>(&'a Bucket);

impl Archive {
    pub fn undo_files(&self) -> UndoFiles<'_> {
        UndoFiles(&self.bucket)
    }
}

impl UndoFiles<'_> {
    /// Lists their names.
    ///
    /// # Errors
    /// The bucket failed.
    pub async fn list(&self) -> Result<Vec<String>> {
        let folder = key_of("");
        let files = newest_versions(self.0.list(&folder).try_collect().await?);
        Ok(files.iter().filter_map(|file| file.key.strip_prefix(&folder)).map(str::to_owned).collect())
    }

    /// The content of a file; `None` if it is missing.
    ///
    /// # Errors
    /// It is longer than `len_max`, or the bucket failed.
    pub async fn read(&self, name: &str, len_max: u64) -> Result<Option<Bytes>> {
        Ok(self.0.read_updated(&key_of(name), len_max).await?)
    }

    /// Creates or replaces a file.
    ///
    /// # Errors
    /// The bucket failed.
    pub async fn write(&self, name: &str, content: Vec<u8>) -> Result<()> {
        Ok(self.0.update(&key_of(name), content.into()).await?)
    }

    /// Deletes a file, if that is possible.
    pub async fn remove(&self, name: &str) {
        let _ = self.0.delete_updated(&key_of(name)).await;
    }

    /// Takes a lock.
    ///
    /// # Errors
    /// As [`LockGuard::take`].
    pub async fn lock(&self, name: &str) -> Result<Result<LockGuard, Taken>> {
        Ok(LockGuard::take(self.0, &key_of(name)).await?)
    }
}

fn key_of(name: &str) -> String {
    format!("{FOLDER}/{name}")
}
