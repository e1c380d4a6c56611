//! The segments that hold a collection's rows at one revision, each row once, in the form of a logical backup.
//!
//! A compaction takes several revisions: Milvus writes its results first, and drops its inputs afterwards. In between,
//! both are live. The inputs are used as long as all of them are, because the results may still be incomplete.

use std::collections::{BTreeMap, BTreeSet};

use super::completeness::check_segment;
use super::folders::name_in_folder;
use super::layout::{self, Grouping};
use super::meta::{CollectionBackup, FieldLogs, Log, SegmentBackup, SegmentFolder};
use crate::data::object::ObjectName;
use crate::ids::{FieldId, LogId, PartitionId, SegmentPath};
use crate::metadata::imports::Import;
use crate::metadata::key::{Key, LogKind};
use crate::metadata::segment::is_unpublished;
use crate::metadata::value::{SegmentLevel, SegmentState, Value};
use crate::proto;

/// The first storage version whose files are listed by a manifest. Milvus cannot import them as they are.
pub const STORAGE_WITH_MANIFEST: i64 = 3;

/// The keys of one collection's segments.
#[derive(Clone, Debug, Default)]
pub struct StoredSegments {
    infos: BTreeMap<i64, proto::SegmentInfo>,
    /// Logs with keys of their own, by segment.
    logs: BTreeMap<i64, Vec<(LogKind, proto::FieldBinlog)>>,
}

/// The segments to import.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SelectedSegments {
    /// The segments with rows, and L0 segments.
    pub segments: Vec<SegmentBackup>,
    /// The partition of each live segment that is left out because its rows are in other segments.
    pub compacted: Vec<PartitionId>,
}

/// What [`remove_incomplete`] has removed from a collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// The binlogs that do not exist.
    pub missing: Vec<ObjectName>,
    /// Why segments are incomplete, although every binlog that they name exists.
    pub faults: Vec<String>,
    /// Rows of the removed segments.
    pub rows: u64,
    /// Deletes of the removed delta logs, at least one for each.
    pub deletes: u64,
}

impl Removed {
    /// Adds what another step has removed.
    pub fn add(&mut self, more: Removed) {
        self.missing.extend(more.missing);
        self.faults.extend(more.faults);
        self.rows += more.rows;
        self.deletes += more.deletes;
    }
}

impl StoredSegments {
    /// Takes the key of a segment or of its logs, and ignores others.
    pub fn add(&mut self, key: &Key, value: Value) {
        match (key, value) {
            (Key::Segment(path), Value::Segment(info)) => {
                let SegmentPath { collection, partition, segment } = *path;
                let info = proto::SegmentInfo {
                    id: segment.0,
                    collection_id: collection.0,
                    partition_id: partition.0,
                    ..*info
                };
                self.infos.insert(segment.0, info);
            }
            (Key::Logs(kind, path, _), Value::Logs(logs)) => {
                self.logs.entry(path.segment.0).or_default().push((*kind, logs));
            }
            _ => {}
        }
    }

    /// Makes the segments of a committed import count, also in the shards that Milvus has not come to yet.
    pub fn finish_commit(&mut self, import: &Import) {
        let Some(commit) = import.commit() else { return };
        for id in &import.segments {
            if let Some(info) = self.infos.get_mut(&id.0).filter(|info| info.is_importing) {
                info.is_importing = false;
                info.commit_timestamp = commit.time_in(&info.insert_channel).0;
            }
        }
    }

    /// Selects the segments. Of those that are not flushed, only the rows in binlogs count.
    pub fn select(&self) -> SelectedSegments {
        let live: Vec<&proto::SegmentInfo> = self.infos.values().filter(|info| is_live(info)).collect();
        let mut left_out: BTreeSet<i64> =
            live.iter().filter(|info| is_unpublished(info) || self.has_all_inputs(info)).map(|info| info.id).collect();

        let committed = live.iter().filter(|info| !left_out.contains(&info.id));
        let mut inputs: Vec<i64> = committed.flat_map(|info| info.compaction_from.iter().copied()).collect();
        let mut seen = BTreeSet::new();
        while let Some(id) = inputs.pop() {
            if seen.insert(id) {
                inputs.extend(self.infos.get(&id).iter().flat_map(|info| &info.compaction_from));
            }
        }
        left_out.extend(seen);

        let (compacted, used): (Vec<_>, Vec<_>) = live.into_iter().partition(|info| left_out.contains(&info.id));
        SelectedSegments {
            segments: used.into_iter().filter_map(|info| self.describe(info)).collect(),
            compacted: compacted.into_iter().map(|info| PartitionId(info.partition_id)).collect(),
        }
    }

