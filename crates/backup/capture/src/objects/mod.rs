//! The object mirror: copies each object once, soon after the metadata references it.
//!
//! ```text
//! metadata events ─▶ ObjectTracker (what to copy) ─▶ copy jobs (parallel) ─▶ index file ─▶ record
//! ```
//! The tracker decides, and the jobs only copy. Only the owner of the archive's writer writes records.

mod copy;
mod full_listing;
mod holes;
mod index_reads;
#[doc(hidden)]
pub mod milvus;
pub(crate) mod misplaced;
mod packing;
mod proving;
pub(crate) mod recording;
pub mod repair;
mod repairing;
mod retention;
pub mod shards;
#[doc(hidden)]
pub mod tracker;

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::time::{Duration, SystemTime};

use async_recursion::async_recursion as boxed;
use eyrie_archive::change::RevisionChanges;
use eyrie_archive::progress::{Count, Reporter};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::index::Proof;
use eyrie_catalog::names::PackId;
use eyrie_catalog::{Entry, Revision, StoredPath};
use eyrie_object_storage::bucket::{Bucket, Purpose};
use eyrie_object_storage::crypto::Recipients;
use eyrie_paged::PagedSet;
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_text::Advice;
use futures::TryStreamExt;
use futures::future::OptionFuture;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use self::copy::{Copier, CopyFault, CopyResult};
use self::full_listing::FullListings;
pub use self::index_reads::IndexReads;
use self::packing::Packing;
use self::proving::Proving;
use self::shards::adoption::{Adoptable, Adoption, AdoptionSummary};
use self::tracker::{FullListing, Miss, ObjectTracker, Recheck, Retry};
use crate::limits::{COPY_RETRY_PAUSE, PIECE_AGE, RECHECK_EVERY_MIN, RECHECK_PER_OBJECT, RECONCILE_EVERY};

/// Copies the objects that the tracker requests, and records them in the archive.
pub struct Mirror {
    tracker: ObjectTracker,
    copier: Copier,
    jobs: JoinSet<Finished>,
    parallel: usize,
    packing: Packing,
    proving: Proving,
    /// Set until the tracker knows the whole index.
    reads: Option<IndexReads>,
    /// Set while the copies of shards are adopted.
    adoption: Option<Adoption>,
    adopted: Option<AdoptionSummary>,
    /// Copied and not recorded yet; several for a directory.
    done: Vec<(String, Vec<Entry>)>,
    done_since: Option<Instant>,
    /// Copied documents: recorded together with the last object that they list.
    documents: Vec<(String, Vec<Entry>)>,
    /// Copies that are cut off, or of a name that was written again meanwhile, with the revisions that reference them.
    wrong_size: Vec<(Entry, Revision, Option<Revision>)>,
    /// Recorded objects that are damaged in the archive, to be copied again.
    to_repair: VecDeque<String>,
    /// Damaged objects being copied.
    repairing: HashSet<String>,
    /// Damaged objects copied again and not recorded yet, each with its damaged file.
    repaired: Vec<(StoredPath, Entry)>,
    /// Names that an expiry is deleting; they must not be written now.
    blocked: PagedSet<String>,
    later: VecDeque<(Instant, String)>,
    reviewed_at: Instant,
    rechecked_at: Instant,
    reconciled_at: Instant,
    count: Count,
    /// The last copy that failed with a transient error.
    last_failure: Option<Error>,
    failures_in_row: u32,
    /// Milvus instances without object backup that were already reported.
    others: BTreeSet<String>,
    /// Messages not reported yet: a machine-readable name and a text.
    messages: Vec<(&'static str, Advice)>,
    full_listings: FullListings,
    /// Why no object was found, once determined.
    why_none: Option<String>,
    /// Whether the failure to write the temporary file of the tables was reported.
    has_table_trouble: bool,
}

/// The result of a background job.
enum Finished {
    Copy(String, Result<CopyResult, CopyFault>),
    /// The source has the archived content.
    Proven(String, Proof),
    Repair(String, Result<Entry, CopyFault>),
    Pack(PackId, Vec<Entry>, Result<(), CopyFault>),
    /// The objects that were written at the source since some time.
    Listing(Result<PagedSet<String>>),
    /// All objects of the source, and how long it took to list them.
    FullListing(Result<FullListing>, Duration),
    /// Like `FullListing`, but in search of objects that were not found.
    Search(Result<FullListing>, Duration),
    Receipts(Result<Box<Adoptable>>),
    ReceiptsRemoved,
}

impl Mirror {
    /// A mirror from one bucket to the archive's; `tracker` has the state of the history.
    pub fn new(tracker: ObjectTracker, from: Bucket, to: Bucket, seal_to: Recipients, parallel: usize) -> Self {
        let from = from.with_purpose(Purpose::Objects);
        let to = to.with_purpose(Purpose::Objects);
        let to_repair = tracker.damaged.clone().into();
        let now = Instant::now();
        Self {
            tracker,
            copier: Copier { avoids_plain_names: false, ..Copier::new(from, to, seal_to) },
            jobs: JoinSet::new(),
            parallel,
            packing: Packing::default(),
            proving: Proving::new(),
            reads: None,
            adoption: None,
            adopted: None,
            done: Vec::new(),
            done_since: None,
            documents: Vec::new(),
            wrong_size: Vec::new(),
            to_repair,
            repairing: HashSet::new(),
            repaired: Vec::new(),
            blocked: PagedSet::new(),
            later: VecDeque::new(),
            reviewed_at: now,
            rechecked_at: now,
            reconciled_at: now,
            count: Count::default(),
            last_failure: None,
            failures_in_row: 0,
            others: BTreeSet::new(),
            messages: Vec::new(),
            full_listings: FullListings::default(),
            why_none: None,
            has_table_trouble: false,
        }
    }

