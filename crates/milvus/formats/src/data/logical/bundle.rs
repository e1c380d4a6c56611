//! Collections exported by Milvus itself, as stored in a backup with format `snapshot`.
//!
//! ```text
//! bundle/exports/<id>/snapshots/<collection>/metadata/<snapshot>.json             metadata file
//!                    /snapshots/<collection>/manifests/<snapshot>/<segment>.avro  files of each segment
//!                    /files/…                                                     the files themselves
//! ```
//! The stored paths refer to the location that Milvus exported to. Since the export may have been copied, files are
//! located by their path relative to the root of the export.

use serde::Deserialize;

use crate::Error;
use crate::data::documents::segment_file::SegmentFile;
use crate::metadata::references::named::Manifest;

/// The folder of all exports, below the backup's folder.
pub const BUNDLE: &str = "bundle";
/// The folder of metadata files in an export.
const SNAPSHOTS: &str = "snapshots/";

/// The metadata file of one exported collection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bundle {
    /// The original folder of the export; ends with a slash unless it is empty.
    written_in: String,
    /// The current folder of the export, below the backup's folder.
    root: String,
    /// Format version of the segment files.
    format: i32,
    /// Original paths of the segment files.
    segments: Vec<String>,
    /// Original paths of the folders of segments with a manifest.
    folders: Vec<String>,
}

/// Contents of a segment file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExportedSegment {
    /// Number of rows, including deleted ones.
    pub rows: u64,
    /// Whether the segment has only deletes, which apply to other segments.
    pub is_level_zero: bool,
    /// The segment's files, below the backup's folder.
    pub files: Vec<String>,
}

#[derive(Deserialize)]
struct Description {
    #[serde(default)]
    format_version: i32,
    #[serde(default)]
    snapshot_info: Info,
    #[serde(default)]
    manifest_list: Vec<String>,
    #[serde(default)]
    storagev2_manifest_list: Vec<OfSegment>,
}

#[derive(Default, Deserialize)]
struct Info {
    #[serde(default)]
    s3_location: String,
}

#[derive(Deserialize)]
struct OfSegment {
    #[serde(default)]
    manifest: String,
}

impl Bundle {
    /// Parses the metadata file at `key`, a path below the backup's folder.
    ///
    /// # Errors
    /// The reason why the file is invalid.
    pub fn read(key: &str, bytes: &[u8]) -> Result<Bundle, Error> {
        let description: Description = serde_json::from_slice(bytes).map_err(Error::of_document)?;
        let (root, place) =
            split(key).ok_or_else(|| Error::document(format!("`{key}` is not a path of export metadata")))?;
        let location = &description.snapshot_info.s3_location;
        let written = location.strip_suffix(place).or_else(|| {
            // If the metadata file does not contain its location, derive it from a segment file.
            description.manifest_list.first().and_then(|segment| split(segment)).map(|(root, _)| root)
        });
        let folder = |of: &OfSegment| match serde_json::from_str::<Manifest>(&of.manifest) {
            Ok(manifest) if manifest.ver > 0 => Some(manifest.base_path),
            _ => None,
        };
        Ok(Bundle {
            written_in: written.unwrap_or(root).to_owned(),
            root: root.to_owned(),
            format: description.format_version,
            folders: description.storagev2_manifest_list.iter().filter_map(folder).collect(),
            segments: description.manifest_list,
        })
    }

    /// The folder of the export, below the backup's folder.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// The segment files, below the backup's folder.
    ///
    /// # Errors
    /// A file is outside of the export.
    pub fn segments(&self) -> Result<Vec<String>, Error> {
        self.segments.iter().map(|path| self.place(path)).collect()
    }

    /// Folders of the segments with a manifest, below the backup's folder.
    ///
    /// # Errors
    /// A folder is outside of the export.
    pub fn folders(&self) -> Result<Vec<String>, Error> {
        self.folders.iter().map(|path| self.place(path)).collect()
    }

