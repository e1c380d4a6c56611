//! The main loop of a run: takes full snapshots when needed, archives every revision, and mirrors objects.
//!
//! ```text
//!            ┌─ watch ─▶ batcher ─▶ upload (one segment at a time) ─▶ record TailCut ─┐
//!  begin ────┤                                                                        ├─▶ recoverable revision
//!            └─ tracker ─▶ copies ─▶ index file ─▶ record ObjectsMirrored ────────────┘
//! ```
//! One task owns the writer and writes all records; uploads and copies run in the background. If the bucket is slow,
//! revisions are buffered up to a limit, then left in the source. If the source compacts them, the gap is recorded, and
//! a new full snapshot follows.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::progress::Event;
use eyrie_archive::unguarded::catalog::{OpenOptions, Writer};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_catalog::record::{FullTaken, GapCause, GapFound, Progress};
use eyrie_catalog::{RecordBody, Revision, Seq, Verdict};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_source::etcd;
use eyrie_source::receipt::has_new_receipt;
use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use tokio::task::{JoinHandle, JoinSet};

use super::batcher::SegmentBatcher;
use super::begin::anchor_of;
use super::collections::Collections;
use super::commands::{CommandReceiver, EndedSweep};
use super::inline::Streak;
use super::logins::LoginWatch;
use super::merging::Merges;
use super::pieces::StoredSegment;
use super::requests::Requests;
use super::rows::RowTasks;
use super::setup::SetupWatch;
use super::source_timeout::UnresponsiveSource;
use crate::limits::{COPY_FAILURES_MAX, FULL_RETRY_AFTER, PROGRESS_RECORD_EVERY, TAIL_WAITING_MAX, TICK};
use crate::objects::Mirror;
use crate::objects::shards::AdoptionSummary;
use crate::snapshot::{BackupJob, FullSnapshot};
use crate::watch::{self, ChangeStream, SourceEvent};

/// When a run ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// `take`: takes a full snapshot, archives all changes up to it, and ends when all of it is recoverable.
    CaughtUp,
    /// `tail`: runs until stopped.
    Stopped,
}

/// Result of a run.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize)]
pub struct RunSummary {
    /// Revisions of the full snapshots taken.
    pub fulls: Vec<i64>,
    /// Change-log segments.
    pub pieces: u64,
    /// Events in them.
    pub events: u64,
    /// The latest archived revision.
    pub revision: i64,
    /// The latest revision that is recoverable with all objects; `None` if there is none yet, or no objects are backed
    /// up.
    pub mirrored_to: Option<i64>,
    /// Objects copied.
    pub objects: u64,
    pub bytes: u64,
    /// Revision ranges with missing objects.
    pub holes: u64,
    /// The verdict on the revision at which `take` has ended, or on the latest archived one.
    pub verdict: Option<Verdict>,
    /// Why the row log does not protect the newest writes, although a queue is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row_log_problem: Option<String>,
    /// What was adopted from shards, beside the objects copied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<AdoptionSummary>,
}

impl BackupJob {
    /// Runs until the condition of `until` is met, or `stop` completes. When stopped, stores what was received and
    /// returns successfully.
    ///
    /// # Errors
    /// The source, the archive or a bucket failed. What was recorded is complete; the next run continues there.
    pub async fn run(
        &self,
        until: Until,
        options: &OpenOptions,
        stop: impl Future<Output = ()> + Send,
    ) -> Result<RunSummary> {
        self.run_with(until, options, None, &mut stop.boxed()).await
    }