    /// Whether the segment is a result of a compaction, and all of its rows are still in live inputs.
    fn has_all_inputs(&self, info: &proto::SegmentInfo) -> bool {
        let mut inputs = info.compaction_from.clone();
        let mut seen = BTreeSet::from([info.id]);
        while let Some(id) = inputs.pop() {
            match self.infos.get(&id) {
                _ if !seen.insert(id) => {}
                Some(input) if is_live(input) => {}
                // a clustering compaction sorts its results again before it drops its inputs
                Some(input) if !input.compaction_from.is_empty() => inputs.extend(&input.compaction_from),
                _ => return false,
            }
        }
        !info.compaction_from.is_empty()
    }

    /// `None` if the segment has neither rows nor deletes in object storage.
    fn describe(&self, info: &proto::SegmentInfo) -> Option<SegmentBackup> {
        let is_l0 = SegmentLevel::from_number(info.level) == SegmentLevel::L0;
        let binlogs = self.logs_of(info.id, LogKind::Insert, &info.binlogs);
        let deltalogs = self.logs_of(info.id, LogKind::Delta, &info.deltalogs);
        let is_flushed = SegmentState::from_number(info.state) == SegmentState::Flushed;
        let num_of_rows = match logged_rows(&binlogs) {
            _ if is_l0 => 0,
            Some(rows) if is_flushed => rows.max(info.num_of_rows),
            Some(rows) => rows,
            None if is_flushed => info.num_of_rows,
            None => 0,
        };

        // A new segment has a path for its manifest, but no manifest yet. Milvus 2.6 keeps only the rows in one.
        let folder = SegmentFolder::of(&info.manifest_path);
        let has_manifest = folder.is_some();
        let (storage_version, folder) = match (info.storage_version, folder) {
            (STORAGE_WITH_MANIFEST, None) => (layout::COLUMN_GROUPS, None),
            (STORAGE_WITH_MANIFEST, folder) => (STORAGE_WITH_MANIFEST, folder),
            (_, Some(_)) => (STORAGE_WITH_MANIFEST, None),
            (version, None) => (version, None),
        };
        let has_content = if is_l0 { !deltalogs.is_empty() } else { num_of_rows > 0 || !binlogs.is_empty() };
        (has_content || has_manifest).then(|| SegmentBackup {
            segment_id: info.id,
            collection_id: info.collection_id,
            partition_id: info.partition_id,
            commit_timestamp: info.commit_timestamp,
            num_of_rows,
            binlogs,
            deltalogs,
            group_id: if is_l0 { 0 } else { info.id },
            is_l0,
            v_channel: info.insert_channel.clone(),
            storage_version,
            folder,
            ..SegmentBackup::default()
        })
    }

    /// The logs of one kind, from their own keys and from the segment's value, sorted by field and ID.
    fn logs_of(&self, segment: i64, kind: LogKind, in_value: &[proto::FieldBinlog]) -> Vec<FieldLogs> {
        let in_keys = self.logs.get(&segment).into_iter().flatten().filter(|(of, _)| *of == kind);
        let mut fields: BTreeMap<i64, BTreeMap<i64, Log>> = BTreeMap::new();
        for field in in_keys.map(|(_, logs)| logs).chain(in_value) {
            let field_id = if kind == LogKind::Delta { 0 } else { field.field_id };
            for log in field.binlogs.iter().map(convert_log) {
                fields.entry(field_id).or_default().insert(log.log_id, log);
            }
        }
        fields
            .into_iter()
            .map(|(field_id, logs)| FieldLogs { field_id, binlogs: logs.into_values().collect() })
            .collect()
    }
}

