//! Rewrites the files of a snapshot for another location of the objects, because they contain full paths with the root.
//!
//! Only paths are changed. All other bytes of the JSON file stay the same, so that unknown fields and exact numbers are
//! preserved.

use std::cell::Cell;

use serde::Deserialize;

use super::segment_file::SegmentFile;
use crate::Error;
use crate::data::object::{FOLDERS, ObjectRoot, is_safe_path};

/// The folder of snapshots, below the root.
const SNAPSHOTS: &str = "snapshots";

/// The type of a snapshot's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotPart {
    /// The JSON file that lists the others.
    Description,
    /// The file of one segment.
    Segment {
        /// The format version given in the JSON file.
        format: i32,
    },
}

impl SnapshotPart {
    /// The type of the segment files of a snapshot, given its JSON file.
    ///
    /// # Errors
    /// The reason why the JSON file is invalid.
    pub fn segment_of(description: &[u8]) -> Result<SnapshotPart, Error> {
        #[derive(Deserialize)]
        struct Description {
            #[serde(default)]
            format_version: i32,
        }
        let Description { format_version: format } = serde_json::from_slice(description).map_err(Error::of_document)?;
        Ok(SnapshotPart::Segment { format })
    }

    /// The files that Milvus copies by their names when it restores this part, relative to the root `at`. Empty if the
    /// part cannot be read.
    #[must_use]
    pub fn list_files(self, bytes: &[u8], at: &ObjectRoot) -> Vec<String> {
        let SnapshotPart::Segment { format } = self else { return Vec::new() };
        let Ok(segment) = SegmentFile::read(bytes, format) else { return Vec::new() };
        segment.files().into_iter().filter_map(|path| at.strip(path)).map(str::to_owned).collect()
    }

    /// The file with all paths below `from` changed to `to`, or `None` if it contains no such paths.
    ///
    /// # Errors
    /// The reason why the file is invalid.
    pub fn moved(self, bytes: &[u8], from: &ObjectRoot, to: &ObjectRoot) -> Result<Option<Vec<u8>>, Error> {
        let changed = Cell::new(false);
        let place = |text: &str| {
            let moved = moved_path(text, from, to).or_else(|| moved_manifest(text, from, to));
            changed.set(changed.get() || moved.is_some());
            moved
        };
        let moved = match self {
            SnapshotPart::Description => edit_texts(bytes, &place)?,
            SnapshotPart::Segment { format } => SegmentFile::read(bytes, format)?.moved(&place)?,
        };
        Ok(changed.get().then_some(moved))
    }
}

/// The new path of an object written by Milvus, or `None` if the text is not such a path, or stays the same.
fn moved_path(text: &str, from: &ObjectRoot, to: &ObjectRoot) -> Option<String> {
    let below = from.strip(text)?;
    let (folder, _) = below.split_once('/')?;
    (folder == SNAPSHOTS || FOLDERS.contains(&folder)).then(|| to.written(below)).filter(|moved| moved != text)
}

/// Changes the segment folder in the JSON of a manifest reference. `None` if the text is not such a reference.
pub(crate) fn moved_manifest(text: &str, from: &ObjectRoot, to: &ObjectRoot) -> Option<String> {
    if !text.starts_with('{') {
        return None;
    }
    let mut manifest: serde_json::Value = serde_json::from_str(text).ok()?;
    let has_no_files = manifest["ver"].as_i64().is_some_and(|version| version <= 0);
    let folder = manifest.get_mut("base_path")?;
    let old = folder.as_str()?;

    // An archive without objects does not show its root.
    let own_root = if has_no_files { ObjectRoot::of_object(old) } else { None };
    let from = own_root.as_ref().unwrap_or(from);
    // With local storage, some folders are below `minio.rootPath`, which moves with them.
    let is_in_subfolder = from.prefix().is_empty() && is_safe_path(old) && !to.is_folder();
    let with_subfolder = || is_in_subfolder.then(|| to.written(old)).filter(|moved| moved != old);
    let moved = moved_path(old, from, to).or_else(with_subfolder)?;
    *folder = moved.into();
    Some(manifest.to_string())
}