    /// Returns the messages since the last call.
    pub(crate) fn take_messages(&mut self) -> Vec<(&'static str, Advice)> {
        std::mem::take(&mut self.messages)
    }

    /// Reports each Milvus instance in the etcd whose objects are not backed up, once per instance.
    pub(crate) fn report_others(&mut self, milvus: &MilvusBucket, roots: &[String], reporter: &Reporter) {
        let kept: Vec<&String> = self.tracker.references().iter().map(|one| &one.roots().root).collect();
        let others: Vec<&String> = roots.iter().filter(|root| !kept.contains(root)).collect();
        for root in others.into_iter().filter(|root| self.others.insert((*root).clone())) {
            let next = match milvus.root {
                Some(_) => format!(
                    "back up that Milvus to a separate archive, with `root: {root}` in the section `milvus` \
                     (--milvus-root {root})"
                ),
                // without a configured root, all instances that exist at the start are backed up
                None => "restart this backup".into(),
            };
            reporter.info(format!(
                "this etcd has another Milvus at `{root}`. The keys of that Milvus are archived, but its objects are \
                 not. To archive the objects too: {next}"
            ));
        }
    }

    /// The object tracker.
    pub fn tracker(&mut self) -> &mut ObjectTracker {
        &mut self.tracker
    }

    /// Whether the current timeline references this object or it is being copied, so that retention must keep it.
    pub(crate) fn is_in_use(&self, file: &str) -> bool {
        self.tracker.is_in_use(file)
    }

    /// Processes new revisions.
    pub fn follow(&mut self, revisions: &[RevisionChanges]) {
        if let Some(reads) = &mut self.reads {
            return reads.behind.extend(revisions.iter().cloned());
        }
        for revised in revisions {
            self.tracker.follow(revised);
        }
    }

    /// Continues with another tracker, after a gap or on another timeline. Running copy jobs are cancelled.
    pub(crate) fn restart(&mut self, mut tracker: ObjectTracker) {
        self.jobs = JoinSet::new();
        self.packing.reset();
        self.proving = Proving::new();
        self.reads = None;
        self.adoption = None;
        self.later.clear();
        self.done.clear();
        self.documents.clear();
        self.done_since = None;
        self.wrong_size.clear();
        self.repairing.clear();
        self.to_repair = tracker.damaged.clone().into();
        std::mem::swap(&mut self.tracker, &mut tracker);
        self.tracker.adopt(tracker);
    }

    /// After a gap: compares the objects with the archive that were written below `prefix` since this time.
    pub(crate) fn compare_modified(&mut self, prefix: &str, since: SystemTime) {
        self.tracker.await_listing();
        let is_modified = move |modified: Option<SystemTime>| modified.is_none_or(|at| at >= since);
        let listing = self.copier.from.list(prefix);
        let paths = listing
            .try_filter_map(move |entry| std::future::ready(Ok(is_modified(entry.stat.modified).then_some(entry.key))));
        self.jobs.spawn(async move { Finished::Listing(paths.try_collect().await.map_err(Error::from)) });
    }

