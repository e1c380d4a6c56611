//! `restore secondary`: fills a new standby cluster from a backup, so that replication can resume from there.
//!
//! ```text
//! check backup and target ─▶ replicate stream: databases ─▶ collections with the same ids, indexes, aliases ─▶ imports
//!                         ─▶ load ─▶ users and roles ─▶ the source's FlushAll messages ─▶ all confirmed, rows counted
//! ```
//!
//! A secondary accepts changes only from its source, so all messages are written as the source would have written them.
//! The final FlushAll messages have the source's timestamps and message ids, and regular replication resumes after
//! them.

mod backup;
mod ddl;
mod import;
mod message;
mod stream;
mod target;

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_api::milvus as pb;
use eyrie_milvus_client::{Milvus, rbac};
use eyrie_milvus_formats::logical::meta::{BackupInfo, DatabaseBackup};
use eyrie_milvus_formats::logical::{BackupName, CollectionName, is_load_wanted};
use eyrie_object_storage::progress::Reporter;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt};
use tokio::sync::Semaphore;

use self::backup::Flushed;
use self::ddl::Source;
use self::stream::ReplicateStream;
use self::target::{NEW_TARGET, applied, used_target};
use super::restore::{Item, Run as RestoreRun, check_unconverted, plan as restore_plan};
use crate::clients::Clients;
use crate::config::Settings;
use crate::limits::{IMPORTS_WAITING, SECONDARY_TIMEOUT};
use crate::{Error, ErrorKind, Result};

/// Options of the restore.
#[derive(Debug, Clone)]
pub struct Options {
    /// Id of the cluster that the backup was taken from.
    pub source: String,
    /// Id of the cluster to fill.
    pub target: String,
    /// How long to wait for the target's replicate configuration.
    pub max_wait: Duration,
}

impl Options {
    /// Creates options with the default timeout.
    ///
    /// # Errors
    /// An id is empty, or both are equal.
    pub fn new(source: &str, target: &str) -> Result<Options> {
        if source.is_empty() || target.is_empty() || source == target {
            let what = "the source and the target need different cluster ids";
            return Err(
                Error::new(ErrorKind::Request, what).advise("use the cluster ids from the replicate configuration")
            );
        }
        Ok(Options { source: source.to_owned(), target: target.to_owned(), max_wait: SECONDARY_TIMEOUT })
    }

    /// How long Milvus may take to apply confirmed messages.
    fn applied(&self) -> Duration {
        self.max_wait * 4
    }
}

/// The planned restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StandbyPlan {
    /// Databases to create.
    pub databases: Vec<String>,
    /// Collections to create and fill.
    pub collections: Vec<Planned>,
    /// Number of users in the backup; `None` if it was taken without them.
    pub users: Option<usize>,
    /// Warnings for the user.
    pub warnings: Vec<String>,
}

/// A planned collection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    pub name: CollectionName,
    /// Id, the same in source and target.
    pub id: i64,
    /// Number of rows, including deleted ones.
    pub rows: i64,
    /// Size of the binlogs in bytes.
    pub bytes: i64,
    /// Number of segments.
    pub segments: usize,
    /// Number of indexes.
    pub indexes: usize,
    /// Whether the collection is loaded afterwards.
    pub load: bool,
}

/// Result of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filled {
    /// All collections, with Milvus's row counts.
    pub collections: Vec<(CollectionName, u64)>,
}

/// Plans [`restore`]: checks backup and target without changing anything.
///
/// # Errors
/// The errors of [`restore`] that can be detected in advance.
#[boxed]
pub async fn plan(clients: &Clients, settings: &Settings, name: &BackupName, options: &Options) -> Result<StandbyPlan> {
    let backup = clients.store.read(name).await?;
    let flushed = backup::check(&backup)?;
    target::check(&clients.milvus, &backup.info, options).await?;
    let databases = missing_databases(&clients.milvus, &backup.info).await?;
    Ok(StandbyPlan {
        databases: databases.into_iter().map(|database| database.db_name.clone()).collect(),
        collections: items(&clients.milvus, settings, &backup.info, &flushed)?.iter().map(planned).collect(),
        users: backup.info.rbac_meta.as_ref().map(|rbac| rbac.users.len()),
        warnings: warnings(&backup.info),
    })
}

