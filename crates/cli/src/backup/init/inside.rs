//! The steps of `init` that run where the agent runs. Each reads a [`Request`] and prints a [`Response`], as JSON.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpStream, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use eyrie_backup::capture::QueueRetention;
use eyrie_backup::config::{Config, MilvusSection, QueueConfig};
use eyrie_backup::maintenance::requests::is_backup_running;
use eyrie_backup::repository::Archive;
use eyrie_backup::source::Source;
use eyrie_backup::{Error, ErrorKind, Result};
use eyrie_milvus::census::Census;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_platform::Output;
use eyrie_platform::init::{AgentFiles, Secrets, Site};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::archive::CA_FILE;
use super::invalid;
use crate::backup::{DONE, refused};
use crate::output::out;

/// Time for a connection, and for the agent's response. Both are near.
const CONNECTION_LIMIT: Duration = Duration::from_secs(10);
/// Attempts of a request to a bucket. A wrong address should be reported in seconds.
const ATTEMPTS: u32 = 3;

#[derive(Clone, Copy, clap::ValueEnum)]
pub(super) enum Step {
    /// Checks etcd, objects, queue and archive, and creates the archive's bucket.
    Check,
    /// Reads the agent's `/status`.
    Status,
}

#[derive(Serialize, Deserialize)]
struct Request {
    config: String,
    /// The folder in which `config` expects `secrets`. It need not exist.
    folder: PathBuf,
    secrets: Secrets,
}

#[derive(Serialize, Deserialize)]
enum Response<T> {
    Done(T),
    Failed { what: String, next: String },
}

/// The result of the checks.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Findings {
    pub(super) collections: u64,
    /// Whether etcd did not respond, so that `collections` says nothing.
    #[serde(default)]
    pub(super) is_etcd_down: bool,
    /// The archive's address and server.
    pub(super) archive: String,
    pub(super) is_created: bool,
    pub(super) has_backups: bool,
    pub(super) is_being_written: bool,
    /// The archive's current recipients.
    pub(super) recipients: Vec<String>,
    /// How long the broker lets the agent be away, unless a warning says that.
    #[serde(default)]
    pub(super) retention: Option<String>,
    /// Why Pulsar cannot be read. A new agent then goes without it.
    #[serde(default)]
    pub(super) unreadable_queue: Option<String>,
    pub(super) warnings: Vec<String>,
}

/// Runs the checks in the running agent's container, or in a temporary one.
pub(super) fn check(site: &dyn Site, files: &AgentFiles, in_agent: bool) -> eyrie_platform::Result<Findings> {
    let (args, request) = (["backup", "init", "--inside=check"], request(site, files));
    parse(&if in_agent { site.eyrie().output(&args, &request)? } else { site.run_temporary(&args, &request)? })
}

/// The running agent's `/status`, with `has_queue`.
pub(super) fn status(site: &dyn Site, files: &AgentFiles) -> eyrie_platform::Result<Value> {
    parse(&site.eyrie().output(&["backup", "init", "--inside=status"], &request(site, files))?)
}

fn request(site: &dyn Site, files: &AgentFiles) -> Vec<u8> {
    let (config, secrets) = (files.config.clone(), files.secrets.clone());
    serde_json::to_vec(&Request { config, folder: site.layout().secrets.clone(), secrets }).unwrap_or_default()
}

fn parse<T: DeserializeOwned>(output: &Output) -> eyrie_platform::Result<T> {
    match output.stdout.lines().rev().find_map(|line| serde_json::from_str(line).ok()) {
        Some(Response::Done(value)) => Ok(value),
        Some(Response::Failed { what, next }) => Err(invalid(what, next)),
        None => Err(invalid(
            format!("cannot run `eyrie` where the agent runs: {}", output.error_summary()),
            "check that --image names an image of this release of Eyrie (docs/install.md)",
        )),
    }
}

impl Step {
    pub(super) async fn run(self) -> i32 {
        let request: Request = match serde_json::from_reader(std::io::stdin()) {
            Ok(request) => request,
            Err(error) => return refused(&format!("--inside is for `eyrie backup init` itself: {error}")),
        };
        let response = match self.execute(&request).await {
            Ok(value) => Response::Done(value),
            Err(error) => Response::Failed { what: error.what(), next: error.next_step().to_owned() },
        };
        out(&format!("{}\n", json!(response)));
        DONE
    }

    async fn execute(self, request: &Request) -> Result<Value> {
        let mut config = crate::config::parse(&request.config)?;
        crate::config::give_secrets(&mut config, &request.folder, &request.secrets);
        match self {
            Self::Check => Ok(json!(run_checks(&config, request).await?)),
            Self::Status => read_status(&config)
                .map_err(|error| Error::new(ErrorKind::Internal, format!("the agent does not respond: {error}"))),
        }
    }
}

