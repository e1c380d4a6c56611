//! Writes a backup whose binlogs the caller copies.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_formats::logical::manifest::{FailedCollection, Object};
use eyrie_milvus_formats::logical::meta::{BackupInfo, STATE_SUCCESS};
use eyrie_milvus_formats::logical::{BackupName, MetaFiles};
use eyrie_object_storage::bucket::{Bucket, BucketConfig};

use futures::TryStreamExt;

use crate::Result;
use crate::commands::create::{complete, put_meta_files, random_id};
use crate::config::StorageSettings;
use crate::repository::store::Store;
use eyrie_object_storage::lock::LockGuard;

/// Exists while an export is incomplete, and allows the next one to change the folder.
const MARKER: &str = "eyrie/exporting";

/// A locked backup that is not complete yet.
pub struct BackupWriter {
    name: BackupName,
    folder: Bucket,
    lock: LockGuard,
}

impl BackupWriter {
    /// Whether the folder of backups at `root` has one with this name, complete or not. An interrupted export does
    /// not count.
    ///
    /// # Errors
    /// The storage failed.
    #[boxed]
    pub async fn exists(root: &BucketConfig, name: &BackupName) -> Result<bool> {
        let store = open(root)?;
        if store.exists(name).await? {
            return Ok(true);
        }

        let files = store.folder(name)?.list_if_any("").map_ok(|file| file.key).try_collect::<Vec<_>>().await?;
        Ok(files.iter().any(|file| !file.starts_with("eyrie/")) && files.iter().all(|file| file != MARKER))
    }

    /// Locks the name.
    ///
    /// # Errors
    /// A complete backup has it, another run holds the lock, or the storage failed.
    #[boxed]
    pub async fn begin(root: &BucketConfig, name: &BackupName) -> Result<Self> {
        let store = open(root)?;
        let folder = store.folder(name)?;
        let lock = store.claim(name).await?;
        folder.put(MARKER, Vec::new()).await?;
        Ok(Self { name: name.clone(), folder, lock })
    }

    pub fn folder(&self) -> &Bucket {
        &self.folder
    }

    /// Writes metadata and manifest, and last the marker that completes the backup. `objects` are its binlogs.
    ///
    /// # Errors
    /// The storage failed.
    #[boxed]
    pub async fn finish(
        self,
        info: BackupInfo,
        objects: BTreeMap<String, Object>,
        failed: Vec<FailedCollection>,
    ) -> Result<()> {
        let size = info.collection_backups.iter().map(|collection| collection.size).sum();
        let name = self.name.to_string();
        let files = MetaFiles::of(&BackupInfo { id: random_id(), state_code: STATE_SUCCESS, name, size, ..info });

        let meta = put_meta_files(&self.folder, &files, &[]).await?;
        complete(&self.folder, files.backup, Vec::new(), failed, meta, objects).await?;
        self.folder.delete(MARKER).await?;
        Ok(self.lock.give_back().await?)
    }
}

fn open(root: &BucketConfig) -> Result<Store> {
    Ok(Store::over(StorageSettings::of_bucket(root, "", None)?.open()?))
}
