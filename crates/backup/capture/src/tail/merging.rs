//! Merges small files: change-log segments of the same ten minutes, and index files when there are many.
//!
//! Closing a segment every second limits data loss to a second, but creates 86,400 files a day. Encrypted segments
//! can't be read back here, so the tail keeps the revisions of the current interval in memory and stores them again as
//! one segment at its end. After an interruption, the last interval stays in small segments, and inline ones get files. Large segments are not
//! merged.
//!
//! A damaged index is rebuilt and stored as one merged file.

use std::time::{Duration, Instant};

use eyrie_archive::change::RevisionChanges;
use eyrie_archive::segment::Segment;
use eyrie_archive::unguarded::index::rebuild::{self, Rebuilt};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::limits::MERGE_SPAN_MS;
use eyrie_catalog::record::{Segment as SegmentRecord, TailMerged};
use eyrie_catalog::{Catalog, RecordBody, TimelineId};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::{Identities, Recipients};
use eyrie_text::Explain;
use tokio::task::JoinSet;

use super::begin::available_identities;
use super::inline::Leftovers;
use super::pieces::store_segment;
use super::run::Run;
use crate::limits::{INLINE_TOTAL_LEN_MAX, MERGE_RETRY_AFTER, TAIL_LONG_LEN, TAIL_MERGE_LEN};

/// Time to respond to the command that has rebuilt the index, before the run restarts.
const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Recorded segments of the current interval, with their revisions.
#[derive(Default)]
pub(super) struct Recent {
    timeline: TimelineId,
    pieces: Vec<SegmentRecord>,
    revisions: Vec<RevisionChanges>,
    /// The hash of the preceding segment, which the first of them references.
    previous: [u8; 32],
    len: u64,
    /// The stored size of those that are inline.
    inline_len: u64,
}

/// The result of a merge, to be recorded in the catalog.
pub(super) enum Merged {
    /// Void unless this timeline is still the current one.
    Tail(TimelineId, RecordBody),
    Index(Box<Rebuilt>),
}

/// Pending and recent merges.
#[derive(Default)]
pub(super) struct Merges {
    recent: Recent,
    /// At most one.
    pub(super) under_way: JoinSet<Result<Merged>>,
    /// Intervals that ended while another merge was running.
    waiting: Vec<Recent>,
    /// Whether all inline segments of the catalog are known to be in `recent`.
    is_tidy: bool,
    /// Whether an index file is damaged.
    index_wanted: bool,
    failed_at: Option<Instant>,
    /// When an index was recorded that has lost objects.
    incomplete_since: Option<Instant>,
    /// The number of merges that have ended, and that number when the run first reached its goal.
    ended: u64,
    ended_at_goal: Option<u64>,
}

impl Recent {
    fn fits(&self, timeline: TimelineId, next: &SegmentRecord) -> bool {
        let span = |piece: &SegmentRecord| piece.first_at_ms.0.div_euclid(MERGE_SPAN_MS);
        let follows = |last: &SegmentRecord| last.last.next() == next.first && span(last) == span(next);
        let room = self.len + next.plain.len <= TAIL_MERGE_LEN && self.inline_len < INLINE_TOTAL_LEN_MAX;
        self.pieces.is_empty() || self.timeline == timeline && room && self.pieces.last().is_some_and(follows)
    }

    fn take(&mut self, timeline: TimelineId, piece: SegmentRecord, content: Segment) {
        if self.pieces.is_empty() {
            (self.timeline, self.previous) = (timeline, content.previous);
        }
        self.len += piece.plain.len;
        self.inline_len += if piece.inline.is_some() { piece.stored.len } else { 0 };
        self.pieces.push(piece);
        self.revisions.extend(content.revisions);
    }
}