async fn run_checks(config: &Config, request: &Request) -> Result<Findings> {
    let Some(milvus) = &config.milvus else {
        return Err(wrong(
            "the installed eyrie.yaml has no section `milvus`, so no rows are archived",
            "add --replace",
        ));
    };
    let archive = open_archive(config, request)?;
    let mut findings = Findings { archive: name(&archive), ..Findings::default() };
    let is_missing = read_archive(&archive, &mut findings).await?;

    let root = milvus.root.as_deref().unwrap_or("by-dev").trim_end_matches('/');
    let counted = match count_collections(config, root).await {
        // members that have lost their data may wait for the recovery
        Err(error) if error.kind == ErrorKind::SourceUnavailable && findings.has_backups => {
            findings.is_etcd_down = true;
            None
        }
        counted => counted.map_err(|error| {
            error
                .context("Milvus's etcd cannot be read")
                .advise("check that it runs, and that the address above is its own")
        })?,
    };
    findings.collections = counted.unwrap_or(0);
    // After a loss, Milvus's parts may be missing, and the agent is installed for the recovery.
    if findings.has_backups && findings.collections == 0 {
        return Ok(findings);
    }
    if counted.is_none() {
        let cause = format!("etcd has no Milvus at the root path {root}");
        return Err(wrong(cause, "start Milvus once. If it runs, it uses other settings than those above"));
    }

    let objects = check_objects(milvus).await?;
    check_queue(config, &mut findings).await?;
    findings.warnings.extend(compare_places(config, milvus, &archive, &objects)?);
    if is_missing {
        archive.create_bucket().await?;
        findings.is_created = true;
    }
    if !findings.has_backups {
        archive.is_conditional().await.map_err(|error| Error::from(error).context("the archive cannot be written"))?;
    }
    Ok(findings)
}

fn open_archive(config: &Config, request: &Request) -> Result<Bucket> {
    let mut settings = config.archive.clone();
    let is_pending = settings.ca_file == Some(request.folder.join(CA_FILE));
    let Some(pem) = request.secrets.get(CA_FILE).filter(|_| is_pending) else { return open(settings) };

    let path = std::env::temp_dir().join(format!("eyrie-{CA_FILE}-{}", eyrie_object_storage::ids::random_hex(8)));
    let written = std::fs::File::create_new(&path).and_then(|mut file| file.write_all(pem.as_bytes()));
    written.map_err(|error| Error::new(ErrorKind::LocalFile, format!("cannot write {}: {error}", path.display())))?;
    settings.ca_file = Some(path.clone());
    let opened = open(settings);
    let _ = std::fs::remove_file(path);
    opened
}

fn open(mut settings: BucketConfig) -> Result<Bucket> {
    (settings.retry.attempts, settings.timeout_secs) = (ATTEMPTS, CONNECTION_LIMIT.as_secs());
    Ok(Bucket::open(&settings)?)
}

/// Returns whether the bucket is missing.
async fn read_archive(archive: &Bucket, findings: &mut Findings) -> Result<bool> {
    match archive.folders().await {
        Err(error) if error.is_missing_bucket() => return Ok(true),
        Err(error) if !error.is_not_found() => {
            return Err(Error::from(error).context("the archive cannot be read").advise(
                "correct its server or keys (see --help); the agent's place must be able to reach that server",
            ));
        }
        _ => {}
    }
    match Archive::of(archive).read_catalog().await {
        Ok(reading) => {
            findings.has_backups = !reading.catalog.fulls().is_empty();
            findings.is_being_written = is_backup_running(&reading.catalog);
            findings.recipients = reading.catalog.sealed_to().to_vec();
        }
        Err(error) if error.kind == ErrorKind::NoArchive => {}
        Err(error) => return Err(error),
    }
    Ok(false)
}

/// `None` if no Milvus has ever run at this root path.
async fn count_collections(config: &Config, root: &str) -> Result<Option<u64>> {
    let source = Source::connect(&config.source()?).await?;
    source.fit_members().await?;
    let (mut census, mut has_keys) = (Census::default(), false);
    for folder in ["session", "root-coord/database/collection-info", "root-coord/collection"] {
        let prefix = format!("{root}/meta/{folder}/");
        let read = source.pairs_now(prefix.as_bytes(), |pair| {
            census.put(&pair.key, &pair.value);
            has_keys = true;
        });
        read.await?;
    }
    Ok(has_keys.then(|| census.count()))
}

