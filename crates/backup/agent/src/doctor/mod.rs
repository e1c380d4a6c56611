//! Diagnoses a cluster, its host, Milvus's bucket and the backup, and proposes commands.
//!
//! `collect` queries the members, `model` has the observations, and `rules` derives the findings. Works with Eyrie and etcd,
//! only reads, and needs only the client port. `bucket`, `queue` and `backup` add their own findings.

mod alarms;
mod backup;
mod bucket;
mod collect;
mod milvus;
mod model;
mod queue;
mod rules;
mod unflushed;

use std::cmp::Reverse;
use std::path::PathBuf;

use async_recursion::async_recursion as boxed;
use eyrie_archive::ErrorKind;
use eyrie_archive::config::{Config, MilvusSection, SourceConfig};
use eyrie_text::ArchiveFlags;

pub use self::alarms::source_check;
pub use self::bucket::BucketCheck;
use self::bucket::Metadata;
use self::collect::Members;
pub use self::model::{MemberStatus, Observations, ObservedMember};
pub use self::rules::{Finding, Severity, findings, quota_bytes};

/// Milvus's default `etcd.rootPath`.
const ROOT_DEFAULT: &str = "by-dev";

/// What is diagnosed.
pub struct Subject {
    /// The configuration of the backup, with the user's flags applied.
    pub config: Option<Config>,
    pub source: SourceConfig,
    /// Whether all members of the cluster's list are queried, instead of the endpoints of `source`.
    pub all_members: bool,
    /// A snapshot file of etcd that takes the place of the cluster.
    pub snapshot: Option<PathBuf>,
    /// Milvus's `etcd.rootPath`, if the user has named it.
    pub root: Option<String>,
    /// Milvus's bucket, if it is known.
    pub milvus: Option<MilvusSection>,
    /// The flags with which a proposed `heal` finds the store and the bucket.
    pub heal_flags: ArchiveFlags,
}

/// What was observed, and what follows from it.
pub struct Diagnosis {
    pub seen: Observations,
    pub bucket: Option<BucketCheck>,
    /// All findings, the worst first.
    pub findings: Vec<Finding>,
}

/// Checks everything that the subject names. A member or a bucket that does not respond is a finding.
///
/// # Errors
/// A certificate or the snapshot file cannot be read.
#[boxed(?Send)]
pub async fn diagnose(subject: &Subject) -> Result<Diagnosis, String> {
    let is_running = subject.snapshot.is_none();
    let seen = if is_running { observe_cluster(subject).await? } else { Observations::default() };
    let bucket = check_bucket(subject).await?;

    let mut found = if is_running { findings(&seen) } else { Vec::new() };
    found.extend(bucket.iter().flat_map(BucketCheck::findings));
    if is_running && let Some(config) = &subject.config {
        if let Some(of_queue) = queue::examine(config).await {
            found.retain(|finding| finding.kind != unflushed::KIND);
            found.push(of_queue);
        }
        found.extend(backup::examine(config).await);
    }
    found.sort_by_key(|finding| Reverse(finding.severity));
    Ok(Diagnosis { seen, bucket, findings: found })
}

/// Observes the source of a backup. Milvus's keys and this machine are inspected only if `is_thorough`.
///
/// # Errors
/// The configuration of the source is invalid.
#[boxed]
pub async fn observe_source(config: &Config, is_thorough: bool) -> eyrie_archive::Result<Observations> {
    let client = config.source()?.client()?;
    let root = config.milvus_root().unwrap_or(ROOT_DEFAULT);
    let mut seen = collect::observe(client, Members::ListedIfMore, is_thorough.then_some(root)).await;
    seen.client = collect::source_flags(&config.source);
    Ok(seen)
}

async fn observe_cluster(subject: &Subject) -> Result<Observations, String> {
    let client = subject.source.client().map_err(|error| error.cause)?;
    let members = if subject.all_members { Members::Listed } else { Members::Given };
    let root = subject.root.as_deref().or(subject.milvus.as_ref().and_then(|milvus| milvus.root.as_deref()));
    let flags = collect::typed_flags(subject.config.as_ref(), &client);
    let seen = collect::observe(client, members, Some(root.unwrap_or(ROOT_DEFAULT))).await;
    Ok(Observations { client: flags, ..seen })
}

async fn check_bucket(subject: &Subject) -> Result<Option<BucketCheck>, String> {
    let Some(section) = &subject.milvus else { return Ok(None) };
    let metadata = match (&subject.snapshot, &subject.config) {
        (Some(file), _) => Metadata::Snapshot(file),
        (None, Some(config)) => Metadata::Configured(config),
        (None, None) => Metadata::Cluster(&subject.source),
    };
    let bucket = BucketCheck::run(section, metadata, subject.heal_flags.clone()).await;
    match &bucket.result {
        Err(error) if subject.snapshot.is_some() && error.kind == ErrorKind::LocalFile => Err(error.to_string()),
        _ => Ok(Some(bucket)),
    }
}
