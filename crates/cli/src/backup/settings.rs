//! The source and the archive, from eyrie.yaml or from flags.

use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use eyrie_agent::assessment::Advisor;
use eyrie_archive::config::{Caller, Config, MilvusSection, check_endpoints};
use eyrie_archive::point_in_time::{is_relative, parse_at_or_label};
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::typed_time::parse_start;
use eyrie_archive::{Archive, Error, RequestedPoint, Result, When};
use eyrie_catalog::{Catalog, PointInTime, TimelineId, UnixMillis};
use eyrie_object_storage::bucket::{BucketConfig, BucketUrl, SecretSource};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::{Event, Reporter};
use eyrie_restore::collection::RestorePoint;
use eyrie_text::{ArchiveFlags, command_name};

use super::{Output, invalid, invalid_from};

/// The flags that every command has.
#[derive(clap::Args)]
pub(super) struct Settings {
    /// Configuration file [default: $EYRIE_CONFIG, or the one that `backup init` has written]
    #[arg(long, help_heading = "Archive and source", value_name = "FILE")]
    config: Option<PathBuf>,
    /// Client URLs of etcd, separated by commas
    #[arg(
        long,
        help_heading = "Archive and source",
        value_name = "URL,...",
        value_delimiter = ',',
        hide_short_help = true
    )]
    etcd: Vec<String>,
    /// Milvus's bucket; without it only metadata is backed up
    #[arg(long, help_heading = "Archive and source", value_name = "ADDRESS", hide_short_help = true)]
    bucket: Option<String>,
    /// Milvus's minio.rootPath in Milvus's bucket (default: files)
    #[arg(long, help_heading = "Archive and source", value_name = "PATH", hide_short_help = true)]
    bucket_root: Option<String>,
    /// Milvus's etcd.rootPath, to select one of several Milvus instances
    #[arg(long, help_heading = "Archive and source", value_name = "PATH", hide_short_help = true)]
    milvus_root: Option<String>,
    /// The archive's bucket
    #[arg(long, help_heading = "Archive and source", value_name = "ADDRESS")]
    archive: Option<String>,
    /// Use this replica of the configuration as the archive, with its own retention
    #[arg(
        long,
        help_heading = "Archive and source",
        value_name = "NAME",
        conflicts_with = "archive",
        hide_short_help = true
    )]
    replica: Option<String>,
    /// Read the archive as it was at this time, before its files were deleted or overwritten (S3 with versioning)
    #[arg(long, help_heading = "Archive and source", value_name = "TIME", value_parser = parse_start, hide_short_help = true)]
    as_of: Option<UnixMillis>,
    /// Public key to encrypt the archive for; may be repeated
    #[arg(long, help_heading = "Archive and source", value_name = "age1...", hide_short_help = true)]
    recipient: Vec<String>,
    #[arg(skip)]
    pub(super) caller: Caller,
}

/// The point in time, and the private keys.
#[derive(clap::Args)]
pub(super) struct Moment<At: AtFlag = PointInTime> {
    #[arg(long, value_name = "POINT", value_parser = TypedAt::<At>::parse, help = At::HELP)]
    at: Option<TypedAt<At>>,
    /// Timeline, if there are several (see list)
    #[arg(long, value_name = "N")]
    timeline: Option<u32>,
    /// File with a private key, if the archive is encrypted; may be repeated
    #[arg(long, value_name = "FILE")]
    pub(super) identity: Vec<PathBuf>,
}

/// The flags of a command that needs only a point in time.
#[derive(clap::Args)]
pub(super) struct PointFlags {
    #[command(flatten)]
    pub(super) settings: Settings,
    #[command(flatten)]
    pub(super) moment: Moment,
    #[command(flatten)]
    pub(super) output: Output,
}

/// A value of `--at`.
#[derive(Clone, Copy)]
struct TypedAt<At> {
    value: At,
    is_relative: bool,
}

/// What `--at` accepts.
pub(super) trait AtFlag: Copy + Send + Sync + 'static {
    const HELP: &'static str;
    const LATEST: Self;

    fn parse(text: &str) -> Result<Self, String>;
}

