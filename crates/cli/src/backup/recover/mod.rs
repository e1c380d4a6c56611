//! `recover`: finds out what a Milvus has lost, and restores it where it runs.

mod described;
mod plain;
pub(super) mod worker;

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::time::Duration;

use eyrie_archive::point_in_time::parse_at_or_label;
use eyrie_basics::UnixMillis;
use eyrie_catalog::{Period, PointInTime};
use eyrie_deployment::compose::{Compose, ComposeSite};
use eyrie_deployment::kubernetes::{Installation, KubernetesSite, ReleaseName};
use eyrie_deployment::limits::WORKERS_MAX;
use eyrie_deployment::recover::task::StoreFormat;
use eyrie_deployment::recover::{Choice, Journal, Options, Prepared, Recovery, Site};
use eyrie_deployment::{Error, ErrorKind, Result};
use eyrie_milvus_settings::Secret;
use eyrie_object_storage::bucket::SecretSource;
use eyrie_text::ArchiveFlags;
use serde_json::json;

use super::init::{KEY_FILE, find_project};
use super::settings::{Settings, identities};
use super::{DONE, Exit, FAILED, OrExit, Output};
use crate::config::HOST_CONFIG;
use crate::output::is_verbose;
use crate::progress::workers::WorkerOutput;

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks (docs/recover.md has more):
  Something is lost:       eyrie recover
  On an empty machine:     eyrie recover --archive s3://backups/milvus --identity eyrie-backup.key
  In Kubernetes:           eyrie recover --kubernetes milvus/my-release --identity eyrie-backup.key
  In Compose:              eyrie recover --compose docker-compose.yml --identity eyrie-backup.key
  In a single container:   eyrie recover --container milvus-standalone --identity eyrie-backup.key
  Only show the plan:      … --dry-run
  Roll back all of Milvus: … --at 10:42:06
  Into a new namespace:    eyrie recover --kubernetes new/my-release --beside milvus/my-release --identity …

In Kubernetes and Compose, `recover` needs the agent that `eyrie init` installs. It stops and starts Milvus
with your kubectl or docker. Without containers, `recover` prints the commands that start etcd and Milvus.

Exit code: 0 recovered and checked, or nothing is lost; 1 unfinished (run the same command again to continue), or a check
has failed; 2 nothing was changed; 3 copied on a host, but this release does not understand enough to verify the rows;
4 restored in part on a host (the warnings say what is missing or may differ).")]
#[command(group = clap::ArgGroup::new("site").args(["kubernetes", "compose", "container"]).conflicts_with_all(["Settings", "data_dir"]))]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Recover {
    /// Milvus's Helm release, or its resource of Milvus's operator
    #[arg(long, value_name = "NAMESPACE/RELEASE")]
    kubernetes: Option<ReleaseName>,
    /// Context of kubectl [default: the current one]
    #[arg(long, value_name = "NAME", conflicts_with = "compose")]
    context: Option<String>,
    /// Milvus's Compose file; may be repeated
    #[arg(long, value_name = "FILE")]
    compose: Vec<PathBuf>,
    /// Milvus's container, with or without Compose
    #[arg(long, value_name = "NAME", conflicts_with_all = ["context", "beside"])]
    container: Option<String>,
    #[command(flatten)]
    pub(super) settings: Settings,
    /// For a Milvus without containers: the new data directory of etcd or Eyrie [default: the previous directory if it
    /// is known and unused, otherwise restored-etcd]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// File with a private key, if the archive is encrypted; may be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
    /// Roll back to this point in time, even if nothing is lost: latest, a revision, a hold's label, or a time such as
    /// 10:42:06, '15m ago' or 2026-11-22T12:04:05Z [default: the last point in time before the loss]
    #[arg(long, value_name = "POINT")]
    at: Option<String>,
    /// The timeline of that point in time, if the archive has several
    #[arg(long, value_name = "N")]
    timeline: Option<u32>,
    /// Restore a copy of this release into the new, empty release in --kubernetes. The original release, its agent and
    /// its archive stay unchanged
    #[arg(long, value_name = "NAMESPACE/RELEASE", requires = "kubernetes", conflicts_with_all = ["compose", "keep_queue"])]
    beside: Option<ReleaseName>,
    /// Copy the objects with this many pods at a time; only in Kubernetes
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(WORKERS_MAX)))]
    workers: u32,
    /// Continue even if objects are missing from the archive; the affected collections cannot be loaded
    #[arg(long)]
    partial: bool,
    /// Keep the message queue and its unflushed rows (only if the queue is intact and the backup ran until etcd
    /// was lost)
    #[arg(long)]
    keep_queue: bool,
    /// Continue after you have emptied Kafka, Pulsar or Woodpecker as this command requested
    #[arg(long, conflicts_with = "keep_queue")]
    queue_is_empty: bool,
    /// Which server runs the metadata store [default: detected from its image or from the archive, otherwise etcd]
    #[arg(long, value_name = "SERVER", value_parser = ["eyrie", "etcd"])]
    store: Option<String>,
    /// Abandon an unfinished recovery, and check Milvus again
    #[arg(long)]
    start_over: bool,
    /// How long to wait at each step: for a component to stop, for etcd, for the collections and for the backup
    #[arg(long, value_name = "PERIOD", default_value = "30m")]
    timeout: Period,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    yes: bool,
    /// Print the plan, and change nothing
    #[arg(long, short = 'n', conflicts_with = "yes")]
    pub(super) dry_run: bool,
    #[command(flatten)]
    output: Output,
}

