//! `open`: serves a point in time as an etcd and an S3 endpoint, without copying its objects.

mod messages;
mod session;

use clap::builder::ArgPredicate;
use std::net::SocketAddr;
use std::path::PathBuf;

use eyrie_archive::config::Config;
use eyrie_archive::{Archive, Result};
use eyrie_catalog::{EndBound, PointInTime};
use eyrie_object_storage::bucket::{Bucket, BucketUrl, SecretSource};
use eyrie_restore::open::{Access, OpenRequest, Opened, OpenedDirectory, OpenedState, Promotion};
use eyrie_restore::render::Operation;
use eyrie_restore::whole::{InstanceSelection, Invocation};

use super::settings::{Moment, Settings, target_bucket};
use super::whole::renderer;
use super::{DONE, Output, invalid};
use crate::progress::Progress;

/// The variable with the secret access key.
const SECRET_KEY: &str = "EYRIE_SECRET_KEY";

#[derive(clap::Args)]
#[command(after_help = "\
Common tasks (docs/time-travel.md):
  Inspect an earlier state:   eyrie backup open --at 10:42:06
  Continue it later:          … --keep DIR
  Make it the new system:     … --keep DIR --promote s3://new-bucket

Exit code: 0 stopped by Ctrl-C or SIGTERM, 1 failed (with --keep, the same command continues), 2 nothing was served.")]
pub(super) struct Open {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    moment: Moment,
    /// Keep the store and all written objects in this directory, or continue with it [default: a temporary one]
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// While serving, copy all objects and changes into this empty bucket, until the archive is no longer needed
    #[arg(long, value_name = "ADDRESS", requires = "keep")]
    promote: Option<String>,
    /// Storage settings for --promote (YAML) [default: the settings in the section milvus]
    #[arg(long, value_name = "FILE", requires = "keep")]
    promote_config: Option<PathBuf>,
    /// Address of the etcd endpoint [default: a free port on 127.0.0.1; with --promote, port 2379]
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0", hide_default_value = true)]
    #[arg(default_value_if("promote", ArgPredicate::IsPresent, "127.0.0.1:2379"))]
    listen_etcd: SocketAddr,
    /// Address of the S3 endpoint [default: a free port on 127.0.0.1; with --promote, port 9000]
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:0", hide_default_value = true)]
    #[arg(default_value_if("promote", ArgPredicate::IsPresent, "127.0.0.1:9000"))]
    listen_s3: SocketAddr,
    /// Let other users and machines connect to the etcd endpoint, which has no TLS, and may need no password
    #[arg(long)]
    allow_other_users: bool,
    /// Name of the served bucket [default: that of Milvus's bucket, or a-bucket]
    #[arg(long, value_name = "NAME", value_parser = bucket_name)]
    bucket_name: Option<String>,
    /// Access key ID of the S3 endpoint
    #[arg(long, value_name = "ID", default_value = "eyrie")]
    access_key: String,
    /// File with the secret access key [default: the variable EYRIE_SECRET_KEY, or a random one]
    #[arg(long, value_name = "FILE")]
    secret_key_file: Option<PathBuf>,
    /// Certificate of the S3 endpoint, for TLS
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// Private key of that certificate
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// Accept requests from pages of other web sites, and for host names other than localhost
    #[arg(long)]
    allow_other_sites: bool,
    /// Disk space for caching objects that were read from the archive; 0 disables the cache
    #[arg(long, value_name = "SIZE", default_value = "2G", value_parser = crate::arguments::size)]
    cache_size: u64,
    /// Prepare Milvus's keys for an empty message queue of the source's type, instead of rocksmq
    #[arg(long)]
    same_queue_type: bool,
    /// Continue even if objects are missing or damaged, or keys are of an unknown kind
    #[arg(long)]
    partial: bool,
    /// Folder for temporary files
    #[arg(long, value_name = "DIR")]
    scratch: Option<PathBuf>,
    #[command(flatten)]
    pub(super) output: Output,
}

impl Open {
    pub(super) async fn run(self) -> Result<i32> {
        session::run(&self).await.map(|()| DONE)
    }

    /// Opens the point in time, or continues with the kept directory.
    async fn open(&self, config: &Config, archive: &Archive) -> Result<(Opened, Option<Promotion>)> {
        let directory = match &self.keep {
            Some(path) => {
                Self::check_apart(config, &BucketUrl::File(path.clone()))?;
                OpenedDirectory::kept(path)?
            }
            None => OpenedDirectory::temporary(&archive.scratch)?,
        };
        match directory.state()? {
            Some(state) => self.check_same(&state, archive).await?,
            None => self.create(config, archive, &directory).await?,
        }
        let mut opened = Opened::resume(directory, archive, self.cache_size).await?;
        let mut promotion = None;
        if let Some(address) = self.promote.clone().or(opened.state().promoted_to.clone()) {
            let target = target_bucket(&address, self.promote_config.as_deref(), config)?;
            Self::check_apart(config, &target.url)?;
            if let Some(checked) = opened.check_objects(self.request(config)).await? {
                messages::checked(self, &checked);
            }
            promotion = Some(opened.promote(target.url.absolute().to_string(), Bucket::open(&target)?).await?);
        }
        Ok((opened, promotion))
    }