    /// Starts copy jobs up to the limit.
    pub fn pump(&mut self) {
        if self.is_waiting_for_index() || self.tracker.needs_whole_index() {
            return;
        }
        while let Some((_, path)) = self.later.pop_front_if(|(at, _)| *at <= Instant::now()) {
            self.tracker.failed(&path);
        }
        self.review_absences();
        self.pump_repairs();
        self.list_everything_if_due();
        let small = self.packing.choose(self.tracker.waiting());
        let copying = self.jobs.len() - self.packing.storing.len();
        let room = if self.packing.is_congested() { 0 } else { self.parallel.saturating_sub(copying) };
        for wanted in self.take_unadopted(room) {
            if self.is_blocked(&wanted.path) {
                self.later(wanted.path);
                continue;
            }
            self.start_copy(wanted, small);
        }
        self.store_pack_if_due();
        self.prove_in_background();
    }

    fn is_waiting_for_index(&self) -> bool {
        self.reads.as_ref().is_some_and(IndexReads::is_waiting)
    }

    /// Ends ranges that no longer lack objects, and requests missing objects again: the fewer, the more often.
    fn review_absences(&mut self) {
        if self.reviewed_at.elapsed() >= PIECE_AGE {
            self.reviewed_at = Instant::now();
            self.tracker.end_absences();
            if self.tracker.has_unrecorded_absences() || self.tracker.has_urgent_marks() {
                self.done_since.get_or_insert_with(Instant::now);
            }
        }

        let missing = u32::try_from(self.tracker.absences().count()).unwrap_or(u32::MAX);
        let interval: Duration = RECHECK_PER_OBJECT.saturating_mul(missing).max(RECHECK_EVERY_MIN);
        if self.reconciled_at.elapsed() >= RECONCILE_EVERY {
            self.reconciled_at = Instant::now();
            self.tracker.recheck(Recheck::All);
        } else if missing > 0 && self.rechecked_at.elapsed() >= interval {
            self.rechecked_at = Instant::now();
            self.tracker.recheck(Recheck::Needed);
        }
    }

    fn is_blocked(&self, path: &str) -> bool {
        let inside = || {
            path.ends_with('/') && self.blocked.iter_from(path).next().is_some_and(|blocked| blocked.starts_with(path))
        };
        !self.blocked.is_empty() && (self.blocked.contains(path) || inside())
    }

    /// Marks names that an expiry is deleting: they count as not archived, and are not written before
    /// [`Mirror::unblock`].
    pub(crate) fn block(&mut self, gone: impl IntoIterator<Item = String>) {
        for path in gone {
            self.tracker.given_up(&path);
            self.blocked.insert(path);
        }
    }

    /// An earlier writer was deleting objects and may only be paused: no copy gets a name that it could know.
    pub(crate) fn avoid_plain_names(&mut self) {
        self.copier.avoids_plain_names = true;
    }

    /// Ends the effect of [`Mirror::block`].
    pub(crate) fn unblock(&mut self) {
        self.blocked.clear();
    }

    /// Waits for the next copy to complete; pends forever if none is running.
    ///
    /// # Errors
    /// A copy failed permanently.
    #[boxed]
    pub async fn next(&mut self) -> Result<()> {
        let is_waiting = self.is_waiting_for_index();
        let is_comparing = self.tracker.is_comparing();
        let read = OptionFuture::from(self.reads.as_mut().map(IndexReads::next));
        let ended = tokio::select! {
            biased;
            Some(read) = read => {
                self.take_in_read(read?);
                return Ok(());
            }
            Some(ended) = self.jobs.join_next(), if !is_waiting => ended,
            // the comparison continues after whatever else is ready
            () = tokio::task::yield_now(), if is_comparing && !is_waiting => return Ok(()),
            else => return std::future::pending().await,
        };
        self.take_in(ended)?;
        while let Some(ended) = self.jobs.try_join_next() {
            self.take_in(ended)?;
        }
        Ok(())
    }

