//! Derives the metadata of a logical backup from Milvus's keys. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_api::milvus_log::FieldIndex;
use eyrie_milvus_client::schema;
use eyrie_milvus_formats::catalog::DEFAULT_DATABASE;
use eyrie_milvus_formats::grants::{Grant, StoredGrants};
use eyrie_milvus_formats::ids::{CollectionId, DatabaseId, PartitionId, TaskId};
use eyrie_milvus_formats::imports::{Import, ImportKeys};
use eyrie_milvus_formats::logical::meta::{
    CollectionBackup, CollectionSchema, DatabaseBackup, FieldSchema, FunctionSchema, IndexInfo, KeyValue,
    PartitionBackup, SegmentBackup, StructArrayField,
};
use eyrie_milvus_formats::logical::stored_segments::{STORAGE_WITH_MANIFEST, StoredSegments};
use eyrie_milvus_formats::logical::{CollectionName, find_max_field_id};
use eyrie_milvus_formats::salvage::schema::FIELD_FIRST;
use eyrie_milvus_formats::value::TOMBSTONE;
use eyrie_milvus_formats::{Key, Roots, Value, proto};
use prost::Message;

use crate::commands::create::place_segments;
use crate::commands::restore::LoadSettings;
use crate::{Error, ErrorKind, Result};

/// The state of a collection, partition or alias that is neither being created nor dropped.
const CREATED: i32 = 0;
/// The property of a database whose binlogs are encrypted by Milvus.
const ENCRYPTION_ZONE: &str = "cipher.ezID";
/// The parameter with which Milvus marks a member that was added to a struct. It refuses that mark in a request.
const ADDED_MEMBER: &str = "__struct_sub_field_added__";

/// The keys of one Milvus, by collection.
#[derive(Debug, Default)]
pub struct StoredMetadata<'k> {
    databases: BTreeMap<DatabaseId, proto::DatabaseInfo>,
    /// The live collections.
    names: BTreeMap<CollectionId, (DatabaseId, String)>,
    keys: BTreeMap<CollectionId, Vec<(Key, &'k [u8])>>,
    grants: StoredGrants,
    imports: BTreeMap<TaskId, Import>,
}

/// A collection at one revision. Its binlogs have no paths and sizes yet.
#[derive(Debug, Clone, Default)]
pub struct ArchivedCollection {
    /// The collection's metadata.
    pub backup: CollectionBackup,
    pub database: DatabaseBackup,
    /// How it was loaded.
    pub load: LoadSettings,
    /// The grants on it.
    pub grants: BTreeSet<Grant>,
    /// The partition of each segment that is left out because its rows are in other segments.
    pub compacted: Vec<PartitionId>,
    /// The imports into it that were running or not committed, and whose rows are left out.
    pub unfinished_imports: Vec<TaskId>,
}

/// The value of a collection's key, with every field of its schema.
#[derive(Message)]
struct StoredSchema {
    #[prost(bytes, tag = "2")]
    schema: Vec<u8>,
}

/// The value of the key of a loaded collection.
#[derive(Message)]
struct StoredLoad {
    #[prost(int32, tag = "3")]
    replicas: i32,
    #[prost(int64, repeated, tag = "8")]
    fields: Vec<i64>,
}

/// The value of a replica's key.
#[derive(Message)]
struct StoredReplica {
    #[prost(string, tag = "4")]
    resource_group: String,
}

/// The decoded keys of one collection.
#[derive(Default)]
struct Parts {
    info: proto::CollectionInfo,
    schema: CollectionSchema,
    partitions: BTreeMap<i64, String>,
    indexes: Vec<FieldIndex>,
    aliases: BTreeSet<String>,
    /// `None` if it is not loaded.
    load: Option<StoredLoad>,
    /// The resource group of each replica.
    resource_groups: Vec<String>,
    loaded_partitions: BTreeSet<i64>,
    segments: StoredSegments,
}

impl<'k> StoredMetadata<'k> {
    /// Sorts the keys of the Milvus at `roots`, and ignores all others.
    pub fn read(roots: &Roots, pairs: impl Iterator<Item = (&'k [u8], &'k [u8])>) -> Self {
        let mut metadata = Self::default();
        let mut imports = ImportKeys::default();
        for (key, value) in pairs.filter(|(_, value)| *value != TOMBSTONE) {
            let Ok(key) = Key::parse(roots, key) else { continue };
            imports.add(&key, value);
            if let Some(owner) = metadata.take_owner(&key, value) {
                metadata.keys.entry(owner).or_default().push((key, value));
            }
        }
        metadata.imports = imports.into_imports();
        metadata
    }