/// A site, and how to start the stopped services that a dry run would need.
type OpenedSite = (Box<dyn Site>, Option<String>);

impl Recover {
    pub(super) async fn run(&self) -> Exit {
        if let Some(installation) = self.find_installation().or_refuse(self.output)? {
            let open = |options: &Options| {
                let site = KubernetesSite::open(installation.kubectl(), &installation.release.name, options.timeout)?;
                Ok((Box::new(site) as Box<dyn Site>, None))
            };
            return self.recover(open).or_refuse(self.output);
        }
        match self.find_compose().map_err(|error| error.safe("Nothing was changed")).or_refuse(self.output)? {
            Some(compose) => self.recover(|_| self.open_compose(compose)).or_refuse(self.output),
            None => self.recover_plain().await.or_refuse(self.output),
        }
    }

    /// The Milvus in Kubernetes that the flags name, or the one of this folder if they name no other.
    fn find_installation(&self) -> Result<Option<Installation>> {
        if let Some(release) = &self.kubernetes {
            return Ok(Some(Installation { release: release.clone(), context: self.context.clone() }));
        }
        let names_project = !self.compose.is_empty() || self.container.is_some();
        let names_archive = self.settings.archive_flags().next().is_some() || self.settings.has_more_than_config();
        if names_project || names_archive || self.data_dir.is_some() {
            return Ok(None);
        }
        let found = super::relay::find_installation()?;
        Ok(found.map(|found| Installation { context: self.context.clone().or(found.context), ..found }))
    }

    /// The project that the flags name, or the one whose agent has the configuration.
    fn find_compose(&self) -> Result<Option<Compose>> {
        if !self.compose.is_empty() || self.container.is_some() {
            return find_project(&self.compose, self.container.as_deref()).map(Some);
        }
        // any other file in that folder describes another Milvus
        let of_init = self.settings.config_file().filter(|config| config.ends_with(HOST_CONFIG) && config.is_file());
        let folder = of_init.and_then(|config| config.parent()?.parent());
        let found = folder.map_or(Ok(None), |folder| Compose::of_folder(&Path::new(".").join(folder)))?;
        if found.is_some() && (self.data_dir.is_some() || self.settings.has_more_than_config()) {
            let cause =
                "the Milvus of this configuration runs in containers, whose agent names its archive and its store";
            return Err(Error::new(ErrorKind::Unsupported, cause).advise(
                "remove the flags for the archive and the store. To recover from a replica, first make it the agent's \
                 archive (docs/replicas.md)",
            ));
        }
        Ok(found)
    }

    fn open_compose(&self, compose: Compose) -> Result<OpenedSite> {
        let mut site = ComposeSite::open(compose)?;
        let start_advice = if self.dry_run { site.begin_dry_run()? } else { None };
        Ok((Box::new(site), start_advice))
    }

    /// An error means that this command has changed nothing.
    fn recover(&self, open: impl FnOnce(&Options) -> Result<OpenedSite>) -> Result<i32> {
        let mut options = self.options()?;
        if let (true, Ok(key)) = (self.identity.is_empty(), SecretSource::File(KEY_FILE.into()).resolve_keys()) {
            eprintln!("Using the private key in {KEY_FILE}");
            options.keys = Secret::new(key.reveal());
        }
        let (mut site, start_advice) = open(&options)?;
        let output = WorkerOutput::new("recover", self.output);
        let show = |line| output.show(line);
        let mut recovery = Recovery { site: site.as_mut(), options: &options, progress: &show };

        let prepared = recovery.prepare();
        output.finish();
        let journal = match prepared.map_err(|error| prepend_advice(error, start_advice.as_deref()))? {
            Prepared::Plan(journal) => *journal,
            Prepared::Intact(count) => {
                if !self.dry_run {
                    recovery.site.delete_journal()?;
                }
                return Ok(self.report_intact(count));
            }
        };
        if !self.dry_run {
            recovery.hold_point(&journal)?;
        }
        let plan = if is_verbose() {
            journal.to_string()
        } else if self.yes && journal.runs == 0 {
            // nothing is left to decide, and the report has the warnings and the losses
            journal.headline().to_owned()
        } else {
            journal.summary().to_string()
        };
        self.output.print(&json!({"event": "plan", "plan": journal}), &format!("{plan}\n"));
        if self.dry_run {
            self.output.print_text("Nothing was changed.\n");
            return Ok(DONE);
        }
        if let Err(error) = self.confirm().and_then(|()| recovery.probe_bucket(&journal)) {
            // an unfinished recovery still needs its point
            if journal.runs == 0 {
                recovery.release_point(&journal);
            }
            return Err(error);
        }
        Ok(self.execute(&mut recovery, journal, &output).unwrap_or_else(i32::from))
    }

