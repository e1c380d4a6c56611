//! Writes, lists and reads receipts, and checks their copies against listings of both buckets.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use eyrie_archive::damage::is_index_damage;
use eyrie_archive::unguarded::catalog;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::receipts::{ListedFile, Receipt, ReceiptName, ShardCopy};
use eyrie_catalog::{Shard, names};
use eyrie_object_storage::bucket::{Bucket, Stat};
use eyrie_object_storage::ids;
use eyrie_paged::{PagedList, PagedMap, Sorter};
use futures::{StreamExt, TryStreamExt};
use tokio::task::spawn_blocking;

use crate::limits::{RECEIPT_LEN_MAX, RECEIPTS_READ_AT_ONCE};

const FOLDER: &str = "shards/";

/// The files of a bucket, by name.
pub(in crate::objects) type Listing = PagedMap<String, ListedFile>;

/// A receipt in a listing.
#[derive(Debug, Clone)]
pub(crate) struct ReceiptFile {
    pub(super) key: String,
    pub(super) name: ReceiptName,
    pub(super) modified_ns: Option<u64>,
}

/// What receipts say, as far as the buckets confirm it.
#[derive(Debug, Default)]
pub(super) struct Confirmed {
    /// One usable copy of each object that has any, by its path in Milvus's bucket.
    pub(super) copies: PagedMap<String, ShardCopy>,
    /// The shards that have ended, as count and number.
    pub(super) complete: BTreeSet<(u32, u32)>,
    /// Receipts that can't be read.
    pub(super) damaged_receipts: u64,
    /// Copies whose files are missing, or were written after their receipts.
    pub(super) damaged_copies: u64,
    /// Copies of objects that Milvus's bucket has with another entity tag, time or length.
    pub(super) outdated_copies: u64,
}

/// Stores a receipt under a new name.
pub(super) async fn write(archive: &Bucket, receipt: &Receipt) -> Result<()> {
    let bytes = zstd::bulk::compress(&receipt.encode(), 1).map_err(|cause| {
        Error::new(ErrorKind::Internal, format!("cannot compress a receipt: {cause}")).caused_by(cause)
    })?;
    Ok(archive.put(&receipt.name(&ids::random_hex(8)), bytes).await?)
}

/// All receipts, the oldest first.
pub(super) async fn list(archive: &Bucket) -> Result<Vec<ReceiptFile>> {
    let parsed = catalog::list(archive, FOLDER).await?.into_iter().filter_map(|entry| {
        let name = ReceiptName::parse(&entry.key)?;
        Some(ReceiptFile { key: entry.key, name, modified_ns: listed(entry.stat).modified_ns })
    });
    let mut files: Vec<ReceiptFile> = parsed.collect();
    files.sort_by_key(|file| file.modified_ns);
    Ok(files)
}

/// Deletes receipts, the oldest first.
pub(super) async fn remove(archive: &Bucket, files: Vec<ReceiptFile>) -> Result<()> {
    let removals = files.into_iter().map(|file| {
        let archive = archive.clone();
        async move { archive.delete(&file.key).await }
    });
    let removals: Vec<_> = removals.collect();
    Ok(futures::stream::iter(removals).buffer_unordered(archive.parallel()).try_collect::<()>().await?)
}

/// Lists the files below these prefixes. A folder that does not exist is empty.
pub(in crate::objects) async fn list_files(bucket: &Bucket, prefixes: &[&str]) -> Result<Listing> {
    let mut files = Sorter::default();
    for prefix in prefixes {
        let mut entries = bucket.list_if_any(prefix);
        while let Some(entry) = entries.try_next().await? {
            files.push(entry.key, listed(entry.stat));
        }
    }
    Ok(spawn_blocking(move || files.finish::<Listing>()).await?)
}

/// Reads those of the receipts that are encrypted to `sealed_to`. `source` is a listing of Milvus's bucket.
pub(super) async fn confirm(
    archive: &Bucket,
    files: &[ReceiptFile],
    sealed_to: &[String],
    source: Listing,
) -> Result<Confirmed> {
    let mut confirmed = Confirmed::default();
    let mut copies = Sorter::default();
    let mut has_copies = false;
    let reads: Vec<_> = files.iter().filter(|file| file.name.is_sealed_to(sealed_to)).cloned().collect();
    let reads = futures::stream::iter(reads).map(|file| read(archive.clone(), file));
    let mut reads = reads.buffered(RECEIPTS_READ_AT_ONCE).boxed();
    while let Some((file, receipt)) = reads.try_next().await? {
        let Some(receipt) = receipt.filter(|receipt| receipt.is_sealed_to(sealed_to)) else {
            confirmed.damaged_receipts += 1;
            continue;
        };
        let Shard { number, count } = receipt.shard;
        confirmed.complete.extend(receipt.is_last.then_some((count, number)));
        for copy in receipt.copies {
            has_copies = true;
            copies.push(copy.entry.source.to_string(), (copy, file.modified_ns));
        }
    }
    if !has_copies {
        return Ok(confirmed);
    }

    let stored = list_files(archive, &[names::OBJECTS, names::PACKS]).await?;
    let compare = move || {
        confirmed.compare(copies.finish(), &source, &stored);
        confirmed
    };
    Ok(spawn_blocking(compare).await?)
}

impl Confirmed {
    /// `copies` are sorted by path, each with the time of its receipt. A copy of an object that Milvus's bucket no
    /// longer has is usable: if the metadata still needs that object, it is the only one left.
    fn compare(&mut self, copies: PagedList<(String, (ShardCopy, Option<u64>))>, source: &Listing, stored: &Listing) {
        let mut copies = copies.into_iter().peekable();
        while let Some((path, first)) = copies.next() {
            let others = std::iter::from_fn(|| copies.next_if(|(next, _)| *next == path).map(|(_, copy)| copy));
            let mut all: Vec<_> = std::iter::once(first).chain(others).collect();

            let object = source.get(&path);
            all.retain(|(copy, _)| object.as_ref().is_none_or(|object| copy.is_current(object)));
            if all.is_empty() {
                self.outdated_copies += 1;
                continue;
            }
            let intact = all.into_iter().find(|(copy, receipt_ns)| {
                stored.get(copy.file().as_str()).is_some_and(|file| copy.is_stored(&file, *receipt_ns))
            });
            match intact {
                Some((copy, _)) => drop(self.copies.insert(path, copy)),
                None => self.damaged_copies += 1,
            }
        }
    }
}

/// `None` for a receipt that is missing or damaged.
async fn read(archive: Bucket, file: ReceiptFile) -> Result<(ReceiptFile, Option<Receipt>)> {
    let bytes = match archive.read_max(&file.key, RECEIPT_LEN_MAX as u64).await.map_err(Error::from) {
        Err(error) if is_index_damage(&error) => return Ok((file, None)),
        bytes => bytes?,
    };
    let plain = zstd::bulk::decompress(&bytes, RECEIPT_LEN_MAX).ok();
    Ok((file, plain.and_then(|plain| Receipt::decode(&plain).ok())))
}

fn listed(Stat { len, etag, modified, .. }: Stat) -> ListedFile {
    let modified_ns = modified.and_then(|at| u64::try_from(at.duration_since(UNIX_EPOCH).ok()?.as_nanos()).ok());
    ListedFile { len, etag, modified_ns }
}
