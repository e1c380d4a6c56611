//! Restores one collection: creates, fills, counts and loads it.

use eyrie_api::milvus as pb;
use eyrie_milvus::logical::meta::{CollectionSchema, IndexInfo};
use eyrie_milvus::logical::{CollectionName, is_load_wanted};
use eyrie_object_storage::ids;
use prost::Message;
use tokio::time::Instant;

use super::journal::{Head, Journal};
use super::plan::{Action, Item};
use super::{Run, TEMPORARY};
use crate::limits::{LOAD_SILENCE_MAX, MILVUS_POLL};
use crate::milvus::{Milvus, Version};
use crate::schema;
use crate::{Error, ErrorKind, Result};

/// Property that makes rows expire.
pub(crate) const TTL: &str = "collection.ttl.seconds";
/// Property that accepts function outputs in inserted rows, and the first version that supports it.
const KEEP_OUTPUTS: &str = "disable_func_runtime_check";
const KEEPS_OUTPUTS: Version = Version(2, 6, 8);
/// Load state of a collection that can be searched.
const LOADED: i32 = 3;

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
        let done = self.filled(item, journal).await;
        drop(claim);
        // Nothing was started, so remove the journal. Errors are ignored: deleting the backup deletes the rest.
        if done.is_err() && journal.head().is_none() {
            let _ = journal.forget().await;
        }
        done
    }

    /// Creates the collection, or what it lacks, and imports its rows; returns their number.
    async fn filled(&self, item: &Item, journal: &Journal) -> Result<u64> {
        let target = &item.target;
        if item.as_exported.is_some() {
            let rows = self.restored_by_milvus(item, journal).await?;
            return self.finished(item, journal, rows).await;
        }
        let nothing = || Error::new(ErrorKind::Damaged, format!("the backup has no schema for {}", item.source));
        let schema = item.collection.schema.as_ref().ok_or_else(nothing)?;
        self.made(item, schema, journal).await?;
        self.partitions(item).await?;
        if self.options.drop_exist_index {
            self.drop_indexes(target).await?;
        }
        if self.options.rebuild_index {
            self.reporter.step(format!("{target}: creating indexes"));
            let there = match item.action {
                Action::GoOn => self.milvus.indexes(&target.database, &target.name).await?,
                _ => Vec::new(),
            };
            let missing = |index: &&IndexInfo| !there.iter().any(|known| known.index_name == index.index_name);
            for index in item.collection.index_infos.iter().filter(missing) {
                self.index(target, index).await?;
            }
        }
        let rows = if self.options.meta_only { 0 } else { self.rows(item, journal).await? };
        self.finished(item, journal, rows).await
    }

    /// Final steps after the import.
    async fn finished(&self, item: &Item, journal: &Journal, rows: u64) -> Result<u64> {
        self.aliases(item).await?;
        self.load(item).await?;
        journal.change(|head| (head.rows, head.wanted) = (Some(rows), self.options.wanted())).await?;
        self.unstage(item).await?;
        Ok(rows)
    }

    /// Creates the collection if necessary, and records it in the journal.
    async fn made(&self, item: &Item, schema: &CollectionSchema, journal: &Journal) -> Result<()> {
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
        // The journal belongs to a collection of this name that was dropped or is about to be dropped.
        if journal.head().is_some() {
            self.unstage(item).await?;
            journal.clear().await?;
        }
        if item.action == Action::Fill {
            let collection_id = self.same_schema(target, schema).await?;
            let before = count(self.milvus, target).await?;
            return journal.begin(Head { collection_id, before, ..head() }).await;
        }
        if item.action == Action::DropAndCreate {
            self.reporter.step(format!("{target}: dropping the existing collection"));
            let (db_name, collection_name) = (target.database.clone(), target.name.clone());
            self.milvus.drop_collection(pb::DropCollectionRequest { db_name, collection_name }).await?;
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

    async fn drop_indexes(&self, target: &CollectionName) -> Result<()> {
        for index in self.milvus.indexes(&target.database, &target.name).await? {
            let request = pb::DropIndexRequest {
                db_name: target.database.clone(),
                collection_name: target.name.clone(),
                field_name: index.field_name,
                index_name: index.index_name,
            };
            self.milvus.drop_index(request).await?;
        }
        Ok(())
    }

    async fn index(&self, target: &CollectionName, index: &IndexInfo) -> Result<()> {
        let pair = |key: &str, value: &str| pb::KeyValuePair { key: key.into(), value: value.into() };
        let extra_params = if self.options.use_auto_index {
            let metric = index.params.get("metric_type").map(|metric| pair("metric_type", metric));
            metric.into_iter().chain([pair("index_type", "AUTOINDEX")]).collect()
        } else {
            // Milvus returns this index type under a name that it does not accept.
            let value = |value: &str| if value == "marisa-trie" { "Trie".to_owned() } else { value.to_owned() };
            index.params.iter().map(|(key, v)| pair(key, &value(v))).collect()
        };
        let request = pb::CreateIndexRequest {
            db_name: target.database.clone(),
            collection_name: target.name.clone(),
            field_name: index.field_name.clone(),
            index_name: index.index_name.clone(),
            extra_params,
        };
        let made = self.milvus.create_index(request).await;
        made.map(|_| ()).map_err(|failure| failure.context(format!("index {} of {target}", index.index_name)))
    }

    /// Imports all segments and compares Milvus's row count with the binlogs.
    async fn rows(&self, item: &Item, journal: &Journal) -> Result<u64> {
        let target = &item.target;
        self.reporter.step(format!("{target}: importing"));
        let before = journal.head().map_or(0, |head| head.before);
        let rows = self.import_all(item, journal).await?;
        let found = count(self.milvus, target).await?;
        if found == before + rows {
            return Ok(rows);
        }
        let what = format!("Milvus counts {found} rows in {target}, but {} were imported", before + rows);
        if item.collection.properties.iter().any(|pair| pair.key == TTL) || item.action == Action::Fill {
            self.reporter.warn(format!("{what}; rows may have been added or expired meanwhile"));
            return Ok(rows);
        }
        journal.change(|head| head.wrong = Some(what.clone())).await?;
        let next = "do not use this collection: restore again with --drop_exist_collection; if the error persists, \
                    verify the backup";
        Err(Error::new(ErrorKind::Damaged, what).advise(next))
    }

    /// Creates aliases that are free; existing ones are not moved.
    async fn aliases(&self, item: &Item) -> Result<()> {
        for alias in &item.collection.aliases {
            let request = pb::CreateAliasRequest {
                db_name: item.target.database.clone(),
                collection_name: item.target.name.clone(),
                alias: alias.clone(),
            };
            match self.milvus.create_alias(request).await {
                Ok(_) => {}
                Err(failure) if failure.kind == ErrorKind::Refused => {
                    self.reporter.info(format!(
                        "the alias {alias} was not assigned to {}: {}",
                        item.target,
                        failure.line()
                    ));
                }
                Err(failure) => return Err(failure),
            }
        }
        Ok(())
    }

    /// Loads the collection if it was loaded and has an index.
    async fn load(&self, item: &Item) -> Result<()> {
        let was_loaded = is_load_wanted(&item.collection.load_state);
        if !was_loaded || !self.options.rebuild_index || self.options.no_load || item.action == Action::Fill {
            return Ok(());
        }
        let target = &item.target;
        self.reporter.step(format!("{target}: loading"));
        let (db_name, collection_name) = (target.database.clone(), target.name.clone());
        self.milvus.load_collection(pb::LoadCollectionRequest { db_name, collection_name, replica_number: 1 }).await?;
        let (mut last, mut since) = (-1, Instant::now());
        loop {
            let request = pb::GetLoadingProgressRequest {
                collection_name: target.name.clone(),
                partition_names: Vec::new(),
                db_name: target.database.clone(),
            };
            let progress = self.milvus.get_loading_progress(request).await?.progress;
            if progress >= 100 {
                break;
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
        self.count_loaded(item).await
    }

    /// Counts the rows of a loaded collection with a query, which excludes deleted rows.
    async fn count_loaded(&self, item: &Item) -> Result<()> {
        // The number of deleted rows in an export is unknown.
        if self.options.meta_only || item.as_exported.is_some() {
            return Ok(());
        }
        let target = &item.target;
        let imported = count(self.milvus, target).await?;
        match count_loaded(self.milvus, target).await? {
            Some(found) if found != imported && item.collection.l0_segments.is_empty() => {
                let what = format!("{target} has {found} rows after loading, but {imported} were imported");
                let next = "do not use this collection: restore again with --drop_exist_collection";
                Err(Error::new(ErrorKind::Damaged, what).advise(next))
            }
            _ => Ok(()),
        }
    }
}

/// Milvus's row count of a collection, including deleted rows that are not compacted yet.
pub(crate) async fn count(milvus: &Milvus, target: &CollectionName) -> Result<u64> {
    let request =
        pb::GetCollectionStatisticsRequest { db_name: target.database.clone(), collection_name: target.name.clone() };
    let stats = milvus.get_collection_statistics(request).await?.stats;
    let rows = stats.iter().find(|pair| pair.key == "row_count").and_then(|pair| pair.value.parse().ok());
    rows.ok_or_else(|| {
        Error::new(ErrorKind::Refused, format!("Milvus returned no row count for {target}"))
            .advise("run the same command again")
    })
}

/// Counts the rows of a loaded collection with a strongly consistent query; `None` if it is not loaded or Milvus does
/// not support such queries.
pub(crate) async fn count_loaded(milvus: &Milvus, target: &CollectionName) -> Result<Option<u64>> {
    // Queries can count since 2.3.
    if milvus.version() < Version(2, 3, 0) {
        return Ok(None);
    }
    let (db_name, collection_name) = (target.database.clone(), target.name.clone());
    let state = pb::GetLoadStateRequest { db_name, collection_name, partition_names: Vec::new() };
    if milvus.get_load_state(state).await?.state != LOADED {
        return Ok(None);
    }
    let request = pb::QueryRequest {
        db_name: target.database.clone(),
        collection_name: target.name.clone(),
        output_fields: vec!["count(*)".into()],
        ..pb::QueryRequest::default()
    };
    let fields = milvus.query(request).await?.fields_data;
    let counted =
        fields.first().and_then(|field| field.scalars.as_ref()).and_then(|scalars| scalars.long_data.as_ref());
    Ok(counted.and_then(|data| data.data.first()).and_then(|rows| u64::try_from(*rows).ok()))
}
