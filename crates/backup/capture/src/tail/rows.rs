//! Runs the follower of Milvus's queue beside the tail, writes its records, and merges its files.

use std::time::Instant;

use eyrie_archive::change::{self, RevisionChanges};
use eyrie_archive::progress::Event;
use eyrie_archive::unguarded::row_files;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::record::{RowStop, RowsCut, RowsMerged, RowsStopped};
use eyrie_catalog::{RecordBody, Revision, UnixMillis};
use eyrie_milvus_formats::wal::GrowingSegments;
use eyrie_source::queue::Followed;
use eyrie_text::Explain;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::run::Run;
use super::write_checks::CheckTasks;
use crate::limits::{MERGE_RETRY_AFTER, ROWS_MERGE_EVERY};
use crate::rows::{Follower, Links, RecentChanges};

/// The tasks of the row log; they end when this is dropped.
#[derive(Default)]
pub(super) struct RowTasks {
    follower: Option<FollowerTask>,
    changes: RecentChanges,
    growing: GrowingSegments,
    pub(super) checks: CheckTasks,
    merges: JoinSet<Result<RowsMerged>>,
    next_merge_at: Option<Instant>,
    /// Whether the settings were looked at for this timeline.
    is_started: bool,
    /// Whether this run has recorded why the queue can't be read, and no mark since.
    is_failing: bool,
    /// A mark that waits for the record of the next segment.
    pub(super) renewal: Option<RowsCut>,
    /// Another process waits for a mark of this time.
    pub(super) awaited_ms: watch::Sender<UnixMillis>,
}

struct FollowerTask {
    task: JoinSet<Error>,
    followed: watch::Sender<Followed>,
    records: mpsc::Receiver<RecordBody>,
}

/// What a task has for the writer.
pub(super) enum RowNews {
    Record(RecordBody),
    Merged(Result<RowsMerged>),
}

impl RowTasks {
    /// Tells the follower of the rows that a revision flushes.
    pub(super) fn note_flushes(&mut self, changes: &RevisionChanges) {
        if self.is_started && self.follower.is_none() {
            return;
        }
        for event in &changes.events {
            if let change::Event::Put { key, value, version, .. } = event
                && let Some(flushed) = self.growing.observe(key, value, *version)
            {
                self.changes.add_flushed(flushed);
            }
        }
    }

    /// The next news; pends forever if there is no task.
    ///
    /// # Errors
    /// The follower could not write to the archive.
    pub(super) async fn next(&mut self) -> Result<RowNews> {
        let Some(FollowerTask { task, records, .. }) = &mut self.follower else { return std::future::pending().await };
        tokio::select! {
            Some(record) = records.recv() => Ok(RowNews::Record(record)),
            Some(merged) = self.merges.join_next() => Ok(RowNews::Merged(merged?)),
            Some(ended) = task.join_next() => Err(ended?),
            else => std::future::pending().await,
        }
    }
}

