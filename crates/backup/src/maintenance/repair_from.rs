//! Repairs damaged files with intact ones of another archive: a replica, or the origin of one.
//!
//! A file is found by its hash, and replaced only by the recorded bytes. So no private key is needed, and the other
//! archive is only read.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use eyrie_archive::index::encode_piece;
use eyrie_archive::limits::NAMED_MAX;
use eyrie_archive::record::{ObjectsMirrored, Stored};
use eyrie_archive::replica::FileCopy;
use eyrie_archive::{Catalog, Index, RecordBody, Sha256, StoredPath, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::ids;
use futures::{StreamExt, TryStreamExt};

use super::replica::transfer::{Transfer, transfer};
use super::requests;
use super::verify::Report;
use crate::repository::catalog::{self, OpenOptions};
use crate::repository::index::read_index;
use crate::repository::upload;
use crate::{Error, ErrorKind, Result};

/// Copies the files that `report` or the catalog calls damaged from `other`, and records their repair. Returns their
/// number; files that `other` does not have intact are left as they are.
///
/// # Errors
/// Either archive failed. Files that were copied before stay repaired.
#[boxed(?Send)]
pub async fn repair_from(bucket: &Bucket, options: &OpenOptions, other: &Bucket, report: &Report) -> Result<u64> {
    let own = catalog::read(bucket, options.pinned()).await?.catalog;
    let paths: BTreeSet<&StoredPath> = own.damaged().map(|(path, _)| path).chain(report.damaged_paths()).collect();
    if paths.is_empty() {
        return Ok(0);
    }
    let damaged = files_of(bucket, &own, |stored| paths.contains(&stored.path)).await?;

    let theirs = catalog::read(other, None).await?.catalog;
    let hashes: BTreeSet<Sha256> = damaged.iter().map(|stored| stored.sha256).collect();
    let equal = files_of(other, &theirs, |stored| hashes.contains(&stored.sha256)).await?;
    let equal: BTreeMap<Sha256, StoredPath> = equal.into_iter().map(|stored| (stored.sha256, stored.path)).collect();

    let copies = damaged.into_iter().map(|to| {
        // a file that the other catalog no longer names may still exist
        let file = FileCopy { from: equal.get(&to.sha256).unwrap_or(&to.path).clone(), to };
        async move {
            let is_repaired = !matches!(transfer(other, bucket, &file).await?, Transfer::Unusable(_));
            Ok::<_, Error>(is_repaired.then_some(file.to.path))
        }
    });
    let outcomes: Vec<_> = futures::stream::iter(copies).buffer_unordered(bucket.parallel()).try_collect().await?;
    let mut repaired: Vec<StoredPath> = outcomes.into_iter().flatten().collect();

    let count = repaired.len() as u64;
    repaired.retain(|path| own.is_damaged(path));
    record(bucket, options, &own, &repaired).await?;
    Ok(count)
}

/// The wanted ones of all files with data. Without a readable index, objects are left out.
async fn files_of(bucket: &Bucket, catalog: &Catalog, is_wanted: impl Fn(&Stored) -> bool) -> Result<Vec<Stored>> {
    let index = match read_index(bucket, catalog).await {
        Err(error) if error.kind == ErrorKind::IndexDamaged => Index::new(),
        index => index?,
    };
    let all = catalog.metadata_files().cloned().chain(index.entries().map(|entry| entry.stored));
    Ok(all.filter(|stored| is_wanted(stored)).collect())
}

/// Withdraws the catalog's reports of damage. The files keep their names and hashes, so the index file is empty.
async fn record(bucket: &Bucket, options: &OpenOptions, catalog: &Catalog, repaired: &[StoredPath]) -> Result<()> {
    let mut records = Vec::new();
    for paths in repaired.chunks(NAMED_MAX) {
        let nonce = ids::random_hex(4);
        let name = |encoding| names::index(catalog.head().seq, &nonce, encoding);
        let piece = upload::bytes(bucket, &Recipients::none(), name, encode_piece(&[]).into()).await?.stored;
        let repaired = paths.to_vec();
        let record = ObjectsMirrored { piece, objects: 0, bytes: 0, stored_bytes: 0, mirrored_to: None, repaired };
        records.push(RecordBody::ObjectsMirrored(record));
    }
    if records.is_empty() { Ok(()) } else { requests::record(bucket, options, records).await }
}
