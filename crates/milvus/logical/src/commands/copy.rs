//! `move`: copies collections from one Milvus to another.
//!
//! ```text
//! source: create ─▶ backup in the target's storage ─▶ target: restore ─▶ compare row counts ─▶ delete the backup
//! ```
//!
//! The source is only read and flushed. The name of the intermediate backup is derived from source, target and options,
//! so the same command resumes after an interruption.

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::Milvus;
use eyrie_milvus_formats::logical::{BackupName, CollectionName, Filter, Renames};
use eyrie_object_storage::progress::Reporter;

use super::create::{self, Created, EXPORTS, Format};
use super::restore::{self, Restored};
use crate::clients::Clients;
use crate::config::Settings;
use crate::repository::checksums::short_hash;
use crate::repository::store::State;
use crate::{Error, ErrorKind, Result};

/// Options of a move.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Name of the intermediate backup; by default derived from source, target and options.
    pub name: Option<BackupName>,
    /// Options of the backup on the source.
    pub create: create::Options,
    /// Options of the restore into the target.
    pub restore: restore::Options,
    /// Whether to keep the intermediate backup after success.
    pub keep: bool,
}

/// The planned move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovePlan {
    /// Name of the intermediate backup.
    pub name: BackupName,
    /// State of the intermediate backup, if an earlier run of the same move created it.
    pub state: Option<State>,
    /// Source name, target name and Milvus's row count of each collection.
    pub collections: Vec<(CollectionName, CollectionName, Option<u64>)>,
}

/// Result of a move.
#[derive(Debug, Clone)]
pub struct Moved {
    /// Name of the intermediate backup.
    pub name: BackupName,
    /// The backup; `None` if an earlier run took it.
    pub created: Option<Created>,
    /// Result of the restore.
    pub restored: Restored,
    /// Row counts of each collection on both sides.
    pub compared: Vec<Compared>,
    /// Collections missing from the backup.
    pub missing: Vec<String>,
    /// Whether the intermediate backup still exists.
    pub kept: bool,
}

/// Row counts of a collection; available only where it is loaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compared {
    pub source: CollectionName,
    pub target: CollectionName,
    /// Rows in the source before and after the move.
    pub source_rows: Option<(u64, u64)>,
    pub target_rows: Option<u64>,
}

impl Compared {
    /// Whether the row counts differ although the source did not change during the move.
    pub fn differs(&self) -> bool {
        matches!((self.source_rows, self.target_rows), (Some((before, after)), Some(found)) if before == after && found != after)
    }
}

impl Moved {
    /// Whether everything requested is in the target.
    pub fn is_whole(&self) -> bool {
        self.restored.failed.is_empty() && self.missing.is_empty() && !self.compared.iter().any(Compared::differs)
    }
}

/// Settings of the intermediate backup: taken from the source, stored in the target's backup storage.
fn between(from: &Settings, to: &Settings) -> Settings {
    Settings { backup: to.backup.clone(), ..from.clone() }
}

/// Plans [`run`] without changing anything.
///
/// # Errors
/// The errors of [`run`] that can be detected in advance.
#[boxed]
pub async fn plan(from: &Settings, to: &Settings, options: &Options) -> Result<MovePlan> {
    let source = Clients::open(&between(from, to)).await?;
    let target = Clients::open(to).await?;
    let name = options.name.clone().unwrap_or_else(|| name_of(&source.milvus, &target.milvus, options));
    let planned = create::plan(&source.milvus, &options.create).await?;
    let targets = |name: &CollectionName| options.restore.renames.apply(name);
    let listed = target.store.list().await?.into_iter().find(|one| one.name == name);
    let state = listed.map(|one| one.state);
    if !state.as_ref().is_some_and(State::is_finished) {
        let names: Vec<CollectionName> = planned.collections.iter().map(|(name, _)| targets(name)).collect();
        restore::free(&target.milvus, &names, &options.restore).await?;
    }
    let collections =
        planned.collections.into_iter().map(|(name, rows)| (name.clone(), targets(&name), rows)).collect();
    Ok(MovePlan { name, state, collections })
}

