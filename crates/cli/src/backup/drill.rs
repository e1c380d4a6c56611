//! `drill`: tests a restore.

use std::path::PathBuf;
use std::time::Duration;

use eyrie_agent::assessment::limits_without_age;
use eyrie_agent::drill::{self, DrillRequest, MilvusCommand};
use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::PointInTime;
use eyrie_object_storage::bucket::{Bucket, BucketUrl, SecretSource};
use eyrie_restore::render::Operation;
use eyrie_restore::whole::{Invocation, ObjectRoot, ObjectsTarget};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_text::Explain;
use serde_json::json;

use super::settings::{Moment, Settings, identities, open_archive, or_found, other_bucket};
use super::whole::renderer;
use super::{DONE, Exit, FAILED, OrExit, Output, REFUSED, UNKNOWN, invalid, stop_signal};
use crate::progress::Progress;

/// Begins each line of progress.
pub(super) const PROGRESS_LABEL: &str = "drill";

#[derive(clap::Args)]
#[command(after_help = "\
A drill of the newest point in time also compares some loaded collections with the running Milvus.
The drill only queries that Milvus.

The command of --command is run by `sh -c` with these variables:
  EYRIE_ENDPOINT, ETCDCTL_ENDPOINTS   the restored store
  EYRIE_REVISION                      the revision that was restored
  EYRIE_BUCKET                        the bucket of --objects-to
  EYRIE_QUEUE                         the rebuilt rocksmq, if the archive has messages and --milvus is not given
  EYRIE_MILVUS                        host:port of the Milvus of --milvus

  eyrie backup drill --command 'etcdctl get --prefix by-dev/meta/root-coord | grep -q birds'

The command of --milvus must run Milvus in the foreground. It gets all settings as variables that Milvus reads
(ETCD_ENDPOINTS, MINIO_ADDRESS, PROXY_PORT, ...), and as the files milvus.env and user.yaml in $EYRIE_OPENED:

  eyrie backup drill --milvus 'milvus run standalone'

A failed drill stays a finding until a drill of the same point in time passes the check that has failed.

Exit code: 0 the backup can be restored, 1 the test found a problem (see the output), 2 nothing was tested,
3 this release does not understand enough of this Milvus to verify the rows.")]
pub(super) struct Drill {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    moment: Moment,
    /// Custom check of the restored store; it must exit with 0
    #[arg(long, value_name = "COMMAND")]
    command: Option<String>,
    /// Start a Milvus on the point in time without copying its objects, then load, count and search every collection
    #[arg(long, value_name = "COMMAND", conflicts_with = "objects_to")]
    milvus: Option<String>,
    /// User for the Milvus of --milvus, with the password in the variable MILVUS_PASSWORD [default: `milvus.user`]
    #[arg(long, value_name = "NAME", requires = "milvus")]
    milvus_user: Option<String>,
    /// Timeout of the custom check, of the start of Milvus and of each collection, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    command_limit: u64,
    /// Read all objects completely; by default only their existence is checked, and a hundred are read
    #[arg(long)]
    read_data: bool,
    /// Also restore the objects, into this empty bucket or folder, which is kept afterwards
    #[arg(long, value_name = "ADDRESS")]
    objects_to: Option<String>,
    /// Storage settings of the bucket in --objects-to (YAML)
    #[arg(long, value_name = "FILE", requires = "objects_to")]
    objects_to_config: Option<PathBuf>,
    /// Folder for the temporary store; needs space for three times the metadata
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    /// Do not record the result in the archive
    #[arg(long)]
    no_record: bool,
    #[command(flatten)]
    output: Output,
    /// For `init`: print only the verdict of a plain success
    #[arg(long, hide = true)]
    for_init: bool,
}

impl Drill {
    pub(super) async fn run(self) -> Exit {
        let (archive, request) = self.open().or_refuse(self.output)?;
        // its child processes end when it is dropped
        let drilled = async {
            let reporter = Progress::new(PROGRESS_LABEL, self.output).scoped();
            tokio::select! {
                () = stop_signal()? => Err(invalid("the drill was interrupted").advise("run the same command again")),
                drilled = drill::drill(&archive, &request, &reporter) => drilled,
            }
        };
        let report = drilled.await.or_refuse(self.output)?;
        let recorded = if self.no_record { Ok(()) } else { drill::record(&archive, &report).await };
        let not_recorded = recorded.err().map(|error| error.explain(&archive.flags));

        let event = json!({"event": "drilled", "report": report, "not_recorded": not_recorded});
        let page = report.to_string();
        let is_brief = self.for_init && report.is_plain_success();
        self.output.print(&event, if is_brief { page.split_inclusive('\n').next().unwrap_or(&page) } else { &page });
        if let (Some(why), Output::Text) = (not_recorded, self.output) {
            eprintln!("Result not recorded in the catalog: {why}");
        }
        Ok(match (report.ok, report.lacks_key) {
            (true, _) => DONE,
            _ if report.is_unknown() => UNKNOWN,
            _ if report.is_uncompared() && report.wrong.is_empty() => REFUSED,
            (false, true) => REFUSED,
            (false, false) => FAILED,
        })
    }

    fn open(&self) -> Result<(Archive, DrillRequest)> {
        let config = self.settings.config()?;
        let identities = or_found(identities(&self.moment.identity)?, &config);
        let archive = open_archive(&config, &identities)?;
        let program = std::env::current_exe()
            .map_err(|error| invalid(format!("cannot determine the path of this program: {error}")))?;
        let scratch = self.scratch.clone().unwrap_or_else(|| config.temp_dir());
        let named = self.milvus_user.clone().map(|user| (user, SecretSource::Env("MILVUS_PASSWORD".into())));
        let configured = config.milvus.as_ref().and_then(|milvus| milvus.user.clone().zip(milvus.password.clone()));
        let login = named.or(configured).filter(|_| self.milvus.is_some());
        let login = login.map(|(user, password)| password.resolve().map(|password| (user, password))).transpose()?;

        // Milvus says nothing about an earlier point in time, or about a copy that no backup writes to.
        let point = self.moment.requested(self.moment.at());
        let is_newest = point.at() == PointInTime::Latest && point.timeline.is_none();
        let is_own_archive = self.settings.archive_flags().all(|(flag, _)| flag == "--config");
        let request = DrillRequest {
            compare_with: (is_newest && is_own_archive && config.milvus.is_some()).then(|| config.clone()),
            milvus: self.milvus.clone().map(|command| MilvusCommand { command, login }),
            point,
            is_of_newest: is_newest,
            has_own_key: !self.moment.identity.is_empty() || config.agent.drill_identity.is_none(),
            limits: limits_without_age(&config),
            read_data: self.read_data,
            objects_to: self.objects_to(&config)?,
            command: self.command.clone(),
            command_limit: Duration::from_secs(self.command_limit),
            invocation: Invocation::new(&config, renderer(Operation::Drill, &self.settings)),
            ..DrillRequest::new(program, scratch)
        };
        Ok((archive, request))
    }

    fn objects_to(&self, config: &Config) -> Result<Option<ObjectsTarget>> {
        let Some(address) = &self.objects_to else { return Ok(None) };
        let bucket = other_bucket(address, self.objects_to_config.as_deref())?;
        let source = config.milvus.as_ref().map(MilvusBucket::open).transpose()?;
        let at = match &bucket.url {
            BucketUrl::File(path) => Some(ObjectRoot::folder(&path.display().to_string())),
            _ => None,
        };
        let bucket = Bucket::open(&bucket)?;
        Ok(Some(ObjectsTarget { bucket, at, from: source.map(|source| source.objects_at), into_existing: false }))
    }
}
