//! Selects the messages that bring the keys and binlogs of one revision to a later time.
//!
//! Messages are cut by time, never by position. The delete and the insert of an upsert have the same time, so both are
//! replayed or neither. Changes of collections are not replayed: the keys decide, apart from [`Replay::apply`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use prost::Message;
use serde::Serialize;

use super::LaterChange;
use super::delete_order::{DeleteOrder, HiddenDeletes};
use super::schemas::{ID_OF_FIELD, Schemas};
use super::segment_folders::{SegmentFolders, describe_empty_folder};
use super::stored_segments::count_rows;
use super::{
    Body, KeySample, LogMessage, LogPositions, NamedQueue, Properties, ReplayedSegment, ReplayedShard, Rows, Shard,
};
use crate::broadcast::{Broadcast, BroadcastKind, is_finished_task};
use crate::data::logical::stored_segments::STORAGE_WITH_MANIFEST;
use crate::data::object::ObjectRoot;
use crate::ids::{CollectionId, FieldId, HybridTs, PartitionId, SegmentPath, TaskId, physical_of};
use crate::limits::{LOG_ENDS_KEPT, REPEATED_DELETES_AGE_MAX_MS};
use crate::metadata::imports::{ImportCommit, STATE_OF_JOB, is_decided};
use crate::metadata::key::{Key, LogKind, WalKey};
use crate::metadata::roots::Roots;
use crate::metadata::segment::count_manifest_rows;
use crate::metadata::value::{DROPPED_STATES, SegmentLevel, SegmentState, TOMBSTONE};
use crate::metadata::wire::{put_number, read_bytes, read_id, read_number};
use crate::proto;
use crate::release::Release;

/// Field numbers of a segment's capacity in rows, and of the time after which it may be flushed.
const CAPACITY_OF_SEGMENT: u32 = 7;
const EXPIRY_OF_SEGMENT: u32 = 8;
/// Field number of the version of the schema that a segment's rows have.
const SCHEMA_OF_SEGMENT: u32 = 34;
/// Protobuf number of the segment state "growing".
const GROWING: i32 = 2;
/// The newest format of logs for which a segment's key needs no path. Releases with later formats also write this one.
const PLAIN_STORAGE_VERSION_MAX: i64 = 2;
/// Field number of the members of a struct.
const MEMBERS_OF_STRUCT: u32 = 4;
/// Milvus saves its clock three seconds ahead; the rest is a margin.
const CLOCK_LEAD_MS: u64 = 4_000;
/// The shards of a channel, and the segments of a shard, that a summary names. It must fit into one key, and a channel is
/// lost as a whole.
const SUMMARY_SHARDS_MAX: usize = 8;
const SUMMARY_SEGMENTS_MAX: usize = 4;

/// What one revision lacks.
#[derive(Clone, Debug, Default)]
pub struct Replay {
    /// The shards that get messages, by physical channel and collection.
    shards: BTreeMap<String, BTreeMap<CollectionId, Shard>>,
    partitions: BTreeSet<(CollectionId, PartitionId)>,
    /// For each known segment, the time up to which its rows are in binlogs.
    stored_until: BTreeMap<SegmentPath, HybridTs>,
    /// The segments with rows in binlogs: their virtual channel, and where those rows begin.
    starts: BTreeMap<SegmentPath, (String, HybridTs)>,
    /// The rows that binlogs have of each segment.
    stored_rows: BTreeMap<SegmentPath, u64>,
    capacities: BTreeMap<CollectionId, u64>,
    primary_keys: BTreeMap<CollectionId, proto::FieldSchema>,
    /// The highest ID of a field in each collection. A field that is added gets the next one.
    last_fields: BTreeMap<CollectionId, FieldId>,
    schemas: Schemas,
    folders: SegmentFolders,
    /// Whether the keys are those of Milvus 3.0 or later.
    is_release_3: bool,
    /// The times of the newest row and the newest delete in each of the newest log files.
    log_ends: BTreeSet<HybridTs>,
    /// Whether the streaming service has set the checkpoints.
    is_streaming: bool,
    /// The physical channels whose nodes get every message: see [`super::node_state`].
    verbatim: BTreeSet<String>,
    /// Later messages are left out.
    until: HybridTs,