impl Run<'_> {
    /// Adds a recorded change-log segment.
    pub(super) fn remember(&mut self, piece: SegmentRecord, content: Segment) {
        let timeline = self.writer.catalog().current().id;
        let long = piece.plain.len >= TAIL_LONG_LEN;
        if long || !self.merges.recent.fits(timeline, &piece) {
            let over = std::mem::take(&mut self.merges.recent);
            self.merges.is_tidy = false;
            if over.pieces.len() > 1 {
                self.merges.waiting.push(over);
            }
        }
        if !long {
            self.merges.recent.take(timeline, piece, content);
        }
    }

    /// Requests a rebuild after an index file was found to be damaged.
    pub(super) fn rebuild_index(&mut self) {
        self.merges.index_wanted = true;
        self.merges.failed_at = None;
    }

    /// Starts the next due merge, one at a time.
    pub(super) fn merge_if_due(&mut self) {
        if !self.merges.under_way.is_empty() {
            return;
        }
        let bucket = self.backup.bucket().clone();
        let seal_to = self.backup.seal_to.clone();
        let timeline = self.writer.catalog().current().id;
        if let Some(over) = self.merges.waiting.pop() {
            if over.timeline == timeline {
                self.merges.under_way.spawn(merged_tail(bucket, seal_to, over));
            }
            return;
        }
        let rests = self.merges.failed_at.is_some_and(|at| at.elapsed() < MERGE_RETRY_AFTER);
        if let Some(leftovers) = self.find_leftovers(rests) {
            let describe = move |stored| Merged::Tail(timeline, RecordBody::TailStored(stored));
            self.merges.under_way.spawn(async move { leftovers.store(bucket).await.map(describe) });
            return;
        }
        if (self.merges.index_wanted || self.writer.catalog().index_merge_due()) && !rests {
            let is_damaged = std::mem::take(&mut self.merges.index_wanted);
            let from = self.backup.milvus.as_ref().map(|milvus| milvus.bucket.clone());
            let keys = available_identities(self.backup);
            self.merges.under_way.spawn(merged_index(bucket, self.writer.catalog().clone(), is_damaged, from, keys));
        }
    }

    /// Whether a run that has reached its goal must wait for a merge. Otherwise, each of a series of short runs would
    /// begin the same merge of a large index, and none would complete it. It waits for one merge only.
    pub(super) fn awaits_merge(&mut self) -> bool {
        let has_waited = *self.merges.ended_at_goal.get_or_insert(self.merges.ended) < self.merges.ended;
        if has_waited || self.unresponsive.too_long(Instant::now()).is_some() {
            return false;
        }
        self.merge_if_due();
        !self.merges.under_way.is_empty()
    }

    /// The inline segments that no merge will replace. `take` would not wait for their files.
    fn find_leftovers(&mut self, rests: bool) -> Option<Leftovers> {
        if self.merges.is_tidy || rests || self.goal.is_some() {
            return None;
        }
        let recent = &self.merges.recent;
        let merged_from = recent.pieces.first().map(|first| (recent.timeline, first.first));
        let leftovers = Leftovers::find(self.writer.catalog(), merged_from);
        self.merges.is_tidy = leftovers.is_none();
        leftovers
    }

    /// At the end of a run, gives the inline segments of its last interval a file.
    pub(super) async fn merge_inline_segments(&mut self) -> Result<()> {
        let over = std::mem::take(&mut self.merges.recent);
        if over.inline_len == 0 || over.timeline != self.writer.catalog().current().id {
            return Ok(());
        }
        self.merges.under_way = JoinSet::new();
        let ended = merged_tail(self.backup.bucket().clone(), self.backup.seal_to.clone(), over).await;
        self.take_in_merge(ended).await
    }

    /// Records which files the merged one replaces. A failed merge only costs storage space.
    pub(super) async fn take_in_merge(&mut self, ended: Result<Merged>) -> Result<()> {
        self.merges.ended += 1;
        let recorded = match ended {
            Ok(Merged::Index(rebuilt)) => {
                self.record_index(*rebuilt).await.map(|is_recorded| self.merges.index_wanted |= !is_recorded)
            }
            Ok(Merged::Tail(timeline, record)) if self.writer.catalog().current().id == timeline => {
                self.writer.append(record).await
            }
            Ok(Merged::Tail(..)) => Ok(()),
            Err(error) => {
                self.merges.failed_at = Some(Instant::now());
                self.backup.reporter.warn(format!(
                    "cannot merge small archive files; will retry: {}",
                    error.explain(self.backup.reporter.flags())
                ));
                Ok(())
            }
        };
        match recorded {
            // retention deleted the files meanwhile
            Err(error) if error.kind == ErrorKind::RecordRejected => {
                let message = "discarded a merge of archive files, because they were deleted meanwhile";
                self.backup.reporter.warn(format!("{message}: {}", error.what()));
            }
            other => other?,
        }
        Ok(())
    }

    /// Records a merged or rebuilt index. Returns `false` if it is outdated.
    pub(super) async fn record_index(&mut self, rebuilt: Rebuilt) -> Result<bool> {
        if rebuilt.is_outdated(self.writer.catalog()) {
            return Ok(false);
        }
        if rebuilt.is_incomplete() {
            self.merges.incomplete_since.get_or_insert_with(Instant::now);
        }
        if let Some(mirror) = &mut self.mirror
            && rebuilt.description(self.backup.reporter.flags()).is_some()
        {
            mirror.tracker().release_assumed_uses();
        }
        rebuilt.record(&mut self.writer, &self.backup.reporter).await?;
        Ok(true)
    }

    /// Ends the run after a rebuilt index has lost objects: the tracker counts them as copied, and the next run does not.
    pub(super) fn restart_if_incomplete(&self) -> Result<()> {
        if self.merges.incomplete_since.is_none_or(|since| since.elapsed() < RESTART_DELAY) {
            return Ok(());
        }
        let cause = "an index file was lost, and some of the objects that it listed are missing. It is unknown which \
                     objects. Recorded data is safe, but the revisions since that file do not count as recoverable";
        Err(Error::new(ErrorKind::ObjectsMissing, cause).advise(
            "run the same command again; the command checks all objects that the metadata references, and copies the \
             missing objects",
        ))
    }
}

async fn merged_tail(bucket: Bucket, seal_to: Recipients, over: Recent) -> Result<Merged> {
    let Recent { timeline, pieces, revisions, previous, .. } = over;
    let stored = store_segment(&bucket, &seal_to, timeline, &Segment { previous, revisions }, 0).await?;
    let segment = SegmentRecord { followed_as: pieces.last().map(|last| last.plain.sha256), ..stored };
    Ok(Merged::Tail(timeline, RecordBody::TailMerged(TailMerged { segment })))
}

async fn merged_index(
    bucket: Bucket,
    catalog: Catalog,
    is_damaged: bool,
    from: Option<Bucket>,
    keys: Identities,
) -> Result<Merged> {
    if !is_damaged && let Some(merged) = rebuild::merge_newest(&bucket, &catalog).await? {
        return Ok(Merged::Index(Box::new(merged)));
    }
    let reading = rebuild::read(&bucket, &catalog, from.as_ref(), &keys).await?;
    Ok(Merged::Index(Box::new(reading.merged(&bucket, &catalog).await?)))
}
