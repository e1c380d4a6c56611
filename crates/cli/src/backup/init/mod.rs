//! `init`: from a running Milvus to a tested, encrypted backup.
//!
//! Only the agent's place can reach Milvus's etcd and buckets, so this command calls itself there ([`inside`]).

mod access;
mod facts;
mod inside;
mod key_flags;
mod rehearsal;
mod report;
mod risks;
mod verify;
mod workers;

use std::path::{Path, PathBuf};

pub(super) use eyrie_agent::init::keys::KEY_FILE;
use eyrie_agent::init::{
    Checks, Findings, Frontend, InitRequest, Note, Prepared, archive, draft_files, invalid, prepare,
};
use eyrie_deployment::compose::Compose;
use eyrie_deployment::init::config::Archive;
use eyrie_deployment::init::{AgentFiles, Choices, ComposeSite, HostSite, KubernetesSite, Milvus, Record, Site};
use eyrie_deployment::kubernetes::{Installation, ReleaseName};
use eyrie_deployment::limits::WORKERS_MAX;
use eyrie_deployment::{ErrorKind, Result};
use eyrie_milvus_settings::{Login, Overrides};
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl};

use self::access::AccessFlags;
pub(super) use self::access::ask_hidden;
use self::inside::Step;
use self::key_flags::KeyFlags;
use self::verify::Start;
use super::{DONE, Exit, FAILED, failed, refused};
use crate::output::{file_content, line};

/// The image of this build. A release names its own; otherwise it is the name under which the Dockerfile is built.
const OWN_IMAGE: &str = match option_env!("EYRIE_IMAGE") {
    Some(name) if !name.is_empty() => name,
    _ => "eyrie:latest",
};
/// The hidden flag with which `check` and `drill` decide what `init` needs of their results.
pub(super) const FOR_INIT: &str = "--for-init";
const NOT_INSTALLED: &str = "No agent was installed or changed";
const INCOMPLETE: &str =
    "The installation is incomplete, and MILVUS IS NOT PROTECTED YET. Run the same command again to continue";

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("milvus").required(true).args(["kubernetes", "compose", "container", "from", "inside"]))]
#[command(
    override_usage = "eyrie init [OPTIONS] --archive <ADDRESS> <--from|--container|--compose|--kubernetes> <MILVUS>"
)]
#[command(after_help = "\
For an archive at s3://, the server and the credentials come from the first of:
  1. --archive-config
  2. AWS_ENDPOINT_URL, AWS_REGION, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY
  3. Milvus's own storage settings. If that server is lost, the archive is lost too.
The agent gets a copy of the credentials.

  eyrie init --kubernetes milvus/my-release --archive s3://backups/milvus
  eyrie init --compose docker-compose.yml --archive /mnt/backups/milvus
  eyrie init --container milvus-standalone --archive /mnt/backups/milvus
  eyrie init --from /milvus/configs/milvus.yaml --archive s3://backups/milvus

