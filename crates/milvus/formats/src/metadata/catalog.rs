//! The decoded metadata of one deployment, for summaries, reports and transforms.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::data::documents::foreign_folder;
use crate::ids::{CollectionId, DatabaseId, FieldId, HybridTs, IndexId, PartitionId, TaskId};
use crate::metadata::broadcast::is_finished_task;
use crate::metadata::doubt::{DoubtFinder, Doubts};
use crate::metadata::imports::{Import, ImportKeys};
use crate::metadata::key::Key;
use crate::metadata::queue::{QueueEvidence, QueueKind};
use crate::metadata::references::UnparsedKey;
use crate::metadata::roots::Roots;
use crate::metadata::segment::SegmentTable;
use crate::metadata::snapshot_jobs::SnapshotJobs;
use crate::metadata::value::{DROPPED_STATES, SNAPSHOT_COMMITTED, Value};
use crate::proto;

/// The ID of the default database, which may have no key.
pub const DEFAULT_DATABASE: DatabaseId = DatabaseId(1);

/// The metadata of one deployment at one revision.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Catalog {
    /// Database names by ID.
    pub databases: BTreeMap<DatabaseId, String>,
    /// Databases with encrypted objects. Reading them requires Milvus's cipher plug-in and its key management service.
    pub encrypted: BTreeSet<DatabaseId>,
    /// Number of complete snapshots of collections.
    pub snapshots: u64,
    /// The jobs that restore and export snapshots.
    pub snapshot_jobs: SnapshotJobs,
    /// Number of file resources uploaded by users for analyzers.
    pub file_resources: u64,
    pub collections: BTreeMap<CollectionId, Collection>,
    /// Segments, including dropped ones. Those of a committed import count as visible.
    pub segments: SegmentTable,
    /// For each channel, the time up to which its data is in object storage. A dropped channel has none.
    pub checkpoints: BTreeMap<String, HybridTs>,
    /// The checkpoints of the physical channels whose streaming nodes recover from their own state.
    pub node_checkpoints: BTreeMap<String, HybridTs>,
    /// What the keys say about the message queue.
    pub queue_evidence: QueueEvidence,
    /// Imports in progress.
    pub imports: BTreeMap<TaskId, Import>,
    /// Compaction tasks by plan ID.
    pub compactions: BTreeMap<TaskId, proto::CompactionTask>,
    /// Schema changes in progress (2.6).
    pub broadcasts: BTreeSet<String>,
    pub users: BTreeSet<String>,
    pub roles: BTreeSet<String>,
    /// The upper bound of all timestamps allocated so far, in milliseconds since the Unix epoch. Milvus saves it in
    /// advance.
    pub clock_ms: Option<u64>,
    /// Keys and values that could not be parsed.
    pub unparsed_keys: Vec<UnparsedKey>,
    /// The collections that are not fully understood.
    pub doubts: Doubts,
}

/// Builds a [`Catalog`] from the keys of one deployment, in any order.
#[derive(Debug)]
pub struct CatalogReader<'r> {
    roots: &'r Roots,
    catalog: Catalog,
    imports: ImportKeys,
    doubts: DoubtFinder,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Collection {
    /// The database; `None` in values older than databases.
    pub database: Option<DatabaseId>,
    pub name: String,
    pub state: CollectionState,
    /// Time of creation.
    pub created: HybridTs,
    /// The virtual channels, one per shard.
    pub channels: Vec<String>,
    /// Field names by ID.
    pub fields: BTreeMap<FieldId, String>,
    /// Partition names by ID.
    pub partitions: BTreeMap<PartitionId, String>,
    pub aliases: BTreeSet<String>,
    /// The indexes, without deleted ones.
    pub indexes: BTreeMap<IndexId, Index>,
    pub loaded: bool,
    /// Time to live of its rows in seconds, if set.
    pub ttl_secs: Option<u64>,
    /// The source of an external collection, without credentials.
    pub external: Option<String>,
    /// The partitions that are loaded.
    #[serde(skip)]
    pub loaded_partitions: BTreeSet<PartitionId>,
    /// The partitions that are being dropped. Their keys stay for hours.
    #[serde(skip)]
    pub dropped_partitions: BTreeSet<PartitionId>,
}

/// Why the rows of a collection cannot be brought back into a running Milvus.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ImportObstacle {
    /// The collection is an external collection.
    External,
    /// The collection's database is encrypted.
    Encrypted,
}

impl std::fmt::Display for ImportObstacle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::External => f.write_str("the rows of an external collection are not stored in Milvus"),
            Self::Encrypted => f.write_str("Milvus encrypts the files of the database"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CollectionState {
    /// Available.
    #[default]
    Created,
    /// Being created.
    Creating,
    /// Being dropped.
    Dropping,
    Dropped,
}

/// An index of a collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Index {
    pub name: String,
    /// The index type, as set by the user.
    pub kind: String,
}

impl Collection {
    /// Whether some of its existing partitions are loaded, but not all.
    pub(crate) fn is_partly_loaded(&self) -> bool {
        let mut existing = self.partitions.keys().filter(|id| !self.dropped_partitions.contains(id));
        !self.loaded_partitions.is_empty() && existing.any(|id| !self.loaded_partitions.contains(id))
    }
}

