//! Restore plan: the target name and action of each collection, determined before anything is changed.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_milvus_formats::logical::meta::{
    BackupInfo, CollectionBackup, CollectionSchema, FORMAT_SNAPSHOT, SegmentBackup,
};
use eyrie_milvus_formats::logical::{CollectionName, Filter, Grouping, Renames};

use super::changes::Changes;
use super::resume::Resumption;
use crate::{Error, ErrorKind, Result};

/// Options of a restore.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Collections to restore, by name in the backup.
    pub source_filter: Filter,
    /// Collections to restore, by target name.
    pub filter: Filter,
    /// Renaming rules.
    pub renames: Renames,
    /// Whether to create indexes.
    pub rebuild_index: bool,
    /// Whether to create the indexes of vectors as AUTOINDEX.
    pub use_auto_index: bool,
    /// Whether to restore schemas and settings without rows.
    pub meta_only: bool,
    /// Whether to replace existing collections.
    pub drop_exist_collection: bool,
    /// Whether to drop existing indexes first.
    pub drop_exist_index: bool,
    /// Whether to import into existing collections.
    pub skip_create_collection: bool,
    /// Whether to restore users, roles and grants.
    pub rbac: bool,
    /// Whether to leave all collections unloaded.
    pub no_load: bool,
    /// Whether to keep the journal after success, for callers with further steps.
    pub keep_journal: bool,
    /// Changes to the restored collections.
    pub changes: Changes,
    /// The ID by which the restore can be resumed, if it has one.
    pub resumption: Resumption,
}

impl Options {
    /// The requested steps as recorded in a journal: a restore that needs others is not complete yet.
    pub(super) fn wanted(&self) -> String {
        let all = [("rows", !self.meta_only), ("index", self.rebuild_index), ("load", !self.no_load)];
        all.iter().filter(|(_, is)| *is).map(|(word, _)| *word).collect::<Vec<_>>().join(" ")
    }
}

/// Action for a collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Create,
    /// Restore it beside the existing collection, and drop that one once the new one is verified.
    DropAndCreate,
    /// Import into the existing collection.
    Fill,
    /// Resume an earlier run of this restore.
    GoOn,
    /// Keep it: an earlier run of this restore completed it.
    Keep,
}

/// A collection to restore.
#[derive(Debug, Clone)]
pub struct Item {
    /// Name in the backup.
    pub source: CollectionName,
    pub target: CollectionName,
    pub action: Action,
    /// Metadata, with changes applied.
    pub collection: CollectionBackup,
    /// Directory layout of its binlogs.
    pub grouping: Grouping,
    /// Unchanged metadata of a snapshot export; `None` for copied binlogs.
    pub(crate) as_exported: Option<Box<CollectionBackup>>,
    /// Key for its binlogs, if its database is encrypted.
    pub(crate) key: Option<String>,
    /// Time limits for rows, by virtual channel.
    pub(crate) ends: BTreeMap<String, u64>,
    /// The collection that it will replace, if `target` is a temporary name.
    pub(crate) replaces: Option<CollectionName>,
}

impl Item {
    /// The collection's name when the restore is complete.
    pub(super) fn final_name(&self) -> &CollectionName {
        self.replaces.as_ref().unwrap_or(&self.target)
    }

    /// The collection's schema, which only a snapshot export may lack.
    pub(super) fn schema(&self) -> Result<&CollectionSchema> {
        self.collection.schema.as_ref().ok_or_else(|| {
            Error::new(ErrorKind::Damaged, format!("the backup has no schema for {}", self.source))
                .advise("exclude it with --filter, or take another backup")
        })
    }

    /// The time limit for a segment's rows; `None` for no limit.
    pub(super) fn until(&self, segment: &SegmentBackup) -> Option<u64> {
        self.ends.get(&segment.v_channel).copied()
    }

