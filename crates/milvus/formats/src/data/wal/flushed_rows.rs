//! Finds the flushes of rows that must have passed through the queue.
//!
//! Only a segment that was seen to begin as an empty, growing one counts. Those of imports, compactions and restores begin
//! in other ways.

use std::collections::BTreeSet;

use prost::Message;

use crate::ids::{HybridTs, SegmentId};
use crate::metadata::census::is_open;
use crate::metadata::value::{SegmentLevel, SegmentState};
use crate::proto;

const SEGMENTS: &str = "/datacoord-meta/s/";

/// The segments that inserts fill.
#[derive(Debug, Default)]
pub struct GrowingSegments(BTreeSet<SegmentId>);

/// What Milvus has stored of such a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlushedRows {
    pub segment: SegmentId,
    /// The flushed rows' virtual channel.
    pub shard: String,
    /// None of its rows is older.
    pub from: HybridTs,
    /// None of the stored ones is newer.
    pub to: HybridTs,
    /// The number of flushed rows; 0 if the segment was dropped.
    pub count: u64,
    /// Whether the segment gets no more rows.
    pub is_final: bool,
}

impl GrowingSegments {
    /// Takes the put of any key. Returns the state of a segment that it flushes or ends.
    pub fn observe(&mut self, key: &[u8], value: &[u8], version: i64) -> Option<FlushedRows> {
        if !str::from_utf8(key).ok()?.contains(SEGMENTS) {
            return None;
        }
        let info = proto::SegmentInfo::decode(value).ok()?;
        let segment = SegmentId(info.id);
        let is_final = !is_open(&info);

        let takes_inserts = !info.created_by_compaction && SegmentLevel::from_number(info.level) != SegmentLevel::L0;
        if version == 1 && takes_inserts && !is_final && info.num_of_rows == 0 {
            self.0.insert(segment);
            return None;
        }

        let is_known = if is_final { self.0.remove(&segment) } else { self.0.contains(&segment) };
        let is_stored = info.dml_position.is_some() && info.state != SegmentState::DROPPED && !info.is_importing;
        let time_of = |position: Option<proto::MsgPosition>| HybridTs(position.map_or(0, |at| at.timestamp));
        (is_known && (is_stored || is_final)).then(|| FlushedRows {
            segment,
            shard: info.insert_channel,
            from: time_of(info.start_position),
            to: time_of(info.dml_position),
            count: if is_stored { info.num_of_rows.try_into().unwrap_or(0) } else { 0 },
            is_final,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROWING: i32 = 2;
    const FLUSHED: i32 = 4;

    /// The count that the flush of seven rows gives, for a segment whose key began like this.
    fn flush(first: &proto::SegmentInfo) -> Option<u64> {
        let key = b"by-dev/meta/datacoord-meta/s/1/2/0";
        let dml_position = Some(proto::MsgPosition::default());
        let flushed = proto::SegmentInfo { state: FLUSHED, num_of_rows: 7, dml_position, ..Default::default() };

        let mut segments = GrowingSegments::default();
        segments.observe(key, &first.encode_to_vec(), 1);
        segments.observe(key, &flushed.encode_to_vec(), 2).map(|rows| rows.count)
    }

    #[test]
    fn rows_of_imports_compactions_and_restores_are_not_expected_in_the_queue() {
        let growing = || proto::SegmentInfo { state: GROWING, ..Default::default() };

        assert_eq!(flush(&growing()), Some(7));
        assert_eq!(flush(&proto::SegmentInfo { is_importing: true, ..growing() }), None);
        assert_eq!(flush(&proto::SegmentInfo { created_by_compaction: true, ..growing() }), None);
        assert_eq!(flush(&proto::SegmentInfo { num_of_rows: 3, ..growing() }), None);
    }
}
