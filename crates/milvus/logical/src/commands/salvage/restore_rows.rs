//! `restore`: imports the live rows of one collection into a new one, without duplicates.
//!
//! If all rows of a segment are selected, it is imported in place or as a copy. Otherwise, and for column groups, the
//! selected rows are written as new binlogs without delta logs, because Milvus's import drops every row whose key was
//! ever deleted, even if it was written again. Each import must add exactly the selected rows. Finally, the keys in
//! Milvus's storage are compared with the selected ones.

use std::collections::{BTreeMap, BTreeSet};

use async_recursion::async_recursion as boxed;
use eyrie_milvus_client::limits::MILVUS_POLL;
use eyrie_milvus_formats::ids::SegmentPath;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::{BackupInfo, CollectionBackup, FieldSchema, KeyValue, PartitionBackup};
use eyrie_milvus_formats::salvage::schema::Schema;
use eyrie_milvus_formats::salvage::{KeyChecksum, Rows};
use eyrie_milvus_formats::value::SegmentState;
use eyrie_object_storage::bucket::CopyCheck;
use eyrie_object_storage::ids;
use eyrie_object_storage::progress::Reporter;
use futures::{StreamExt, TryStreamExt};
use tokio::time::Instant;

use super::rewrite::{Rewrite, check_first_rows};
use super::source::{Source, insert_folder, insert_key, path_of};
use super::{ALL_PARTITIONS, FoundCollection, FoundSegment, Pick, key_scan, look, nothing};
use crate::clients::Clients;
use crate::commands::restore::import_binlogs::Filling;
use crate::commands::restore::{self, Item, Options};
use crate::config::Settings;
use crate::limits::{READ_BACK_LIMIT, SALVAGE_IMPORTS};
use crate::{Error, ErrorKind, Result};

/// Name prefix of partitions in a collection with a partition key.
const BY_KEY: &str = "_default_";

/// Options for the recovery of one collection.
#[derive(Debug, Clone)]
pub struct Wanted {
    /// Collection id in the bucket.
    pub collection: i64,
    pub schema: Schema,
    /// Name of the new collection.
    pub name: CollectionName,
    /// Only these segments.
    pub segments: Option<BTreeSet<i64>>,
    /// Whether to skip unreadable segments and deletes.
    pub accept_damage: bool,
    /// As [`Pick::memory`].
    pub memory: Option<u64>,
}

/// The planned recovery.
#[derive(Debug, Clone)]
pub struct SalvagePlan {
    /// Result of the scan.
    pub found: FoundCollection,
    /// The imports.
    pub steps: Vec<Step>,
    /// Skipped segments and deletes.
    pub left_out: Vec<String>,
}

/// One import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The segment.
    pub path: SegmentPath,
    /// Target partition.
    pub partition: String,
    /// Number of rows.
    pub rows: u64,
    /// Import method.
    pub way: ImportMethod,
}

/// How rows are imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ImportMethod {
    /// Milvus reads the binlogs in place.
    InPlace,
    /// The binlogs are copied to Milvus's storage first.
    Copied,
    /// The selected rows are written as new binlogs; the value is the segment's total row count.
    Written(u64),
}

/// Result of a recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecoveryReport {
    /// Number of rows in the new collection.
    pub rows: u64,
    /// Number of imports.
    pub imports: u64,
}

impl SalvagePlan {
    /// Number of rows in the new collection.
    pub fn rows(&self) -> u64 {
        self.steps.iter().map(|step| step.rows).sum()
    }
}