    /// Like `run`, and executes commands. With [`Until::CaughtUp`], the run lasts until all handles are dropped, and
    /// everything that it has received by then is recoverable.
    ///
    /// # Errors
    /// As [`BackupJob::run`].
    #[boxed]
    pub async fn run_with(
        &self,
        until: Until,
        options: &OpenOptions,
        mut commands: Option<&mut CommandReceiver>,
        stop: &mut BoxFuture<'_, ()>,
    ) -> Result<RunSummary> {
        let mut run = tokio::select! {
            run = Run::begin(self, until, options) => run?,
            () = &mut *stop => return Ok(RunSummary::default()),
        };
        crate::maintenance::keys::reconcile(&mut run.writer).await?;
        if let Some(newest) = run.writer.catalog().current().newest_revision() {
            self.reporter.report(Event::Begun { revision: newest });
            run.report_state();
        }
        loop {
            let ended = run.follow_until_break(until, &mut commands, stop).await?;
            match ended {
                Ended::Reached => {
                    run.check_writes_now().await?;
                    return run.finish().await;
                }
                Ended::Stopped => return run.finish().await,
                Ended::HistoryBroke(reason) => run.recover(reason).await?,
            }
        }
    }
}

enum Ended {
    Reached,
    Stopped,
    /// The history can't be continued.
    HistoryBroke(Error),
}

pub(super) struct Run<'a> {
    pub(super) backup: &'a BackupJob,
    pub(super) writer: Writer,
    pub(super) mirror: Option<Mirror>,
    /// The running deletions of one expiry. They end with the run, since only the writer may delete.
    pub(super) sweeping: JoinSet<EndedSweep>,
    pub(super) merges: Merges,
    pub(super) rows: RowTasks,
    pub(super) requests: Requests,
    pub(super) logins: LoginWatch,
    pub(super) setup: SetupWatch,
    pub(super) collections: Collections,
    pub(super) batcher: SegmentBatcher,
    pub(super) streak: Streak,
    pub(super) storing: Option<JoinHandle<Result<StoredSegment>>>,
    pub(super) follow: ChangeStream,
    pub(super) unresponsive: UnresponsiveSource,
    /// Revisions up to this one are archived already, and only passed to the object tracker.
    pub(super) skip_to: Revision,
    /// Expected digest of the revision `skip_to`.
    pub(super) skip_end: Option<[u8; 32]>,
    /// The hash of the preceding segment, which the next one references.
    pub(super) previous: [u8; 32],
    pub(super) up_to_date: Option<(Revision, UnixMillis)>,
    pub(super) full_at: Instant,
    /// Set while the last attempt to take a full snapshot has failed.
    pub(super) full_failed_at: Option<Instant>,
    /// When this run last recorded how far the archive is up to date.
    pub(super) progress_at: Option<Instant>,
    pub(super) reported_recoverable: Revision,
    /// The newest record when the verdict was last reported.
    pub(super) reported_head: Option<Seq>,
    pub(super) full: Option<JoinHandle<Result<(FullSnapshot, FullTaken)>>>,
    /// An uploaded full snapshot. It is recorded when the change log has reached its revision and matches it.
    pub(super) full_stored: Option<(FullSnapshot, FullTaken)>,
    /// Take a full snapshot as soon as the watch has confirmed the source's history.
    pub(super) full_wanted: bool,
    pub(super) anchored: bool,
    /// Whether the source has the tracked history. Until this is confirmed, nothing is copied or recorded: on another
    /// timeline, the same path may have another content.
    pub(super) is_source_known: bool,
    /// The source no longer has the keys of the revision at which this run continues, so a full snapshot is needed.
    pub(super) is_state_unknown: bool,
    /// Whether an earlier writer had not finished deleting objects when this run began.
    pub(super) follows_expiry: bool,
    /// Digests of the revisions received while a full snapshot is being taken.
    pub(super) digests: BTreeMap<Revision, [u8; 32]>,
    /// For `take`: the run ends when this revision is archived and recoverable.
    pub(super) goal: Option<Revision>,
    pub(super) done: RunSummary,
}

