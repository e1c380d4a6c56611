//! The collections of every Milvus instance in a key space, updated with each change.
//!
//! The census also tells which collections may have writes that are only in the message queue. Everything up to a
//! channel's checkpoint is in object storage, so the age of the checkpoint is an upper bound of the loss. Milvus
//! advances the checkpoint of an idle channel only once a minute, so a young checkpoint alone is no sign of writes:
//!
//! | channel | unflushed |
//! |---|---|
//! | has a growing or sealed segment | yes: inserts into such a segment change no key |
//! | has none, and its checkpoint is overdue | yes: buffered deletes or a stalled data node hold it back |
//! | has none, and its checkpoint is recent | no |
//!
//! A delete changes no key either. In a channel without a growing segment, it is noticed only when the checkpoint is
//! overdue: at most [`IDLE_CHECKPOINT_AGE_MAX_MS`] later. So only [`Census::oldest_checkpoint`] proves what is safe.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use crate::data::logical::CollectionName;
use crate::ids::{CollectionId, DatabaseId, HybridTs, LogId, SegmentId, canonical_number};
use crate::metadata::broadcast::{Broadcast, BroadcastKind, collection_of_channel, split_task_key};
use crate::metadata::catalog::DEFAULT_DATABASE;
use crate::metadata::roots::{Part, Roots};
use crate::metadata::segment::count_manifest_rows;
use crate::metadata::value::{DROPPED_STATES, SegmentState, TOMBSTONE};
use crate::proto;
use crate::restore_names::{target_of_replaced, target_of_temporary};
use crate::wal::LogPositions;

/// The greatest age of an idle channel's checkpoint. Milvus updates it every 60 s, sends the updates in batches every
/// 10 s (since 2.4), and saves its clock 3 s ahead; the rest is a margin.
pub const IDLE_CHECKPOINT_AGE_MAX_MS: u64 = 80_000;

/// The live collections of all Milvus instances in one etcd, under any root path.
///
/// The result depends only on the current keys and values, not on the order of the calls.
#[derive(Clone, Debug, Default)]
pub struct Census {
    collections: BTreeMap<CollectionKey, LiveCollection>,
    /// The collections that a restore is importing, or has replaced.
    out_of_service: BTreeSet<CollectionKey>,
    /// By metadata prefix, such as `by-dev/meta`.
    instances: BTreeMap<String, Instance>,
    /// Milvus's clock in Unix milliseconds, by `kv` prefix, such as `by-dev/kv`.
    clocks_ms: BTreeMap<String, u64>,
}

/// What the keys say about the writes of one collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteState {
    /// The `etcd.rootPath` of its Milvus.
    pub root: String,
    pub id: CollectionId,
    /// The collection's name in Milvus's API.
    pub name: CollectionName,
    /// The oldest checkpoint of its channels: all writes up to it are in object storage.
    pub checkpoint: HybridTs,
    /// The clock of its Milvus in Unix milliseconds.
    pub clock_ms: u64,
    /// Milvus has saved that clock, so no accepted write has a later time. Otherwise it is only the newest checkpoint.
    pub is_clock_saved: bool,
    /// Whether the collection has a growing or sealed segment.
    pub has_open_segment: bool,
}

/// A segment that has the same messages twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DoubledSegment {
    pub collection: CollectionId,
    /// The segment's ID.
    pub segment: SegmentId,
    /// The first binlog that repeats another.
    pub binlog: LogId,
}

/// A segment whose key counts fewer rows than before. Milvus no longer serves them, although their files remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShrunkSegment {
    pub collection: CollectionId,
    /// The segment's ID.
    pub segment: SegmentId,
    /// The rows that the key has lost.
    pub rows: u64,
}

/// Identifies the etcd key of a collection. A restored copy under another root path has the same ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct CollectionKey {
    id: CollectionId,
    prefix: String,
    database: Option<DatabaseId>,
}

#[derive(Clone, Debug)]
struct LiveCollection {
    name: String,
    /// The name with its database, unless that is the default one.
    full_name: String,
    created: HybridTs,
    channels: Vec<String>,
}

