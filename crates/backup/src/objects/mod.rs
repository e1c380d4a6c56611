//! The object mirror: copies each object once, soon after the metadata references it.
//!
//! ```text
//! metadata events ─▶ ObjectTracker (what to copy) ─▶ copy jobs (parallel) ─▶ index file ─▶ record
//! ```
//! The tracker decides, and the jobs only copy. Only the owner of the archive's writer writes records.

mod copy;
mod holes;
pub mod milvus;
pub mod misplaced;
pub mod rebuild;
pub mod repair;
pub mod tracker;

use std::collections::{BTreeSet, HashSet, VecDeque};

use async_recursion::async_recursion as boxed;
use eyrie_archive::index::encode_piece;
use eyrie_archive::record::{HoleHealed, ObjectsMirrored};
use eyrie_archive::{Catalog, Line, RecordBody, ReferencedRange, Revision, SourcePath, limits::NAMED_MAX, names};
use eyrie_milvus::Release;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::ids;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::copy::{Copied, CopyFault, CopyResult};
use self::milvus::MilvusBucket;
use self::tracker::{Content, IndexUpdate, NewHole, ObjectTracker, Verdict};
use crate::change::RevisionChanges;
use crate::limits::{COPY_RETRY_PAUSE, PIECE_AGE, PIECE_OBJECTS_MAX};
use crate::progress::{Count, Reporter};
use crate::repository::catalog::{Writer, now};
pub use crate::repository::index::read_index;
pub(crate) use crate::repository::index::unusable_index;
use crate::repository::upload;
use crate::{Error, ErrorKind, Result};

/// Copies the objects that the tracker requests, and records them in the archive.
pub struct Mirror {
    tracker: ObjectTracker,
    from: Bucket,
    to: Bucket,
    seal_to: Recipients,
    jobs: JoinSet<(String, Result<CopyResult, CopyFault>)>,
    parallel: usize,
    /// Copied and not recorded yet; several for a directory.
    done: Vec<(String, Vec<Copied>)>,
    done_since: Option<Instant>,
    /// Copied documents: recorded together with the last object that they list.
    documents: Vec<(String, Vec<Copied>)>,
    /// Recorded objects that are damaged in the archive, to be copied again.
    to_repair: VecDeque<String>,
    /// Damaged objects being copied.
    repairing: HashSet<String>,
    /// Damaged objects copied again and not recorded yet.
    repaired: Vec<Copied>,
    /// Names that an expiry is deleting; they must not be written now.
    blocked: HashSet<String>,
    later: VecDeque<(Instant, String)>,
    holes: Vec<NewHole>,
    count: Count,
    /// The last copy that failed with a transient error.
    last_failure: Option<Error>,
    failures_in_row: u32,
    /// Milvus instances without object backup that were already reported.
    others: BTreeSet<String>,
    /// Messages not reported yet: a machine-readable name and a text.
    messages: Vec<(&'static str, String)>,
    /// The unknown Milvus release that was already reported.
    reported_release: Option<String>,
    /// Why no object was found, once determined.
    why_none: Option<String>,
}

impl std::fmt::Debug for Mirror {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mirror").field("count", &self.count).finish_non_exhaustive()
    }
}

impl Mirror {
    /// A mirror from one bucket to the archive's; `tracker` has the state of the history.
    pub fn new(mut tracker: ObjectTracker, from: Bucket, to: Bucket, seal_to: Recipients, parallel: usize) -> Self {
        let holes = tracker.new_parse_error().into_iter().collect();
        Self {
            tracker,
            from,
            to,
            seal_to,
            jobs: JoinSet::new(),
            parallel,
            done: Vec::new(),
            done_since: None,
            documents: Vec::new(),
            to_repair: VecDeque::new(),
            repairing: HashSet::new(),
            repaired: Vec::new(),
            blocked: HashSet::new(),
            later: VecDeque::new(),
            holes,
            count: Count::default(),
            last_failure: None,
            failures_in_row: 0,
            others: BTreeSet::new(),
            messages: Vec::new(),
            reported_release: None,
            why_none: None,
        }
    }

    /// Reports an unknown Milvus release, once per release.
    fn note_release(&mut self) {
        let release = self.tracker.references().iter().find_map(|one| one.unknown_release());
        let Some(release) = release.filter(|release| self.reported_release.as_deref() != Some(release)) else { return };
        let message = format!(
            "Milvus {release} is not known to this version of eyrie ({} are). Objects that its keys reference are \
             archived, but from the first key of an unknown kind on, objects may be missing. Next: use a newer version \
             of eyrie, or test a restore (eyrie backup drill)",
            Release::KNOWN
        );
        self.reported_release = Some(release.to_owned());
        self.messages.push(("milvus-release", message));
    }

