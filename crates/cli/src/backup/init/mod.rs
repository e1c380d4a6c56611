//! `init`: from a running Milvus to a tested, encrypted backup.
//!
//! Only the agent's place can reach Milvus's etcd and buckets, so this command calls itself there ([`inside`]).

mod archive;
mod inside;
mod keys;
mod plan;
mod verify;

use std::path::PathBuf;

use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};
use eyrie_platform::init::config::{Archive, IDENTITY, Keys, agent_files};
use eyrie_platform::init::{
    AgentFiles, AgentState, Choices, ComposeSite, HostSite, KubernetesSite, Locations, Milvus, Site,
};
use eyrie_platform::kubernetes::ReleaseName;
use eyrie_platform::settings::{Queue, Storage};
use eyrie_platform::{Error, ErrorKind, Result};
use eyrie_text::plural;

use self::inside::{Findings, Step};
pub(super) use self::keys::KEY_FILE;
use self::keys::KeyFlags;
use self::plan::{Plan, Situation};
use super::{DONE, FAILED, failed, refused};
use crate::output::{file_content, line};

const NOT_INSTALLED: &str = "No agent was installed or changed";
const INCOMPLETE: &str =
    "The installation is incomplete, and MILVUS IS NOT PROTECTED YET; the same command continues it";

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("milvus").required(true).args(["kubernetes", "compose", "from", "inside"]))]
#[command(
    override_usage = "eyrie backup init [OPTIONS] --archive <ADDRESS> <--kubernetes <NAMESPACE/RELEASE>|--compose <FILE>|--from <FILE>>"
)]
#[command(after_help = "\
An archive at s3:// is on the server of --archive-config; else on that of AWS_ENDPOINT_URL, AWS_REGION,
AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; else on Milvus's own, which does not survive the loss of that server.
The agent gets a copy of these keys.

  eyrie backup init --kubernetes milvus/my-release --archive s3://backups/milvus --image registry.example/eyrie
  eyrie backup init --compose docker-compose.yml --archive /mnt/backups/milvus
  eyrie backup init --from /milvus/configs/milvus.yaml --archive s3://backups/milvus

Exit code: 0 Milvus is protected, 1 an agent is installed but Milvus is not protected yet, 2 no agent was installed or changed.")]
pub(super) struct Init {
    /// A Milvus in Kubernetes: its Helm release, or the operator's resource
    #[arg(long, value_name = "NAMESPACE/RELEASE")]
    kubernetes: Option<ReleaseName>,
    /// The context of kubectl [default: the current one]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["compose", "from"])]
    context: Option<String>,
    /// A Milvus in Compose: the project's file; may be repeated
    #[arg(long, value_name = "FILE")]
    compose: Vec<PathBuf>,
    /// A Milvus on this machine: its milvus.yaml. The agent's files go to ./eyrie-backup
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// The archive's bucket, which is created if necessary; outside Kubernetes also a folder
    #[arg(long, value_name = "ADDRESS", required_unless_present = "inside")]
    archive: Option<String>,
    /// Storage settings of that bucket (YAML)
    #[arg(long, value_name = "FILE")]
    archive_config: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyFlags,
    /// Eyrie's container image [default: that of the installed agent, or eyrie:latest]
    #[arg(long, value_name = "IMAGE", conflicts_with = "from")]
    image: Option<String>,
    /// Do not archive Milvus's message queue; rows are then safe only once Milvus has flushed them
    #[arg(long)]
    no_queue: bool,
    /// Print manifests and configuration, with their secrets, instead of applying them
    #[arg(long, conflicts_with_all = ["replace", "continue_archive"])]
    print: bool,
    /// Write the configuration of an installed agent again; your changes to it are lost, its private key is kept
    #[arg(long)]
    replace: bool,
    /// Confirm that the backups in the archive are those of this Milvus
    #[arg(long)]
    continue_archive: bool,
    #[arg(long, hide = true, value_enum)]
    inside: Option<Step>,
}

/// What is known before anything is installed.
struct Prepared {
    site: Box<dyn Site>,
    plan: Plan,
    /// The files to install.
    files: AgentFiles,
    findings: Findings,
    /// Where the private key is, for the user.
    key_advice: String,
}

impl Init {
    pub(super) async fn run(self) -> i32 {
        if let Some(step) = self.inside {
            return step.run().await;
        }
        if self.print {
            return self.print_files().map_or_else(|error| refused(&error), |()| DONE);
        }

        let prepared = match self.prepare() {
            Ok(prepared) => prepared,
            Err(error) => return refused(&error.safe(NOT_INSTALLED)),
        };
        let outcome = apply(&prepared, self.from.is_some());
        // also after a failure, since the agent may already encrypt to this key
        line(&format!("\n{}", prepared.key_advice));
        outcome.unwrap_or_else(|error| failed(&error))
    }

