//! Where each shard is in the queue, according to the keys.

use std::collections::BTreeMap;

use base64::Engine;
use prost::Message;

use crate::ids::{CollectionId, HybridTs};
use crate::metadata::key::{Key, WalKey};
use crate::metadata::queue::QueueKind;
use crate::metadata::roots::{Part, Roots};
use crate::metadata::value::TOMBSTONE;
use crate::metadata::wire::read_number;
use crate::proto;

/// Protobuf numbers of the states "dropping" and "dropped" of collections and partitions.
pub(super) const DROPPED_STATES: [i32; 2] = [2, 3];
/// Woodpecker's keys before its release 0.1.30.
const SHARED_WOODPECKER: &str = "woodpecker";
/// Field number of the ID in Woodpecker's key of a log.
const ID_OF_LOG: u32 = 1;

/// The positions of one Milvus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPositions {
    /// The shards of its live collections.
    pub shards: Vec<Shard>,
    /// The checkpoints of its streaming nodes, by physical channel: the time, and the ID as text.
    streaming: BTreeMap<String, (HybridTs, String)>,
    /// The IDs of Woodpecker's logs, by physical channel.
    log_ids: BTreeMap<String, u64>,
}

/// One shard of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    /// The collection.
    pub collection: CollectionId,
    /// Its virtual channel.
    pub channel: String,
    /// Its physical channel.
    pub physical: String,
    /// When the collection was created.
    pub created: HybridTs,
    /// Its writes up to this time are in object storage.
    pub checkpoint: HybridTs,
    start_id: Vec<u8>,
    checkpoint_id: Vec<u8>,
}

/// A physical channel in use. IDs are encoded as in Milvus's positions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PhysicalChannel {
    /// Its name.
    pub name: String,
    /// The ID of its log in Woodpecker.
    pub log_id: Option<u64>,
    /// Where its consumers continue after a crash: each reads the messages after that time, from that ID on.
    pub checkpoints: Vec<(HybridTs, Vec<u8>)>,
    /// The same for the creation of its collections.
    pub starts: Vec<(HybridTs, Vec<u8>)>,
}

impl LogPositions {
    /// The prefixes of the keys that [`LogPositions::read`] needs. Collections come first: their checkpoints follow them.
    pub fn prefixes(roots: &Roots) -> Vec<String> {
        let meta = roots.prefix(Part::Meta);
        let folders = [
            "root-coord/database/collection-info",
            "root-coord/collection",
            "datacoord-meta/channel-cp",
            "streamingnode-meta/wal",
        ];
        folders.iter().map(|folder| format!("{meta}/{folder}/")).chain(log_prefixes(roots)).collect()
    }

    /// The key of Milvus's clock: eight bytes, big endian, in nanoseconds.
    pub fn clock_key(roots: &Roots) -> String {
        Key::Clock("gid/timestamp".into()).print(roots)
    }

    /// Reads the keys of the Milvus at `roots`, and ignores all others.
    pub fn read<B: AsRef<[u8]>>(roots: &Roots, pairs: impl IntoIterator<Item = (B, B)>) -> Self {
        let (mut positions, mut checkpoints) = (Self::default(), BTreeMap::new());
        let [own_logs, shared_logs] = log_prefixes(roots);

        for (raw, value) in pairs.into_iter().filter(|(_, value)| value.as_ref() != TOMBSTONE) {
            let (raw, value) = (raw.as_ref(), value.as_ref());
            let log = |prefix: &str| str::from_utf8(raw).ok()?.strip_prefix(prefix).filter(|name| !name.contains('/'));
            if let Some(name) = log(&own_logs) {
                positions.log_ids.insert(name.to_owned(), read_number(value, ID_OF_LOG));
            } else if let Some(name) = log(&shared_logs) {
                positions.log_ids.entry(name.to_owned()).or_insert(read_number(value, ID_OF_LOG));
            }

            match Key::parse(roots, raw) {
                Ok(Key::Collection(_, id)) => positions.add_collection(id, value),
                Ok(Key::ChannelCheckpoint(name)) => {
                    checkpoints.extend(proto::MsgPosition::decode(value).map(|at| (name, at)));
                }
                Ok(Key::Wal(name, WalKey::Checkpoint)) => {
                    let at = proto::WalCheckpoint::decode(value).unwrap_or_default();
                    positions.streaming.insert(name, (HybridTs(at.time_tick), at.message_id.unwrap_or_default().id));
                }
                _ => {}
            }
        }

        for shard in &mut positions.shards {
            if let Some(at) = checkpoints.remove(&shard.channel).filter(|at| at.timestamp != 0 && !at.msg_id.is_empty())
            {
                (shard.checkpoint, shard.checkpoint_id) = (HybridTs(at.timestamp), at.msg_id);
            }
        }
        positions
    }