impl Run<'_> {
    /// The main loop: runs until the history can't be continued, the goal is reached, or the run is stopped.
    async fn follow_until_break(
        &mut self,
        until: Until,
        commands: &mut Option<&mut CommandReceiver>,
        stop: &mut BoxFuture<'_, ()>,
    ) -> Result<Ended> {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let has_capacity = self.batcher.weight() < TAIL_WAITING_MAX;
            tokio::select! {
                () = &mut *stop => return Ok(Ended::Stopped),
                event = self.follow.next(), if has_capacity => match event {
                    Ok(event) => if let Some(reason) = self.on_source_event(event) {
                        return Ok(Ended::HistoryBroke(reason));
                    },
                    Err(error) if needs_full_snapshot(&error) => return Ok(Ended::HistoryBroke(error)),
                    Err(error) => return Err(error),
                },
                Some(stored) = OptionFuture::from(self.storing.as_mut()) => self.record_piece(stored??).await?,
                Some(full) = OptionFuture::from(self.full.as_mut()) => self.take_in_full(full.map_err(Error::from))?,
                Some(copied) = OptionFuture::from(self.mirror.as_mut().map(Mirror::next)) => copied?,
                Some(swept) = self.sweeping.join_next() => self.take_in_sweep(swept?).await?,
                Some(merged) = self.merges.under_way.join_next() => {
                    self.take_in_merge(merged.map_err(Error::from).flatten()).await?;
                }
                news = self.rows.next() => self.take_in_rows(news?).await?,
                Some(command) = CommandReceiver::next(commands.as_deref_mut()) => self.handle_command(command).await?,
                _ = tick.tick() => {}
            }
            self.step().await?;
            if until == Until::CaughtUp {
                if self.is_at_goal() && commands.as_deref().is_none_or(|commands| commands.0.is_closed()) {
                    if commands.take().is_some() {
                        // the sender of the commands has seen later revisions than that of the full snapshot
                        self.goal = self.goal.max(Some(self.collections.revision));
                    } else if !self.awaits_merge() {
                        return Ok(Ended::Reached);
                    }
                }
                self.give_up_silent_source().await?;
            }
        }
    }

    /// Executes what is due after each event.
    async fn step(&mut self) -> Result<()> {
        let now = Instant::now();
        self.end_idle_if_awaited(now);
        if self.storing.is_none() && self.batcher.is_due(now) {
            self.store_piece();
        }
        self.record_renewal_if_due(now).await?;
        self.merge_if_due();
        self.follow_rows().await?;
        self.record_unnamed().await?;
        self.record_segment_faults().await?;
        self.check_writes_if_due().await?;
        self.serve_requests().await?;
        self.is_source_known |= self.anchored;
        if let Some(mirror) = &mut self.mirror
            && mirror.continue_reading(self.writer.catalog())?
        {
            self.rebuild_index();
        }
        if self.is_source_known
            && let Some(mirror) = &mut self.mirror
        {
            mirror.pump();
            if mirror.is_due() {
                let census = &self.collections.census;
                mirror.tracker().absences().name_collections(|id| census.name(CollectionId(id)).map(str::to_owned));
                mirror.settle(&mut self.writer).await?;
                self.backup.reporter.report(Event::Objects(mirror.count()));
            }
            for (what, message) in mirror.take_messages() {
                self.backup.reporter.report(Event::failed(what, message.on(self.backup.reporter.flags())));
            }
            if self.goal.is_some() {
                mirror.give_up_after(COPY_FAILURES_MAX)?;
            }
            if let Some(error) = mirror.take_failure() {
                let message = error.context("cannot copy an object").to_string();
                self.backup.reporter.report(Event::failed("copy", message));
            }
        }
        if self.backup.config.tail.full_every().is_some_and(|every| self.full_at.elapsed() > every) {
            self.full_at = Instant::now();
            self.full_wanted = true;
        }
        self.full_wanted |= self.full_failed_at.is_some_and(|at| at.elapsed() >= FULL_RETRY_AFTER);
        if self.anchored && self.goal.is_none() {
            self.watch_logins()?;
            self.watch_setup();
        }
        if self.full_wanted && self.anchored {
            self.start_full();
        }
        self.record_stored_full().await?;
        self.record_progress().await?;
        self.report_protection();
        Ok(())
    }

    /// Ends a `take` whose source does not respond. What was received is stored.
    async fn give_up_silent_source(&mut self) -> Result<()> {
        let Some(failure) = self.unresponsive.too_long(Instant::now()).cloned() else { return Ok(()) };
        self.flush().await?;
        Err(match failure.kind {
            eyrie_archive::ErrorKind::SourceUnavailable => failure,
            _ => etcd::unreachable("watch for changes", self.backup.source.endpoints(), failure.cause),
        })
    }

    /// Processes an event of the source. Returns an error if the history can't be continued.
    fn on_source_event(&mut self, event: SourceEvent) -> Option<Error> {
        if !matches!(event, SourceEvent::ConnectionLost(_)) && self.unresponsive.ended() {
            self.backup.reporter.info("the source responds again");
        }
        if self.is_state_unknown && !matches!(event, SourceEvent::ConnectionLost(_)) {
            let cause = format!("the source no longer has the keys of revision {}", self.skip_to);
            return Some(Error::new(ErrorKind::HistoryCompacted, cause));
        }
        match event {
            SourceEvent::ConnectionLost(failure) => {
                let why = failure.cause.clone();
                self.backup.reporter.report(Event::Silent { why: why.clone() });
                if self.unresponsive.failed(failure, Instant::now()) {
                    self.backup.reporter.warn(format!("the source does not respond; retrying: {why}"));
                }
            }
            SourceEvent::UpToDate { revision, at } => {
                self.anchored = true;
                self.up_to_date = Some((revision, at));
                self.backup.reporter.report(Event::UpToDate { revision, at });
            }
            SourceEvent::Revisions(revisions) => {
                if let Some(last) = revisions.last() {
                    self.backup.reporter.report(Event::Received { revision: last.revision });
                }
                if let Some(mirror) = &mut self.mirror {
                    mirror.follow(&revisions);
                }
                self.anchored |= revisions.last().is_some_and(|last| last.revision.0 >= self.skip_to.0);
                let now = Instant::now();
                for revised in revisions {
                    let revision = revised.revision;
                    self.follow_collections(&revised);
                    if self.is_taking_full() {
                        self.digests.insert(revision, watch::digest(&revised));
                    }
                    if revision > self.skip_to {
                        self.batcher.push(revised, now);
                    } else if revision == self.skip_to
                        && self.skip_end.is_some_and(|end| end != watch::digest(&revised))
                    {
                        return Some(watch::diverged(revised.revision));
                    }
                }
            }
        }
        None
    }

    fn is_at_goal(&self) -> bool {
        let timeline = self.writer.catalog().current();
        let (Some(goal), Some(head)) = (self.goal, timeline.tail_head) else { return false };
        if head < goal || self.full_wanted || self.is_taking_full() {
            return false;
        }
        self.mirror.as_ref().is_none_or(|mirror| {
            let is_busy = mirror.is_retrying() || mirror.is_adopting();
            timeline.mirrored_to >= Some(goal) && !is_busy && self.has_rows_of(goal)
        })
    }

    /// Records that the archive is up to date, if the source just confirmed it and nothing is pending: immediately when
    /// the mirror has caught up, otherwise periodically as a sign of activity.
    async fn record_progress(&mut self) -> Result<()> {
        let timeline = self.writer.catalog().current();
        let (Some(newest), Some((revision, at))) = (timeline.tail_head, self.up_to_date) else { return Ok(()) };
        if revision != newest || self.storing.is_some() || self.batcher.weight() > 0 {
            return Ok(());
        }
        let mirrored_to = self.mirror.as_ref().and_then(|mirror| mirror.mirrored_to(self.writer.catalog(), None));
        let is_recent = self.progress_at.is_some_and(|at| at.elapsed() < PROGRESS_RECORD_EVERY);
        if mirrored_to <= timeline.mirrored_to && is_recent {
            return Ok(());
        }
        self.progress_at = Some(Instant::now());
        let up_to_date_ms = Some(at);
        self.writer.append(RecordBody::Progress(Progress { revision, mirrored_to, up_to_date_ms })).await?;
        self.report_recoverable();
        Ok(())
    }

    /// Handles an interrupted history: stores what was received, records the reason, and continues from a new full
    /// snapshot.
    async fn recover(&mut self, reason: Error) -> Result<()> {
        let detail = reason.what();
        if !has_new_receipt(&self.backup.source, self.writer.catalog()).await {
            self.backup.reporter.report(Event::failed("history", format!("{detail}; taking a new full snapshot")));
        }
        let other = reason.kind == ErrorKind::HistoryReplaced;
        self.settle().await?;
        let head = self.writer.catalog().current().tail_head;
        if let (false, Some(head)) = (other, head) {
            let cause = match reason.kind {
                ErrorKind::HistoryCompacted => GapCause::Compacted,
                ErrorKind::HistoryIncomplete => GapCause::Damaged,
                _ => GapCause::Other,
            };
            let gap = GapFound { from: head.next(), to: None, cause, detail: detail.clone() };
            self.writer.append(RecordBody::GapFound(gap)).await?;
        }
        let full = self.backup.read_full().await?;
        self.resume_from(full, other.then_some(detail)).await
    }

    /// Stores what was received, and ends background tasks.
    pub(super) async fn settle(&mut self) -> Result<()> {
        self.flush().await?;
        self.record_copies().await?;
        self.cancel_full();
        self.record_renewal().await?;
        self.rows = RowTasks::default();
        (self.full_stored, self.anchored) = (None, false);
        Ok(())
    }

    /// Records what the mirror has copied, if the source is known to have the tracked history.
    pub(super) async fn record_copies(&mut self) -> Result<()> {
        match &mut self.mirror {
            Some(mirror) if self.is_source_known => mirror.settle(&mut self.writer).await,
            _ => Ok(()),
        }
    }

    /// Watches the source from a full snapshot on. `new_timeline` is the reason for one, if it is known.
    pub(super) async fn resume_from(&mut self, full: FullSnapshot, new_timeline: Option<String>) -> Result<()> {
        let anchor = anchor_of(&full);
        self.continue_from(full, new_timeline).await?;
        self.report_state();
        self.follow = self.backup.follow(anchor);
        Ok(())
    }

    /// Stores and records everything that was received.
    async fn flush(&mut self) -> Result<()> {
        loop {
            if self.storing.is_none() {
                self.store_piece();
            }
            let Some(storing) = &mut self.storing else { return Ok(()) };
            let stored = storing.await??;
            self.record_piece(stored).await?;
        }
    }

    async fn finish(mut self) -> Result<RunSummary> {
        self.flush().await?;
        self.record_renewal().await?;
        self.merge_inline_segments().await?;
        self.record_copies().await?;
        self.progress_at = None;
        self.record_progress().await?;
        self.writer.keep_pin(false);
        self.report_protection();

        let catalog = self.writer.catalog();
        let timeline = catalog.current();
        let newest = timeline.newest_revision();
        self.done.revision = newest.map_or(0, |revision| revision.0);
        if timeline.source.objects {
            self.done.mirrored_to = catalog.newest_restorable(timeline).map(|revision| revision.0);
        }
        // a busy source has gone on since the goal; the objects of those revisions are left to the next run
        let checked = timeline.mirrored_to.filter(|to| self.goal.is_some_and(|goal| *to >= goal));
        self.done.verdict = checked.or(newest).map(|revision| catalog.verdict(timeline, revision));
        self.done.row_log_problem = catalog.protection().row_log_problem();
        if let Some(mirror) = &self.mirror {
            let count = mirror.count();
            (self.done.objects, self.done.bytes, self.done.holes) = (count.objects, count.bytes, count.holes);
            self.done.shards = mirror.adopted();
        }
        Ok(self.done)
    }
}

/// Whether a new full snapshot can continue the backup after this error of the change stream.
fn needs_full_snapshot(error: &Error) -> bool {
    use ErrorKind::{HistoryCompacted, HistoryIncomplete, HistoryReplaced, SourceUnavailable};
    matches!(error.kind, HistoryCompacted | HistoryIncomplete | HistoryReplaced | SourceUnavailable)
}
