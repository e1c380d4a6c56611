//! `restore`: restores collections of a backup into a running Milvus.
//!
//! ```text
//! read metadata ─▶ plan: target names, existing collections ─▶ check the binlogs against metadata and schema
//!               ─▶ for each: create, partitions, indexes ─▶ import segments ─▶ compare row counts ─▶ load, aliases
//!               ─▶ users, roles and grants
//! ```
//!
//! A journal stored with the backup records the progress, so that the same command resumes an interrupted restore.
//!
//! Nothing is changed before the plan was validated. A restore succeeds only if Milvus's row count equals the rows in
//! the binlogs minus deleted rows.

mod aliases;
mod changes;
mod cleanup;
mod collection;
mod conversion;
mod counts;
mod creation;
mod deletes;
mod doubt;
mod dynamic_id;
mod export;
mod import;
pub(crate) mod import_binlogs;
mod import_source;
mod indexes;
mod integrity;
mod known;
mod left_to_do;
mod load;
mod method;
mod new_times;
pub mod plan;
mod replace;
mod rest;
mod resume;
mod row_selection;
mod rows;
pub mod staged;
mod staging;
mod swap;
mod term_vectors;

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_api::milvus as pb;
use eyrie_milvus_client::rest::Rest;
use eyrie_milvus_client::{Milvus, Version, rbac, schema};
use eyrie_milvus_formats::logical::meta::DatabaseBackup;
use eyrie_milvus_formats::logical::{BackupName, CollectionName, Manifest};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use futures::StreamExt;
use tokio::sync::Semaphore;

pub use self::changes::{Changes, Single, Without};
pub use self::cleanup::clean_up;
pub(crate) use self::deletes::L0Deletes;
pub(crate) use self::import::COMMITS_IMPORTS;
use self::integrity::Folders;
pub(crate) use self::known::check_unconverted;
pub use self::load::LoadSettings;
pub use self::method::{RequestedMethod, SNAPSHOT_SOURCES, STRATEGIES, refuse_l0_compaction};
pub use self::plan::{Action, Item, Options};
pub use self::resume::{Resumption, find_unfinished};
pub(crate) use self::rows::{in_words, sum};
use crate::clients::Clients;
use crate::config::Settings;
use crate::limits::RESTORE_LOGS_READ;
pub use crate::repository::journal::Unfinished;
use crate::repository::journal::{self, Journal};
pub(crate) use crate::repository::journal::{forget_all, unfinished};
pub use crate::repository::saved_restore::TaskId;
use crate::repository::store::{Backup, Store};
use crate::{Error, ErrorKind, Result};

/// Prefix of temporary folders in Milvus's storage.
pub(crate) const TEMPORARY: &str = "restore-temp-";

/// Result of a restore.
#[derive(Debug, Clone, Default)]
pub struct Restored {
    /// Restored collections, with their number of rows.
    pub done: Vec<(CollectionName, u64)>,
    pub failed: Vec<(CollectionName, Error)>,
    /// Whether Milvus has exported the collections, so that it restores their indexes too.
    pub is_export: bool,
}

impl Restored {
    /// Records the rows of a collection, or reports its failure.
    fn add(&mut self, target: CollectionName, result: Result<u64>, reporter: &Reporter) {
        match result {
            Ok(rows) => self.done.push((target, rows)),
            Err(failure) => {
                let state = if failure.kind == ErrorKind::Unfinished { "is not ready" } else { "was NOT restored" };
                reporter.warn(format!("{target} {state}: {failure}"));
                self.failed.push((target, failure));
            }
        }
    }
}

/// State shared by all collections of a run.
pub(crate) struct Run<'r> {
    milvus: &'r Milvus,
    /// Origin of the binlogs.
    origin: Origin<'r>,
    /// The backup folder.
    source: Bucket,
    store: &'r Store,
    /// Milvus's object storage.
    storage: Bucket,
    settings: &'r Settings,
    options: &'r Options,
    /// Private keys, if the backup is encrypted.
    keys: Option<Identities>,
    /// Whether Milvus can read the binlogs in place.
    in_place: bool,
    /// Journals, by target collection.
    journals: BTreeMap<CollectionName, Journal>,
    imports: Semaphore,
    /// Limits the number of binlogs in memory.
    reading: Semaphore,
    /// REST client for imports in 2.4 and newer.
    rest: Rest,
    /// Number of rows of exported collections, as far as it is known.
    exported_rows: BTreeMap<CollectionName, export::ExportedRows>,
    reporter: &'r Reporter,
}

