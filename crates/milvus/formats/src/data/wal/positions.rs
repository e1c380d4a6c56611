//! Where each shard is in the queue, according to the keys.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::streaming::parse_id;
use super::switch::NamedQueue;
use super::woodpecker::{Log, WoodpeckerFormat, WoodpeckerLogs, WoodpeckerSegments, read_seeds};
use crate::ids::{CollectionId, HybridTs, physical_of};
use crate::metadata::key::{Key, WalKey};
use crate::metadata::queue::QueueKind;
use crate::metadata::roots::{Part, Roots};
use crate::metadata::value::{DROPPED_STATES, TOMBSTONE};
use crate::metadata::wire::has_field;
use crate::proto;

/// Field number of the state of a switch, in a streaming node's checkpoint.
const SWITCH_OF_CHECKPOINT: u32 = 6;
/// The default of `rootCoord.dmlChannelNum`.
const DEFAULT_CHANNELS: u32 = 16;
/// The further topics of a Milvus before 2.6, after its prefix.
const FIXED_TOPICS: [&str; 2] = ["replicate-msg", "datacoord-timetick-channel"];

/// The positions of one Milvus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPositions {
    /// The shards of its live collections.
    pub shards: Vec<Shard>,
    /// The checkpoints of its streaming nodes, by physical channel.
    streaming: BTreeMap<String, Progress>,
    /// Whether the streaming service has channels. A restore removes its checkpoints, but not these.
    has_streaming_channels: bool,
    woodpecker: WoodpeckerLogs,
    /// See [`LogPositions::with_later_servers`].
    later_servers: Option<Vec<String>>,
    unreadable_key: Option<String>,
}

/// The checkpoint of a streaming node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Progress {
    time: HybridTs,
    /// As text.
    id: String,
    queue: Option<NamedQueue>,
    is_switching: bool,
    /// See [`super::node_state`].
    has_own_state: bool,
}

/// One shard of a collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shard {
    pub collection: CollectionId,
    /// The shard's virtual channel.
    pub channel: String,
    /// The shard's physical channel.
    pub physical: String,
    /// When the collection was created.
    pub created: HybridTs,
    /// The shard's writes up to this time are in object storage.
    pub checkpoint: HybridTs,
    start_id: Option<Vec<u8>>,
    checkpoint_id: Option<Vec<u8>>,
    queue: Option<NamedQueue>,
}

