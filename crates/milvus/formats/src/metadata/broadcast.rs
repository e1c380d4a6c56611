//! Broadcasts: how Milvus changes collections, indexes, loads, databases and users since 2.6.5.
//!
//! ```text
//! put the task's key ─▶ a message to each shard ─▶ change keys, in many revisions and any order ─▶ mark the task as finished
//! ```
//! The keys are consistent only before the first step and after the last, so a task is treated as a transaction. Numbers
//! are those of `messages.proto` and `streaming.proto` in Milvus 3.0.8.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;

use super::wire::{has_field, put_bytes, put_number, read_bytes, read_id, read_number};
use crate::ids::{CollectionId, HybridTs, PartitionId, TaskId, canonical_number};
use crate::wal::Properties;
use crate::wal::streaming::{BROADCAST, HEADER, TYPE, VERSION};
use crate::{QueueKind, proto};

/// The property that a collection has while it is truncated. It turns automatic compactions off.
pub const TRUNCATING: &str = "collection.on.truncating";

const TASK_FOLDER: &str = "/streamingcoord-meta/broadcast-task";
const MESSAGE_OF_TASK: u32 = 1;
const STATE_OF_TASK: u32 = 2;
/// The states of a task in progress. Milvus keeps a finished one for a while, to recognize repetitions.
const OPEN_STATES: [u64; 4] = [0, 1, 3, REPLICATED];
/// The state of a task whose messages come from elsewhere. It holds no lock, so a collection can have several.
const REPLICATED: u64 = 4;
/// For each channel of a task: whether it has the message, and where.
const FLAGS_OF_TASK: u32 = 3;
const POSITIONS_OF_TASK: u32 = 4;
const IDS_OF_POSITION: [u32; 2] = [1, 2];
const TIME_OF_POSITION: u32 = 3;
const PAYLOAD_OF_MESSAGE: u32 = 1;
const PROPERTIES_OF_MESSAGE: u32 = 2;
const ID_OF_BROADCAST: u32 = 1;
const CHANNELS_OF_BROADCAST: u32 = 2;
const PARTITION_OF_HEADER: u32 = 2;
const JOB_OF_HEADER: u32 = 2;
const DROPPED_FIELDS_OF_HEADER: u32 = 6;

/// One change, as its task and each of its messages describe it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broadcast {
    /// The ID of its task.
    pub id: u64,
    /// What it does.
    pub kind: BroadcastKind,
    /// The collection that it changes.
    pub collection: Option<CollectionId>,
}

/// What a broadcast does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BroadcastKind {
    CreateCollection,
    /// Drops a collection, with its indexes, its load and its grants.
    DropCollection,
    CreatePartition,
    DropPartition(PartitionId),
    /// Removes all rows of a collection.
    Truncate,
    /// Changes the name, the fields or the properties of a collection.
    AlterCollection,
    /// Loads a collection, or changes which of its partitions are loaded, and how.
    Load,
    /// Releases a collection.
    Release,
    /// Creates, changes or drops an index.
    Index,
    /// Changes users, roles or grants.
    Access,
    /// Changes a database, an alias, a resource group or a file resource.
    Naming,
    /// Begins or ends work that has keys of its own: an import, a snapshot or a refresh.
    Job,
    /// Makes the rows of this import visible.
    CommitImport(TaskId),
    /// Gives up this import.
    RollbackImport(TaskId),
    /// Gives existing rows new values, in files that another program has written.
    Backfill,
    /// Changes no data: a flush, a switch of the queue, or the settings of replication.
    Upkeep,
    /// A type that this version does not know.
    Unknown(u64),
}

impl Broadcast {
    /// Reads the properties of a message; `None` if the message is no broadcast.
    #[must_use]
    pub fn of_message(properties: &Properties) -> Option<Self> {
        use BroadcastKind as Kind;

        let broadcast = STANDARD.decode(properties.get(BROADCAST)?).unwrap_or_default();
        let header = decode_property(properties, HEADER);
        let id_in_header = |field| read_id(&header, field);

        // Each type has the ID of its collection in another field of its header.
        let (kind, collection_field) = match properties.get(TYPE)?.parse().ok()? {
            5 => (Kind::CreateCollection, Some(1)),
            6 => (Kind::DropCollection, Some(1)),
            7 => (Kind::CreatePartition, Some(1)),
            8 => (Kind::DropPartition(PartitionId(id_in_header(PARTITION_OF_HEADER))), Some(1)),
            12 => (Kind::AlterCollection, Some(1)),
            13 => (Kind::AlterCollection, Some(2)),
            14 => (Kind::Load, Some(2)),
            15 => (Kind::Release, Some(2)),
            16..=20 | 32 | 33 | 50 | 51 => (Kind::Naming, None),
            21..=31 => (Kind::Access, None),
            34 => (Kind::Index, Some(2)),
            35 | 36 => (Kind::Index, Some(1)),
            38 => (Kind::Truncate, Some(2)),
            11 => (Kind::Job, None),
            39 | 41 => (Kind::Job, Some(2)),
            40 | 43 | 44 | 49 => (Kind::Job, Some(1)),
            42 => (Kind::Backfill, Some(1)),
            45 => (Kind::CommitImport(TaskId(id_in_header(JOB_OF_HEADER))), Some(1)),
            46 => (Kind::RollbackImport(TaskId(id_in_header(JOB_OF_HEADER))), Some(1)),
            4 | 9 | 37 | 700 | 800 => (Kind::Upkeep, None),
            number => (Kind::Unknown(number), None),
        };

        let mut channels = read_bytes(&broadcast, CHANNELS_OF_BROADCAST).flat_map(str::from_utf8);
        let of_header = collection_field.map(id_in_header).filter(|id| *id > 0).map(CollectionId);
        let collection = channels.find_map(collection_of_channel).or(of_header);
        Some(Self { id: read_number(&broadcast, ID_OF_BROADCAST), kind, collection })
    }