    /// Returns the messages since the last call.
    pub fn take_messages(&mut self) -> Vec<(&'static str, String)> {
        self.note_release();
        std::mem::take(&mut self.messages)
    }

    /// Reports each Milvus instance in the etcd whose objects are not backed up, once per instance.
    pub fn report_others(&mut self, milvus: &MilvusBucket, roots: &[String], reporter: &Reporter) {
        let kept: Vec<&String> = self.tracker.references().iter().map(|one| &one.roots().root).collect();
        let others: Vec<&String> = roots.iter().filter(|root| !kept.contains(root)).collect();
        for root in others.into_iter().filter(|root| self.others.insert((*root).clone())) {
            let next = match milvus.root {
                Some(_) => format!(
                    "back it up to its own archive with `root: {root}` in the section `milvus` (--milvus-root {root})"
                ),
                // without a configured root, all instances that exist at the start are backed up
                None => "restart this backup".into(),
            };
            reporter.info(format!(
                "this etcd has another Milvus at `{root}`: its keys are archived, its objects are not. To archive its \
                 objects, too: {next}"
            ));
        }
    }

    /// The object tracker.
    pub fn tracker(&mut self) -> &mut ObjectTracker {
        &mut self.tracker
    }

    /// Whether the current timeline references this object or it is being copied, so that retention must keep it.
    pub fn is_in_use(&self, file: &str) -> bool {
        self.tracker.is_in_use(file)
    }

    /// Processes new revisions.
    pub fn follow(&mut self, revisions: &[RevisionChanges]) {
        for revised in revisions {
            self.tracker.follow(revised);
        }
        self.holes.extend(self.tracker.new_parse_error());
    }

    /// Continues with another tracker, after a gap or on another timeline. Running copy jobs complete normally.
    pub fn restart(&mut self, mut tracker: ObjectTracker, keep: bool) {
        self.jobs = JoinSet::new();
        self.later.clear();
        self.done.clear();
        self.documents.clear();
        self.done_since = None;
        self.repairing.clear();
        std::mem::swap(&mut self.tracker, &mut tracker);
        if keep {
            self.tracker.adopt(tracker);
        }
        self.holes.extend(self.tracker.new_parse_error());
    }

    /// Starts copy jobs up to the limit.
    pub fn pump(&mut self) {
        while self.later.front().is_some_and(|(at, _)| *at <= Instant::now()) {
            if let Some((_, path)) = self.later.pop_front() {
                self.tracker.failed(&path);
            }
        }
        self.pump_repairs();
        let room = self.parallel.saturating_sub(self.jobs.len());
        for wanted in self.tracker.take(room) {
            if self.is_blocked(&wanted.path) {
                self.later(wanted.path);
                continue;
            }
            let (from, to, seal_to) = (self.from.clone(), self.to.clone(), self.seal_to.clone());
            self.jobs.spawn(async move {
                let outcome = copy::wanted(&from, &wanted, &to, &seal_to).await;
                (wanted.path, outcome)
            });
        }
    }

    fn is_blocked(&self, path: &str) -> bool {
        let inside = || path.ends_with('/') && self.blocked.iter().any(|blocked| blocked.starts_with(path));
        !self.blocked.is_empty() && (self.blocked.contains(path) || inside())
    }

    /// Marks names that an expiry is deleting: they count as not archived, and are not written before
    /// [`Mirror::unblock`].
    pub fn block(&mut self, gone: impl IntoIterator<Item = String>) {
        for path in gone {
            self.tracker.given_up(&path);
            self.blocked.insert(path);
        }
    }

    /// Ends the effect of [`Mirror::block`].
    pub fn unblock(&mut self) {
        self.blocked.clear();
    }

    /// Copies damaged objects again. Objects that the source no longer has stay as they are.
    pub fn repair(&mut self, files: impl IntoIterator<Item = String>) {
        let mut wanted: Vec<String> = files.into_iter().filter(|file| self.tracker.holds(file)).collect();
        wanted.retain(|file| !self.repairing.contains(file) && !self.to_repair.contains(file));
        self.to_repair.extend(wanted);
    }