    /// The live collections.
    pub fn collections(&self) -> impl Iterator<Item = (CollectionId, CollectionName)> {
        let named =
            |(database, name): &(DatabaseId, String)| CollectionName::new(&self.database(*database).db_name, name);
        self.names.iter().map(move |(id, name)| (*id, named(name)))
    }

    /// The ID of a collection's live partition.
    pub fn partition_id(&self, collection: CollectionId, name: &str) -> Option<i64> {
        let partitions = self.parts(collection).ok()?.partitions;
        partitions.into_iter().find_map(|(id, found)| (found == name).then_some(id))
    }

    /// Describes a live collection.
    ///
    /// # Errors
    /// One of its values is invalid, or Milvus cannot import its rows.
    pub fn describe(&self, id: CollectionId) -> Result<ArchivedCollection> {
        let (database, name) = self.names.get(&id).cloned().unwrap_or((DEFAULT_DATABASE, String::new()));
        let database = self.database(database);
        let mut parts = self.parts(id)?;
        let is_external = !parts.schema.external_source.is_empty();
        let max_field_id = find_max_field_id(&pairs(&parts.info.properties));
        let schema = user_schema(std::mem::take(&mut parts.schema), max_field_id);
        let index_infos = parts.take_indexes(&schema);
        let stored = parts.load.as_ref();
        let load = stored.map(|load| LoadSettings::new(&schema, load.replicas, &parts.resource_groups, &load.fields));
        let grants = self.grants.list(&CollectionName::new(&database.db_name, &name));
        let selected = parts.segments.select();

        let mut backup = CollectionBackup {
            collection_id: id.0,
            db_name: database.db_name.clone(),
            db_id: database.db_id,
            collection_name: name,
            shards_num: parts.info.shards_num,
            consistency_level: parts.info.consistency_level,
            has_index: !index_infos.is_empty(),
            index_infos,
            load_state: load_state(load.is_some()),
            partition_backups: parts.partition_backups(id),
            properties: pairs(&parts.info.properties),
            created_timestamp: parts.info.create_time,
            virtual_channel_names: parts.info.virtual_channel_names,
            physical_channel_names: parts.info.physical_channel_names,
            aliases: parts.aliases.into_iter().collect(),
            schema: Some(schema),
            ..CollectionBackup::default()
        };
        // the segments of a dropped partition stay live for a while
        place_segments(&mut backup, selected.segments);

        let collection = ArchivedCollection {
            backup,
            database,
            load: load.unwrap_or_default(),
            grants,
            compacted: selected.compacted,
            unfinished_imports: self.list_unfinished_imports(id),
        };
        collection.check_importable(is_external).map(|()| collection)
    }

    fn list_unfinished_imports(&self, id: CollectionId) -> Vec<TaskId> {
        let own = self.imports.iter().filter(|(_, import)| import.collection_id == id);
        own.filter(|(_, import)| import.commit().is_none()).map(|(job, _)| *job).collect()
    }

    /// Records the names in a key, and returns the collection that needs it.
    fn take_owner(&mut self, key: &Key, value: &[u8]) -> Option<CollectionId> {
        self.grants.add(key, value);
        match key {
            Key::Database(id) => {
                self.databases.insert(*id, proto::DatabaseInfo::decode(value).ok()?);
                None
            }
            Key::Collection(database, id) => {
                let info = proto::CollectionInfo::decode(value).ok().filter(|info| info.state == CREATED)?;
                let database = database.filter(|database| database.0 != 0).unwrap_or(DEFAULT_DATABASE);
                self.names.insert(*id, (database, info.schema?.name));
                Some(*id)
            }
            Key::Alias(..) => proto::AliasInfo::decode(value).ok().map(|alias| CollectionId(alias.collection_id)),
            Key::Segment(path) | Key::Logs(_, path, _) => Some(path.collection),
            Key::Partition(id, _)
            | Key::Field(id, _)
            | Key::StructField(id, _)
            | Key::Function(id, _)
            | Key::FieldIndex(id, _)
            | Key::CollectionLoad(id)
            | Key::Replica(id, _)
            | Key::PartitionLoad(id, _) => Some(*id),
            _ => None,
        }
    }

    fn database(&self, id: DatabaseId) -> DatabaseBackup {
        let (db_name, properties) = match self.databases.get(&id) {
            Some(info) => (info.name.clone(), pairs(&info.properties)),
            None if id == DEFAULT_DATABASE => ("default".to_owned(), Vec::new()),
            None => (format!("database_{id}"), Vec::new()),
        };
        DatabaseBackup { db_name, db_id: id.0, properties, ..DatabaseBackup::default() }
    }

