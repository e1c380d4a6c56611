//! Begins the checks whether Milvus has unflushed writes, runs them beside the tail, and records their results.

use std::time::Instant;

use eyrie_archive::Result;
use eyrie_archive::progress::Event;
use eyrie_archive::write_checks::describe_write_check;
use eyrie_catalog::limits::COLLECTIONS_NAMED_MAX;
use eyrie_catalog::record::{ChannelMark, CheckState, CheckedWrites, NamedPoint, WriteCheck};
use eyrie_catalog::rows::RowLog;
use eyrie_catalog::{Catalog, EndBound, PointInTime, RecordBody, RestoreRequest, Revision, Scope};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_source::receipt::RestoreReceipt;
use tokio::task::JoinSet;

use super::run::Run;
use crate::limits::{ROWS_SEARCH_PAUSE_FACTOR, WRITE_CHECK_EVERY, WRITE_CHECK_UNKNOWN_EVERY};
use crate::write_checks::{CheckResult, WriteChecker};

/// The running checks; they end when this is dropped.
#[derive(Default)]
pub(super) struct CheckTasks {
    running: JoinSet<FinishedCheck>,
    next_at: Option<Instant>,
    has_warned: bool,
}

struct FinishedCheck {
    /// As the catalog had it at `began`.
    check: WriteCheck,
    began: Instant,
    result: Result<CheckResult>,
}

impl Run<'_> {
    /// Takes the receipt in a full snapshot. Call it before the snapshot is recorded, so that no crash can leave a complete
    /// point in time without the check.
    pub(super) async fn take_in_receipt(&mut self, receipt: RestoreReceipt) -> Result<()> {
        let catalog = self.writer.catalog();
        let is_new = receipt.is_new(catalog);
        let point = receipt.is_from(catalog).then(|| receipt.name_point(catalog));
        let is_unchecked = is_new || catalog.current().newest_revision().is_none();
        let RestoreReceipt { timeline, revision, first_revision, replay, .. } = receipt;
        if is_new {
            let message = format!(
                "the source was restored from revision {revision} of timeline {timeline}; the backup continues"
            );
            self.backup.reporter.report(Event::Restored { message });
        }

        if replay.is_none() || !is_unchecked || self.backup.milvus.is_none() {
            return Ok(());
        }
        let check = WriteCheck::begin(CheckedWrites::Replay { first_revision, is_new }, point);
        self.writer.append(RecordBody::WriteCheck(check)).await
    }

    /// The queue does not continue the open row log. Begins a check if that log may have unflushed writes.
    pub(super) async fn doubt_open_log(&mut self) -> Result<()> {
        let line = self.writer.catalog().current();
        let has_unflushed = |log: &&RowLog| !log.files.is_empty() && log.mark.newest_ms >= log.mark.checkpoint_ms;
        let Some(log) = line.rows.open_log().filter(has_unflushed) else { return Ok(()) };
        if line.write_checks.len() >= COLLECTIONS_NAMED_MAX {
            return Ok(());
        }

        let point = name_end(self.writer.catalog(), log);
        let check = WriteCheck::begin(CheckedWrites::EndedLog { log: log.start.began_ms }, point);
        self.writer.append(RecordBody::WriteCheck(check)).await
    }

    /// Records the checks that have finished, and starts those that are due.
    pub(super) async fn check_writes_if_due(&mut self) -> Result<()> {
        while let Some(finished) = self.rows.checks.running.try_join_next() {
            self.record_check(finished?).await?;
        }
        let tasks = &self.rows.checks;
        if self.goal.is_none() && tasks.running.is_empty() && tasks.next_at.is_none_or(|at| at <= Instant::now()) {
            self.start_checks();
        }
        Ok(())
    }

    /// Runs each check once, at the end of `take`.
    pub(super) async fn check_writes_now(&mut self) -> Result<()> {
        self.record_renewal().await?;
        self.start_checks();
        while let Some(finished) = self.rows.checks.running.join_next().await {
            self.record_check(finished?).await?;
        }
        Ok(())
    }

    fn start_checks(&mut self) {
        // the follower first finds out whether it can read the queue
        if !self.anchored || !self.has_rows_of(Revision(0)) {
            return;
        }
        let Some(mirror) = &mut self.mirror else { return };
        let line = self.writer.catalog().current();
        let is_queue_followed = line.rows.stopped.is_none() && line.rows.open_log().is_some();

        for check in line.write_checks.iter().filter(|check| check.state != CheckState::Missing) {
            let is_subject = |log: &&RowLog| check.subject == CheckedWrites::EndedLog { log: log.start.began_ms };
            let log = if line.rows.is_enabled() { line.rows.logs.iter().find(is_subject).cloned() } else { None };
            let open = line.rows.open_log().map(|open| open.mark.channels.clone()).unwrap_or_default();
            let instances = mirror.tracker().references().iter().map(|instance| instance.roots().clone()).collect();
            let checker = WriteChecker { backup: self.backup.clone(), instances, is_queue_followed };
            self.rows.checks.running.spawn(run_check(checker, check.clone(), log, open));
        }
    }

    async fn record_check(&mut self, FinishedCheck { check, began, result }: FinishedCheck) -> Result<()> {
        let pause = if check.state == CheckState::Unknown { WRITE_CHECK_UNKNOWN_EVERY } else { WRITE_CHECK_EVERY };
        self.rows.checks.next_at = Some(Instant::now() + pause.max(began.elapsed() * ROWS_SEARCH_PAUSE_FACTOR));
        let (state, mut missing) = match result {
            Ok(result) => result,
            Err(error) => {
                if !std::mem::replace(&mut self.rows.checks.has_warned, true) {
                    let cause = error.what();
                    self.backup.reporter.warn(format!("cannot check Milvus's unflushed writes; will retry: {cause}"));
                }
                return Ok(());
            }
        };
        // the user may have acknowledged the check meanwhile
        if state == check.state || !self.writer.catalog().current().write_checks.contains(&check) {
            return Ok(());
        }

        missing.truncate(COLLECTIONS_NAMED_MAX);
        // records are never encrypted
        if self.backup.seal_to.is_empty() {
            for writes in &mut missing {
                writes.collection.name =
                    self.collections.census.name(CollectionId(writes.collection.id)).map(str::to_owned);
            }
        }

        let check = WriteCheck { state, missing, ..check };
        match (state, check.subject) {
            (CheckState::Missing | CheckState::Unknown, _) => self.backup.reporter.warn(describe_write_check(&check)),
            (CheckState::Closed, CheckedWrites::Replay { is_new: true, .. }) => {
                self.backup.reporter.info("Milvus has the writes that the restore has put into its message queue");
            }
            _ => {}
        }
        self.writer.append(RecordBody::WriteCheck(check)).await
    }
}