impl AtFlag for PointInTime {
    const HELP: &'static str = "Point in time: latest, a revision, a hold's label, or a time such as 10:42:06, '15m ago' or \
                                2026-11-22T12:04:05Z [default: latest]";
    const LATEST: Self = Self::Latest;

    fn parse(text: &str) -> Result<Self, String> {
        parse_at_or_label(text).map_err(|error| error.to_string())
    }
}

impl AtFlag for RestorePoint {
    const HELP: &'static str = "Point in time: latest, a revision, a hold's label, or a time such as 10:42:06, '15m ago' or \
                                2026-11-22T12:04:05Z; with --collection or --database also before-drop [default: latest]";
    const LATEST: Self = Self::At(PointInTime::Latest);

    fn parse(text: &str) -> Result<Self, String> {
        text.parse()
    }
}

impl<At: AtFlag> TypedAt<At> {
    fn parse(text: &str) -> Result<Self, String> {
        Ok(Self { value: At::parse(text)?, is_relative: is_relative(text) })
    }
}

impl<At: AtFlag> Moment<At> {
    /// The value of `--at`, or else `latest`.
    pub(super) fn at(&self) -> At {
        self.at.map_or(At::LATEST, |typed| typed.value)
    }

    /// The request, given what [`Self::at`] stands for.
    pub(super) fn requested(&self, at: PointInTime) -> RequestedPoint {
        let when = match (self.at, at) {
            (None, _) => When::Default,
            (Some(TypedAt { is_relative: true, .. }), PointInTime::Time(at_ms)) => When::Relative(at_ms),
            (Some(_), _) => When::Named(at),
        };
        RequestedPoint { when, timeline: self.timeline() }
    }

    /// The requested timeline, if any.
    pub(super) fn timeline(&self) -> Option<TimelineId> {
        self.timeline.map(TimelineId)
    }
}

/// Reads the private keys in these files.
pub(super) fn identities(files: &[PathBuf]) -> Result<Identities> {
    let files: Vec<SecretSource> = files.iter().cloned().map(SecretSource::File).collect();
    Ok(Identities::load(&files)?)
}

/// The given keys; without any, those that the configuration names, or the one that `init` has written here.
pub(super) fn or_found(given: Identities, config: &Config) -> Identities {
    let is_unencrypted = config.recipients.is_empty() && !config.source.endpoints.is_empty();
    if !given.is_empty() || is_unencrypted {
        return given;
    }

    let of_init = SecretSource::File(super::init::KEY_FILE.into());
    for source in config.agent.drill_identity.iter().chain(&config.console.identity).chain([&of_init]) {
        if let Ok(found) = Identities::load([source]) {
            // the configuration's own key is no surprise
            if *source == of_init {
                eprintln!("Using the private key in {}", super::init::KEY_FILE);
            }
            return found;
        }
    }
    given
}

impl Settings {
    /// The Milvus root path given on the command line.
    pub(super) fn milvus_root(&self) -> Option<&str> {
        self.milvus_root.as_deref()
    }

    /// Whether the user has named an archive, which need not be that of the configuration.
    pub(super) fn names_archive(&self) -> bool {
        self.archive.is_some()
    }

    /// Whether the archive is a replica of the configuration.
    pub(super) fn is_replica(&self) -> bool {
        self.replica.is_some()
    }

    /// Whether a flag changes what the configuration says.
    pub(super) fn has_more_than_config(&self) -> bool {
        let names_source = !self.etcd.is_empty() || self.bucket.is_some() || self.bucket_root.is_some();
        let names_archive = self.archive.is_some() || self.replica.is_some() || self.as_of.is_some();
        names_source || names_archive || self.milvus_root.is_some() || !self.recipient.is_empty()
    }

    /// The configuration file, as named or found. With flags for another source, a found one could name the wrong archive.
    pub(super) fn config_file(&self) -> Option<&PathBuf> {
        match (&self.config, &self.archive) {
            (None, None) if self.etcd.is_empty() && self.bucket.is_none() => crate::config::find(),
            (named, _) => named.as_ref(),
        }
    }

    /// The configuration and the archive, for commands that need no private key.
    pub(super) fn archive(&self) -> Result<(Config, Archive)> {
        let config = self.config()?;
        let archive = open_archive(&config, &Identities::default())?;
        Ok((config, archive))
    }

