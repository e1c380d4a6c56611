//! `take` and `tail`: copy data from the source to the archive.

use std::future::Future;

use eyrie_agent::assessment::{Advisor, Examination, describe as describe_finding, limits_without_age};
use eyrie_archive::config::Config;
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind};
use eyrie_basics::UnixMillis;
use eyrie_capture::flush::FlushReport;
use eyrie_capture::objects::shards::ShardSummary;
use eyrie_capture::snapshot::BackupJob;
use eyrie_capture::tail::resume;
use eyrie_capture::tail::run::RunSummary;
use eyrie_capture::take::take_or_wait;
use eyrie_catalog::assessment::{Assessment, Finding, Judge, assess};
use eyrie_catalog::{Shard, Verdict};
use eyrie_text::{ArchiveFlags, byte_size, command};

use super::settings::Settings;
use super::{DONE, Exit, FAILED, OrExit, Output, failed, protection, refused};
use crate::progress::log::Level;
use crate::progress::{self, Progress};
use crate::run::Signals;

/// What both commands have.
#[derive(clap::Args)]
pub(super) struct Writing {
    #[command(flatten)]
    pub(super) settings: Settings,
    /// Take over the archive from a writer that seems active; that writer then stops
    #[arg(long)]
    take_over: bool,
    /// Continue even if the catalog is damaged
    #[arg(long)]
    accept_damage: bool,
    /// Without recipients, create an unencrypted archive, or write new data unencrypted into an encrypted one
    #[arg(long)]
    allow_unencrypted: bool,
    #[command(flatten)]
    output: Output,
}

#[derive(clap::Args)]
pub(super) struct Take {
    #[command(flatten)]
    pub(super) writing: Writing,
    /// Also archive all earlier inserts and deletes: flush the collections that have any, and wait for the checkpoints
    /// of the others, usually up to a minute
    #[arg(long)]
    flush: bool,
    /// Milvus's address for --flush, instead of `milvus.address`
    #[arg(long, value_name = "HOST:PORT", requires = "flush")]
    milvus_address: Option<String>,
    /// For a first backup on several machines: copy only shard I of N of the objects. Afterwards, run `take` once
    /// without this flag
    #[arg(long, value_name = "I/N", conflicts_with_all = ["flush", "take_over", "accept_damage"])]
    shard: Option<Shard>,
}

/// What a run does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Take,
    TakeAndFlush,
    TakeShard(Shard),
    Tail,
}

impl Take {
    pub(super) async fn run(self) -> Exit {
        let mut config = self.writing.settings.for_backup().or_refuse(Output::Text)?;
        if let (Some(milvus), Some(address)) = (&mut config.milvus, self.milvus_address) {
            milvus.address = Some(address);
        }
        let mode = match self.shard {
            Some(shard) => Mode::TakeShard(shard),
            None if self.flush => Mode::TakeAndFlush,
            None => Mode::Take,
        };
        self.writing.run(config, mode).await
    }
}

impl Writing {
    pub(super) async fn tail(self) -> Exit {
        let config = self.settings.for_backup().or_refuse(Output::Text)?;
        self.run(config, Mode::Tail).await
    }