/// A physical channel in use. IDs are encoded as in Milvus's positions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PhysicalChannel {
    pub name: String,
    /// The ID of its log in Woodpecker.
    pub log_id: Option<u64>,
    /// Where its consumers continue after a crash: each reads the messages after that time, from that ID on.
    pub checkpoints: Vec<(HybridTs, Vec<u8>)>,
    /// Like `checkpoints`, for the creation of its collections.
    pub starts: Vec<(HybridTs, Vec<u8>)>,
    /// Where its streaming node has been. That is saved seconds after a write, a checkpoint only after a flush.
    pub progress: Option<(HybridTs, Vec<u8>)>,
    /// Whether `progress` is absent because its ID cannot be parsed.
    pub has_unreadable_progress: bool,
    /// The queue that its newest checkpoint names.
    pub queue: Option<NamedQueue>,
    /// Whether Milvus is about to move it to another queue.
    pub is_switching: bool,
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

    /// The value of [`Self::clock_key`] in milliseconds; `None` if it has another length.
    pub fn read_clock_ms(value: &[u8]) -> Option<u64> {
        Some(u64::from_be_bytes(value.try_into().ok()?) / 1_000_000)
    }

    /// Reads the keys of the Milvus at `roots`, and ignores all others.
    pub fn read<B: AsRef<[u8]>>(roots: &Roots, pairs: impl IntoIterator<Item = (B, B)>) -> Self {
        let mut positions = Self::default();
        let mut checkpoints = BTreeMap::new();
        let log_prefixes = WoodpeckerLogs::prefixes(roots);

        for (raw, value) in pairs.into_iter().filter(|(_, value)| value.as_ref() != TOMBSTONE) {
            let raw = raw.as_ref();
            let value = value.as_ref();
            positions.woodpecker.observe(&log_prefixes, raw, value);

            let decoded = match Key::parse(roots, raw) {
                Ok(Key::Collection(_, id)) => {
                    proto::CollectionInfo::decode(value).map(|info| positions.add_collection(id, info))
                }
                Ok(Key::ChannelCheckpoint(name)) => {
                    proto::MsgPosition::decode(value).map(|at| drop(checkpoints.insert(name, at)))
                }
                Ok(Key::Wal(name, WalKey::Checkpoint)) => positions.add_progress(name, value),
                Ok(Key::Pchannel(_)) => {
                    positions.has_streaming_channels = true;
                    Ok(())
                }
                _ => Ok(()),
            };
            if decoded.is_err() {
                positions.unreadable_key = Some(raw.escape_ascii().to_string());
            }
        }

        for shard in &mut positions.shards {
            if let Some(node) = positions.streaming.get(&shard.physical).filter(|node| node.has_own_state) {
                shard.follow(node);
                continue;
            }
            let Some(at) = checkpoints.remove(&shard.channel) else { continue };
            let queue = NamedQueue::of_position(at.wal_name, at.timestamp);
            let has_id = !at.msg_id.is_empty() || queue.is_some();
            // the key of a collection outlives the drop of its channels by a moment
            if at.timestamp != 0 && !HybridTs(at.timestamp).is_end() && has_id {
                shard.checkpoint = HybridTs(at.timestamp);
                // after a switch, an empty ID stands for the start, and not for a message
                shard.checkpoint_id = Some(at.msg_id).filter(|id| !id.is_empty());
                shard.queue = queue;
            }
        }
        positions
    }

    /// A collection or checkpoint whose value cannot be decoded. Channels or positions may then be lacking here.
    pub fn unreadable_key(&self) -> Option<&str> {
        self.unreadable_key.as_deref()
    }

    /// The kind of queue of the newest checkpoint that names a known one.
    pub fn newest_kind(&self) -> Option<QueueKind> {
        let all =
            self.shards.iter().map(|shard| shard.queue).chain(self.streaming.values().map(|progress| progress.queue));
        all.flatten().filter(|named| named.kind.is_some()).max_by_key(|named| named.time)?.kind
    }

    /// Whether the checkpoints say which queue they are in.
    pub fn names_queues(&self) -> bool {
        self.newest_kind().is_some()
    }

    /// The kinds of queue that the channels are in. There are two during a switch, and none if no checkpoint names one.
    pub fn list_named_kinds(&self) -> BTreeSet<QueueKind> {
        self.name_queues().values().filter_map(|named| named.kind).collect()
    }

    /// Whether the messages are written by the streaming service (2.6).
    pub fn is_streaming(&self) -> bool {
        self.has_streaming_channels
    }

    /// The oldest time from which the consumers of a shard continue; `None` if there is no shard.
    pub fn oldest_checkpoint(&self) -> Option<HybridTs> {
        self.shards.iter().map(|shard| shard.checkpoint).min()
    }

    /// The physical channels that have shards, by name. Their IDs are those of the queue that each names, or else of `kind`.
    pub fn channels(&self, kind: QueueKind) -> Vec<PhysicalChannel> {
        let queues = self.name_queues();
        let mut channels: BTreeMap<&str, PhysicalChannel> = BTreeMap::new();
        for shard in &self.shards {
            let name = &shard.physical;
            let queue = queues.get(name.as_str()).copied();
            let kind = queue.and_then(|named| named.kind).unwrap_or(kind);
            // during a switch, some positions are still in the other queue
            let is_here = |named: Option<NamedQueue>| named.is_none_or(|named| named.kind == Some(kind));

            let channel = channels.entry(name).or_insert_with(|| {
                let progress = self.streaming.get(name).filter(|progress| is_here(progress.queue));
                let position = progress.and_then(|progress| progress.parse(kind));
                PhysicalChannel {
                    name: name.clone(),
                    log_id: self.log_id(name),
                    has_unreadable_progress: progress.is_some() && position.is_none(),
                    progress: position,
                    queue,
                    is_switching: self.streaming.get(name).is_some_and(|progress| progress.is_switching),
                    ..PhysicalChannel::default()
                }
            });
            let checkpoint_id = if is_here(shard.queue) { shard.checkpoint_id.as_deref() } else { None };
            channel.checkpoints.push((shard.checkpoint, normalize_id(kind, checkpoint_id)));
            channel.starts.push((shard.created, normalize_id(kind, shard.start_id.as_deref())));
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

    /// What precedes the number in the keys of that log's segments.
    pub fn segment_prefix(&self, physical: &str) -> Option<&str> {
        self.woodpecker.get(physical)?.segment_prefix()
    }

    /// The version of the files that this Milvus's Woodpecker writes, and so the one that it reads.
    pub fn woodpecker_format(&self) -> WoodpeckerFormat {
        self.own_logs().filter_map(Log::format).max().unwrap_or_default()
    }

    /// Whether Milvus's logs show the Woodpecker of Milvus 3.0 and of late releases of 2.6.
    pub fn has_later_woodpecker(&self) -> bool {
        self.own_logs().any(|log| log.format() == Some(WoodpeckerFormat::V6))
    }

    /// Whether Woodpecker runs as a service, whose servers keep the newest messages on their own disks.
    pub fn is_woodpecker_service(&self) -> bool {
        self.own_logs().any(Log::is_of_service)
    }

    /// Whether Woodpecker has a log for any of its channels.
    pub fn has_woodpecker_logs(&self) -> bool {
        self.own_logs().next().is_some()
    }

    /// Whether Milvus has one for the channel of each shard.
    pub fn has_all_woodpecker_logs(&self) -> bool {
        self.shards.iter().all(|shard| self.log_id(&shard.physical).is_some())
    }

    /// The segments of a physical channel's log, if Woodpecker runs as a service.
    pub fn served_segments(&self, physical: &str) -> WoodpeckerSegments {
        let Some(log) = self.woodpecker.get(physical) else { return WoodpeckerSegments::default() };
        if self.later_servers(physical).is_some() { log.segments.clone() } else { log.served_segments() }
    }

    /// Every server that a key or one of Milvus's settings names. `None` if Woodpecker is no service.
    ///
    /// The keys of a new or rebuilt log do not show who will write to it, so the settings decide there.
    pub fn find_woodpecker_service<'s>(&self, setting: impl Fn(&str) -> Option<&'s str>) -> Option<Vec<String>> {
        let seeds = read_seeds(setting);
        let is_configured = seeds.is_some() && self.has_woodpecker_logs() && self.own_logs().all(Log::may_be_served);
        if !is_configured && !self.is_woodpecker_service() {
            return None;
        }

        let mut servers: BTreeSet<String> = seeds.into_iter().flatten().collect();
        for segment in self.own_logs().flat_map(|log| log.segments.values()) {
            servers.extend(segment.servers.iter().cloned());
        }
        Some(servers.into_iter().collect())
    }

    /// Marks the keys as archived ones, after which Milvus may have written more segments to these servers. They are
    /// the result of [`LogPositions::find_woodpecker_service`].
    #[must_use]
    pub fn with_later_servers(self, later_servers: Option<Vec<String>>) -> Self {
        Self { later_servers, ..self }
    }

    /// Woodpecker's servers, if they may have later segments of a physical channel's log.
    pub fn later_servers(&self, physical: &str) -> Option<&[String]> {
        if self.woodpecker.get(physical)?.may_be_served() { self.later_servers.as_deref() } else { None }
    }

    /// The servers of that service that have the newest segments.
    pub fn list_woodpecker_servers(&self) -> Vec<String> {
        let newest = self.own_logs().filter_map(|log| Some(log.served_segments().last_key_value()?.1.servers.clone()));
        newest.flatten().collect::<BTreeSet<String>>().into_iter().collect()
    }

    /// The keys that Woodpecker writes before a shard's messages go to a segment that [`LogPositions::served_segments`]
    /// does not have.
    pub fn list_next_segment_keys(&self) -> BTreeSet<String> {
        self.shards.iter().filter_map(|shard| self.woodpecker.get(&shard.physical)?.next_served_key()).collect()
    }

    fn own_logs(&self) -> impl Iterator<Item = &Log> {
        let names = self.shards.iter().map(|shard| &shard.physical).chain(self.streaming.keys());
        names.filter_map(|name| self.woodpecker.get(name))
    }

    /// The queue of the newest checkpoint, for each physical channel with shards.
    fn name_queues(&self) -> BTreeMap<&str, NamedQueue> {
        let mut queues = BTreeMap::new();
        for shard in &self.shards {
            let of_node = self.streaming.get(&shard.physical).and_then(|progress| progress.queue);
            for named in of_node.into_iter().chain(shard.queue) {
                let newest = queues.entry(shard.physical.as_str()).or_insert(named);
                if named.time > newest.time {
                    *newest = named;
                }
            }
        }
        queues
    }

    fn add_progress(&mut self, physical: String, value: &[u8]) -> Result<(), prost::DecodeError> {
        self.has_streaming_channels = true;
        let checkpoint = proto::WalCheckpoint::decode(value)?;
        let has_own_state = checkpoint.has_own_state();
        let id = checkpoint.message_id.unwrap_or_default();

        let progress = Progress {
            has_own_state,
            time: HybridTs(checkpoint.time_tick),
            queue: NamedQueue::of_position(id.wal_name, checkpoint.time_tick),
            id: id.id,
            is_switching: has_field(value, SWITCH_OF_CHECKPOINT),
        };
        self.streaming.insert(physical, progress);
        Ok(())
    }

    fn add_collection(&mut self, collection: CollectionId, info: proto::CollectionInfo) {
        if DROPPED_STATES.contains(&info.state) {
            return;
        }

        let created = HybridTs(info.create_time);
        for channel in info.virtual_channel_names {
            let physical = physical_of(&channel).to_owned();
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
                queue: None,
            });
        }
    }
}

impl Shard {
    /// Takes the checkpoint of a node that needs every later message, also that of the shard's creation.
    fn follow(&mut self, node: &Progress) {
        self.checkpoint = node.time;
        self.checkpoint_id = node.queue.and_then(|queue| node.parse(queue.kind?)).map(|(_, id)| id);
        self.queue = node.queue;
        if node.time < self.created {
            self.created = node.time;
            self.start_id.clone_from(&self.checkpoint_id);
        }
    }
}

impl Progress {
    fn parse(&self, kind: QueueKind) -> Option<(HybridTs, Vec<u8>)> {
        if self.queue.is_some() && self.id.is_empty() {
            return Some((self.time, kind.start().to_vec()));
        }
        Some((self.time, normalize_id(kind, Some(&parse_id(kind, &self.id)?))))
    }
}

/// The first ID of Woodpecker is empty. In other queues, a position without an ID is the start.
fn normalize_id(kind: QueueKind, id: Option<&[u8]>) -> Vec<u8> {
    let is_message = |id: &&[u8]| kind == QueueKind::Woodpecker || !id.is_empty() && !kind.is_start(id);
    id.filter(is_message).unwrap_or(kind.start()).to_vec()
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