    /// The configuration and the archive; without `key_files`, with the private key that [`or_found`] finds.
    pub(super) fn archive_with(&self, key_files: &[PathBuf]) -> Result<(Config, Archive)> {
        let given = identities(key_files)?;
        let config = self.config()?;
        let archive = self.open_with_copies(&config, &or_found(given, &config))?;
        Ok((config, archive))
    }

    /// Like `archive_with`, but with the flags of a command that writes into the running Milvus.
    pub(super) fn archive_for_milvus(
        &self,
        key_files: &[PathBuf],
        address: Option<&str>,
        scratch: Option<&Path>,
    ) -> Result<(Config, Archive)> {
        let (mut config, mut archive) = self.archive_with(key_files)?;
        if let (Some(section), Some(address)) = (&mut config.milvus, address) {
            section.address = Some(address.to_owned());
        }
        if let Some(scratch) = scratch {
            archive.scratch = scratch.to_owned();
        }
        Ok((config, archive))
    }

    /// The archive of [`Self::config`], which knows its other copies.
    pub(super) fn open_with_copies(&self, config: &Config, identities: &Identities) -> Result<Archive> {
        let mut archive = open_archive(config, identities)?;
        if self.archive.is_some() || self.replica.is_some() {
            archive = archive.with_copies(self.other_copies(&config.archive)?);
        }
        Ok(archive)
    }

    /// The flags that a proposed command repeats.
    pub(super) fn typed(&self) -> &ArchiveFlags {
        &self.caller.flags
    }

    /// The flags with which another command reads the same archive, without those for the source.
    pub(super) fn flags(&self, identities: &[PathBuf]) -> ArchiveFlags {
        self.archive_flags().chain(identities.iter().map(|path| ("--identity", path.display().to_string()))).collect()
    }

    /// The flags that name the archive, with their values.
    pub(super) fn archive_flags(&self) -> impl Iterator<Item = (&'static str, String)> {
        let config = self.config.iter().map(|path| ("--config", path.display().to_string()));
        let archive = self.archive.iter().map(|address| ("--archive", address.clone()));
        let replica = self.replica.iter().map(|name| ("--replica", name.clone()));
        config.chain(archive).chain(replica).chain(self.as_of.map(|at| ("--as-of", at.to_string())))
    }