/// The binlogs of a segment: the name of each in Milvus's bucket, and its path below the folder of a backup.
pub fn log_names(segment: &SegmentBackup) -> Vec<(ObjectName, String)> {
    let name_of = name_logs(segment);
    let mut names = Vec::new();
    for FieldLogs { field_id, binlogs } in &segment.binlogs {
        for log in binlogs {
            let path = layout::insert_log(segment, Grouping::Groups, FieldId(*field_id), LogId(log.log_id));
            names.push((name_of(LogKind::Insert, *field_id, log), path));
        }
    }
    for log in segment.deltalogs.iter().flat_map(|field| &field.binlogs) {
        names.push((name_of(LogKind::Delta, 0, log), layout::delta_log(segment, Grouping::Groups, LogId(log.log_id))));
    }
    let long_texts = layout::long_text_files(segment).into_iter();
    names.extend(long_texts.map(|(path, file)| (name_in_folder(&file.log_path), path)));
    names
}

/// Gives the name of a segment's log by its kind and field. Only a manifest names logs by their paths.
fn name_logs(segment: &SegmentBackup) -> impl Fn(LogKind, i64, &Log) -> ObjectName + use<> {
    let path = SegmentPath::new(segment.collection_id, segment.partition_id, segment.segment_id);
    let has_manifest = segment.folder.is_some();
    move |kind: LogKind, field: i64, log: &Log| match has_manifest {
        true => name_in_folder(&log.log_path),
        false => ObjectName::Log(kind, path, FieldId(field), LogId(log.log_id)),
    }
}

/// Gives each binlog the path and size that `find` returns. Removes the segments that lack rows, and the delta logs
/// that do not exist. `release` is that of the Milvus that wrote them.
pub fn remove_incomplete(
    collection: &mut CollectionBackup,
    release: &str,
    find: &dyn Fn(&ObjectName) -> Option<(String, u64)>,
) -> Removed {
    let without_segments = CollectionBackup {
        db_name: collection.db_name.clone(),
        collection_name: collection.collection_name.clone(),
        schema: collection.schema.clone(),
        ..CollectionBackup::default()
    };
    let mut removed = Removed::default();
    let mut keep = |segment: &mut SegmentBackup| {
        let fault = metadata_fault(&without_segments, segment, release);
        let missing_inserts = resolve(segment, LogKind::Insert, find);
        let missing_deltas = resolve(segment, LogKind::Delta, find);
        let has_all_rows = fault.is_none() && missing_inserts.is_empty();
        if has_all_rows {
            // The binlogs can be read, so they stay although the segment counts further rows.
            let SegmentBackup { segment_id, num_of_rows, .. } = *segment;
            if let Some(logged) = logged_rows(&segment.binlogs).filter(|logged| *logged < num_of_rows) {
                removed.faults.push(format!(
                    "segment {segment_id} has {num_of_rows} rows, but its binlogs contain only {logged}"
                ));
                removed.rows += num_of_rows.abs_diff(logged);
                segment.num_of_rows = logged;
            }
            removed.deletes += missing_deltas.iter().map(|(_, entries)| entries.unsigned_abs().max(1)).sum::<u64>();
        } else {
            removed.rows += segment.num_of_rows.unsigned_abs().max(1);
        }
        removed.faults.extend(fault);
        removed.missing.extend(missing_inserts.into_iter().chain(missing_deltas).map(|(name, _)| name));
        segment.size = segment.logs_len();
        has_all_rows && !(segment.is_l0 && segment.deltalogs.is_empty())
    };

    collection.l0_segments.retain_mut(&mut keep);
    for partition in &mut collection.partition_backups {
        partition.segment_backups.retain_mut(&mut keep);
        partition.size = partition.segment_backups.iter().map(|segment| segment.size).sum();
    }
    collection.size = collection.segments().map(|segment| segment.size).sum();
    removed
}

