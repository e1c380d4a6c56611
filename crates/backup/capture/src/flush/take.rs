//! `take --flush`: a `take` that lasts until all earlier inserts and deletes are in the archive.

use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::config::{Config, invalid};
use eyrie_archive::progress::Reporter;
use eyrie_archive::unguarded::catalog::OpenOptions;
use eyrie_archive::wording::plural;
use eyrie_catalog::{Completeness, Revision, TimelineId, Verdict};
use futures::future::{BoxFuture, join_all};
use serde::Serialize;

use super::once::FlushOnce;
use super::{FlushClient, Trouble};
use crate::limits::{FLUSH_TICK, TICK};
use crate::snapshot::BackupJob;
use crate::tail::collections::CollectionWrites;
use crate::tail::commands::{self, TailHandle};
use crate::tail::run::{RunSummary, Until};

/// The result of the flush.
#[derive(Debug, Clone, Default, Serialize)]
pub struct FlushReport {
    /// The collections at the start.
    pub collections: u64,
    /// The collections whose flush Milvus has accepted.
    pub flushed: u64,
    /// `None` only if the archive has all inserts and deletes from before the start.
    pub problem: Option<FlushProblem>,
}

/// Why the archive may lack inserts or deletes. Both texts have no final full stop.
#[derive(Debug, Clone, Serialize)]
pub struct FlushProblem {
    /// What failed, and why.
    pub what: String,
    /// What to do.
    pub next: String,
}

/// A flush whose result may not be archived yet.
#[derive(Debug)]
pub(crate) struct Flushed {
    report: FlushReport,
    /// `None` if the backup has ended before the flush.
    outcome: Option<Result<Proof, Trouble>>,
}

/// The revision whose checkpoints show that all earlier writes are in Milvus's bucket.
type Proof = (TimelineId, Revision);

/// Takes a backup, and flushes meanwhile. If Milvus fails, the backup is still taken, and the report has a problem.
///
/// # Errors
/// `milvus.address` is not set, or as [`BackupJob::run`].
#[boxed(?Send)]
pub async fn take(
    backup: &BackupJob,
    options: &OpenOptions,
    mut stop: BoxFuture<'static, ()>,
) -> Result<(RunSummary, FlushReport)> {
    let client = create_client(&backup.config)?;
    let (tail, mut commands) = commands::channel();

    let mut report = FlushReport::default();
    let mut outcome = None;
    let flush = async {
        // the run lasts until `tail` is dropped
        let read = async move || Ok(next_writes(&tail).await);
        outcome = flush_all(&client, read, &backup.reporter, &mut report).await.ok();
        std::future::pending().await
    };
    let done = tokio::select! {
        done = backup.run_with(Until::CaughtUp, options, Some(&mut commands), &mut stop) => done?,
        done = flush => done,
    };

    let report = Flushed { report, outcome }.conclude(done.verdict.as_ref());
    Ok((done, report))
}

/// Flushes, and leaves it to a running backup to archive the result. `timeline` is the archive's current one.
///
/// # Errors
/// `milvus.address` is not set, or the source cannot be read.
#[boxed(?Send)]
pub(crate) async fn flush_beside_backup(config: &Config, timeline: TimelineId, reporter: &Reporter) -> Result<Flushed> {
    let mut report = FlushReport::default();
    let read = async || CollectionWrites::read(config, timeline).await;
    let outcome = flush_all(&create_client(config)?, read, reporter, &mut report).await?;
    Ok(Flushed { report, outcome: Some(outcome) })
}

impl Flushed {
    /// The report, given the verdict on the newest revision that the archive has.
    pub(crate) fn conclude(self, archived: Option<&Verdict>) -> FlushReport {
        FlushReport { problem: problem(self.outcome, archived), ..self.report }
    }
}

fn create_client(config: &Config) -> Result<FlushClient> {
    let Some(section) = config.milvus.as_ref().filter(|section| section.address.is_some()) else {
        return Err(invalid("--flush needs Milvus's bucket and address")
            .advise("set `milvus.bucket` and `milvus.address`, or pass --bucket ADDRESS --milvus-address HOST:PORT"));
    };
    Ok(FlushClient::new(section))
}

