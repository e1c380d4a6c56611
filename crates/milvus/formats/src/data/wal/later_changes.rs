//! The broadcasts among replayed messages that the keys of the revision lack.
//!
//! Writes after a truncate, on top of the rows before it, would be a state that never was. So a shard ends before a
//! change that removes rows or fields or is unknown, unless the replay [applies](Replay::apply) that change.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::streaming::{CONFIRMED_ID, Properties, SHARD};
use super::{Body, LogMessage, Replay};
use crate::broadcast::{Broadcast, BroadcastKind, collection_of_channel, drops_fields, encode_delivered_task};
use crate::ids::{CollectionId, HybridTs, physical_of};
use crate::imports::{UNCOMMITTED, fail_job};
use crate::{Key, QueueKind, proto};

/// Follows the messages of one replay, each channel in its order.
#[derive(Debug, Default)]
pub struct LaterChanges {
    /// By the ID of the task.
    changes: BTreeMap<u64, LaterChange>,
    /// The changes that have ended each shard, oldest first: their times and IDs.
    ends: BTreeMap<(CollectionId, String), Vec<(HybridTs, u64)>>,
}

/// A change after the revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LaterChange {
    /// What it does.
    pub broadcast: Broadcast,
    /// When it took effect, by physical channel.
    pub times: BTreeMap<String, HybridTs>,
    /// The inserts and deletes of its collection that follow it and are left out, up to the next such change.
    pub later_writes: u64,
    /// The change's first message.
    properties: Properties,
    payload: Vec<u8>,
}

impl LaterChanges {
    /// Takes a message of a physical channel, with its properties.
    pub fn observe(&mut self, replay: &Replay, physical: &str, message: &LogMessage<'_>, properties: &Properties) {
        let Some(broadcast) = Broadcast::of_message(properties) else { return };
        // The coordinator gets a copy, at another time than the shard that may share its channel.
        let is_for_shard = properties.get(SHARD).is_some_and(|channel| collection_of_channel(channel).is_some());
        if removes_data(broadcast, properties) && !is_for_shard {
            return;
        }

        let time = message.time;
        if !replay.lacks(physical, time, broadcast) {
            return;
        }

        let is_unknown = matches!(broadcast.kind, BroadcastKind::Unknown(_));
        // After a crash, Milvus may send a change again. The first message counts.
        let new = LaterChange {
            broadcast,
            times: BTreeMap::new(),
            later_writes: 0,
            properties: properties.clone(),
            payload: message.payload.to_vec(),
        };
        self.changes.entry(broadcast.id).or_insert(new).times.entry(physical.to_owned()).or_insert(time);
        if let Some(collection) = broadcast.collection
            && (is_unknown || removes_data(broadcast, properties))
        {
            self.ends.entry((collection, physical.to_owned())).or_default().push((time, broadcast.id));
        }
    }

    /// Whether a message follows the end of its shard. Counts the rows of one that does.
    pub fn leave_out(&mut self, replay: &Replay, physical: &str, message: &LogMessage<'_>) -> bool {
        let (Body::Insert(rows) | Body::Delete(rows)) = message.body else { return false };
        if self.ends.is_empty() || !replay.may_lack(physical, message.time) {
            return false;
        }

        let ends = self.ends.get(&(rows.path.collection, physical.to_owned()));
        let Some((_, id)) = ends.and_then(|ends| ends.iter().rfind(|(time, _)| *time < message.time)) else {
            return false;
        };
        self.changes
            .entry(*id)
            .and_modify(|change| change.later_writes = change.later_writes.saturating_add(rows.count));
        true
    }

    /// The changes, oldest first.
    #[must_use]
    pub fn list(&self) -> Vec<LaterChange> {
        let mut changes: Vec<LaterChange> = self.changes.values().cloned().collect();
        changes.sort_by_key(LaterChange::time);
        changes
    }

