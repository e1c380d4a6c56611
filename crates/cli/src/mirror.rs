//! `eyrie mirror`: synchronizes one bucket or directory to another.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clap::Parser;
use eyrie_object_storage::Error as StorageError;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl, RateLimiter};
use eyrie_object_storage::mirror::{self, Event, Gap, MirrorPlan, Options, Report, Round, Side};
use eyrie_object_storage::progress::Reporter;
use eyrie_text::{byte_size, plural, printable};
use serde_json::json;

use crate::Exit;
use crate::output::out;
use crate::progress::{Output, Progress, json};

/// Maximum number of plan steps that are printed; `--output json` has all.
const STEPS_SHOWN: usize = 1_000;
/// Success.
const DONE: i32 = 0;
/// Some objects could not be copied or deleted; the rest is done.
const INCOMPLETE: i32 = 1;
/// Nothing was done.
const REFUSED: i32 = 2;

/// Synchronize one bucket or folder to another
///
/// Copies objects that are missing or different in DST, verifies each copy, and changes nothing else. The command can
/// be repeated at any time, also after an interruption: objects that were already copied are not transferred again.
#[derive(Parser)]
#[command(
    name = "eyrie mirror",
    disable_version_flag = true,
    after_help = "\
Addresses:
  /folder or file:///folder      s3://bucket/prefix (AWS, MinIO, Ceph ...)
  gs://bucket/prefix             az://container/prefix

S3 credentials come from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, or from a file passed with
--source-config or --target-config (YAML: endpoint, region, access-key: !file PATH, secret-key: !env NAME, ca-file ...).

Common tasks:
  Preview:                       eyrie mirror --dry-run SRC DST
  Copy, delete nothing in DST:   eyrie mirror SRC DST
  Copy changes continuously:     eyrie mirror --watch SRC DST
  Compare all contents:          eyrie mirror --dry-run --checksum SRC DST     (reads all data)
  Delete extra objects in DST:   eyrie mirror --remove --dry-run SRC DST       (check the list, then omit --dry-run)
  To and from MinIO:             eyrie mirror /data s3://backup/milvus --target-endpoint http://minio:9000

The catalog of a backup archive is copied after its files, so that an interruption leaves an earlier state of the archive.

Object names are compared byte for byte: /c, c and c/ are three objects. Objects that DST cannot store are listed and skipped;
a folder, for example, cannot store these three.

Exit code: 0 success, 1 some objects were not copied (they are listed; run the command again), 2 nothing was done."
)]
pub(super) struct Arguments {
    /// Source bucket or folder
    #[arg(value_name = "SRC")]
    source: String,
    /// Target bucket or folder; a missing folder is created
    #[arg(value_name = "DST")]
    target: String,
    /// Keep checking for changes and copying them, until Ctrl-C
    #[arg(long)]
    watch: bool,
    /// Pause between two checks with --watch, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10, requires = "watch", value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    /// Delete objects that only DST has, after all copies succeeded; the list is printed first
    #[arg(long)]
    remove: bool,
    /// With --remove, delete in DST even if SRC is empty, or is missing the newest record of an archive
    #[arg(long, requires = "remove")]
    remove_all_if_source_is_empty: bool,
    /// Print what would be done and why, and change nothing
    #[arg(long, short = 'n')]
    dry_run: bool,
    /// Compare contents instead of lengths and times; reads all data on both sides
    #[arg(long)]
    checksum: bool,
    /// Number of concurrent copies [default: 16]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    parallel: Option<u16>,
    /// Maximum bytes per second, such as 500K, 20M or 1G
    #[arg(long, value_name = "BYTES", value_parser = bytes)]
    limit_rate: Option<u64>,
    /// Storage settings of SRC (YAML)
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// Storage settings of DST (YAML)
    #[arg(long, value_name = "FILE")]
    target_config: Option<PathBuf>,
    /// Storage endpoint of SRC, if not the cloud provider's default
    #[arg(long, value_name = "URL")]
    source_endpoint: Option<String>,
    /// Storage endpoint of DST, if not the cloud provider's default
    #[arg(long, value_name = "URL")]
    target_endpoint: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// Why a bucket is not opened, or the mirror does not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Storage(StorageError),
    #[error("invalid settings in {}: {source}", .path.display())]
    SettingsFile { path: PathBuf, source: BoxedError },
    #[error(
        "{0} and {1} overlap: the mirror would copy its own copies.\n  Next: pass two separate locations; neither may \
         be inside the other."
    )]
    Overlap(BucketUrl, BucketUrl),
    #[error("cannot start: {0}")]
    Runtime(#[source] std::io::Error),
}

