//! The request of a restore that can be resumed by its ID. It is stored beside the journals, and has no credentials.
//!
//! ```text
//! <name>/eyrie/restores/task-<id>.json   deleted when the restore is complete, abandoned, or repeated by another run
//! ```

use std::collections::BTreeMap;
use std::fmt;

use eyrie_milvus_formats::logical::{CollectionName, Filter, Rename, Renames};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;
use futures::TryStreamExt;
use serde::{Deserialize, Serialize};

use crate::commands::restore::{Changes, Options, Resumption, Single, Without};
use crate::limits::TASK_ID_LEN_MAX;
use crate::repository::journal::FOLDER;
use crate::repository::read_record;
use crate::{Error, ErrorKind, Result};

/// The ID of a restore, or of a task of the REST API. It is a part of a file's name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskId(String);

impl TaskId {
    pub fn random() -> Self {
        Self(ids::random_hex(16))
    }

    /// Accepts an ID that a user has chosen.
    ///
    /// # Errors
    /// It is empty, too long, or has other characters than letters, digits, `-`, `_` and `.`.
    pub fn parse(text: &str) -> Result<Self> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if (1..=TASK_ID_LEN_MAX).contains(&text.len()) && text.bytes().all(is_allowed) && !text.starts_with('.') {
            return Ok(Self(text.to_owned()));
        }
        Err(Error::new(ErrorKind::Request, "the ID is not valid")
            .advise(format!("use up to {TASK_ID_LEN_MAX} letters, digits, `-`, `_` and `.`")))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// What a restore was asked to do.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct SavedRestore {
    pub(crate) id: TaskId,
    /// Host and port of Milvus.
    pub(crate) milvus: String,
    /// Each target, with the ID of the collection that had its name when the restore began.
    pub(crate) targets: BTreeMap<String, Option<i64>>,
    options: SavedOptions,
}

/// A release that does not know an option must not resume the restore without it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SavedOptions {
    source_filter: String,
    filter: String,
    /// Database and collection, old and new. Without a collection, a rule is for the database.
    renames: Vec<[(String, Option<String>); 2]>,
    suffix: String,
    rebuild_index: bool,
    use_auto_index: bool,
    meta_only: bool,
    drop_exist_collection: bool,
    drop_exist_index: bool,
    skip_create_collection: bool,
    rbac: bool,
    no_load: bool,
    max_shards: Option<i32>,
    without: Without,
    single: Vec<SavedChange>,
    cut: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct SavedChange {
    database: String,
    collection: String,
    shards: Option<i32>,
    description: Option<String>,
}

impl SavedRestore {
    /// Leaves out the keys of encrypted databases.
    pub(crate) fn new(id: TaskId, milvus: &str, targets: BTreeMap<String, Option<i64>>, options: &Options) -> Self {
        Self { id, milvus: milvus.to_owned(), targets, options: SavedOptions::of(options) }
    }

    /// The options that resume it.
    pub(crate) fn to_options(&self) -> Result<Options> {
        let saved = self.options.clone();
        let read_rule = |rule: [(String, Option<String>); 2]| match rule {
            [(from, Some(old)), (to, Some(new))] => {
                Rename::Collection(CollectionName::new(&from, &old), CollectionName::new(&to, &new))
            }
            [(from, _), (to, _)] => Rename::Database(from, to),
        };
        let read_change = |SavedChange { database, collection, shards, description }| {
            (CollectionName::new(&database, &collection), Single { shards, description })
        };

        Ok(Options {
            source_filter: Filter::parse(&saved.source_filter).map_err(Error::invalid)?,
            filter: Filter::parse(&saved.filter).map_err(Error::invalid)?,
            renames: Renames { rules: saved.renames.into_iter().map(read_rule).collect(), suffix: saved.suffix },
            rebuild_index: saved.rebuild_index,
            use_auto_index: saved.use_auto_index,
            meta_only: saved.meta_only,
            drop_exist_collection: saved.drop_exist_collection,
            drop_exist_index: saved.drop_exist_index,
            skip_create_collection: saved.skip_create_collection,
            rbac: saved.rbac,
            no_load: saved.no_load,
            keep_journal: false,
            changes: Changes {
                max_shards: saved.max_shards,
                without: saved.without,
                single: saved.single.into_iter().map(read_change).collect(),
                cut: saved.cut,
                keys: BTreeMap::new(),
            },
            resumption: Resumption::Resumed(self.id.clone()),
        })
    }

