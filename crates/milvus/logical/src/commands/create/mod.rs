//! `create`: backs up collections of a running Milvus.
//!
//! ```text
//! lock the name ─▶ pause garbage collection ─▶ for each collection: describe, flush, list segments, copy, count
//!               ─▶ metadata files ─▶ manifest ─▶ backup_meta.json, which completes the backup
//! ```
//!
//! A collection that fails is reported and left out; the others are kept. An interrupted backup is resumed by the same
//! command: binlogs are immutable, so objects that exist with the right length are not copied again.

mod base;
mod collection;
mod encryption;
mod export;
mod flush;
mod format;
mod gc_pause;
mod imports;
mod index_extra;
mod listed;
mod metadata;
mod segment_list;
mod segments;
mod selection;

use std::collections::BTreeMap;
use std::sync::{Mutex, Once};

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::Milvus;
use eyrie_milvus_client::rest::Rest;
use eyrie_milvus_formats::logical::manifest::FailedCollection;
use eyrie_milvus_formats::logical::meta::{BackupInfo, Log};
use eyrie_milvus_formats::logical::{BackupName, CollectionName, Filter};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::progress::Reporter;
use futures::StreamExt;
use tokio::sync::{OnceCell, Semaphore};

use self::base::{Base, base, counted_in};
pub(crate) use self::collection::place_segments;
use self::flush::Flushed;
pub(crate) use self::flush::{physical, time_of};
pub(crate) use self::format::EXPORTS;
pub use self::format::Format;
use self::index_extra::{IndexExtra, unless_needed};
use self::metadata::there;
pub(crate) use self::metadata::{complete, put_meta_files, random_id};
use self::segments::Copied;
use self::selection::{wanted, warn_of_hidden_collections};
use crate::clients::Clients;
use crate::config::Settings;
use crate::{Error, Result};

/// Whether and how collections are flushed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Strategy {
    /// Flushes all collections at once (Milvus 2.6.11 and newer), otherwise each one before its binlogs are copied.
    #[default]
    Flush,
    /// Flushes each collection before its binlogs are copied.
    FlushEach,
    /// No flush: backs up only what is in object storage.
    SkipFlush,
    /// Schemas and settings, without rows.
    MetaOnly,
}

/// Options of a backup.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Name; by default derived from the current time.
    pub name: Option<BackupName>,
    /// Collections to back up.
    pub filter: Filter,
    /// Whether and how collections are flushed.
    pub strategy: Strategy,
    /// Storage format of rows.
    pub format: Format,
    /// Whether to include users, roles and grants.
    pub rbac: bool,
    /// Whether to include extra index information.
    pub index_extra: bool,
    /// Whether the backup is for a new standby cluster: then missing metadata from etcd is an error.
    pub for_standby: bool,
    /// Whether to reference binlogs of the newest backup instead of copying them. Only Eyrie can restore such a backup.
    pub incremental: bool,
    /// Recipients of the backup; if empty, it is not encrypted and all tools for the format can read it.
    pub recipients: Recipients,
}

/// The planned backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupPlan {
    pub name: BackupName,
    /// Collections, with Milvus's row counts.
    pub collections: Vec<(CollectionName, Option<u64>)>,
}

/// Result of a backup.
#[derive(Debug, Clone)]
pub struct Created {
    pub name: BackupName,
    /// Metadata of the backup.
    pub info: BackupInfo,
    /// Collections that are not in the backup.
    pub failed: Vec<FailedCollection>,
    /// Number and bytes of objects copied by this run.
    pub copied: (u64, u64),
    /// Objects that an earlier run had copied.
    pub kept: u64,
    /// Objects referenced in another backup.
    pub held: u64,
}

/// State shared by all collections of a run.
struct Run<'r> {
    name: &'r BackupName,
    milvus: &'r Milvus,
    rest: Rest,
    /// Whether Milvus exports the collections.
    is_export: bool,
    /// Result of the FlushAll, which the first collection that needs it triggers.
    flushed: OnceCell<Flushed>,
    /// Limits the warning about unavailable binlog lists to one per run.
    unlisted: Once,
    /// Like `unlisted`, for the list of imports.
    imports_unlisted: Once,
    /// Whether the metadata is completed from Milvus's etcd.
    reads_keys: bool,
    /// Milvus's object storage, relative to its root path.
    source: Bucket,
    /// The backup folder.
    target: Bucket,
    /// Objects left by an earlier run, with their lengths.
    earlier: BTreeMap<String, u64>,
    /// The backup whose binlogs are referenced instead of copied.
    base: Option<Base>,
    settings: &'r Settings,
    options: &'r Options,
    /// Limits concurrent copies over all collections.
    copies: Semaphore,
    /// Cache of binlogs already processed by this run: segments are listed more than once, and binlogs are immutable.
    known: Mutex<Known>,
    reporter: &'r Reporter,
}

/// See [`Run::known`].
#[derive(Default)]
struct Known {
    /// Row counts and time ranges of timestamp binlogs, by segment and log id.
    counted: BTreeMap<(i64, i64), Log>,
    /// Finished copies, by key.
    copied: BTreeMap<String, Copied>,
}

/// Plans [`create`] without changing anything.
///
/// # Errors
/// Milvus is unreachable, or a requested name does not exist.
#[boxed]
pub async fn plan(milvus: &Milvus, options: &Options) -> Result<BackupPlan> {
    let (_, wanted, _) = wanted(milvus, &options.filter).await?;
    let mut collections = Vec::new();
    for name in wanted {
        let rows = milvus.read_row_count(&name).await?;
        collections.push((name, rows));
    }
    Ok(BackupPlan { name: options.name.clone().unwrap_or_else(name_of_now), collections })
}