    /// Parses a segment file.
    ///
    /// # Errors
    /// The file is invalid, or references files outside of the export.
    pub fn segment(&self, bytes: &[u8]) -> Result<ExportedSegment, Error> {
        let segment = SegmentFile::read(bytes, self.format)?;
        let files = segment.files().into_iter().map(|path| self.place(path)).collect::<Result<_, _>>()?;
        Ok(ExportedSegment { rows: segment.rows(), is_level_zero: segment.is_level_zero(), files })
    }

    /// Maps an original path, which is a URL or an object key, to the current one.
    fn place(&self, path: &str) -> Result<String, Error> {
        let folder = bare(&self.written_in);
        let below = path.strip_prefix(&self.written_in).or_else(|| bare(path).strip_prefix(folder));
        // In path-style URLs, the bucket is part of the path.
        let below =
            below.or_else(|| path.split_once("://")?.1.split_once(&format!("/{folder}")).map(|(_, below)| below));
        let below = below.ok_or_else(|| Error::document(format!("`{}` is not in the backup", path.escape_debug())))?;
        Ok(format!("{}{below}", self.root))
    }
}

/// Splits the path of a metadata or segment file into the root of the export and the rest.
fn split(path: &str) -> Option<(&str, &str)> {
    let at = path.rfind(&format!("/{SNAPSHOTS}")).map(|slash| slash + 1);
    let at = at.or_else(|| path.starts_with(SNAPSHOTS).then_some(0))?;
    Some(path.split_at(at))
}

/// Removes scheme, host and bucket from a path.
fn bare(path: &str) -> &str {
    let Some((scheme, rest)) = path.split_once("://") else { return path.trim_start_matches('/') };
    // The host is followed by the bucket, unless it is the bucket itself.
    let parts = if matches!(scheme, "s3" | "gs" | "gcs") { 1 } else { 2 };
    rest.splitn(parts + 1, '/').nth(parts).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "bundle/exports/u1/snapshots/7/metadata/9.json";

    fn described(location: &str, segment: &str, folder: &str) -> Bundle {
        let manifest = format!(r#"{{\"ver\":3,\"base_path\":\"{folder}\"}}"#);
        let json = format!(
            r#"{{"format_version":4,"snapshot_info":{{"id":"9","s3_location":"{location}"}},"manifest_list":["{segment}"],
                "storagev2_manifest_list":[{{"segment_id":"3","manifest":"{manifest}"}},{{"manifest":""}}]}}"#
        );
        Bundle::read(KEY, json.as_bytes()).unwrap()
    }

    #[test]
    fn files_are_found_wherever_the_backup_was_written_and_lies_now() {
        let old = "backup/nightly/bundle/exports/u1";
        let rest = "snapshots/7/metadata/9.json";
        for location in [
            format!("{old}/{rest}"),
            format!("s3://b/{old}/{rest}"),
            format!("minio://127.0.0.1:9000/b/{old}/{rest}"),
            String::new(),
        ] {
            let segment = format!("{old}/snapshots/7/manifests/9/3.avro");
            let bundle = described(&location, &segment, &format!("{old}/files/insert_log/7/2/3"));
            assert_eq!(bundle.segments().unwrap(), ["bundle/exports/u1/snapshots/7/manifests/9/3.avro"], "{location}");
            assert_eq!(bundle.folders().unwrap(), ["bundle/exports/u1/files/insert_log/7/2/3"], "{location}");
            assert_eq!(bundle.place(&format!("s3://b/{old}/files/a")).unwrap(), "bundle/exports/u1/files/a");
            assert!(bundle.place("files/insert_log/7/2/3/0/1").unwrap_err().cause.contains("not in the backup"));
        }
    }

    #[test]
    fn what_is_no_description_is_reported() {
        assert!(Bundle::read(KEY, b"<html>").is_err());
        assert!(Bundle::read("bundle/x.json", b"{}").unwrap_err().cause.contains("is not a path of export metadata"));
        assert_eq!(Bundle::read(KEY, b"{}").unwrap().segments().unwrap(), Vec::<String>::new());
    }
}
