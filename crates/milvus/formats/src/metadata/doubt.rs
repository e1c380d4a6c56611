//! Decides which collections this release does not fully understand.
//!
//! A backup copies whatever Milvus has. But a count, an edit or a promise is right only if nothing unknown concerns its
//! collection. Every command asks [`Doubts`] first. Of a doubted collection, it reports nothing as verified, and it drops
//! or overwrites nothing on the strength of what it has read.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use prost::encoding::decode_varint;
use serde::Serialize;

use super::broadcast::{Broadcast, BroadcastKind, collection_of_channel};
use super::catalog::Catalog;
use super::imports::JOB_OF_TASK;
use super::key::{ImportWork, Key};
use super::references::{References, STORAGE_VERSIONS, UnparsedKey};
use super::value::{TOMBSTONE, Value};
use super::wire::read_id;
use crate::data::wal::{Body, LogMessage, Properties, Replay, SHARD};
use crate::ids::{CollectionId, TaskId, physical_of};
use crate::known::{UnknownField, find_unknown};

/// Milvus's IDs are hybrid timestamps. A smaller or larger number in an unknown value is something else.
const ID_RANGE: std::ops::Range<i64> = 1 << 40..1 << 62;

/// Something of a collection that this release does not understand. Formats as a noun.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Doubt {
    /// A key of an unknown class.
    Key(String),
    /// The value of this key, which cannot be decoded.
    Value(String),
    /// A field in its metadata or in one of its messages.
    Field(UnknownField),
    /// A change with this type of message.
    Change(u64),
    /// The format of a segment.
    StorageVersion(i64),
    /// A message in its queue of an unknown type or form.
    Message,
    /// This manifest, or file of a snapshot, with the reason why it cannot be read.
    Document { path: String, what: String },
}

/// The first doubt about each collection that has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Doubts(BTreeMap<CollectionId, Doubt>);

/// Collects the doubts in the keys of one Milvus, in any order.
#[derive(Debug, Default)]
pub(crate) struct DoubtFinder {
    found: Doubts,
    /// These matter only while their import is in progress.
    of_imports: BTreeMap<TaskId, Doubt>,
    unknown_keys: Vec<String>,
    /// What the unknown keys mention, each with the position of the first such key.
    mentioned_ids: BTreeMap<i64, usize>,
    mentioned_names: BTreeMap<String, usize>,
}

impl Doubts {
    /// Why claims about a collection cannot be made; `None` if it is understood.
    #[must_use]
    pub fn of(&self, collection: CollectionId) -> Option<&Doubt> {
        self.0.get(&collection)
    }

    /// The doubted collections.
    pub fn iter(&self) -> impl Iterator<Item = (CollectionId, &Doubt)> {
        self.0.iter().map(|(collection, doubt)| (*collection, doubt))
    }

    /// The doubted collections, by their doubt.
    #[must_use]
    pub fn by_reason(&self) -> BTreeMap<&Doubt, Vec<CollectionId>> {
        let mut reasons = BTreeMap::<_, Vec<_>>::new();
        self.iter().for_each(|(collection, doubt)| reasons.entry(doubt).or_default().push(collection));
        reasons
    }

    /// Takes a message that the binlogs may lack. One that names no collection concerns all those of its physical channel.
    pub fn add_message(&mut self, replay: &Replay, physical: &str, message: &LogMessage<'_>, properties: &Properties) {
        let may_lack = replay.may_lack(physical, message.time);
        let doubt = match (message.body, Broadcast::of_message(properties).map(|broadcast| broadcast.kind)) {
            (Body::Insert(_) | Body::Delete(_), _) => {
                let found = replay.accepts(physical, message).then(|| message.find_doubt());
                return found.flatten().into_iter().for_each(|(collection, doubt)| self.add(collection, doubt));
            }
            (_, Some(BroadcastKind::Unknown(number))) if may_lack => Doubt::Change(number),
            (Body::Unknown, _) if may_lack => Doubt::Message,
            (Body::Unreadable, _) if !(message.payload.is_empty() && properties.is_empty()) => Doubt::Message,
            _ => return,
        };

        let named = properties.get(SHARD).and_then(|shard| collection_of_channel(shard));
        match named.or_else(|| Broadcast::of_message(properties)?.collection) {
            Some(collection) => self.add(collection, doubt),
            None => replay.collections_of(physical).for_each(|collection| self.add(collection, doubt.clone())),
        }
    }