    fn take_in(&mut self, ended: Result<Finished, JoinError>) -> Result<()> {
        let stopped =
            |cause: JoinError| Error::new(ErrorKind::Internal, "a copy task stopped unexpectedly").caused_by(cause);
        match ended.map_err(stopped)? {
            Finished::Copy(_, Ok(CopyResult { copied, unstored: Some(file), .. })) => {
                copied.into_iter().try_for_each(|one| self.add_to_pack(one, &file))?;
            }
            Finished::Copy(path, Ok(result)) => self.take_in_copy(path, result),
            Finished::Proven(path, proof) => self.take_in_proven(path, proof),
            Finished::Pack(id, objects, outcome) => self.take_in_pack(id, objects, outcome)?,
            Finished::Copy(path, Err(CopyFault::Missed(miss))) => self.take_in_miss(path, miss),
            Finished::Copy(path, Err(CopyFault::Transient(error))) => {
                self.note_failure(error);
                self.later(path);
            }
            Finished::Copy(_, Err(CopyFault::Permanent(error))) => return Err(error),
            Finished::Repair(path, outcome) => self.take_in_repair(&path, outcome),
            Finished::Receipts(outcome) => self.take_in_receipts(outcome)?,
            Finished::FullListing(listed, took) => self.take_in_full_listing(listed, took),
            Finished::Search(listed, took) => self.take_in_search(listed, took),
            Finished::ReceiptsRemoved => self.adoption = None,
            Finished::Listing(paths) => {
                if let Err(error) = &paths {
                    let what = "every object is read and compared, because it is unknown which objects were \
                                written during the gap";
                    let message = Advice::from(format!("{what}: {}. Next: ", error.what()));
                    self.messages.push(("objects", error.advice().into_iter().fold(message, Advice::and)));
                }
                self.tracker.compare_modified(paths.as_ref().ok());
            }
        }
        Ok(())
    }

    fn note_failure(&mut self, error: Error) {
        self.failures_in_row += 1;
        self.last_failure = Some(error);
    }

    fn take_in_copy(&mut self, path: String, CopyResult { copied, document, is_cut, .. }: CopyResult) {
        self.failures_in_row = 0;
        self.done_since.get_or_insert_with(Instant::now);
        self.count.objects += copied.len() as u64;
        self.count.bytes += copied.iter().map(|one| one.len).sum::<u64>();
        if let Some(bytes) = document {
            self.tracker.read_document(&path, &bytes, !copied.is_empty());
            self.tracker.copied(&path);
            return self.documents.push((path, copied));
        }

        let len = copied.first().map(|one| one.len).or_else(|| self.tracker.content(&path).map(|content| content.len));
        if let Some(len) = len.filter(|len| is_cut || !self.tracker.allows_len(&path, *len)) {
            if let Some(one) = copied.into_iter().next()
                && let Some((from, to)) = self.tracker.keep_wrong_size(&path)
            {
                self.wrong_size.push((one, from, to));
            }
            self.take_in_miss(path, if is_cut { Miss::Cut(len) } else { Miss::OtherSize(len) });
        } else if copied.is_empty() {
            self.tracker.unchanged(&path);
        } else {
            self.tracker.copied(&path);
            self.done.push((path, copied));
        }
    }

    fn take_in_miss(&mut self, path: String, miss: Miss) {
        if miss == Miss::NotFound {
            self.tracker.search_for(&path);
        }
        if self.tracker.not_found(&path, miss) == Retry::Later {
            self.later(path);
        }
    }

    /// Fails after this many consecutive failed copies.
    ///
    /// # Errors
    /// The last failure.
    pub(crate) fn give_up_after(&mut self, failures: u32) -> Result<()> {
        if self.failures_in_row < failures {
            return Ok(());
        }
        let unknown = || Error::new(ErrorKind::Internal, "objects cannot be copied");
        let error = self.last_failure.take().unwrap_or_else(unknown);
        Err(error.context(format!("{failures} consecutive object copies failed; last error")))
    }

    fn later(&mut self, path: String) {
        self.later.push_back((Instant::now() + COPY_RETRY_PAUSE, path));
    }

    /// Whether nothing is pending and everything is recorded.
    pub fn is_settled(&self) -> bool {
        self.tracker.open_count() == 0
            && !self.has_copies()
            && self.documents.is_empty()
            && self.jobs.is_empty()
            && self.packing.filling.is_none()
            && self.reads.as_ref().is_none_or(IndexReads::is_idle)
            && !self.is_retrying()
    }

    /// Whether objects that were missing or damaged are being tried again, or the outcome is not recorded yet.
    pub(crate) fn is_retrying(&self) -> bool {
        let is_repairing = !(self.to_repair.is_empty() && self.repairing.is_empty() && self.repaired.is_empty());
        let is_undecided = self.tracker.is_rechecking() || self.tracker.is_searching();
        is_repairing || is_undecided || self.tracker.has_unrecorded_absences()
    }

    /// The current progress.
    pub fn count(&self) -> Count {
        Count { open: self.tracker.open_count() as u64, ..self.count }
    }

    /// Returns the last transient copy failure, once.
    pub(crate) fn take_failure(&mut self) -> Option<Error> {
        self.last_failure.take()
    }
}