/// The point in time that has all writes of a log. A time is better than a revision, which lasts beyond the log's end.
fn name_end(catalog: &Catalog, log: &RowLog) -> Option<NamedPoint> {
    let timeline = catalog.current().id;
    let until_ms = log.mark.until_ms;
    let request =
        RestoreRequest { at: PointInTime::Time(until_ms), timeline: Some(timeline), scope: Scope::MetadataOnly };
    let (revision, at) = match catalog.resolve(request).map(|point| point.stop) {
        Ok(EndBound::Revision(revision) | EndBound::Time { first: revision, .. }) if until_ms >= log.mark.newest_ms => {
            (revision, until_ms.to_string())
        }
        _ => (log.mark.revision, log.mark.revision.to_string()),
    };
    (log.start.from <= log.mark.revision).then_some(NamedPoint { timeline, revision, at })
}

/// `log` is the subject of the check, if that is a row log that can still be checked. `open` has the marks of the open log.
async fn run_check(
    checker: WriteChecker,
    check: WriteCheck,
    log: Option<RowLog>,
    open: Vec<ChannelMark>,
) -> FinishedCheck {
    let began = Instant::now();
    let result = match (check.subject, log) {
        (CheckedWrites::Replay { first_revision, is_new }, _) => match checker.check_replay(first_revision).await {
            // such a receipt may be years old
            Ok((CheckState::Unknown, _)) if !is_new => Ok((CheckState::Closed, Vec::new())),
            result => result,
        },
        (CheckedWrites::EndedLog { .. }, Some(log)) => checker.check_ended_log(&log, &open).await,
        (CheckedWrites::EndedLog { .. }, None) => Ok((CheckState::Closed, Vec::new())),
    };
    FinishedCheck { check, began, result }
}