    async fn run(self, mut config: Config, mode: Mode) -> Exit {
        let stop = stop().map_err(|error| refused(format!("cannot install signal handlers: {error}")))?;
        config.allow_unencrypted |= self.allow_unencrypted;
        let kept = config.milvus.is_some();
        let limits = limits_without_age(&config);
        let progress = match mode {
            Mode::Tail => Progress::log(self.output),
            Mode::Take | Mode::TakeAndFlush | Mode::TakeShard(_) => Progress::status(self.output),
        };
        if mode == Mode::Tail && config.milvus.as_ref().is_some_and(|milvus| milvus.max_unflushed.is_some()) {
            let warning = "`milvus.max-unflushed` has no effect on `backup tail`; run `eyrie agent` instead";
            progress.print(Level::Warning, warning);
        }

        let backup = BackupJob::open(config, progress::backup::reporter(&progress)).await.or_refuse(Output::Text)?;
        let mut archive = backup.archive.clone().sharing_catalog();
        let mut options = archive.writer_options();
        (options.take_over, options.accept_damage) = (self.take_over, self.accept_damage);
        let mut has_waited = false;
        let done = match mode {
            Mode::Tail => resume::follow(backup, options, Box::pin(stop)).await.map(|done| (done, None)),
            Mode::Take | Mode::TakeAndFlush => {
                let flushes = mode == Mode::TakeAndFlush;
                let taken = take_or_wait(&backup, &options, flushes, Box::pin(stop)).await;
                has_waited = taken.as_ref().is_ok_and(|taken| taken.has_waited);
                if has_waited {
                    archive = backup.archive.clone().sharing_catalog();
                }
                taken.map(|taken| (taken.summary, taken.flush))
            }
            Mode::TakeShard(shard) => {
                let done = backup.run_shard(shard, &options, Box::pin(stop)).await;
                progress.finish();
                return self.print_shard(shard, done);
            }
        };
        progress.finish();

        let (done, flush) = done.map_err(|error| match error.kind {
            ErrorKind::Config | ErrorKind::UnsupportedLayout => refused(error),
            _ => failed(error),
        })?;
        let work =
            if has_waited { "all changes, through the running backup".into() } else { describe_work(&done, kept) };
        if mode == Mode::Tail {
            self.print_result(&done, None, work, &archive, None).await;
            return Ok(DONE);
        }

        // A run copies only what the catalog lacks, so only a lookup notices files that the bucket has lost.
        let examination = match done.fulls.is_empty() && !has_waited {
            true => Examination::default(),
            false => Examination::of_archive(&archive).await.or_fail(Output::Text)?,
        };
        let assessment = assess(&examination.evidence, &limits, UnixMillis::now());
        if let Some(unusable) = assessment.findings.iter().find(|finding| protection::is_unrecorded_damage(finding)) {
            let error =
                Error::new(ErrorKind::Damaged, format!("a snapshot was taken, but {}", describe_finding(unusable)));
            return Err(failed(error.advise(self.settings.advisor(None).advise(unusable))));
        }
        self.print_result(&done, flush.as_ref(), work, &archive, Some(&assessment)).await;

        // a run that was stopped has not archived the present, however good the earlier points in time are
        let is_finished = done.verdict.as_ref().is_some_and(Verdict::is_restorable)
            && flush.is_none_or(|flush| flush.problem.is_none());
        Ok(if is_finished { assessment.answer_for(Judge::Backup).exit_code() } else { FAILED })
    }

    fn print_shard(&self, shard: Shard, done: eyrie_archive::Result<ShardSummary>) -> Exit {
        use ErrorKind::{Config, Request, UnsupportedLayout, WriterActive};
        let done = done.map_err(|error| match error.kind {
            Config | Request | UnsupportedLayout | WriterActive => refused(error),
            _ => failed(error),
        })?;
        match self.output {
            Output::Json => {
                let mut value = serde_json::to_value(done).unwrap_or_default();
                value["event"] = "shard_taken".into();
                value["shard"] = shard.to_string().into();
                progress::json(&value);
            }
            Output::Text => eprintln!("{}", describe_shard(shard, &done, self.settings.typed())),
        }
        Ok(if done.complete { DONE } else { FAILED })
    }

    async fn print_result(
        &self,
        done: &RunSummary,
        flush: Option<&FlushReport>,
        work: String,
        archive: &Archive,
        assessment: Option<&Assessment>,
    ) {
        let advisor = self.settings.advisor(None);
        match self.output {
            Output::Json => {
                let mut value = serde_json::to_value(done).unwrap_or_default();
                value["event"] = "done".into();
                if let Some(flush) = flush {
                    value["flush"] = serde_json::json!(flush);
                }
                if let Some(assessment) = assessment {
                    protection::add_assessment(&mut value, assessment, Judge::Backup, advisor);
                }
                progress::json(&value);
            }
            Output::Text => {
                eprintln!("{}", describe(done, &work, advisor));
                if let Some(flush) = flush {
                    eprintln!("{}", describe_flush(flush));
                }
                if let Ok(reading) = archive.read_recent_catalog().await {
                    let verdict = protection::read(archive, &reading.catalog).await;
                    eprint!(
                        "{}",
                        protection::details(&verdict, &reading.catalog, UnixMillis::now(), self.settings.typed())
                    );
                }
                if let Some(assessment) =
                    assessment.filter(|_| done.verdict.as_ref().is_some_and(Verdict::is_restorable))
                {
                    let is_in_details = |finding: &Finding| matches!(finding, Finding::SourceLost { .. });
                    eprint!("{}", protection::list_problems(assessment, Judge::Backup, advisor, is_in_details));
                }
            }
        }
    }
}