    fn print_files(&self) -> Result<()> {
        let (site, archive) = self.find()?;
        let given = self.keys.read()?;
        let (keys, advice) = self.keys.choose(given, &site.read_files()?, &[])?;
        file_content(&site.print(&agent_files(site.milvus(), site.layout(), &archive, &keys)));

        eprintln!("This output contains secrets: do not commit it unencrypted. Nothing was checked or installed.");
        eprintln!(
            "After applying it, run the same command without --print: it creates the bucket and tests the backup."
        );
        eprintln!("{advice}");
        Ok(())
    }

    fn prepare(&self) -> Result<Prepared> {
        let (site, archive) = self.find()?;
        let given = self.keys.read()?;
        line(&describe(site.milvus()));

        let (installed, state) = (site.read_files()?, site.state()?);
        let write = |milvus: &Milvus, keys: &Keys| agent_files(milvus, site.layout(), &archive, keys);
        let keeps_files = !installed.config.is_empty() && !self.replace;
        let is_same_archive = archive::is_in(&archive, &installed.config);
        if keeps_files && !is_same_archive {
            return Err(archive::another_is_installed(&installed.config));
        }
        if keeps_files {
            Locations::of(&site.milvus().settings).check(&installed.config)?;
        }

        let draft = if keeps_files { installed.clone() } else { write(site.milvus(), &Keys::default()) };
        let findings = inside::check(site.as_ref(), &draft, keeps_files && state == AgentState::Running)?;
        line(&describe_findings(&findings));
        let situation = Situation { state, keeps_files, is_same_archive, is_confirmed: self.continue_archive };
        let plan = plan::decide(&situation, &findings)?;

        let (keys, key_advice) = if keeps_files && keys::configured(&installed.config).is_empty() {
            (
                Keys::default(),
                "Warning: the installed eyrie.yaml has no `recipients`, so the backup is NOT ENCRYPTED.".into(),
            )
        } else {
            self.keys.choose(given, &installed, &findings.recipients)?
        };
        let queue_obstacle = site.milvus().queue_obstacle.clone().or_else(|| findings.unreadable_queue.clone());
        let fresh = write(&Milvus { queue_obstacle, ..site.milvus().clone() }, &keys);
        let is_different = fresh != installed || self.image.is_some();
        if keeps_files && is_different {
            line("Kept      the installed configuration and image. To write them again, add --replace");
        }
        let files = if keeps_files { installed } else { fresh };
        Ok(Prepared { site, plan, files, findings, key_advice })
    }

    fn find(&self) -> Result<(Box<dyn Site>, Archive)> {
        let address = self.archive.as_deref().unwrap_or_default();
        let mut bucket: BucketConfig = crate::mirror::config(address, self.archive_config.as_deref(), None)
            .map_err(|cause| invalid(cause, "correct --archive or --archive-config"))?;
        bucket.url = bucket.url.absolute();
        let archive_folder = match &bucket.url {
            BucketUrl::File(path) => Some(path.clone()),
            _ => None,
        };
        let choices = Choices { image: self.image.clone(), skips_queue: self.no_queue, archive_folder };

        let site: Box<dyn Site> = match (&self.kubernetes, &self.from) {
            (Some(release), _) => Box::new(KubernetesSite::find(release, self.context.as_deref(), &choices)?),
            (None, Some(config)) => {
                let program = std::env::current_exe().map_err(|error| {
                    invalid(format!("cannot find this program: {error}"), "check that /proc is mounted")
                })?;
                Box::new(HostSite::find(config, program, &choices)?)
            }
            (None, None) => Box::new(ComposeSite::find(&self.compose, &choices)?),
        };

        if self.archive_config.is_none() {
            let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
            archive::find_server(&mut bucket, &site.milvus().settings.storage, variable)?;
        }
        let archive = archive::for_agent(bucket, &site.layout().secrets)?;
        Ok((site, archive))
    }
}

