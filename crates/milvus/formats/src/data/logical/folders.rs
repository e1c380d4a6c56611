//! Segments of storage version 3, whose files are listed by a manifest, in the form of a logical backup.
//!
//! The log keys of such a segment name no files. Its manifest gives it column groups and delta logs instead, which are
//! read like those of storage version 2. They differ in three ways: a group that was added later may split the rows at
//! other places, a file may have an outdated column, and TEXT fields need [`crate::long_texts`].

use std::collections::BTreeMap;

use bytes::Bytes;

use super::bm25::TermField;
use super::meta::{CollectionBackup, CollectionSchema, FieldLogs, Log, SegmentBackup, SegmentFolder};
use super::stored_segments::Removed;
use crate::data::documents::{ListedFile, ListedRows, list_rows};
use crate::data::object::{ObjectName, ObjectRoot};
use crate::data::salvage::schema::{ROW_ID_FIELD, TIME_FIELD};
use crate::data::wal::columns::locate_values;
use crate::ids::CollectionId;
use crate::metadata::references::named;

/// The subfolders with manifests, rows, long texts and deletes.
const SUBFOLDERS: [&str; 3] = ["/_metadata/", "/_data/", "/_delta/"];

/// The name of a file of such a segment. It does not depend on the root, which a local storage has more than one of.
pub fn name_in_folder(path: &str) -> ObjectName {
    ObjectName::AsWritten(strip_root(path).into())
}

/// The collection of a file that the rows of such a segment may need; `None` for all other paths.
pub fn collection_of_file(path: &str) -> Option<CollectionId> {
    let (collection, rest) = strip_root(path).strip_prefix("insert_log/")?.split_once('/')?;
    let collection = CollectionId(collection.parse().ok()?);
    SUBFOLDERS.iter().any(|subfolder| rest.contains(subfolder)).then_some(collection)
}

/// Gives each such segment the files that its manifest lists. `manifests` has their contents by segment ID.
///
/// Removes the segments whose manifest is not among them, and those that cannot be read, for which it returns faults.
pub fn apply_manifests(collection: &mut CollectionBackup, manifests: &BTreeMap<i64, Bytes>) -> Removed {
    let key = collection.key_field_id().unwrap_or(TIME_FIELD);

    let mut removed = Removed::default();
    let mut keep = |segment: &mut SegmentBackup| {
        let Some(path) = segment.folder.as_ref().map(|folder| folder.manifest.clone()) else { return true };
        match manifests.get(&segment.segment_id).map(|manifest| apply_manifest(segment, &path, manifest, key)) {
            Some(Ok(())) if segment.is_l0 => return !segment.deltalogs.is_empty(),
            Some(Ok(())) => return segment.num_of_rows > 0,
            Some(Err(why)) => removed.faults.push(format!("segment {} cannot be read: {why}", segment.segment_id)),
            None => removed.missing.push(name_in_folder(&path)),
        }

        if segment.is_l0 {
            removed.deletes += segment.count_deletes().max(1);
        } else {
            removed.rows += segment.num_of_rows.unsigned_abs().max(1);
        }
        false
    };

    collection.l0_segments.retain_mut(&mut keep);
    for partition in &mut collection.partition_backups {
        partition.segment_backups.retain_mut(&mut keep);
    }
    removed
}

/// Why the rows of such segments cannot be written as binlogs for an import, if so.
pub fn find_conversion_obstacle(collection: &CollectionBackup) -> Option<String> {
    let schema = collection.schema.as_ref()?;
    let mut segments = collection.segments().filter(|segment| !segment.is_l0);
    segments.find_map(|segment| {
        let why = find_unconvertible_field(schema, segment.folder.as_ref()?)?;
        Some(format!("segment {} has storage version 3, and {why}", segment.segment_id))
    })
}

impl SegmentFolder {
    /// The folder of a segment whose key has this `manifest_path`; `None` while it has no manifest.
    pub(super) fn of(manifest_path: &str) -> Option<Self> {
        let manifest = match named::manifest(manifest_path, &ObjectRoot::bucket("")) {
            Ok(name) => strip_root(&name?.to_string()).to_owned(),
            // No file has this name, so the segment is reported as incomplete.
            Err(_) => manifest_path.to_owned(),
        };
        Some(Self { manifest, ..Self::default() })
    }

    /// The ID of the column group that has the current values of a field.
    pub fn group_of(&self, field: i64) -> Option<i64> {
        self.groups.iter().find(|fields| fields.contains(&field))?.first().copied()
    }

    /// The fields of a column group. Its files may have further columns, which are outdated.
    pub fn fields_of(&self, group: i64) -> &[i64] {
        self.groups.iter().find(|fields| fields.first() == Some(&group)).map(Vec::as_slice).unwrap_or_default()
    }

