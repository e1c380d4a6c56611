//! `take`. Beside a running backup, it waits until that backup has archived everything up to the start of the command.

use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::limits::{CLOCKS_APART_SECS, WRITER_QUIET};
use eyrie_archive::progress::Reporter;
use eyrie_archive::running_backup::{is_backup_running, request_renewal};
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_archive::wording::duration;
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::{Catalog, Completeness, Revision, UnixMillis, Verdict};
use eyrie_source::etcd::Source;
use eyrie_source::receipt::RestoreReceipt;
use eyrie_text::{advice, command};
use futures::future::{BoxFuture, FutureExt};

use crate::flush::{self, FlushReport};
use crate::limits::{CATCH_UP_BRIEF_LIMIT, CATCH_UP_POLL, CATCH_UP_RENEWAL_EVERY, MILVUS_CLOCK_AHEAD_MAX};
use crate::snapshot::BackupJob;
use crate::tail::collections::CollectionWrites;
use crate::tail::continuity::find_other_history;
use crate::tail::run::{RunSummary, Until};

/// The result of `take`.
#[derive(Debug)]
pub struct Taken {
    /// What was archived.
    pub summary: RunSummary,
    /// The result of the flush, if one was requested.
    pub flush: Option<FlushReport>,
    /// Whether a running backup has done the work.
    pub has_waited: bool,
}

/// Archives the present, after a flush if that is requested; or waits until a running backup has done so.
///
/// # Errors
/// As [`BackupJob::run`], or the running backup does not catch up within `agent.healthy-lag-secs`.
#[boxed(?Send)]
pub async fn take_or_wait(
    backup: &BackupJob,
    options: &OpenOptions,
    flushes: bool,
    stop: BoxFuture<'static, ()>,
) -> Result<Taken> {
    let stop = stop.shared();
    let take = async || -> Result<Taken> {
        if flushes {
            let (summary, flush) = flush::take(backup, options, Box::pin(stop.clone())).await?;
            return Ok(Taken { summary, flush: Some(flush), has_waited: false });
        }
        Ok(Taken { summary: backup.run(Until::CaughtUp, options, stop.clone()).await?, flush: None, has_waited: false })
    };
    let refusal = match take().await {
        Err(error) if error.kind == ErrorKind::WriterActive => error,
        other => return other,
    };
    let catalog = backup.archive.read_recent_catalog().await?.catalog;
    if let Some(key) = backup.seal_to.texts().into_iter().find(|key| !catalog.sealed_to().contains(key)) {
        let cause = format!("a backup is running, and does not encrypt for {key}");
        return Err(Error::new(ErrorKind::WriterActive, cause)
            .advise("add that recipient to the running backup's configuration, and restart that backup")
            .caused_by(refusal));
    }

    let BackupJob { config, archive, reporter, .. } = backup;
    // after `WRITER_QUIET`, a backup that was killed on another machine counts as ended
    let limit = Duration::from_secs(config.agent.healthy_lag_secs).max(WRITER_QUIET + CATCH_UP_RENEWAL_EVERY);
    let waited = tokio::select! {
        waited = wait_for_running_backup(config, archive, flushes, limit, reporter) => waited?,
        () = stop.clone() => Some(Taken { summary: RunSummary::default(), flush: None, has_waited: false }),
    };
    match waited {
        Some(taken) => Ok(taken),
        None => take().await,
    }
}

/// Gives a running backup some seconds to archive everything up to now.
///
/// # Errors
/// The source cannot be read, or the backup does not catch up.
#[boxed(?Send)]
pub async fn await_present(config: &Config, archive: &Archive) -> Result<()> {
    wait_for_running_backup(config, archive, false, CATCH_UP_BRIEF_LIMIT, &Reporter::none()).await.map(drop)
}