/// Origin of the binlogs.
enum Origin<'r> {
    /// A backup, with its manifest if Eyrie wrote it. The manifest shows which binlogs are in another backup.
    Backup(&'r BackupName, Option<&'r Manifest>),
    /// Folders at paths known to the caller.
    Folders,
}

impl<'r> Run<'r> {
    /// Prepares a run for binlogs in `source`, without changing anything.
    fn new(
        clients: &'r Clients,
        settings: &'r Settings,
        options: &'r Options,
        origin: Origin<'r>,
        source: Bucket,
        reporter: &'r Reporter,
    ) -> Run<'r> {
        let Clients { milvus, storage, store } = clients;
        let (is_sealed, in_place) = match origin {
            Origin::Backup(_, Some(manifest)) if manifest.is_sealed() => (true, false),
            Origin::Backup(..) => (false, settings.backup.is_one_with(&settings.storage)),
            Origin::Folders => (false, true),
        };
        Run {
            milvus,
            origin,
            source,
            store,
            storage: storage.clone(),
            settings,
            options,
            keys: is_sealed.then(|| store.keys.clone()),
            in_place,
            journals: BTreeMap::new(),
            imports: Semaphore::new(settings.concurrency.import_jobs),
            reading: Semaphore::new(RESTORE_LOGS_READ),
            rest: Rest::new(&settings.milvus),
            exported_rows: BTreeMap::new(),
            reporter,
        }
    }
}

/// Plans [`restore`]: reads from Milvus what exists, and changes nothing.
///
/// # Errors
/// The errors of [`restore`] that can be detected in advance.
#[boxed]
pub async fn plan(clients: &Clients, settings: &Settings, name: &BackupName, options: &Options) -> Result<Vec<Item>> {
    let backup = clients.store.read(name).await?;
    let folder = clients.store.folder(name)?;
    export::check(&clients.milvus, settings, &backup.info, options)?;
    let mut items = decided(&clients.milvus, &folder, plan::items(&backup.info, options)?, options).await?.0;
    if !options.meta_only {
        integrity::check_binlogs(&clients.store, name, &backup, &items, &Reporter::none()).await?;
        known::check(&clients.milvus, &items)?;
        known::check_encrypted(&clients.milvus, settings, &items)?;
    }

    let origin = Origin::Backup(name, backup.manifest.as_ref());
    let reporter = Reporter::none();
    Run::new(clients, settings, options, origin, folder, &reporter).identify_dynamic_fields(&mut items).await?;
    Ok(items)
}