impl<'r> CatalogReader<'r> {
    /// A reader for the deployment at `roots`.
    pub fn new(roots: &'r Roots) -> Self {
        Self { roots, catalog: Catalog::default(), imports: ImportKeys::default(), doubts: DoubtFinder::default() }
    }

    /// Decodes a key of the deployment, and ignores any other.
    pub fn add(&mut self, raw: &[u8], value: &[u8]) {
        let Self { roots, catalog, imports, doubts } = self;
        let key = match Key::parse(roots, raw) {
            Ok(key) => key,
            Err(unknown) if roots.claim(raw).is_some() => {
                doubts.add_unknown(&unknown.key, value);
                return catalog.unparsed_keys.push(unknown.into());
            }
            Err(_) => return,
        };

        let decoded = Value::decode(&key, value);
        imports.add(&key, value);
        doubts.add(&key, value, decoded.as_ref().ok());
        match decoded {
            // Milvus keeps finished schema changes for a while, to recognize repetitions.
            Ok(_) if matches!(key, Key::BroadcastTask(_)) && is_finished_task(value) => {}
            Ok(decoded) => {
                catalog.queue_evidence.observe(roots, &key, &decoded);
                catalog.snapshot_jobs.observe(&key, value);
                catalog.take(key, decoded);
            }
            Err(bad) => catalog.unparsed_keys.push(bad.into()),
        }
    }

    /// The catalog of the keys so far.
    pub fn finish(self) -> Catalog {
        let mut catalog = self.catalog;
        catalog.imports = self.imports.into_imports();
        for import in catalog.imports.values().filter(|import| import.commit().is_some()) {
            catalog.segments.mark_committed(import);
        }
        catalog.doubts = self.doubts.finish(&catalog);
        catalog
    }
}

impl Catalog {
    /// Decodes the keys of the deployment at `roots` and ignores all others.
    pub fn read<B: AsRef<[u8]>>(roots: &Roots, pairs: impl IntoIterator<Item = (B, B)>) -> Catalog {
        let mut reader = CatalogReader::new(roots);
        pairs.into_iter().for_each(|(key, value)| reader.add(key.as_ref(), value.as_ref()));
        reader.finish()
    }

    /// The kind of the message queue, or `None` if no key shows it.
    pub fn queue(&self) -> Option<QueueKind> {
        self.queue_evidence.queue()
    }

    /// A collection's name with its database, for messages.
    pub fn name_of(&self, collection: CollectionId) -> String {
        let Some(found) = self.collections.get(&collection) else { return format!("collection {collection}") };
        let database = found.database.filter(|db| db.0 != 0).unwrap_or(DEFAULT_DATABASE);
        format!("{}.{}", self.name_of_database(database), found.name)
    }

    /// The doubts about collections that exist.
    #[must_use]
    pub fn doubts_of_existing(&self) -> Doubts {
        self.list_existing().filter_map(|(id, _)| Some((*id, self.doubts.of(*id)?.clone()))).collect()
    }

    fn list_existing(&self) -> impl Iterator<Item = (&CollectionId, &Collection)> {
        self.collections.iter().filter(|(_, one)| one.state == CollectionState::Created && !one.name.is_empty())
    }

    /// The existing collections whose rows cannot be imported or undone.
    pub fn list_import_obstacles(&self) -> BTreeMap<ImportObstacle, Vec<CollectionId>> {
        let mut found = BTreeMap::<_, Vec<_>>::new();
        for (id, collection) in self.list_existing() {
            let is_encrypted = collection.database.is_some_and(|database| self.encrypted.contains(&database));
            let obstacles = [
                collection.external.as_ref().map(|_| ImportObstacle::External),
                is_encrypted.then_some(ImportObstacle::Encrypted),
            ];
            obstacles.into_iter().flatten().for_each(|obstacle| found.entry(obstacle).or_default().push(*id));
        }
        found
    }

    /// A database's name, for messages.
    pub(crate) fn name_of_database(&self, id: DatabaseId) -> String {
        let unnamed = || if id == DEFAULT_DATABASE { "default".into() } else { format!("database {id}") };
        self.databases.get(&id).cloned().unwrap_or_else(unnamed)
    }