    replayed: BTreeMap<CollectionId, Replayed>,
    /// The replayed writes by virtual channel, without segments.
    replayed_shards: BTreeMap<String, ReplayedShard>,
    /// The segments that get rows: their virtual channel, the number of rows, and the newest time.
    written: BTreeMap<SegmentPath, (String, u64, HybridTs)>,
    /// The formats that the streaming service has chosen for new segments.
    storage_versions: BTreeMap<SegmentPath, i64>,
    delete_order: DeleteOrder,
    /// Whether the keys have all steps of a broadcast, by its ID. Milvus forgets old tasks.
    is_task_finished: BTreeMap<u64, bool>,
    /// Milvus's saved clock.
    clock_ms: u64,
    /// The partitions whose drop is applied.
    dropped_partitions: BTreeSet<(CollectionId, PartitionId)>,
    /// The segments whose rows an applied change removes.
    removed: BTreeSet<SegmentPath>,
    /// The protobuf state of each import job.
    import_states: BTreeMap<TaskId, i32>,
    /// The applied commits of imports.
    commits: Vec<ImportCommit>,
}

/// The messages of one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Replayed {
    /// Rows that are inserted.
    pub inserts: u64,
    /// Primary keys that are deleted. Milvus may have flushed some of these deletes already.
    pub deletes: u64,
    /// What these messages prove of single rows.
    #[serde(skip)]
    pub sample: KeySample,
}

impl Replay {
    /// Reads the keys of the Milvus at `roots`. Only `shards` get messages.
    pub fn new<B: AsRef<[u8]>>(roots: &Roots, pairs: impl IntoIterator<Item = (B, B)>, shards: Vec<Shard>) -> Self {
        let mut replay = Self::default();
        for shard in shards {
            replay.shards.entry(shard.physical.clone()).or_default().insert(shard.collection, shard);
        }
        for (raw, value) in pairs.into_iter().filter(|(_, value)| value.as_ref() != TOMBSTONE) {
            let raw = raw.as_ref();
            let value = value.as_ref();
            if let Ok(key) = Key::parse(roots, raw) {
                replay.read_key(&key, value);
            }
        }
        replay.delete_order.begin(replay.shards.values().flat_map(BTreeMap::values));
        replay
    }

    /// Leaves out messages after this time.
    pub fn end_at(&mut self, until: HybridTs) {
        self.until = until;
    }

    /// The time of the newest write that binlogs have. Times after Milvus's clock stand for "unknown".
    pub fn newest_stored_ms(&self, clock_ms: u64) -> u64 {
        self.log_ends.iter().rev().map(|end| end.unix_ms()).find(|end_ms| *end_ms <= clock_ms).unwrap_or(0)
    }

    /// Whether a message of this physical channel is replayed.
    pub fn accepts(&self, physical: &str, message: &LogMessage<'_>) -> bool {
        let is_stored = |rows: Rows| self.stored_until.get(&rows.path).is_some_and(|until| message.time <= *until);
        self.follows_checkpoint(physical, message) && !matches!(message.body, Body::Insert(rows) if is_stored(rows))
    }

    /// Whether a message is replayed whatever it says, since its node needs all that follow its checkpoint.
    pub fn carries(&self, physical: &str, message: &LogMessage<'_>, properties: &Properties) -> bool {
        let is_wanted = self.verbatim.contains(physical) && self.may_lack(physical, message.time);
        is_wanted
            && NamedQueue::of_announcement(properties, message.time).is_none()
            && !Broadcast::of_message(properties).is_some_and(|change| self.lacks(physical, message.time, change))
    }

    /// Whether a message is a delete from before its checkpoint that the streaming service reads again at a load. The
    /// binlogs have it, but a loaded segment may ignore it there.
    pub fn repeats(&self, physical: &str, message: &LogMessage<'_>) -> bool {
        let Body::Delete(rows) = message.body else { return false };
        let shard = self.shards.get(physical).and_then(|shards| shards.get(&rows.path.collection));
        let is_in_period =
            shard.and_then(|shard| self.repeated_period(shard)).is_some_and(|times| times.contains(&message.time));
        is_in_period && message.time <= self.until && self.has_target(&rows.path)
    }

    /// The time of the oldest message that may be repeated.
    pub fn oldest_repeated(&self) -> Option<HybridTs> {
        let periods = self.shards.values().flat_map(BTreeMap::values).filter_map(|shard| self.repeated_period(shard));
        periods.map(|times| times.start).min()
    }

    /// Whether a request of this physical channel with this time may be one to replay.
    pub fn may_lack(&self, physical: &str, time: HybridTs) -> bool {
        let shards = if time <= self.until { self.shards.get(physical) } else { None };
        shards.is_some_and(|shards| shards.values().any(|shard| time >= shard.checkpoint))
    }

