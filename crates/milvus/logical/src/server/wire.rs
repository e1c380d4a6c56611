//! Requests and responses in milvus-backup's format.

use std::collections::BTreeMap;

use eyrie_milvus_formats::logical::meta::BackupInfo;
use eyrie_milvus_formats::logical::{BackupName, CollectionName, Filter, Rename, Renames};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::super::config::Settings;
use super::tasks::{BackupLocation, NewTask, TaskKind};
use crate::commands::create::{self, Format, Strategy};
use crate::commands::restore::{self, Changes, RequestedMethod, Resumption, Single, TaskId, Without};
use crate::{Error, ErrorKind, Result};

/// The ID that every request with a body may have.
#[derive(Debug, Deserialize)]
pub(super) struct RequestId {
    #[serde(default, rename = "requestId")]
    pub(super) id: String,
}

/// A request to create a backup.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Create {
    #[serde(rename = "requestId")]
    pub(super) request_id: String,
    backup_name: String,
    collection_names: Vec<String>,
    #[serde(rename = "async")]
    pub(super) in_background: bool,
    db_collections: Value,
    force: bool,
    meta_only: bool,
    rbac: bool,
    filter: BTreeMap<String, Collections>,
    strategy: String,
    with_index_extra: bool,
    format: String,
    backup_root_path: String,
    gc_pause_enable: bool,
    gc_pause_address: String,
}

/// Collections of one database; an empty list selects all.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Collections {
    colls: Vec<String>,
}

/// A request to restore a backup.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Restore {
    backup_name: String,
    collection_names: Vec<String>,
    collection_suffix: String,
    collection_renames: BTreeMap<String, String>,
    #[serde(rename = "async")]
    pub(super) in_background: bool,
    db_collections: Value,
    #[serde(rename = "metaOnly")]
    meta_only: bool,
    #[serde(rename = "restoreIndex")]
    restore_index: bool,
    #[serde(rename = "useAutoIndex")]
    use_auto_index: bool,
    #[serde(rename = "dropExistCollection")]
    drop_exist_collection: bool,
    #[serde(rename = "dropExistIndex")]
    drop_exist_index: bool,
    #[serde(rename = "skipCreateCollection")]
    skip_create_collection: bool,
    rbac: bool,
    bucket_name: String,
    path: String,
    db_collections_after_rename: Value,
    #[serde(rename = "restorePlan")]
    restore_plan: Option<RestoreSelection>,
    #[serde(rename = "truncateBinlogByTs")]
    truncate_binlog_by_ts: bool,
    #[serde(rename = "maxShardNum")]
    max_shard_num: i32,
    #[serde(rename = "skipParams")]
    skip_params: Option<Without>,
    #[serde(rename = "ezkMapping")]
    ezk_mapping: BTreeMap<String, String>,
    strategy: String,
    secondaries: Vec<Value>,
    snapshot_source: String,
    /// The ID that the client has chosen for the task.
    id: String,
    #[serde(rename = "enableResume")]
    enable_resume: bool,
}

/// Mapping of source to target names.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RestoreSelection {
    mapping: Vec<OfDatabase>,
    filter: BTreeMap<String, Collections>,
}

