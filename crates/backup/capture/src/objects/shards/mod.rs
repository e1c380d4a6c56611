//! A first backup in shards: many processes copy objects, and one backup adopts the copies.
//!
//! ```text
//! shard    keys ─▶ its share ─▶ list Milvus's bucket ─▶ copies ─▶ receipts in shards/
//! backup   receipts ─▶ list both buckets ─▶ unchanged copies ─▶ the tracker requests one ─▶ index file ─▶ record
//! ```
//! Shards write no record, so none of them creates the archive or becomes its writer. What they leave out, or what does
//! not pass the checks, the backup copies as if there had been no shards.

pub(super) mod adoption;
mod copying;
mod receipts;
mod share;

use eyrie_archive::unguarded::catalog;
use eyrie_archive::{Archive, Error, ErrorKind, Result, traces};
use eyrie_catalog::Catalog;
use eyrie_catalog::receipts::has_first_backup;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;

pub use self::adoption::AdoptionSummary;
pub(crate) use self::copying::ShardJob;
pub use self::copying::ShardSummary;
pub(crate) use self::receipts::ReceiptFile;
pub(super) use self::receipts::{Listing, list_files};

/// The receipts that a backup of this archive may still adopt.
///
/// # Errors
/// The bucket failed.
pub(crate) async fn pending_receipts(archive: &Bucket, catalog: &Catalog) -> Result<Vec<ReceiptFile>> {
    if has_first_backup(catalog) { Ok(Vec::new()) } else { receipts::list(archive).await }
}

/// Refuses an archive in which the work of a shard would be wasted. Returns its catalog, if it has one.
///
/// # Errors
/// [`ErrorKind::Request`], [`ErrorKind::WriterActive`]; the archive can't be read.
pub(crate) async fn check_archive(opened: &Archive) -> Result<Option<Catalog>> {
    let archive = opened.unguarded().bucket();
    let catalog = match opened.read_recent_catalog().await {
        Err(error) if error.kind == ErrorKind::NoArchive => {
            return traces::check_unused(archive, true).await.map(|()| None);
        }
        reading => reading?.whole_but_checkpoints()?,
    };
    if has_first_backup(&catalog) {
        let cause = format!("--shard is only for the first backup, and {archive} already has a backup");
        return Err(Error::new(ErrorKind::Request, cause).advise("run this command once, without --shard"));
    }
    let next = "the running backup copies the objects itself. To use shards, stop that backup, wait a minute, and \
                run the shards again";
    catalog::check_inactive(&catalog).map_err(|error| error.advise(next))?;
    Ok(Some(catalog))
}

/// Refuses to write in clear beside shards that have encrypted their copies.
///
/// # Errors
/// [`ErrorKind::Config`]; the bucket failed.
pub(crate) async fn check_encryption(archive: &Bucket, seal_to: &Recipients) -> Result<()> {
    if !seal_to.is_empty() {
        return Ok(());
    }
    let Some(sealed) = receipts::list(archive).await?.into_iter().find(|file| file.name.is_sealed()) else {
        return Ok(());
    };
    let cause = format!(
        "shard {} has encrypted its objects, but no recipients are set, so new data would be written without \
         encryption",
        sealed.name.shard
    );
    Err(Error::new(ErrorKind::Config, cause).advise(
        "use the same `recipients` or --recipient as that shard; to allow unencrypted data, pass --allow-unencrypted",
    ))
}