    fn parts(&self, id: CollectionId) -> Result<Parts> {
        let mut parts = Parts::default();
        for (key, value) in self.keys.get(&id).into_iter().flatten() {
            parts.take(key, value).map_err(|why| {
                Error::new(ErrorKind::Damaged, format!("cannot read the value of {key}: {why}"))
                    .advise("choose another point in time, or use a newer version of eyrie")
            })?;
        }
        for import in self.imports.values() {
            parts.segments.finish_commit(import);
        }
        Ok(parts)
    }
}

impl Parts {
    fn take(&mut self, key: &Key, value: &[u8]) -> Result<(), Box<dyn std::error::Error>> {
        match (key, Value::decode(key, value)?) {
            (_, Value::Collection(info)) => {
                let mut schema = CollectionSchema::decode(&StoredSchema::decode(value)?.schema)?;
                schema.fields.append(&mut self.schema.fields);
                schema.functions.append(&mut self.schema.functions);
                schema.struct_array_fields.append(&mut self.schema.struct_array_fields);
                self.partitions.extend(info.partition_ids.iter().copied().zip(info.partition_names.iter().cloned()));
                self.schema = schema;
                self.info = info;
            }
            (Key::Field(..), _) => self.schema.fields.push(FieldSchema::decode(value)?),
            (Key::StructField(..), _) => self.schema.struct_array_fields.push(StructArrayField::decode(value)?),
            (Key::Function(..), _) => self.schema.functions.push(FunctionSchema::decode(value)?),
            (Key::FieldIndex(..), _) => self.indexes.push(Message::decode(value)?),
            (Key::Partition(_, id), Value::Partition(partition)) if partition.state == CREATED => {
                self.partitions.insert(id.0, partition.partition_name);
            }
            (Key::Alias(_, name), Value::Alias(alias)) if alias.state == CREATED => {
                self.aliases.insert(name.clone());
            }
            (Key::CollectionLoad(_), _) => self.load = Some(Message::decode(value)?),
            (Key::Replica(..), _) => {
                self.resource_groups.extend(StoredReplica::decode(value).map(|one| one.resource_group))
            }
            (Key::PartitionLoad(_, id), _) => {
                self.loaded_partitions.insert(id.0);
            }
            (_, value) => self.segments.add(key, value),
        }
        Ok(())
    }

    fn take_indexes(&mut self, schema: &CollectionSchema) -> Vec<IndexInfo> {
        let live = self.indexes.drain(..).filter(|index| !index.deleted).filter_map(|index| index.index_info);
        let described = live.map(|index| {
            // Milvus adds defaults to the parameters, some of which it refuses in a request
            let params = if index.user_index_params.is_empty() { index.index_params } else { index.user_index_params };
            schema::index(field_name(schema, index.field_id), index.index_name, params)
        });
        described.collect()
    }

    fn partition_backups(&self, collection: CollectionId) -> Vec<PartitionBackup> {
        let is_loaded = |id| self.loaded_partitions.is_empty() || self.loaded_partitions.contains(id);
        let partitions = self.partitions.iter().map(|(id, name)| PartitionBackup {
            partition_id: *id,
            partition_name: name.clone(),
            collection_id: collection.0,
            load_state: load_state(self.load.is_some() && is_loaded(id)),
            ..PartitionBackup::default()
        });
        partitions.collect()
    }
}

impl ArchivedCollection {
    pub fn name(&self) -> CollectionName {
        CollectionName::new(&self.backup.db_name, &self.backup.collection_name)
    }

    /// Removes all other partitions.
    ///
    /// # Errors
    /// It has no such partition, or a partition key.
    pub fn keep_partition(&mut self, name: &str) -> Result<()> {
        let collection = self.name();
        if self.backup.fields().any(|field| field.is_partition_key) {
            let what = format!("{collection} has a partition key, so Milvus manages its partitions");
            return Err(Error::new(ErrorKind::Request, what).advise("select the complete collection, not a partition"));
        }
        let partitions = &mut self.backup.partition_backups;
        let Some(mut partition) = partitions.iter().find(|one| one.partition_name == name).cloned() else {
            let names: Vec<&str> = partitions.iter().map(|one| one.partition_name.as_str()).collect();
            let what = format!("{collection} has no partition {name} at this point in time, only {}", names.join(", "));
            return Err(Error::new(ErrorKind::NotFound, what)
                .advise("check the name, or choose a point in time before the partition was dropped"));
        };

        // In an existing collection, these deletes must not reach the other partitions.
        partition.segment_backups.append(&mut self.backup.l0_segments);
        self.compacted.retain(|id| id.0 == partition.partition_id);
        self.backup.load_state.clone_from(&partition.load_state);
        self.backup.partition_backups = vec![partition];
        Ok(())
    }