/// Edits the strings of a JSON document.
fn edit_texts(json: &[u8], edit: &impl Fn(&str) -> Option<String>) -> Result<Vec<u8>, Error> {
    serde_json::from_slice::<serde::de::IgnoredAny>(json).map_err(Error::of_document)?;
    let mut out = Vec::with_capacity(json.len());
    let mut rest = json;
    while let Some(start) = rest.iter().position(|byte| *byte == b'"') {
        out.extend_from_slice(&rest[..start]);
        let mut texts = serde_json::Deserializer::from_slice(&rest[start..]).into_iter::<String>();
        let text = texts.next().ok_or_else(|| Error::document("a string is truncated"))?.map_err(Error::of_document)?;
        let end = start + texts.byte_offset();
        match edit(&text) {
            Some(new) => out.extend(serde_json::Value::from(new).to_string().into_bytes()),
            None => out.extend_from_slice(&rest[start..end]),
        }
        rest = &rest[end..];
    }
    out.extend_from_slice(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DESCRIPTION: &str = r#"{"format_version":4,"snapshot_info":{"name":"a \"b\"","id":"7","s3_location":"files/snapshots/1/metadata/7.json"},
        "collection":{"schema":{"description":"files/of birds","default":0.10000000000000001,"number":18446744073709551615}},
        "manifest_list":["files/snapshots/1/manifests/7/3.avro"],
        "storagev2_manifest_list":[{"segment_id":"3","manifest":"{\"ver\":5,\"base_path\":\"files/insert_log/1/2/3\"}"}]}"#;

    fn moved(json: &str, from: &ObjectRoot, to: &ObjectRoot) -> Option<String> {
        let moved = SnapshotPart::Description.moved(json.as_bytes(), from, to).unwrap();
        moved.map(|bytes| String::from_utf8(bytes).unwrap())
    }

    #[test]
    fn every_path_moves_and_nothing_else_changes() {
        let files = ObjectRoot::bucket("files");
        for (to, root) in [
            (ObjectRoot::bucket("other/root"), "other/root/"),
            (ObjectRoot::bucket(""), ""),
            (ObjectRoot::folder("/data"), "/data/"),
        ] {
            let new = moved(DESCRIPTION, &files, &to).unwrap();
            let expected = DESCRIPTION.replace("files/snapshots", &format!("{root}snapshots")).replace(
                r#"{\"ver\":5,\"base_path\":\"files/insert_log/1/2/3\"}"#,
                &format!(r#"{{\"base_path\":\"{root}insert_log/1/2/3\",\"ver\":5}}"#),
            );
            assert_eq!(new, expected);
            assert_eq!(moved(&new, &files, &to), None, "it is at its new place");
            let back = moved(&new, &to, &files).unwrap();
            assert_eq!(moved(&back, &files, &to).unwrap(), new);
        }
    }

    /// An archive of local storage does not know the folder that Milvus used.
    #[test]
    fn absolute_paths_move_from_an_unknown_folder_unless_it_is_the_new_one() {
        let unknown = ObjectRoot::bucket("");
        let local = moved(DESCRIPTION, &ObjectRoot::bucket("files"), &ObjectRoot::folder("/snapshots/data")).unwrap();

        let new = moved(&local, &unknown, &ObjectRoot::folder("/new")).unwrap();

        assert_eq!(new, local.replace("/snapshots/data/", "/new/"));
        assert_eq!(moved(&local, &unknown, &ObjectRoot::folder("/snapshots/data")), None);
    }

    #[test]
    fn the_folder_of_a_segment_follows_its_files() {
        let local = ObjectRoot::folder("/data");
        let files = ObjectRoot::bucket("files");
        let unknown = ObjectRoot::bucket("");
        let new_folder = ObjectRoot::folder("/new");
        for (version, old, from, to, new) in [
            (1, "/data/insert_log/1/2/3", &local, &files, Some("files/insert_log/1/2/3")),
            (1, "own/insert_log/1/2/3", &local, &files, Some("files/own/insert_log/1/2/3")),
            (1, "own/insert_log/1/2/3", &local, &new_folder, None),
            (0, "own/insert_log/1/2/3", &unknown, &files, Some("files/insert_log/1/2/3")),
            (0, "files/insert_log/1/2/3", &unknown, &files, None),
        ] {
            let describe = |folder: &str| format!(r#"{{"base_path":"{folder}","ver":{version}}}"#);
            assert_eq!(moved_manifest(&describe(old), from, to), new.map(describe), "{old}");
        }
    }

    #[test]
    fn what_is_no_file_of_a_snapshot_is_an_error() {
        let from = ObjectRoot::bucket("files");
        let to = ObjectRoot::bucket("other");
        for bytes in [&b""[..], b"{\"a", b"{\"a\":}", b"\"a\" \"b\""] {
            assert!(SnapshotPart::Description.moved(bytes, &from, &to).is_err(), "{bytes:?}");
        }
        let segment = SnapshotPart::segment_of(DESCRIPTION.as_bytes()).unwrap();
        assert_eq!(segment, SnapshotPart::Segment { format: 4 });
        assert!(segment.moved(b"no segment", &from, &to).is_err());
        assert!(SnapshotPart::segment_of(b"no JSON").is_err());
    }
}