type BoxedError = Box<dyn std::error::Error + Send + Sync>;

/// Runs the command and returns the exit code.
pub(crate) fn run(program: &str, args: Vec<OsString>) -> Exit {
    let arguments: Arguments = crate::arguments::parse(&format!("{program} mirror"), args)?;
    let refuse = |error: Refusal| refused(arguments.output, &error);
    let (source, target) = open(&arguments).map_err(refuse)?;
    let runtime = tokio::runtime::Runtime::new().map_err(Refusal::Runtime).map_err(refuse)?;

    let code = runtime.block_on(work(&arguments, &source, &target));
    // Do not wait for unfinished reads, whose results are no longer needed.
    runtime.shutdown_background();
    Ok(code)
}

fn refused(output: Output, error: &Refusal) -> i32 {
    let says_what_is_safe = matches!(error, Refusal::Storage(error) if !error.kind.safe().is_empty());
    match output {
        Output::Json => json(&json!({ "event": "refused", "error": error.to_string() })),
        Output::Text if says_what_is_safe => eprintln!("{error}"),
        Output::Text => eprintln!("{error}\nNothing was changed."),
    }
    REFUSED
}

fn open(arguments: &Arguments) -> Result<(Bucket, Bucket), Refusal> {
    let source = config(&arguments.source, arguments.source_config.as_deref(), arguments.source_endpoint.as_ref())?;
    let target = config(&arguments.target, arguments.target_config.as_deref(), arguments.target_endpoint.as_ref())?;
    if source.endpoint == target.endpoint && source.url.overlaps(&target.url) {
        return Err(Refusal::Overlap(source.url, target.url));
    }
    let open = |config: &BucketConfig| Bucket::open(&config.clone().patient(true)).map_err(Refusal::Storage);
    Ok((open(&source)?, open(&target)?))
}

/// The configuration of the bucket at a URL, with settings from a file.
pub(crate) fn config(url: &str, file: Option<&Path>, endpoint: Option<&String>) -> Result<BucketConfig, Refusal> {
    let url = BucketUrl::parse(url).map_err(Refusal::Storage)?;
    let mut config = match file {
        None => BucketConfig::new(url),
        Some(path) => {
            let wrong = |source: BoxedError| Refusal::SettingsFile { path: path.to_owned(), source };
            let text = eyrie_text::read(path).or_else(|error| match path.metadata() {
                Ok(meta) if meta.is_file() && meta.len() == 0 => Ok(String::new()),
                _ => Err(wrong(error.into())),
            })?;
            with_url(&text, &url).map_err(wrong)?
        }
    };
    if let Some(endpoint) = endpoint {
        config.endpoint = Some(endpoint.clone());
    }
    Ok(config)
}

/// Parses settings that have no `url`. Errors do not quote values, which may be secrets.
fn with_url(text: &str, url: &BucketUrl) -> Result<BucketConfig, BoxedError> {
    eyrie_text::yaml::node(text)?;
    let mut fields: yaml_serde::Mapping =
        yaml_serde::from_str(text).map_err(|_| "expected settings of the form `key: value`")?;
    fields.insert("url".into(), url.to_string().into());

    // The lines of this text are not those of the file.
    let complete = yaml_serde::to_string(&fields)?;
    eyrie_text::yaml::parse_data(&complete).map_err(|error| error.without_position().into())
}

async fn work(arguments: &Arguments, source: &Bucket, target: &Bucket) -> i32 {
    let options = Options {
        remove: arguments.remove,
        remove_if_source_is_empty: arguments.remove_all_if_source_is_empty,
        dry_run: arguments.dry_run,
        checksum: arguments.checksum,
        parallel: arguments.parallel.map(usize::from),
        pace: arguments.limit_rate.map(RateLimiter::new),
    };
    let screen = Arc::new(Screen {
        progress: Progress::new("mirror", arguments.output),
        output: arguments.output,
        options,
        named: Mutex::default(),
    });
    if arguments.watch && !arguments.dry_run {
        return follow(arguments, source, target, &screen).await;
    }
    let reporter = screen.reporter();
    let done = tokio::select! {
        done = mirror::mirror(source, target, &screen.options, &reporter) => done,
        _ = tokio::signal::ctrl_c() => {
            screen.progress.finish();
            eprintln!("Stopped. All copied objects are complete and are kept. Run the command again to continue.");
            return INCOMPLETE;
        }
    };
    screen.progress.finish();
    match done {
        Ok((plan, report)) => screen.end(&plan, &report),
        Err(error) => refused(arguments.output, &Refusal::Storage(error)),
    }
}

