//! Restores one collection: creates, fills, counts and loads it.

use eyrie_api::milvus as pb;
use eyrie_milvus::broadcast::TRUNCATING;
use eyrie_milvus::logical::meta::CollectionSchema;
use eyrie_milvus::logical::{CollectionName, is_load_wanted};
use eyrie_object_storage::ids;
use prost::Message;
use tokio::time::Instant;

use super::counts::count;
use super::plan::{Action, Item};
use super::{Run, TEMPORARY};
use crate::client::milvus::Version;
use crate::client::schema;
use crate::limits::{LOAD_SILENCE_MAX, MILVUS_POLL};
use crate::repository::journal::{Head, Journal};
use crate::{Error, ErrorKind, Result};

/// Property that accepts function outputs in inserted rows, and the first version that supports it.
const KEEP_OUTPUTS: &str = "disable_func_runtime_check";
const KEEPS_OUTPUTS: Version = Version(2, 6, 8);

impl Run<'_> {
    /// Restores one collection; returns its number of rows.
    pub(super) async fn collection(&self, item: &Item) -> Result<u64> {
        let (target, journal) = (&item.target, self.journal(item)?);
        if let (Action::Keep, Some(rows)) = (item.action, journal.head().and_then(|head| head.rows)) {
            self.reporter.info(format!("{target} was restored by an earlier run; skipping it"));
            self.unstage(item).await?;
            item.segments()
                .for_each(|(_, segment)| self.reporter.done(1, u64::try_from(segment.size).unwrap_or_default()));
            return Ok(rows);
        }
        let claim = journal.claim(target, self.reporter).await?;
        let done = match item.action {
            Action::DropAndCreate => self.replace_collection(item, journal).await,
            _ => self.create_and_import(item, journal).await,
        };
        drop(claim);
        // Nothing was started, so remove the journal. Errors are ignored: deleting the backup deletes the rest.
        if done.is_err() && journal.head().is_none() {
            let _ = journal.forget().await;
        }
        done
    }

    /// Creates the collection, or what it lacks, and imports its rows; returns their number.
    pub(super) async fn create_and_import(&self, item: &Item, journal: &Journal) -> Result<u64> {
        let target = &item.target;
        if item.as_exported.is_some() {
            let rows = self.restored_by_milvus(item, journal).await?;
            return self.finish_restore(item, journal, rows).await;
        }
        let nothing = || Error::new(ErrorKind::Damaged, format!("the backup has no schema for {}", item.source));
        let schema = item.collection.schema.as_ref().ok_or_else(nothing)?;
        self.ensure_collection(item, schema, journal).await?;
        self.partitions(item).await?;
        if self.options.drop_exist_index {
            self.drop_indexes(target).await?;
        }
        if self.options.rebuild_index {
            self.create_indexes(item).await?;
        }
        let rows = if self.options.meta_only { 0 } else { self.import_rows(item, journal).await? };
        self.finish_restore(item, journal, rows).await
    }

    /// Final steps after the import.
    async fn finish_restore(&self, item: &Item, journal: &Journal, rows: u64) -> Result<u64> {
        // Applications use the aliases at once: they must neither change the count nor reach wrong rows.
        let loaded = self.load(item, journal, journal.head().map_or(0, |head| head.before) + rows).await;
        if !loaded.as_ref().is_err_and(|failure| failure.kind == ErrorKind::Damaged) {
            self.assign_aliases(item, journal).await?;
        }
        loaded?;

        journal.change(|head| (head.rows, head.wanted) = (Some(rows), self.options.wanted())).await?;
        self.unstage(item).await?;
        Ok(rows)
    }

    /// Creates the collection if necessary, and records it in the journal.
    async fn ensure_collection(&self, item: &Item, schema: &CollectionSchema, journal: &Journal) -> Result<()> {
        let target = &item.target;
        let temporary = || format!("{TEMPORARY}{}", ids::random_hex(6));
        let head = || Head::new(self.milvus.place(), target, temporary(), self.options.wanted());
        let goes_on = journal.head().is_some_and(|head| head.wrong.is_none());
        match item.action {
            Action::GoOn | Action::Keep => {
                self.reporter.info(format!("{target}: resuming the restore of an earlier run"));
                let id = self.same_schema(target, schema).await?;
                return journal.change(|head| (head.collection_id, head.rows) = (id, None)).await;
            }
            Action::Fill if goes_on => {
                let id = self.same_schema(target, schema).await?;
                if journal.head().is_some_and(|head| head.collection_id == id) {
                    self.reporter.info(format!("{target}: resuming the import of an earlier run"));
                    return Ok(());
                }
            }
            Action::Fill | Action::DropAndCreate | Action::Create => {}
        }
        // The journal belongs to a collection of this name that was dropped.
        if journal.head().is_some() {
            self.unstage(item).await?;
            journal.clear().await?;
        }
        if item.action == Action::Fill {
            let collection_id = self.same_schema(target, schema).await?;
            let before = count(self.milvus, target).await?;
            return journal.begin(Head { collection_id, before, ..head() }).await;
        }
        journal.begin(head()).await?;
        let id = self.create(item, schema).await?;
        journal.change(|head| head.collection_id = id).await
    }

    fn journal(&self, item: &Item) -> Result<&Journal> {
        let nothing = || {
            Error::new(ErrorKind::Refused, format!("{} is not in the restore plan", item.target))
                .advise("run the same command again")
        };
        self.journals.get(&item.target).ok_or_else(nothing)
    }

    /// Creates the collection; returns its id.
    pub(super) async fn create(&self, item: &Item, schema: &CollectionSchema) -> Result<i64> {
        let target = &item.target;
        self.reporter.step(format!("{target}: creating the collection"));
        let mut made = schema::schema_back(schema, &target.name)?;
        let later = schema::fields_added_later(&mut made);
        let mut properties = schema::pairs_back(&item.collection.properties);
        // Only the end of a truncate would remove this mark.
        properties.retain(|pair| pair.key != TRUNCATING);
        made.properties.retain(|pair| pair.key != TRUNCATING);
        // Imported rows include function outputs; without this property Milvus computes them itself.
        let keeps = !schema.functions.is_empty() && self.milvus.version() >= KEEPS_OUTPUTS;
        let is_kept = properties.iter().any(|pair| pair.key == KEEP_OUTPUTS && pair.value == "true");
        if keeps {
            properties.retain(|pair| pair.key != KEEP_OUTPUTS);
            properties.push(pb::KeyValuePair { key: KEEP_OUTPUTS.into(), value: "true".into() });
        }
        let by_key = made.fields.iter().any(|field| field.is_partition_key);
        let request = pb::CreateCollectionRequest {
            db_name: target.database.clone(),
            collection_name: target.name.clone(),
            schema: made.encode_to_vec(),
            shards_num: item.collection.shards_num,
            consistency_level: item.collection.consistency_level,
            properties,
            num_partitions: if by_key { item.collection.partition_backups.len() as i64 } else { 0 },
        };
        self.milvus.create_collection(request).await?;
        let (db_name, collection_name) = (target.database.clone(), target.name.clone());
        for field in later {
            let (db_name, collection_name) = (db_name.clone(), collection_name.clone());
            let schema = field.encode_to_vec();
            let request = pb::AddCollectionFieldRequest { db_name, collection_name, collection_id: 0, schema };
            self.milvus.add_collection_field(request).await?;
        }
        if keeps && !is_kept {
            let properties = vec![pb::KeyValuePair { key: KEEP_OUTPUTS.into(), value: "false".into() }];
            let request = pb::AlterCollectionRequest { db_name, collection_name, properties, ..Default::default() };
            self.milvus.alter_collection(request).await?;
        }
        // Milvus assigns field ids, and binlogs refer to fields by id.
        self.same_schema(target, schema).await
    }

    /// Checks that the existing collection can take the backup's rows; returns its id.
    async fn same_schema(&self, target: &CollectionName, schema: &CollectionSchema) -> Result<i64> {
        let described = self.milvus.collection(target).await?;
        let found = schema::schema(described.schema.unwrap_or_default());
        match schema::difference(schema, &found) {
            None => Ok(described.collection_id),
            Some(difference) => Err(Error::new(
                ErrorKind::Refused,
                format!("{target} has a different schema in Milvus than in the backup: {difference}"),
            )
            .advise("restore the collection under another name with -s or --rename")),
        }
    }

    pub(super) async fn partitions(&self, item: &Item) -> Result<()> {
        let target = &item.target;
        let request = pb::ShowPartitionsRequest {
            db_name: target.database.clone(),
            collection_name: target.name.clone(),
            collection_id: 0,
        };
        let there = self.milvus.show_partitions(request).await?.partition_names;
        for partition in &item.collection.partition_backups {
            if !there.contains(&partition.partition_name) {
                let request = pb::CreatePartitionRequest {
                    db_name: target.database.clone(),
                    collection_name: target.name.clone(),
                    partition_name: partition.partition_name.clone(),
                };
                self.milvus.create_partition(request).await?;
            }
        }
        Ok(())
    }

    /// Imports all segments and compares Milvus's row count with the binlogs.
    async fn import_rows(&self, item: &Item, journal: &Journal) -> Result<u64> {
        self.reporter.step(format!("{}: importing", item.target));
        let rows = self.import_all(item, journal).await?;
        self.check_imported_rows(item, journal, rows).await?;
        Ok(rows)
    }

    /// Loads the collection if it was loaded and has an index, and compares it with the number of imported rows.
    async fn load(&self, item: &Item, journal: &Journal, imported: u64) -> Result<()> {
        let was_loaded = is_load_wanted(&item.collection.load_state);
        if !was_loaded || !self.options.rebuild_index || self.options.no_load || item.action == Action::Fill {
            return Ok(());
        }
        let target = &item.target;
        self.reporter.step(format!("{target}: loading"));
        let (db_name, collection_name) = (target.database.clone(), target.name.clone());
        self.milvus.load_collection(pb::LoadCollectionRequest { db_name, collection_name, replica_number: 1 }).await?;
        self.wait_until_loaded(target, &[]).await?;
        self.check_loaded_rows(item, journal, imported).await
    }

    /// Waits until some partitions are loaded; none stands for the whole collection.
    pub(super) async fn wait_until_loaded(&self, target: &CollectionName, partitions: &[String]) -> Result<()> {
        let (mut last, mut since) = (-1, Instant::now());
        loop {
            let request = pb::GetLoadingProgressRequest {
                collection_name: target.name.clone(),
                partition_names: partitions.to_vec(),
                db_name: target.database.clone(),
            };
            let progress = self.milvus.get_loading_progress(request).await?.progress;
            if progress >= 100 {
                return Ok(());
            }
            if progress != last {
                (last, since) = (progress, Instant::now());
            }
            if since.elapsed() > LOAD_SILENCE_MAX {
                let what = format!("{target} has all its rows, but loading is stuck at {progress} %");
                return Err(Error::new(ErrorKind::Unavailable, what)
                    .advise("check the memory of Milvus's query nodes, then load the collection manually"));
            }
            tokio::time::sleep(MILVUS_POLL).await;
        }
    }
}