/// Plans [`restore_collection`]: reads the bucket without accessing Milvus.
///
/// # Errors
/// The collection does not exist, the schema does not match its binlogs, or there is damage that was not accepted.
#[boxed(?Send)]
pub async fn plan(source: &Source, settings: &Settings, wanted: &Wanted, reporter: &Reporter) -> Result<SalvagePlan> {
    let pick = Pick {
        collection: Some(wanted.collection),
        segments: wanted.segments.clone(),
        key: wanted.schema.key(),
        memory: wanted.memory,
    };
    let found = look(source, &pick, reporter).await?.into_iter().next();
    let found = found.ok_or_else(|| nothing(wanted.collection, source))?;
    found.check_supported()?;
    let problems = wanted.schema.problems(&found.seen);
    if !problems.is_empty() {
        let what = format!(
            "the schema does not match collection {} in the bucket; nothing was changed:\n  - {}",
            wanted.collection,
            problems.join("\n  - ")
        );
        return Err(Error::new(ErrorKind::Request, what)
            .advise("correct the file; run `salvage schema` to see the schema found in the binlogs"));
    }
    for field in wanted.schema.fields_without_function(&found.seen) {
        reporter.warn(format!(
            "a BM25 function has filled the field {field}, but the schema has no such function: the new collection \
             will have no full-text search. `salvage schema` shows how to add the function"
        ));
    }
    known(&found, wanted)?;
    let left_out = damage(&found, wanted)?;
    if let Some(warning) = found.describe_possible_imports() {
        reporter.warn(warning);
    }
    if let Some(grouped) = found.segments.iter().find(|segment| segment.own > 0 && segment.logs.is_grouped()) {
        check_first_rows(&source.bucket, grouped, &wanted.schema).await?;
    }

    // Milvus imports all files of a folder, and fails at one that is no binlog.
    let in_place = source.settings.is_one_with(&settings.storage) && found.foreign == 0;
    let steps = found.segments.iter().filter(|segment| segment.own > 0).map(|segment| Step {
        path: segment.path,
        partition: wanted.schema.partition(segment.path.partition.0).unwrap_or_default().to_owned(),
        rows: segment.own,
        way: match (segment.own == segment.rows && !segment.logs.is_grouped(), in_place) {
            (true, true) => ImportMethod::InPlace,
            (true, false) => ImportMethod::Copied,
            (false, _) => ImportMethod::Written(segment.rows),
        },
    });
    let steps = steps.collect();
    Ok(SalvagePlan { found, steps, left_out })
}

/// Checks that all requested segments exist.
fn known(found: &FoundCollection, wanted: &Wanted) -> Result<()> {
    let there: BTreeSet<i64> = found.segments.iter().map(|segment| segment.path.segment.0).collect();
    let missing: Vec<String> =
        wanted.segments.iter().flatten().filter(|id| !there.contains(id)).map(ToString::to_string).collect();
    if missing.is_empty() {
        return Ok(());
    }
    let what = format!("collection {} has no segment {}; nothing was changed", wanted.collection, missing.join(", "));
    Err(Error::new(ErrorKind::NotFound, what).advise("run `salvage list` to see its segments"))
}

/// Describes the damage that was accepted; an error if it was not.
fn damage(found: &FoundCollection, wanted: &Wanted) -> Result<Vec<String>> {
    let segments =
        found.damaged().map(|(segment, why)| format!("segment {}: {}", segment.path.segment, why.join("; ")));
    let deletes = found.bad_deletes.iter().map(|why| format!("unreadable deletes: {why}"));
    let all: Vec<String> = segments.chain(deletes).collect();
    if all.is_empty() || wanted.accept_damage {
        return Ok(all);
    }
    let what = format!(
        "parts of collection {} cannot be read; nothing was changed:\n  - {}",
        wanted.collection,
        all.join("\n  - ")
    );
    let next = "restore these objects from another copy of the bucket; or pass --accept-damage to skip them. Rows of a \
        skipped segment are then missing unless another segment contains them, and rows that a skipped delete had \
        removed reappear";
    Err(Error::new(ErrorKind::Damaged, what).advise(next))
}

/// Creates the collection and imports the rows of a plan.
///
/// # Errors
/// The name is taken (nothing was changed), Milvus rejected a request, or the imported rows differ from the selected
/// ones.
#[boxed(?Send)]
pub async fn restore_collection(
    clients: &Clients,
    settings: &Settings,
    source: &Source,
    wanted: &Wanted,
    mut plan: SalvagePlan,
    reporter: &Reporter,
) -> Result<RecoveryReport> {
    let options = Options::default();
    let item = item(wanted, &plan)?;
    let task = format!("salvage-temp-{}", ids::random_hex(6));
    let filling = Filling::new(clients, settings, &options, &item, reporter);
    if !clients.milvus.select_existing(std::slice::from_ref(&wanted.name)).await?.is_empty() {
        let what = format!("Milvus already has a collection {}; nothing was changed", wanted.name);
        let next = "choose another name with --to, or drop that collection first";
        return Err(Error::new(ErrorKind::Exists, what).advise(next));
    }

    let key = wanted.schema.key().unwrap_or_default();
    reporter.step("selecting rows");
    let (some, sum) = key_scan::taken(source, key, &mut plan.found).await?;
    if sum.keys != plan.rows() {
        let what = format!("{} rows were selected at first, but {} later; nothing was changed", plan.rows(), sum.keys);
        return Err(Error::new(ErrorKind::Damaged, what)
            .advise("make sure that no client writes to the bucket, then run again"));
    }
    reporter.step(format!("{}: creating the collection", wanted.name));
    let all = async {
        let fields = map_fields(&wanted.schema, filling.create().await?, &plan)?;
        reporter.found(plan.steps.len() as u64, 0);
        let import_context = &ImportContext {
            clients,
            settings,
            source,
            filling: &filling,
            some: &some,
            found: &plan.found,
            schema: &wanted.schema,
            fields,
            task,
            reporter,
        };
        let steps =
            futures::stream::iter(plan.steps.clone()).map(|step| async move { import_context.step(&step).await });
        steps.buffer_unordered(SALVAGE_IMPORTS).try_collect::<()>().await?;
        compare(clients, &wanted.name, key, sum, reporter).await
    };
    all.await.map_err(|failure| incomplete(failure, &wanted.name))?;
    Ok(RecoveryReport { rows: sum.keys, imports: plan.steps.len() as u64 })
}

