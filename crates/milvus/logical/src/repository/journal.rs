//! Journal of a restore, stored with the backup, so that an interrupted restore can be resumed.
//!
//! ```text
//! <name>/eyrie/restores/<target>/collection.json   the collection being filled; finally its number of rows
//!                               /working.json      lock of the active restore
//!                               /aliases.json      aliases of a collection that release 0.2 dropped for it
//!                               /<segment>.json    written before the import; then with its task; then with its rows
//! ```
//!
//! Each segment is imported once: completed imports are skipped, running ones are awaited. If it is unknown whether
//! Milvus received an import, the restore stops with an error. The journal is deleted when the complete restore has
//! finished.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use eyrie_basics::UnixMillis;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_object_storage as storage;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use crate::repository::checksums::short_hash;
use crate::repository::{delete_in_order, list_folders, read_record};
use crate::{Error, ErrorKind, Result, locked};
use eyrie_object_storage::lock::{LockGuard, LockRecord};

/// Folder of all journals, relative to the backup folder.
pub(crate) const FOLDER: &str = "eyrie/restores";
const HEAD: &str = "collection.json";
const ALIASES: &str = "aliases.json";
const WORKING: &str = "working.json";

/// Journal entry of a collection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    /// Host and port of Milvus.
    pub(crate) milvus: String,
    /// Name of the collection in Milvus.
    pub(crate) target: String,
    /// Collection id; 0 until Milvus has created it.
    pub(crate) collection_id: i64,
    /// Number of rows before the restore.
    pub(crate) before: u64,
    /// Folder of temporary copies in Milvus's storage, if Milvus can't read the backup in place.
    pub(crate) temporary: String,
    pub(crate) began_ms: u64,
    /// Requested steps, to detect a restore that needs others.
    #[serde(default)]
    pub(crate) wanted: String,
    /// Number of rows, once the collection is complete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rows: Option<u64>,
    /// An error that resuming can't fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) wrong: Option<String>,
    /// Whether the collection's number of rows could be checked only within a range.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_bounded: bool,
    /// The ID of the collection that this one replaces, from just before the renaming until it is dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) replaced_id: Option<i64>,
    /// The lowest new timestamp of rows that go into an existing collection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rows_from: Option<u64>,
    /// The TTL that this collection had then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ttl_secs: Option<u64>,
    /// Whether Milvus has rejected a property, an index or the load of the complete collection.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_rejected_steps: bool,
}

/// Journal entry of an import of one or more segments.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SubmittedImport {
    /// Milvus's task id; `None` if it is unknown whether the import was started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) task: Option<String>,
    /// Number of imported rows, once completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) rows: Option<u64>,
    /// Number of rows that Milvus was given, if it is exact. A later run may be unable to select them again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) selected: Option<u64>,
    /// The other segments of the same import.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) with: Vec<i64>,
}

/// Journal of one collection in one Milvus.
pub(crate) struct Journal {
    bucket: Bucket,
    head: Mutex<Option<Head>>,
    segments: Mutex<BTreeMap<i64, SubmittedImport>>,
    /// Aliases of the replaced collection. They outlast [`Journal::clear`]: Milvus no longer knows them.
    aliases: Mutex<BTreeSet<String>>,
    /// The backup storage is read-only: no journal is written.
    silent: AtomicBool,
}

impl Journal {
    /// Reads the journal of a restore to `target` in the Milvus at `milvus`, if it is in `known`.
    ///
    /// # Errors
    /// The storage failed.
    pub(crate) async fn read(
        folder: &Bucket,
        known: &BTreeSet<String>,
        milvus: &str,
        target: &CollectionName,
    ) -> Result<Journal> {
        let word = short_hash(format!("{milvus} {target}"));
        let bucket = folder.below(&format!("{FOLDER}/{word}"))?;
        // An unreadable entry counts as missing: the restore then reports the existing collection.
        let head: Option<Head> = if known.contains(&word) { read_record(&bucket, HEAD).await? } else { None };
        let mut segments = BTreeMap::new();
        if head.is_some() {
            let keys: Vec<_> = bucket.list("").try_collect().await?;
            let ids = keys.into_iter().filter_map(|entry| entry.key.strip_suffix(".json")?.parse::<i64>().ok());
            let found = futures::stream::iter(ids).map(|id| {
                let bucket = &bucket;
                async move {
                    let handed: SubmittedImport = read_record(bucket, &key(id)).await?.unwrap_or_default();
                    Ok::<_, storage::Error>((id, handed))
                }
            });
            segments = found.buffer_unordered(bucket.parallel()).try_collect().await?;
        }
        let aliases = if known.contains(&word) { read_record(&bucket, ALIASES).await? } else { None };
        let aliases = Mutex::new(aliases.unwrap_or_default());
        let head = Mutex::new(head);
        let segments = Mutex::new(segments);
        Ok(Journal { bucket, head, segments, aliases, silent: AtomicBool::new(false) })
    }