/// Why no row can be read from the files that the keys of a segment name, if so.
fn metadata_fault(collection: &CollectionBackup, segment: &SegmentBackup, release: &str) -> Option<String> {
    if let Some(incomplete) = check_segment(collection, segment, release).filter(|found| found.is_certain) {
        return Some(incomplete.to_string());
    }
    let SegmentBackup { segment_id, num_of_rows, .. } = segment;
    (segment.binlogs.is_empty() && *num_of_rows > 0)
        .then(|| format!("segment {segment_id} has {num_of_rows} rows, but no binlogs"))
}

/// Resolves the logs of one kind. Removes those that do not exist, and returns them with their numbers of entries.
fn resolve(
    segment: &mut SegmentBackup,
    kind: LogKind,
    find: &dyn Fn(&ObjectName) -> Option<(String, u64)>,
) -> Vec<(ObjectName, i64)> {
    let name_of = name_logs(segment);
    let (fields, folder) = match kind {
        LogKind::Delta => (&mut segment.deltalogs, None),
        _ => (&mut segment.binlogs, segment.folder.as_mut()),
    };
    let long_texts = folder.into_iter().flat_map(|folder| &mut folder.long_texts);
    let mut missing = Vec::new();
    for FieldLogs { field_id, binlogs } in fields.iter_mut().chain(long_texts) {
        binlogs.retain_mut(|log| {
            let name = name_of(kind, *field_id, &*log);
            let Some((log_path, len)) = find(&name) else {
                missing.push((name, log.entries_num));
                return false;
            };
            log.log_path = log_path;
            log.log_size = i64::try_from(len).unwrap_or(i64::MAX);
            true
        });
    }
    fields.retain(|field| !field.binlogs.is_empty());
    missing
}

/// Whether the segment's rows belong to the collection. A segment that is invisible until it is sorted has such rows, too.
fn is_live(info: &proto::SegmentInfo) -> bool {
    use SegmentState::{Flushed, Flushing, Growing, Sealed};
    let has_rows = matches!(SegmentState::from_number(info.state), Growing | Sealed | Flushing | Flushed);
    has_rows && !info.is_fake && !info.is_importing
}

/// The rows in the logs of the first field; `None` without logs, or if an old Milvus has not recorded them.
fn logged_rows(binlogs: &[FieldLogs]) -> Option<i64> {
    let mut counts = binlogs.first()?.binlogs.iter().map(|log| log.entries_num);
    counts.try_fold(0_i64, |sum, rows| (rows > 0).then(|| sum.saturating_add(rows)))
}

fn convert_log(log: &proto::Binlog) -> Log {
    let in_path = || log.log_path.rsplit('/').next().and_then(|last| last.parse().ok());
    Log {
        entries_num: log.entries_num,
        timestamp_from: log.timestamp_from,
        timestamp_to: log.timestamp_to,
        log_id: if log.log_id == 0 { in_path().unwrap_or_default() } else { log.log_id },
        ..Log::default()
    }
}

#[cfg(test)]
mod tests {
    use super::super::meta::PartitionBackup;
    use super::*;

    const GROWING: i32 = 2;
    const FLUSHED: i32 = 4;
    const DROPPED: i32 = SegmentState::DROPPED;

    fn logs(log_id: i64, entries_num: i64) -> Vec<proto::FieldBinlog> {
        let binlogs = vec![proto::Binlog { log_id, entries_num, ..Default::default() }];
        vec![proto::FieldBinlog { binlogs, ..Default::default() }]
    }

    /// A segment with ten rows.
    fn segment(id: i64, state: i32, inputs: &[i64]) -> proto::SegmentInfo {
        let compaction_from = inputs.to_vec();
        proto::SegmentInfo { id, state, compaction_from, num_of_rows: 10, binlogs: logs(id, 10), ..Default::default() }
    }

    fn select(infos: Vec<proto::SegmentInfo>) -> Vec<SegmentBackup> {
        let infos = infos.into_iter().map(|info| (info.id, info)).collect();
        StoredSegments { infos, ..Default::default() }.select().segments
    }

    fn ids(infos: Vec<proto::SegmentInfo>) -> Vec<i64> {
        select(infos).iter().map(|segment| segment.segment_id).collect()
    }

