//! The periods from which a collection has deletes in object storage, by its keys. Pure.
//!
//! Only the streaming service stores every delete. Earlier releases drop those that match no row.

use std::collections::BTreeMap;

use eyrie_milvus_formats::ids::{CollectionId, FieldId, HybridTs, PartitionId, SegmentId, SegmentPath};
use eyrie_milvus_formats::value::SegmentLevel;
use eyrie_milvus_formats::wal::StoredSegments;
use eyrie_milvus_formats::{Key, LogKind, Roots, Value};

/// From one hybrid timestamp to another. An end of zero is not known.
type TimeRange = (u64, u64);

/// Read the keys after the checkpoints that they are compared with: Milvus saves a deltalog first.
#[derive(Debug, Default)]
pub(super) struct StoredDeletes {
    deltalogs: BTreeMap<SegmentPath, Vec<TimeRange>>,
    /// The periods in the keys of segments, or the positions of L0 segments. They count only where no key lists the deltalogs, which are more exact.
    unlisted: BTreeMap<SegmentPath, TimeRange>,
    has_unreadable: bool,
}

impl StoredDeletes {
    /// The prefixes of a collection's segments and deltalogs.
    pub(super) fn list_prefixes(roots: &Roots, collection: CollectionId) -> [String; 2] {
        let path = SegmentPath { collection, partition: PartitionId(0), segment: SegmentId(0) };
        let first_log = Key::Logs(LogKind::Delta, path, FieldId(0)).print(roots);
        [StoredSegments::prefix_of_collection(roots, collection), first_log.trim_end_matches("0/0/0").to_owned()]
    }

    /// Takes a key with one of these prefixes.
    pub(super) fn put(&mut self, roots: &Roots, key: &[u8], value: &[u8]) {
        match Key::parse(roots, key).map(|key| (Value::decode(&key, value), key)) {
            Ok((Ok(Value::Logs(logs)), Key::Logs(_, path, _))) => {
                for log in logs.binlogs {
                    self.deltalogs.entry(path).or_default().push((log.timestamp_from, log.timestamp_to));
                }
            }
            Ok((Ok(Value::Segment(info)), Key::Segment(path))) => {
                if let Some(totals) = info.stats.filter(|totals| totals.delete_num_rows > 0) {
                    self.unlisted.insert(path, (totals.delta_timestamp_from, totals.delta_timestamp_to));
                } else if SegmentLevel::from_number(info.level) == SegmentLevel::L0 {
                    let from = info.start_position.as_ref().map_or(0, |position| position.timestamp);
                    let to = info.dml_position.as_ref().map_or(0, |position| position.timestamp);
                    self.unlisted.insert(path, (from, to));
                }
            }
            _ => self.has_unreadable = true,
        }
    }

    /// Whether Milvus may have stored deletes that were written from `from` to `to`.
    pub(super) fn may_have(&self, from: HybridTs, to: HybridTs) -> bool {
        let unlisted = self.unlisted.iter().filter(|(path, _)| !self.deltalogs.contains_key(*path));
        let mut ranges = self.deltalogs.values().flatten().chain(unlisted.map(|(_, range)| range));
        self.has_unreadable || ranges.any(|&(first, last)| last == 0 || first <= to.0 && from.0 <= last)
    }
}
