//! Deletes the files that an append-only backup has recorded as expired, while that backup continues.
//!
//! Such a backup gives every object a name of its own, so it never needs an expired name again. Any other writer that
//! starts meanwhile finds the unfinished expiry, or the marker, and does the same.

use eyrie_archive::progress::Reporter;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::record::DeletionDone;
use eyrie_catalog::{RecordBody, WriterId};
use eyrie_object_storage::ids;

use super::sweep::{Deleted, Deleter, Sweep};
use super::{complete_index, marker};
use crate::maintenance::requests;

/// Deletes the files of all unfinished expiries, and has that recorded. `backup` is the writer that has left them.
pub(super) async fn delete_for_backup(archive: &Archive, backup: &WriterId, reporter: &Reporter) -> Result<Deleted> {
    let bucket = archive.unguarded().bucket();
    let me = ids::writer_id();
    marker::set(bucket, &me).await?;
    let catalog = archive.read_catalog().await?.whole_but_checkpoints()?;
    if catalog.writer() != backup {
        marker::remove(bucket, &me).await;
        return Err(Error::new(ErrorKind::Internal, "the archive's writer changed before any file was deleted"));
    }
    let index = complete_index(bucket, &catalog).await?.ok();

    let mut all = Deleted::default();
    let mut records = Vec::new();
    let expiries: Vec<_> = catalog.unswept().map(|(seq, _)| seq).collect();
    for expired in expiries {
        let Some(sweep) = Sweep::of(bucket, &catalog, index.as_ref(), expired).await? else { continue };
        let mut done = Deleted::default();
        Deleter::Other(bucket).run(sweep.list_files(bucket).await?, reporter, &mut done).await?;
        if sweep.is_complete && done.can_be_recorded() {
            records.push(RecordBody::Swept(DeletionDone { expired, left: done.left.clone() }));
        }
        all.add(done);
    }

    // after a failed deletion, others may still be on their way
    if all.unfinished.is_none() {
        marker::remove(bucket, &me).await;
    }
    if !records.is_empty() {
        requests::record(archive, records).await?;
    }
    Ok(all)
}
