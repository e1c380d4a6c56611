//! Finds objects that have moved since their entries were read: retention rewrites packs, and a repair stores a new file.
//! A damaged one is read from another copy of the archive.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use eyrie_catalog::{Entry, StoredPath, names};
use tokio::sync::Mutex;

use super::HeldFiles;
use crate::damage::{is_damage, is_unusable};
use crate::limits::{MOVES_CHECKED_EVERY, MOVES_FOLLOWED_MAX};
use crate::unguarded::catalog;
use crate::unguarded::download::locate;
use crate::unguarded::index::{Lookup, open_lookup};
use crate::{ErrorKind, Result};

/// The object index, which is read only as far as needed, and again when it is outdated.
#[derive(Debug)]
pub struct CurrentIndex {
    files: HeldFiles,
    /// Objects that were read from another copy.
    taken_elsewhere: AtomicU64,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// With the time before its catalog was read.
    lookup: Option<(Arc<Lookup>, Instant)>,
    /// The file that last turned out to be damaged rather than replaced, and when.
    damaged: Option<(StoredPath, Instant)>,
}

impl CurrentIndex {
    /// Reads nothing yet.
    pub fn new(files: &HeldFiles) -> Self {
        Self { files: files.clone(), taken_elsewhere: AtomicU64::new(0), state: Mutex::default() }
    }

    /// How many objects were damaged, and were read from another copy of the archive.
    pub fn count_taken_elsewhere(&self) -> u64 {
        self.taken_elsewhere.load(Ordering::Relaxed)
    }

    /// The index of a catalog that was read at any time, or after `not_before`.
    ///
    /// # Errors
    /// The catalog or the index can't be read.
    pub async fn lookup(&self, not_before: Option<Instant>) -> Result<Arc<Lookup>> {
        let mut state = self.state.lock().await;
        if let Some((lookup, _)) = state.lookup.as_ref().filter(|(_, read_at)| Some(*read_at) >= not_before) {
            return Ok(lookup.clone());
        }

        let read_at = Instant::now();
        let bucket = &self.files.bucket;
        let lookup = Arc::new(open_lookup(bucket, &catalog::read_recent(bucket, None).await?.catalog));
        state.lookup = Some((lookup.clone(), read_at));
        Ok(lookup)
    }

    /// If `outcome` says that the file of an entry is missing or damaged, repeats `read` where the same content is now.
    /// Returns the last entry that was tried in this archive, and the outcome.
    pub async fn follow<T, F: Future<Output = Result<T>>>(
        &self,
        mut entry: Entry,
        mut outcome: Result<T>,
        read: impl Fn(HeldFiles, Entry) -> F,
    ) -> (Entry, Result<T>) {
        for _ in 0..MOVES_FOLLOWED_MAX {
            if !outcome.as_ref().is_err_and(is_damage) {
                break;
            }
            match self.find_moved(&entry).await {
                Ok(Some(moved)) => (entry, outcome) = (moved.clone(), read(self.files.clone(), moved).await),
                // the object is not known to be damaged
                Err(error) if matches!(error.kind, ErrorKind::Storage(_)) && !is_damage(&error) => {
                    return (entry, Err(error));
                }
                Ok(None) | Err(_) => break,
            }
        }
        if outcome.as_ref().is_err_and(is_unusable) {
            for copy in self.files.other_copies().await {
                if let Ok(value) = read(self.files.in_copy(&copy.archive), copy.locate(&entry).await).await {
                    self.taken_elsewhere.fetch_add(1, Ordering::Relaxed);
                    return (entry, Ok(value));
                }
            }
        }
        (entry, outcome)
    }

    /// Calls `read` for an object, and [follows](Self::follow) it if that fails.
    ///
    /// # Errors
    /// That of `read`, if no place has the object.
    pub async fn read_anywhere<T, F: Future<Output = Result<T>>>(
        &self,
        entry: &Entry,
        read: impl Fn(HeldFiles, Entry) -> F,
    ) -> Result<T> {
        let outcome = read(self.files.clone(), entry.clone()).await;
        self.follow(entry.clone(), outcome, read).await.1
    }

    async fn find_moved(&self, entry: &Entry) -> Result<Option<Entry>> {
        let failed_at = Instant::now();
        if let Ok(Some(moved)) = find_in(&*self.lookup(None).await?, entry).await {
            return Ok(Some(moved));
        }

        let (file, _) = locate(&entry.stored.path);
        let is_known = |(damaged, at): &(StoredPath, Instant)| *damaged == file && at.elapsed() < MOVES_CHECKED_EVERY;
        if self.state.lock().await.damaged.as_ref().is_some_and(is_known) {
            return Ok(None);
        }

        // a move is recorded before the old file is deleted
        let moved = find_in(&*self.lookup(Some(failed_at)).await?, entry).await?;
        if moved.is_none() {
            self.state.lock().await.damaged = Some((file, failed_at));
        }
        Ok(moved)
    }
}

/// The entry with another place of the same content. Its `source` may be any name.
async fn find_in(lookup: &Lookup, entry: &Entry) -> Result<Option<Entry>> {
    let Some(source) = names::object_source(&entry.stored.path) else { return Ok(None) };
    let is_moved = |other: &Entry| other.hash == entry.hash && other.stored.path != entry.stored.path;
    let versions = lookup.versions(&source).await?;
    if versions.iter().any(|version| version.stored.path == entry.stored.path) {
        return Ok(None);
    }
    Ok(versions.into_iter().rfind(is_moved).map(|moved| Entry { stored: moved.stored, ..entry.clone() }))
}
