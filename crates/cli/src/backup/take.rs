//! `take` and `tail`: copy data from the source to the archive.

use std::future::Future;

use eyrie_backup::ErrorKind;
use eyrie_backup::capture::snapshot::BackupJob;
use eyrie_backup::capture::tail::resume;
use eyrie_backup::capture::tail::run::{RunSummary, Until};
use eyrie_backup::repository::catalog::OpenOptions;
use eyrie_text::byte_size;
use tokio::signal::unix::{SignalKind, signal};

use super::settings::Settings;
use super::{DONE, FAILED, Output, failed, refused};
use crate::progress::{self, Progress};

/// What both commands have.
#[derive(clap::Args)]
struct Writing {
    #[command(flatten)]
    settings: Settings,
    /// Take over the archive from a writer that seems active; that writer then stops
    #[arg(long)]
    take_over: bool,
    /// Continue even if the catalog is damaged
    #[arg(long)]
    accept_damage: bool,
    /// Output format
    #[arg(short = 'w', long, alias = "write-out", value_enum, default_value = "text")]
    output: Output,
}

#[derive(clap::Args)]
pub(super) struct Take {
    #[command(flatten)]
    writing: Writing,
}

#[derive(clap::Args)]
pub(super) struct Tail {
    #[command(flatten)]
    writing: Writing,
}

impl Take {
    pub(super) async fn run(self) -> i32 {
        self.writing.run(Until::CaughtUp).await
    }
}

impl Tail {
    pub(super) async fn run(self) -> i32 {
        self.writing.run(Until::Stopped).await
    }
}

impl Writing {
    async fn run(self, until: Until) -> i32 {
        let config = match self.settings.with_source() {
            Ok(config) => config,
            Err(why) => return refused(&why),
        };
        let stop = match stop() {
            Ok(stop) => stop,
            Err(error) => return refused(&format!("cannot install signal handlers: {error}")),
        };
        let kept = config.milvus.is_some();
        let progress = Progress::status(self.output);
        let backup = match BackupJob::open(config, progress::backup::reporter(&progress)).await {
            Ok(backup) => backup,
            Err(error) => return refused(&error),
        };
        let pin = Some(backup.config.pin(&backup.archive));
        let (take_over, accept_damage) = (self.take_over, self.accept_damage);
        let options = OpenOptions { take_over, accept_damage, pin, ..OpenOptions::default() };
        let done = match until {
            Until::Stopped => resume::follow(backup, options, stop).await,
            Until::CaughtUp => backup.run(until, &options, stop).await,
        };
        progress.finish();
        match done {
            Ok(done) => self.print_result(&done, until, kept),
            Err(error) if matches!(error.kind, ErrorKind::Config | ErrorKind::UnsupportedLayout) => refused(&error),
            Err(error) => failed(&error),
        }
    }

    fn print_result(&self, done: &RunSummary, until: Until, kept: bool) -> i32 {
        let is_recoverable = !kept || done.mirrored_to == Some(done.revision);
        match self.output {
            Output::Json => {
                let mut value = serde_json::to_value(done).unwrap_or_default();
                value["event"] = "done".into();
                progress::json(&value);
            }
            Output::Text => {
                let objects = if kept {
                    format!(", {} objects copied ({})", done.objects, byte_size(done.bytes))
                } else {
                    ", no objects (no Milvus bucket is configured)".into()
                };
                eprintln!(
                    "The archive is complete up to revision {}: {} full snapshots and {} change-log segments in \
                     this run{objects}.",
                    done.revision,
                    done.fulls.len(),
                    done.pieces
                );
                if done.holes > 0 {
                    eprintln!(
                        "{} revision ranges have missing objects and cannot be restored completely. Run \
                         `eyrie backup list` for details",
                        done.holes
                    );
                }
                if !is_recoverable {
                    let to = done.mirrored_to.map_or("nothing".into(), |to| format!("revision {to}"));
                    eprintln!("All objects are copied up to {to}; the next run copies the rest.");
                }
            }
        }
        // Stopping `tail` is a success; a `take` that did not catch up has failed.
        if until == Until::CaughtUp && !done.fulls.is_empty() && done.holes == 0 || until == Until::Stopped {
            DONE
        } else {
            FAILED
        }
    }
}

/// Completes on the first SIGTERM or SIGINT.
pub(crate) fn stop() -> std::io::Result<impl Future<Output = ()>> {
    let (mut term, mut int) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
        // a second signal ends the process immediately
        tokio::spawn(async move {
            tokio::select! {
                _ = term.recv() => {}
                _ = int.recv() => {}
            }
            std::process::exit(FAILED);
        });
    })
}