    /// The collections that have a shard in a physical channel.
    pub(crate) fn collections_of(&self, physical: &str) -> impl Iterator<Item = CollectionId> {
        self.shards.get(physical).into_iter().flat_map(BTreeMap::keys).copied()
    }

    /// Whether a broadcast is in the period of the replay, and the keys lack its result.
    pub(super) fn lacks(&self, physical: &str, time: HybridTs, change: Broadcast) -> bool {
        let is_finished = self.is_task_finished.get(&change.id).copied();
        if time > self.until || is_finished == Some(true) {
            return false;
        }

        let shard = change.collection.and_then(|id| self.shards.get(physical)?.get(&id));
        let is_recent = time.unix_ms() + CLOCK_LEAD_MS >= self.clock_ms;
        match change.kind {
            BroadcastKind::Upkeep => false,
            // Milvus completes a task that the keys have.
            _ if self.verbatim.contains(physical) => is_finished.is_none() && is_recent,
            // Milvus flushes a shard up to a truncate before it drops the segments.
            BroadcastKind::Truncate => shard.is_some_and(|shard| time > shard.checkpoint),
            BroadcastKind::DropCollection => shard.is_some(),
            BroadcastKind::DropPartition(id) => {
                shard.is_some_and(|shard| self.partitions.contains(&(shard.collection, id)))
            }
            BroadcastKind::CommitImport(job) | BroadcastKind::RollbackImport(job)
                if self.import_states.contains_key(&job) =>
            {
                !is_decided(self.import_states[&job])
            }
            _ => is_finished.is_some() || is_recent,
        }
    }

    /// The physical channels of a collection.
    pub(super) fn list_channels(&self, collection: CollectionId) -> impl Iterator<Item = &String> {
        self.shards.iter().filter(move |(_, shards)| shards.contains_key(&collection)).map(|(physical, _)| physical)
    }

    /// The protobuf state of an import job, if the keys have it.
    pub(super) fn import_state(&self, job: TaskId) -> Option<i32> {
        self.import_states.get(&job).copied()
    }

    /// Continues after a truncate or the drop of a partition, without the rows that it has removed; or after the commit
    /// of an import, with its rows. Call it before any message is counted.
    pub fn apply(&mut self, change: &LaterChange) {
        let Some(collection) = change.broadcast.collection else { return };
        let segments = self.stored_until.keys().filter(|path| path.collection == collection);

        if let BroadcastKind::CommitImport(job) = change.broadcast.kind {
            self.commits.push(ImportCommit::new(job, change.times.clone(), change.time()));
        } else if let BroadcastKind::DropPartition(partition) = change.broadcast.kind {
            self.removed.extend(segments.filter(|path| path.partition == partition));
            self.dropped_partitions.insert((collection, partition));
        } else {
            // Writes go on while Milvus truncates.
            let is_later = |path: &SegmentPath| {
                self.starts.get(path).is_some_and(|(channel, start)| *start >= change.time_in(channel))
            };
            self.removed.extend(segments.filter(|path| !is_later(path)));
            for (physical, time) in &change.times {
                if let Some(shard) = self.shards.get_mut(physical).and_then(|shards| shards.get_mut(&collection)) {
                    shard.checkpoint = shard.checkpoint.max(*time);
                }
            }
        }
        self.is_task_finished.insert(change.broadcast.id, true);
    }

    /// The segments that must be dropped for the applied changes.
    #[must_use]
    pub fn removed_segments(&self) -> &BTreeSet<SegmentPath> {
        &self.removed
    }

    /// The commits of imports among the applied changes, oldest first.
    #[must_use]
    pub fn commits(&self) -> &[ImportCommit] {
        &self.commits
    }

    /// Adds any message to the sample of keys. The insert of an upsert may be in binlogs, while its delete is replayed.
    pub fn sample(&mut self, physical: &str, message: &LogMessage<'_>) {
        let (Body::Insert(rows) | Body::Delete(rows)) = message.body else { return };
        let field = self.primary_keys.get(&rows.path.collection);
        if let Some(field) = field
            && self.follows_checkpoint(physical, message)
        {
            self.replayed.entry(rows.path.collection).or_default().sample.observe(field, message);
        }
    }