/// A database; all of it if no collections are listed.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OfDatabase {
    source: String,
    target: String,
    colls: Vec<OfCollection>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OfCollection {
    source: String,
    target: String,
    #[serde(rename = "override")]
    changes: Option<Overridden>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Overridden {
    shard_num: i32,
    description: String,
}

/// Parses a request.
pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T> {
    serde_json::from_slice(body).map_err(|error| wrong(format!("invalid request: {error}")))
}

/// Parses a backup name.
pub(super) fn name(text: &str) -> Result<BackupName> {
    BackupName::parse(text).map_err(unparsable)
}

fn wrong(why: String) -> Error {
    Error::new(ErrorKind::Request, why).advise("correct the request; /api/v1/docs/openapi.json describes it")
}

fn unparsable(error: eyrie_milvus_formats::Error) -> Error {
    wrong(error.to_string()).caused_by(error)
}

impl Create {
    /// The settings for this request.
    pub(super) fn settings(&self, settings: &Settings) -> Result<Settings> {
        let mut settings = elsewhere(settings, "", &self.backup_root_path)?;
        settings.pause_gc |= self.gc_pause_enable;
        if !self.gc_pause_address.is_empty() {
            settings.milvus.management = self.gc_pause_address.trim_end_matches('/').to_owned();
        }
        Ok(settings)
    }

    pub(super) fn options(&self) -> Result<create::Options> {
        let strategy = match self.strategy.as_str() {
            _ if self.meta_only => Strategy::MetaOnly,
            _ if self.force => Strategy::SkipFlush,
            "" | "auto" | "bulk_flush" => Strategy::Flush,
            "serial_flush" => Strategy::FlushEach,
            "skip_flush" => Strategy::SkipFlush,
            "meta_only" => Strategy::MetaOnly,
            other => return Err(wrong(format!("unknown strategy `{other}`"))),
        };
        let format = match self.format.as_str() {
            "" | "auto" => Format::Auto,
            "binlog" => Format::Binlog,
            "snapshot" => Format::Snapshot,
            other => return Err(wrong(format!("unknown format `{other}`; use auto, binlog or snapshot"))),
        };
        let mut filter = filter(&self.collection_names, &self.db_collections)?;
        add(&mut filter, &self.filter);
        let name = if self.backup_name.is_empty() { None } else { Some(name(&self.backup_name)?) };
        let rbac = self.rbac;
        let index_extra = self.with_index_extra;
        Ok(create::Options { name, filter, strategy, format, rbac, index_extra, ..create::Options::default() })
    }
}

impl Restore {
    /// The settings for this request.
    pub(super) fn settings(&self, settings: &Settings) -> Result<Settings> {
        elsewhere(settings, &self.bucket_name, &self.path)
    }

    pub(super) fn task(&self) -> Result<NewTask> {
        let id = if self.id.is_empty() { TaskId::random() } else { TaskId::parse(&self.id)? };
        let location = BackupLocation { bucket_name: self.bucket_name.clone(), path: self.path.clone() };
        let resumable = self.enable_resume.then_some(location);
        Ok(NewTask { id, kind: TaskKind::Restore, name: name(&self.backup_name)?.to_string(), resumable })
    }

    /// `id` is that of the task.
    pub(super) fn options(&self, id: &TaskId) -> Result<(BackupName, restore::Options)> {
        let mut renames = Renames::parse("", &self.collection_suffix).map_err(unparsable)?;
        for (old, new) in &self.collection_renames {
            renames.rules.extend(Renames::parse(&format!("{old}:{new}"), "").map_err(unparsable)?.rules);
        }
        let mut target_filter = filter(&[], &self.db_collections_after_rename)?;
        let mut single = BTreeMap::new();
        if let Some(plan) = &self.restore_plan {
            if !renames.rules.is_empty() || !renames.suffix.is_empty() {
                return Err(wrong("restorePlan cannot be combined with other new names".into()));
            }
            add(&mut target_filter, &plan.filter);
            (renames.rules, single) = plan.rules()?;
        }
        let changes = Changes {
            max_shards: (self.max_shard_num > 0).then_some(self.max_shard_num),
            without: self.skip_params.clone().unwrap_or_default(),
            single,
            cut: self.truncate_binlog_by_ts,
            keys: self.ezk_mapping.clone(),
        };
        let options = restore::Options {
            source_filter: filter(&self.collection_names, &self.db_collections)?,
            filter: target_filter,
            renames,
            rebuild_index: self.restore_index,
            use_auto_index: self.use_auto_index,
            meta_only: self.meta_only,
            drop_exist_collection: self.drop_exist_collection,
            drop_exist_index: self.drop_exist_index,
            skip_create_collection: self.skip_create_collection,
            rbac: self.rbac,
            changes,
            resumption: if self.enable_resume { Resumption::Saved(id.clone()) } else { Resumption::WithoutId },
            ..restore::Options::default()
        };
        let has_secondaries = !self.secondaries.is_empty();
        RequestedMethod { strategy: &self.strategy, snapshot_source: &self.snapshot_source, has_secondaries }
            .check(&options)?;
        Ok((name(&self.backup_name)?, options))
    }
}

impl RestoreSelection {
    /// Renaming rules, and changes to individual collections.
    fn rules(&self) -> Result<(Vec<Rename>, BTreeMap<CollectionName, Single>)> {
        let mut rules = Vec::new();
        let mut single = BTreeMap::new();
        for database in &self.mapping {
            if database.source.is_empty() || database.target.is_empty() {
                return Err(wrong("restorePlan: each mapping needs `source` and `target`".into()));
            }
            if database.colls.is_empty() {
                rules.push(Rename::Database(database.source.clone(), database.target.clone()));
            }
            for collection in &database.colls {
                if collection.source.is_empty() || collection.target.is_empty() {
                    return Err(wrong("restorePlan: each of `colls` needs `source` and `target`".into()));
                }
                let target = CollectionName::new(&database.target, &collection.target);
                if let Some(changes) = &collection.changes {
                    let shards = (changes.shard_num > 0).then_some(changes.shard_num);
                    let description = Some(changes.description.clone()).filter(|text| !text.is_empty());
                    single.insert(target.clone(), Single { shards, description });
                }
                rules.push(Rename::Collection(CollectionName::new(&database.source, &collection.source), target));
            }
        }
        Ok((rules, single))
    }
}

/// Settings with another backup location; an empty name keeps the current value.
pub(super) fn elsewhere(settings: &Settings, bucket: &str, root: &str) -> Result<Settings> {
    let backup = settings.backup.moved_to(bucket, root).map_err(|error| wrong(error.what()))?;
    Ok(Settings { backup, ..settings.clone() })
}

/// Adds collections that are selected by database.
fn add(filter: &mut Filter, more: &BTreeMap<String, Collections>) {
    for (database, wanted) in more {
        let database = CollectionName::new(database, "").database;
        match wanted.colls.iter().any(|name| name == "*") || wanted.colls.is_empty() {
            true => filter.add_database(&database),
            false => wanted.colls.iter().for_each(|name| filter.add(&CollectionName::new(&database, name))),
        }
    }
}

/// Collections by name or by database. The latter is an object, or a string with JSON as milvus-backup has it.
fn filter(names: &[String], databases: &Value) -> Result<Filter> {
    let mut filter = match databases {
        Value::Null => Filter::default(),
        Value::String(text) if text.is_empty() => Filter::default(),
        Value::String(text) => Filter::parse_json(text).map_err(unparsable)?,
        other => Filter::parse_json(&other.to_string()).map_err(unparsable)?,
    };
    for name in names {
        let (database, name) = name.split_once('.').unwrap_or(("", name));
        filter.add(&CollectionName::new(database, name));
    }
    Ok(filter)
}

/// A backup in milvus-backup's format, without individual segments.
pub(super) fn summary(info: &BackupInfo) -> Value {
    let mut info = info.clone();
    for collection in &mut info.collection_backups {
        collection.l0_segments.clear();
        collection.partition_backups.iter_mut().for_each(|partition| partition.segment_backups.clear());
    }
    let mut value = serde_json::to_value(&info).unwrap_or_default();
    (value["progress"], value["state_code"]) = (100.into(), 2.into());
    without_password_hashes(value)
}

/// Empties the password hashes of Milvus's users, wherever a backup's description is in this value.
pub(super) fn without_password_hashes(mut value: Value) -> Value {
    let users = value.pointer_mut("/rbac_meta/users").and_then(Value::as_array_mut);
    for password in users.into_iter().flatten().filter_map(|user| user.get_mut("password")) {
        *password = "".into();
    }

    let clean = |inner: &mut Value| *inner = without_password_hashes(inner.take());
    match &mut value {
        Value::Array(items) => items.iter_mut().for_each(clean),
        Value::Object(fields) => fields.values_mut().for_each(clean),
        _ => {}
    }
    value
}

/// The state of one collection in a restore task.
pub(super) fn collection_task(name: &CollectionName, state: i32, why: &str, rows: Option<u64>) -> Value {
    json!({
        "state_code": state, "errorMessage": why, "target_db_name": name.database,
        "target_collection_name": name.name, "restored_rows": rows, "progress": if state == 2 { 100 } else { 0 },
    })
}
