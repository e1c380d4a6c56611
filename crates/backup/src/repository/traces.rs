//! Finds out whether a backup was ever stored at an address.

use eyrie_archive::names;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use futures::StreamExt;

use super::{Archive, catalog};
use crate::{Error, ErrorKind, Result};

/// Whether the archive has a backup, or a trace of one.
///
/// # Errors
/// It can't be read.
pub async fn has_backup(archive: &Archive) -> Result<bool> {
    match archive.expecting(None).read_recent_catalog().await {
        // Lost records may have named backups.
        Ok(reading) => Ok(!reading.catalog.fulls().is_empty() || !reading.damage.is_empty()),
        // The catalog may be lost, or its volume not mounted.
        Err(error) if error.kind == ErrorKind::NoArchive => {
            Ok(archive.pinned().is_some() || has_snapshot_file(&archive.bucket).await?)
        }
        Err(error) => Err(error),
    }
}

/// Refuses a place for a new archive that has the files of another one: its retention would delete them.
pub(crate) async fn check_unused(archive: &Bucket) -> Result<()> {
    if !has_snapshot_file(archive).await? {
        return Ok(());
    }
    let cause = format!("{archive} has full snapshots, but no catalog");
    Err(Error::new(ErrorKind::CatalogDamaged, cause).advise(
        "put the folder catalog/ back; or run `eyrie backup rebuild`; or choose an empty place for a new archive",
    ))
}

async fn has_snapshot_file(archive: &Bucket) -> Result<bool> {
    match catalog::collect_listing(|| archive.list(names::FULL).take(1)).await {
        Err(error) if error.kind == storage::ErrorKind::NotFound => Ok(false),
        first => Ok(!first?.is_empty()),
    }
}
