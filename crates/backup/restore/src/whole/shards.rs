//! Divides the objects of a restore among processes, and tells the last step which of them it need not read again.
//!
//! ```text
//! shard       its range of names ─▶ copy, verify ─▶ list the bucket ─▶ receipt in the bucket
//! last step   list the bucket ─▶ ranges that match their receipts are verified ─▶ all others are read or copied
//! ```
//! A receipt has a digest of the names, the archived hashes, and the entity tags and times in the listing. So it
//! matches only the same contents, and only while none of them was written again.

use eyrie_archive::{Error, Result};
pub use eyrie_catalog::Shard;
use eyrie_catalog::receipts::ListedFile;
use eyrie_catalog::{Entry, SourcePath};
use eyrie_object_storage::bucket::Bucket;
use eyrie_source::milvus_bucket::own_names::RECEIPT;
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

/// What a shard has verified.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) shard: Shard,
    /// The receipt's first and last object, by their names in the archive; `None` if it has none.
    pub(super) range: Option<(SourcePath, SourcePath)>,
    blake3: String,
}

/// The ranges of names whose objects shards have verified, sorted.
#[derive(Debug, Default)]
pub(super) struct VerifiedRanges(Vec<(SourcePath, SourcePath)>);

impl Receipt {
    /// The receipt for these objects, sorted by name. `None` if the bucket would not show that one is written again.
    pub(super) fn of(shard: Shard, objects: impl Iterator<Item = (Entry, ListedFile)>) -> Option<Self> {
        let mut hash = blake3::Hasher::new();
        let mut range = None;
        for (entry, ListedFile { len, etag, modified_ns }) in objects {
            if etag.is_none() && modified_ns.is_none() {
                return None;
            }
            hash.update(&serde_json::to_vec(&(&entry.source, entry.hash.to_string(), len, etag, modified_ns)).ok()?);
            range.get_or_insert_with(|| (entry.source.clone(), entry.source.clone())).1 = entry.source.clone();
        }
        Some(Self { shard, range, blake3: hash.finalize().to_string() })
    }

    /// Whether these objects, which the bucket has in its range now, are those that it was written for.
    pub(super) fn matches(&self, objects: impl Iterator<Item = (Entry, ListedFile)>) -> bool {
        Self::of(self.shard, objects).is_some_and(|now| now.blake3 == self.blake3)
    }

    /// Stores it below the root path `prefix`.
    pub(super) async fn write(&self, bucket: &Bucket, prefix: &str) -> Result<()> {
        let name = format!("{prefix}{RECEIPT}{}-of-{}.json", self.shard.number, self.shard.count);
        let text = serde_json::to_vec(self).expect("a receipt can always be serialized");
        Ok(bucket.with_any_name().put(&name, text).await?)
    }

    /// Reads receipts. One that is missing or invalid is left out, so that its objects are read.
    pub(super) async fn read_all(bucket: &Bucket, names: &[String]) -> Result<Vec<Self>> {
        let reads = names.iter().map(|name| async move {
            match bucket.read(name).await {
                Ok(text) => Ok(serde_json::from_slice::<Self>(&text).ok()),
                Err(error) if error.is_not_found() => Ok(None),
                Err(error) => Err(Error::from(error)),
            }
        });
        let read = futures::stream::iter(reads).buffered(bucket.parallel());
        read.try_filter_map(async |receipt| Ok(receipt)).try_collect().await
    }
}

impl VerifiedRanges {
    pub(super) fn of(receipts: &[Receipt]) -> Self {
        let mut ranges: Vec<_> = receipts.iter().filter_map(|receipt| receipt.range.clone()).collect();
        ranges.sort();
        Self(ranges)
    }

    /// May say no for a name in ranges that overlap, which only costs a read.
    pub(super) fn contains(&self, path: &SourcePath) -> bool {
        let begun = &self.0[..self.0.partition_point(|(first, _)| first <= path)];
        begun.last().is_some_and(|(_, last)| path <= last)
    }
}

/// Whether a name in the bucket is that of a receipt. `prefix` is the root path.
pub(super) fn is_receipt(prefix: &str, name: &str) -> bool {
    let numbers = name.strip_prefix(prefix).and_then(|name| name.strip_prefix(RECEIPT)?.strip_suffix(".json"));
    numbers.is_some_and(|numbers| numbers.replace("-of-", "/").parse::<Shard>().is_ok())
}

/// Deletes receipts. Returns a note if that fails.
pub(super) async fn remove_receipts(bucket: &Bucket, names: &[String]) -> Option<String> {
    let removals = futures::stream::iter(names).map(|name| bucket.delete(name)).buffer_unordered(bucket.parallel());
    let error = Error::from(removals.try_collect::<()>().await.err()?);
    Some(format!(
        "the files {RECEIPT}*.json in {bucket} are no longer needed, but could not be deleted ({}). Delete them \
         yourself",
        error.what()
    ))
}