    fn report_intact(&self, count: usize) -> i32 {
        let collections = eyrie_text::plural(count as u64, "collection");
        let text = format!(
            "Nothing is lost: Milvus serves {collections}, and its bucket has their files.\n\
             This check does not cover data that a client dropped or deleted. To find and restore such data, run `{}`.\n",
            eyrie_text::command!("history").on(ArchiveFlags::NONE)
        );
        self.output.print(&json!({"event": "intact", "collections": count}), &text);
        DONE
    }

    fn execute(&self, recovery: &mut Recovery<'_>, journal: Journal, output: &WorkerOutput) -> Exit {
        let executed = recovery.execute(journal.clone());
        output.finish();
        let safe = "The recovery is unfinished, and Milvus may be stopped. Any data that was deleted is in the archive";
        let again = "run the same command again";
        let report = executed.map_err(|error| error.safe(safe).or_advise(again)).or_fail(self.output)?;

        recovery.release_point(&journal);
        let text = if is_verbose() {
            report.to_string()
        } else {
            report.summary(Some(&journal).filter(|_| !self.yes)).to_string()
        };
        self.output.print(&json!({"event": "done", "done": report}), &format!("\n{text}"));
        recovery.site.delete_journal().map_err(|error| error.or_advise(again)).or_fail(self.output)?;
        Ok(if report.ok { DONE } else { FAILED })
    }

    fn confirm(&self) -> Result<()> {
        if self.yes {
            return Ok(());
        }
        let refuse = |cause: &str| {
            Err(Error::new(ErrorKind::Failed, cause).safe("Nothing was changed").advise("to run this plan, pass --yes"))
        };
        if self.output == Output::Json {
            return refuse("the plan needs a confirmation, but this command cannot ask for it with JSON output");
        }
        if !std::io::stdin().is_terminal() {
            return refuse("the plan needs a confirmation, but there is no terminal to ask for it");
        }

        eprint!("Type yes to run this plan: ");
        let mut typed = String::new();
        match std::io::stdin().read_line(&mut typed) {
            Ok(_) if ["yes", "y"].contains(&typed.trim().to_lowercase().as_str()) => Ok(()),
            _ => refuse("the plan was not confirmed"),
        }
    }

    fn options(&self) -> Result<Options> {
        let invalid = |cause: String| Error::new(ErrorKind::Unsupported, cause);
        let absolute_at =
            match self.at.as_deref().map(parse_at_or_label).transpose().map_err(|error| invalid(error.to_string()))? {
                Some(PointInTime::Time(at_ms)) => Some(at_ms.to_string()),
                _ => self.at.clone(),
            };
        identities(&self.identity).map_err(|error| Error::wrap(ErrorKind::Unsupported, error))?;
        let mut keys = String::new();
        for file in &self.identity {
            let secret = SecretSource::File(file.clone()).resolve_keys().map_err(|error| invalid(error.cause))?;
            keys.extend([secret.reveal(), "\n"]);
        }

        let path = |path: &PathBuf| path.display().to_string();
        let flags = (self.kubernetes.iter().map(|release| ("--kubernetes", release.to_string())))
            .chain(self.context.iter().map(|context| ("--context", context.clone())))
            .chain(self.compose.iter().map(|file| ("--compose", path(file))))
            .chain(self.container.iter().map(|name| ("--container", name.clone())))
            .chain(self.settings.archive_flags())
            .chain(self.data_dir.iter().map(|dir| ("--data-dir", path(dir))))
            .chain(self.identity.iter().map(|file| ("--identity", path(file))));
        Ok(Options {
            choice: Choice {
                at: self.at.clone(),
                timeline: self.timeline,
                is_partial: self.partial,
                keeps_queue: self.keep_queue,
                workers: (self.workers > 1).then_some(self.workers),
                beside: self.beside.as_ref().map(ToString::to_string),
                format: self
                    .store
                    .as_deref()
                    .map(|name| if name == "etcd" { StoreFormat::Etcd } else { StoreFormat::Eyrie }),
            },
            absolute_at,
            is_queue_empty: self.queue_is_empty,
            starts_over: self.start_over,
            is_dry_run: self.dry_run,
            snapshot_folder: std::env::current_dir().unwrap_or_default(),
            timeout: Duration::from_millis(self.timeout.millis()),
            keys: Secret::new(&keys),
            flags: flags.flat_map(|(flag, value)| [flag.to_owned(), value]).collect(),
            now_secs: UnixMillis::now().0.unsigned_abs() / 1000,
        })
    }
}

/// Keeps the error's own advice: a stopped service may be a finished job, and not the cause.
fn prepend_advice(error: Error, first: Option<&str>) -> Error {
    match (first, error.advice()) {
        (None, _) => error,
        (Some(first), None) => error.advise(first),
        (Some(first), Some(own)) => error.advise(format!("{first}. If the error persists, ")).advise_further(own),
    }
}