#[derive(Clone, Debug, Default)]
struct Instance {
    databases: BTreeMap<DatabaseId, String>,
    checkpoints: BTreeMap<String, HybridTs>,
    /// The channel of each growing or sealed segment.
    open_segments: BTreeMap<(CollectionId, SegmentId), String>,
    /// The rows in the manifest of each growing or sealed segment that has any.
    manifest_rows: BTreeMap<(CollectionId, SegmentId), i64>,
    /// For each segment that has one, the first binlog that begins at the same time as an earlier one.
    repeated_binlogs: BTreeMap<(CollectionId, SegmentId), LogId>,
    /// The collections whose drop has begun, by the ID of its task.
    open_drops: BTreeMap<String, CollectionId>,
    /// The segments that are being imported.
    importing_segments: BTreeSet<(CollectionId, SegmentId)>,
}

/// The classes of keys that the census reads.
enum CensusKey<'k> {
    Clock,
    Database(DatabaseId),
    Collection(Option<DatabaseId>, CollectionId),
    Checkpoint(&'k str),
    BroadcastTask(&'k str),
    Segment(CollectionId, SegmentId),
    /// The binlogs of a segment's first field, or of its first group of columns.
    FirstBinlogs(CollectionId, SegmentId),
}

impl WriteState {
    /// How far the checkpoint is behind the clock, in milliseconds.
    pub fn behind_ms(&self) -> u64 {
        self.clock_ms.saturating_sub(self.checkpoint.unix_ms())
    }

    /// Whether the checkpoint is older than that of an idle collection can be.
    pub fn is_overdue(&self) -> bool {
        self.behind_ms() > IDLE_CHECKPOINT_AGE_MAX_MS
    }
}

impl Census {
    /// Applies a put. Keys of other classes and of other programs cost no allocation.
    pub fn put(&mut self, key: &[u8], value: &[u8]) {
        self.apply(key, Some(value).filter(|value| *value != TOMBSTONE));
    }

    /// Applies the deletion of one key.
    pub fn delete(&mut self, key: &[u8]) {
        self.apply(key, None);
    }

    /// The live collection that this is the key of.
    pub fn named_by(&self, key: &[u8]) -> Option<CollectionId> {
        let (prefix, CensusKey::Collection(database, id)) = classify(key)? else { return None };
        self.collections.contains_key(&CollectionKey { id, prefix: prefix.to_owned(), database }).then_some(id)
    }

    /// The collection that Milvus writes to, if it puts this value: a live segment, or a checkpoint.
    pub fn written_by(key: &[u8], value: &[u8]) -> Option<CollectionId> {
        match classify(key)?.1 {
            CensusKey::Segment(collection, _) => {
                (proto::SegmentInfo::decode(value).ok()?.state != SegmentState::DROPPED).then_some(collection)
            }
            CensusKey::Checkpoint(channel) if !HybridTs(proto::MsgPosition::decode(value).ok()?.timestamp).is_end() => {
                collection_of_channel(channel)
            }
            _ => None,
        }
    }

    /// The growing and sealed segments that have the same messages twice. Compactions and imports may put rows of one time
    /// into several binlogs, but each flush of a queue begins after the one before.
    pub fn list_doubled_segments(&self) -> impl Iterator<Item = DoubledSegment> {
        self.instances.values().flat_map(|instance| {
            let open = instance.repeated_binlogs.iter().filter(|(ids, _)| instance.open_segments.contains_key(ids));
            open.map(|(&(collection, segment), &binlog)| DoubledSegment { collection, segment, binlog })
        })
    }

    /// The segment that gets the same messages twice with this put. A closed one counts only if the key had a value before,
    /// since the binlogs of a compaction are put at once.
    pub fn doubled_by(&self, key: &[u8], value: &[u8], is_new_key: bool) -> Option<DoubledSegment> {
        let (prefix, CensusKey::FirstBinlogs(collection, segment)) = classify(key)? else { return None };
        let instance = self.instances.get(prefix)?;
        let ids = (collection, segment);
        let binlog = find_repeated_binlog(value)?;
        if instance.repeated_binlogs.contains_key(&ids) {
            return None;
        }
        let is_appended = !is_new_key && !instance.importing_segments.contains(&ids);
        (is_appended || instance.open_segments.contains_key(&ids)).then_some(DoubledSegment {
            collection,
            segment,
            binlog,
        })
    }

    /// The segment that loses rows with this put. A manifest only gains rows while its segment is open.
    pub fn shrunk_by(&self, key: &[u8], value: &[u8]) -> Option<ShrunkSegment> {
        let (prefix, CensusKey::Segment(collection, segment)) = classify(key)? else { return None };
        let before = *self.instances.get(prefix)?.manifest_rows.get(&(collection, segment))?;
        let info = proto::SegmentInfo::decode(value).ok().filter(|info| info.state != SegmentState::DROPPED)?;
        (info.num_of_rows < before).then(|| ShrunkSegment {
            collection,
            segment,
            rows: before.abs_diff(info.num_of_rows),
        })
    }

    /// Whether the first of a field's binlogs begins after this time.
    pub fn begins_after(binlogs: &[u8], time: HybridTs) -> bool {
        list_dated_binlogs(binlogs).next().is_some_and(|log| log.timestamp_from > time.0)
    }

    /// Whether this put gives a segment a binlog with the rows of this time.
    pub fn stores_rows_of(key: &[u8], value: &[u8], segment: SegmentId, time: HybridTs) -> bool {
        let is_of_segment = matches!(classify(key), Some((_, CensusKey::FirstBinlogs(_, id))) if id == segment);
        is_of_segment && list_dated_binlogs(value).any(|log| (log.timestamp_from..=log.timestamp_to).contains(&time.0))
    }

    /// The number of live collections: those that are neither dropped nor being dropped.
    pub fn count(&self) -> u64 {
        self.collections.len() as u64
    }

    /// Like `count`, but without the temporary and the replaced collections of restores, whose drop is no loss. A replacement
    /// counts from the moment at which the replaced collection has given up the name. A collection counts only until the
    /// first step of its drop, so that the revision before a decrease has all of it.
    pub fn count_in_service(&self) -> u64 {
        let names = || self.out_of_service.iter().map(|key| self.collections[key].full_name.as_str());
        let is_between_names = |target: &&str| {
            names().any(|name| target_of_replaced(name) == Some(*target))
                && self.collections().all(|(_, name)| name != *target)
        };
        let replacements = names().filter_map(target_of_temporary).filter(is_between_names).count();

        let dropping: BTreeSet<&CollectionKey> =
            self.list_dropping().filter(|key| !self.out_of_service.contains(key)).collect();
        (self.collections.len() - self.out_of_service.len() - dropping.len() + replacements) as u64
    }

    /// The live collections whose drop has begun.
    fn list_dropping(&self) -> impl Iterator<Item = &CollectionKey> {
        let drops = self
            .instances
            .iter()
            .flat_map(|(prefix, instance)| instance.open_drops.values().map(move |id| (prefix, *id)));
        drops.filter_map(|(prefix, id)| {
            let first = CollectionKey { id, prefix: prefix.clone(), database: None };
            let (key, _) = self.collections.range(first..).next()?;
            (key.id == id && key.prefix == *prefix).then_some(key)
        })
    }

    /// The live collections, sorted by ID. Outside the default database, a name is `database.collection`.
    ///
    /// An ID occurs once for each root path that has it.
    pub fn collections(&self) -> impl Iterator<Item = (CollectionId, &str)> {
        self.collections.iter().map(|(key, collection)| (key.id, collection.full_name.as_str()))
    }

    /// The name of a live collection, as in [`Census::collections`].
    pub fn name(&self, id: CollectionId) -> Option<&str> {
        let first = CollectionKey { id, prefix: String::new(), database: None };
        let (key, collection) = self.collections.range(first..).next()?;
        (key.id == id).then_some(collection.full_name.as_str())
    }

    /// The collections whose inserts or deletes may be only in the message queue, each with the milliseconds by which
    /// the oldest checkpoint of its channels is behind Milvus's clock. The longest period comes first.
    ///
    /// Takes time in proportion to the number of channels and growing segments.
    pub fn unflushed(&self) -> Vec<(CollectionId, u64)> {
        let mut longest_ms: BTreeMap<CollectionId, u64> = BTreeMap::new();
        for (key, _, behind_ms) in self.list_checkpoints() {
            let is_written = self.instances[&key.prefix].written_channels(key.id).next().is_some();
            if is_written || behind_ms > IDLE_CHECKPOINT_AGE_MAX_MS {
                let longest = longest_ms.entry(key.id).or_default();
                *longest = behind_ms.max(*longest);
            }
        }

        let mut unflushed: Vec<_> = longest_ms.into_iter().collect();
        unflushed.sort_by_key(|(id, behind_ms)| (Reverse(*behind_ms), *id));
        unflushed
    }

    /// The oldest checkpoint of any live collection in Unix milliseconds, and the longest period by which a checkpoint
    /// is behind the clock of its Milvus. The clock of a stopped Milvus stands still, and so does that period.
    ///
    /// `None` if there is no collection, or if the keys contain no time at all.
    pub fn oldest_checkpoint(&self) -> Option<(u64, u64)> {
        let of_collections = self.list_checkpoints().map(|(_, at_ms, behind_ms)| (at_ms, behind_ms));
        of_collections.filter(|times| *times != (0, 0)).reduce(|one, other| (one.0.min(other.0), one.1.max(other.1)))
    }

    /// Each live collection with its oldest checkpoint, and how far that is behind its clock, in milliseconds.
    fn list_checkpoints(&self) -> impl Iterator<Item = (&CollectionKey, u64, u64)> {
        let clocks_ms: BTreeMap<&str, u64> =
            self.instances.iter().map(|(prefix, instance)| (prefix.as_str(), self.now_ms(prefix, instance))).collect();

        self.collections.iter().filter_map(move |(key, collection)| {
            let at_ms = self.instances.get(&key.prefix)?.oldest_checkpoint(key.id, collection)?.unix_ms();
            Some((key, at_ms, clocks_ms.get(key.prefix.as_str())?.saturating_sub(at_ms)))
        })
    }

    /// The live collections of one Milvus that have channels, sorted by ID.
    pub fn write_states(&self, roots: &Roots) -> Vec<WriteState> {
        let prefix = roots.prefix(Part::Meta);
        let Some(instance) = self.instances.get(&prefix) else { return Vec::new() };
        let clock_ms = self.now_ms(&prefix, instance);
        let is_clock_saved = self.saved_clock_ms(&prefix).is_some();

        let collections = self.collections.iter().filter(|(key, _)| key.prefix == prefix);
        let states = collections.filter_map(|(key, collection)| {
            let database = key.database.and_then(|id| instance.databases.get(&id));
            Some(WriteState {
                root: roots.root.clone(),
                id: key.id,
                name: CollectionName::new(database.map_or("", String::as_str), &collection.name),
                checkpoint: instance.oldest_checkpoint(key.id, collection)?,
                clock_ms,
                is_clock_saved,
                has_open_segment: instance.written_channels(key.id).next().is_some(),
            })
        });
        states.collect()
    }

    /// The clock of an instance. Its newest checkpoint is a lower bound, in case the clock's key is absent.
    fn now_ms(&self, prefix: &str, instance: &Instance) -> u64 {
        let checkpoints = instance.checkpoints.values().map(|at| at.unix_ms());
        checkpoints.chain(self.saved_clock_ms(prefix)).max().unwrap_or(0)
    }

    fn saved_clock_ms(&self, prefix: &str) -> Option<u64> {
        let clocks = self.clocks_ms.iter().filter(|(kv_prefix, _)| root_of(kv_prefix) == root_of(prefix));
        clocks.map(|(_, clock_ms)| *clock_ms).max()
    }

    fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        let Some((prefix, key)) = classify(key) else { return };
        match key {
            CensusKey::Clock => {
                set(&mut self.clocks_ms, prefix.to_owned(), value.and_then(LogPositions::read_clock_ms));
            }
            CensusKey::BroadcastTask(id) => {
                let drop =
                    value.and_then(Broadcast::of_open_task).filter(|task| task.kind == BroadcastKind::DropCollection);
                set(&mut self.instance(prefix).open_drops, id.to_owned(), drop.and_then(|drop| drop.collection));
            }
            CensusKey::Database(id) => self.set_database(prefix, id, value),
            CensusKey::Collection(database, id) => {
                self.set_collection(CollectionKey { id, prefix: prefix.to_owned(), database }, value);
            }
            CensusKey::Checkpoint(channel) => {
                let position = value.and_then(|value| proto::MsgPosition::decode(value).ok());
                let at = position.map(|position| HybridTs(position.timestamp)).filter(|at| at.0 != 0 && !at.is_end());
                set(&mut self.instance(prefix).checkpoints, channel.to_owned(), at);
            }
            CensusKey::Segment(collection, id) => {
                let segment = value.and_then(|value| proto::SegmentInfo::decode(value).ok());
                let instance = self.instance(prefix);
                if segment.as_ref().is_some_and(|segment| segment.is_importing) {
                    instance.importing_segments.insert((collection, id));
                } else {
                    instance.importing_segments.remove(&(collection, id));
                }
                let open = segment.filter(is_open);
                let rows = open.as_ref().map(count_manifest_rows).filter(|rows| *rows > 0);
                set(&mut instance.manifest_rows, (collection, id), rows);
                set(&mut instance.open_segments, (collection, id), open.map(|segment| segment.insert_channel));
            }
            CensusKey::FirstBinlogs(collection, id) => {
                let repeated = value.and_then(find_repeated_binlog);
                set(&mut self.instance(prefix).repeated_binlogs, (collection, id), repeated);
            }
        }
    }

    fn set_database(&mut self, prefix: &str, id: DatabaseId, value: Option<&[u8]>) {
        let database = value.and_then(|value| proto::DatabaseInfo::decode(value).ok());
        let instance = self.instances.entry(prefix.to_owned()).or_default();
        set(&mut instance.databases, id, database.map(|database| database.name));

        for (key, collection) in &mut self.collections {
            if key.database == Some(id) && key.prefix == prefix {
                collection.full_name = instance.full_name(key.database, &collection.name);
            }
        }
    }

    fn set_collection(&mut self, key: CollectionKey, value: Option<&[u8]>) {
        self.out_of_service.remove(&key);
        // A value that can't be decoded still counts: it is not known to be dropped.
        let info = value.map(|value| proto::CollectionInfo::decode(value).unwrap_or_default());
        let Some(info) = info.filter(|info| !DROPPED_STATES.contains(&info.state)) else {
            self.collections.remove(&key);
            return;
        };

        let name = info.schema.map(|schema| schema.name).filter(|name| !name.is_empty());
        let name = name.unwrap_or_else(|| format!("ID {}", key.id));
        if target_of_temporary(&name).or(target_of_replaced(&name)).is_some() {
            self.out_of_service.insert(key.clone());
        }
        let full_name = self.instance(&key.prefix).full_name(key.database, &name);
        let created = HybridTs(info.create_time);
        self.collections.insert(key, LiveCollection { name, full_name, created, channels: info.virtual_channel_names });
    }

    fn instance(&mut self, prefix: &str) -> &mut Instance {
        self.instances.entry(prefix.to_owned()).or_default()
    }
}

