//! Checks the target cluster: it must be configured as a secondary of the source, and unused.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use eyrie_api::milvus as pb;
use eyrie_milvus_client::milvus::poll_backoff;
use eyrie_milvus_client::{Milvus, Version};
use eyrie_milvus_formats::logical::meta::BackupInfo;
use tokio::time::Instant;

use super::Options;
use crate::{Error, ErrorKind, Result};

/// Advice for a target that has been used.
pub(super) const NEW_TARGET: &str =
    "deploy a new Milvus, configure it as a secondary, keep replication stopped, and restore into it";

/// The releases that reject inserts of another schema version, but give each new collection the version 0.
const RESET_SCHEMA_VERSIONS: Range<Version> = Version(3, 0, 0)..Version(3, 0, 6);

/// Checks the target; returns the source's physical channels, each with the corresponding channel of the target.
///
/// # Errors
/// The target is not a secondary of the source, already contains data, or could not follow the source.
pub(super) async fn check(milvus: &Milvus, info: &BackupInfo, options: &Options) -> Result<BTreeMap<String, String>> {
    check_schema_versions(milvus, info)?;
    let channels = configured(milvus, options).await?;
    if let Some(unknown) = info.physical_channel_names.iter().find(|name| !channels.contains_key(*name)) {
        let what = format!(
            "the backup {} is from a Milvus with the channel {unknown}, which {} does not have; nothing was changed",
            info.name, options.source
        );
        return Err(Error::new(ErrorKind::Request, what).advise("check --source_cluster_id and the name of the backup"));
    }
    for channel in channels.values() {
        unused(milvus, channel, options).await?;
    }
    free(milvus, info).await?;
    Ok(channels)
}

fn check_schema_versions(milvus: &Milvus, info: &BackupInfo) -> Result<()> {
    let mut collections = info.collection_backups.iter();
    let changed = collections.find(|one| one.schema.as_ref().is_some_and(|schema| schema.version > 0));
    let Some(collection) = changed.filter(|_| RESET_SCHEMA_VERSIONS.contains(&milvus.version())) else { return Ok(()) };

    let what = format!(
        "the schema of {}.{} was altered after its creation, so a standby with Milvus {} would reject its replicated \
         inserts; nothing was changed",
        collection.database(),
        collection.collection_name,
        milvus.version_text()
    );
    let next = format!("upgrade the standby to Milvus {} or later", RESET_SCHEMA_VERSIONS.end);
    Err(Error::new(ErrorKind::Unsupported, what).advise(next))
}

/// Waits for the replicate configuration.
async fn configured(milvus: &Milvus, options: &Options) -> Result<BTreeMap<String, String>> {
    let began = Instant::now();
    let mut backoff = poll_backoff();
    loop {
        let request = pb::GetReplicateConfigurationRequest {};
        let clusters = milvus.get_replicate_configuration(request).await?.configuration.unwrap_or_default().clusters;
        let of = |id: &str| clusters.iter().find(|cluster| cluster.cluster_id == id && !cluster.pchannels.is_empty());
        let missing = match (of(&options.source), of(&options.target)) {
            (Some(source), Some(target)) if source.pchannels.len() == target.pchannels.len() => {
                return Ok(source.pchannels.iter().cloned().zip(target.pchannels.iter().cloned()).collect());
            }
            (Some(_), Some(_)) => "the same number of channels for both clusters".to_owned(),
            (_, None) => format!("the cluster {}", options.target),
            (None, _) => format!("the cluster {}", options.source),
        };
        if began.elapsed() >= options.max_wait {
            let what = format!(
                "Milvus at {} has no replicate configuration with {missing}; nothing was changed",
                milvus.place()
            );
            let next = "set the configuration on both clusters (UpdateReplicateConfiguration), with this source as \
                        the replication source, and check both cluster ids";
            return Err(Error::new(ErrorKind::NotFound, what).advise(next));
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

/// Checks that nothing was replicated to a channel: Milvus ignores messages that are not newer than the channel's
/// checkpoint.
async fn unused(milvus: &Milvus, channel: &str, options: &Options) -> Result<()> {
    let began = Instant::now();
    let mut backoff = poll_backoff();
    let checkpoint = loop {
        match milvus.read_checkpoint(&options.source, channel).await? {
            Some(checkpoint) => break checkpoint,
            None if began.elapsed() < options.max_wait => tokio::time::sleep(backoff.next_pause()).await,
            None => {
                let what = format!("channel {channel} of the target has no replicate checkpoint; nothing was changed");
                return Err(
                    Error::new(ErrorKind::NotFound, what).advise("check that the target is configured as a secondary")
                );
            }
        }
    };
    if checkpoint.cluster_id != options.source {
        let what = format!(
            "channel {channel} of the target is replicated from the cluster {}, not from {}; nothing was changed",
            checkpoint.cluster_id, options.source
        );
        return Err(
            Error::new(ErrorKind::Request, what).advise("check --source_cluster_id and the replicate configuration")
        );
    }
    if checkpoint.time_tick != 0 {
        let what = format!(
            "the target is not new: its channel {channel} has messages up to time tick {}; nothing was changed",
            checkpoint.time_tick
        );
        return Err(used_target(ErrorKind::Exists, what));
    }
    Ok(())
}

/// Checks that the backup's names and ids are free.
async fn free(milvus: &Milvus, info: &BackupInfo) -> Result<()> {
    let databases = milvus.list_databases(pb::ListDatabasesRequest {}).await?.db_names;
    let mut taken = Vec::new();
    for database in &databases {
        let shown = milvus.list_collections(database).await?;
        for (name, id) in shown.collection_names.iter().zip(&shown.collection_ids) {
            let is_same = info.collection_backups.iter().any(|collection| {
                collection.collection_id == *id
                    || (collection.database() == database && collection.collection_name == *name)
            });
            if is_same {
                taken.push(format!("{database}.{name}"));
            }
        }
    }
    if !taken.is_empty() {
        let what =
            format!("the target already has collections of the backup: {}; nothing was changed", taken.join(", "));
        return Err(used_target(ErrorKind::Exists, what));
    }
    for database in info.database_backups.iter().filter(|database| databases.contains(&database.db_name)) {
        let request = pb::DescribeDatabaseRequest { db_name: database.db_name.clone() };
        let found = milvus.describe_database(request).await?.db_id;
        if found != database.db_id {
            let what = format!(
                "the target has a database {} with the id {found} instead of {}; nothing was changed",
                database.db_name, database.db_id
            );
            return Err(used_target(ErrorKind::Exists, what));
        }
    }
    Ok(())
}

/// Polls `look` until it returns a value, which shows that Milvus has applied a message.
///
/// # Errors
/// `limit` has elapsed, or Milvus is unreachable.
pub(super) async fn applied<T>(limit: Duration, what: &str, look: impl AsyncFn() -> Result<Option<T>>) -> Result<T> {
    let began = Instant::now();
    let mut backoff = poll_backoff();
    loop {
        if let Some(found) = look().await? {
            return Ok(found);
        }
        if began.elapsed() >= limit {
            let what = format!("Milvus confirmed all messages, but {what} did not appear within {} s", limit.as_secs());
            return Err(used_target(ErrorKind::Refused, what));
        }
        tokio::time::sleep(backoff.next_pause()).await;
    }
}

/// An error that only a new target resolves.
pub(super) fn used_target(kind: ErrorKind, what: impl Into<String>) -> Error {
    let mut error = Error::new(kind, what).advise(NEW_TARGET);
    error.details.advises_new_target = true;
    error
}