/// The fields of the new collection, by their IDs in the bucket. Only rows of column groups can get other IDs.
fn map_fields(schema: &Schema, created: Vec<FieldSchema>, plan: &SalvagePlan) -> Result<BTreeMap<i64, FieldSchema>> {
    let mut fields = BTreeMap::new();
    for field in created {
        let stored = schema.fields.iter().find(|one| one.name == field.name || one.dynamic && field.is_dynamic);
        let id = stored.map_or(field.field_id, |stored| stored.id);
        let has_own_logs =
            |segment: &FoundSegment| !segment.logs.is_grouped() && segment.logs.inserts.contains_key(&id);
        if id != field.field_id && plan.found.segments.iter().any(has_own_logs) {
            let what =
                format!("Milvus has assigned the field {} an ID that differs from the ID in its binlogs", field.name);
            return Err(Error::new(ErrorKind::Refused, what).advise("correct the schema file"));
        }
        fields.insert(id, field);
    }
    Ok(fields)
}

/// Adds to an error that the collection may exist and be incomplete.
fn incomplete(error: Error, name: &CollectionName) -> Error {
    error.advise_further(format!(". {name} is incomplete: drop it, then run again"))
}

/// The new collection as a restore item.
fn item(wanted: &Wanted, plan: &SalvagePlan) -> Result<Item> {
    let schema = &wanted.schema;
    let names: Vec<String> = match schema.num_partitions {
        Some(count) => (0..count).map(|n| format!("{BY_KEY}{n}")).collect(),
        None => schema.partitions.iter().map(|partition| partition.name.clone()).collect(),
    };
    let partitions =
        names.into_iter().map(|name| PartitionBackup { partition_name: name, ..PartitionBackup::default() });
    let collection = CollectionBackup {
        collection_id: plan.found.seen.collection,
        db_name: wanted.name.database.clone(),
        collection_name: wanted.name.name.clone(),
        schema: Some(schema.for_milvus(&wanted.name.name)),
        shards_num: schema.shards,
        properties: schema.properties.clone().into_iter().map(|(key, value)| KeyValue { key, value }).collect(),
        // Bounded, Milvus's default.
        consistency_level: 2,
        partition_backups: partitions.collect(),
        ..CollectionBackup::default()
    };
    let info = BackupInfo { collection_backups: vec![collection], ..BackupInfo::default() };
    Ok(restore::plan::items(&info, &Options::default())?.remove(0))
}

/// State shared by all imports.
pub(super) struct ImportContext<'r> {
    pub(super) clients: &'r Clients,
    settings: &'r Settings,
    pub(super) source: &'r Source,
    filling: &'r Filling<'r>,
    some: &'r BTreeMap<SegmentPath, Rows>,
    found: &'r FoundCollection,
    pub(super) schema: &'r Schema,
    /// The fields of the new collection, by their IDs in the source.
    pub(super) fields: BTreeMap<i64, FieldSchema>,
    /// The folder for new binlogs in Milvus's storage.
    pub(super) task: String,
    reporter: &'r Reporter,
}