impl Instance {
    fn full_name(&self, database: Option<DatabaseId>, name: &str) -> String {
        // Old keys write the default database as 0.
        let Some(id) = database.filter(|id| id.0 != 0 && *id != DEFAULT_DATABASE) else { return name.to_owned() };
        match self.databases.get(&id) {
            Some(database) => format!("{database}.{name}"),
            None => format!("database {id}.{name}"),
        }
    }

    fn oldest_checkpoint(&self, id: CollectionId, collection: &LiveCollection) -> Option<HybridTs> {
        // Without a checkpoint, nothing since the creation is known to be in object storage.
        let channels = collection.channels.iter().chain(self.written_channels(id));
        channels.map(|channel| *self.checkpoints.get(channel).unwrap_or(&collection.created)).min()
    }

    /// The channel of each growing or sealed segment of a collection.
    fn written_channels(&self, id: CollectionId) -> impl Iterator<Item = &String> {
        self.open_segments.range((id, SegmentId(i64::MIN))..=(id, SegmentId(i64::MAX))).map(|(_, channel)| channel)
    }
}

/// Whether a segment gets rows from the message queue that may not be in object storage yet.
pub(crate) fn is_open(segment: &proto::SegmentInfo) -> bool {
    SegmentState::from_number(segment.state).is_open() && !segment.is_importing && !segment.is_fake
}

