//! Sends a real request over each connection of the agent, from where it runs.

use std::time::{Duration, Instant};

use eyrie_archive::config::{Config, MilvusSection};
use eyrie_archive::traces::find_use;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_capture::QueueRetention;
use eyrie_milvus_formats::Roots;
use eyrie_milvus_formats::census::Census;
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};
use eyrie_restore::live::{ApiState, RunningMilvus};
use eyrie_source::etcd::Source;

use super::untested::warn_of_parts;
use super::{Checks, Findings};
use crate::assessment::{advise_on_lock, describe_lock_fault, is_same_server, judge_lock};
use crate::limits::INIT_CONNECTION_LIMIT;
use crate::{Followed, locate, send_test_notice};

/// Attempts of a request to a bucket. A wrong address should be reported in seconds.
const ATTEMPTS: u32 = 3;
/// Pause between two requests to a Milvus that does not work yet.
const API_PAUSE: Duration = Duration::from_secs(2);

/// Tests etcd, objects, queue and archive, and creates the archive's bucket.
///
/// # Errors
/// A part cannot be reached, or does not fit the configuration.
pub async fn run_checks(config: &Config, checks: Checks) -> Result<Findings> {
    let Some(milvus) = &config.milvus else {
        return Err(wrong(
            "the installed eyrie.yaml has no section `milvus`, so no rows are archived",
            "add --replace",
        ));
    };
    if checks.in_agent {
        check_followed(config)?;
    }
    let archive = open(config.archive.clone())?;
    let mut findings = Findings { archive: name(&archive), locations: locate(config), ..Findings::default() };
    let is_missing = read_archive(&archive, &mut findings).await?;

    findings.running = RunningMilvus(milvus).read_running_settings().await;
    if checks.stops_at_other_names
        && let Some(running) = &findings.running
    {
        findings.other_names = running.list_other_names(&findings.locations);
        if !findings.other_names.is_empty() {
            return Ok(findings);
        }
    }

    let root = milvus.root.as_deref().unwrap_or("by-dev").trim_end_matches('/');
    let settings = RunningMilvus(milvus).read_file();
    let is_embedded = settings.as_ref().is_some_and(|settings| settings.etcd.embedded_dir.is_some());
    let roots = Roots { meta: settings.map_or("meta".to_owned(), |file| file.etcd.meta_path), ..Roots::new(root) };
    let counted = match count_collections(config, &roots).await {
        // members that have lost their data may wait for the recovery
        Err(error) if error.kind == ErrorKind::SourceUnavailable && findings.has_backups => {
            findings.is_etcd_down = true;
            None
        }
        counted => counted
            .map_err(|error| error.context("Milvus's etcd cannot be read").advise(advise_on_etcd(is_embedded)))?,
    };
    findings.collections = counted.as_ref().map_or(0, Census::count);
    findings.has_archived_collection =
        counted.iter().flat_map(Census::collections).any(|(id, _)| findings.archived_ids.contains(&id.0));
    // After a loss, Milvus's parts may be missing, and the agent is installed for the recovery.
    if findings.has_backups && findings.collections == 0 {
        return Ok(findings);
    }
    if counted.is_none() {
        let cause = format!("etcd has no Milvus at the root path {root}");
        return Err(wrong(
            cause,
            "start Milvus once. If Milvus is already running, its settings differ from the settings above",
        ));
    }

    findings.stored_queue = read_stored_queue(config, root).await?;
    if checks.stops_at_other_queue
        && let (Some(stored), Some(configured)) = (&findings.stored_queue, &milvus.queue)
        && stored != configured.kind().setting()
    {
        findings.has_other_queue = true;
        return Ok(findings);
    }

    check_parts(config, milvus, &roots, &archive, &mut findings).await?;
    if checks.tests_notices {
        check_notices(config).await?;
    }
    prepare_archive(&archive, is_missing, &mut findings).await?;
    if config.archive.object_lock.is_some() {
        check_lock(&archive, &mut findings).await?;
    }
    Ok(findings)
}

