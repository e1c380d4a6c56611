//! Reads the values of keys: the objects that they reference, and the state on which other keys' objects depend.

use super::named::{Unnamed, of_index, of_logs, of_segment, of_snapshot, safe, written};
use super::{InFolder, References, UnparsedKey};
use crate::data::object::ObjectName;
use crate::ids::{IndexId, SegmentPath};
use crate::metadata::key::Key;
use crate::metadata::value::{SNAPSHOT_COMMITTED, SegmentState, Value, bad};

/// Supported storage versions of segments.
pub(crate) const STORAGE_VERSIONS: std::ops::RangeInclusive<i64> = 0..=3;

impl References {
    /// The objects referenced by a value; also records the state on which other keys' objects depend.
    pub(super) fn read(&mut self, key: &Key, value: &[u8]) -> Result<Vec<(ObjectName, Option<u64>)>, UnparsedKey> {
        if !names_objects(key) {
            self.lineage.put_other(key, value);
            return Ok(Vec::new());
        }
        let decoded = Value::decode(key, value)?;
        let at = &self.objects_at;
        let unparsed = |unnamed| match unnamed {
            Unnamed::Form(why) => UnparsedKey::Value(bad(key, value, why)),
            Unnamed::Path(why) => UnparsedKey::Path(bad(key, value, why)),
        };

        match (key, decoded) {
            (Key::Segment(path), Value::Segment(segment)) => {
                if !STORAGE_VERSIONS.contains(&segment.storage_version) {
                    let why = format!("storage version {} is not supported", segment.storage_version);
                    return Err(bad(key, value, why).into());
                }
                let named = of_segment(*path, &segment, at).map_err(unparsed)?;
                self.segments.insert(*path, SegmentState::from_number(segment.state));
                self.lineage.put_segment(*path, &segment);
                let in_folder = if segment.storage_version < 3 { InFolder::Rows } else { InFolder::All };
                match named.iter().any(|(name, _)| name.is_document()) {
                    true => self.manifests.insert(*path, in_folder),
                    false => self.manifests.remove(path),
                };
                self.set_json_format(*path, segment.json_key_stats.values().map(|json| json.data_format).max());
                Ok(named)
            }
            (Key::Logs(kind, path, field), Value::Logs(logs)) => {
                if logs.field_id != field.0 && !logs.binlogs.is_empty() {
                    return Err(bad(key, value, format!("the value is for field {}", logs.field_id)).into());
                }
                of_logs(*kind, *path, &logs, at).map_err(unparsed)
            }
            (Key::SegmentIndex(path, build), Value::SegmentIndex(index)) => {
                let named = of_index(*path, *build, &index).map_err(unparsed)?;
                self.builds.insert((*path, *build), (IndexId(index.index_id), !index.deleted));
                self.lineage.put_build(*path, *build, &index);
                Ok(named)
            }
            (Key::FieldIndex(collection, index), Value::FieldIndex(field_index)) => {
                self.indexes.insert((*collection, *index), !field_index.deleted);
                Ok(Vec::new())
            }
            (Key::PartitionStats(c, p, channel, version), _) => {
                let channel = safe(channel).map_err(Unnamed::without_rows).map_err(unparsed)?;
                Ok(vec![(ObjectName::PartitionStats(*c, *p, channel, *version), None)])
            }
            (Key::Snapshot(collection, id), Value::Snapshot(snapshot)) => {
                if snapshot.state != SNAPSHOT_COMMITTED {
                    self.snapshots.remove(&(*collection, *id));
                    return Ok(Vec::new());
                }
                let named = of_snapshot(&snapshot, at).map_err(Unnamed::without_rows).map_err(unparsed)?;
                self.snapshots.entry((*collection, *id)).or_default();
                Ok(named)
            }
            (Key::FileResource(_), Value::FileResource(file)) => {
                let name = written(&file.path, at).map_err(unparsed)?;
                Ok(vec![(name, None)])
            }
            (Key::AnalyzeTask(id), Value::AnalyzeTask(task)) => {
                Ok(vec![(ObjectName::AnalyzeStats(*id, task.version), None)])
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Removes the state on which other keys' objects depend.
    pub(super) fn forget(&mut self, key: &Key) {
        self.lineage.forget(key);
        match key {
            Key::Segment(path) => {
                self.segments.remove(path);
                self.manifests.remove(path);
                self.set_json_format(*path, None);
            }
            Key::Snapshot(collection, id) => {
                self.snapshots.remove(&(*collection, *id));
            }
            Key::SegmentIndex(path, build) => {
                self.builds.remove(&(*path, *build));
            }
            Key::FieldIndex(collection, index) => {
                self.indexes.remove(&(*collection, *index));
            }
            _ => {}
        }
    }

    /// Updates the newest format of a segment's JSON indexes.
    fn set_json_format(&mut self, segment: SegmentPath, format: Option<i64>) {
        if let Some(before) = self.json_format_of.remove(&segment) {
            self.json_formats.remove(&(before, segment));
        }
        if let Some(format) = format {
            self.json_format_of.insert(segment, format);
            self.json_formats.insert((format, segment));
        }
    }
}

pub(super) fn names_objects(key: &Key) -> bool {
    matches!(
        key,
        Key::Segment(_)
            | Key::Logs(..)
            | Key::SegmentIndex(..)
            | Key::FieldIndex(..)
            | Key::PartitionStats(..)
            | Key::AnalyzeTask(_)
            | Key::Snapshot(..)
            | Key::FileResource(_)
    )
}
