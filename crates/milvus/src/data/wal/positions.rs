//! Where each shard is in the queue, according to the keys.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::streaming::parse_id;
use super::woodpecker::{Log, WoodpeckerFormat, WoodpeckerLogs};
use crate::ids::{CollectionId, HybridTs};
use crate::metadata::key::{Key, WalKey};
use crate::metadata::queue::QueueKind;
use crate::metadata::roots::{Part, Roots};
use crate::metadata::value::TOMBSTONE;
use crate::proto;

/// Protobuf numbers of the states "dropping" and "dropped" of collections and partitions.
pub(super) const DROPPED_STATES: [i32; 2] = [2, 3];

/// The default of `rootCoord.dmlChannelNum`.
const DEFAULT_CHANNELS: u32 = 16;
/// The further topics of a Milvus before 2.6, after its prefix.
const FIXED_TOPICS: [&str; 2] = ["replicate-msg", "datacoord-timetick-channel"];

/// The positions of one Milvus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPositions {
    /// The shards of its live collections.
    pub shards: Vec<Shard>,
    /// The checkpoints of its streaming nodes, by physical channel: the time, and the ID as text.
    streaming: BTreeMap<String, (HybridTs, String)>,
    /// Whether the streaming service has channels. A restore removes its checkpoints, but not these.
    has_streaming_channels: bool,
    woodpecker: WoodpeckerLogs,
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
    start_id: Option<Vec<u8>>,
    checkpoint_id: Option<Vec<u8>>,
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
    /// Where its streaming node has been. That is saved seconds after a write, a checkpoint only after a flush.
    pub progress: Option<(HybridTs, Vec<u8>)>,
}

impl PhysicalChannel {
    /// The positions at which the queue of these keys has messages.
    pub fn known_positions(&self) -> impl Iterator<Item = &(HybridTs, Vec<u8>)> {
        self.checkpoints.iter().chain(&self.progress)
    }
}

impl LogPositions {
    /// The prefixes of the keys that [`LogPositions::read`] needs. Collections come first: their checkpoints follow them.
    pub fn prefixes(roots: &Roots) -> Vec<String> {
        let meta = roots.prefix(Part::Meta);
        let folders = [
            "root-coord/database/collection-info",
            "root-coord/collection",
            "datacoord-meta/channel-cp",
            "streamingcoord-meta/pchannel",
            "streamingnode-meta/wal",
        ];
        folders.iter().map(|folder| format!("{meta}/{folder}/")).chain(WoodpeckerLogs::prefixes(roots)).collect()
    }

    /// The key of Milvus's clock: eight bytes, big endian, in nanoseconds.
    pub fn clock_key(roots: &Roots) -> String {
        Key::Clock("gid/timestamp".into()).print(roots)
    }

    /// Reads the keys of the Milvus at `roots`, and ignores all others.
    pub fn read<B: AsRef<[u8]>>(roots: &Roots, pairs: impl IntoIterator<Item = (B, B)>) -> Self {
        let (mut positions, mut checkpoints) = (Self::default(), BTreeMap::new());
        let log_prefixes = WoodpeckerLogs::prefixes(roots);

        for (raw, value) in pairs.into_iter().filter(|(_, value)| value.as_ref() != TOMBSTONE) {
            let (raw, value) = (raw.as_ref(), value.as_ref());
            positions.woodpecker.observe(&log_prefixes, raw, value);

            match Key::parse(roots, raw) {
                Ok(Key::Collection(_, id)) => positions.add_collection(id, value),
                Ok(Key::ChannelCheckpoint(name)) => {
                    checkpoints.extend(proto::MsgPosition::decode(value).map(|at| (name, at)));
                }
                Ok(Key::Wal(name, WalKey::Checkpoint)) => {
                    let at = proto::WalCheckpoint::decode(value).unwrap_or_default();
                    positions.streaming.insert(name, (HybridTs(at.time_tick), at.message_id.unwrap_or_default().id));
                }
                Ok(Key::Pchannel(_)) => positions.has_streaming_channels = true,
                _ => {}
            }
        }

        for shard in &mut positions.shards {
            let Some(at) = checkpoints.remove(&shard.channel) else { continue };
            // the key of a collection outlives the drop of its channels by a moment
            if at.timestamp != 0 && !HybridTs(at.timestamp).is_end() && !at.msg_id.is_empty() {
                (shard.checkpoint, shard.checkpoint_id) = (HybridTs(at.timestamp), Some(at.msg_id));
            }
        }
        positions
    }