    /// `catalog` tells whether a backup is running.
    pub(super) fn advisor(&self, catalog: Option<&Catalog>) -> Advisor<'_> {
        Advisor {
            flags: &self.caller.flags,
            has_source: self.config_file().is_some() || !self.etcd.is_empty(),
            is_backup_running: catalog.is_some_and(is_backup_running),
            is_replica: self.replica.is_some() || catalog.is_some_and(|catalog| catalog.replica().is_some()),
        }
    }

    /// The configuration, with flags taking precedence.
    pub(super) fn config(&self) -> Result<Config> {
        let config = match self.config_file() {
            Some(path) => crate::config::read(path)?,
            None => {
                let archive = self.archive.as_ref().ok_or_else(missing_archive)?;
                Config { archive: bucket(archive)?, ..Config::default() }
            }
        };
        self.override_with_flags(config)
    }

    /// The archive and the replicas of the configuration file, except the one in use.
    pub(super) fn other_copies(&self, in_use: &BucketConfig) -> Result<Vec<BucketConfig>> {
        let Some(path) = self.config_file() else { return Ok(Vec::new()) };
        if self.archive.is_some() || self.as_of.is_some() {
            return Ok(Vec::new());
        }
        let config = crate::config::read(path)?.for_caller(&self.caller);
        let all = std::iter::once(config.archive).chain(config.replicas.into_iter().map(|replica| replica.archive));
        Ok(all.filter(|bucket| bucket != in_use).collect())
    }

    /// The configuration, for commands that need the source and also work without an archive. An empty bucket in memory
    /// then stands for it.
    pub(super) fn with_optional_archive(&self) -> Result<Config> {
        match (&self.config, &self.archive) {
            (None, None) if self.etcd.is_empty() && self.config_file().is_some() => self.with_source(),
            (None, _) if self.etcd.is_empty() => Err(missing("--etcd URL")),
            (None, None) => self.override_with_flags(Config::default()),
            _ => self.with_source(),
        }
    }

    fn override_with_flags(&self, mut config: Config) -> Result<Config> {
        let endpoints: Vec<String> = self.etcd.iter().flat_map(|text| eyrie_text::list(text)).collect();
        if !endpoints.is_empty() {
            check_endpoints(&endpoints).map_err(|error| invalid(error.cause).context("--etcd"))?;
            config.source.endpoints = endpoints;
        }
        if let (Some(archive), Some(_)) = (&self.archive, &self.config) {
            config.archive = bucket(archive)?;
        }
        if let Some(name) = &self.replica {
            config = config.of_replica(config.replica(name)?);
        }
        config.archive.as_of = self.as_of.map(|at| UNIX_EPOCH + Duration::from_millis(at.unsigned()));
        if let Some(address) = &self.bucket {
            let bucket = bucket(address)?;
            let others = config.milvus.take().unwrap_or_else(|| MilvusSection::of_bucket(bucket.clone()));
            let root = self.milvus_root.clone();
            let root_path = self.bucket_root.clone().unwrap_or_else(|| "files".into());
            config.milvus = Some(MilvusSection { root, bucket, root_path, ..others });
        } else if let Some(milvus) = &mut config.milvus {
            milvus.root = self.milvus_root.clone().or(milvus.root.take());
            if let Some(root_path) = &self.bucket_root {
                milvus.root_path.clone_from(root_path);
            }
        }
        if !self.recipient.is_empty() {
            config.recipients = self.recipient.clone();
        }
        Ok(config.for_caller(&self.caller))
    }

    /// The configuration, for commands that need the source.
    pub(super) fn with_source(&self) -> Result<Config> {
        let config = self.config()?;
        if config.source.endpoints.is_empty() {
            return Err(missing("--etcd URL"));
        }
        Ok(config)
    }

    /// The configuration, for commands that back up the source.
    pub(super) fn for_backup(&self) -> Result<Config> {
        if self.replica.is_some() {
            return Err(invalid("a backup would permanently turn this replica into an independent archive").advise(
                "remove --replica. If the archive is lost, set `archive` in the configuration to the replica, and \
                 remove the replica from `replicas`",
            ));
        }
        self.with_source().map(crate::config::for_writer)
    }
}

/// A bucket that is not in the configuration, with its storage settings from a file.
pub(super) fn other_bucket(address: &str, settings: Option<&Path>) -> Result<BucketConfig> {
    BucketUrl::parse(address)?;
    // only commands that copy much name such a bucket
    Ok(crate::mirror::config(address, settings, None).map_err(invalid_from)?.patient(true))
}

/// A new bucket for Milvus: with its own settings if given, else with those of the old one if both are of the same type.
pub(super) fn target_bucket(address: &str, settings: Option<&Path>, config: &Config) -> Result<BucketConfig> {
    let new = other_bucket(address, settings)?;
    let same_type = |old: &&MilvusSection| std::mem::discriminant(&old.bucket.url) == std::mem::discriminant(&new.url);
    match config.milvus.as_ref().filter(same_type).filter(|_| settings.is_none()) {
        Some(old) => Ok(BucketConfig { url: new.url, inherits_readers: false, ..old.bucket.clone() }),
        None => Ok(new),
    }
}

fn bucket(address: &str) -> Result<BucketConfig> {
    Ok(BucketConfig::new(BucketUrl::parse(address)?))
}

fn missing(flag: &str) -> Error {
    invalid(format!("neither --config FILE nor {flag} was given")).advise("pass one of these flags")
}

fn missing_archive() -> Error {
    missing("--archive ADDRESS").advise(concat!(
        "pass one of these flags. Or, without --etcd and --bucket, set EYRIE_CONFIG or go to the folder where you ran `",
        command_name!("init"),
        "`. If that folder is lost, see `",
        command_name!("recover"),
        " -h`"
    ))
}

/// The archive of a configuration, which prints its warnings.
pub(super) fn open_archive(config: &Config, identities: &Identities) -> Result<Archive> {
    let reporter = Reporter::new(|event| {
        if let Event::Warning(warning) = event {
            eprintln!("warning: {warning}");
        }
    });
    Ok(Archive::open(config, identities)?.reporting_to(reporter))
}
