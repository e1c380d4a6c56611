//! Builds the DDL messages with which the source created its databases, collections and users.

use std::collections::BTreeMap;

use eyrie_api::milvus_log as log;
use eyrie_milvus_client::schema;
use eyrie_milvus_formats::logical::is_load_wanted;
use eyrie_milvus_formats::logical::meta::{
    CollectionBackup, CollectionSchema, DatabaseBackup, FieldSchema, IndexInfo, KeyValue, PartitionBackup, RbacMeta,
};

use super::message::{Broadcast, MessageType};
use crate::Result;

/// `msg_type` of the two message bodies that include it.
const CREATE_COLLECTION: i32 = 100;
const IMPORT: i32 = 408;
/// Property with the consistency level of a new collection.
const CONSISTENCY_LEVEL: &str = "consistency_level";
const CONSISTENCY_LEVELS: [&str; 5] = ["Strong", "Session", "Bounded", "Eventually", "Customized"];
/// System columns that Milvus adds to each collection: id, name, description.
const SYSTEM_FIELDS: [(i64, &str, &str); 2] = [(0, "RowID", "row id"), (1, "Timestamp", "time stamp")];
const INT64: i32 = 5;
/// `old_collection_id` of a new alias.
const NO_COLLECTION: i64 = -1;

/// A collection and its database.
pub(super) struct Source<'b> {
    /// The control channel, which carries DDL messages.
    pub(super) control: &'b str,
    pub(super) database_id: i64,
    pub(super) collection: &'b CollectionBackup,
}

/// An import of binlogs that Milvus can read.
pub(super) struct Import {
    pub(super) job: i64,
    pub(super) partition: i64,
    pub(super) options: BTreeMap<String, String>,
    /// The folders of each segment.
    pub(super) files: Vec<Vec<String>>,
}

pub(super) fn create_database(control: &str, database: &DatabaseBackup) -> Broadcast {
    let header = log::CreateDatabaseHeader { db_name: database.db_name.clone(), db_id: database.db_id };
    let body = log::CreateDatabaseBody { properties: schema::pairs_back(&database.properties) };
    Broadcast::new(MessageType::CreateDatabase, &header, &body, [control.to_owned()])
}

pub(super) fn restore_rbac(control: &str, rbac: &RbacMeta) -> Broadcast {
    let body = log::RestoreRbacBody { rbac_meta: Some(schema::rbac_back(rbac)) };
    Broadcast::new(MessageType::RestoreRbac, &(), &body, [control.to_owned()])
}