    /// Reads the value of a task. One that cannot be read is of an unknown kind.
    #[must_use]
    pub fn of_task(value: &[u8]) -> Self {
        let unknown = Self { id: 0, kind: BroadcastKind::Unknown(0), collection: None };
        Self::of_message(&read_properties(value)).unwrap_or(unknown)
    }

    /// Reads the value of a task, if the task is not finished.
    #[must_use]
    pub fn of_open_task(value: &[u8]) -> Option<Self> {
        (!is_finished_task(value)).then(|| Self::of_task(value))
    }
}

impl BroadcastKind {
    /// Whether the change removes rows.
    #[must_use]
    pub fn removes_rows(self) -> bool {
        matches!(self, Self::DropCollection | Self::DropPartition(_) | Self::Truncate)
    }

    /// Whether the broadcast begins or ends work whose own keys tell how far that has come.
    #[must_use]
    pub fn is_of_job(self) -> bool {
        matches!(self, Self::Job | Self::CommitImport(_) | Self::RollbackImport(_))
    }
}

/// The prefix of the metadata of a Milvus and the ID of a task, if this is the key of one.
#[must_use]
pub fn split_task_key(key: &[u8]) -> Option<(&str, &str)> {
    let (folder, id) = str::from_utf8(key).ok()?.rsplit_once('/')?;
    Some((folder.strip_suffix(TASK_FOLDER)?, id))
}

/// The value of a task that has sent this message to all its channels, and has changed no key yet.
pub(crate) fn encode_delivered_task(
    properties: &Properties,
    payload: &[u8],
    (queue, id): (QueueKind, &str),
    time_of: impl Fn(&str) -> HybridTs,
) -> Option<Vec<u8>> {
    let mut message = Vec::new();
    put_bytes(&mut message, PAYLOAD_OF_MESSAGE, payload);
    for name in [VERSION, TYPE, HEADER, BROADCAST] {
        let entry = proto::KeyValuePair { key: name.to_owned(), value: properties.get(name)?.clone() };
        put_bytes(&mut message, PROPERTIES_OF_MESSAGE, &entry.encode_to_vec());
    }

    let broadcast = STANDARD.decode(properties.get(BROADCAST)?).ok()?;
    let channels: Vec<&str> = read_bytes(&broadcast, CHANNELS_OF_BROADCAST).flat_map(str::from_utf8).collect();
    let mut task = Vec::new();
    put_bytes(&mut task, MESSAGE_OF_TASK, &message);
    put_number(&mut task, STATE_OF_TASK, REPLICATED);
    put_bytes(&mut task, FLAGS_OF_TASK, &vec![1; channels.len()]);

    let id = proto::MessageId { id: id.to_owned(), wal_name: queue.number().try_into().ok()? }.encode_to_vec();
    for channel in channels {
        let mut position = Vec::new();
        IDS_OF_POSITION.into_iter().for_each(|field| put_bytes(&mut position, field, &id));
        put_number(&mut position, TIME_OF_POSITION, time_of(channel).0);
        put_bytes(&mut task, POSITIONS_OF_TASK, &position);
    }
    Some(task)
}

/// The virtual channels that are known to have the message of a task, each with the time of that message.
pub(crate) fn list_deliveries(task: &[u8]) -> Vec<(String, HybridTs)> {
    let broadcast = decode_property(&read_properties(task), BROADCAST);
    let channels = read_bytes(&broadcast, CHANNELS_OF_BROADCAST).map(|name| String::from_utf8_lossy(name).into_owned());
    let times = read_bytes(task, POSITIONS_OF_TASK).map(|position| HybridTs(read_number(position, TIME_OF_POSITION)));
    channels.zip(times).filter(|(_, time)| time.0 > 0).collect()
}

/// The header of the message of a task, if that message has this type.
pub(crate) fn read_header(task: &[u8], message_type: &str) -> Option<Vec<u8>> {
    let properties = read_properties(task);
    (properties.get(TYPE)? == message_type).then(|| decode_property(&properties, HEADER))
}

/// Whether the message of a [`BroadcastKind::AlterCollection`] removes fields, as Milvus can since 3.0.
pub(crate) fn drops_fields(properties: &Properties) -> bool {
    has_field(&decode_property(properties, HEADER), DROPPED_FIELDS_OF_HEADER)
}

/// Whether the task with this value has made all its steps.
pub(crate) fn is_finished_task(value: &[u8]) -> bool {
    !OPEN_STATES.contains(&read_number(value, STATE_OF_TASK))
}

/// The name of a shard's virtual channel ends with `_<collection>v<shard>`.
pub(crate) fn collection_of_channel(channel: &str) -> Option<CollectionId> {
    canonical_number(channel.rsplit_once('_')?.1.split_once('v')?.0).map(CollectionId)
}

/// The properties of the message of a task.
fn read_properties(task: &[u8]) -> Properties {
    let entries = read_bytes(task, MESSAGE_OF_TASK).flat_map(|message| read_bytes(message, PROPERTIES_OF_MESSAGE));
    entries.flat_map(proto::KeyValuePair::decode).map(|entry| (entry.key, entry.value)).collect()
}

/// The protobuf message in a property; empty if there is none.
pub(crate) fn decode_property(properties: &Properties, name: &str) -> Vec<u8> {
    properties.get(name).and_then(|text| STANDARD.decode(text).ok()).unwrap_or_default()
}
