//! Restores one collection beside those in use, from binlogs that the caller stages in Milvus's storage.
//!
//! ```text
//! stage ─▶ import into NAME_restoring_… ─▶ count, load, search ─▶ NAME becomes NAME_replaced_… ─▶ rename ─▶ aliases
//!
//! <Milvus's root>/restore-temp-archive/<target>/working.json     lock
//!                                              /progress.json    see `progress`
//!                                              /eyrie/restores/  journal of the imports
//!                                              /binlogs/         as in a backup
//! ```
//!
//! Only a verified collection ever has the target name, and only the temporary one is ever dropped. Milvus cannot
//! rename a partition, so a partition is imported into its collection directly. The folder depends only on the target:
//! the next restore to it resumes or removes what an interrupted one has left.

mod handover;
mod import;
mod progress;
mod verify;

use std::collections::BTreeMap;
use std::path::Path;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::{MilvusSettings, grants, schema};
use eyrie_milvus_formats::logical::meta::{BackupInfo, IndexInfo};
use eyrie_milvus_formats::logical::{BackupName, CollectionName, is_vector_type};
use eyrie_milvus_formats::restore_names::target_of_temporary;
use eyrie_object_storage::bucket::BucketConfig;

pub use self::import::{StagedOutcome, StagedRestore};
pub use self::progress::TargetState;
use self::progress::{Found, Progress};
use super::load::adopt_load;
use super::swap::temporary_name;
use super::{Action, Item, Options, databases, known, plan};
use crate::commands::archived::ArchivedCollection;
use crate::config::Settings;
use crate::repository::checksums::short_hash;
use crate::repository::store::Backup;
use crate::{Clients, Error, ErrorKind, Result};

/// The folder of all staged restores, below Milvus's root path.
const FOLDER: &str = "restore-temp-archive";

/// A Milvus and its storage.
#[derive(Debug)]
pub struct RunningMilvus {
    clients: Clients,
    settings: Settings,
}

/// A collection to restore, and where.
#[derive(Debug, Clone)]
pub struct StagedCollection {
    /// The collection's metadata, with the sizes of its binlogs, and the aliases and grants that it is to get.
    pub source: ArchivedCollection,
    /// The collection's name afterwards.
    pub target: CollectionName,
    /// The collection's only partition, if that is to be added to an existing collection.
    pub partition: Option<String>,
    /// Whether an existing collection may be replaced.
    pub replace: bool,
    /// Indexes that it gets although its source had none on their fields.
    pub further_indexes: Vec<IndexInfo>,
}

impl RunningMilvus {
    /// Connects. `root` is Milvus's root path in the bucket; `local_path` is where Milvus sees a local folder.
    ///
    /// # Errors
    /// Milvus is unreachable, or a setting is invalid.
    #[boxed]
    pub async fn connect(
        milvus: MilvusSettings,
        bucket: &BucketConfig,
        root: &str,
        local_path: Option<&Path>,
    ) -> Result<Self> {
        let settings = Settings::for_staging(milvus, bucket, root, local_path, FOLDER)?;
        Ok(Self { clients: Clients::open(&settings).await?, settings })
    }

    /// Host and port.
    pub fn place(&self) -> &str {
        self.clients.milvus.place()
    }

    /// Whether this release deletes the grants on a name at a drop, and again when it forgets the dropped collection.
    pub fn deletes_grants_twice(&self) -> bool {
        self.clients.milvus.version() >= grants::MOVES_GRANTS
    }

    /// Whether imported rows keep their timestamps, which decide between rows with the same primary key.
    pub fn keeps_order_of_imports(&self) -> bool {
        (super::import::REST_IMPORTS..super::import::COMMITS_IMPORTS).contains(&self.clients.milvus.version())
    }

    /// Whether this release has snapshots of collections.
    pub fn supports_snapshots(&self) -> bool {
        self.clients.milvus.version().0 >= 3
    }

