//! Reads the index for a tracker that began without it: the entries that each revision touches, and later all.

use std::collections::VecDeque;
use std::sync::Arc;

use eyrie_archive::change::RevisionChanges;
use eyrie_archive::unguarded::index::{Lookup, open_lookup, read_index};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::{Catalog, Index, Line, Revision, SourcePath};
use eyrie_milvus_formats::References;
use eyrie_object_storage::bucket::{Bucket, Purpose};
use tokio::task::{JoinError, JoinSet, spawn_blocking};
use tokio::time::Instant;

use super::Mirror;
use super::tracker::{Basis, Known, ObjectTracker, ReadRevision};
use crate::limits::{COPY_RETRY_PAUSE, OBJECTS_COMPARED_AT_ONCE, REVISIONS_BEHIND_MAX, WHOLE_INDEX_AFTER};

/// The reads for a partial tracker, and the revisions that wait for them.
#[derive(Debug)]
pub struct IndexReads {
    basis: Basis,
    /// The state in which `lookup` searches. Any state since the start serves for entries that this run has not changed.
    catalog: Arc<Catalog>,
    lookup: Arc<Lookup>,
    /// A revision that is read, but not tracked. Nothing else may change the tracker meanwhile.
    waiting: Option<ReadRevision>,
    pub(super) behind: VecDeque<RevisionChanges>,
    entries: JoinSet<Result<Index>>,
    whole: JoinSet<Result<Known>>,
    whole_due_at: Instant,
    failed_at: Option<Instant>,
    is_damaged: bool,
    /// Damaged objects, whose repair needs their entries.
    pub(super) to_repair: Vec<String>,
}

/// The outcome of a read.
pub(super) enum IndexRead {
    Entries(Result<Index>),
    Whole(Result<Known>),
}

impl IndexReads {
    /// Prepares to continue at revision `at` without reading the whole index; `None` if that is not safe.
    ///
    /// # Errors
    /// The archive's bucket failed.
    pub async fn begin(
        archive: &Bucket,
        catalog: &Catalog,
        milvus: &[References],
        at: Revision,
    ) -> Result<Option<Self>> {
        let Some(witnesses) = ObjectTracker::witnesses(milvus, catalog, at) else { return Ok(None) };
        let lookup = Arc::new(open_lookup(archive, catalog));
        let index = match read_entries(lookup.clone(), witnesses.clone()).await {
            Err(error) if error.kind == ErrorKind::IndexDamaged => return Ok(None),
            index => index?,
        };

        Ok(ObjectTracker::is_confirmed_by(&witnesses, &index, catalog, at).then(|| Self {
            basis: Basis::of(catalog),
            catalog: Arc::new(catalog.clone()),
            lookup,
            waiting: None,
            behind: VecDeque::new(),
            entries: JoinSet::new(),
            whole: JoinSet::new(),
            whole_due_at: Instant::now() + WHOLE_INDEX_AFTER,
            failed_at: None,
            is_damaged: false,
            to_repair: Vec::new(),
        }))
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Whether no revision and no repair waits for the index.
    pub(super) fn is_idle(&self) -> bool {
        !self.is_waiting() && self.behind.is_empty() && self.to_repair.is_empty()
    }

    /// Waits for a read to end; pends forever if none is running.
    pub(super) async fn next(&mut self) -> Result<IndexRead, JoinError> {
        tokio::select! {
            biased;
            Some(entries) = self.entries.join_next() => entries.map(IndexRead::Entries),
            Some(whole) = self.whole.join_next() => whole.map(IndexRead::Whole),
            else => std::future::pending().await,
        }
    }

    fn track_waiting(&mut self, tracker: &mut ObjectTracker, index: &Index) {
        if let Some(read) = self.waiting.take() {
            tracker.learn(&read, index, &self.catalog, self.basis);
            tracker.track_revision(read);
        }
    }

    /// Tracks revisions up to the first one that needs a read.
    fn track_behind(&mut self, tracker: &mut ObjectTracker) {
        while self.entries.is_empty() {
            if self.waiting.is_none() {
                self.waiting = self.behind.pop_front().map(|revised| tracker.read_revision(&revised));
            }
            let Some(paths) = self.waiting.as_ref().map(|read| tracker.unknown_paths(read)) else { return };
            if paths.is_empty() {
                self.track_waiting(tracker, &Index::new());
            } else if self.failed_at.is_none() {
                self.entries.spawn(read_entries(self.lookup.clone(), paths));
            } else {
                return;
            }
        }
    }
}

impl Mirror {
    /// Continues with a tracker from [`ObjectTracker::resume`].
    pub fn read_index_later(&mut self, reads: IndexReads) {
        self.reads = Some(reads);
    }