/// Restores a backup.
///
/// # Errors
/// Nothing was changed: the backup is missing or corrupt, Milvus is unreachable, or names are taken. Later failures of
/// single collections are in [`Restored::failed`]. If only users, roles or grants fail, the error says so.
#[boxed(?Send)]
pub async fn restore(
    clients: &Clients,
    settings: &Settings,
    name: &BackupName,
    options: &Options,
    reporter: &Reporter,
) -> Result<Restored> {
    let Clients { milvus, store, .. } = clients;
    let backup = store.read(name).await?;
    let source = store.folder(name)?;
    export::check(milvus, settings, &backup.info, options)?;
    let (mut items, journals) = decided(milvus, &source, plan::items(&backup.info, options)?, options).await?;
    let mut folders = Folders::OnlyBinlogs;
    if !options.meta_only {
        reporter.step("checking that all binlogs of the backup exist");
        folders = integrity::check_binlogs(store, name, &backup, &items, reporter).await?;
        known::check(milvus, &items)?.into_iter().for_each(|fault| reporter.warn(fault));
        known::check_encrypted(milvus, settings, &items)?;
        integrity::check_replacements(store, name, &backup, &items, reporter).await?;
    }
    let exported_rows = export::complete(milvus, &source, &items).await?;
    check_rbac(name, &backup, options)?;
    if options.use_auto_index && items.iter().any(|item| item.as_exported.is_some()) {
        reporter.warn("--use_auto_index has no effect: Milvus restores a snapshot with its own indexes");
    }

    let origin = Origin::Backup(name, backup.manifest.as_ref());
    let mut run = Run { journals, exported_rows, ..Run::new(clients, settings, options, origin, source, reporter) };
    items.iter().try_for_each(|item| run.refuse_doubtful_replacement(item))?;
    run.in_place &= folders == Folders::OnlyBinlogs;
    run.identify_dynamic_fields(&mut items).await?;
    resume::begin(milvus, &run.source, &items, options).await?;
    databases(milvus, &backup, &items).await?;
    for item in &items {
        let bytes = u64::try_from(item.collection.size).unwrap_or_default();
        reporter.found(item.segments().count() as u64, if options.meta_only { 0 } else { bytes });
    }
    let run = &run;
    let items = &items;
    let all = futures::stream::iter(0..items.len()).map(|n| async move {
        let item: &Item = &items[n];
        let restored = run.collection(item).await;
        (item.target.clone(), restored.and_then(|(rows, left)| run.check_certain(item, rows).and(left.check(rows))))
    });
    let all: Vec<_> = all.buffered(settings.concurrency.restore_collections).collect().await;
    let mut restored = Restored { is_export: items.iter().any(|one| one.as_exported.is_some()), ..Restored::default() };
    all.into_iter().for_each(|(target, result)| restored.add(target, result, reporter));

    // Users come last, so that a refused grant costs no collection.
    if options.rbac
        && let Some(meta) = &backup.info.rbac_meta
        && let Err(failure) = rbac::restore(milvus, meta, reporter).await
    {
        if restored.failed.is_empty() {
            return Err(failure.context("all collections were restored, but not all users, roles and grants"));
        }
        reporter.warn(format!("not all users, roles and grants were restored: {failure}"));
    }

    // If a collection failed, keep the journals: they let the next run skip completed collections.
    if restored.failed.is_empty() && !options.keep_journal {
        resume::end(&run.source, options).await?;
        for journal in run.journals.values() {
            journal.forget().await?;
        }
    }
    Ok(restored)
}

/// Checks that the backup has users and roles, if they are to be restored.
fn check_rbac(name: &BackupName, backup: &Backup, options: &Options) -> Result<()> {
    if !options.rbac || backup.info.rbac_meta.is_some() {
        return Ok(());
    }
    let what = format!("the backup {name} has no users and roles");
    Err(Error::new(ErrorKind::NotFound, what).advise("restore without --rbac, or take a backup with --rbac"))
}

/// Determines the action for each collection, from what exists and from the journals.
async fn decided(
    milvus: &Milvus,
    folder: &Bucket,
    mut items: Vec<Item>,
    options: &Options,
) -> Result<(Vec<Item>, BTreeMap<CollectionName, Journal>)> {
    let targets: Vec<CollectionName> = items.iter().map(|item| item.target.clone()).collect();
    let existing = milvus.select_existing(&targets).await?;
    let mut taken = Vec::new();
    let mut missing = Vec::new();
    let mut journals = BTreeMap::new();
    let known = journal::known(folder).await?;
    for item in &mut items {
        let there = existing.contains(&item.target);
        let journal = Journal::read(folder, &known, milvus.place(), &item.target).await?;
        if let Some(writer) = journal.worker().await? {
            let what = format!("{} is being restored by {writer}; nothing was changed", item.target);
            return Err(Error::new(ErrorKind::Exists, what));
        }
        if !there && !options.skip_create_collection {
            aliases::check_name_is_free(milvus, &item.target).await?;
        }
        let earlier = if there { find_progress(milvus, item, &journal, options).await? } else { Begun::Nothing };
        let is_replacing = journal.head().is_some_and(|head| head.target != item.target.to_string());
        item.action = match (there, options.skip_create_collection, options.drop_exist_collection) {
            (true, false, true) => Action::DropAndCreate,
            (false, false, true) if is_replacing => Action::DropAndCreate,
            (true, ..) if earlier == Begun::Whole => Action::Keep,
            (true, true, _) => Action::Fill,
            (true, false, false) if earlier == Begun::Part => Action::GoOn,
            (false, false, _) => Action::Create,
            (true, false, false) => {
                let left = journal.head().map(|head| match head.wrong {
                    _ if is_replacing => format!(" (an interrupted restore was replacing it with {})", head.target),
                    Some(why) => format!(" (left by a failed restore: {why})"),
                    None => " (possibly left by an interrupted restore)".to_owned(),
                });
                taken.push(format!("{}{}", item.target, left.unwrap_or_default()));
                Action::Create
            }
            (false, true, _) => {
                missing.push(item.target.to_string());
                Action::Create
            }
        };
        journals.insert(item.target.clone(), journal);
    }
    if !taken.is_empty() {
        return Err(are_taken(&taken));
    }
    if !missing.is_empty() {
        let what = format!(
            "Milvus has no collection {}, and --skip_create_collection is set; nothing was changed",
            missing.join(", ")
        );
        return Err(Error::new(ErrorKind::NotFound, what)
            .advise("create the collections first, or omit --skip_create_collection"));
    }
    resume::keep_progress(milvus, folder, &mut items, &journals, options).await?;
    Ok((items, journals))
}