    /// The IDs of the collections of a database, by name; none if it does not exist.
    ///
    /// # Errors
    /// Milvus failed.
    #[boxed]
    pub async fn collection_ids(&self, database: &str) -> Result<BTreeMap<String, i64>> {
        self.clients.milvus.collection_ids(database).await
    }

    /// The ID of a partition of an existing collection.
    ///
    /// # Errors
    /// Milvus failed.
    #[boxed]
    pub async fn partition_id(&self, collection: &CollectionName, partition: &str) -> Result<Option<i64>> {
        let shown = self.clients.milvus.list_partitions(collection).await?;
        let mut partitions = shown.partition_names.into_iter().zip(shown.partition_ids);
        Ok(partitions.find_map(|(name, id)| (name == partition).then_some(id)))
    }

    /// The rows of an existing collection according to Milvus's statistics, and whether it is loaded.
    ///
    /// # Errors
    /// Milvus failed.
    #[boxed]
    pub async fn rows_and_load(&self, collection: &CollectionName) -> Result<(u64, bool)> {
        let milvus = &self.clients.milvus;
        Ok((milvus.count_stored(collection).await?, milvus.is_loaded(collection, &[]).await?))
    }

    /// Whether a collection has the target name, and no unfinished restore has put it there. Unlike
    /// [`RunningMilvus::inspect`], this does not depend on the binlogs.
    ///
    /// # Errors
    /// Milvus or its storage failed.
    #[boxed]
    pub async fn is_taken(&self, job: &StagedCollection) -> Result<bool> {
        let Some(target_id) = self.find(job).await?.target_id else { return Ok(false) };
        let progress = Progress::read(&self.clients.store.folder(&job.folder())?).await?;
        Ok(progress.verified.is_none_or(|verified| verified.collection_id != target_id))
    }

    /// Finds out what the target name stands for, and returns warnings about this Milvus. Changes nothing.
    ///
    /// # Errors
    /// This Milvus cannot take the collection under this name, or has failed.
    #[boxed]
    pub async fn inspect(&self, job: &StagedCollection) -> Result<(TargetState, Vec<String>)> {
        let milvus = &self.clients.milvus;
        let target = &job.target;
        let action = if job.partition.is_some() { Action::Fill } else { Action::Create };
        let warnings = known::check(milvus, &[Item { action, ..job.item(target.clone())? }])?;
        let progress = Progress::read(&self.clients.store.folder(&job.folder())?).await?;
        let found = self.find(job).await?;
        let state = progress.state(job, &found);

        if found.target_id.is_none() && !self.collection_ids(&target.database).await?.is_empty() {
            super::aliases::check_name_is_free(milvus, target).await?;
        }
        // This also comes before the advice to drop an existing partition, which would be lost for nothing.
        if matches!(state, TargetState::LacksPartition | TargetState::PartitionTaken)
            && let Some(archived) = &job.source.backup.schema
        {
            let existing = schema::read(&milvus.collection(target).await?)?;
            if let Some(difference) = schema::difference(archived, &existing) {
                let what =
                    format!("{target} has a different schema in Milvus than at this point in time: {difference}");
                let next = "restore the partition as a collection of its own, under another name";
                return Err(Error::new(ErrorKind::Refused, what).advise(next));
            }
        }
        Ok((state, warnings))
    }