fn describe_shard(shard: Shard, done: &ShardSummary, flags: &ArchiveFlags) -> String {
    let mut work = format!("{} copied ({})", plural(done.objects, "object"), byte_size(done.bytes));
    if done.copied_before > 0 {
        work += &format!(", {} by earlier runs", done.copied_before);
    }
    if done.not_found > 0 {
        work += &format!(", {} not found in Milvus's bucket and left to the final step", done.not_found);
    }
    if !done.complete {
        return format!("Shard {shard} was stopped: {work}.\n  Next: run this command again to continue.");
    }
    format!(
        "Shard {shard} is complete: {work}. Nothing can be restored yet.\n  Next: when all shards are complete, run \
         {}.",
        command!("take").quote(flags)
    )
}

fn describe_flush(flush: &FlushReport) -> String {
    match &flush.problem {
        None => format!(
            "The archive has all inserts and deletes from before this command: {} of {} needed a flush.",
            flush.flushed,
            plural(flush.collections, "collection")
        ),
        Some(problem) => {
            format!(
                "Error: inserts and deletes may be missing from the archive: {}.\n  Next: {}.",
                problem.what, problem.next
            )
        }
    }
}

/// What a run has archived.
fn describe_work(done: &RunSummary, kept: bool) -> String {
    let objects = if kept {
        let adopted = done.shards.as_ref().map(|shards| format!(" and {} added from shards", shards.objects));
        format!("{} copied ({}){}", plural(done.objects, "object"), byte_size(done.bytes), adopted.unwrap_or_default())
    } else {
        "no objects (no Milvus bucket is configured)".into()
    };
    let snapshots = plural(done.fulls.len() as u64, "full snapshot");
    format!("{snapshots} and {} in this run, {objects}", plural(done.pieces, "change-log segment"))
}

/// The verdict on a run, with the words for its work.
fn describe(done: &RunSummary, work: &str, advisor: Advisor<'_>) -> String {
    match &done.verdict {
        None => "Stopped before anything was archived.".into(),
        Some(verdict) if verdict.is_restorable() && done.row_log_problem.is_some() => {
            format!(
                "The archive has revision {}, but not all writes that Milvus had not flushed: {work}.",
                verdict.revision
            )
        }
        Some(verdict) if verdict.is_restorable() => {
            let earlier = match done.holes {
                0 => String::new(),
                _ => format!(
                    " Objects are missing for some earlier revisions; `{list}` shows these revisions.",
                    list = command!("list").on(advisor.flags)
                ),
            };
            format!("The archive is complete up to revision {}: {work}.{earlier}", verdict.revision)
        }
        Some(verdict) => {
            let newest = match done.mirrored_to {
                Some(to) => format!("The newest complete revision is {to}"),
                None => "This timeline has no complete revision".into(),
            };
            let next = advisor.advise_on_point(verdict).unwrap_or_default();
            format!("Revision {} {verdict}. {newest}.\n  Next: {next}.\nArchived {work}.", verdict.revision)
        }
    }
}

/// Completes on the first SIGTERM or SIGINT.
pub(crate) fn stop() -> std::io::Result<impl Future<Output = ()>> {
    let mut signals = Signals::catch()?;
    Ok(async move {
        signals.next().await;
        // a second signal ends the process immediately
        tokio::spawn(async move {
            signals.next().await;
            std::process::exit(FAILED);
        });
    })
}