/// Whether the objects that the metadata names are there is left to the agent's first run.
async fn check_objects(milvus: &MilvusSection) -> Result<Bucket> {
    let objects = open(milvus.bucket.clone())?;
    match objects.folders().await {
        // Milvus creates its folder at the first flush
        Err(error) if !error.is_not_found() => Err(Error::from(error)
            .context("Milvus's objects cannot be read")
            .advise("check that Milvus's storage is running, and that Milvus itself works with the settings above")),
        _ => Ok(objects),
    }
}

async fn check_queue(config: &Config, findings: &mut Findings) -> Result<()> {
    let queue = config.milvus.as_ref().and_then(|milvus| milvus.queue.as_ref());
    let retention = match QueueRetention::read(config).await {
        Ok(retention) => retention,
        // Release 0.2.0 protects a Milvus on Pulsar without its queue, so the same command must not begin to fail.
        Err(error) if matches!(queue, Some(QueueConfig::Pulsar(_))) => {
            findings.unreadable_queue = Some(error.cause);
            None
        }
        Err(error) => {
            return Err(wrong(
                format!("Milvus's message queue cannot be read: {}", error.cause),
                "correct that, or add --no-queue to archive only the rows that Milvus has flushed",
            ));
        }
    };
    match retention {
        Some(risky) if risky.is_risky() => findings.warnings.push(format!("{}; {}", risky.describe(), risky.advise())),
        other => findings.retention = other.as_ref().map(QueueRetention::describe),
    }
    Ok(())
}

/// Refuses an archive among Milvus's objects, and warns of one that would be lost together with them.
fn compare_places(
    config: &Config,
    milvus: &MilvusSection,
    archive: &Bucket,
    objects: &Bucket,
) -> Result<Option<String>> {
    let folder_of = |bucket: &BucketConfig| match &bucket.url {
        BucketUrl::File(path) => Some(path.clone()),
        _ => None,
    };
    let (server, of_milvus) = (addresses(&archive.server()), addresses(&objects.server()));
    let is_same_server = archive.server() == objects.server() || server.iter().any(|one| of_milvus.contains(one));
    let own = match folder_of(&milvus.bucket) {
        Some(_) => milvus.bucket.url.clone(),
        None => milvus.bucket.url.join(&milvus.root_path),
    };
    if is_same_server && config.archive.url.overlaps(&own) {
        let cause = format!("the archive overlaps {own}, where Milvus deletes files");
        return Err(wrong(cause, "name another bucket or folder in --archive"));
    }

    let shared = match folder_of(&config.archive) {
        Some(folder) => {
            let queue = milvus.queue.as_ref().and_then(QueueConfig::folder).map(Path::to_owned);
            let mut of_milvus = folder_of(&milvus.bucket).into_iter().chain(queue);
            if of_milvus.any(|path| device(&path) == device(&folder)) {
                "on the same disk as Milvus's data, and would be lost with it"
            } else {
                "a folder. Unless another server provides it, it would be lost with this machine"
            }
        }
        None if is_same_server => "on the same host as Milvus's objects, and would be lost with it",
        None if server.iter().any(IpAddr::is_loopback) => "on this machine, and would be lost with it",
        None => return Ok(None),
    };
    Ok(Some(format!("the archive is {shared}. Prefer a bucket elsewhere, or add a replica (docs/replicas.md)")))
}

/// The addresses of the host in a URL.
fn addresses(url: &str) -> Vec<IpAddr> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest).split('/').next().unwrap_or_default();
    let found = authority.to_socket_addrs().or_else(|_| format!("{authority}:0").to_socket_addrs());
    found.into_iter().flatten().map(|address| address.ip()).collect()
}

/// The file system of a path that need not exist yet.
fn device(path: &Path) -> Option<u64> {
    path.ancestors().find_map(|path| path.metadata().ok()).map(|metadata| metadata.dev())
}

fn read_status(config: &Config) -> std::io::Result<Value> {
    let mut address = config.agent.listen;
    if address.ip().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let mut stream = TcpStream::connect_timeout(&address, CONNECTION_LIMIT)?;
    stream.set_read_timeout(Some(CONNECTION_LIMIT))?;
    stream.write_all(format!("GET /status HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;

    let body = response.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    let mut status: serde_json::Map<String, Value> = serde_json::from_str(body)?;
    let has_queue = config.milvus.as_ref().is_some_and(|milvus| milvus.queue.is_some());
    status.insert("has_queue".to_owned(), has_queue.into());
    Ok(status.into())
}

fn name(bucket: &Bucket) -> String {
    match bucket.server() {
        server if server.is_empty() => bucket.to_string(),
        server => format!("{bucket} at {server}"),
    }
}

fn wrong(cause: impl Into<String>, next: &'static str) -> Error {
    Error::new(ErrorKind::Config, cause).advise(next)
}
