//! What the keys of a running Milvus say about the rows that its segments have in object storage.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;

use super::{Presence, ReplayedSegment};
use crate::data::logical::stored_segments::STORAGE_WITH_MANIFEST;
use crate::ids::{CollectionId, FieldId, HybridTs, PartitionId, SegmentPath};
use crate::metadata::census::is_open;
use crate::metadata::key::{Key, LogKind};
use crate::metadata::roots::{Part, Roots};
use crate::metadata::value::{DROPPED_STATES, SegmentLevel, SegmentState};
use crate::proto;

/// Some segments. Read them after the checkpoints that they are compared with: Milvus saves a segment first.
#[derive(Debug, Default)]
pub struct StoredSegments {
    pub(super) segments: BTreeMap<SegmentPath, proto::SegmentInfo>,
    pub(super) binlog_rows: BTreeMap<SegmentPath, u64>,
    pub(super) live_partitions: BTreeSet<PartitionId>,
}

impl StoredSegments {
    /// The prefix of the keys that [`Self::may_have_rows_of`] needs.
    pub fn prefix_of_collection(roots: &Roots, collection: CollectionId) -> String {
        format!("{}/datacoord-meta/s/{collection}/", roots.prefix(Part::Meta))
    }

    /// The prefixes of the keys that describe one segment, in the order in which they must be read.
    pub fn prefixes_of_segment(roots: &Roots, path: SegmentPath) -> [String; 3] {
        let first_field = Key::Logs(LogKind::Insert, path, FieldId(0)).print(roots);
        [
            Key::Segment(path).print(roots),
            first_field.trim_end_matches('0').to_owned(),
            Key::Partition(path.collection, path.partition).print(roots),
        ]
    }

    /// Takes any key.
    pub fn put(&mut self, roots: &Roots, key: &[u8], value: &[u8]) {
        match Key::parse(roots, key) {
            Ok(Key::Segment(path)) => self.segments.extend(proto::SegmentInfo::decode(value).map(|info| (path, info))),
            Ok(Key::Logs(LogKind::Insert, path, _)) => {
                let logs = proto::FieldBinlog::decode(value).unwrap_or_default().binlogs;
                if !logs.is_empty() {
                    let rows = self.binlog_rows.entry(path).or_default();
                    *rows = count_rows(&logs).max(*rows);
                }
            }
            Ok(Key::Partition(_, id)) => {
                let is_live =
                    proto::PartitionInfo::decode(value).is_ok_and(|info| !DROPPED_STATES.contains(&info.state));
                self.live_partitions.extend(is_live.then_some(id));
            }
            _ => {}
        }
    }

    /// Whether any segment may have stored rows that were written from `from` to `to`.
    pub fn may_have_rows_of(&self, from: HybridTs, to: HybridTs) -> bool {
        self.segments.values().any(|info| {
            let has_rows = info.num_of_rows > 0 && SegmentLevel::from_number(info.level) != SegmentLevel::L0;
            has_rows && time_of(info.start_position.as_ref()) <= to.0 && from.0 <= time_of(info.dml_position.as_ref())
        })
    }

    /// Whether a segment has stored its replayed rows. `checkpoint` is that of its shard.
    pub(super) fn judge(&self, replayed: &ReplayedSegment, checkpoint: HybridTs) -> Presence {
        // garbage collection removes a compacted segment, and an empty one
        let Some(info) = self.segments.get(&replayed.path) else { return Presence::Unknown };
        if is_open(info) && checkpoint.0 <= replayed.newest_ts {
            return Presence::Waiting;
        }

        // Without binlogs, Milvus's own count may be that of the rows that it once had in memory.
        let own_count = u64::try_from(info.num_of_rows).unwrap_or(0);
        let rows = match self.binlog_rows.get(&replayed.path).copied() {
            Some(rows @ 1..) => rows,
            None if !info.compacted && info.storage_version < STORAGE_WITH_MANIFEST => 0,
            _ => own_count,
        };

        let is_dropped_by_user =
            info.state == SegmentState::DROPPED && !self.live_partitions.contains(&replayed.path.partition);
        let has_only_later_rows = time_of(info.start_position.as_ref()) > replayed.newest_ts;
        match rows >= replayed.rows {
            true if !has_only_later_rows => Presence::Present,
            false if !is_dropped_by_user => Presence::Missing,
            _ => Presence::Unknown,
        }
    }
}

/// The rows in the binlogs of one field.
pub(super) fn count_rows(logs: &[proto::Binlog]) -> u64 {
    logs.iter().map(|log| u64::try_from(log.entries_num).unwrap_or(0)).fold(0, u64::saturating_add)
}

fn time_of(position: Option<&proto::MsgPosition>) -> u64 {
    position.map_or(0, |position| position.timestamp)
}