/// `None` if that backup ends meanwhile, or if the archive is in a state that a backup of this command must explain.
async fn wait_for_running_backup(
    config: &Config,
    archive: &Archive,
    flushes: bool,
    limit: Duration,
    reporter: &Reporter,
) -> Result<Option<Taken>> {
    let mut reading = archive.read_recent_catalog().await?;
    let is_ahead = reading.catalog.head_at_ms().since(UnixMillis::now()) > CLOCKS_APART_SECS.unsigned_abs() * 1000;
    if is_ahead || !reading.damage.is_empty() {
        return Ok(None);
    }

    reporter.info("a backup is running; waiting until it has archived the present");
    let timeline = reading.catalog.current().id;
    let flushed = if flushes { Some(flush::flush_beside_backup(config, timeline, reporter).await?) } else { None };
    let present = CollectionWrites::read(config, timeline).await?;

    let began = Instant::now();
    let mut renewed_at: Option<Instant> = None;
    let mut rows_needed_ms = read_clock(&present);
    let mut is_clock_checked = false;
    while began.elapsed() < limit {
        reading = archive.read_newer_catalog(&reading).await?.unwrap_or(reading);
        let catalog = &reading.catalog;
        if !is_backup_running(catalog) {
            return Ok(None);
        }
        if !is_clock_checked && began.elapsed() > MILVUS_CLOCK_AHEAD_MAX {
            is_clock_checked = true;
            // The queue of a stopped Milvus never reaches the time that Milvus has saved.
            if read_clock(&CollectionWrites::read(config, timeline).await?) == rows_needed_ms {
                let ahead_ms = MILVUS_CLOCK_AHEAD_MAX.as_secs().cast_signed() * 1000;
                rows_needed_ms = rows_needed_ms.map(|clock_ms| UnixMillis(clock_ms.0 - ahead_ms));
            }
        }
        if let Some(verdict) = find_verdict_since(catalog, present.revision, rows_needed_ms)
            && continues_archive(config, catalog).await?
        {
            let flush = flushed.map(|flushed| flushed.conclude(Some(&verdict)));
            return Ok(Some(Taken { summary: summarize(catalog, verdict), flush, has_waited: true }));
        }

        if renewed_at.is_none_or(|at| at.elapsed() > CATCH_UP_RENEWAL_EVERY) {
            renewed_at = Some(Instant::now());
            // without the right to write to the archive, it only takes longer
            let _ = request_renewal(archive).await;
        }
        tokio::time::sleep(CATCH_UP_POLL).await;
    }

    let waited = duration(limit.as_secs() * 1000);
    let cause =
        format!("the running backup ({}) has not archived the present within {waited}", reading.catalog.writer());
    let next = advice!("run `{}`, which shows why, and what a restore would lose", command!("status"));
    Err(Error::new(ErrorKind::WriterActive, cause).advise(next))
}

/// Milvus saves its clock ahead, so no write that it has accepted has a later time.
fn read_clock(present: &CollectionWrites) -> Option<UnixMillis> {
    present.states.iter().map(|state| UnixMillis(state.clock_ms.cast_signed())).max()
}

/// The verdict on `revision` or a later one, once waiting can no longer improve it.
fn find_verdict_since(catalog: &Catalog, revision: Revision, rows_needed_ms: Option<UnixMillis>) -> Option<Verdict> {
    let protection = catalog.protection();
    let is_log_behind = protection.row_log.as_ref().is_some_and(|log| log.until_ms < rows_needed_ms);
    if is_log_behind && protection.row_log_problem().is_none() {
        return None;
    }

    let is_incomplete = |newest: &Verdict| matches!(newest.state, Completeness::ObjectsMissing | Completeness::Lost);
    let verdict = protection.newest.filter(is_incomplete).or(protection.restorable)?;
    (verdict.revision >= revision).then_some(verdict)
}

/// A store that was replaced may have any revision, so its revision alone proves nothing.
async fn continues_archive(config: &Config, catalog: &Catalog) -> Result<bool> {
    let source = Source::connect(&config.source()?).await?;
    let (_, revision) = RestoreReceipt::read_with_revision(&source).await?;
    let line = catalog.current();
    Ok(Some(revision) >= line.newest_revision() && find_other_history(&source, line).await?.is_none())
}

fn summarize(catalog: &Catalog, verdict: Verdict) -> RunSummary {
    let protection = catalog.protection();
    let row_log_problem = protection.row_log_problem();
    let complete = protection.restorable.filter(|restorable| restorable.state == Completeness::Complete);
    RunSummary {
        revision: verdict.revision.0,
        mirrored_to: complete.map(|complete| complete.revision.0),
        verdict: Some(verdict),
        row_log_problem,
        ..RunSummary::default()
    }
}