    /// Whether an insert has a partition or a field that the keys lack, or lacks a field that they require.
    pub fn is_beyond_keys(&self, message: &LogMessage<'_>) -> bool {
        let Body::Insert(rows) = message.body else { return false };
        let last_field = if message.is_streaming { self.last_fields.get(&rows.path.collection) } else { None };
        let has_new_field = last_field.is_some_and(|last| message.inserted_fields().any(|field| field > *last));
        let follows_drop = self.is_release_3 && self.schemas.follows_drop(rows.path.collection, message);
        has_new_field || follows_drop || !self.has_partition(&rows.path)
    }

    /// Remembers what a message says about a new segment.
    pub fn learn_segment(&mut self, message: &LogMessage<'_>) {
        if let Body::NewSegment(new) = message.body {
            self.storage_versions.insert(new.path, new.storage_version);
        }
    }

    /// Counts an accepted message.
    pub fn count(&mut self, physical: &str, message: &LogMessage<'_>) {
        let (Body::Insert(rows) | Body::Delete(rows)) = message.body else { return };
        let Some(shard) = self.shards.get(physical).and_then(|shards| shards.get(&rows.path.collection)) else {
            return;
        };

        let replayed = self.replayed.entry(rows.path.collection).or_default();
        let empty =
            ReplayedShard { collection: shard.collection, inserts: 0, deletes: 0, newest_ts: 0, segments: Vec::new() };
        let of_shard = self.replayed_shards.entry(shard.channel.clone()).or_insert(empty);
        of_shard.newest_ts = of_shard.newest_ts.max(message.time.0);
        if matches!(message.body, Body::Delete(_)) {
            of_shard.deletes = of_shard.deletes.saturating_add(rows.count);
            replayed.deletes = replayed.deletes.saturating_add(rows.count);
            self.delete_order.count(&shard.channel, rows.path.partition, message.time, rows.count);
            return;
        }

        if self.stored_until.get(&rows.path).is_some_and(|until| until.0 > 0) {
            self.delete_order.count_appended(&shard.channel, message.time);
        }
        // A segment that gets rows after an applied truncate was begun after it.
        self.removed.remove(&rows.path);
        of_shard.inserts = of_shard.inserts.saturating_add(rows.count);
        replayed.inserts = replayed.inserts.saturating_add(rows.count);
        let (_, count, newest) =
            self.written.entry(rows.path).or_insert_with(|| (shard.channel.clone(), 0, message.time));
        (*count, *newest) = (count.saturating_add(rows.count), message.time.max(*newest));
    }

    /// The counted messages, by collection.
    pub fn replayed(&self) -> &BTreeMap<CollectionId, Replayed> {
        &self.replayed
    }

    /// What shows later whether Milvus has the counted messages: for each physical channel, the shards with the most inserts.
    pub fn summarize(&self) -> BTreeMap<String, Vec<ReplayedShard>> {
        let mut replayed = self.replayed_shards.clone();
        for (path, (channel, rows, newest)) in self.written.iter().rev() {
            if let Some(shard) = replayed.get_mut(channel)
                && shard.segments.len() < SUMMARY_SEGMENTS_MAX
            {
                let rows = rows.saturating_add(self.stored_rows.get(path).copied().unwrap_or(0));
                shard.segments.push(ReplayedSegment { path: *path, rows, newest_ts: newest.0 });
            }
        }

        let channels = self.shards.iter().filter_map(|(physical, shards)| {
            let mut shards: Vec<_> = shards.values().filter_map(|shard| replayed.remove(&shard.channel)).collect();
            shards.sort_by_key(|shard| std::cmp::Reverse(shard.inserts));
            shards.truncate(SUMMARY_SHARDS_MAX);
            (!shards.is_empty()).then(|| (physical.clone(), shards))
        });
        channels.collect()
    }

    /// What would hide counted deletes.
    pub fn hidden_deletes(&self) -> HiddenDeletes {
        self.delete_order.find_hidden()
    }

    /// The segments that the counted messages fill.
    pub fn written_segments(&self) -> BTreeSet<SegmentPath> {
        self.written.keys().copied().collect()
    }