    #[test]
    fn every_step_of_a_compaction_has_each_row_once() {
        let step = |first, second, results: &[i64]| {
            let results = results.iter().map(|id| segment(*id, FLUSHED, &[1, 2]));
            ids([segment(1, first, &[]), segment(2, second, &[])].into_iter().chain(results).collect())
        };
        assert_eq!(step(FLUSHED, FLUSHED, &[3]), [1, 2]);
        assert_eq!(step(FLUSHED, FLUSHED, &[3, 4]), [1, 2]);
        assert_eq!(step(DROPPED, FLUSHED, &[3, 4]), [3, 4]);
        assert_eq!(step(DROPPED, DROPPED, &[3, 4]), [3, 4]);
        assert_eq!(ids(vec![segment(3, FLUSHED, &[1, 2])]), [3]);
    }

    #[test]
    fn results_of_results_count_as_results() {
        let step = |first| {
            let inputs = [segment(1, first, &[]), segment(2, FLUSHED, &[])];
            ids([inputs, [segment(3, DROPPED, &[1, 2]), segment(4, FLUSHED, &[3])]].concat())
        };
        assert_eq!(step(FLUSHED), [1, 2]);
        assert_eq!(step(DROPPED), [4]);
    }

    #[test]
    fn invisible_results_never_replace_their_inputs() {
        let result =
            proto::SegmentInfo { is_invisible: true, created_by_compaction: true, ..segment(3, FLUSHED, &[1, 2]) };
        // The compaction has failed, and another one has replaced one of its inputs.
        let others = [segment(1, DROPPED, &[]), segment(2, FLUSHED, &[]), segment(4, FLUSHED, &[1])];
        assert_eq!(ids(others.into_iter().chain([result]).collect()), [2, 4]);
    }

    #[test]
    fn unflushed_segments_have_the_rows_of_their_binlogs() {
        let found = select(vec![
            proto::SegmentInfo { num_of_rows: 99, ..segment(1, GROWING, &[]) },
            proto::SegmentInfo { binlogs: Vec::new(), ..segment(2, GROWING, &[]) },
            proto::SegmentInfo { is_importing: true, ..segment(3, FLUSHED, &[]) },
            proto::SegmentInfo { is_invisible: true, ..segment(4, FLUSHED, &[]) },
        ]);
        let rows: Vec<_> = found.iter().map(|segment| (segment.segment_id, segment.num_of_rows)).collect();
        assert_eq!(rows, [(1, 10), (4, 10)]);
    }

    #[test]
    fn missing_binlogs_remove_their_rows_or_their_deletes() {
        let segment_backups = select(vec![
            segment(1, FLUSHED, &[]),
            proto::SegmentInfo { deltalogs: logs(20, 3), ..segment(2, FLUSHED, &[]) },
            proto::SegmentInfo { num_of_rows: 15, ..segment(3, FLUSHED, &[]) },
            proto::SegmentInfo { level: 1, binlogs: Vec::new(), deltalogs: logs(40, 4), ..segment(4, FLUSHED, &[]) },
            proto::SegmentInfo { level: 1, binlogs: Vec::new(), deltalogs: logs(50, 5), ..segment(5, FLUSHED, &[]) },
        ]);
        let partition_backups = vec![PartitionBackup { segment_backups, ..Default::default() }];
        let mut collection = CollectionBackup { partition_backups, ..Default::default() };

        let find =
            |name: &ObjectName| matches!(name, ObjectName::Log(.., LogId(2 | 3 | 50))).then(|| (String::new(), 7));
        let removed = remove_incomplete(&mut collection, "2.4", &find);
        assert_eq!((removed.missing.len(), removed.rows, removed.deletes), (3, 15, 7));
        assert_eq!(removed.faults, ["segment 3 has 15 rows, but its binlogs contain only 10"]);
        let kept: Vec<_> = collection.segments().map(|segment| (segment.segment_id, segment.is_l0)).collect();
        assert_eq!((kept, collection.size), (vec![(2, false), (3, false), (5, true)], 21));
    }
}