    /// Takes the documents that cannot be read. The path of each has the ID of its collection.
    pub fn add_documents(&mut self, references: &References, catalog: &Catalog) {
        for unparsed in references.unparsed_keys() {
            let UnparsedKey::Document { path, what } = unparsed else { continue };
            for id in list_decimals(path.as_bytes()).map(CollectionId).filter(|id| catalog.collections.contains_key(id))
            {
                self.add(id, Doubt::Document { path: path.clone(), what: what.clone() });
            }
        }
    }

    /// Records a doubt, unless the collection has one.
    fn add(&mut self, collection: CollectionId, doubt: Doubt) {
        self.0.entry(collection).or_insert(doubt);
    }
}

impl FromIterator<(CollectionId, Doubt)> for Doubts {
    fn from_iter<I: IntoIterator<Item = (CollectionId, Doubt)>>(doubts: I) -> Self {
        Self(doubts.into_iter().collect())
    }
}

impl DoubtFinder {
    /// Takes a key of a known class, with its value if that can be decoded.
    pub(crate) fn add(&mut self, key: &Key, value: &[u8], decoded: Option<&Value>) {
        if matches!(decoded, Some(Value::WalCheckpoint(checkpoint)) if checkpoint.has_own_state()) {
            // Rows and deletes before such a checkpoint may be in files that only the node's keys name.
            return self.add_unknown(&key.to_string(), &[]);
        }
        let doubt = match decoded {
            None => Some(Doubt::Value(key.to_string())),
            Some(Value::Segment(segment)) if !STORAGE_VERSIONS.contains(&segment.storage_version) => {
                Some(Doubt::StorageVersion(segment.storage_version))
            }
            Some(_) => find_unknown_field(key, value).map(Doubt::Field),
        };

        match (key, doubt) {
            (Key::BroadcastTask(_), _) => {
                if let Some(Broadcast { kind: BroadcastKind::Unknown(number), collection: Some(collection), .. }) =
                    Broadcast::of_open_task(value)
                {
                    self.found.add(collection, Doubt::Change(number));
                }
            }
            (_, None) => {}
            (Key::ImportJob(job), Some(doubt)) => drop(self.of_imports.insert(*job, doubt)),
            (Key::ImportTask(_) | Key::ImportWork(..), Some(doubt)) => {
                self.of_imports.insert(TaskId(read_id(value, JOB_OF_TASK)), doubt);
            }
            (_, Some(doubt)) => owner_of(key).into_iter().for_each(|owner| self.found.add(owner, doubt.clone())),
        }
    }

    /// Takes a key of an unknown class. It concerns each collection that its name or its value mentions.
    pub(crate) fn add_unknown(&mut self, key: &str, value: &[u8]) {
        let position = self.unknown_keys.len();
        self.unknown_keys.push(key.to_owned());

        let as_varints = (0..value.len()).filter_map(|start| decode_varint(&mut &value[start..]).ok());
        let in_value = as_varints.map(u64::cast_signed).chain(list_decimals(value)).filter(|id| ID_RANGE.contains(id));
        for id in list_decimals(key.as_bytes()).chain(in_value) {
            self.mentioned_ids.entry(id).or_insert(position);
        }
        for name in key.split('/') {
            self.mentioned_names.entry(name.to_owned()).or_insert(position);
        }
    }

