//! Paths below a backup's folder, and valid backup names.

use std::fmt;

use super::meta::{ALL_PARTITIONS, CollectionBackup, SegmentBackup};
use crate::ids::{FieldId, LogId};
use crate::limits::BACKUP_NAME_LEN_MAX;
use crate::{Error, ErrorKind};

/// A valid backup name: at most 128 bytes; letters, digits and `_`; no digit first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackupName(String);

impl BackupName {
    /// Validates a name.
    ///
    /// # Errors
    /// A description of valid names.
    pub fn parse(name: &str) -> Result<BackupName, Error> {
        let first = name.bytes().next();
        let good = first.is_some_and(|c| c.is_ascii_alphabetic() || c == b'_')
            && name.bytes().all(|c| c.is_ascii_alphanumeric() || c == b'_')
            && name.len() <= BACKUP_NAME_LEN_MAX;
        if good {
            return Ok(BackupName(name.to_owned()));
        }
        Err(Error::new(
            ErrorKind::Name,
            format!(
                "`{name}` is not a valid backup name: use letters, digits and `_`, no digit at the start, and at most {BACKUP_NAME_LEN_MAX} characters"
            ),
        ))
    }

    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Path of a meta file.
    pub fn meta(&self, file: &str) -> String {
        format!("{}/meta/{file}", self.0)
    }

    /// Path of the manifest with the objects and their checksums.
    pub fn manifest(&self) -> String {
        format!("{}/eyrie/manifest.json", self.0)
    }

    /// Path of the lock file that marks an active or interrupted run.
    pub fn working(&self) -> String {
        format!("{}/eyrie/working.json", self.0)
    }

    /// Path of the backup's folder.
    pub fn folder(&self) -> String {
        format!("{}/", self.0)
    }