Exit code: 0 Milvus is protected, 1 an agent is installed but Milvus is not protected yet, 2 no agent was installed or changed.")]
pub(super) struct Init {
    /// A Milvus in Kubernetes: its Helm release, or the operator's resource
    #[arg(long, value_name = "NAMESPACE/RELEASE")]
    kubernetes: Option<ReleaseName>,
    /// The context of kubectl [default: the current one]
    #[arg(long, value_name = "NAME", conflicts_with_all = ["compose", "container", "from"])]
    context: Option<String>,
    /// A Milvus in Compose: the project's file; may be repeated
    #[arg(long, value_name = "FILE")]
    compose: Vec<PathBuf>,
    /// A Milvus in a container, with or without Compose. Without Compose, the agent's files go to the current folder
    #[arg(long, value_name = "NAME")]
    container: Option<String>,
    /// A Milvus on this machine: its milvus.yaml. The agent's files go to ./eyrie-backup
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// The archive's bucket, which is created if necessary; outside Kubernetes also a folder
    #[arg(long, value_name = "ADDRESS", required_unless_present = "inside")]
    archive: Option<String>,
    /// Storage settings of the archive's bucket (YAML)
    #[arg(long, value_name = "FILE")]
    archive_config: Option<PathBuf>,
    #[command(flatten)]
    keys: KeyFlags,
    #[command(flatten)]
    access: AccessFlags,
    /// Set a Milvus setting that Eyrie cannot read, such as minio.rootPath=files. The value is remembered; pass only
    /// NAME to remove it. May be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Eyrie's container image [default: the image of the installed agent, or the image of this build]
    #[arg(long, value_name = "IMAGE", conflicts_with = "from")]
    image: Option<String>,
    /// Do not archive Milvus's message queue; the agent then makes Milvus flush every minute. Applies until you pass
    /// --replace without this flag
    #[arg(long)]
    no_queue: bool,
    /// Copy the objects of the first backup with this many pods at a time, before the agent starts; only in Kubernetes
    #[arg(long, value_name = "N", conflicts_with_all = ["compose", "container", "from"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(WORKERS_MAX)))]
    workers: Option<u32>,
    /// Print manifests and configuration, with their secrets, instead of applying them
    #[arg(long, conflicts_with_all = ["replace", "continue_archive"])]
    print: bool,
    /// Rewrite the configuration of an installed agent after Milvus has changed. Your edits and the agent's key are
    /// kept
    #[arg(long)]
    replace: bool,
    /// Confirm that the backups in the archive belong to this Milvus
    #[arg(long)]
    continue_archive: bool,
    #[arg(long, hide = true, value_enum)]
    inside: Option<Step>,
}

impl Init {
    pub(super) async fn run(self) -> Exit {
        if let Some(step) = self.inside {
            return step.run().await;
        }
        if self.print {
            return self.print_files().map(|()| DONE).map_err(refused);
        }

        // an error may refer to what was found
        let prepared = prepare(&self.request(), &self).inspect_err(|_| facts::print());
        let prepared = prepared.map_err(|error| refused(error.safe(NOT_INSTALLED)))?;
        let outcome = self.apply(&prepared);
        facts::print();
        // also after a failure, since the agent may already encrypt to this key
        line(&format!("\n{}", prepared.key_advice));
        outcome.map_err(failed)
    }

    fn request(&self) -> InitRequest {
        InitRequest {
            assignments: self.set.clone(),
            keys: self.keys.to_choice(),
            webhooks: self.access.notify.clone(),
            heartbeat: self.access.heartbeat.clone(),
            replaces: self.replace,
            names_image: self.image.is_some(),
            continues_archive: self.continue_archive,
        }
    }

    fn print_files(&self) -> Result<()> {
        let (site, archive) = self.find(&Overrides::parse(&self.set)?)?;
        let (files, advice) = draft_files(&self.request(), self, site.as_ref(), &archive)?;
        file_content(&site.print(&files));

        eprintln!("This output contains secrets: do not commit it unencrypted. Nothing was checked or installed.");
        eprintln!(
            "Apply the output. Then run the same command without --print, to create the bucket and test the backup."
        );
        if let Some(count) = self.count_workers() {
            eprintln!(
                "The agent has `replicas: 0`: the command without --print first copies the objects with {count} \
                 workers, and then starts the agent. Afterwards, set `replicas: 1` in your copy of the output. \
                 Otherwise, applying your copy again stops the backup."
            );
        }
        eprintln!("{advice}");
        Ok(())
    }