impl ImportContext<'_> {
    async fn step(&self, step: &Step) -> Result<()> {
        let id = step.path.segment;
        let gone = || {
            Error::new(ErrorKind::Damaged, format!("segment {id} no longer exists"))
                .advise("run the same command again")
        };
        let segment = self.found.segment(&step.path).ok_or_else(gone)?;
        let (folder, staged) = match step.way {
            ImportMethod::InPlace => (self.source.settings.for_milvus(&insert_folder(&step.path)), Vec::new()),
            ImportMethod::Copied => (self.staged_folder(&step.path), self.copy_logs(segment).await?),
            ImportMethod::Written(_) => (self.staged_folder(&step.path), self.write_rows(segment).await?),
        };
        let rows = self.filling.import(&step.partition, &folder, id.0).await?;
        if rows != step.rows {
            let what = format!("Milvus imported {rows} rows of segment {id}, but {} were selected", step.rows);
            let next = "check that Milvus can read this storage: the same bucket, or for local storage the same \
                        folder under the same path";
            return Err(Error::new(ErrorKind::Damaged, what).advise(next));
        }
        if !self.settings.keep_temp_files {
            for key in staged {
                self.clients.storage.delete(&key).await?;
            }
        }
        self.reporter.done(1, segment.len);
        Ok(())
    }

    fn staged_folder(&self, path: &SegmentPath) -> String {
        self.settings.storage.for_milvus(&format!("{}/{}", self.task, insert_folder(path)))
    }

    /// Copies the binlogs of a segment to Milvus's storage.
    async fn copy_logs(&self, segment: &FoundSegment) -> Result<Vec<String>> {
        let mut staged = Vec::new();
        for (field, logs) in &segment.logs.inserts {
            for log in logs.keys() {
                let from = insert_key(&segment.path, *field, *log);
                let to = format!("{}/{from}", self.task);
                self.clients.storage.copy_from(&self.source.bucket, &from, &to, CopyCheck::Length).await?;
                staged.push(to);
            }
        }
        Ok(staged)
    }

    /// Writes the selected rows of a segment to Milvus's storage.
    async fn write_rows(&self, segment: &FoundSegment) -> Result<Vec<String>> {
        let rows = self.some.get(&segment.path);
        if rows.is_none() && segment.own != segment.rows {
            let what = format!("segment {} was not scanned", segment.path.segment);
            return Err(Error::new(ErrorKind::Damaged, what).advise("run the same command again"));
        }
        Rewrite { context: self, segment, rows }.run().await
    }
}

/// Compares the row count and the keys in Milvus's storage with the selection.
async fn compare(
    clients: &Clients,
    name: &CollectionName,
    key: i64,
    chosen: KeyChecksum,
    reporter: &Reporter,
) -> Result<()> {
    let counted = clients.milvus.count_stored(name).await?;
    if counted != chosen.keys {
        let what = format!("Milvus counts {counted} rows, but {} were selected", chosen.keys);
        return Err(Error::new(ErrorKind::Damaged, what).advise("check Milvus's log"));
    }
    reporter.step("comparing the keys in Milvus's storage with the selected ones");
    let began = Instant::now();
    loop {
        let stored = stored(clients, name, key).await?;
        if stored == Some(chosen) {
            return Ok(());
        }
        if began.elapsed() > READ_BACK_LIMIT {
            let found = stored.map_or("no readable".to_owned(), |sum| sum.keys.to_string());
            let what = format!(
                "Milvus imported {} rows, but its storage {} has {found} keys instead of the selected ones",
                chosen.keys, clients.storage
            );
            return Err(
                Error::new(ErrorKind::Damaged, what).advise("check that milvus.storage is the storage of this Milvus")
            );
        }
        tokio::time::sleep(MILVUS_POLL * 4).await;
    }
}

/// Checksum of the new collection's keys in Milvus's storage; `None` while compaction changes it.
async fn stored(clients: &Clients, name: &CollectionName, key: i64) -> Result<Option<KeyChecksum>> {
    let collection = clients.milvus.collection(name).await?.collection_id;
    let mut segments = clients.milvus.list_segments(name).await?;
    segments.retain(|one| SegmentState::from_number(one.state) == SegmentState::Flushed);
    let mut sum = KeyChecksum::default();
    for segment in segments.iter().filter(|one| one.partition_id != ALL_PARTITIONS) {
        let path = path_of(collection, segment.partition_id, segment.segment_id);
        match key_scan::keys_in(&clients.storage, &path, key).await? {
            Some(keys) => sum.and(keys),
            None => return Ok(None),
        }
    }
    Ok(Some(sum))
}