    fn take(&mut self, key: Key, value: Value) {
        match (key, value) {
            (Key::Database(id), Value::Database(db)) => {
                let is_encrypted = |one: &proto::KeyValuePair| one.key == "cipher.ezID" && !one.value.is_empty();
                if db.properties.iter().any(is_encrypted) {
                    self.encrypted.insert(id);
                }
                self.databases.insert(id, db.name);
            }
            (Key::Collection(database, id), Value::Collection(info)) => self.take_collection(database, id, info),
            (Key::Partition(collection, id), Value::Partition(partition)) => {
                let collection = self.collection(collection);
                collection.dropped_partitions.extend(DROPPED_STATES.contains(&partition.state).then_some(id));
                collection.partitions.insert(id, partition.partition_name);
            }
            (Key::Field(collection, id), Value::Field(field)) => {
                self.collection(collection).fields.insert(id, field.name);
            }
            (Key::Alias(_, name), Value::Alias(alias)) => {
                self.collection(CollectionId(alias.collection_id)).aliases.insert(name);
            }
            (Key::User(name), _) => {
                self.users.insert(name);
            }
            (Key::Role(name), _) => {
                self.roles.insert(name);
            }
            (Key::FieldIndex(collection, id), Value::FieldIndex(index)) if !index.deleted => {
                self.collection(collection).indexes.insert(id, index_of(index));
            }
            (Key::Snapshot(..), Value::Snapshot(snapshot)) if snapshot.state == SNAPSHOT_COMMITTED => {
                self.snapshots += 1
            }
            (Key::FileResource(_), Value::FileResource(_)) => self.file_resources += 1,
            (Key::CollectionLoad(id), _) => self.collection(id).loaded = true,
            (Key::PartitionLoad(collection, id), _) => {
                self.collection(collection).loaded_partitions.insert(id);
            }
            (Key::Segment(path), Value::Segment(segment)) => self.segments.get_or_leftover(path).take(*segment),
            (Key::Logs(kind, path, field), Value::Logs(logs)) => {
                self.segments.get_or_leftover(path).add(kind, field, &logs);
            }
            (Key::ChannelCheckpoint(channel), Value::Position(position)) if !HybridTs(position.timestamp).is_end() => {
                self.checkpoints.insert(channel, HybridTs(position.timestamp));
            }
            (Key::Wal(physical, _), Value::WalCheckpoint(checkpoint)) if checkpoint.has_own_state() => {
                self.node_checkpoints.insert(physical, HybridTs(checkpoint.time_tick));
            }
            (Key::CompactionTask(_, _, plan), Value::CompactionTask(task)) => {
                self.compactions.insert(plan, task);
            }
            (Key::BroadcastTask(id), _) => {
                self.broadcasts.insert(id);
            }
            (Key::Clock(name), Value::Clock(nanoseconds)) if name == "gid/timestamp" => {
                self.clock_ms = Some(nanoseconds / 1_000_000);
            }
            _ => {}
        }
    }

    fn take_collection(&mut self, database: Option<DatabaseId>, id: CollectionId, info: proto::CollectionInfo) {
        let collection = self.collection(id);
        collection.database = database;
        collection.name = info.schema.as_ref().map(|schema| schema.name.clone()).unwrap_or_default();
        collection.state = match info.state {
            1 => CollectionState::Creating,
            2 => CollectionState::Dropping,
            3 => CollectionState::Dropped,
            _ => CollectionState::Created,
        };
        collection.created = HybridTs(info.create_time);
        let source = info.schema.as_ref().map(|schema| schema.external_source.as_str()).filter(|at| !at.is_empty());
        collection.external = source.map(|at| foreign_folder(at).unwrap_or_else(|| at.to_owned()));
        collection.channels = info.virtual_channel_names;
        let ttl = info.properties.iter().find(|property| property.key == "collection.ttl.seconds");
        collection.ttl_secs = ttl.and_then(|property| property.value.parse().ok()).filter(|secs| *secs > 0);
        for field in info.schema.into_iter().flat_map(|schema| schema.fields) {
            collection.fields.entry(FieldId(field.field_id)).or_insert(field.name);
        }
        for (id, name) in info.partition_ids.into_iter().zip(info.partition_names) {
            collection.partitions.entry(PartitionId(id)).or_insert(name);
        }
    }

    fn collection(&mut self, id: CollectionId) -> &mut Collection {
        self.collections.entry(id).or_default()
    }
}

fn index_of(index: proto::FieldIndex) -> Index {
    let info = index.index_info.unwrap_or_default();
    let kind = info.index_params.iter().find(|pair| pair.key == "index_type");
    Index { name: info.index_name, kind: kind.map(|pair| pair.value.clone()).unwrap_or_default() }
}

/// Whether a task of an import in this state is pending, in progress, or to be tried again.
pub(crate) fn is_import_task_open(state: i32) -> bool {
    const FAILED: i32 = 3;
    const COMPLETED: i32 = 4;
    !matches!(state, FAILED | COMPLETED)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn a_dropped_partition_does_not_make_a_collection_partly_loaded() {
        for (state, is_partly_loaded) in [(0, true), (DROPPED_STATES[0], false)] {
            let partition = |state| proto::PartitionInfo { state, ..Default::default() }.encode_to_vec();
            let pairs = [
                ("root-coord/partitions/1/2", partition(0)),
                ("root-coord/partitions/1/3", partition(state)),
                ("querycoord-partition-loadinfo/1/2", Vec::new()),
            ];
            let pairs = pairs.map(|(key, value)| (format!("by-dev/meta/{key}").into_bytes(), value));
            let catalog = Catalog::read(&Roots::new("by-dev"), pairs);
            assert_eq!(catalog.collections[&CollectionId(1)].is_partly_loaded(), is_partly_loaded);
        }
    }
}