    /// The doubts, once `catalog` has all keys.
    pub(crate) fn finish(self, catalog: &Catalog) -> Doubts {
        let Self { mut found, mut of_imports, unknown_keys, mentioned_ids, mentioned_names } = self;
        for (job, import) in &catalog.imports {
            of_imports.remove(job).into_iter().for_each(|doubt| found.add(import.collection_id, doubt));
        }
        if unknown_keys.is_empty() {
            return found;
        }

        let mut add = |collection: CollectionId, position: Option<&usize>| {
            position.into_iter().for_each(|position| found.add(collection, Doubt::Key(unknown_keys[*position].clone())))
        };
        for (id, collection) in &catalog.collections {
            let partitions = collection.partitions.keys().map(|partition| partition.0);
            let ids = [id.0].into_iter().chain(partitions).chain(collection.indexes.keys().map(|index| index.0));
            ids.for_each(|own| add(*id, mentioned_ids.get(&own)));

            let names: BTreeSet<&str> = collection.channels.iter().map(|channel| physical_of(channel)).collect();
            names.into_iter().chain([collection.name.as_str()]).for_each(|name| add(*id, mentioned_names.get(name)));
        }
        for (path, _) in catalog.segments.iter() {
            add(path.collection, mentioned_ids.get(&path.segment.0));
        }
        for (job, import) in &catalog.imports {
            add(import.collection_id, mentioned_ids.get(&job.0));
        }
        found
    }
}

/// The first unknown field in the value of a key that describes a collection, its files or an import.
pub(crate) fn find_unknown_field(key: &Key, value: &[u8]) -> Option<UnknownField> {
    let message_type = match key {
        _ if value == TOMBSTONE => return None,
        Key::Collection(..) => "etcd.CollectionInfo",
        Key::Partition(..) => "etcd.PartitionInfo",
        Key::Field(..) => "schema.FieldSchema",
        Key::StructField(..) => "schema.StructArrayFieldSchema",
        Key::Function(..) => "schema.FunctionSchema",
        Key::Segment(_) => "data.SegmentInfo",
        Key::Logs(..) => "data.FieldBinlog",
        Key::FieldIndex(..) => "index.FieldIndex",
        Key::SegmentIndex(..) => "index.SegmentIndex",
        Key::Snapshot(..) => "data.SnapshotInfo",
        Key::ImportJob(_) => "data.ImportJob",
        Key::ImportTask(_) => "data.ImportTaskV2",
        Key::ImportWork(ImportWork::Segment, _) => "data.ImportTaskV3",
        _ => return None,
    };
    find_unknown(message_type, value)
}

/// The collection whose schema or rows a key describes.
fn owner_of(key: &Key) -> Option<CollectionId> {
    match key {
        Key::Collection(_, id)
        | Key::Partition(id, _)
        | Key::Field(id, _)
        | Key::StructField(id, _)
        | Key::Function(id, _)
        | Key::Snapshot(id, _)
        | Key::FieldIndex(id, _) => Some(*id),
        Key::Segment(path) | Key::Logs(_, path, _) | Key::SegmentIndex(path, _) => Some(path.collection),
        _ => None,
    }
}

/// The numbers that stand in these bytes as text.
fn list_decimals(bytes: &[u8]) -> impl Iterator<Item = i64> {
    bytes.split(|byte| !byte.is_ascii_digit()).filter_map(|digits| str::from_utf8(digits).ok()?.parse().ok())
}

impl Doubt {
    /// The doubt as the reason in a message.
    #[must_use]
    pub fn to_sentence(&self) -> String {
        format!("this release of Eyrie does not understand {self}")
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(key) => write!(f, "the key {}", key.escape_debug()),
            Self::Value(key) => write!(f, "the value of {}", key.escape_debug()),
            Self::Field(field) => write!(f, "{field}"),
            Self::Change(number) => write!(f, "a change of type {number}"),
            Self::Message => f.write_str("a message in the queue"),
            Self::Document { path, what } => write!(f, "the file {} ({what})", path.escape_debug()),
            Self::StorageVersion(version) => write!(f, "storage version {version}"),
        }
    }
}