    /// The changes to apply, so that the writes after them are not lost. A change that no write follows is not among
    /// them: without it, its collection is as it once was, and has more rows. The commit of an import adds rows, and is
    /// among them if the keys have all its segments.
    #[must_use]
    pub fn list_applicable(&self, replay: &Replay) -> Vec<LaterChange> {
        let mut applicable = Vec::new();
        let mut waiting: BTreeMap<CollectionId, Vec<LaterChange>> = BTreeMap::new();
        let mut ended = BTreeSet::new();

        for change in self.list() {
            let Some(collection) = change.broadcast.collection.filter(|id| !ended.contains(id)) else { continue };
            let has_all_shards = change.has_all_shards(replay);
            match change.broadcast.kind {
                BroadcastKind::Truncate | BroadcastKind::DropPartition(_) if has_all_shards => {
                    let has_writes = change.later_writes > 0;
                    let earlier = waiting.entry(collection).or_default();
                    earlier.push(change);
                    if has_writes {
                        applicable.append(earlier);
                    }
                }
                BroadcastKind::CommitImport(job) => {
                    let follows_left_out = waiting.get(&collection).is_some_and(|earlier| !earlier.is_empty());
                    if replay.import_state(job) == Some(UNCOMMITTED) && !follows_left_out {
                        applicable.push(change);
                    }
                }
                _ if change.ends_shards() => {
                    ended.insert(collection);
                }
                _ => {}
            }
        }
        applicable
    }
}

impl LaterChange {
    /// The key and the value of a task with which Milvus completes the drop of a partition in its own queue,
    /// as after a crash. `None` for other changes, and for one that has not reached all shards.
    #[must_use]
    pub fn to_task(&self, replay: &Replay, queue: QueueKind) -> Option<(Key, Vec<u8>)> {
        let is_known = matches!(self.broadcast.kind, BroadcastKind::DropPartition(_));
        if !is_known || !self.has_all_shards(replay) {
            return None;
        }

        // Milvus requires valid IDs, but uses only the times.
        let id = (queue, self.properties.get(CONFIRMED_ID)?.as_str());

        let value = encode_delivered_task(&self.properties, &self.payload, id, |channel| self.time_in(channel))?;
        Some((Key::BroadcastTask(self.broadcast.id.to_string()), value))
    }

    /// The key and the value of a failed job, if this is the commit of an import that the keys lack. Without that key,
    /// Milvus would flush nothing that follows the commit in its own queue.
    #[must_use]
    pub fn to_failed_import(&self, replay: &Replay) -> Option<(Key, Vec<u8>)> {
        let BroadcastKind::CommitImport(job) = self.broadcast.kind else { return None };
        if replay.import_state(job).is_some() {
            return None;
        }

        let collection_id = self.broadcast.collection.map_or(0, |id| id.0);
        let value = proto::ImportJob { job_id: job.0, collection_id, ..proto::ImportJob::default() }.encode_to_vec();
        Some((Key::ImportJob(job), fail_job(&value, self.time()).ok()?))
    }

    /// Whether the writes after it do not fit the keys before it.
    #[must_use]
    pub fn ends_shards(&self) -> bool {
        matches!(self.broadcast.kind, BroadcastKind::Unknown(_)) || removes_data(self.broadcast, &self.properties)
    }

    fn has_all_shards(&self, replay: &Replay) -> bool {
        let mut channels = self.broadcast.collection.into_iter().flat_map(|id| replay.list_channels(id));
        channels.all(|physical| self.times.contains_key(physical))
    }

    /// When it reached a virtual channel.
    pub(super) fn time_in(&self, channel: &str) -> HybridTs {
        self.times.get(physical_of(channel)).copied().unwrap_or(self.time())
    }

    /// When it reached its first channel.
    #[must_use]
    pub fn time(&self) -> HybridTs {
        self.times.values().copied().min().unwrap_or_default()
    }
}

/// Whether a change removes rows, or fields. Later inserts have no values for those fields.
fn removes_data(change: Broadcast, properties: &Properties) -> bool {
    change.kind.removes_rows() || change.kind == BroadcastKind::AlterCollection && drops_fields(properties)
}