/// Returns the exit code. `is_on_host`: Milvus runs without containers.
fn apply(prepared: &Prepared, is_on_host: bool) -> Result<i32> {
    let Prepared { site, plan, files, findings, .. } = prepared;
    if plan.installs {
        match site.install(files) {
            Err(error) if error.kind == ErrorKind::Unsupported => return Ok(refused(&error.safe(NOT_INSTALLED))),
            installed => installed.map_err(|error| error.safe(INCOMPLETE))?,
        }
    }
    if plan.awaits_recovery {
        let config = eyrie_text::shell_word(site.layout().config.as_os_str().as_encoded_bytes());
        let restore = match is_on_host {
            true => format!("run `eyrie backup recover --config {config}`"),
            false => "run `eyrie backup recover`; with --beside, if their Milvus still exists".to_owned(),
        };
        let (state, otherwise) = match findings.is_etcd_down {
            true => ("Milvus's etcd does not respond", "If etcd still has its data, start it and run this again"),
            false => (
                "this Milvus has no collections",
                "To continue the archive with this empty Milvus, add --continue-archive",
            ),
        };
        line(&format!(
            "\nNOT PROTECTED: the archive has backups, and {state}. The agent is installed, but stopped.\n  \
             Next: to restore these backups, {restore}. {otherwise}. For another Milvus, name another archive and add \
             --replace."
        ));
        return Ok(FAILED);
    }
    if plan.starts {
        site.start().map_err(|error| error.safe(INCOMPLETE))?;
    }

    let outcome = verify::verify(site.as_ref(), files, plan.starts)?;
    line(&format!("\n{}", outcome.headline));
    let unreadable =
        findings.unreadable_queue.as_ref().map(|cause| format!("{cause}; correct that, and add --replace"));
    let queue = site.milvus().queue_obstacle.as_deref().or(unreadable.as_deref());
    let queue = queue.unwrap_or("`milvus.queue` is not set");
    let queue = (!outcome.archives_queue).then(|| {
        format!(
            "the message queue is not archived ({queue}), so a restore can lose the rows of the last ten minutes. \
             docs/backup.md shows how to limit that"
        )
    });
    let has_login = serde_yaml_ng::from_str(&files.config)
        .is_ok_and(|config: serde_yaml_ng::Value| config["milvus"]["user"].is_string());
    let login = (site.milvus().settings.requires_login && !has_login).then(|| {
        "Milvus requires a login. Set `milvus.user` and `milvus.password` in the agent's eyrie.yaml, or `eyrie backup \
         recover` cannot check the rows"
            .to_owned()
    });
    for warning in findings.warnings.iter().chain(&queue).chain(&login).chain(&outcome.warnings) {
        line(&format!("Warning: {warning}."));
    }

    let config = site.layout().config.to_string_lossy();
    line(&format!("\n{}", site.describe().join("\n")));
    line(&format!("To check it: {}", site.eyrie().command_line(&["backup", "check", "--config", &config])));
    if is_on_host && files.secrets.contains_key(IDENTITY) {
        let key = site.layout().secrets.join(IDENTITY);
        let console = ["console", "--config", &config, "--identity", &key.to_string_lossy()];
        line(&format!("For a console with events and buttons: {}", site.eyrie().command_line(&console)));
    } else if files.secrets.contains_key(IDENTITY) {
        line("For events and buttons in the console, set `console.identity` to the value of `agent.drill-identity`.");
    }
    line("To be told of alarms, set `agent.notify` in its eyrie.yaml, or scrape its /metrics (docs/agent.md).");
    Ok(if outcome.is_healthy { DONE } else { FAILED })
}

fn describe(milvus: &Milvus) -> String {
    let settings = &milvus.settings;
    let version = milvus.version.as_ref().map(|version| format!(", release {version}")).unwrap_or_default();
    let embedded = if settings.etcd.embedded_dir.is_some() { " (embedded)" } else { "" };
    let objects = match &settings.storage {
        Storage::Local { path } => path.clone(),
        Storage::Bucket(bucket) => format!("{}/{} at {}", bucket.name, bucket.root_path, bucket.endpoint),
    };
    let queue = match &settings.queue {
        Queue::Rocksmq { path } => format!("rocksmq in {path}"),
        Queue::Kafka { brokers } => format!("Kafka at {}", brokers.join(",")),
        Queue::Pulsar(pulsar) => format!("Pulsar at {}, namespace {}", pulsar.brokers.join(","), pulsar.namespace),
        Queue::Woodpecker => "Woodpecker".to_owned(),
        Queue::LocalWoodpecker { path } => format!("Woodpecker in {path}"),
        Queue::Other(kind) => kind.clone(),
    };
    let (endpoints, root) = (settings.etcd.endpoints.join(","), &settings.etcd.root_path);
    format!(
        "Milvus    {}{version}\netcd      {endpoints}{embedded}, root path {root}\nObjects   {objects}\nQueue     {queue}",
        milvus.name
    )
}

fn describe_findings(findings: &Findings) -> String {
    let state = match (findings.is_created, findings.has_backups) {
        (true, _) => "the bucket was created",
        (false, true) => "it has backups",
        (false, false) => "it is new",
    };
    let milvus = match findings.is_etcd_down {
        true => "etcd does not respond, so Milvus's collections are unknown".to_owned(),
        false => format!("Milvus has {}", plural(findings.collections, "collection")),
    };
    let retention = findings.retention.as_ref().map(|retention| format!("\nRetention {retention}")).unwrap_or_default();
    format!("Checked   {milvus}{retention}\nArchive   {}; {state}", findings.archive)
}

fn invalid(cause: impl Into<String>, next: impl Into<String>) -> Error {
    Error::new(ErrorKind::Unsupported, cause).advise(next)
}