async fn follow(arguments: &Arguments, source: &Bucket, target: &Bucket, screen: &Arc<Screen>) -> i32 {
    let every = Duration::from_secs(arguments.every);
    let stop = async {
        if let Ok(mut signals) = crate::run::Signals::catch() {
            signals.next().await;
        }
    };
    screen.progress.line(&format!("Watching {source}, every {} s. Ctrl-C stops.", arguments.every));
    let round_ended = |round: Round| screen.round(&round);
    let ended = mirror::watch(source, target, &screen.options, every, &screen.reporter(), &round_ended, stop).await;
    screen.progress.finish();
    match ended {
        Ok(()) => {
            screen.progress.line("Stopped. All copied objects are complete and are kept.");
            DONE
        }
        Err(error) => refused(arguments.output, &Refusal::Storage(error)),
    }
}

/// Shows the progress of a run.
struct Screen {
    progress: Arc<Progress>,
    output: Output,
    options: Options,
    /// Skipped entries that were already reported, so that continuous mirroring reports each only once.
    named: Mutex<BTreeSet<String>>,
}

impl Screen {
    fn reporter(self: &Arc<Self>) -> Reporter<Event> {
        let screen = self.clone();
        Reporter::new(move |event| match event {
            Event::Progress(event) => screen.progress.show(event),
            Event::Planned(plan) => screen.planned(&plan),
            Event::Failed(failure) => {
                screen.progress.line(&failure.error);
                screen.progress.event(&json!({ "event": "failure", "failure": failure }));
            }
        })
    }

    /// Reports skipped entries and planned deletions.
    fn planned(&self, plan: &MirrorPlan) {
        self.name_gaps(plan);
        if self.options.dry_run || plan.removals.is_empty() {
            return;
        }
        self.progress.line(&removals(plan));
        self.progress.event(&json!({ "event": "removals", "removals": plan.removals }));
    }

    /// Reports skipped entries that were not reported before.
    fn name_gaps(&self, plan: &MirrorPlan) {
        let lines =
            plan.gaps.iter().map(|gap| format!("skipped in {}: {} ({})", gap.side, printable(&gap.name), gap.why));
        let mut named = self.named.lock().unwrap_or_else(PoisonError::into_inner);
        let new: Vec<String> = lines.filter(|line| !named.contains(line)).collect();
        for line in new.iter().take(STEPS_SHOWN) {
            self.progress.line(line);
        }
        if new.len() > STEPS_SHOWN {
            self.progress.line(&format!("... and {} more; --output json lists all", new.len() - STEPS_SHOWN));
        }
        named.extend(new);
    }

    fn round(&self, round: &Round) {
        match round {
            Round::Done(done) => {
                let (_, report) = &**done;
                self.progress.event(&json!({ "event": "round", "report": report }));
                if report.copied + report.removed + report.failed > 0 {
                    self.progress.line(&summary(report));
                }
            }
            Round::Failed { error, pause } => {
                let text = error.to_string();
                self.progress.event(&json!({ "event": "round-failed", "error": text, "pause_secs": pause.as_secs() }));
                self.progress.line(&format!("{text}\n  Will retry in {} s.", pause.as_secs()));
            }
        }
    }

    /// Prints the result and returns the exit code.
    fn end(&self, plan: &MirrorPlan, report: &Report) -> i32 {
        match (self.output, self.options.dry_run) {
            (Output::Json, true) => json(&json!({ "event": "plan", "plan": plan })),
            (Output::Json, false) => json(&json!({ "event": "done", "report": report })),
            (Output::Text, true) => out(&dry(plan)),
            (Output::Text, false) => out(&format!("{}\n", summary(report))),
        }
        if report.is_complete() { DONE } else { INCOMPLETE }
    }
}

fn removals(plan: &MirrorPlan) -> String {
    let mut text =
        format!("objects to be removed from DST: {}, {}", plan.removals.len(), byte_size(plan.removal_bytes()));
    for removal in plan.removals.iter().take(STEPS_SHOWN) {
        let name = printable(&removal.key);
        let len = byte_size(removal.len);
        text.push_str(&format!("\n  remove {name} ({len}): SRC does not have it"));
    }
    if plan.removals.len() > STEPS_SHOWN {
        text.push_str(&format!("\n  ... and {} more; --output json lists all", plan.removals.len() - STEPS_SHOWN));
    }
    text
}

