//! Decides whether a Milvus has the writes that a restore has put into its queue.
//!
//! Milvus writes a tick to each channel at its start. So it has the writes if a message follows the tick with which the
//! restore has closed the channel. Once the queue has dropped these messages, the rows of the segments decide.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Body, LogMessage, StoredSegments};
use crate::ids::{CollectionId, HybridTs, SegmentPath};

/// The replayed writes of one collection in one physical channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedShard {
    pub collection: CollectionId,
    /// Rows that are inserted.
    pub inserts: u64,
    /// Primary keys that are deleted.
    pub deletes: u64,
    /// The hybrid timestamp of the newest write.
    pub newest_ts: u64,
    /// The newest of the segments that get rows.
    pub segments: Vec<ReplayedSegment>,
}

/// A segment that gets replayed rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayedSegment {
    /// Where it is.
    pub path: SegmentPath,
    /// The segment has at least so many rows once they are flushed.
    pub rows: u64,
    /// The hybrid timestamp of the newest replayed row.
    pub newest_ts: u64,
}

/// Whether Milvus has some writes. The greatest value of several parts is that of the whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Presence {
    /// Milvus has the writes.
    Present,
    /// The evidence is gone.
    Unknown,
    /// There is no evidence yet.
    Waiting,
    /// Milvus is missing some of the writes.
    Missing,
}

/// What a physical channel has of a replay, read from its start.
#[derive(Debug, Default)]
pub struct ReplayScan {
    /// The millisecond of the closing tick.
    closing_ms: u64,
    /// Inserted and deleted rows.
    rows: BTreeMap<CollectionId, u64>,
    has_closing_tick: bool,
    has_later_message: bool,
}

impl ReplayScan {
    /// For a replay that ends with this millisecond of Milvus's clock. A scan without messages proves nothing.
    pub fn new(end_ms: u64) -> Self {
        Self { closing_ms: end_ms.saturating_add(1), ..Self::default() }
    }

    /// Takes the next message. Returns whether the scan is complete.
    pub fn push(&mut self, message: &LogMessage<'_>) -> bool {
        let at_ms = message.time.unix_ms();
        if self.has_closing_tick || at_ms > self.closing_ms {
            self.has_later_message = true;
        } else if let Body::Insert(rows) | Body::Delete(rows) = message.body {
            let count = self.rows.entry(rows.path.collection).or_default();
            *count = count.saturating_add(rows.count);
        } else {
            self.has_closing_tick = at_ms == self.closing_ms && message.is_closing_tick();
        }
        self.has_later_message
    }

    /// The verdict on each shard of this channel. Their checkpoints must be read after the scan.
    pub fn judge(&self, shards: &[(&ReplayedShard, HybridTs)], stored: &StoredSegments) -> Vec<Presence> {
        let has_segment = |(shard, checkpoint): &(&ReplayedShard, HybridTs), presence: Presence| {
            shard.segments.iter().any(|segment| stored.judge(segment, *checkpoint) == presence)
        };
        // Deletes leave no count, but they came from the same channel as these rows.
        let was_channel_read = shards.iter().any(|shard| has_segment(shard, Presence::Present));

        let verdicts = shards.iter().map(|pair| {
            let (shard, checkpoint) = *pair;
            let is_passed = checkpoint.0 > shard.newest_ts;
            let queued_rows = self.rows.get(&shard.collection).copied().unwrap_or(0);
            let is_queued = queued_rows >= shard.inserts.saturating_add(shard.deletes);
            let is_opened = self.has_later_message && self.has_closing_tick && is_queued;
            let is_other_queue = self.has_later_message && !self.has_closing_tick && !is_queued;

            if has_segment(pair, Presence::Missing) || is_other_queue && !is_passed && !was_channel_read {
                Presence::Missing
            } else if is_opened || is_passed && was_channel_read {
                Presence::Present
            } else if is_passed {
                Presence::Unknown
            } else {
                Presence::Waiting
            }
        });
        verdicts.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Rows;
    use super::Presence::{Missing, Present, Unknown, Waiting};
    use super::*;
    use crate::ids::{PartitionId, SegmentId};
    use crate::proto;

    const PATH: SegmentPath =
        SegmentPath { collection: CollectionId(1), partition: PartitionId(2), segment: SegmentId(3) };
    const GROWING: i32 = 2;
    const FLUSHED: i32 = 4;
    const DROPPED: i32 = 6;
    /// The messages of a queue, by their times.
    const INSERT: u64 = 100;
    const CLOSING_TICK: u64 = 201;
    const MILVUS_TICK: u64 = 900;

    /// The verdict on 200 replayed rows. `segment` is their segment's state, with the rows in its binlogs.
    fn judge(queue: &[u64], checkpoint_ms: u64, segment: Option<(i32, u64)>) -> Presence {
        let mut scan = ReplayScan::new(CLOSING_TICK - 1);
        for at_ms in queue.iter().copied() {
            let time = HybridTs::from_unix_ms(at_ms);
            let body = if at_ms == INSERT { Body::Insert(Rows { path: PATH, count: 200 }) } else { Body::Tick };
            let payload = if at_ms == CLOSING_TICK { LogMessage::encode_closing_tick(time) } else { Vec::new() };
            scan.push(&LogMessage {
                time,
                body,
                payload: &payload,
                transaction: None,
                is_streaming: false,
                unknown_in_header: None,
            });
        }

        let mut stored = StoredSegments::default();
        stored.live_partitions.insert(PATH.partition);
        if let Some((state, rows)) = segment {
            stored.segments.insert(PATH, proto::SegmentInfo { state, num_of_rows: 200, ..Default::default() });
            stored.binlog_rows.extend((rows > 0).then_some((PATH, rows)));
        }

        let newest_ts = HybridTs::from_unix_ms(INSERT).0;
        let segments = vec![ReplayedSegment { path: PATH, rows: 200, newest_ts }];
        let shard = ReplayedShard { collection: PATH.collection, inserts: 200, deletes: 0, newest_ts, segments };
        scan.judge(&[(&shard, HybridTs::from_unix_ms(checkpoint_ms))], &stored)[0]
    }

    #[test]
    fn before_a_flush_the_queue_decides() {
        let judge = |queue: &[u64]| judge(queue, 50, Some((GROWING, 0)));
        assert_eq!(judge(&[INSERT, CLOSING_TICK, MILVUS_TICK]), Present);
        assert_eq!(judge(&[MILVUS_TICK]), Missing);
        for undecided in [&[][..], &[INSERT, CLOSING_TICK], &[INSERT, MILVUS_TICK], &[CLOSING_TICK, MILVUS_TICK]] {
            assert_eq!(judge(undecided), Waiting, "{undecided:?}");
        }
    }

    #[test]
    fn after_the_retention_of_the_queue_the_segments_decide() {
        let judge = |segment| judge(&[MILVUS_TICK], MILVUS_TICK, segment);
        assert_eq!(judge(Some((FLUSHED, 200))), Present);
        assert_eq!(judge(None), Unknown);
        for segment in [(FLUSHED, 199), (GROWING, 0), (DROPPED, 0)] {
            assert_eq!(judge(Some(segment)), Missing, "{segment:?}");
        }
    }

    #[test]
    fn a_queue_that_is_put_back_too_late_proves_nothing() {
        assert_eq!(judge(&[INSERT, CLOSING_TICK, MILVUS_TICK], 50, Some((DROPPED, 0))), Missing);
    }
}