/// Checks Milvus's bucket, queue and API, once its keys are found.
async fn check_parts(
    config: &Config,
    milvus: &MilvusSection,
    roots: &Roots,
    archive: &Bucket,
    findings: &mut Findings,
) -> Result<()> {
    let objects = check_objects(milvus).await?;
    check_queue(config, findings).await?;
    compare_places(config, milvus, archive, &objects)?;
    findings.warnings.extend(warn_of_parts(config, roots).await?);
    findings.api = Some(check_api(milvus).await);
    if findings.running.is_none() {
        // Milvus may have been starting
        findings.running = RunningMilvus(milvus).read_running_settings().await;
    }
    Ok(())
}

/// Creates a missing bucket, and tests that a new archive can be written.
async fn prepare_archive(archive: &Bucket, is_missing: bool, findings: &mut Findings) -> Result<()> {
    if is_missing {
        archive.create_bucket().await?;
        findings.is_created = true;
    }
    if !findings.has_backups {
        archive.is_conditional().await.map_err(|error| Error::from(error).context("the archive cannot be written"))?;
    }
    Ok(())
}

/// Refuses a server that ignores Object Lock.
async fn check_lock(archive: &Bucket, findings: &mut Findings) -> Result<()> {
    let tested =
        archive.test_lock().await.map_err(|error| Error::from(error).context("Object Lock cannot be tested"))?;
    match judge_lock(tested, None) {
        None => {}
        Some(fault) if fault.unreadable.is_some() => {
            findings.warnings.push(format!("{}; {}", describe_lock_fault(&fault), advise_on_lock(&fault)));
        }
        Some(_) => {
            return Err(wrong(
                format!("{} ignores Object Lock: a test file that was written with a lock has none", name(archive)),
                "use another server for the archive, or remove the setting `object-lock` (docs/buckets.md)",
            ));
        }
    }
    Ok(())
}

fn advise_on_etcd(is_embedded: bool) -> &'static str {
    if !is_embedded {
        return "check that etcd is running, and that the etcd address above is correct";
    }
    "check that Milvus is running. In a container, the etcd inside Milvus accepts no other container by default: set \
     ETCD_CONFIG_PATH to a file with the line `listen-client-urls: http://0.0.0.0:2379`, and restart Milvus"
}

/// An agent reads its configuration, and Milvus's own, only at its start.
fn check_followed(config: &Config) -> Result<()> {
    let Some(first) = Followed::read(config).compare(config).into_iter().next() else { return Ok(()) };
    let cause = format!(
        "the running agent does NOT back up the data of this Milvus: the agent's `{}` is {}, but the value has changed \
         to {}",
        first.key, first.own, first.other
    );
    Err(wrong(cause, "add --replace, which restarts the agent and keeps your changes"))
}

/// A Milvus that has just been started listens before it works.
async fn check_api(milvus: &MilvusSection) -> ApiState {
    let began = Instant::now();
    loop {
        match RunningMilvus(milvus).check_api().await {
            ApiState::Failed(_) if began.elapsed() < INIT_CONNECTION_LIMIT => tokio::time::sleep(API_PAUSE).await,
            _ if milvus.address.is_none() => return ApiState::Down("`milvus.address` is not set".to_owned()),
            state => return state,
        }
    }
}

async fn check_notices(config: &Config) -> Result<()> {
    for (receiver, result) in send_test_notice(config).await {
        let undelivered = |why| format!("a test notification was not delivered to {receiver}: {why}");
        result.map_err(|why| {
            wrong(
                undelivered(why),
                "correct --notify or --heartbeat. The URL must be reachable from where the agent runs",
            )
        })?;
    }
    Ok(())
}

fn open(mut settings: BucketConfig) -> Result<Bucket> {
    settings.retry.attempts = ATTEMPTS;
    settings.timeout_secs = INIT_CONNECTION_LIMIT.as_secs();
    Ok(Bucket::open(&settings)?)
}