/// The outer error is that of `read`, which returns the present state of the collections.
async fn flush_all(
    client: &FlushClient,
    read: impl AsyncFn() -> Result<CollectionWrites>,
    reporter: &Reporter,
    report: &mut FlushReport,
) -> Result<Result<Proof, Trouble>> {
    let mut writes = read().await?;
    let timeline = writes.timeline;
    let began = Instant::now();
    let now_ms = || u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
    let mut once = FlushOnce::new(&writes.states, now_ms());
    report.collections = once.remaining();

    // a stopped Milvus advances no checkpoint
    if let Err(failure) = client.connect().await
        && let Some(trouble) = once.fail_all(&failure)
    {
        return Ok(Err(trouble));
    }

    let mut is_announced = false;
    loop {
        let due = once.plan(writes.states, now_ms());
        if once.remaining() == 0 {
            return Ok(Ok((timeline, writes.revision)));
        }
        if due.is_empty() && !std::mem::replace(&mut is_announced, true) {
            reporter.info(format!(
                "waiting for the checkpoints of {}; Milvus stores the checkpoint of an idle collection once a minute",
                plural(once.remaining(), "collection")
            ));
        }

        let results = join_all(due.iter().map(|state| client.flush(state))).await;
        for (state, result) in due.iter().zip(results) {
            once.finish(state, result, now_ms());
        }
        report.flushed = once.flushed();
        if let Some(trouble) = once.trouble(now_ms()) {
            return Ok(Err(trouble));
        }

        tokio::time::sleep(FLUSH_TICK).await;
        writes = read().await?;
    }
}

/// Waits while the source is not followed; the run ends if that lasts.
async fn next_writes(tail: &TailHandle) -> CollectionWrites {
    loop {
        if let Some(writes) = tail.collection_writes().await {
            return writes;
        }
        tokio::time::sleep(TICK).await;
    }
}

/// `outcome` is `None` if the run has ended before the flush.
fn problem(outcome: Option<Result<Proof, Trouble>>, archived: Option<&Verdict>) -> Option<FlushProblem> {
    let what = match (outcome, archived) {
        (Some(Err(trouble)), _) => {
            let what = format!("{}: {}", trouble.effect(), trouble.cause());
            return Some(FlushProblem {
                what,
                next: format!("{}; then run the same command again", trouble.next_step()),
            });
        }
        (Some(Ok((timeline, _))), Some(archived)) if archived.timeline != timeline => {
            "the source was replaced during the flush".into()
        }
        (Some(Ok((_, revision))), Some(archived)) if archived.revision >= revision => match archived.state {
            Completeness::Complete => return None,
            _ => format!("Milvus has flushed its collections, but revision {} {archived}", archived.revision),
        },
        _ => "the command was stopped too early".into(),
    };
    Some(FlushProblem { what, next: "fix the cause, then run the same command again".into() })
}

#[cfg(test)]
mod tests {
    use eyrie_catalog::KeysNeeded;

    use super::*;

    #[test]
    fn only_a_complete_revision_with_the_checkpoints_is_a_success() {
        let proof = Some(Ok((TimelineId(1), Revision(7))));
        let verdict = |timeline, revision, state| Verdict {
            timeline: TimelineId(timeline),
            revision: Revision(revision),
            at_ms: None,
            state,
            lacks: None,
            lost: None,
            keys: KeysNeeded::default(),
            rows: None,
        };
        let complete = verdict(1, 7, Completeness::Complete);
        assert!(problem(proof.clone(), Some(&complete)).is_none());

        assert!(problem(None, Some(&complete)).is_some());
        assert!(problem(proof.clone(), None).is_some());
        for archived in [
            verdict(1, 6, Completeness::Complete),
            verdict(2, 7, Completeness::Complete),
            verdict(1, 7, Completeness::ObjectsPending),
            verdict(1, 7, Completeness::MetadataOnly),
        ] {
            assert!(problem(proof.clone(), Some(&archived)).is_some(), "{archived:?}");
        }
    }
}
