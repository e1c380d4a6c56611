//! The metadata file of a snapshot: JSON that lists the segment files and manifests.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::{Contents, SnapshotPart};
use crate::Error;
use crate::data::object::{Document, ObjectName, ObjectRoot};
use crate::ids::{BuildId, SegmentId};
use crate::metadata::key::LogKind;
use crate::metadata::references::named::{manifest, written};

#[derive(Deserialize)]
struct Snapshot {
    #[serde(default)]
    format_version: i32,
    #[serde(default)]
    manifest_list: Vec<String>,
    #[serde(default)]
    storagev2_manifest_list: Vec<OfSegment>,
    #[serde(default)]
    segment_ids: Vec<Id>,
    #[serde(default)]
    build_ids: Vec<Id>,
}

/// Protobuf's JSON encodes 64-bit integers as strings; parsers accept both.
#[derive(Deserialize)]
#[serde(untagged)]
enum Id {
    Number(i64),
    Text(String),
}

impl Id {
    fn number(&self) -> Result<i64, Error> {
        match self {
            Id::Number(number) => Ok(*number),
            Id::Text(text) => {
                text.parse().map_err(|_| Error::document(format!("`{}` is not a valid ID", text.escape_debug())))
            }
        }
    }
}

#[derive(Deserialize)]
struct OfSegment {
    segment_id: Option<Id>,
    #[serde(default)]
    manifest: String,
}

/// Parses the files listed by a snapshot, and the segments and indexes it retains. These have their own keys as long as
/// the snapshot exists.
pub(super) fn read(bytes: &[u8], at: &ObjectRoot) -> Result<Contents, Error> {
    let snapshot: Snapshot = serde_json::from_slice(bytes).map_err(Error::of_document)?;
    let mut contents = Contents::default();
    contents.holds.segments =
        snapshot.segment_ids.iter().map(|id| id.number().map(SegmentId)).collect::<Result<_, _>>()?;
    contents.holds.builds = snapshot.build_ids.iter().map(|id| id.number().map(BuildId)).collect::<Result<_, _>>()?;

    let with_manifest = snapshot.storagev2_manifest_list.iter().filter(|segment| !segment.manifest.is_empty());
    let with_manifest = with_manifest.filter_map(|segment| segment.segment_id.as_ref()?.number().ok());
    let with_manifest: BTreeSet<String> = with_manifest.map(|id| format!("{id}.avro")).collect();
    for path in &snapshot.manifest_list {
        let has_manifest = path.rsplit('/').next().is_some_and(|name| with_manifest.contains(name));
        contents.objects.push(match written(path, at)? {
            ObjectName::AsWritten(file) if !has_manifest => {
                ObjectName::Document(Document::SnapshotSegment(snapshot.format_version), file)
            }
            other => other,
        });
    }
    for segment in &snapshot.storagev2_manifest_list {
        contents.objects.extend(manifest(&segment.manifest, at)?);
    }
    Ok(contents)
}

/// The logs of rows in the file of a segment. A backfill replaces such logs in the keys, and Milvus keeps the old ones
/// for the snapshot. A file that cannot be parsed lists nothing; the keys still name the segment's current logs.
pub(super) fn read_segment(bytes: &[u8], format: i32, at: &ObjectRoot) -> Contents {
    let files = SnapshotPart::Segment { format }.list_files(bytes, at);
    let logs = files.iter().filter_map(|file| ObjectName::parse_log(file));
    let objects = logs.filter(|log| matches!(log, ObjectName::Log(LogKind::Insert, ..))).collect();
    Contents { objects, ..Contents::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_lists_the_files_of_its_segments_and_the_manifests_of_its_time() {
        let json = r#"{"format_version":4,"snapshot_info":{"id":"7"},"segment_ids":["3",4],"build_ids":["901"],
            "manifest_list":["files/snapshots/1/manifests/7/3.avro"],
            "storagev2_manifest_list":[
                {"segment_id":"3","manifest":"{\"ver\":5,\"base_path\":\"files/insert_log/1/2/3\"}"},
                {"segment_id":"4","manifest":""}]}"#;
        let at = ObjectRoot::bucket("files");
        let contents = read(json.as_bytes(), &at).unwrap();
        let paths: Vec<String> = contents.objects.iter().map(|name| name.path(&at)).collect();
        assert_eq!(paths, ["files/snapshots/1/manifests/7/3.avro", "files/insert_log/1/2/3/_metadata/manifest-5.avro"]);
        assert!(!contents.objects[0].is_document(), "the manifest lists the rows of that segment");
        assert_eq!(contents.holds.segments, [3, 4].map(SegmentId).into());
        assert_eq!(contents.holds.builds, [BuildId(901)].into());
        assert!(read(b"not json", &at).is_err());
        assert!(read(br#"{"segment_ids":["x"]}"#, &at).is_err());
    }
}