    fn pump_repairs(&mut self) {
        while self.jobs.len() < self.parallel
            && let Some(path) = self.to_repair.pop_front()
        {
            let (from, to, seal_to) = (self.from.clone(), self.to.clone(), self.seal_to.clone());
            self.repairing.insert(path.clone());
            let content = self.tracker.content(&path).cloned();
            self.jobs.spawn(async move {
                let copied = copy::repair(&from, &path, &to, &seal_to, content.as_ref()).await;
                (path, copied.map(|copied| CopyResult { copied: vec![copied], document: None }))
            });
        }
    }

    /// Waits for the next copy to complete; pends forever if none is running.
    ///
    /// # Errors
    /// A copy failed permanently.
    #[boxed]
    pub async fn next(&mut self) -> Result<()> {
        let Some(ended) = self.jobs.join_next().await else { return std::future::pending().await };
        let Ok((path, outcome)) = ended else {
            return Err(Error::new(ErrorKind::Internal, "a copy task stopped unexpectedly"));
        };
        if self.repairing.remove(&path) {
            match outcome {
                Ok(CopyResult { copied, .. }) => {
                    self.repaired.extend(copied);
                    self.done_since.get_or_insert_with(Instant::now);
                }
                Err(CopyFault::Gone) => {
                    let cause = format!("{path} is damaged in the archive, and the source no longer has this content");
                    self.last_failure = Some(Error::new(ErrorKind::Damaged, cause));
                }
                Err(CopyFault::Transient(error) | CopyFault::Permanent(error)) => self.last_failure = Some(error),
            }
            return Ok(());
        }
        match outcome {
            Ok(CopyResult { copied, document }) => {
                self.failures_in_row = 0;
                let is_document = document.is_some();
                if let Some(bytes) = document {
                    self.holes.extend(self.tracker.read_document(&path, &bytes, !copied.is_empty()));
                    self.holes.extend(self.tracker.new_parse_error());
                }
                if copied.is_empty() && !is_document {
                    self.tracker.unchanged(&path);
                    return Ok(());
                }
                self.tracker.copied(&path);
                let list = if is_document { &mut self.documents } else { &mut self.done };
                self.count.objects += copied.len() as u64;
                self.count.bytes += copied.iter().map(|one| one.len).sum::<u64>();
                list.push((path, copied));
                self.done_since.get_or_insert_with(Instant::now);
            }
            Err(CopyFault::Gone) => match self.tracker.not_found(&path) {
                Verdict::Again => self.later(path),
                Verdict::NotNeeded => {}
                Verdict::Hole(hole) => self.holes.push(hole),
            },
            Err(CopyFault::Transient(error)) => {
                self.failures_in_row += 1;
                self.last_failure = Some(error);
                self.later(path);
            }
            Err(CopyFault::Permanent(error)) => return Err(error),
        }
        Ok(())
    }