    /// Keys and values for those of them that Milvus began after the revision. Without its key, the rows of a segment
    /// are found by queries, but never flushed. `objects` are the old and the new location of the objects.
    ///
    /// # Errors
    /// A collection whose segments need a folder, if neither `objects` nor the keys say where that is.
    pub fn new_segments(
        &self,
        objects: Option<(&ObjectRoot, &ObjectRoot)>,
    ) -> Result<Vec<(Key, Vec<u8>)>, CollectionId> {
        let root = self.folders.find_root(objects);
        let mut segments = Vec::new();
        for (path, (channel, rows, newest)) in &self.written {
            if self.stored_until.contains_key(path) || self.verbatim.contains(physical_of(channel)) {
                continue;
            }

            let (storage_version, manifest_path) = self.choose_format(*path, root.as_deref()).ok_or(path.collection)?;
            let info = proto::SegmentInfo {
                id: path.segment.0,
                collection_id: path.collection.0,
                partition_id: path.partition.0,
                insert_channel: channel.clone(),
                state: GROWING,
                storage_version,
                manifest_path,
                ..proto::SegmentInfo::default()
            };

            let capacity = self.capacities.get(&path.collection).map_or(*rows, |usual| *usual.max(rows));
            let mut value = info.encode_to_vec();
            put_number(&mut value, CAPACITY_OF_SEGMENT, capacity);
            put_number(&mut value, EXPIRY_OF_SEGMENT, newest.0);
            if self.is_release_3 {
                put_number(&mut value, SCHEMA_OF_SEGMENT, self.schemas.version_of(path.collection));
            }
            segments.push((Key::Segment(*path), value));
        }
        Ok(segments)
    }

    /// The storage version and the `manifest_path` of a new segment; `None` if it needs a root, and there is none.
    fn choose_format(&self, path: SegmentPath, root: Option<&str>) -> Option<(i64, String)> {
        let chosen = self.storage_versions.get(&path).copied().unwrap_or_default();
        // The absolute path of a local folder is not certain to be the one that Milvus sees.
        let keeps_manifest = chosen >= STORAGE_WITH_MANIFEST && root.is_some_and(|root| !root.starts_with('/'));
        if self.is_release_3 && (keeps_manifest || self.schemas.has_text(path.collection)) {
            return Some((STORAGE_WITH_MANIFEST, describe_empty_folder(root?, path)?));
        }
        Some((chosen.min(PLAIN_STORAGE_VERSION_MAX), String::new()))
    }

    fn has_partition(&self, path: &SegmentPath) -> bool {
        self.partitions.contains(&(path.collection, path.partition))
    }

    /// Whether a delete is for all partitions, or for one that exists.
    fn has_target(&self, path: &SegmentPath) -> bool {
        path.partition.0 <= 0 || self.has_partition(path)
    }

    fn repeated_period(&self, shard: &Shard) -> Option<Range<HybridTs>> {
        if !self.is_streaming || self.verbatim.contains(&shard.physical) {
            return None;
        }
        let oldest = self.delete_order.oldest_flushed(&shard.channel)?;
        let limit = HybridTs::from_unix_ms(shard.checkpoint.unix_ms().saturating_sub(REPEATED_DELETES_AGE_MAX_MS));
        Some(oldest.max(limit)..shard.checkpoint).filter(|times| !times.is_empty())
    }

    fn follows_checkpoint(&self, physical: &str, message: &LogMessage<'_>) -> bool {
        let Some(shards) = self.shards.get(physical) else { return false };
        if message.time > self.until {
            return false;
        }
        // A checkpoint of the streaming service can be the time of the first write that is not flushed. After an upgrade,
        // that write may be one of the release before.
        let is_inclusive = self.is_streaming || message.is_streaming;
        let follows =
            |shard: &Shard| message.time > shard.checkpoint || is_inclusive && message.time == shard.checkpoint;
        let is_dropped = |rows: &Rows| self.dropped_partitions.contains(&(rows.path.collection, rows.path.partition));
        let is_later = |rows: &Rows| shards.get(&rows.path.collection).is_some_and(follows) && !is_dropped(rows);

        match &message.body {
            Body::Tick | Body::Unknown => self.may_lack(physical, message.time),
            Body::Insert(rows) => is_later(rows) && self.has_partition(&rows.path),
            Body::Delete(rows) => is_later(rows) && self.has_target(&rows.path),
            Body::NewSegment(_) | Body::Begin | Body::Commit | Body::Rollback | Body::Other | Body::Unreadable => false,
        }
    }

    fn add_struct(&mut self, collection: CollectionId, id: FieldId, value: &[u8]) {
        self.add_field(collection, id);
        for member in read_bytes(value, MEMBERS_OF_STRUCT) {
            self.add_field(collection, FieldId(read_id(member, ID_OF_FIELD)));
            self.schemas.add_field(collection, member);
        }
    }