/// Checks that the target names can be used with these options, before anything is copied.
///
/// # Errors
/// Names are taken, or missing although existing collections are to be filled.
pub(crate) async fn free(milvus: &Milvus, targets: &[CollectionName], options: &Options) -> Result<()> {
    if options.drop_exist_collection || options.skip_create_collection {
        return Ok(());
    }
    let taken: Vec<String> = milvus.select_existing(targets).await?.iter().map(ToString::to_string).collect();
    if taken.is_empty() { Ok(()) } else { Err(are_taken(&taken)) }
}

fn are_taken(taken: &[String]) -> Error {
    Error::new(ErrorKind::Exists, format!("Milvus already has {}; nothing was changed", taken.join(", "))).advise(
        "add a suffix with -s or choose other names with --rename, replace the collections with \
         --drop_exist_collection, or add the rows to the existing collections with --skip_create_collection",
    )
}

/// Progress of an earlier run of this restore on an existing collection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Begun {
    /// None: the collection existed before, was recreated since, or can't be resumed.
    Nothing,
    /// The earlier run created the collection but did not complete it.
    Part,
    /// The earlier run completed it.
    Whole,
}

/// Finds out what an earlier run has done with the existing target of an item.
async fn find_progress(milvus: &Milvus, item: &Item, journal: &Journal, options: &Options) -> Result<Begun> {
    let target = &item.target;
    if item.as_exported.is_some() {
        return export::begun(milvus, target, journal, options).await;
    }

    let Some(head) = journal.head().filter(|head| head.is_resumable_in(target)) else { return Ok(Begun::Nothing) };
    let id = milvus.collection(target).await?.collection_id;
    // Interrupted after creating the collection but before recording its id: an empty collection can be filled in any
    // case.
    let unknown = head.collection_id == 0 && milvus.count_stored(target).await? == 0;
    Ok(match head.rows {
        Some(_) if head.collection_id == id && head.wanted == options.wanted() => Begun::Whole,
        _ if head.collection_id == id || unknown => Begun::Part,
        _ => Begun::Nothing,
    })
}

/// Creates missing databases.
async fn databases(milvus: &Milvus, backup: &Backup, items: &[Item]) -> Result<()> {
    let there = match milvus.list_databases(pb::ListDatabasesRequest {}).await {
        Ok(answer) => answer.db_names,
        Err(failure) if failure.kind == ErrorKind::Unsupported => return Ok(()),
        Err(failure) => return Err(failure),
    };
    let mut wanted: Vec<(&str, &str)> =
        items.iter().map(|item| (item.target.database.as_str(), item.source.database.as_str())).collect();
    wanted.sort_unstable();
    wanted.dedup_by_key(|(target, _)| *target);
    for (target, source) in wanted.into_iter().filter(|(target, _)| !there.iter().any(|name| name == target)) {
        let of = |database: &&DatabaseBackup| database.db_name == source;
        let properties = match backup.info.database_backups.iter().find(of) {
            Some(database) if milvus.version() >= Version(2, 4, 3) => schema::pairs_back(&database.properties),
            _ => Vec::new(),
        };
        let request = pb::CreateDatabaseRequest { db_name: target.to_owned(), properties };
        milvus
            .create_database(request)
            .await
            .map_err(|failure| failure.context(format!("creating the database {target}")))?;
    }
    Ok(())
}