    fn request(&self, config: &Config) -> OpenRequest {
        OpenRequest {
            point: self.moment.requested(self.moment.at()),
            which: self
                .settings
                .milvus_root()
                .map_or(InstanceSelection::Archived, |root| InstanceSelection::One(root.into())),
            objects_from: config.milvus.as_ref().map(|section| section.objects_at()),
            same_queue_type: self.same_queue_type,
            partial: self.partial,
            checks_later: self.promote.is_none(),
            disable_auth: false,
            invocation: Invocation::new(config, renderer(Operation::Open, &self.settings)),
        }
    }

    async fn create(&self, config: &Config, archive: &Archive, directory: &OpenedDirectory) -> Result<()> {
        let reporter = Progress::new("open", self.output).scoped();
        let prepared = self.request(config).prepare(archive, directory, &reporter).await?;
        let report = prepared.write(directory, &reporter).await?;
        report.warnings.lines().into_iter().for_each(|warning| reporter.warn(warning));
        report.not_restored.lines().iter().for_each(|what| reporter.info(format!("Not included: {what}")));
        Ok(())
    }

    /// Refuses to continue with a directory if another point in time is asked for.
    async fn check_same(&self, state: &OpenedState, archive: &Archive) -> Result<()> {
        let is_same = match self.moment.at() {
            PointInTime::Latest => true,
            PointInTime::Revision(revision) => revision == state.revision,
            // one revision lasts for seconds, in which rows change
            PointInTime::Time(at_ms) if state.rows_until_ms.is_some() => state.requested_ms == Some(at_ms),
            at @ (PointInTime::Time(_) | PointInTime::Held(_)) => match archive.read_catalog().await {
                Ok(reading) => {
                    let point = archive.choose_metadata(&reading.catalog, at, self.moment.timeline()).await;
                    point.is_ok_and(|point| {
                        (point.timeline, point.stop) == (state.timeline, EndBound::Revision(state.revision))
                    })
                }
                // a promoted directory does not need the archive
                Err(_) if state.promoted_to.is_some() => true,
                Err(error) => return Err(error),
            },
        };
        if is_same && self.moment.timeline().is_none_or(|timeline| timeline == state.timeline) {
            return Ok(());
        }
        let rows = state.rows_until_ms.map(|until| format!(", with the rows of {until}")).unwrap_or_default();
        let cause =
            format!("the --keep directory contains revision {} of timeline {}{rows}", state.revision, state.timeline);
        Err(invalid(cause)
            .advise("remove --at and --timeline to continue with that directory, or choose a new directory"))
    }

    /// Refuses to write into the archive or the source's bucket.
    fn check_apart(config: &Config, written: &BucketUrl) -> Result<()> {
        let source = config.milvus.as_ref().map(|milvus| ("Milvus's bucket", &milvus.bucket.url));
        match source
            .into_iter()
            .chain([("the archive", &config.archive.url)])
            .find(|(_, url)| url.absolute().overlaps(&written.absolute()))
        {
            Some((name, url)) => {
                Err(invalid(format!("{written} and {name} {url} overlap")).advise("choose another location"))
            }
            None => Ok(()),
        }
    }

    /// The secret access key, if the user gave one.
    fn secret_key(&self) -> Result<Option<String>> {
        let variable = std::env::var_os(SECRET_KEY).map(|_| SecretSource::Env(SECRET_KEY.into()));
        let source = self.secret_key_file.clone().map(SecretSource::File).or(variable);
        Ok(source.map(|source| source.resolve()).transpose()?.map(|secret| secret.reveal().to_owned()))
    }

    fn access(&self, config: &Config, secret_key: String) -> Access {
        let of_source = config.milvus.as_ref().and_then(|milvus| match &milvus.bucket.url {
            BucketUrl::S3 { bucket, .. } | BucketUrl::Gcs { bucket, .. } | BucketUrl::Azure { bucket, .. } => {
                bucket_name(bucket).ok()
            }
            BucketUrl::File(_) | BucketUrl::Memory { .. } => None,
        });
        let bucket = self.bucket_name.clone().or(of_source).unwrap_or_else(|| "a-bucket".into());
        Access { bucket, access_key: self.access_key.clone(), secret_key }
    }
}

fn bucket_name(text: &str) -> Result<String, &'static str> {
    Access::is_bucket_name(text)
        .then(|| text.to_owned())
        .ok_or("use 3 to 63 lower-case letters, digits, dots and hyphens")
}
