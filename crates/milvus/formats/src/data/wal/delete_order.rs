//! Keeps flushed deletes from hiding older ones that are replayed.
//!
//! Milvus flushes the deletes of each partition, and those of the whole collection, into L0 segments of their own, and
//! not at the same moment. A loaded segment ignores a delete that is older than one that it has. So a replayed delete
//! has no effect until the next load if an L0 segment has a newer one, unless that segment is replayed, too.
//! A growing segment with binlogs gets the L0 segments before its replayed rows, and then ignores the deletes of those.
//!
//! L0 segments are compacted by partition as well. A segment with rows that has got the deletes of one then ignores the
//! older deletes of another, until those are compacted too. Milvus mostly gets them from its queue instead, which it
//! reads again from the oldest live L0 segment on. Otherwise only a later load helps.

use std::collections::{BTreeMap, BTreeSet};

use super::{LogPositions, Replay, Shard};
use crate::data::delete_rule::message_reaches;
use crate::ids::{CollectionId, HybridTs, PartitionId, SegmentPath};
use crate::metadata::roots::Roots;
use crate::metadata::value::SegmentLevel;
use crate::proto;

/// The L0 segments of one revision, and the deletes that are replayed beside them.
#[derive(Clone, Debug, Default)]
pub(super) struct DeleteOrder {
    /// The delta logs of all segments, while the keys are read.
    logs: BTreeMap<SegmentPath, Vec<proto::Binlog>>,
    /// The virtual channel of each segment, its level and whether it is live, while the keys are read.
    found: BTreeMap<SegmentPath, (String, SegmentLevel, bool)>,
    /// By virtual channel.
    shards: BTreeMap<String, ShardDeletes>,
}

/// What a restore does about the L0 segments that would hide replayed deletes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HiddenDeletes {
    /// The segments that are left out: all their deletes are replayed, in the right order.
    pub superseded: BTreeSet<SegmentPath>,
    /// The collections with a segment that hides deletes and must stay. They need a flush, a compaction and another load.
    pub collections: BTreeSet<CollectionId>,
}

#[derive(Clone, Debug, Default)]
struct ShardDeletes {
    /// The oldest delete in a live L0 segment.
    oldest_flushed: Option<HybridTs>,
    /// The L0 segments that are live, or end at the checkpoint or later.
    segments: Vec<DeleteSegment>,
    /// By partition, the oldest replayed delete that none of them has.
    oldest_unflushed: BTreeMap<PartitionId, HybridTs>,
    /// The oldest replayed insert into a segment that has binlogs.
    oldest_appended: Option<HybridTs>,
    /// Each live segment with rows that has deletes of its own, and the newest of them.
    compacted: Vec<(SegmentPath, HybridTs)>,
}

#[derive(Clone, Debug)]
struct DeleteSegment {
    path: SegmentPath,
    /// Otherwise its deletes were compacted into the segments with rows.
    is_live: bool,
    from: HybridTs,
    to: HybridTs,
    deletes: u64,
    replayed: u64,
}

impl HiddenDeletes {
    /// What the segments of the Milvus at `roots` hide if no message is replayed.
    pub fn of_keys<B: AsRef<[u8]>>(roots: &Roots, pairs: impl Iterator<Item = (B, B)> + Clone) -> Self {
        let shards = LogPositions::read(roots, pairs.clone()).shards;
        Replay::new(roots, pairs, shards).hidden_deletes()
    }
}

impl DeleteOrder {
    pub(super) fn add_logs(&mut self, path: SegmentPath, logs: &[proto::Binlog]) {
        let without_path = |log: &proto::Binlog| proto::Binlog { log_path: String::new(), ..*log };
        self.logs.entry(path).or_default().extend(logs.iter().map(without_path));
    }

    pub(super) fn add_segment(&mut self, path: SegmentPath, channel: String, level: SegmentLevel, is_live: bool) {
        self.found.insert(path, (channel, level, is_live));
    }