fn dry(plan: &MirrorPlan) -> String {
    let mut text = String::new();
    for step in plan.copies.iter().take(STEPS_SHOWN) {
        text.push_str(&format!("copy {} ({}): {}\n", printable(&step.key), byte_size(step.len), step.why));
    }
    if plan.copies.len() > STEPS_SHOWN {
        text.push_str(&format!("... and {} more; --output json lists all\n", plan.copies.len() - STEPS_SHOWN));
    }
    if !plan.removals.is_empty() {
        text.push_str(&removals(plan));
        text.push('\n');
    }
    let copies = plural(plan.copies.len() as u64, "object");
    let bytes = byte_size(plan.copy_bytes());
    text.push_str(&format!(
        "Would copy {copies} ({bytes}) and remove {}; {} are the same",
        plan.removals.len(),
        plan.same
    ));
    text += &list_counts(&[
        (plan.extra, "only in DST are kept"),
        (left_out(&plan.gaps), "of SRC cannot be copied, listed above"),
        (plan.folder_markers, "folder markers are not needed"),
    ]);
    text.push_str(". Nothing was changed.\n");
    text
}

/// A clause for each count that is not zero.
fn list_counts(counts: &[(u64, &str)]) -> String {
    counts.iter().filter(|(count, _)| *count > 0).map(|(count, words)| format!("; {count} {words}")).collect()
}

/// Number of source entries that are not copied because they are not objects or are not valid in the target.
fn left_out(gaps: &[Gap]) -> u64 {
    gaps.iter().filter(|gap| gap.side == Side::Source).count() as u64
}

fn summary(report: &Report) -> String {
    let mut text = format!("Copied {} ({})", plural(report.copied, "object"), byte_size(report.copied_bytes));
    if report.moved_bytes < report.copied_bytes {
        text.push_str(&format!(", of which {} through this machine", byte_size(report.moved_bytes)));
    }
    text.push_str(&format!("; {} were the same; removed {}", report.same, report.removed));
    text += &list_counts(&[
        (report.extra, "only in DST, kept"),
        (report.vanished, "deleted from SRC during the copy"),
        (report.folder_markers, "folder markers not needed"),
        (left_out(&report.gaps), "of SRC SKIPPED, listed above"),
        (report.failed, "FAILED"),
    ]);
    text.push('.');
    if let Some(why) = &report.stopped {
        text.push_str(&format!("\n{why}."));
    }
    if !report.is_complete() {
        text.push_str("\nThe copy in DST is incomplete. Fix the problems listed above, then run the command again.");
    }
    text
}

/// Parses a rate in bytes per second.
fn bytes(text: &str) -> Result<u64, String> {
    match crate::arguments::size(text) {
        Ok(bytes) if bytes > 0 => Ok(bytes),
        _ => Err("expected a rate such as 500K, 20M or 1G".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_read() {
        for (text, value) in [("1", 1), ("500K", 500 << 10), ("20M", 20 << 20), ("1GiB", 1 << 30), ("3MB", 3 << 20)] {
            assert_eq!(bytes(text), Ok(value), "{text}");
        }
        for text in ["", "0", "M", "-1", "1.5M", "99999999999999999999"] {
            assert!(bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn places_within_each_other_are_refused() {
        let parse = |args: &[&str]| Arguments::try_parse_from([&["eyrie mirror"][..], args].concat()).unwrap();
        let error = open(&parse(&["s3://b/x", "s3://b/x/y"])).unwrap_err();
        assert!(matches!(error, Refusal::Overlap(..)), "{error}");
        assert!(open(&parse(&["/tmp", "/tmp/below"])).is_err());
        assert!(open(&parse(&["/tmp/one-of-two", "/tmp/two-of-two"])).is_ok());
    }

    #[test]
    fn settings_come_from_a_file_and_the_address_from_the_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "endpoint: http://minio:9000\nparallel: 4\n").unwrap();
        let config = config("s3://b/p", Some(file.path()), None).unwrap();
        assert_eq!((config.url.to_string(), config.parallel), ("s3://b/p".into(), 4));
        assert_eq!(config.endpoint.as_deref(), Some("http://minio:9000"));
    }
}
