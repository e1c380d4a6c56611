//! The metadata file of a snapshot: JSON that lists the segment files and manifests.

use serde::Deserialize;

use super::Contents;
use crate::data::object::ObjectRoot;
use crate::ids::{BuildId, SegmentId};
use crate::metadata::references::named::{manifest, written};

#[derive(Deserialize)]
struct Snapshot {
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
    fn number(&self) -> Result<i64, String> {
        match self {
            Id::Number(number) => Ok(*number),
            Id::Text(text) => text.parse().map_err(|_| format!("`{}` is not a valid ID", text.escape_debug())),
        }
    }
}

#[derive(Deserialize)]
struct OfSegment {
    #[serde(default)]
    manifest: String,
}

/// Parses the files listed by a snapshot, and the segments and indexes it retains. These have their own keys as long as
/// the snapshot exists.
pub(super) fn read(bytes: &[u8], at: &ObjectRoot) -> Result<Contents, String> {
    let snapshot: Snapshot = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    let mut contents = Contents::default();
    contents.holds.segments =
        snapshot.segment_ids.iter().map(|id| id.number().map(SegmentId)).collect::<Result<_, _>>()?;
    contents.holds.builds = snapshot.build_ids.iter().map(|id| id.number().map(BuildId)).collect::<Result<_, _>>()?;
    for path in &snapshot.manifest_list {
        contents.objects.push(written(path, at)?);
    }
    for segment in &snapshot.storagev2_manifest_list {
        contents.objects.extend(manifest(&segment.manifest, at)?);
    }
    Ok(contents)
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
        assert_eq!(contents.holds.segments, [3, 4].map(SegmentId).into());
        assert_eq!(contents.holds.builds, [BuildId(901)].into());
        assert!(read(b"not json", &at).is_err());
        assert!(read(br#"{"segment_ids":["x"]}"#, &at).is_err());
    }
}