    /// Reads it from the folder of a backup.
    pub(crate) async fn read(folder: &Bucket, id: &TaskId) -> Result<Option<Self>> {
        Ok(read_record(folder, &key(id)).await?)
    }

    /// All that the folder of a backup has.
    pub(crate) async fn list(folder: &Bucket) -> Result<Vec<Self>> {
        let files: Vec<_> = folder.list(&prefix()).try_collect().await?;
        let mut all = Vec::new();
        for file in files {
            all.extend(read_record::<Self>(folder, &file.key).await?);
        }
        Ok(all)
    }

    pub(crate) async fn write(&self, folder: &Bucket) -> Result<()> {
        Ok(folder.put(&key(&self.id), serde_json::to_vec(self).unwrap_or_default()).await?)
    }

    pub(crate) async fn delete(folder: &Bucket, id: &TaskId) -> Result<()> {
        Ok(folder.delete(&key(id)).await?)
    }
}

impl SavedOptions {
    fn of(options: &Options) -> Self {
        let Changes { max_shards, without, single, cut, keys: _ } = options.changes.clone();
        let write_rule = |rule: &Rename| match rule.clone() {
            Rename::Collection(old, new) => [(old.database, Some(old.name)), (new.database, Some(new.name))],
            Rename::Database(old, new) => [(old, None), (new, None)],
        };
        let write_change = |(name, Single { shards, description }): (CollectionName, Single)| SavedChange {
            database: name.database,
            collection: name.name,
            shards,
            description,
        };

        Self {
            source_filter: write_filter(&options.source_filter),
            filter: write_filter(&options.filter),
            renames: options.renames.rules.iter().map(write_rule).collect(),
            suffix: options.renames.suffix.clone(),
            rebuild_index: options.rebuild_index,
            use_auto_index: options.use_auto_index,
            meta_only: options.meta_only,
            drop_exist_collection: options.drop_exist_collection,
            drop_exist_index: options.drop_exist_index,
            skip_create_collection: options.skip_create_collection,
            rbac: options.rbac,
            no_load: options.no_load,
            max_shards,
            without,
            single: single.into_iter().map(write_change).collect(),
            cut,
        }
    }
}

/// The text that [`Filter::parse`] reads.
fn write_filter(filter: &Filter) -> String {
    // no collection has an empty name
    let has_all = |database: &str| filter.has(&CollectionName::new(database, ""));
    let databases = filter.databases().map(|name| format!("{name}.{}", if has_all(name) { "*" } else { "" }));
    databases.chain(filter.named().map(|name| name.to_string())).collect::<Vec<_>>().join(",")
}

fn prefix() -> String {
    format!("{FOLDER}/task-")
}

fn key(id: &TaskId) -> String {
    format!("{}{id}.json", prefix())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_option_is_resumed_as_it_was_given() {
        let id = TaskId::parse("restore_2027-01.a").unwrap();
        let change = Single { shards: Some(2), description: Some("swim".into()) };
        let options = Options {
            source_filter: Filter::parse("zoo.*,empty.,birds,farm.hens").unwrap(),
            filter: Filter::parse("park.*").unwrap(),
            renames: Renames::parse("zoo.*:park.*,farm.hens:park.ducks", "_r").unwrap(),
            rebuild_index: true,
            use_auto_index: true,
            meta_only: true,
            drop_exist_collection: true,
            drop_exist_index: true,
            skip_create_collection: true,
            rbac: true,
            no_load: true,
            keep_journal: false,
            changes: Changes {
                max_shards: Some(4),
                without: Without { index_params: vec!["mmap".into()], ..Without::default() },
                single: [(CollectionName::new("park", "ducks"), change)].into(),
                cut: true,
                keys: BTreeMap::new(),
            },
            resumption: Resumption::Resumed(id.clone()),
        };

        for options in [Options { resumption: options.resumption.clone(), ..Options::default() }, options] {
            let file = serde_json::to_vec(&SavedRestore::new(id.clone(), "m:1", BTreeMap::new(), &options)).unwrap();
            let resumed = serde_json::from_slice::<SavedRestore>(&file).unwrap().to_options().unwrap();
            assert_eq!(format!("{resumed:?}"), format!("{options:?}"));
        }
    }

    #[test]
    fn an_id_names_no_other_file() {
        for text in ["", "..", "a/b", "a b", &"a".repeat(TASK_ID_LEN_MAX + 1)] {
            assert!(TaskId::parse(text).is_err(), "{text}");
        }
    }
}