    /// Path of the folder with all copied logs.
    pub fn binlogs(&self) -> String {
        format!("{}/binlogs/", self.0)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Folder structure of a collection's logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    /// `<collection>/<partition>/<segment>`, used by the oldest releases.
    Flat,
    /// `<collection>/<partition>/<group>/<segment>`; since 0.4 the group is the segment's own ID.
    Groups,
}

impl Grouping {
    /// Detects the structure: with groups if any segment with rows has a group ID.
    pub fn of(collection: &CollectionBackup) -> Grouping {
        let grouped = collection.segments().any(|segment| !segment.is_l0 && segment.group_id != 0);
        if grouped { Grouping::Groups } else { Grouping::Flat }
    }
}

/// The folder of a segment's insert logs, below the backup's folder, with a trailing slash.
pub fn insert_folder(segment: &SegmentBackup, grouping: Grouping) -> String {
    format!("binlogs/insert_log/{}", segment_folder(segment, grouping))
}

/// The folder of a segment's delta logs, below the backup's folder, with a trailing slash.
pub fn delta_folder(segment: &SegmentBackup, grouping: Grouping) -> String {
    format!("binlogs/delta_log/{}", segment_folder(segment, grouping))
}

/// The path of an insert log, below the backup's folder.
pub fn insert_log(segment: &SegmentBackup, grouping: Grouping, field: FieldId, log: LogId) -> String {
    format!("{}{}/{}", insert_folder(segment, grouping), field.0, log.0)
}

/// The path of a delta log, below the backup's folder.
pub fn delta_log(segment: &SegmentBackup, grouping: Grouping, log: LogId) -> String {
    format!("{}{}", delta_folder(segment, grouping), log.0)
}

/// The path of a file with long texts, below the backup's folder. The segments of a partition share such files.
pub fn long_text_file(segment: &SegmentBackup, field: FieldId, file: &super::meta::Log) -> String {
    let name = file.log_path.rsplit('/').next().unwrap_or_default();
    format!("binlogs/long_texts/{}/{}/{}/{name}", segment.collection_id, segment.partition_id, field.0)
}

/// The files with the long texts of a segment, each with its path below the backup's folder.
pub fn long_text_files(segment: &SegmentBackup) -> Vec<(String, &super::meta::Log)> {
    let mut files = Vec::new();
    for field in segment.folder.iter().flat_map(|folder| &folder.long_texts) {
        files.extend(field.binlogs.iter().map(|file| (long_text_file(segment, FieldId(field.field_id), file), file)));
    }
    files
}

/// All logs of a segment: path below the backup's folder, and size in bytes.
pub fn logs(segment: &SegmentBackup, grouping: Grouping) -> Vec<(String, u64)> {
    let len = |size: i64| u64::try_from(size).unwrap_or_default();
    let inserts = segment.binlogs.iter().flat_map(|field| {
        let id = FieldId(field.field_id);
        field.binlogs.iter().map(move |log| (insert_log(segment, grouping, id, log_id(log)), len(log.log_size)))
    });
    let deltas = segment.deltalogs.iter().flat_map(|field| &field.binlogs);
    let deltas = deltas.map(|log| (delta_log(segment, grouping, log_id(log)), len(log.log_size)));
    let long_texts = long_text_files(segment).into_iter().map(|(path, file)| (path, len(file.log_size)));
    inserts.chain(deltas).chain(long_texts).collect()
}

/// The logs of one field in the order in which Milvus reads them. The nth logs of all fields contain the same rows.
pub fn field_logs(segment: &SegmentBackup, grouping: Grouping, field: FieldId) -> Vec<String> {
    let of_field = segment.binlogs.iter().filter(|one| one.field_id == field.0);
    let mut ids: Vec<LogId> = of_field.flat_map(|one| &one.binlogs).map(log_id).collect();
    ids.sort_unstable();
    ids.into_iter().map(|log| insert_log(segment, grouping, field, log)).collect()
}

/// First storage version with column groups.
pub const COLUMN_GROUPS: i64 = 2;

/// The groups of logs that may have the values of a scalar field, the likeliest first. Only their files tell for sure.
pub fn groups_for(collection: &CollectionBackup, segment: &SegmentBackup, field: i64) -> Vec<i64> {
    if segment.storage_version < COLUMN_GROUPS {
        return vec![field];
    }
    if let Some(folder) = &segment.folder {
        return folder.group_of(field).into_iter().collect();
    }

    // A vector is alone in a group with its own ID.
    let is_vector =
        |group: i64| collection.fields().any(|one| one.field_id == group && super::is_vector_type(one.data_type));
    let mut groups: Vec<i64> = segment.binlogs.iter().map(|group| group.field_id).collect();
    groups.retain(|group| !is_vector(*group));
    groups.sort_by_key(|group| (*group != 0, *group != field, *group));
    groups
}

/// The delta logs of a segment.
pub fn delta_logs(segment: &SegmentBackup, grouping: Grouping) -> Vec<String> {
    let logs = segment.deltalogs.iter().flat_map(|field| &field.binlogs);
    logs.map(|log| delta_log(segment, grouping, log_id(log))).collect()
}

/// Old releases write only the path of a log, not its ID.
fn log_id(log: &super::meta::Log) -> LogId {
    let last = log.log_path.rsplit('/').next().and_then(|last| last.parse().ok());
    LogId(if log.log_id == 0 { last.unwrap_or_default() } else { log.log_id })
}

fn segment_folder(segment: &SegmentBackup, grouping: Grouping) -> String {
    let SegmentBackup { collection_id: c, partition_id: p, segment_id: s, group_id: g, .. } = segment;
    // milvus-backup gives the L0 segments of a partition a group, and Eyrie does not.
    let has_group = if segment.is_l0 { *g != 0 } else { grouping == Grouping::Groups };
    if has_group && *p != ALL_PARTITIONS { format!("{c}/{p}/{g}/{s}/") } else { format!("{c}/{p}/{s}/") }
}
