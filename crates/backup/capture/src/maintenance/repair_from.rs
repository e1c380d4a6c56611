//! Repairs damaged files with intact ones of another archive: a replica, or the origin of one.
//!
//! A file is found by its hash, and replaced only by the recorded bytes. So no private key is needed, and the other
//! archive is only read.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use eyrie_archive::unguarded::index::read_index;
use eyrie_archive::{Archive, ErrorKind, Result, unguarded};
use eyrie_catalog::limits::REPAIRED_NAMED_MAX;
use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::packs::pack_of;
use eyrie_catalog::record::Stored;
use eyrie_catalog::replica::{CopyCollector, FileCopy, ObjectCopies};
use eyrie_catalog::{Catalog, Entry, FileHash, Index, StoredPath};
use eyrie_object_storage::bucket::Bucket;
use eyrie_paged::PagedSet;

use super::replica::transfer::{Transfer, transfer_all};
use super::verify::Report;
use super::{compute, requests};
use crate::objects::recording::store_repairs;

/// Copies the files that `report` or the catalog calls damaged from `other`, and records their repair. Returns their
/// number; files that `other` does not have intact are left as they are.
///
/// # Errors
/// Either archive failed. Files that were copied before stay repaired.
#[boxed(?Send)]
pub async fn repair_from(archive: &Archive, other: &Bucket, report: &Report) -> Result<u64> {
    let bucket = archive.unguarded().bucket();
    let own = archive.read_catalog().await?.catalog;
    let known = own.damaged().map(|(path, _)| path.clone());
    let paths: PagedSet<StoredPath> = known.chain(report.damaged_paths()).collect();
    if paths.is_empty() {
        return Ok(0);
    }

    let theirs = unguarded::open_with_keys(other.clone(), &archive.identities).read_catalog().await?.catalog;
    let equal: BTreeMap<FileHash, &StoredPath> = theirs.metadata_files().map(|file| (file.hash, &file.path)).collect();
    let files = own.metadata_files().filter(|file| paths.contains(&file.path)).map(|file| {
        // a file that the other catalog no longer names may still exist
        FileCopy { from: equal.get(&file.hash).copied().unwrap_or(&file.path).clone(), to: file.clone() }
    });
    let objects = plan_objects(&readable_index(bucket, &own).await?, &readable_index(other, &theirs).await?, &paths);

    let mut count = 0;
    let mut repaired = Vec::new();
    let mut packs_with_losses = BTreeSet::new();
    let mut take = |file: FileCopy, outcome: Transfer| match outcome {
        Transfer::Unusable(_) => packs_with_losses.extend(pack_of(&file.to)),
        Transfer::Present if !paths.contains(&file.to.path) => {}
        Transfer::Present | Transfer::Copied => {
            count += 1;
            repaired.extend(own.is_damaged(&file.to.path).then_some(file.to.path));
        }
    };
    transfer_all((other, bucket), files.collect(), &objects, &mut take).await?;

    record(archive, &own, &repaired).await?;
    Ok(count + report.damaged_packs().iter().filter(|pack| !packs_with_losses.contains(*pack)).count() as u64)
}

/// Gives the packs whose table of contents `report` calls damaged a new one, from the object index. Returns their
/// number. The objects keep their places, so nothing is recorded.
///
/// # Errors
/// The archive failed.
#[boxed(?Send)]
pub async fn repair_pack_contents(archive: &Archive, report: &Report) -> Result<u64> {
    if report.damaged_packs().is_empty() {
        return Ok(0);
    }
    let bucket = archive.unguarded().bucket();
    let index = readable_index(bucket, &archive.read_catalog().await?.catalog).await?;
    let packs = report.damaged_packs().iter().map(|pack| names::pack(*pack)).collect();
    let objects = compute(move || plan_objects(&index, &Index::new(), &packs)).await?;
    Ok(transfer_all((bucket, bucket), Vec::new(), &objects, &mut |_, _| {}).await?.files)
}

/// The damaged objects, and all others of a damaged pack: its table of contents must list them.
fn plan_objects(own: &Index, theirs: &Index, damaged: &PagedSet<StoredPath>) -> ObjectCopies {
    let mut packs: BTreeSet<PackId> = BTreeSet::new();
    packs.extend(
        damaged.iter().filter_map(|path| names::pack_id(path.as_str()).or(names::packed_at(&path).map(|at| at.pack))),
    );
    let is_wanted = |entry: &Entry| match pack_of(&entry.stored) {
        Some(pack) => packs.contains(&pack),
        None => damaged.contains(&entry.stored.path),
    };

    let mut copies = CopyCollector::default();
    for entry in own.entries().filter(is_wanted) {
        let versions = theirs.versions(&entry.source).map(|other| other.stored);
        copies.add(find_copy(&entry.stored, versions), &entry);
    }
    copies.finish()
}

/// The name of a file in the other archive, which has these versions of the object. Hashes of different kinds cannot be
/// compared, so the length decides then; the copy checks the bytes.
fn find_copy(own: &Stored, versions: impl Iterator<Item = Stored>) -> StoredPath {
    let may_be_equal = |other: &Stored| other.hash.kind() != own.hash.kind() && other.len == own.len;
    let candidates = versions.filter(|other| other.hash == own.hash || may_be_equal(other));
    let best = candidates.min_by_key(|other| (other.hash != own.hash, other.path != own.path));
    best.map_or_else(|| own.path.clone(), |other| other.path)
}

/// Without a readable index, objects are left out.
async fn readable_index(bucket: &Bucket, catalog: &Catalog) -> Result<Index> {
    match read_index(bucket, catalog).await {
        Err(error) if error.kind == ErrorKind::IndexDamaged => Ok(Index::new()),
        index => index,
    }
}

/// Withdraws the catalog's reports of damage. The files keep their names and hashes, so the index file is empty.
async fn record(archive: &Archive, catalog: &Catalog, repaired: &[StoredPath]) -> Result<()> {
    let mut records = Vec::new();
    for paths in repaired.chunks(REPAIRED_NAMED_MAX) {
        records.push(store_repairs(archive.unguarded().bucket(), catalog, &[], paths.to_vec()).await?);
    }
    if records.is_empty() { Ok(()) } else { requests::record(archive, records).await }
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::HashKind::{self, Blake3, Sha256};

    use super::*;

    fn stored(name: &str, kind: HashKind, content: &str) -> Stored {
        let path = StoredPath::new(format!("objects/{name}")).unwrap();
        Stored { path, len: content.len() as u64, hash: kind.of(content.as_bytes()), locked_until_ms: None }
    }

    #[test]
    fn a_renamed_file_is_found_with_either_kind_of_hash() {
        let own = stored("a", Sha256, "one");
        let find = |versions: Vec<Stored>| find_copy(&own, versions.into_iter()).to_string();
        assert_eq!(find(vec![stored("b", Blake3, "other"), stored("c", Blake3, "one")]), "objects/c");
        assert_eq!(find(vec![stored("b", Blake3, "two"), stored("c", Sha256, "one")]), "objects/c");
        assert_eq!(find(vec![stored("b", Sha256, "two")]), "objects/a");
    }
}