    fn check_importable(&self, is_external: bool) -> Result<()> {
        let is_encrypted = |pair: &KeyValue| pair.key == ENCRYPTION_ZONE && !pair.value.is_empty();
        let is_unreadable = |one: &SegmentBackup| one.storage_version >= STORAGE_WITH_MANIFEST && one.folder.is_none();
        let why = if is_external {
            "it is an external collection, whose rows are not stored in Milvus"
        } else if self.database.properties.iter().any(is_encrypted) {
            "Milvus encrypts the binlogs of its database"
        } else if self.backup.segments().any(is_unreadable) {
            "it has segments whose manifest is not in the format of Milvus 3.0"
        } else {
            return Ok(());
        };
        Err(Error::new(ErrorKind::Unsupported, format!("Milvus cannot import {} from the archive: {why}", self.name()))
            .advise("copy the collection from a second Milvus, as docs/runbooks/collection-dropped.md describes"))
    }
}

/// The schema as Milvus's API returns it: without system fields, and with the plain names of fields in structs.
/// It has the dynamic field only if the other IDs do not imply that of this field.
fn user_schema(mut stored: CollectionSchema, max_field_id: i64) -> CollectionSchema {
    let dynamic_id = stored.fields.iter().filter(|field| field.is_dynamic).map(|field| field.field_id).max();
    stored.enable_dynamic_field |= dynamic_id.is_some();
    stored.fields.retain(|field| field.field_id >= FIELD_FIRST && !field.is_dynamic);
    stored.fields.sort_by_key(|field| field.field_id);
    stored.fields.dedup_by_key(|field| field.field_id);
    stored.functions.sort_by_key(|function| function.id);
    // Milvus keeps the key of a dropped function, but its field is no output any more, or that of a newer function.
    let mut outputs: BTreeSet<_> =
        stored.fields.iter().filter(|field| field.is_function_output).map(|field| &field.name).collect();
    stored.functions.reverse();
    stored.functions.retain(|function| function.output_field_names.iter().all(|name| outputs.remove(name)));
    stored.functions.reverse();
    stored.struct_array_fields.sort_by_key(|array| array.field_id);
    for field in stored.struct_array_fields.iter_mut().flat_map(|array| &mut array.fields) {
        if let Some((_, plain)) = field.name.strip_suffix(']').and_then(|name| name.split_once('[')) {
            field.name = plain.to_owned();
        }
        field.type_params.retain(|pair| pair.key != ADDED_MEMBER);
    }

    if let Some(id) = dynamic_id.filter(|id| stored.is_dynamic_id_ambiguous(max_field_id.max(*id))) {
        stored.set_dynamic_field(id);
    }
    stored
}

/// The name by which an index names a field. Only the dynamic field is not in the schema.
fn field_name(schema: &CollectionSchema, id: i64) -> String {
    let field = schema.list_stored_fields().into_iter().find(|field| field.field_id == id);
    field.map_or_else(|| "$meta".to_owned(), |field| field.name)
}

fn load_state(is_loaded: bool) -> String {
    if is_loaded { "Loaded" } else { "NotLoad" }.to_owned()
}

fn pairs(pairs: &[proto::KeyValuePair]) -> Vec<KeyValue> {
    pairs.iter().map(|pair| KeyValue { key: pair.key.clone(), value: pair.value.clone() }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_was_added_to_a_struct_is_described_like_the_others() {
        let parameter = |key: &str| KeyValue { key: key.into(), value: "8".into() };
        let type_params = vec![parameter("max_length"), parameter(ADDED_MEMBER)];
        let fields = vec![FieldSchema { name: "clips[lang]".into(), type_params, ..FieldSchema::default() }];
        let struct_array_fields = vec![StructArrayField { fields, ..StructArrayField::default() }];

        let schema = user_schema(CollectionSchema { struct_array_fields, ..CollectionSchema::default() }, 0);

        let member = &schema.struct_array_fields[0].fields[0];
        assert_eq!((member.name.as_str(), &member.type_params[..]), ("lang", &[parameter("max_length")][..]));
    }

    #[test]
    fn the_dynamic_field_keeps_its_id_after_the_drop_of_another_field() {
        for (id, max_field_id, field_count) in [(101, 101, 1), (102, 0, 2), (101, 102, 2)] {
            let key = FieldSchema { field_id: 100, ..FieldSchema::default() };
            let dynamic = FieldSchema { field_id: id, is_dynamic: true, ..FieldSchema::default() };

            let schema =
                user_schema(CollectionSchema { fields: vec![key, dynamic], ..Default::default() }, max_field_id);

            let stored = schema.list_stored_fields().into_iter().find(|field| field.is_dynamic).unwrap();
            assert_eq!((stored.field_id, schema.fields.len()), (id, field_count));
        }
    }
}
