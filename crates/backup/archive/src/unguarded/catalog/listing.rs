//! Lists the records, or only the newest ones.
//!
//! Stores list names from the lowest, a thousand per request, and a year has up to 31 million records. But their numbers
//! have a fixed width, so the highest is found digit by digit: which is the highest prefix that any name has? No gap
//! among the records misleads this search.

use eyrie_catalog::names;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::{Bucket, Listed};
use futures::{Stream, StreamExt, TryStreamExt};
use tokio::time::Instant;

use crate::limits::{LISTING_ATTEMPTS, LISTING_RETRIED_WITHIN, RECORDS_LISTED_MAX};
use crate::{Error, Result};

/// The leading digits of all records for centuries.
const FIRST_DIGITS: &str = "00";
/// The digits that are searched. One listing has all names with these.
const SEARCHED_DIGITS: usize = 7;

/// Names below `catalog/`.
pub(super) struct Listing {
    pub(super) names: Vec<String>,
    /// Whether older records were left out.
    pub(super) is_partial: bool,
}

/// Lists all records.
pub(super) async fn list_all(bucket: &Bucket) -> Result<Listing> {
    Ok(Listing { names: list(bucket, names::CATALOG, usize::MAX).await?, is_partial: false })
}

/// Lists at least the newest record, with 66 requests in 10 round trips at most.
pub(super) async fn list_newest(bucket: &Bucket) -> Result<Listing> {
    if !lists_by_prefix(bucket) {
        return list_all(bucket).await;
    }
    let names = list(bucket, names::CATALOG, RECORDS_LISTED_MAX).await?;
    if names.len() < RECORDS_LISTED_MAX {
        return Ok(Listing { names, is_partial: false });
    }

    let mut prefix = format!("{}{FIRST_DIGITS}", names::CATALOG);
    for _ in 0..SEARCHED_DIGITS {
        let digit = find_highest_digit(bucket, &prefix).await?;
        prefix.push(digit);
    }
    let mut names = list(bucket, &prefix, usize::MAX).await?;
    names.retain(|name| names::record_seq(name).is_some());
    // a file that is no record has misled the search
    if names.is_empty() { list_all(bucket).await } else { Ok(Listing { names, is_partial: true }) }
}

/// The highest digit that follows `prefix` in any name; 0 if there is no other.
async fn find_highest_digit(bucket: &Bucket, prefix: &str) -> Result<char> {
    let ask =
        |digit: char| async move { bucket.has_any(&format!("{prefix}{digit}")).await.map(|has| has.then_some(digit)) };
    let found = futures::future::try_join_all(('1'..='9').map(ask)).await?;
    Ok(found.into_iter().flatten().max().unwrap_or('0'))
}

/// Includes links, so that a record that can't be read does not count as never written.
async fn list(bucket: &Bucket, prefix: &str, limit: usize) -> Result<Vec<String>> {
    let name = |listed| match listed {
        Listed::Object(entry) => entry.key,
        Listed::Unsupported { name, .. } => name,
    };
    match collect(|| bucket.list_all(prefix).take(limit).map_ok(name)).await {
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        Err(error) if error.is_missing_bucket() => Err(Error::from(error).advise(
            "check the archive's address. For a new archive, first create the bucket with your storage provider's \
             tools",
        )),
        listed => Ok(listed?),
    }
}

/// Whether the store itself selects names by a prefix. A folder would be read completely for each one.
fn lists_by_prefix(bucket: &Bucket) -> bool {
    bucket.local_folder().is_none()
}

/// Reads a listing, and begins again if it breaks off at once. A store that is slow to fail has had its retries.
pub(crate) async fn collect<T, S>(listing: impl Fn() -> S) -> Result<Vec<T>, storage::Error>
where
    S: Stream<Item = Result<T, storage::Error>>,
{
    let began = Instant::now();
    for _ in 1..LISTING_ATTEMPTS {
        match listing().try_collect().await {
            Err(error) if error.kind == storage::ErrorKind::Unavailable && began.elapsed() < LISTING_RETRIED_WITHIN => {
            }
            outcome => return outcome,
        }
    }
    listing().try_collect().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_folder_with_many_records_is_listed_once() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join(names::CATALOG)).unwrap();
        for seq in 1..=RECORDS_LISTED_MAX as u64 {
            std::fs::write(folder.path().join(names::record(eyrie_catalog::Seq(seq)).as_str()), "").unwrap();
        }

        let bucket = Bucket::at(folder.path().to_str().unwrap()).unwrap();
        let listing = list_newest(&bucket).await.unwrap();
        assert_eq!((listing.names.len(), listing.is_partial), (RECORDS_LISTED_MAX, false));
    }
}
