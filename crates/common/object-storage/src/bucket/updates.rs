//! Small files whose content changes, also in buckets that refuse to replace or delete an object.
//!
//! A retention policy, an immutable container, and Google's role of a creator all refuse that. An update then goes to a
//! *successor*, `NAME~NUMBER`, and readers take the newest version. In any other bucket, there is only `NAME`.
//!
//! Only an imitation of Google's retention policy is tested, not Azure's immutable containers or the role of a creator.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use bytes::Bytes;
use futures::TryStreamExt;

use super::Bucket;
use crate::object_store::Entry;
use crate::{Error, ErrorKind, Result};

/// Digits in the number of a successor.
const DIGITS: usize = 10;

impl Bucket {
    /// Gives a file new content, and a new time of modification. It is durable when this returns.
    ///
    /// # Errors
    /// Any error of the store.
    #[boxed]
    pub async fn update(&self, key: &str, bytes: Bytes) -> Result<()> {
        let refusal = match self.replace(key, &bytes).await {
            Err(error) if error.is_refusal() => error,
            outcome => return outcome,
        };
        let versions = self.list_versions(key).await?;
        if versions.is_empty() {
            return Err(refusal);
        }
        let last = versions.iter().map(|version| split(&version.key).1).max().unwrap_or(0);
        self.put(&format!("{key}~{:0DIGITS$}", last + 1), bytes).await?;

        // The lock of the oldest successor may have ended. The file itself stays, since its absence ends a search.
        if let Some(oldest) = versions.iter().find(|version| version.key != key) {
            let _ = self.delete(&oldest.key).await;
        }
        Ok(())
    }

    /// Reads the newest content of a file that [`Bucket::update`] writes. `None` if there is no such file.
    ///
    /// # Errors
    /// It is longer than `max`, and any error of the store.
    #[boxed]
    pub async fn read_updated(&self, key: &str, max: u64) -> Result<Option<Bytes>> {
        loop {
            let own = match self.read_max(key, max).await {
                Err(error) if error.is_not_found() => return Ok(None),
                read => read?,
            };
            let newest = self.list_versions(key).await?.pop().filter(|version| version.key != key);
            let Some(Entry { key: successor, .. }) = newest else { return Ok(Some(own)) };
            match self.read_max(&successor, max).await {
                // a later successor has taken its place since the listing
                Err(error) if error.is_not_found() && self.is_unlisted(key, &successor).await? => {}
                read => return read.map(Some),
            }
        }
    }

    /// Deletes a file with its successors. After an error, no older content has taken the place of the newest.
    ///
    /// # Errors
    /// Any error of the store.
    #[boxed]
    pub async fn delete_updated(&self, key: &str) -> Result<()> {
        let versions = self.list_versions(key).await?;
        for version in &versions {
            self.delete(&version.key).await?;
        }
        // a listing may be stale
        if versions.is_empty() { self.delete(key).await } else { Ok(()) }
    }

    async fn is_unlisted(&self, key: &str, version: &str) -> Result<bool> {
        Ok(self.list_versions(key).await?.iter().all(|listed| listed.key != version))
    }

    /// The file and its successors, the oldest first.
    async fn list_versions(&self, key: &str) -> Result<Vec<Entry>> {
        let mut versions: Vec<Entry> = self.list_if_any(key).try_collect().await?;
        versions.retain(|version| split(&version.key).0 == key);
        sort_by_age(&mut versions);
        Ok(versions)
    }
}

/// Reduces a listing to the newest version of each file, under the name of that file.
pub fn newest_versions(mut listed: Vec<Entry>) -> Vec<Entry> {
    sort_by_age(&mut listed);
    let newest: BTreeMap<String, _> =
        listed.into_iter().map(|entry| (split(&entry.key).0.to_owned(), entry.stat)).collect();
    newest.into_iter().map(|(key, stat)| Entry { key, stat }).collect()
}

/// The name of the file to which an object belongs: its own, unless it is a successor.
pub fn updated_name(key: &str) -> &str {
    split(key).0
}

/// The time comes first, because the file itself is replaced again when its lock has ended.
fn sort_by_age(versions: &mut [Entry]) {
    versions.sort_by_key(|version| (version.stat.modified, split(&version.key).1));
}

/// The name of the file, and the number of this version: 0 for the file itself.
fn split(key: &str) -> (&str, u64) {
    let successor = key.rsplit_once('~').filter(|(_, number)| number.len() == DIGITS);
    successor.and_then(|(name, number)| Some((name, number.parse().ok()?))).unwrap_or((key, 0))
}

impl Error {
    /// Whether a bucket that keeps its objects may have answered so: by a lock, or by a role that can only create.
    pub fn is_refusal(&self) -> bool {
        self.kind.is_refusal()
    }
}

impl ErrorKind {
    /// See [`Error::is_refusal`].
    pub fn is_refusal(self) -> bool {
        matches!(self, Self::Locked | Self::Denied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::faults::FaultInjector;

    #[tokio::test]
    async fn the_newest_content_is_read_while_objects_are_locked_and_afterwards() {
        let (bucket, faults) = FaultInjector::over(&Bucket::memory());
        let read = async || bucket.read_updated("a/b", 100).await.unwrap();
        bucket.put("a/b2", "other").await.unwrap();
        assert_eq!(read().await, None);

        for (is_locked, content) in [(true, "1"), (true, "2"), (true, ""), (false, "3"), (true, "4")] {
            faults.lock_objects(is_locked);
            bucket.update("a/b", content.into()).await.unwrap();
            assert_eq!(read().await.unwrap(), content);

            let listed = newest_versions(bucket.list("a/").try_collect().await.unwrap());
            let listed: Vec<_> = listed.iter().map(|entry| (entry.key.as_str(), entry.stat.len)).collect();
            assert_eq!(listed, [("a/b", content.len() as u64), ("a/b2", 5)]);
        }

        assert_eq!(bucket.delete_updated("a/b").await.unwrap_err().kind, ErrorKind::Locked);
        assert_eq!(read().await.unwrap(), "4");
        faults.lock_objects(false);
        bucket.delete_updated("a/b").await.unwrap();
        assert_eq!(read().await, None);
    }

    #[tokio::test]
    async fn a_locked_object_with_the_same_content_counts_as_written() {
        let (bucket, faults) = FaultInjector::over(&Bucket::memory());
        faults.lock_objects(true);
        bucket.put("a", "1").await.unwrap();
        bucket.put("a", "1").await.unwrap();
        assert_eq!(bucket.put("a", "2").await.unwrap_err().kind, ErrorKind::Locked);
        assert_eq!(bucket.create("a", "2").await.unwrap(), crate::bucket::Created::Conflict);
    }
}
