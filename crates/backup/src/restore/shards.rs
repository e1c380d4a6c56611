//! Divides the objects of a restore among processes, and tells the last step which of them it need not read again.
//!
//! ```text
//! shard       its range of names ─▶ copy, verify ─▶ list the bucket ─▶ receipt in the bucket
//! last step   list the bucket ─▶ ranges that match their receipts are verified ─▶ all others are read or copied
//! ```
//! A receipt has a digest of the names, the archived hashes, and the entity tags and times in the listing. So it
//! matches only the same contents, and only while none of them was written again.

use std::fmt;
use std::str::FromStr;

use eyrie_archive::{Entry, SourcePath};
use eyrie_object_storage::bucket::Bucket;
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use super::plan::ExistingObject;
use crate::limits::{RESTORE_SHARDS_MAX, SHARD_WEIGHT_OF_OBJECT};
use crate::{Error, Result};

/// How the name of a receipt begins, below Milvus's root path.
const RECEIPT: &str = "eyrie-restore-shard-";

/// One of several shares of the objects, written `I/N` with `I` from 1 to `N`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Shard {
    number: u32,
    count: u32,
}

/// What a shard has verified.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Receipt {
    pub(super) shard: Shard,
    /// Its first and last object, by their names in the archive; `None` if it has none.
    pub(super) range: Option<(SourcePath, SourcePath)>,
    blake3: String,
}

/// The ranges of names whose objects shards have verified, sorted.
#[derive(Debug, Default)]
pub(super) struct VerifiedRanges(Vec<(SourcePath, SourcePath)>);

impl Shard {
    /// Selects its items, a range of about equal work. `items` returns all in the same order, with their sizes.
    pub(super) fn select<T, I>(self, items: impl Fn() -> I) -> impl Iterator<Item = T>
    where
        I: Iterator<Item = (T, u64)>,
    {
        let weight = |len: u64| u128::from(len) + u128::from(SHARD_WEIGHT_OF_OBJECT);
        let total: u128 = items().map(|(_, len)| weight(len)).sum();

        let mut before = 0;
        let numbered = items().map(move |(item, len)| {
            let number = 1 + (before + weight(len) / 2) * u128::from(self.count) / total;
            before += weight(len);
            (item, number)
        });
        let own = u128::from(self.number);
        numbered
            .skip_while(move |(_, number)| *number < own)
            .map_while(move |(item, number)| (number == own).then_some(item))
    }

    /// The number of all shards.
    pub fn count(self) -> u32 {
        self.count
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers = text.split_once('/').and_then(|(number, count)| number.parse().ok().zip(count.parse().ok()));
        match numbers {
            Some((number, count)) if (1..=count).contains(&number) && count <= RESTORE_SHARDS_MAX => {
                Ok(Self { number, count })
            }
            _ => Err(format!("use I/N with I from 1 to N, such as 2/8; N is at most {RESTORE_SHARDS_MAX}")),
        }
    }
}

impl TryFrom<String> for Shard {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Shard> for String {
    fn from(shard: Shard) -> Self {
        shard.to_string()
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.count)
    }
}

impl Receipt {
    /// The receipt for these objects, sorted by name. `None` if the bucket would not show that one is written again.
    pub(super) fn of(shard: Shard, objects: impl Iterator<Item = (Entry, ExistingObject)>) -> Option<Self> {
        let (mut hash, mut range) = (blake3::Hasher::new(), None);
        for (entry, ExistingObject { len, etag, modified_ns }) in objects {
            if etag.is_none() && modified_ns.is_none() {
                return None;
            }
            hash.update(&serde_json::to_vec(&(&entry.source, entry.sha256, len, etag, modified_ns)).ok()?);
            range.get_or_insert_with(|| (entry.source.clone(), entry.source.clone())).1 = entry.source.clone();
        }
        Some(Self { shard, range, blake3: hash.finalize().to_string() })
    }

    /// Whether these objects, which the bucket has in its range now, are those that it was written for.
    pub(super) fn matches(&self, objects: impl Iterator<Item = (Entry, ExistingObject)>) -> bool {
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
    Some(format!("the files {RECEIPT}*.json in {bucket} are no longer needed; delete them: {}", error.what()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_have_each_item_once_and_about_equal_work() {
        let lens: Vec<u64> = (0..1000).map(|at| if at < 100 { 10 << 20 } else { at }).collect();
        let share = |number, count| Shard { number, count }.select(|| lens.iter().copied().enumerate());
        for count in [1, 2, 7, 5000] {
            assert!((1..=count).flat_map(|number| share(number, count)).eq(0..lens.len()), "{count} shards");
        }

        let work = |number| share(number, 4).map(|at| lens[at] + SHARD_WEIGHT_OF_OBJECT).sum::<u64>();
        assert!((2..=4).all(|number| work(number).abs_diff(work(1)) < work(1) / 10));
        assert_eq!(Shard { number: 1, count: 2 }.select(std::iter::empty::<((), u64)>).count(), 0);
    }

    #[test]
    fn shards_are_numbered_from_one() {
        assert_eq!("2/8".parse(), Ok(Shard { number: 2, count: 8 }));
        for text in ["", "1", "0/2", "3/2", "1/0", "-1/2", "1/2/3", "1/10001"] {
            assert!(text.parse::<Shard>().is_err(), "{text}");
        }
    }
}