    /// Whether the messages are written by the streaming service (2.6).
    pub fn is_streaming(&self) -> bool {
        self.has_streaming_channels || !self.streaming.is_empty()
    }

    /// The oldest time from which the consumers of a shard continue; `None` if there is no shard.
    pub fn oldest_checkpoint(&self) -> Option<HybridTs> {
        self.shards.iter().map(|shard| shard.checkpoint).min()
    }

    /// The physical channels that have shards, by name.
    pub fn channels(&self, kind: QueueKind) -> Vec<PhysicalChannel> {
        // The first ID of Woodpecker is empty. In other queues, a position without an ID is the start.
        let is_id = |id: &Vec<u8>| !id.is_empty() || kind == QueueKind::Woodpecker;
        let or_start = |id: Option<Vec<u8>>| id.filter(is_id).unwrap_or_else(|| kind.start().to_vec());

        let mut channels: BTreeMap<&str, PhysicalChannel> = BTreeMap::new();
        for shard in &self.shards {
            let name = &shard.physical;
            let channel = channels.entry(name).or_insert_with(|| PhysicalChannel {
                name: name.clone(),
                log_id: self.log_id(name),
                progress: self.streaming.get(name).map(|(at, text)| (*at, or_start(parse_id(kind, text)))),
                ..PhysicalChannel::default()
            });
            channel.checkpoints.push((shard.checkpoint, or_start(shard.checkpoint_id.clone())));
            channel.starts.push((shard.created, or_start(shard.start_id.clone())));
        }
        channels.into_values().collect()
    }

    /// The names of the physical channels that have no shards, and that Milvus gives to new collections. They differ from
    /// the used ones in their final number, whose limit `highest` derives from the highest known one.
    pub fn list_unused_channels(&self, highest: impl Fn(u32) -> u32) -> Vec<String> {
        let used: BTreeSet<&str> = self.shards.iter().map(|shard| shard.physical.as_str()).collect();
        let numbered = used.iter().copied().chain(self.streaming.keys().map(String::as_str)).filter_map(|name| {
            let (prefix, number) = name.rsplit_once('_')?;
            Some((number.parse::<u32>().ok()?, prefix))
        });
        let Some((known, prefix)) = numbered.max() else { return Vec::new() };

        let names = (0..=highest(known)).map(|number| format!("{prefix}_{number}"));
        names.filter(|name| !used.contains(name.as_str())).collect()
    }

    /// The topics beside those of the shards, without which Milvus does not work on a broker.
    pub fn list_other_topics(&self) -> Vec<String> {
        if self.is_streaming() {
            let known = self.streaming.keys().filter(|name| self.shards.iter().all(|shard| shard.physical != **name));
            return known.cloned().collect();
        }

        let prefix = self.shards.iter().find_map(|shard| Some(shard.physical.split_once("-rootcoord-dml_")?.0));
        let fixed = prefix.into_iter().flat_map(|prefix| FIXED_TOPICS.map(|name| format!("{prefix}-{name}")));
        self.list_unused_channels(|known| known.max(DEFAULT_CHANNELS - 1)).into_iter().chain(fixed).collect()
    }

    /// The ID of a physical channel's log in Woodpecker.
    pub fn log_id(&self, physical: &str) -> Option<u64> {
        self.woodpecker.get(physical)?.id
    }

    /// The version of the files that this Milvus's Woodpecker writes, and so the one that it reads.
    pub fn woodpecker_format(&self) -> WoodpeckerFormat {
        self.own_logs().filter_map(Log::format).max().unwrap_or_default()
    }

    /// Whether Woodpecker runs as a service, whose servers keep the newest messages on their own disks.
    pub fn is_woodpecker_service(&self) -> bool {
        self.own_logs().any(Log::is_of_service)
    }

    fn own_logs(&self) -> impl Iterator<Item = &Log> {
        let names = self.shards.iter().map(|shard| &shard.physical).chain(self.streaming.keys());
        names.filter_map(|name| self.woodpecker.get(name))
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
            let start_id = start.map(|start| start.data.clone());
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