/// Returns whether the bucket is missing.
async fn read_archive(archive: &Bucket, findings: &mut Findings) -> Result<bool> {
    match archive.folders().await {
        Err(error) if error.is_missing_bucket() => return Ok(true),
        Err(error) if !error.is_not_found() => {
            return Err(Error::from(error).context("the archive cannot be read").advise(
                "correct the archive's server or credentials (see --help). The server must be reachable from where the \
                 agent runs",
            ));
        }
        _ => {}
    }
    if let Some(found) = find_use(archive).await? {
        findings.has_backups = found.has_backups;
        findings.is_being_written = found.is_being_written;
        findings.recipients = found.recipients;
        findings.archived_ids = found.collections;
    }
    Ok(false)
}

/// `None` if no Milvus has ever run at this root path.
async fn count_collections(config: &Config, Roots { root, meta, .. }: &Roots) -> Result<Option<Census>> {
    let source = Source::connect(&config.source()?).await?;
    source.fit_members().await?;
    let mut census = Census::default();
    let mut has_keys = false;
    for folder in ["session", "root-coord/database/collection-info", "root-coord/collection"] {
        let prefix = format!("{root}/{meta}/{folder}/");
        let read = source.pairs_now(prefix.as_bytes(), |pair| {
            census.put(&pair.key, &pair.value);
            has_keys = true;
        });
        read.await?;
    }
    Ok(has_keys.then_some(census))
}

/// Since 2.6.14, Milvus writes this key at its first start, and when its queue is switched.
async fn read_stored_queue(config: &Config, root: &str) -> Result<Option<String>> {
    let key = format!("{root}/config/mqtype");
    let source = Source::connect(&config.source()?).await?;

    let mut stored = None;
    let read = source.pairs_now(key.as_bytes(), |pair| {
        if pair.key == key.as_bytes() {
            stored = String::from_utf8(pair.value.to_vec()).ok();
        }
    });
    read.await?;
    Ok(stored.filter(|kind| !["", "default"].contains(&kind.as_str())))
}

/// Whether the objects that the metadata names are there is left to the agent's first run.
async fn check_objects(milvus: &MilvusSection) -> Result<Bucket> {
    let objects = open(milvus.bucket.clone())?;
    match objects.folders().await {
        // Milvus creates its folder at the first flush
        Err(error) if !error.is_not_found() => Err(Error::from(error)
            .context("Milvus's objects cannot be read")
            .advise("check that Milvus's storage is running. If Milvus has other settings than those above, for example from a \
             start script, pass them with --set, such as --set minio.bucketName=NAME")),
        _ => Ok(objects),
    }
}

async fn check_queue(config: &Config, findings: &mut Findings) -> Result<()> {
    let retention = QueueRetention::read(config).await.map_err(|error| {
        wrong(
            format!("Milvus's message queue cannot be read: {}", error.cause),
            "fix the cause, or add --no-queue to archive only the rows that Milvus has flushed",
        )
    })?;
    match retention {
        Some(risky) if risky.is_risky() => findings.warnings.push(format!("{}; {}", risky.describe(), risky.advise())),
        other => findings.retention = other.as_ref().map(QueueRetention::describe),
    }
    Ok(())
}

/// Refuses an archive among Milvus's objects.
fn compare_places(config: &Config, milvus: &MilvusSection, archive: &Bucket, objects: &Bucket) -> Result<()> {
    let own = match &milvus.bucket.url {
        BucketUrl::File(_) => milvus.bucket.url.clone(),
        url => url.join(&milvus.root_path),
    };
    if config.archive.url.overlaps(&own) && is_same_server(archive, objects) {
        let cause = format!("the archive overlaps {own}, where Milvus deletes files");
        return Err(wrong(cause, "pass another bucket, prefix or folder in --archive"));
    }
    Ok(())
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
