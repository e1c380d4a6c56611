//! The segments of a deployment, each with the totals of its logs.

use std::collections::BTreeMap;

use eyrie_paged::PagedMap;
use serde::{Deserialize, Serialize};

use crate::ids::{CollectionId, FieldId, SegmentId, SegmentPath};
use crate::limits::SEGMENTS_PER_PAGE;
use crate::metadata::imports::Import;
use crate::metadata::key::LogKind;
use crate::metadata::value::{SegmentLevel, SegmentState};
use crate::proto;

/// Segments by their path. Of very many, most are in a temporary file.
#[derive(Clone, Debug, PartialEq)]
pub struct SegmentTable(PagedMap<SegmentPath, Segment>);

/// A segment with its logs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Segment {
    pub state: SegmentState,
    pub level: SegmentLevel,
    /// Number of rows according to the segment's key.
    pub rows: i64,
    /// The storage version: 0 and 1 use one file per field, 2 one per column group, 3 a folder with a manifest.
    pub storage_version: i64,
    /// Whether a manifest lists its files.
    pub has_manifest: bool,
    /// The segments from which it was compacted.
    pub compacted_from: Vec<SegmentId>,
    /// Whether the segment was created by compaction.
    pub by_compaction: bool,
    /// Whether a compaction replaced it.
    pub compacted: bool,
    /// Whether queries can see it.
    pub visible: bool,
    /// Whether the segment's key exists. Logs without it are leftovers.
    pub has_key: bool,
    /// Totals of its logs by kind and field.
    pub logs: BTreeMap<LogKind, BTreeMap<FieldId, LogsSum>>,
    /// The totals in its own key. After Milvus 3.0.0, a segment with a manifest has no keys of logs.
    stated: StatedTotals,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct StatedTotals {
    rows: i64,
    deletes: i64,
    bytes: u64,
}

/// Totals of the logs of one field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogsSum {
    /// Number of files.
    pub files: u64,
    /// Number of rows or deletes.
    pub entries: i64,
    /// Size in bytes, according to the metadata.
    pub bytes: i64,
}

impl Default for SegmentTable {
    fn default() -> Self {
        Self(PagedMap::with_page_len(SEGMENTS_PER_PAGE))
    }
}

impl SegmentTable {
    /// Whether there is no segment.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// A copy of a segment.
    pub fn get(&self, path: &SegmentPath) -> Option<Segment> {
        self.0.get(path)
    }

    pub fn state_of(&self, path: &SegmentPath) -> Option<SegmentState> {
        self.0.read(path, |segment| segment.state)
    }

    /// Copies of all segments, in the order of their paths.
    pub fn iter(&self) -> impl Iterator<Item = (SegmentPath, Segment)> {
        self.0.iter()
    }

    /// Like `iter`, but without the paths.
    pub fn values(&self) -> impl Iterator<Item = Segment> {
        self.0.values()
    }

    /// Copies of the segments of one collection.
    pub fn of(&self, collection: CollectionId) -> impl Iterator<Item = (SegmentPath, Segment)> {
        let from_first = self.0.iter_from(&SegmentPath { collection, ..SegmentPath::MIN });
        from_first.take_while(move |(path, _)| path.collection == collection)
    }

    /// A segment, to change it. An unknown one is added without a key and without logs.
    pub(crate) fn get_or_leftover(&mut self, path: SegmentPath) -> &mut Segment {
        self.0.get_or_insert_with(path, Segment::default)
    }

    pub fn mark_dropped(&mut self, path: SegmentPath) {
        self.get_or_leftover(path).state = SegmentState::Dropped;
    }

    /// Marks the segments of an import as visible.
    pub fn mark_committed(&mut self, import: &Import) {
        let paths = self.of(import.collection_id).map(|(path, _)| path);
        let imported: Vec<SegmentPath> = paths.filter(|path| import.segments.contains(&path.segment)).collect();
        for path in imported {
            self.get_or_leftover(path).visible = true;
        }
    }

    pub(crate) fn remove(&mut self, path: &SegmentPath) {
        self.0.remove(path);
    }
}

impl Segment {
    /// Rows visible to queries, including deleted ones.
    pub fn visible_rows(&self) -> i64 {
        match self.state {
            _ if !self.visible || self.level == SegmentLevel::L0 => 0,
            // Unflushed rows are in object storage only as far as there are logs; the others are in the queue.
            SegmentState::Growing | SegmentState::Sealed => self.logged_rows(),
            SegmentState::Flushed | SegmentState::Flushing => self.rows,
            _ => 0,
        }
    }

    /// Number of rows in the insert logs, taken from the field with the most, since all fields have the same rows.
    pub fn logged_rows(&self) -> i64 {
        let logs = self.logs.get(&LogKind::Insert);
        logs.and_then(|fields| fields.values().map(|sum| sum.entries).max()).unwrap_or(0).max(self.stated.rows)
    }