    /// A file with long texts of a field, by its name without a folder.
    pub fn find_long_texts(&self, field: i64, name: &str) -> Option<&Log> {
        let mut files = self.long_texts.iter().filter(|logs| logs.field_id == field).flat_map(|logs| &logs.binlogs);
        files.find(|file| file.log_path.rsplit('/').next() == Some(name))
    }
}

impl SegmentBackup {
    /// The column groups of a manifest whose files have other rows than those of the timestamps.
    pub fn list_unaligned_groups(&self) -> Vec<i64> {
        let times = self.folder.as_ref().and_then(|folder| folder.group_of(TIME_FIELD));
        let Some(times) = self.binlogs.iter().find(|group| Some(group.field_id) == times) else { return Vec::new() };
        let count_rows = |group: &FieldLogs| group.binlogs.iter().map(|log| log.entries_num).collect::<Vec<_>>();
        let unaligned = self.binlogs.iter().filter(|group| count_rows(group) != count_rows(times));
        unaligned.map(|group| group.field_id).collect()
    }
}

fn apply_manifest(segment: &mut SegmentBackup, path: &str, manifest: &[u8], key: i64) -> Result<(), String> {
    let ListedRows { groups, deletes, long_texts } = list_rows(path, manifest).map_err(|error| error.cause)?;
    let stated = segment.binlogs.iter().flat_map(|field| &field.binlogs);
    let times = Log {
        timestamp_from: stated.clone().map(|log| log.timestamp_from).min().unwrap_or(0),
        timestamp_to: stated.map(|log| log.timestamp_to).max().unwrap_or(0),
        ..Log::default()
    };

    let mut folder = SegmentFolder { manifest: path.to_owned(), ..SegmentFolder::default() };
    let mut listed = SegmentBackup { binlogs: Vec::new(), deltalogs: Vec::new(), ..segment.clone() };
    for (mut fields, files) in groups.into_iter().filter(|(fields, files)| !fields.is_empty() && !files.is_empty()) {
        fields.sort_unstable();
        if fields.iter().any(|field| folder.group_of(*field).is_some()) {
            return Err("its manifest has a field in two column groups".into());
        }
        listed.binlogs.push(number_logs(fields[0], files, &times));
        folder.groups.push(fields);
    }
    listed.binlogs.sort_by_key(|group| group.field_id);
    if !deletes.is_empty() {
        listed.deltalogs.push(number_logs(0, deletes, &Log::default()));
    }
    folder.long_texts =
        long_texts.into_iter().map(|(field, files)| number_logs(field, files, &Log::default())).collect();

    let key_group = folder.group_of(key);
    let has_system_fields = [ROW_ID_FIELD, TIME_FIELD].iter().all(|field| folder.group_of(*field).is_some());
    listed.folder = Some(folder);
    if let Some(rows) = count_rows(&listed)? {
        if !has_system_fields || key_group.is_none_or(|group| listed.list_unaligned_groups().contains(&group)) {
            return Err("its primary keys, row IDs and timestamps are not stored together".into());
        }
        // If the keys count more, the caller reports the difference.
        listed.num_of_rows = listed.num_of_rows.max(rows);
    }
    *segment = listed;
    Ok(())
}

/// The number of rows that all column groups have; `None` without any.
fn count_rows(segment: &SegmentBackup) -> Result<Option<i64>, String> {
    let sum = |group: &FieldLogs| group.binlogs.iter().map(|log| log.entries_num).fold(0, i64::saturating_add);
    let rows = segment.binlogs.first().map(sum);
    if segment.binlogs.iter().any(|group| Some(sum(group)) != rows) {
        return Err("its column groups differ in their number of rows".into());
    }
    Ok(rows)
}

/// The IDs keep the order of the manifest.
fn number_logs(field_id: i64, files: Vec<ListedFile>, times: &Log) -> FieldLogs {
    let logs = files.into_iter().zip(1..).map(|(file, log_id)| Log {
        log_id,
        log_path: strip_root(&file.path).to_owned(),
        entries_num: file.entries,
        ..times.clone()
    });
    FieldLogs { field_id, binlogs: logs.collect() }
}

fn find_unconvertible_field(schema: &CollectionSchema, folder: &SegmentFolder) -> Option<String> {
    let is_stored = |field: i64| folder.group_of(field).is_some();
    let mut computable = TermField::all_of(schema).unwrap_or_default();
    computable.retain(|terms| is_stored(terms.text_id) && terms.selector_id.is_none_or(is_stored));

    schema.list_stored_fields().into_iter().find_map(|field| {
        let id = field.field_id;
        let name = &field.name;
        if let Err(error) = locate_values(&field) {
            Some(error.to_string())
        } else if is_stored(id) || field.nullable || field.is_dynamic || computable.iter().any(|terms| terms.id == id) {
            None
        } else {
            Some(format!("Milvus has not yet stored its values of the field {name}"))
        }
    })
}

fn strip_root(path: &str) -> &str {
    ObjectRoot::of_object(path).and_then(|root| root.strip(path)).unwrap_or(path)
}