/// Moves collections; resumes an interrupted move with the same options.
///
/// # Errors
/// The target was not changed: one side is unreachable, names are taken, or no collection could be backed up. Later
/// failures are in [`Moved`].
#[boxed(?Send)]
pub async fn run(from: &Settings, to: &Settings, options: &Options, reporter: &Reporter) -> Result<Moved> {
    let across = between(from, to);
    let source = Clients::open(&across).await?;
    let target = Clients::open(to).await?;
    let name = options.name.clone().unwrap_or_else(|| name_of(&source.milvus, &target.milvus, options));
    if let Some(moved) = deleted_the_rest(&target, &name, reporter).await? {
        return Ok(moved);
    }
    // Detect taken names before copying any data.
    let MovePlan { name, state, collections } = plan(from, to, options).await?;
    let mut before = Vec::new();
    for (collection, ..) in &collections {
        before.push(source.milvus.count_loaded(collection, &[]).await?);
    }
    let finished = state.as_ref().is_some_and(State::is_finished);
    let created = if finished {
        reporter.info(format!("resuming the move with the backup {name} from an earlier run"));
        None
    } else {
        reporter.step(format!("backup {name}: from {} to {}", source.milvus.place(), target.store.bucket()));
        // A snapshot export can only be restored into a new collection.
        let format = match options.create.format {
            Format::Auto if target.milvus.version() < EXPORTS => Format::Binlog,
            format => format,
        };
        let wanted = create::Options { name: Some(name.clone()), format, ..options.create.clone() };
        Some(create::create(&source, &across, &wanted, reporter).await?)
    };
    reporter.step(format!("restore {name}: to {}", target.milvus.place()));
    // Filters use source names and were already applied by the backup.
    let filter = Filter::default();
    let wanted = restore::Options { source_filter: filter, keep_journal: true, ..options.restore.clone() };
    let restored = restore::restore(&target, to, &name, &wanted, reporter).await?;
    let mut compared = Vec::new();
    for ((collection, new, _), before) in collections.into_iter().zip(before) {
        if !restored.done.iter().any(|(done, _)| *done == new) {
            continue;
        }
        let after = source.milvus.count_loaded(&collection, &[]).await?;
        let target_rows = target.milvus.count_loaded(&new, &[]).await?;
        compared.push(Compared { source: collection, target: new, source_rows: before.zip(after), target_rows });
    }
    let manifest = target.store.manifest(&name).await?;
    let missing = manifest.into_iter().flat_map(|manifest| manifest.failed);
    let missing = missing.map(|one| format!("{}.{}: {}", one.database, one.name, one.why)).collect();
    let mut moved = Moved { name, created, restored, compared, missing, kept: true };
    if moved.is_whole() && !options.keep {
        reporter.step(format!("deleting the backup {}", moved.name));
        target.store.remove(&moved.name, reporter).await?;
        moved.kept = false;
    } else if moved.is_whole() {
        restore::forget_all(&target.store.folder(&moved.name)?).await?;
    }
    Ok(moved)
}

/// Handles an earlier run that was interrupted while it deleted the backup of a completed move: deletes the rest.
async fn deleted_the_rest(target: &Clients, name: &BackupName, reporter: &Reporter) -> Result<Option<Moved>> {
    if target.store.exists(name).await? {
        return Ok(None);
    }
    let journals = restore::unfinished(&target.store.folder(name)?).await?;
    let done: Option<Vec<(CollectionName, u64)>> = journals
        .iter()
        .map(|one| {
            one.target.split_once('.').zip(one.rows).map(|((db, name), rows)| (CollectionName::new(db, name), rows))
        })
        .collect();
    let Some(done) = done.filter(|done| !done.is_empty()) else { return Ok(None) };
    reporter.info(format!(
        "an earlier run moved everything, but was interrupted while it deleted the backup {name}; deleting the rest"
    ));
    target.store.remove(name, reporter).await?;
    let restored = Restored { done, ..Restored::default() };
    let compared = Vec::new();
    let missing = Vec::new();
    Ok(Some(Moved { name: name.clone(), created: None, restored, compared, missing, kept: false }))
}

/// `move_` and 16 characters derived from source, target and options.
fn name_of(source: &Milvus, target: &Milvus, options: &Options) -> BackupName {
    let all =
        format!("{} {} {:?} {:?}", source.place(), target.place(), options.create.filter, options.restore.renames);
    let text = format!("move_{}", short_hash(all));
    BackupName::parse(&text).expect("letters, digits and an underscore")
}

/// Rejects a move within one Milvus that does not rename the collections.
///
/// # Errors
/// Source and target are the same Milvus, and names would collide.
pub fn check(from: &Settings, to: &Settings, options: &Options) -> Result<()> {
    let same = (&from.milvus.address, from.milvus.port) == (&to.milvus.address, to.milvus.port);
    if same && options.restore.renames == Renames::default() {
        let what = format!("source and target are the same Milvus, {}:{}", to.milvus.address, to.milvus.port);
        return Err(Error::new(ErrorKind::Request, what)
            .advise("pass the target's configuration with --to-config, or a name suffix with -s"));
    }
    Ok(())
}