    /// Adapts a replacement to the live collection: it is loaded if that is, and keeps the present grants. Returns the fields
    /// that get the index of the live collection, because they had none.
    ///
    /// # Errors
    /// Milvus failed, or does not show its grants to this user.
    #[boxed]
    pub async fn adapt_replacement(&self, job: &mut StagedCollection) -> Result<Vec<String>> {
        let milvus = &self.clients.milvus;
        let target = job.target.clone();
        let explain = |failure: Error| {
            let next =
                "grant `milvus.user` the privileges SelectOwnership and ManageOwnership, or restore under another name";
            failure.context(format!("cannot read the grants on {target}, which its replacement needs")).advise(next)
        };
        // An application may have created the collection again, after a drop has deleted the grants.
        let has_lost_grants = milvus.version() >= grants::MOVES_GRANTS
            && grants::list(milvus, &target).await.map_err(explain)?.is_empty()
            && self.collection_ids(&target.database).await?.values().all(|id| *id != job.source.backup.collection_id);
        if !has_lost_grants {
            job.source.grants.clear();
        }

        let backup = &mut job.source.backup;
        if !adopt_load(milvus, &target, backup).await? {
            return Ok(Vec::new());
        }

        let fields = backup.schema.clone().unwrap_or_default().list_stored_fields();
        for index in milvus.indexes(&target).await? {
            let is_vector =
                fields.iter().any(|field| field.name == index.field_name && is_vector_type(field.data_type));
            if is_vector && backup.index_infos.iter().all(|own| own.field_name != index.field_name) {
                job.further_indexes.push(schema::index(index.field_name, index.index_name, index.params));
            }
        }
        Ok(job.further_indexes.iter().map(|index| index.field_name.clone()).collect())
    }

    /// Creates the database of the target, unless it exists.
    ///
    /// # Errors
    /// Milvus failed.
    #[boxed]
    pub async fn create_database(&self, job: &StagedCollection) -> Result<()> {
        let backup = Backup { info: job.info(), manifest: None };
        databases(&self.clients.milvus, &backup, &[job.item(job.target.clone())?]).await
    }

    async fn find(&self, job: &StagedCollection) -> Result<Found> {
        let ids = self.collection_ids(&job.target.database).await?;
        let target_id = ids.get(&job.target.name).copied();
        let partition_id = match (&job.partition, target_id) {
            (Some(partition), Some(_)) => self.partition_id(&job.target, partition).await?,
            _ => None,
        };
        Ok(Found { target_id, temporary_id: ids.get(&job.temporary().name).copied(), partition_id })
    }
}

impl StagedCollection {
    /// A whole collection that replaces none.
    pub fn new(source: ArchivedCollection, target: CollectionName) -> Self {
        Self { source, target, partition: None, replace: false, further_indexes: Vec::new() }
    }

    /// The name of the collection until it is verified.
    pub fn temporary(&self) -> CollectionName {
        temporary_name(&self.target, &self.target_hash())
    }

    /// Whether a collection's name is one of [`StagedCollection::temporary`].
    pub fn is_temporary(name: &str) -> bool {
        target_of_temporary(name).is_some()
    }

    fn folder(&self) -> BackupName {
        BackupName::parse(&format!("to_{}", self.target_hash())).expect("letters, digits and an underscore")
    }

    fn target_hash(&self) -> String {
        short_hash(format!("{} {}", self.target, self.partition.as_deref().unwrap_or_default()))
    }

    /// Identifies what is imported. Several revisions have the same content.
    fn content_hash(&self) -> String {
        let backup = &self.source.backup;
        let partitions: Vec<_> = backup.partition_backups.iter().map(|one| &one.partition_name).collect();
        let segments: Vec<_> = backup.segments().collect();
        let content =
            (backup.collection_id, &backup.schema, &backup.properties, &backup.index_infos, partitions, segments);
        short_hash(serde_json::to_vec(&content).unwrap_or_default())
    }

    fn info(&self) -> BackupInfo {
        let collection_backups = vec![self.source.backup.clone()];
        BackupInfo { collection_backups, database_backups: vec![self.source.database.clone()], ..BackupInfo::default() }
    }

    /// The collection as an item of a logical restore. It gets its aliases later.
    fn item(&self, target: CollectionName) -> Result<Item> {
        let mut item = plan::items(&self.info(), &Options::default())?.remove(0);
        item.collection.aliases.clear();
        item.collection.index_infos.extend(self.further_indexes.iter().cloned());
        Ok(Item { target, ..item })
    }
}