    /// Whether the messages are written by the streaming service (2.6).
    pub fn is_streaming(&self) -> bool {
        !self.streaming.is_empty()
    }

    /// The oldest time from which any consumer continues; `None` if there is none.
    pub fn oldest_checkpoint(&self) -> Option<HybridTs> {
        self.shards.iter().map(|shard| shard.checkpoint).chain(self.streaming.values().map(|(at, _)| *at)).min()
    }

    /// The physical channels in use, by name. A position without an ID is the start of the queue.
    pub fn channels(&self, kind: QueueKind) -> Vec<PhysicalChannel> {
        let or_start = |id: &[u8]| if id.is_empty() { kind.start().to_vec() } else { id.to_vec() };
        let mut channels: BTreeMap<&str, PhysicalChannel> = BTreeMap::new();
        for shard in &self.shards {
            let channel = channels.entry(&shard.physical).or_default();
            channel.checkpoints.push((shard.checkpoint, or_start(&shard.checkpoint_id)));
            channel.starts.push((shard.created, or_start(&shard.start_id)));
        }
        for (name, (at, text)) in &self.streaming {
            let position = (*at, or_start(&id_of_text(kind, text).unwrap_or_default()));
            let channel = channels.entry(name).or_default();
            channel.checkpoints.push(position.clone());
            channel.starts.push(position);
        }

        let named = |(name, channel): (&str, PhysicalChannel)| PhysicalChannel {
            name: name.to_owned(),
            log_id: self.log_ids.get(name).copied(),
            ..channel
        };
        channels.into_iter().map(named).collect()
    }

    fn add_collection(&mut self, collection: CollectionId, value: &[u8]) {
        let info = proto::CollectionInfo::decode(value).unwrap_or_default();
        if DROPPED_STATES.contains(&info.state) {
            return;
        }

        let created = HybridTs(info.create_time);
        for channel in info.virtual_channel_names {
            // the name of a virtual channel is that of its physical one, and `_<collection>v<shard>`
            let physical = channel.rsplit_once('_').map_or(&*channel, |(physical, _)| physical).to_owned();
            let start = info.start_positions.iter().find(|start| start.key == physical);
            let start_id = start.map(|start| start.data.clone()).unwrap_or_default();
            let checkpoint_id = start_id.clone();
            self.shards.push(Shard {
                collection,
                channel,
                physical,
                created,
                checkpoint: created,
                start_id,
                checkpoint_id,
            });
        }
    }
}

/// Whether a key changes what messages cannot replace: databases, collections, partitions, and imports.
pub fn is_beyond_log(key: &[u8]) -> bool {
    let Ok(key) = str::from_utf8(key) else { return false };
    let classes =
        ["/root-coord/database/", "/root-coord/collection/", "/root-coord/partitions/", "/root-coord/fields/"];
    classes.iter().any(|class| key.contains(class)) || key.contains("/importtask/") || key.contains("/import-job/")
}

/// Whether a key may be that of a collection, in any Milvus.
pub fn is_collection(key: &[u8]) -> bool {
    let folders = ["/root-coord/database/collection-info/", "/root-coord/collection/"];
    str::from_utf8(key)
        .is_ok_and(|key| folders.iter().any(|folder| key.contains(folder)) && !key.contains("/snapshots/"))
}

fn log_prefixes(roots: &Roots) -> [String; 2] {
    let own = Roots { woodpecker: None, ..roots.clone() }.prefix(Part::Woodpecker);
    [format!("{own}/logs/"), format!("{SHARED_WOODPECKER}/logs/")]
}

/// Converts the streaming service's text of an ID.
fn id_of_text(kind: QueueKind, text: &str) -> Option<Vec<u8>> {
    match kind {
        QueueKind::RocksMq | QueueKind::Kafka => Some(i64::from_str_radix(text, 36).ok()?.to_le_bytes().to_vec()),
        QueueKind::Pulsar | QueueKind::Woodpecker => base64::engine::general_purpose::STANDARD.decode(text).ok(),
    }
}