    /// A journal that is not stored, for rows that are not part of a backup.
    pub(crate) fn of_nothing(bucket: &Bucket) -> Journal {
        let head = Mutex::default();
        let segments = Mutex::default();
        Journal { bucket: bucket.clone(), head, segments, aliases: Mutex::default(), silent: AtomicBool::new(true) }
    }

    /// Locks the collection for this run. Returns `None` if the backup storage is read-only.
    ///
    /// # Errors
    /// Another restore holds the lock, or the storage failed.
    pub(crate) async fn claim(&self, target: &CollectionName, reporter: &Reporter) -> Result<Option<LockGuard>> {
        let busy = |writer: &str| Error::new(ErrorKind::Exists, format!("{target} is being restored by {writer}"));
        match LockGuard::take(&self.bucket, WORKING).await {
            Ok(claim) => claim.map(Some).map_err(|taken| busy(&taken.0)),
            Err(error) if error.kind == storage::ErrorKind::Denied => {
                reporter.warn(format!(
                    "cannot write to {}: if this restore is interrupted, it cannot be resumed and starts from the \
                     beginning",
                    self.bucket
                ));
                self.silent.store(true, Ordering::Relaxed);
                Ok(None)
            }
            Err(why) => Err(why.into()),
        }
    }

    /// The active restore of this collection, if any.
    pub(crate) async fn worker(&self) -> Result<Option<String>> {
        if self.head().is_none() {
            return Ok(None);
        }
        Ok(LockRecord::find_owner(&self.bucket, WORKING).await?)
    }

    /// The collection's entry.
    pub(crate) fn head(&self) -> Option<Head> {
        locked(&self.head).clone()
    }

    /// All imports, by first segment id.
    pub(crate) fn segments(&self) -> BTreeMap<i64, SubmittedImport> {
        locked(&self.segments).clone()
    }

    /// Whether it is known of every import that Milvus has received it. Otherwise the collection cannot be resumed.
    pub(crate) fn are_imports_known(&self) -> bool {
        locked(&self.segments).values().all(|import| import.task.is_some() || import.rows.is_some())
    }

    /// The aliases of the collections that this restore has replaced, until the new one has them.
    pub(crate) fn aliases(&self) -> BTreeSet<String> {
        locked(&self.aliases).clone()
    }

    /// Deletes the recorded aliases.
    pub(crate) async fn forget_aliases(&self) -> Result<()> {
        if !self.aliases().is_empty() {
            self.delete(ALIASES).await?;
        }
        locked(&self.aliases).clear();
        Ok(())
    }

    /// Records the collection, before it is created.
    pub(crate) async fn begin(&self, head: Head) -> Result<()> {
        self.write(HEAD, &head).await?;
        *locked(&self.head) = Some(head);
        Ok(())
    }

    /// Updates the collection's entry.
    pub(crate) async fn change(&self, change: impl FnOnce(&mut Head)) -> Result<()> {
        let Some(mut head) = self.head() else { return Ok(()) };
        change(&mut head);
        self.begin(head).await
    }

    /// Records an import before it is started, with the number of its rows if that is exact.
    pub(crate) async fn announce(&self, segments: &[i64], selected: Option<u64>) -> Result<()> {
        self.record(segments, SubmittedImport { selected, ..SubmittedImport::default() }).await
    }

    /// Records the state of an import.
    pub(crate) async fn hand(&self, segments: &[i64], task: Option<&str>, rows: Option<u64>) -> Result<()> {
        let earlier = segments.first().and_then(|first| locked(&self.segments).get(first).cloned()).unwrap_or_default();
        self.record(segments, SubmittedImport { task: task.map(str::to_owned), rows, ..earlier }).await
    }

    /// Writes the entry of an import under its first segment id.
    async fn record(&self, segments: &[i64], import: SubmittedImport) -> Result<()> {
        let Some((first, with)) = segments.split_first() else { return Ok(()) };
        let handed = SubmittedImport { with: with.to_vec(), ..import };
        self.write(&key(*first), &handed).await?;
        locked(&self.segments).insert(*first, handed);
        Ok(())
    }