    /// Continues the reading of the index, if the run began without it. Returns `true` once if the index is damaged; the
    /// reads are repeated until it is rebuilt.
    ///
    /// # Errors
    /// The index has been unreadable for too many revisions.
    pub fn continue_reading(&mut self, catalog: &Catalog) -> Result<bool> {
        let Some(reads) = &mut self.reads else { return Ok(false) };
        if reads.failed_at.take_if(|at| at.elapsed() >= COPY_RETRY_PAUSE).is_some() {
            // a merge may have replaced the files that were known
            reads.catalog = Arc::new(catalog.clone());
            reads.lookup = Arc::new(open_lookup(&self.copier.to.with_purpose(Purpose::Metadata), catalog));
        }
        if reads.behind.len() > REVISIONS_BEHIND_MAX && reads.failed_at.is_some() {
            return Err(Error::new(ErrorKind::Internal, "the object index cannot be read, so no object is copied"));
        }

        if catalog.is_index_rebuilt() {
            self.tracker.doubt_index();
        }

        let is_due =
            Instant::now() >= reads.whole_due_at || !reads.to_repair.is_empty() || self.tracker.needs_whole_index();
        if is_due && reads.whole.is_empty() && reads.failed_at.is_none() && !self.tracker.is_comparing() {
            reads.whole.spawn(read_whole(self.copier.to.with_purpose(Purpose::Metadata), catalog.clone(), reads.basis));
        }
        reads.track_behind(&mut self.tracker);
        let is_damaged = std::mem::take(&mut reads.is_damaged);

        if !reads.is_waiting() {
            self.tracker.compare_some(OBJECTS_COMPARED_AT_ONCE);
        }
        if let Some(reads) = self.reads.take_if(|_| !self.tracker.is_partial()) {
            self.repair(reads.to_repair);
        }
        Ok(is_damaged)
    }

    pub(super) fn take_in_read(&mut self, read: IndexRead) {
        let Some(reads) = &mut self.reads else { return };
        let outcome = match read {
            IndexRead::Entries(index) => index.map(|index| reads.track_waiting(&mut self.tracker, &index)),
            IndexRead::Whole(known) => known.map(|known| self.tracker.learn_all(known)),
        };
        if let Err(error) = outcome {
            reads.failed_at = Some(Instant::now());
            reads.is_damaged |= error.kind == ErrorKind::IndexDamaged;
            self.last_failure = Some(error);
        }
    }
}

async fn read_entries(lookup: Arc<Lookup>, paths: Vec<String>) -> Result<Index> {
    let mut index = Index::new();
    for source in paths.into_iter().filter_map(|path| SourcePath::new(path).ok()) {
        index.take(lookup.versions(&source).await?.into_iter().map(Line::Mirrored));
    }
    Ok(index)
}

async fn read_whole(archive: Bucket, catalog: Catalog, basis: Basis) -> Result<Known> {
    let index = read_index(&archive, &catalog).await?;
    Ok(spawn_blocking(move || Known::as_of(&index, &catalog, basis)).await?)
}
