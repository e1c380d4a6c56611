//! Keeps flushed deletes from hiding older ones that are replayed.
//!
//! Milvus flushes the deletes of each partition, and those of the whole collection, into L0 segments of their own, and
//! not at the same moment. A loaded segment ignores a delete that is older than one that it has. So a replayed delete
//! has no effect until the next load if an L0 segment has a newer one, unless that segment is replayed, too.

use std::collections::{BTreeMap, BTreeSet};

use super::Shard;
use crate::ids::{CollectionId, HybridTs, PartitionId, SegmentPath};
use crate::proto;

/// The L0 segments of one revision, and the deletes that are replayed beside them.
#[derive(Clone, Debug, Default)]
pub(super) struct DeleteOrder {
    /// The delta logs of all segments, while the keys are read.
    logs: BTreeMap<SegmentPath, Vec<proto::Binlog>>,
    /// The virtual channel of each L0 segment and whether it is live, while the keys are read.
    found: BTreeMap<SegmentPath, (String, bool)>,
    /// By virtual channel.
    shards: BTreeMap<String, ShardDeletes>,
}

/// What a restore does about the L0 segments that would hide replayed deletes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HiddenDeletes {
    /// These are left out: all their deletes are replayed, in the right order.
    pub superseded: BTreeSet<SegmentPath>,
    /// These have such a segment that must stay. They need a flush and another load.
    pub collections: BTreeSet<CollectionId>,
}

#[derive(Clone, Debug, Default)]
struct ShardDeletes {
    /// Those that end at the checkpoint or later.
    segments: Vec<DeleteSegment>,
    /// The oldest replayed delete that none of them has.
    oldest_unflushed: Option<HybridTs>,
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

impl DeleteOrder {
    pub(super) fn add_logs(&mut self, path: SegmentPath, logs: &[proto::Binlog]) {
        let without_path = |log: &proto::Binlog| proto::Binlog { log_path: String::new(), ..*log };
        self.logs.entry(path).or_default().extend(logs.iter().map(without_path));
    }

    pub(super) fn add_segment(&mut self, path: SegmentPath, channel: String, is_live: bool) {
        self.found.insert(path, (channel, is_live));
    }

    /// All keys are read.
    pub(super) fn begin<'s>(&mut self, shards: impl Iterator<Item = &'s Shard>) {
        let checkpoints: BTreeMap<&str, HybridTs> = shards.map(|one| (one.channel.as_str(), one.checkpoint)).collect();
        let all_logs = std::mem::take(&mut self.logs);
        for (path, (channel, is_live)) in std::mem::take(&mut self.found) {
            let Some(logs) = all_logs.get(&path) else { continue };
            let from = HybridTs(logs.iter().map(|log| log.timestamp_from).min().unwrap_or_default());
            let to = HybridTs(logs.iter().map(|log| log.timestamp_to).max().unwrap_or_default());
            let deletes = logs.iter().map(|log| log.entries_num.unsigned_abs()).fold(0, u64::saturating_add);

            if checkpoints.get(channel.as_str()).is_some_and(|checkpoint| to >= *checkpoint) {
                let segment = DeleteSegment { path, is_live, from, to, deletes, replayed: 0 };
                self.shards.entry(channel).or_default().segments.push(segment);
            }
        }
    }

    /// Counts a replayed message.
    pub(super) fn count(&mut self, channel: &str, partition: PartitionId, time: HybridTs, deletes: u64) {
        let Some(shard) = self.shards.get_mut(channel) else { return };
        let has_it = |one: &&mut DeleteSegment| one.path.partition == partition && (one.from..=one.to).contains(&time);
        match shard.segments.iter_mut().find(has_it) {
            Some(segment) => segment.replayed = segment.replayed.saturating_add(deletes),
            None => shard.oldest_unflushed = Some(shard.oldest_unflushed.map_or(time, |oldest| oldest.min(time))),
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
        }
        hidden
    }
}

impl ShardDeletes {
    /// The segments that hide an unflushed delete, or one of a segment that is left out for that reason.
    fn find_hiding(&self) -> Vec<&DeleteSegment> {
        let Some(mut oldest) = self.oldest_unflushed else { return Vec::new() };
        let mut live: Vec<&DeleteSegment> = self.segments.iter().filter(|one| one.is_live).collect();
        live.sort_by_key(|one| std::cmp::Reverse(one.to));

        let hides = |one: &&DeleteSegment| {
            let hides = one.to >= oldest;
            oldest = oldest.min(one.from);
            hides
        };
        live.into_iter().take_while(hides).collect()
    }
}