    /// Removes the entry of a rejected import, so that it can be repeated.
    pub(crate) async fn take_back(&self, segments: &[i64]) -> Result<()> {
        let Some(id) = segments.first().copied() else { return Ok(()) };
        self.delete(&key(id)).await?;
        locked(&self.segments).remove(&id);
        Ok(())
    }

    /// Deletes all entries but not the lock and the aliases, to start again.
    pub(crate) async fn clear(&self) -> Result<()> {
        *locked(&self.head) = None;
        locked(&self.segments).clear();
        // Delete the collection's entry last: leftover segment entries without it would be attributed to the next
        // restore.
        self.delete_matching(|key| !is_claim(key) && key != HEAD && key != ALIASES).await?;
        self.delete(HEAD).await
    }

    /// Deletes the journal, including the lock. Aliases that no collection has got yet stay for the next run.
    pub(crate) async fn forget(&self) -> Result<()> {
        self.clear().await?;
        self.delete_matching(is_claim).await
    }

    async fn delete_matching(&self, matches: fn(&str) -> bool) -> Result<()> {
        if self.silent.load(Ordering::Relaxed) {
            return Ok(());
        }
        let entries: Vec<_> = self.bucket.list("").try_collect().await?;
        for entry in entries.iter().filter(|entry| matches(&entry.key)) {
            self.bucket.delete(&entry.key).await?;
        }
        Ok(())
    }

    async fn delete(&self, key: &str) -> Result<()> {
        if self.silent.load(Ordering::Relaxed) { Ok(()) } else { Ok(self.bucket.delete(key).await?) }
    }

    async fn write<T: Serialize>(&self, key: &str, what: &T) -> Result<()> {
        if self.silent.load(Ordering::Relaxed) {
            return Ok(());
        }
        Ok(self.bucket.put(key, serde_json::to_vec(what).unwrap_or_default()).await?)
    }
}

/// Folder names of all journals of a backup.
///
/// # Errors
/// The storage failed.
pub(crate) async fn known(folder: &Bucket) -> Result<BTreeSet<String>> {
    Ok(list_folders(&folder.below(FOLDER)?).await?.into_iter().collect())
}

/// A collection of an unfinished restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unfinished {
    /// Name of the collection in Milvus.
    pub target: String,
    /// Host and port of Milvus.
    pub milvus: String,
    /// The active restore, if any.
    pub worker: Option<String>,
    /// Number of rows, if this collection is complete and others of the same restore are not.
    pub rows: Option<u64>,
}

/// Lists the unfinished restores of a backup.
///
/// # Errors
/// The storage failed.
pub(crate) async fn unfinished(folder: &Bucket) -> Result<Vec<Unfinished>> {
    let mut found = Vec::new();
    for word in known(folder).await? {
        let bucket = folder.below(&format!("{FOLDER}/{word}"))?;
        let Some(head) = read_record::<Head>(&bucket, HEAD).await? else { continue };
        let worker = LockRecord::find_owner(&bucket, WORKING).await?;
        found.push(Unfinished { target: head.target, milvus: head.milvus, worker, rows: head.rows });
    }
    Ok(found)
}

/// Deletes all journals of a backup.
///
/// # Errors
/// The storage failed.
pub(crate) async fn forget_all(folder: &Bucket) -> Result<()> {
    for word in known(folder).await? {
        delete_in_order(&folder.below(&format!("{FOLDER}/{word}"))?, "").await?;
    }
    Ok(())
}

impl Head {
    /// The first entry of a journal.
    pub(crate) fn new(milvus: &str, target: &CollectionName, temporary: String, wanted: String) -> Head {
        let began_ms = UnixMillis::now().unsigned();
        Head { milvus: milvus.to_owned(), target: target.to_string(), temporary, began_ms, wanted, ..Head::default() }
    }

    /// Whether this entry is about a collection of this name, and has no error.
    pub(crate) fn is_resumable_in(&self, collection: &CollectionName) -> bool {
        self.wrong.is_none() && self.target == collection.to_string()
    }
}

/// Whether an object belongs to the lock.
fn is_claim(key: &str) -> bool {
    key.starts_with("working")
}

fn key(segment: i64) -> String {
    format!("{segment}.json")
}