    /// Returns the exit code.
    fn apply(&self, prepared: &Prepared) -> Result<i32> {
        let Prepared { site, plan, files, record, .. } = prepared;
        if plan.installs {
            match site.install(files) {
                Err(error) if error.kind == ErrorKind::Unsupported => {
                    return Ok(refused(error.safe(NOT_INSTALLED)).into());
                }
                installed => installed.map_err(|error| error.safe(INCOMPLETE))?,
            }
        }
        self.remember_installation();
        let store_record = || if *record == Record::of(&files.secrets) { Ok(()) } else { site.write_record(record) };
        if plan.awaits_recovery {
            store_record()?;
            line(&format!("{}\n", report::describe_awaited_recovery(prepared, self.kubernetes.is_some())));
            return Ok(FAILED);
        }
        self.copy_with_workers(site.as_ref()).map_err(|error| error.safe(INCOMPLETE))?;
        // `start` leaves a running process as it is
        let start = Start { is_new: plan.starts && site.find_process().is_none(), needs_drill: plan.starts };
        if plan.starts {
            site.start().map_err(|error| error.safe(INCOMPLETE))?;
        }

        let outcome = verify::verify(site.as_ref(), files, start)?;
        store_record()?;
        let is_protected = report::conclude(prepared, &outcome, &self.rehearse(prepared));
        report::describe_agent(prepared);
        risks::settle(site.as_ref(), &outcome.verdict.findings);
        Ok(if is_protected { DONE } else { FAILED })
    }

    /// Lets the other commands find a Milvus in Kubernetes without flags. The backup does not depend on this.
    fn remember_installation(&self) {
        let Some(release) = self.kubernetes.clone() else { return };
        let installation = Installation { release, context: self.context.clone() };
        let flags = installation.format_flags();
        if let Err(error) = installation.remember(Path::new(".")) {
            facts::note(format!("Warning: other commands will need {flags}: {}.", error.what()));
        }
    }
}

impl Frontend for Init {
    fn find(&self, overrides: &Overrides) -> Result<(Box<dyn Site>, Archive)> {
        let address = self.archive.as_deref().unwrap_or_default();
        let mut bucket: BucketConfig = crate::mirror::config(address, self.archive_config.as_deref(), None)
            .map_err(|cause| invalid(cause.to_string(), "correct --archive or --archive-config"))?;
        bucket.url = bucket.url.absolute();
        let archive_folder = match &bucket.url {
            BucketUrl::File(path) => Some(path.clone()),
            _ => None,
        };
        let choices = Choices {
            image: self.image.clone(),
            own_image: OWN_IMAGE.to_owned(),
            overrides: overrides.clone(),
            skips_queue: self.no_queue,
            replaces: self.replace,
            archive_folder,
            workers: self.count_workers(),
        };

        let site: Box<dyn Site> = match (&self.kubernetes, &self.from) {
            (Some(release), _) => Box::new(KubernetesSite::find(release, self.context.as_deref(), &choices)?),
            (None, Some(config)) => {
                let program = std::env::current_exe().map_err(|error| {
                    invalid(format!("cannot find this program: {error}"), "check that /proc is mounted")
                })?;
                Box::new(HostSite::find(config, program, &choices)?)
            }
            (None, None) => {
                Box::new(ComposeSite::find(find_project(&self.compose, self.container.as_deref())?, &choices)?)
            }
        };

        if self.archive_config.is_none() {
            let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
            archive::find_server(&mut bucket, &site.milvus().settings.storage, variable)?;
        }
        let archive = archive::for_agent(bucket, &site.layout().secrets, self.archive_config.is_some())?;
        Ok((site, archive))
    }

    fn check(&self, site: &dyn Site, files: &AgentFiles, checks: Checks) -> Result<Findings> {
        inside::check(site, files, checks)
    }

    fn read_login(&self, milvus: &Milvus) -> Result<Option<Login>> {
        self.access.read_login(milvus)
    }

    fn ask_login(&self) -> Option<Login> {
        access::ask_login(None)
    }

    fn note(&self, note: Note<'_>) {
        facts::note(report::describe_note(note));
    }
}

/// The project of `--compose` or `--container`.
pub(super) fn find_project(files: &[PathBuf], container: Option<&str>) -> Result<Compose> {
    container.map_or_else(|| Compose::find(files), Compose::of_container)
}