    /// Size of the logs in bytes, according to the metadata.
    pub fn log_bytes(&self) -> u64 {
        let sums = self.logs.values().flat_map(BTreeMap::values);
        let listed = sums.map(|sum| u64::try_from(sum.bytes).unwrap_or(0)).fold(0, u64::saturating_add);
        if listed > 0 { listed } else { self.stated.bytes }
    }

    /// Whether the segment is in use: neither dropped nor incomplete.
    pub fn is_live(&self) -> bool {
        self.has_key && !matches!(self.state, SegmentState::Dropped | SegmentState::Unknown)
    }

    /// Number of entries in its delete logs.
    pub fn deletes(&self) -> i64 {
        let sums = self.logs.get(&LogKind::Delta).into_iter().flat_map(BTreeMap::values);
        sums.map(|sum| sum.entries).fold(0, i64::saturating_add).max(self.stated.deletes)
    }

    /// Takes the value of its key.
    pub(crate) fn take(&mut self, info: proto::SegmentInfo) {
        self.has_key = true;
        self.state = SegmentState::from_number(info.state);
        self.level = SegmentLevel::from_number(info.level);
        self.rows = info.num_of_rows;
        self.storage_version = info.storage_version;
        self.has_manifest = !info.manifest_path.is_empty();
        self.compacted_from = info.compaction_from.iter().copied().map(SegmentId).collect();
        self.by_compaction = info.created_by_compaction;
        self.compacted = info.compacted;
        self.visible = is_visible(&info);
        let totals = info.stats.unwrap_or_default();
        let sizes = [totals.insert_binlog_size, totals.stats_binlog_size, totals.delta_binlog_size];
        self.stated = StatedTotals {
            rows: count_manifest_rows(&info),
            deletes: totals.delete_num_rows,
            bytes: sizes.into_iter().map(|size| u64::try_from(size).unwrap_or(0)).fold(0, u64::saturating_add),
        };
        list_inline_logs(&info).for_each(|(kind, logs)| self.add(kind, FieldId(logs.field_id), logs));
    }

    pub(crate) fn add(&mut self, kind: LogKind, field: FieldId, logs: &proto::FieldBinlog) {
        let sum = self.logs.entry(kind).or_default().entry(field).or_default();
        for log in &logs.binlogs {
            sum.files += 1;
            sum.entries = sum.entries.saturating_add(log.entries_num);
            sum.bytes = sum.bytes.saturating_add(log.log_size);
        }
    }
}

/// The rows that a segment has in the files of its manifest, if its key has totals instead of logs; otherwise 0.
pub(crate) fn count_manifest_rows(info: &proto::SegmentInfo) -> i64 {
    let has_files = info.stats.is_some_and(|totals| totals.insert_binlog_count > 0 || totals.insert_binlog_size > 0);
    if has_files && !info.manifest_path.is_empty() { info.num_of_rows } else { 0 }
}

/// Whether queries see the rows of a segment. Milvus also calls a flushed one "invisible" until it is sorted, but serves
/// its rows. Only the invisible result of a compaction is hidden: its inputs still have the same rows.
fn is_visible(info: &proto::SegmentInfo) -> bool {
    !info.is_fake && !info.is_importing && !is_unpublished(info)
}

/// Whether the segment is a result of a clustering compaction that Milvus does not use yet, and never will if that fails.
pub(crate) fn is_unpublished(info: &proto::SegmentInfo) -> bool {
    info.is_invisible && info.created_by_compaction
}

/// The logs that old releases keep in the value of a segment.
pub(crate) fn list_inline_logs(info: &proto::SegmentInfo) -> impl Iterator<Item = (LogKind, &proto::FieldBinlog)> {
    let families = [
        (LogKind::Insert, &info.binlogs),
        (LogKind::Stats, &info.statslogs),
        (LogKind::Delta, &info.deltalogs),
        (LogKind::Bm25, &info.bm25statslogs),
    ];
    families.into_iter().flat_map(|(kind, family)| family.iter().map(move |logs| (kind, logs)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_without_keys_of_logs_is_counted_by_its_totals() {
        let totals = proto::Statistics { insert_binlog_count: 3, delete_num_rows: 50, ..Default::default() };
        let info = proto::SegmentInfo {
            state: 2,
            num_of_rows: 1000,
            manifest_path: r#"{"ver": 1, "base_path": "files/insert_log/1/2/3"}"#.into(),
            stats: Some(totals),
            ..Default::default()
        };
        let mut segment = Segment::default();

        segment.take(info.clone());
        assert_eq!((segment.state, segment.visible_rows(), segment.deletes()), (SegmentState::Growing, 1000, 50));

        segment.take(proto::SegmentInfo { stats: None, ..info });
        assert_eq!((segment.visible_rows(), segment.deletes()), (0, 0));
    }
}