/// Fills a new secondary. `stop` cancels the restore.
///
/// # Errors
/// Backup or target are unsuitable and nothing was changed, or the restore failed later and the target is unusable.
#[boxed(?Send)]
pub async fn restore(
    clients: &Clients,
    settings: &Settings,
    name: &BackupName,
    options: &Options,
    reporter: &Reporter,
    stop: BoxFuture<'static, ()>,
) -> Result<Filled> {
    let backup = clients.store.read(name).await?;
    let flushed = backup::check(&backup)?;
    reporter.step("checking the target");
    let channels = target::check(&clients.milvus, &backup.info, options).await?;
    warnings(&backup.info).into_iter().for_each(|warning| reporter.warn(warning));
    let items = items(&clients.milvus, settings, &backup.info, &flushed)?;
    reporter.step("checking that all binlogs of the backup exist");
    let segments = RestoreRun::for_staging(clients, settings, name, &backup, &items, reporter).await?;
    for item in &items {
        let with_rows = || item.collection.segments().filter(|segment| !segment.is_l0);
        reporter.found(with_rows().count() as u64, with_rows().map(|segment| segment.size.unsigned_abs()).sum());
    }
    let run = Run {
        milvus: &clients.milvus,
        stream: ReplicateStream::open(&clients.milvus, &options.source, &channels, flushed.wal, reporter),
        segments,
        info: &backup.info,
        flushed: &flushed,
        options,
        imports: Semaphore::new(settings.concurrency.import_jobs),
        collections_at_once: settings.concurrency.restore_collections,
        reporter,
    };
    let filled = tokio::select! {
        filled = run.fill(&items) => filled,
        () = stop => Err(used_target(ErrorKind::Refused, "the restore was stopped before it was complete")),
    };
    // Nothing more is sent from here on.
    let Run { stream, segments, .. } = run;
    let begun = stream.has_begun();
    drop(stream);
    let cleaned = segments.clean(&items).await;
    let filled = filled.map_err(|error| match !begun || error.details.advises_new_target {
        true => error,
        false => error.advise_further(format!("; then {NEW_TARGET}")),
    })?;
    if let Err(failure) = cleaned {
        reporter.warn(format!("cannot delete the temporary copies in Milvus's storage: {}", failure.line()));
    }
    Ok(filled)
}

/// The refusal of milvus-backup's option to resume such a restore.
pub fn refuse_resumption() -> Error {
    Error::new(ErrorKind::Unsupported, "Eyrie cannot resume the restore of a standby cluster; nothing was changed")
        .advise("omit --enable_resume (`enableResume`). If the restore then fails, deploy the standby again")
}

/// State shared by all collections of a run.
struct Run<'r> {
    milvus: &'r Milvus,
    stream: ReplicateStream,
    /// Binlogs that Milvus can read.
    segments: RestoreRun<'r>,
    info: &'r BackupInfo,
    flushed: &'r Flushed,
    options: &'r Options,
    imports: Semaphore,
    collections_at_once: usize,
    reporter: &'r Reporter,
}

