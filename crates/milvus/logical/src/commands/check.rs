//! `check`: verifies access to Milvus, its object storage and the backup storage.

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::ObjectRoot;
use eyrie_object_storage::bucket::{Bucket, CopyCheck};
use eyrie_object_storage::ids;
use futures::StreamExt;

use super::restore::TEMPORARY;
use crate::config::Settings;
use crate::limits::ROOTS_SEARCH_LIMIT;
use crate::repository::list_folders;
use crate::repository::object_roots::ObjectRoots;
use crate::{Error, ErrorKind, Result};

/// Content of the test object.
const WORDS: &str = "This object shows that a backup can be written here.";

/// Result of [`check`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckReport {
    /// Address and version of Milvus.
    pub milvus: String,
    /// The release that Milvus reports.
    pub version: String,
    /// Milvus's object storage.
    pub storage: String,
    /// Whether Milvus's storage is empty.
    pub storage_is_empty: bool,
    /// Other root paths in the same bucket that contain Milvus objects; set only if the configured root has none.
    pub objects_below: Vec<String>,
    /// The backup storage.
    pub backup: String,
    /// Whether copies from Milvus's storage to the backup storage are server-side.
    pub server_side: bool,
    /// Temporary `restore-temp-…` folders in Milvus's storage, left by interrupted restores or used by running ones.
    pub left: Vec<String>,
}

/// Checks everything that a backup needs. Writes, copies and deletes one small object in the backup storage.
///
/// # Errors
/// The first check that fails.
#[boxed]
pub async fn check(settings: &Settings) -> Result<CheckReport> {
    let milvus = Milvus::connect(&settings.milvus).await?;
    let storage = settings.storage.open()?;
    let backup = settings.backup.open()?;
    let explain = |error: eyrie_object_storage::Error| Error::from(error).context("Milvus's storage");
    let storage_is_empty = storage.list_if_any("").next().await.transpose().map_err(explain)?.is_none();
    let folders = list_folders(&storage).await.map_err(explain)?;
    let objects_below = match ObjectRoot::has_folders(folders.iter().map(String::as_str)) {
        true => Vec::new(),
        false => ObjectRoots::find(&Bucket::open(&settings.storage.config)?, ROOTS_SEARCH_LIMIT).await.roots,
    };
    let left = folders.into_iter().filter(|folder| folder.starts_with(TEMPORARY)).collect();
    let alone = copied(&backup).await.map_err(|failure| failure.context("the backup storage"))?;
    let server_side = alone && settings.backup.config.endpoint == settings.storage.config.endpoint;
    Ok(CheckReport {
        milvus: format!("{} ({})", milvus.place(), milvus.version_text()),
        version: milvus.version_text().to_owned(),
        storage: storage.to_string(),
        storage_is_empty,
        objects_below,
        backup: backup.to_string(),
        server_side,
        left,
    })
}

/// Copies an object within the backup storage; returns whether the copy was server-side.
async fn copied(backup: &Bucket) -> Result<bool> {
    let word = format!("check-{}", ids::random_hex(6));
    let other = format!("check-{}-copy", ids::random_hex(6));
    backup.put(&word, WORDS).await?;
    let copied = backup.copy_from(backup, &word, &other, CopyCheck::Length).await;
    let read = backup.read(&other).await;
    backup.delete(&word).await?;
    backup.delete(&other).await?;
    let copied = copied?;
    if read? != WORDS {
        let what = format!("{backup} returned different data than was written to it");
        return Err(Error::new(ErrorKind::Store, what).advise("use a different backup storage"));
    }
    Ok(copied.server_side)
}