impl Run<'_> {
    /// Starts the follower once the source is known to be that of the timeline, and tells it how far the tail is.
    pub(super) async fn follow_rows(&mut self) -> Result<()> {
        if !self.anchored || self.is_state_unknown {
            return Ok(());
        }
        let catalog = self.writer.catalog();
        let may_be_broken = !self.rows.is_started || catalog.damaged().next().is_some();
        if may_be_broken && catalog.is_row_log_broken() {
            self.rows = RowTasks::default();
            self.stop_rows(RowsStopped::by_damage()).await?;
        }
        if !std::mem::replace(&mut self.rows.is_started, true) {
            self.start_follower().await?;
        }

        let now = Followed { revision: self.collections.revision, needs: self.collections.beyond_log_at };
        let created = std::mem::take(&mut self.collections.created);
        if let Some(follower) = &self.rows.follower {
            self.rows.changes.add_created(created);
            follower.followed.send_if_modified(|known| std::mem::replace(known, now) != now);
            self.merge_rows_if_due();
        }
        Ok(())
    }

    /// Writes what a task has for the writer.
    pub(super) async fn take_in_rows(&mut self, news: RowNews) -> Result<()> {
        match news {
            RowNews::Record(RecordBody::RowsStopped(stopped)) => {
                if stopped.kind == RowStop::Lost && !stopped.is_upgrade {
                    self.record_renewal().await?;
                    self.doubt_open_log().await?;
                }
                self.stop_rows(stopped).await
            }
            RowNews::Record(RecordBody::SegmentFault(fault)) => self.record_segment_fault(fault).await,
            RowNews::Record(RecordBody::RowsCut(cut)) if self.is_renewal(&cut) => {
                self.rows.renewal = Some(cut);
                Ok(())
            }
            RowNews::Record(record) => {
                self.rows.renewal = None;
                self.batcher.note_activity(Instant::now());
                let was_stopped = self.writer.catalog().current().rows.stopped.is_some();
                self.writer.append(record).await?;
                if was_stopped && self.writer.catalog().current().rows.stopped.is_none() {
                    self.rows.is_failing = false;
                    self.backup.reporter.info("Milvus's message queue is archived again");
                }
                Ok(())
            }
            RowNews::Merged(Ok(merged)) => match self.writer.append(RecordBody::RowsMerged(merged)).await {
                // retention has deleted the files meanwhile
                Err(error) if error.kind == ErrorKind::RecordRejected => Ok(()),
                recorded => recorded,
            },
            RowNews::Merged(Err(error)) => {
                self.rows.next_merge_at = Some(Instant::now() + MERGE_RETRY_AFTER);
                self.backup.reporter.warn(format!(
                    "cannot merge small files of the row log; will retry: {}",
                    error.explain(self.backup.reporter.flags())
                ));
                Ok(())
            }
        }
    }

    /// Whether the row log has all writes from before a revision, or waiting is in vain.
    pub(super) fn has_rows_of(&self, revision: Revision) -> bool {
        let log = self.writer.catalog().current().rows.open_log();
        let is_over = self.rows.is_started && self.rows.follower.is_none();
        is_over || self.rows.is_failing || log.is_some_and(|log| log.mark.revision >= revision && self.rows.is_started)
    }

    async fn start_follower(&mut self) -> Result<()> {
        let Some(config) = self.backup.config.milvus.as_ref().and_then(|milvus| milvus.queue.clone()) else {
            if self.writer.catalog().current().rows.is_enabled() {
                self.stop_rows(RowsStopped::new(RowStop::Disabled, "`milvus.queue` is not set")).await?;
            }
            return Ok(());
        };
        let roots = match self.mirror.as_mut().map(|mirror| mirror.tracker().references()) {
            Some([only]) => only.roots().clone(),
            _ => {
                let cause = "the source has several Milvus instances; set `milvus.root` to the instance that uses \
                     `milvus.queue`";
                return self.stop_rows(RowsStopped::new(RowStop::Failing, cause)).await;
            }
        };

        let (followed, receiver) = watch::channel(Followed::default());
        let (sender, records) = mpsc::channel(1);
        let links = Links {
            followed: receiver,
            changes: self.rows.changes.clone(),
            records: sender,
            awaited_ms: self.rows.awaited_ms.subscribe(),
        };
        let follower = Follower::new(self.backup, (config, roots), self.writer.catalog(), links, self.goal.is_some());
        let mut task = JoinSet::new();
        task.spawn(follower.run());
        self.rows.follower = Some(FollowerTask { task, followed, records });
        Ok(())
    }

    async fn stop_rows(&mut self, stopped: RowsStopped) -> Result<()> {
        let effect = match stopped.kind {
            RowStop::Lost => "the row log has a gap, and begins again",
            RowStop::Failing | RowStop::Disabled => "only rows that Milvus has flushed are archived now",
        };
        self.backup.reporter.report(Event::failed("rows", format!("{effect}: {}", stopped.cause)));
        self.rows.is_failing = stopped.kind == RowStop::Failing;
        self.record_renewal().await?;
        self.writer.append(RecordBody::RowsStopped(stopped)).await
    }

    fn merge_rows_if_due(&mut self) {
        let is_early = self.rows.next_merge_at.is_some_and(|at| Instant::now() < at);
        if is_early || !self.rows.merges.is_empty() || self.goal.is_some() {
            return;
        }
        let catalog = self.writer.catalog();
        let Some(merge) = catalog.next_row_merge() else {
            self.rows.next_merge_at = Some(Instant::now() + ROWS_MERGE_EVERY);
            return;
        };
        let log = merge.log;
        let merged = row_files::merge(self.backup.bucket().clone(), catalog.current().id, merge.files);
        self.rows.merges.spawn(async move { Ok(RowsMerged { log, file: merged.await? }) });
    }
}