    fn add_field(&mut self, collection: CollectionId, id: FieldId) {
        let last = self.last_fields.entry(collection).or_insert(id);
        *last = id.max(*last);
    }

    fn add_log_ends(&mut self, ends: impl Iterator<Item = u64>) {
        self.log_ends.extend(ends.map(HybridTs));
        while self.log_ends.len() > LOG_ENDS_KEPT {
            self.log_ends.pop_first();
        }
    }

    fn read_key(&mut self, key: &Key, value: &[u8]) {
        match key {
            Key::Collection(_, id) => {
                self.schemas.add_collection(*id, value);
                // old releases keep partitions and fields in this value
                let info = proto::CollectionInfo::decode(value).unwrap_or_default();
                self.partitions.extend(info.partition_ids.into_iter().map(|partition| (*id, PartitionId(partition))));
                let field = info.schema.into_iter().flat_map(|schema| schema.fields).find(|field| field.is_primary_key);
                self.primary_keys.extend(field.map(|field| (*id, field)));
            }
            Key::Partition(collection, id) => {
                let info = proto::PartitionInfo::decode(value).ok();
                let live = info.filter(|info| !DROPPED_STATES.contains(&info.state));
                self.partitions.extend(live.map(|_| (*collection, *id)));
            }
            Key::StructField(collection, id) => self.add_struct(*collection, *id, value),
            Key::Field(collection, id) => {
                self.add_field(*collection, *id);
                self.schemas.add_field(*collection, value);
                let field = proto::FieldSchema::decode(value).ok().filter(|field| field.is_primary_key);
                self.primary_keys.extend(field.map(|field| (*collection, field)));
            }
            Key::Segment(path) => {
                let info = proto::SegmentInfo::decode(value).unwrap_or_default();
                self.folders.add(*path, &info.manifest_path);
                if let rows @ 1.. = count_manifest_rows(&info) {
                    self.stored_rows.entry(*path).or_insert(rows.unsigned_abs());
                }
                let ends = info.stats.into_iter().flat_map(|totals| [totals.timestamp_to, totals.delta_timestamp_to]);
                self.add_log_ends(ends.filter(|end| *end > 0));
                let level = SegmentLevel::from_number(info.level);
                let is_live = info.state != SegmentState::DROPPED;
                if is_live && let Some(start) = info.start_position {
                    self.starts.insert(*path, (info.insert_channel.clone(), HybridTs(start.timestamp)));
                }
                self.delete_order.add_segment(*path, info.insert_channel, level, is_live);

                let is_open = SegmentState::from_number(info.state).is_open();
                let until = if is_open { info.dml_position.map_or(0, |position| position.timestamp) } else { u64::MAX };
                self.stored_until.insert(*path, HybridTs(until));

                let capacity = self.capacities.entry(path.collection).or_default();
                *capacity = read_number(value, CAPACITY_OF_SEGMENT).max(*capacity);
            }
            Key::BroadcastTask(id) => self.is_task_finished.extend(id.parse().map(|id| (id, is_finished_task(value)))),
            Key::ImportJob(job) => {
                self.import_states.insert(*job, read_number(value, STATE_OF_JOB).try_into().unwrap_or(0));
            }
            Key::Clock(name) if name == "gid/timestamp" => {
                self.clock_ms = LogPositions::read_clock_ms(value).unwrap_or(0);
            }
            Key::Wal(physical, WalKey::Checkpoint) => {
                self.is_streaming = true;
                let has_own_state = proto::WalCheckpoint::decode(value).is_ok_and(|stored| stored.has_own_state());
                self.verbatim.extend(has_own_state.then(|| physical.clone()));
            }
            Key::Pchannel(_) | Key::Wal(..) => self.is_streaming = true,
            Key::Release => {
                let release = String::from_utf8_lossy(value).trim().parse::<Release>();
                self.is_release_3 = release.is_ok_and(|release| release >= Release::V3_0);
            }
            Key::Logs(kind @ (LogKind::Insert | LogKind::Delta), path, _) => {
                let logs = proto::FieldBinlog::decode(value).unwrap_or_default().binlogs;
                if *kind == LogKind::Delta {
                    self.delete_order.add_logs(*path, &logs);
                } else {
                    self.stored_rows.entry(*path).or_insert_with(|| count_rows(&logs));
                }
                self.add_log_ends(logs.iter().map(|log| log.timestamp_to));
            }
            _ => {}
        }
    }
}