/// A binlog that begins at the same time as an earlier one.
fn find_repeated_binlog(binlogs: &[u8]) -> Option<LogId> {
    let mut beginnings = BTreeSet::new();
    list_dated_binlogs(binlogs).find(|log| !beginnings.insert(log.timestamp_from)).map(|log| LogId(log.log_id))
}

/// Early releases leave the times out.
fn list_dated_binlogs(binlogs: &[u8]) -> impl Iterator<Item = proto::Binlog> {
    let logs = proto::FieldBinlog::decode(binlogs).unwrap_or_default().binlogs;
    logs.into_iter().filter(|log| log.entries_num > 0 && (1..=log.timestamp_to).contains(&log.timestamp_from))
}

/// Splits a key into its prefix and its class. It reads from the end, because the root path is not known.
///
/// Historical versions below `snapshots/` end in `_ts…`, which is not a number, so they match no class.
fn classify(key: &[u8]) -> Option<(&str, CensusKey<'_>)> {
    let (folder, last) = std::str::from_utf8(key).ok()?.rsplit_once('/')?;
    if let Some(prefix) = folder.strip_suffix("/datacoord-meta/channel-cp") {
        return Some((prefix, CensusKey::Checkpoint(last)));
    }
    if last == "timestamp" {
        return Some((folder.strip_suffix("/gid")?, CensusKey::Clock));
    }

    let id = canonical_number(last)?;
    if let Some((prefix, task)) = split_task_key(key) {
        return Some((prefix, CensusKey::BroadcastTask(task)));
    }
    if let Some(prefix) = folder.strip_suffix("/root-coord/database/db-info") {
        return Some((prefix, CensusKey::Database(DatabaseId(id))));
    }
    if let Some(prefix) = folder.strip_suffix("/root-coord/collection") {
        return Some((prefix, CensusKey::Collection(None, CollectionId(id))));
    }

    let (folder, parent) = split_number(folder)?;
    if let Some(prefix) = folder.strip_suffix("/root-coord/database/collection-info") {
        return Some((prefix, CensusKey::Collection(Some(DatabaseId(parent)), CollectionId(id))));
    }

    let (folder, grandparent) = split_number(folder)?;
    if let Some(prefix) = folder.strip_suffix("/datacoord-meta/s") {
        return Some((prefix, CensusKey::Segment(CollectionId(grandparent), SegmentId(id))));
    }

    let (folder, collection) = split_number(folder)?;
    if id != 0 {
        return None;
    }
    let prefix = folder.strip_suffix("/datacoord-meta/binlog")?;
    Some((prefix, CensusKey::FirstBinlogs(CollectionId(collection), SegmentId(parent))))
}

fn split_number(path: &str) -> Option<(&str, i64)> {
    let (folder, last) = path.rsplit_once('/')?;
    Some((folder, canonical_number(last)?))
}

/// `etcd.rootPath` of a metadata or `kv` prefix.
fn root_of(prefix: &str) -> Option<&str> {
    prefix.rsplit_once('/').map(|(root, _)| root)
}

/// Inserts a value, or removes the key if there is none.
fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
