//! A tail that survives outages: each run opens the source and the buckets again, with current secrets, and continues
//! where the archive ends. If the source has compacted the following revisions, there is a gap, and a full snapshot
//! follows.

use std::sync::{Arc, Mutex, PoisonError};

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_text::Explain;
use futures::FutureExt;
use futures::future::BoxFuture;

use super::retry_policy::RetryPolicy;
use super::run::{RunSummary, Until};
use crate::snapshot::BackupJob;

/// Archives the source's changes until `stop` completes, restarting after failures. The first run uses the given
/// connections and must succeed.
///
/// # Errors
/// No run has watched the source yet, a retry would not help (see `retry_policy`), or the last changes could not be
/// stored when stopping. What was recorded is complete.
#[boxed]
pub async fn follow(backup: BackupJob, mut options: OpenOptions, stop: BoxFuture<'static, ()>) -> Result<RunSummary> {
    let stop = stop.shared();
    let config = backup.config.clone();
    let reporter = backup.reporter.clone();
    let mut retry = RetryPolicy::default();
    let mut total = RunSummary::default();
    let current = Arc::new(Mutex::new(RunSummary::default()));
    let counting = counted(&retry.observe(&reporter), &current, backup.milvus.is_some()).with_flags(reporter.flags());
    let mut opened = Some(BackupJob { reporter: counting.clone(), ..backup });
    loop {
        let run = async {
            let backup = match opened.take() {
                Some(backup) => backup,
                None => BackupJob::open(config.clone(), counting.clone()).await?,
            };
            backup.run(Until::Stopped, &options, stop.clone()).await
        };
        let error = match run.await {
            Ok(done) => return Ok(total.and(done)),
            Err(error) => error,
        };
        total = total.and(std::mem::take(&mut current.lock().unwrap_or_else(PoisonError::into_inner)));
        let pause = retry.after(&error).filter(|_| retry.has_worked());
        let (Some(pause), None) = (pause, stop.clone().now_or_never()) else { return Err(error) };
        // don't displace a newer writer, and don't recreate an archive that disappeared
        options = OpenOptions { take_over: false, accept_damage: false, must_exist: true, ..options };
        reporter.warn(format!(
            "continuous backup failed; restarting in {} s: {}",
            pause.as_secs(),
            error.explain(reporter.flags())
        ));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = stop.clone() => return Ok(total),
        }
    }
}

/// Counts the results of a run from its events, since a failed run returns none.
fn counted(reporter: &Reporter, done: &Arc<Mutex<RunSummary>>, objects: bool) -> Reporter {
    let reporter = reporter.clone();
    let done = done.clone();
    Reporter::new(move |event| {
        let mut done = done.lock().unwrap_or_else(PoisonError::into_inner);
        match &event {
            Event::Begun { revision } => done.revision = revision.0,
            Event::FullTaken { revision, .. } => {
                done.fulls.push(revision.0);
                done.revision = done.revision.max(revision.0);
            }
            Event::TailCut { last, events, .. } => {
                (done.pieces, done.events) = (done.pieces + 1, done.events + events);
                done.revision = done.revision.max(last.0);
            }
            Event::Objects(count) => {
                (done.objects, done.bytes, done.holes) = (count.objects, count.bytes, count.holes);
            }
            Event::Recoverable { revision } if objects => done.mirrored_to = Some(revision.0),
            Event::Protection(protection) => done.verdict.clone_from(&protection.newest),
            _ => {}
        }
        drop(done);
        reporter.report(event);
    })
}

impl RunSummary {
    /// The combined result of this run and a later one.
    fn and(mut self, later: Self) -> Self {
        self.fulls.extend(later.fulls);
        Self {
            fulls: self.fulls,
            pieces: self.pieces + later.pieces,
            events: self.events + later.events,
            revision: if later.revision > 0 { later.revision } else { self.revision },
            mirrored_to: later.mirrored_to.or(self.mirrored_to),
            objects: self.objects + later.objects,
            bytes: self.bytes + later.bytes,
            holes: self.holes + later.holes,
            verdict: later.verdict.or(self.verdict),
            row_log_problem: later.row_log_problem,
            shards: later.shards.or(self.shards),
        }
    }
}