impl Source<'_> {
    fn control(&self) -> [String; 1] {
        [self.control.to_owned()]
    }

    fn partition_ids(&self) -> Vec<i64> {
        self.collection.partition_backups.iter().map(|partition| partition.partition_id).collect()
    }

    /// # Errors
    /// A default value can't be read.
    pub(super) fn create(&self, tick: u64) -> Result<Broadcast> {
        let collection = self.collection;
        let mut schema = self.schema();
        for pair in collection.properties.iter().cloned() {
            if !schema.properties.iter().any(|known| known.key == pair.key) {
                schema.properties.push(pair);
            }
        }
        let level = usize::try_from(collection.consistency_level).ok().and_then(|n| CONSISTENCY_LEVELS.get(n));
        schema.properties.retain(|pair| pair.key != CONSISTENCY_LEVEL);
        schema.properties.push(KeyValue {
            key: CONSISTENCY_LEVEL.to_owned(),
            value: (*level.unwrap_or(&CONSISTENCY_LEVELS[2])).to_owned(),
        });
        schema.fields.extend(SYSTEM_FIELDS.map(|(field_id, name, description)| FieldSchema {
            field_id,
            name: name.to_owned(),
            description: description.to_owned(),
            data_type: INT64,
            ..FieldSchema::default()
        }));
        let header = log::CreateCollectionHeader {
            collection_id: collection.collection_id,
            partition_ids: self.partition_ids(),
            db_id: self.database_id,
        };
        let name = |partition: &PartitionBackup| partition.partition_name.clone();
        let body = log::CreateCollectionBody {
            base: Some(log::MsgBase { msg_type: CREATE_COLLECTION, timestamp: tick }),
            db_name: collection.database().to_owned(),
            collection_name: collection.collection_name.clone(),
            db_id: self.database_id,
            collection_id: collection.collection_id,
            virtual_channel_names: collection.virtual_channel_names.clone(),
            physical_channel_names: collection.physical_channel_names.clone(),
            partition_ids: self.partition_ids(),
            partition_names: collection.partition_backups.iter().map(name).collect(),
            collection_schema: schema.encode().map_err(schema::refuse_encoding)?,
        };
        let channels = self.collection.virtual_channel_names.iter().cloned().chain(self.control());
        Ok(Broadcast::new(MessageType::CreateCollection, &header, &body, channels))
    }

    pub(super) fn create_index(&self, index: &IndexInfo) -> Broadcast {
        let header = log::CreateIndexHeader {
            db_id: self.database_id,
            collection_id: self.collection.collection_id,
            field_id: index.field_id,
            index_id: index.index_id,
            index_name: index.index_name.clone(),
        };
        let info = log::IndexInfo {
            collection_id: self.collection.collection_id,
            field_id: index.field_id,
            index_name: index.index_name.clone(),
            index_id: index.index_id,
            type_params: schema::pairs_back(&index.type_params),
            index_params: schema::pairs_back(&index.index_params),
            is_auto_index: index.is_auto_index,
            user_index_params: schema::pairs_back(&index.user_index_params),
            min_index_version: index.min_index_version,
            max_index_version: index.max_index_version,
        };
        let field_index = log::FieldIndex { index_info: Some(info), deleted: false, create_time: index.create_time };
        let body = log::CreateIndexBody { field_index: Some(field_index) };
        Broadcast::new(MessageType::CreateIndex, &header, &body, self.control())
    }

    pub(super) fn create_alias(&self, alias: &str) -> Broadcast {
        let header = log::AlterAliasHeader {
            db_id: self.database_id,
            db_name: self.collection.database().to_owned(),
            collection_id: self.collection.collection_id,
            collection_name: self.collection.collection_name.clone(),
            alias: alias.to_owned(),
            old_collection_id: NO_COLLECTION,
        };
        Broadcast::new(MessageType::AlterAlias, &header, &(), self.control())
    }

    /// # Errors
    /// A default value can't be read.
    pub(super) fn import(&self, tick: u64, import: &Import) -> Result<Broadcast> {
        let files = (1..).zip(&import.files).map(|(id, paths)| log::ImportFile { id, paths: paths.clone() });
        let body = log::ImportBody {
            base: Some(log::MsgBase { msg_type: IMPORT, timestamp: tick }),
            db_name: self.collection.database().to_owned(),
            collection_name: self.collection.collection_name.clone(),
            collection_id: self.collection.collection_id,
            partition_ids: vec![import.partition],
            options: import.options.clone(),
            files: files.collect(),
            schema: self.schema().encode().map_err(schema::refuse_encoding)?,
            job_id: import.job,
        };
        Ok(Broadcast::new(MessageType::Import, &(), &body, self.collection.virtual_channel_names.clone()))
    }

    pub(super) fn commit_import(&self, job_id: i64) -> Broadcast {
        let header = log::CommitImportHeader { collection_id: self.collection.collection_id, job_id };
        Broadcast::new(MessageType::CommitImport, &header, &(), self.collection.virtual_channel_names.clone())
    }

    /// Loads the partitions that were loaded, with the replica number configured in the target.
    pub(super) fn load(&self) -> Broadcast {
        let partitions = &self.collection.partition_backups;
        let loaded = |partition: &&PartitionBackup| is_load_wanted(&partition.load_state);
        let mut partition_ids: Vec<i64> = partitions.iter().filter(loaded).map(|one| one.partition_id).collect();
        if partition_ids.is_empty() {
            partition_ids = self.partition_ids();
        }
        partition_ids.sort_unstable();
        let indexes: BTreeMap<i64, i64> =
            self.collection.index_infos.iter().map(|index| (index.field_id, index.index_id)).collect();
        let fields = self.collection.schema.iter().flat_map(all_fields);
        let load_fields = fields.map(|field_id| log::LoadFieldConfig {
            field_id,
            index_id: indexes.get(&field_id).copied().unwrap_or_default(),
        });
        let header = log::AlterLoadConfigHeader {
            db_id: self.database_id,
            collection_id: self.collection.collection_id,
            partition_ids,
            load_fields: load_fields.collect(),
            use_local_replica_config: true,
        };
        Broadcast::new(MessageType::AlterLoadConfig, &header, &(), self.control())
    }

    /// The schema with field ids and, if dynamic fields are enabled, the hidden field that stores them.
    fn schema(&self) -> CollectionSchema {
        let Some(schema) = &self.collection.schema else { return CollectionSchema::default() };
        let mut made = schema::for_creation(schema, &self.collection.collection_name);
        // The source's inserts name this version, and a standby with another one rejects them.
        made.version = schema.version;
        for field in schema.fields.iter().filter(|field| field.is_dynamic) {
            let later = |other: &FieldSchema| other.field_id > field.field_id;
            let place = made.fields.iter().position(later).unwrap_or(made.fields.len());
            made.fields.insert(place, field.clone());
        }
        made
    }
}

/// The ids of all fields, including those in struct fields.
fn all_fields(schema: &CollectionSchema) -> impl Iterator<Item = i64> {
    let nested = schema.struct_array_fields.iter().flat_map(|array| &array.fields);
    schema.fields.iter().chain(nested).map(|field| field.field_id)
}
