//! Notices a checkpoint that has passed inserts which no binlog has.
//!
//! Milvus saves a segment's binlogs, with the position at which they end, before it moves the channel's checkpoint. So
//! a segment that is read after a checkpoint reaches at least to its last insert before that checkpoint, and begins no
//! later than its first one.

use std::collections::BTreeMap;

use prost::Message;

use super::{Body, LogPositions, Request};
use crate::ids::{HybridTs, SegmentPath};
use crate::metadata::census::is_open;
use crate::metadata::value::SegmentState;
use crate::proto;

/// Of each segment, the newest insert is remembered, and an earlier one in so many milliseconds.
const SAMPLED_EVERY_MS: u64 = 1000;

/// The inserts of a queue that are not known to be in binlogs yet.
#[derive(Debug, Default)]
pub struct PendingInserts {
    segments: BTreeMap<SegmentPath, PendingSegment>,
}

#[derive(Debug)]
struct PendingSegment {
    physical: String,
    /// Oldest first, and never empty.
    times: Vec<HybridTs>,
    /// The rows of all inserts that were added.
    rows: u64,
}

impl PendingSegment {
    /// The oldest insert, if the stored segment begins after it. A position is only a hint, so rows must be missing too.
    fn find_skipped_beginning(&self, info: &proto::SegmentInfo) -> Option<HybridTs> {
        let start = HybridTs(info.start_position.as_ref()?.timestamp);
        let has_served_rows = info.state != SegmentState::DROPPED || info.compacted;
        let lacks_rows = info.num_of_rows.cast_unsigned() < self.rows;
        self.times.first().copied().filter(|oldest| has_served_rows && lacks_rows && *oldest < start)
    }
}

impl PendingInserts {
    /// Takes a request of this physical channel.
    pub fn add(&mut self, physical: &str, request: &Request<Body>) {
        if request.is_whole {
            for body in &request.messages {
                let Body::Insert(rows) = body else { continue };
                let new = || PendingSegment { physical: physical.to_owned(), times: Vec::new(), rows: 0 };
                if rows.count > 0 {
                    let segment = self.segments.entry(rows.path).or_insert_with(new);
                    segment.rows = segment.rows.saturating_add(rows.count);

                    let times = &mut segment.times;
                    if let [.., kept, newest] = times[..]
                        && newest.unix_ms() < kept.unix_ms() + SAMPLED_EVERY_MS
                    {
                        times.pop();
                    }
                    times.push(request.time);
                }
            }
        }
    }

    /// The segments with inserts before their shard's checkpoint, each with that checkpoint. Forgets those without a shard.
    pub fn list_passed(&mut self, positions: &LogPositions) -> Vec<(SegmentPath, HybridTs)> {
        if self.segments.is_empty() {
            return Vec::new();
        }
        let shards = positions.shards.iter();
        let checkpoints: BTreeMap<_, _> =
            shards.map(|shard| ((shard.collection, shard.physical.as_str()), shard.checkpoint)).collect();

        let mut passed = Vec::new();
        self.segments.retain(|path, segment| {
            let Some(checkpoint) = checkpoints.get(&(path.collection, segment.physical.as_str())) else { return false };
            if segment.times.first().is_some_and(|oldest| oldest < checkpoint) {
                passed.push((*path, *checkpoint));
            }
            true
        });
        passed
    }

    /// Forgets the segment's inserts before this checkpoint, and returns the time of one that it lacks. `value` is that of
    /// its key, and must be read after the checkpoint.
    pub fn settle(&mut self, path: SegmentPath, checkpoint: HybridTs, value: Option<&[u8]>) -> Option<HybridTs> {
        let mut segment = self.segments.remove(&path)?;
        let info = proto::SegmentInfo::decode(value?).ok()?;
        let skipped_first = segment.find_skipped_beginning(&info);
        if skipped_first.is_some() || !is_open(&info) {
            return skipped_first;
        }

        let stored_until = HybridTs(info.dml_position.map_or(0, |position| position.timestamp));
        let passed = segment.times.partition_point(|time| *time < checkpoint);
        let lacking = segment.times.drain(..passed).find(|time| *time > stored_until);
        if !segment.times.is_empty() {
            self.segments.insert(path, segment);
        }
        lacking
    }
}