    /// Fails after this many consecutive failed copies.
    ///
    /// # Errors
    /// The last failure.
    pub fn give_up_after(&mut self, failures: u32) -> Result<()> {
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

    /// Whether [`Mirror::settle`] has something to record now.
    pub fn is_due(&self) -> bool {
        let aged = self.done_since.is_some_and(|since| since.elapsed() >= PIECE_AGE);
        let some = !(self.done.is_empty() && self.documents.is_empty() && self.repaired.is_empty());
        let last = some && self.jobs.is_empty() && self.tracker.waiting() == 0;
        // all required objects were copied for another timeline; only their index entries need an update
        let marks_only = self.tracker.waits_for_marks_only();
        aged || last || marks_only || self.done.len() >= PIECE_OBJECTS_MAX || !self.holes.is_empty()
    }

    /// Records copied objects, missing objects, and objects that are no longer missing.
    ///
    /// # Errors
    /// The archive can't be written.
    #[boxed]
    pub async fn settle(&mut self, writer: &mut Writer) -> Result<()> {
        self.settle_holes(writer).await?;
        self.settle_documents();
        let marks = self.tracker.take_marks();
        if self.done.is_empty() && marks.is_empty() && self.repaired.is_empty() {
            self.done_since = None;
            return Ok(());
        }
        let done = std::mem::take(&mut self.done);
        self.done_since = None;
        let timeline = writer.catalog().current().id;
        // marks first: an object may have been released before it was copied again
        let mut lines: Vec<Line> = marks.iter().flat_map(|mark| mark_lines(mark, timeline, &self.tracker)).collect();
        let mut spans = Vec::new();
        for (path, copies) in &done {
            let Some((since, until)) = self.tracker.uses(path) else { continue };
            spans.push((path.clone(), until, copies.iter().map(|one| one.source.as_str().to_owned()).collect()));
            let lived_ms = writer.catalog().lived_at(now());
            lines.extend(copies.iter().map(|one| {
                Line::Mirrored(one.entry(lived_ms, vec![ReferencedRange { timeline, from: since, to: until }]))
            }));
        }
        let sums = sums(&lines, &self.tracker);
        let repaired = self.repaired.split_off(self.repaired.len().saturating_sub(NAMED_MAX));
        let lived_ms = writer.catalog().lived_at(now());
        lines.extend(repaired.iter().map(|one| Line::Mirrored(one.entry(lived_ms, Vec::new()))));
        let after = writer.catalog().head().seq;
        let nonce = ids::random_hex(4);
        let name = |wrap| names::index(after, &nonce, wrap);
        let packed = upload::bytes(&self.to, &Recipients::none(), name, encode_piece(&lines).into()).await?;
        for (path, until, files) in spans {
            self.tracker.recorded(&path, until, files);
        }
        for one in done.iter().flat_map(|(_, copies)| copies) {
            let content = Content { sha256: one.sha256, version: names::object_version(&one.stored.path) };
            self.tracker.has_content(one.source.as_str(), content);
        }
        self.tracker.marks_recorded(&marks);
        let (objects, bytes, stored_bytes) = sums;
        let mirrored_to = self.mirrored_to(writer.catalog(), None);
        let repaired = repaired.into_iter().map(|one| one.stored.path).collect();
        let record = ObjectsMirrored { piece: packed.stored, objects, bytes, stored_bytes, mirrored_to, repaired };
        writer.append(RecordBody::ObjectsMirrored(record)).await?;
        for hole in self.tracker.healed_holes() {
            let how = "its objects could be copied after all".into();
            writer.append(RecordBody::HoleHealed(HoleHealed { hole, how })).await?;
        }
        Ok(())
    }

    /// Moves documents to the next record if everything that they list is copied.
    fn settle_documents(&mut self) {
        let tracker = &self.tracker;
        let complete: Vec<_> = self.documents.extract_if(.., |(path, _)| tracker.is_complete(path)).collect();
        for (path, copied) in complete {
            match copied.is_empty() {
                true => self.tracker.unchanged(&path),
                false => self.done.push((path, copied)),
            }
        }
    }

    /// The revision up to which the archive may be marked as mirrored; `coming` is a revision that the same record
    /// adds.
    pub fn mirrored_to(&self, catalog: &Catalog, coming: Option<Revision>) -> Option<Revision> {
        if !self.holes.is_empty() {
            return None;
        }
        let timeline = catalog.current();
        let held = timeline.tail_head.max(coming)?;
        let to = self.tracker.mirrored_to().min(held);
        (timeline.mirrored_to.is_none_or(|before| before <= to) && to.0 > 0).then_some(to)
    }

    /// Whether nothing is pending and everything is recorded.
    pub fn is_settled(&self) -> bool {
        self.tracker.open_count() == 0
            && self.done.is_empty()
            && self.documents.is_empty()
            && self.holes.is_empty()
            && self.jobs.is_empty()
    }

    /// The current progress.
    pub fn count(&self) -> Count {
        Count { open: self.tracker.open_count() as u64, ..self.count }
    }

    /// Returns the last transient copy failure, once.
    pub fn take_failure(&mut self) -> Option<Error> {
        self.last_failure.take()
    }
}

/// Number and bytes of the objects that are new to the index.
fn sums(lines: &[Line], tracker: &ObjectTracker) -> (u64, u64, u64) {
    lines.iter().fold((0, 0, 0), |sum, line| match line {
        Line::Mirrored(entry) if entry.version().is_some() || !tracker.holds(entry.source.as_str()) => {
            (sum.0 + 1, sum.1 + entry.len, sum.2 + entry.stored.len)
        }
        _ => sum,
    })
}

fn mark_lines(mark: &IndexUpdate, timeline: eyrie_archive::TimelineId, tracker: &ObjectTracker) -> Vec<Line> {
    let sources = |path: &str| tracker.files_of(path).into_iter().filter_map(|file| SourcePath::new(file).ok());
    match mark {
        IndexUpdate::Used { path, from } => {
            sources(path).map(|source| Line::Used { source, timeline, from: *from }).collect()
        }
        IndexUpdate::Released { path, to } => {
            sources(path).map(|source| Line::Released { source, timeline, to: *to }).collect()
        }
    }
}