impl Run<'_> {
    async fn fill(&self, items: &[Item]) -> Result<Filled> {
        self.databases().await?;
        let all = futures::stream::iter(items)
            .map(|item| async move { self.collection(item).await.map_err(|failure| failure.context(&item.target)) });
        let rows: Vec<u64> = all.buffered(self.collections_at_once).try_collect().await?;
        self.users().await?;
        self.reporter.step("waiting until Milvus has confirmed all messages");
        self.stream.forward(self.flushed.messages.clone())?;
        self.stream.confirmed().await?;
        let mut filled = Filled::default();
        for (item, imported) in items.iter().zip(rows) {
            filled.collections.push((item.target.clone(), self.counted(item, imported).await?));
        }
        Ok(filled)
    }

    /// Creates the databases and waits until they exist, since collections need them.
    async fn databases(&self) -> Result<()> {
        let missing = missing_databases(self.milvus, self.info).await?;
        for database in &missing {
            self.reporter.step(format!("creating the database {}", database.db_name));
            self.stream.send(|_| Ok(ddl::create_database(&self.info.control_channel_name, database)))?;
        }
        if missing.is_empty() {
            return Ok(());
        }
        self.stream.confirmed().await?;
        applied(self.options.applied(), "new databases", async || {
            Ok(missing_databases(self.milvus, self.info).await?.is_empty().then_some(()))
        })
        .await
    }

    /// Creates and fills one collection; returns the number of imported rows.
    async fn collection(&self, item: &Item) -> Result<u64> {
        let collection = &item.collection;
        let source = Source {
            control: &self.info.control_channel_name,
            database_id: backup::database_id(self.info, collection),
            collection,
        };
        self.reporter.step(format!("{}: creating the collection", item.target));
        let sent = self.stream.send(|tick| source.create(tick))?;
        self.stream.arrived(&sent).await?;
        applied(self.options.applied(), "the new collection", async || self.is_there(item).await).await?;
        for index in &collection.index_infos {
            self.stream.send(|_| Ok(source.create_index(index)))?;
        }
        for alias in &collection.aliases {
            self.stream.send(|_| Ok(source.create_alias(alias)))?;
        }
        self.reporter.step(format!("{}: importing", item.target));
        let l0 = self.segments.read_l0_deletes(item).await?;
        let batches = import::batches(collection, self.flushed)?;
        let imports = futures::stream::iter(0..batches.len()).map(|n| self.import(&source, item, &batches[n], &l0));
        let rows: Vec<u64> = imports.buffer_unordered(IMPORTS_WAITING).try_collect().await?;

        if is_load_wanted(&collection.load_state) {
            self.stream.send(|_| Ok(source.load()))?;
        }
        Ok(rows.into_iter().sum())
    }

    /// Whether the collection exists with the expected id.
    async fn is_there(&self, item: &Item) -> Result<Option<()>> {
        match self.milvus.collection(&item.target).await {
            Ok(found) if found.collection_id == item.collection.collection_id => Ok(Some(())),
            Ok(found) => {
                let id = found.collection_id;
                let wanted = item.collection.collection_id;
                Err(used_target(ErrorKind::Refused, format!("the collection has the id {id} instead of {wanted}")))
            }
            Err(failure) if failure.kind == ErrorKind::NotFound => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Adds missing users, roles and grants.
    async fn users(&self) -> Result<()> {
        let Some(wanted) = &self.info.rbac_meta else { return Ok(()) };
        self.reporter.step("restoring users and roles");
        let missing = rbac::missing(wanted, &rbac::read_at_once(self.milvus).await?);
        self.stream.send(|_| Ok(ddl::restore_rbac(&self.info.control_channel_name, &missing)))?;
        Ok(())
    }

    /// Waits until Milvus's row count matches the imported rows.
    async fn counted(&self, item: &Item, imported: u64) -> Result<u64> {
        let what = format!("{imported} rows of {}", item.target);
        applied(self.options.applied(), &what, async || {
            self.is_there(item).await?;
            self.segments.counted(item, imported).await
        })
        .await
    }
}

/// All collections of a backup under their own names, limited to rows before the flush.
fn items(milvus: &Milvus, settings: &Settings, info: &BackupInfo, flushed: &Flushed) -> Result<Vec<Item>> {
    // Including users makes a backup without collections valid.
    let options = restore_plan::Options { rbac: true, ..restore_plan::Options::default() };
    let mut items = restore_plan::items(info, &options)?;
    items.iter_mut().for_each(|item| item.ends = flushed.ends(&item.collection));
    check_unconverted(milvus, settings, items.iter(), "a secondary needs the segments without conversion")?;
    Ok(items)
}

async fn missing_databases<'b>(milvus: &Milvus, info: &'b BackupInfo) -> Result<Vec<&'b DatabaseBackup>> {
    let there = milvus.list_databases(pb::ListDatabasesRequest {}).await?.db_names;
    Ok(info.database_backups.iter().filter(|database| !there.contains(&database.db_name)).collect())
}

fn planned(item: &Item) -> Planned {
    Planned {
        name: item.target.clone(),
        id: item.collection.collection_id,
        rows: item.collection.rows(),
        bytes: item.collection.size,
        segments: item.collection.segments().count(),
        indexes: item.collection.index_infos.len(),
        load: is_load_wanted(&item.collection.load_state),
    }
}

fn warnings(info: &BackupInfo) -> Vec<String> {
    let none = "the backup has no users and roles, so none are restored (create --rbac includes them)";
    info.rbac_meta.is_none().then(|| none.to_owned()).into_iter().collect()
}