/// Takes a backup.
///
/// # Errors
/// Nothing can be backed up, or the storage fails. Failures of single collections are in [`Created::failed`]; if all
/// fail, that is an error and nothing is kept.
#[boxed(?Send)]
pub async fn create(clients: &Clients, settings: &Settings, options: &Options, reporter: &Reporter) -> Result<Created> {
    let Clients { milvus, storage, store } = clients;
    let name = options.name.clone().unwrap_or_else(name_of_now);
    let (databases, wanted, external) = wanted(milvus, &options.filter).await?;
    warn_of_hidden_collections(milvus, settings.milvus.user.as_deref(), &options.filter, reporter).await;
    for name in external {
        reporter.info(format!("skipping {name}: it is an external collection, whose rows are not stored in Milvus"));
    }
    let is_export = options.format.is_export(milvus, settings, options).await?;
    create_missing_bucket(store.bucket(), &name, reporter).await?;
    let base = if options.incremental { base(store, &options.recipients, reporter).await? } else { None };
    let counted = counted_in(base.as_ref(), store).await;
    let extra = match options.index_extra {
        true => unless_needed(IndexExtra::open(&settings.etcd).await, options, reporter)?,
        false => None,
    };
    let claim = store.claim(&name).await?;
    let target = store.folder(&name)?;
    let earlier = there(&target).await?;
    let count = earlier.len();
    if count > 0 && !is_export {
        reporter
            .info(format!("an earlier run copied objects of {name} ({count}); intact objects are not copied again"));
    }
    let run = Run {
        name: &name,
        milvus,
        rest: Rest::new(&settings.milvus),
        is_export,
        flushed: OnceCell::new(),
        unlisted: Once::new(),
        imports_unlisted: Once::new(),
        reads_keys: extra.is_some(),
        source: storage.clone(),
        target,
        earlier,
        base,
        settings,
        options,
        copies: Semaphore::new(settings.concurrency.copies),
        known: Mutex::new(Known { counted, copied: BTreeMap::new() }),
        reporter,
    };
    let pause = match options.strategy {
        Strategy::MetaOnly => None,
        // A snapshot protects its files from garbage collection.
        _ if is_export => None,
        _ => Some(gc_pause::pause(settings, reporter).await),
    };
    let (done, failed) = run.collections(&wanted).await;
    if let (true, Some((_, why))) = (done.is_empty(), failed.first()) {
        // Remove useless objects, but keep those of an earlier run: the next one may resume from them.
        drop(claim);
        if run.earlier.is_empty() {
            // If that fails, the backup is listed as incomplete.
            let _ = store.remove(&name, &Reporter::none()).await;
        }
        return Err(why.clone().context("no collection was backed up; the first error"));
    }
    let mut info = run.info(&databases, done.iter().map(|done| done.backup.clone()).collect()).await?;
    if let Some(extra) = &extra {
        let more = unless_needed(extra.added(info.clone()).await, options, reporter)?;
        info = more.unwrap_or(info);
    }
    drop(pause);
    let failed: Vec<FailedCollection> = failed.into_iter().map(failed_collection).collect();
    let mut files = Copied::default();
    done.into_iter().for_each(|done| files.add(done.files));
    run.finish(&info, failed.clone(), files.objects).await?;
    claim.give_back().await?;
    Ok(Created { name, info, failed, copied: files.copied, kept: files.kept, held: files.held })
}

async fn create_missing_bucket(bucket: &Bucket, name: &BackupName, reporter: &Reporter) -> Result<()> {
    if bucket.has_any(&format!("{name}/")).await.is_err_and(|error| error.is_missing_bucket()) {
        reporter.info(format!("creating the bucket of {bucket}"));
        bucket.create_bucket().await?;
    }
    Ok(())
}

fn failed_collection((name, why): (CollectionName, Error)) -> FailedCollection {
    FailedCollection { database: name.database, name: name.name, why: why.line() }
}

/// A name like `backup_2026_11_22_14_30_00_123456789`, as milvus-backup generates it.
pub(crate) fn name_of_now() -> BackupName {
    let now = chrono::Utc::now();
    let text = format!("backup_{}_{}", now.format("%Y_%m_%d_%H_%M_%S"), now.timestamp_subsec_nanos());
    BackupName::parse(&text).expect("letters, digits and underscores")
}

impl Run<'_> {
    /// Backs up all collections concurrently; returns the successful and the failed ones.
    async fn collections(
        &self,
        wanted: &[CollectionName],
    ) -> (Vec<collection::CopiedCollection>, Vec<(CollectionName, Error)>) {
        let all = futures::stream::iter(wanted.to_vec()).map(|name| async move {
            let result = self.collection(&name).await;
            (name, result)
        });
        let all: Vec<_> = all.buffered(self.settings.concurrency.backup_collections).collect().await;
        let mut done = Vec::new();
        let mut failed = Vec::new();
        for (name, result) in all {
            match result {
                Ok(one) => done.push(one),
                Err(failure) => {
                    self.reporter.warn(format!("{name} is NOT in the backup: {failure}"));
                    failed.push((name, failure));
                }
            }
        }
        (done, failed)
    }
}