    /// All keys are read.
    pub(super) fn begin<'s>(&mut self, shards: impl Iterator<Item = &'s Shard>) {
        let checkpoints: BTreeMap<&str, HybridTs> = shards.map(|one| (one.channel.as_str(), one.checkpoint)).collect();
        let all_logs = std::mem::take(&mut self.logs);
        for (path, (channel, level, is_live)) in std::mem::take(&mut self.found) {
            let Some(logs) = all_logs.get(&path) else { continue };
            let from = HybridTs(logs.iter().map(|log| log.timestamp_from).min().unwrap_or_default());
            let to = HybridTs(logs.iter().map(|log| log.timestamp_to).max().unwrap_or_default());
            let deletes = logs.iter().map(|log| log.entries_num.unsigned_abs()).fold(0, u64::saturating_add);

            let Some(checkpoint) = checkpoints.get(channel.as_str()) else { continue };
            let shard = self.shards.entry(channel).or_default();
            if level != SegmentLevel::L0 {
                shard.compacted.extend(is_live.then_some((path, to)));
            } else if is_live || to >= *checkpoint {
                shard.oldest_flushed = shard.oldest_flushed.into_iter().chain(is_live.then_some(from)).min();
                shard.segments.push(DeleteSegment { path, is_live, from, to, deletes, replayed: 0 });
            }
        }
    }

    /// The time from which Milvus reads the deletes of a virtual channel again when it loads its collection.
    pub(super) fn oldest_flushed(&self, channel: &str) -> Option<HybridTs> {
        self.shards.get(channel)?.oldest_flushed
    }

    /// Counts a replayed message.
    pub(super) fn count(&mut self, channel: &str, partition: PartitionId, time: HybridTs, deletes: u64) {
        let Some(shard) = self.shards.get_mut(channel) else { return };
        let has_it = |one: &&mut DeleteSegment| one.path.partition == partition && (one.from..=one.to).contains(&time);
        match shard.segments.iter_mut().find(has_it) {
            Some(segment) => segment.replayed = segment.replayed.saturating_add(deletes),
            None => {
                let oldest = shard.oldest_unflushed.entry(partition).or_insert(time);
                *oldest = time.min(*oldest);
            }
        }
    }

    /// Counts a replayed insert into a segment that has binlogs.
    pub(super) fn count_appended(&mut self, channel: &str, time: HybridTs) {
        if let Some(shard) = self.shards.get_mut(channel) {
            shard.oldest_appended = Some(shard.oldest_appended.map_or(time, |oldest| oldest.min(time)));
        }
    }

    pub(super) fn find_hidden(&self) -> HiddenDeletes {
        let mut hidden = HiddenDeletes::default();
        for shard in self.shards.values() {
            let hiding = shard.find_hiding();
            if hiding.iter().all(|one| one.deletes > 0 && one.replayed == one.deletes) {
                hidden.superseded.extend(hiding.iter().map(|one| one.path));
            } else {
                hidden.collections.extend(hiding.iter().map(|one| one.path.collection));
            }
            hidden.collections.extend(shard.find_compacted_too_early());
        }
        hidden
    }
}

impl ShardDeletes {
    /// The segments that hide an unflushed delete, one of an appended row, or one of a segment that is left out for that reason.
    fn find_hiding(&self) -> Vec<&DeleteSegment> {
        let hidden = self.oldest_unflushed.values().chain(&self.oldest_appended);
        let Some(mut oldest) = hidden.min().copied() else { return Vec::new() };
        let mut live: Vec<&DeleteSegment> = self.segments.iter().filter(|one| one.is_live).collect();
        live.sort_by_key(|one| std::cmp::Reverse(one.to));

        let hides = |one: &&DeleteSegment| {
            let hides = one.to >= oldest;
            oldest = oldest.min(one.from);
            hides
        };
        live.into_iter().take_while(hides).collect()
    }

    /// The collection, if a segment with rows has a newer delete than one that it has yet to get.
    fn find_compacted_too_early(&self) -> Option<CollectionId> {
        let flushed = self.segments.iter().filter(|one| one.is_live).map(|one| (one.path.partition, one.from));
        let mut pending = self.oldest_unflushed.clone();
        for (partition, from) in flushed {
            let oldest = pending.entry(partition).or_insert(from);
            *oldest = from.min(*oldest);
        }

        let is_ahead = |(path, newest): &&(SegmentPath, HybridTs)| {
            pending.iter().any(|(partition, oldest)| message_reaches(*partition, path.partition) && oldest <= newest)
        };
        self.compacted.iter().find(is_ahead).map(|(path, _)| path.collection)
    }
}
