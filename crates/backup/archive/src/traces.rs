//! Finds out whether a backup was ever stored at an address.

use eyrie_catalog::{StoredPath, names};
use eyrie_milvus_formats::ObjectRoot;
use eyrie_object_storage::bucket::Bucket;
use eyrie_text::{advice, command};
use futures::StreamExt;

use super::Archive;
use crate::limits::REMAINS_LISTED_MAX;
use crate::running_backup::is_backup_running;
use crate::unguarded::{self, catalog};
use crate::{Error, ErrorKind, Result};

/// What a new configuration must know of the archive that it continues.
#[derive(Debug)]
pub struct ArchiveUse {
    /// Whether the archive has a full snapshot.
    pub has_backups: bool,
    /// Whether an agent or a `tail` writes it.
    pub is_being_written: bool,
    /// IDs of the collections that the archive had last.
    pub collections: Vec<i64>,
    /// The archive's public keys.
    pub recipients: Vec<String>,
}

/// How the archive in a bucket is used; `None` if there is none. There is no pin yet without a configuration.
///
/// # Errors
/// Its catalog can't be read.
pub async fn find_use(bucket: &Bucket) -> Result<Option<ArchiveUse>> {
    let catalog = match unguarded::open(bucket).read_catalog().await {
        Err(error) if error.kind == ErrorKind::NoArchive => return Ok(None),
        reading => reading?.catalog,
    };
    let last_ids =
        catalog.timelines().rev().filter_map(|line| Some(line.summary_at(line.newest_revision()?)?.summary.ids));
    let collections = last_ids.into_iter().find(|ids| !ids.is_empty()).unwrap_or_default();
    Ok(Some(ArchiveUse {
        collections,
        has_backups: !catalog.fulls().is_empty(),
        is_being_written: is_backup_running(&catalog),
        recipients: catalog.sealed_to().to_vec(),
    }))
}

/// Whether the archive has a backup, or a trace of one.
///
/// # Errors
/// It can't be read.
pub async fn has_backup(archive: &Archive) -> Result<bool> {
    match archive.unguarded().expecting(None).read_recent_catalog().await {
        // Lost records may have named backups.
        Ok(reading) => Ok(!reading.catalog.fulls().is_empty() || !reading.damage.is_empty()),
        // The catalog may be lost, or its volume not mounted.
        Err(error) if error.kind == ErrorKind::NoArchive => {
            Ok(archive.pinned().is_some() || has_snapshot_file(&archive.bucket).await?)
        }
        Err(error) => Err(error),
    }
}

/// Refuses a place for a new archive that has the files of another one: its retention would delete them. Objects are no
/// remains if shards have copied them, or if `is_shard`.
///
/// # Errors
/// The place has such files, or the bucket failed.
pub async fn check_unused(archive: &Bucket, is_shard: bool) -> Result<()> {
    if has_snapshot_file(archive).await? {
        let cause = format!("{archive} has full snapshots, but no catalog");
        return Err(Error::new(ErrorKind::CatalogDamaged, cause).advise(advice!(
            "restore the archive's catalog/ files; or run `{}`; or choose an empty location for a new archive",
            command!("rebuild")
        )));
    }

    let mut folders = vec![names::TAIL, names::ROWS, names::INDEX, names::CHECKPOINT];
    if !is_shard && list_first(archive, "shards/", 1).await?.is_empty() {
        folders.extend([names::PACKS, names::OBJECTS]);
    }
    let found = futures::future::try_join_all(folders.into_iter().map(|folder| find_remains(archive, folder))).await?;
    let Some(name) = found.into_iter().flatten().next() else { return Ok(()) };
    let cause = format!("{archive} has no catalog, but contains files of an archive or of a Milvus, such as {name}");
    Err(Error::new(ErrorKind::CatalogDamaged, cause).advise(
        "choose an empty location for a new archive. If an interrupted `take --shard` has left these files, run that \
         command again first",
    ))
}

async fn list_first(archive: &Bucket, folder: &str, count: usize) -> Result<Vec<eyrie_object_storage::bucket::Entry>> {
    Ok(catalog::collect_listing(|| archive.list_if_any(folder).take(count)).await?)
}

/// A name in this folder that a backup could have written.
async fn find_remains(archive: &Bucket, folder: &str) -> Result<Option<StoredPath>> {
    let entries = list_first(archive, folder, REMAINS_LISTED_MAX).await?;
    let is_of_milvus =
        |path| names::object_source(path).is_some_and(|source| ObjectRoot::of_object(source.as_str()).is_some());
    let paths: Vec<StoredPath> = entries.into_iter().filter_map(|entry| StoredPath::new(entry.key).ok()).collect();
    Ok(paths.iter().find(|path| names::is_data_file(path.as_str()) || is_of_milvus(*path)).cloned())
}

async fn has_snapshot_file(archive: &Bucket) -> Result<bool> {
    Ok(!list_first(archive, names::FULL, 1).await?.is_empty())
}