    /// Segments with rows, each with its partition name.
    pub(super) fn segments(&self) -> impl Iterator<Item = (&str, &SegmentBackup)> {
        let partitions = &self.collection.partition_backups;
        partitions.iter().flat_map(|partition| {
            let rows = partition.segment_backups.iter().filter(|segment| !segment.is_l0);
            rows.map(|segment| (partition.partition_name.as_str(), segment))
        })
    }

    /// L0 segments, of single partitions and of all.
    pub(super) fn l0_segments(&self) -> impl Iterator<Item = &SegmentBackup> {
        let in_partitions = self.collection.partition_backups.iter().flat_map(|partition| &partition.segment_backups);
        in_partitions.filter(|segment| segment.is_l0).chain(&self.collection.l0_segments)
    }
}

/// Selects the collections to restore and their target names, without accessing Milvus.
///
/// # Errors
/// The options contradict each other, two collections would get the same name, a requested name is not in the backup, or
/// nothing is selected.
pub fn items(info: &BackupInfo, options: &Options) -> Result<Vec<Item>> {
    if options.drop_exist_collection && options.skip_create_collection {
        let what = "--drop_exist_collection replaces a collection, but --skip_create_collection adds rows to it";
        return Err(Error::new(ErrorKind::Request, what).advise("pass only one of them"));
    }

    let is_exported = info.format == FORMAT_SNAPSHOT;
    let mut items = Vec::new();
    let mut targets = BTreeSet::new();
    for collection in &info.collection_backups {
        let source = CollectionName::new(collection.database(), &collection.collection_name);
        for target in options.renames.all(&source) {
            if !options.filter.has(&target) || !options.source_filter.has(&source) {
                continue;
            }
            if !targets.insert(target.clone()) {
                let what = format!("two collections of the backup would both be restored as {target}");
                return Err(Error::new(ErrorKind::Request, what).advise("choose different names with --rename"));
            }
            let item = Item {
                source: source.clone(),
                action: Action::Create,
                collection: options.changes.apply(&target, collection),
                grouping: Grouping::of(collection),
                as_exported: is_exported.then(|| Box::new(collection.clone())),
                key: options.changes.key(info, &source),
                ends: options.changes.ends(info, collection)?,
                replaces: None,
                target,
            };
            if !is_exported {
                item.schema()?;
            }
            items.push(item);
        }
    }
    let new = options.filter.named().filter(|name| !targets.contains(name));
    let old = options.source_filter.named().filter(|name| !items.iter().any(|item: &Item| item.source == *name));
    // A database may exist without collections.
    let databases: Vec<&str> = info.database_backups.iter().map(|database| database.db_name.as_str()).collect();
    let renamed = |name: &str| options.renames.apply(&CollectionName::new(name, "any")).database;
    let is_there = |name: &str| databases.iter().any(|known| *known == name || renamed(known) == name);
    let unknown = |name: &&str| !is_there(name) && !items.iter().any(|item| item.target.database == *name);
    let new_databases = options.filter.databases().filter(unknown);
    let unknown = |name: &&str| !databases.contains(name) && !items.iter().any(|item| item.source.database == *name);
    let old_databases = options.source_filter.databases().filter(unknown);
    let databases = new_databases.chain(old_databases).map(|name| format!("database {name}"));
    let missing: Vec<String> = new.chain(old).map(|name| name.to_string()).chain(databases).collect();
    if !missing.is_empty() {
        let what = format!("the backup {} has no {}", info.name, missing.join(", "));
        let next = "pass the new names to --filter, or the names in the backup to -c; `get -n NAME` lists the backup's \
            collections";
        return Err(Error::new(ErrorKind::NotFound, what).advise(next));
    }
    if items.is_empty() && !options.rbac {
        let what = format!("the backup {} has no collection that matches the filters", info.name);
        return Err(Error::new(ErrorKind::NotFound, what).advise("run `get -n NAME` to list the backup's collections"));
    }
    Ok(items)
}
