//! Names and paths of the objects that Milvus stores in its bucket.
//!
//! Milvus derives most paths from IDs and its configured `minio.rootPath`, so objects can be moved without changing
//! metadata. Only old values and a few newer ones store a path as text ([`ObjectName::AsWritten`]).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{BuildId, CollectionId, FieldId, LogId, PartitionId, SegmentPath, TaskId};
use crate::limits::PATH_BYTES_MAX;
use crate::metadata::key::LogKind;

/// Folders below the root whose objects are referenced by metadata.
pub(crate) const FOLDERS: [&str; 10] = [
    "insert_log",
    "delta_log",
    "stats_log",
    "bm25_stats",
    "index_files",
    "index_v1",
    "text_log",
    "json_key_index_log",
    "json_stats",
    "part_stats",
];

/// Location of a deployment's objects in a bucket or local folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ObjectRoot {
    /// `minio.rootPath` without leading and trailing slashes; may be empty.
    below: String,
    /// `localStorage.path` of a deployment without a bucket; paths are relative to it.
    local: Option<String>,
}

impl ObjectRoot {
    /// Objects in a bucket, below `minio.rootPath`.
    pub fn bucket(root_path: &str) -> ObjectRoot {
        ObjectRoot { below: clean(root_path), local: None }
    }

    /// Objects in a local folder (`common.storageType: local`); paths are relative to `localStorage.path`.
    pub fn folder(local_path: &str) -> ObjectRoot {
        ObjectRoot { below: String::new(), local: Some(clean(local_path)) }
    }

    /// Derives the root from an object's path: the part before the folder of its class. `None` if this is not a path of
    /// a Milvus object.
    pub fn of_object(path: &str) -> Option<ObjectRoot> {
        start_of_class(path).map(|at| ObjectRoot::bucket(&path[..at]))
    }

    /// Whether a folder with these subfolders is the root of a deployment's objects.
    pub fn has_folders<'f>(mut folders: impl Iterator<Item = &'f str>) -> bool {
        folders.any(|folder| FOLDERS.contains(&folder))
    }

    /// The prefix of every path: `files/`, or empty.
    pub fn prefix(&self) -> String {
        if self.below.is_empty() { String::new() } else { format!("{}/", self.below) }
    }

    /// Whether the objects are in a local folder.
    pub fn is_folder(&self) -> bool {
        self.local.is_some()
    }

    /// The `localStorage.path` that Milvus writes into values; `None` for a bucket.
    pub fn local_path(&self) -> Option<String> {
        self.local.as_ref().map(|local| format!("/{local}"))
    }

    /// Whether a path is that of Woodpecker's logs, which are the message queue.
    pub fn is_of_queue(&self, path: &str) -> bool {
        path.strip_prefix(&self.prefix()).is_some_and(|below| below.starts_with("wp/"))
    }

    /// Whether a path is that of the copies which Milvus keeps beside its objects in a local folder.
    pub fn is_of_cache(&self, path: &str) -> bool {
        self.is_folder() && path.starts_with("cache/")
    }

    /// The path of an object below this root, as Milvus writes it into a value.
    pub(crate) fn written(&self, below: &str) -> String {
        match &self.local {
            Some(local) => format!("/{local}/{below}"),
            None => format!("{}{below}", self.prefix()),
        }
    }

    /// Removes this root from a path in a value. `None` if the path is outside of this root.
    ///
    /// With local storage, Milvus writes absolute paths. Its folder may have another path here, and an archive does not
    /// know it at all. So such a path also counts from the folder of its class.
    pub(crate) fn strip<'p>(&self, path: &'p str) -> Option<&'p str> {
        let root = self.local.as_ref().unwrap_or(&self.below);
        let relative = path.trim_start_matches('/');
        let below_root = relative.strip_prefix(&**root).and_then(|rest| rest.strip_prefix('/'));

        let may_be_local = self.below.is_empty() && path.starts_with('/');
        let start = || start_of_snapshot(path).or_else(|| start_of_class(path));
        let from_class = || Some(&path[start().filter(|_| may_be_local)?..]);
        below_root.or_else(from_class).or(root.is_empty().then_some(relative))
    }
}

/// An object referenced by metadata, independent of the location of the bucket.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ObjectName {
    /// A log of a segment. Paths of delta logs contain no field ID.
    Log(LogKind, SegmentPath, FieldId, LogId),
    /// A file of a segment index.
    IndexFile(IndexBuild, Box<str>),
    /// A file of a text index (2.5).
    TextIndex(StatsBuild, Box<str>),
    /// A file of a JSON index. The data format is `None` for Milvus 2.5 and 2.6.0.
    JsonStats(Option<i64>, StatsBuild, Box<str>),
    /// Statistics of a clustered partition (2.4): collection, partition, channel and version.
    PartitionStats(CollectionId, PartitionId, Box<str>, i64),
    /// All results of a clustering analysis (2.4): task and version.
    AnalyzeStats(TaskId, i64),
    /// A path stored as text in a value, relative to the bucket.
    AsWritten(Box<str>),
    /// A file that lists other objects (3.0), relative to the bucket.
    Document(Document, Box<str>),
    /// A file listed by a manifest, relative to the bucket.
    Listed(Listed, Box<str>),
}

/// An object that lists other objects, which are known only after it was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Document {
    /// The manifest of one version of a segment (storage version 3).
    Manifest,
    /// The metadata file of a snapshot.
    Snapshot,
    /// A snapshot's file for a segment without a manifest, with the snapshot's format version.
    SnapshotSegment(i32),
}

/// Kind of a file listed by a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Listed {
    Rows,
    Deletes,
    /// Bloom filters, BM25 statistics, text and JSON indexes.
    Statistics,
    /// Index files.
    Index,
    /// Large text values, in a file that several segments may share.
    LongText,
}

impl Listed {
    /// The folder of such files, relative to the segment's folder.
    pub(crate) fn folder(self) -> &'static str {
        match self {
            Listed::Rows => "_data",
            Listed::Deletes => "_delta",
            Listed::Statistics => "_stats",
            Listed::Index => "_index",
            Listed::LongText => "../lobs",
        }
    }
}

/// Whether a path is below `snapshots/COLLECTION/metadata` or `snapshots/COLLECTION/manifests`.
pub fn is_of_snapshot(path: &str) -> bool {
    let parts: Vec<&str> = path.split('/').collect();
    parts.windows(3).any(|three| matches!(three, ["snapshots", _, "metadata" | "manifests"]))
}

/// Whether the content at this path may change, so that a copied object must be checked again. Documents are also
/// checked again. All other objects have unique names and are immutable.
///
/// Milvus numbers a segment's manifests from the highest one in the folder, so a number can be reused after a restore.
/// Statistics of storage version 3 have fixed names and are overwritten by a repeated build. Files outside of Milvus's
/// folders belong to users.
pub fn may_change(path: &str) -> bool {
    let mut parts = path.split('/');
    parts.any(|part| matches!(part, "_metadata" | "_stats" | "snapshots")) || ObjectRoot::of_object(path).is_none()
}

/// Whether Milvus is known to write this name again with another content after a restore: a name that
/// [may change](may_change), or the merged statistics of a segment, whose log ID is always 1.
pub fn is_written_again(path: &str) -> bool {
    may_change(path) || path.ends_with("/1") && path.split('/').any(|part| matches!(part, "stats_log" | "bm25_stats"))
}

/// One build of an index on one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IndexBuild {
    pub segment: SegmentPath,
    pub build: BuildId,
    /// The attempt number.
    pub version: i64,
    /// Whether the path starts with the collection ID instead of the build ID (3.0).
    pub collection_first: bool,
}

/// One build of a text or JSON index on one segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct StatsBuild {
    pub segment: SegmentPath,
    pub field: FieldId,
    pub build: BuildId,
    /// The attempt number.
    pub version: i64,
}

/// Class of an object, for counts and filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum ObjectClass {
    /// Inserted rows.
    InsertLog,
    /// Deleted rows.
    DeltaLog,
    /// Primary key statistics with Bloom filters.
    StatsLog,
    /// BM25 term statistics.
    Bm25Log,
    /// A file of a vector or scalar index.
    IndexFile,
    /// A file of a text index.
    TextIndex,
    /// A file of a JSON index.
    JsonStats,
    /// Clustering statistics.
    Clustering,
    /// A file that lists other objects.
    Document,
    /// An object known only by its path.
    Other,
}

impl ObjectName {
    /// The path relative to the bucket. It ends with a slash if [`ObjectName::is_folder`].
    pub fn path(&self, root: &ObjectRoot) -> String {
        if self.is_as_written() { self.to_string() } else { format!("{}{self}", root.prefix()) }
    }

    /// Whether this name stands for all objects below its path, which have to be listed.
    pub fn is_folder(&self) -> bool {
        matches!(self, ObjectName::AnalyzeStats(..))
    }

    /// Whether the object lists other objects.
    pub fn is_document(&self) -> bool {
        matches!(self, ObjectName::Document(..))
    }

    /// Whether the object may be overwritten while it is referenced. Such an object is checked in every run and
    /// whenever its key changes.
    pub fn may_be_replaced(&self) -> bool {
        match self {
            ObjectName::Document(..) => true,
            ObjectName::AsWritten(path) => may_change(path),
            _ => false,
        }
    }

    /// Whether the name has no ID of its own, so that a second flush of its segment writes it again.
    pub fn is_fixed(&self) -> bool {
        matches!(self, ObjectName::Log(LogKind::Stats | LogKind::Bm25, _, _, LogId(1)))
    }

    /// Whether the object must be copied first: Milvus deletes large text files within minutes after a compaction, and
    /// documents are needed to find them.
    pub fn is_urgent(&self) -> bool {
        matches!(self, ObjectName::Document(..) | ObjectName::Listed(Listed::LongText, _))
    }

    /// Whether the path is stored as text in a value, and so does not depend on the root.
    pub fn is_as_written(&self) -> bool {
        matches!(self, ObjectName::AsWritten(_) | ObjectName::Document(..) | ObjectName::Listed(..))
    }

    pub fn class(&self) -> ObjectClass {
        match self {
            ObjectName::Log(LogKind::Insert, ..) => ObjectClass::InsertLog,
            ObjectName::Log(LogKind::Delta, ..) => ObjectClass::DeltaLog,
            ObjectName::Log(LogKind::Stats, ..) => ObjectClass::StatsLog,
            ObjectName::Log(LogKind::Bm25, ..) => ObjectClass::Bm25Log,
            ObjectName::IndexFile(..) => ObjectClass::IndexFile,
            ObjectName::TextIndex(..) => ObjectClass::TextIndex,
            ObjectName::JsonStats(..) => ObjectClass::JsonStats,
            ObjectName::PartitionStats(..) | ObjectName::AnalyzeStats(..) => ObjectClass::Clustering,
            ObjectName::Listed(Listed::Rows | Listed::LongText, _) => ObjectClass::InsertLog,
            ObjectName::Listed(Listed::Deletes, _) => ObjectClass::DeltaLog,
            ObjectName::Listed(Listed::Statistics, _) => ObjectClass::StatsLog,
            ObjectName::Listed(Listed::Index, _) => ObjectClass::IndexFile,
            ObjectName::Document(..) => ObjectClass::Document,
            ObjectName::AsWritten(_) => ObjectClass::Other,
        }
    }

    /// The segment of the object, if the name contains it.
    pub fn segment(&self) -> Option<SegmentPath> {
        match self {
            ObjectName::Log(_, segment, ..) => Some(*segment),
            ObjectName::IndexFile(build, _) => Some(build.segment),
            ObjectName::TextIndex(build, _) | ObjectName::JsonStats(_, build, _) => Some(build.segment),
            ObjectName::Document(Document::Manifest, path) => segment_of_manifest(path),
            _ => None,
        }
    }

    /// Parses the path of a log, relative to the root. `None` if this is not a log path.
    pub fn parse_log(below_root: &str) -> Option<ObjectName> {
        let n = crate::ids::canonical_number;
        let (folder, rest) = below_root.split_once('/')?;
        let kind = LogKind::ALL.into_iter().find(|kind| kind.in_paths() == folder)?;
        let ids: Option<Vec<i64>> = rest.split('/').map(n).collect();
        let (c, p, s, field, log) = match (kind, ids?.as_slice()) {
            (LogKind::Delta, &[c, p, s, log]) => (c, p, s, 0, log),
            (LogKind::Insert | LogKind::Stats | LogKind::Bm25, &[c, p, s, field, log]) => (c, p, s, field, log),
            _ => return None,
        };
        Some(ObjectName::Log(kind, SegmentPath::new(c, p, s), FieldId(field), LogId(log)))
    }
}

/// Formats the path below the root.
impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ObjectName::Log(LogKind::Delta, segment, _, log) => write!(f, "delta_log/{segment}/{log}"),
            ObjectName::Log(kind, segment, field, log) => write!(f, "{}/{segment}/{field}/{log}", kind.in_paths()),
            ObjectName::IndexFile(IndexBuild { segment, build, version, collection_first: true }, file) => {
                write!(f, "index_v1/{segment}/{build}/{version}/{file}")
            }
            ObjectName::IndexFile(IndexBuild { segment, build, version, .. }, file) => {
                write!(f, "index_files/{build}/{version}/{}/{}/{file}", segment.partition, segment.segment)
            }
            ObjectName::TextIndex(build, file) => write!(f, "text_log/{build}/{file}"),
            ObjectName::JsonStats(None, build, file) => write!(f, "json_key_index_log/{build}/{file}"),
            ObjectName::JsonStats(Some(format), build, file) => write!(f, "json_stats/{format}/{build}/{file}"),
            ObjectName::PartitionStats(c, p, channel, version) => write!(f, "part_stats/{c}/{p}/{channel}/{version}"),
            ObjectName::AnalyzeStats(task, version) => write!(f, "analyze_stats/{task}/{version}/"),
            ObjectName::AsWritten(path) | ObjectName::Document(_, path) | ObjectName::Listed(_, path) => {
                f.write_str(path)
            }
        }
    }
}

impl fmt::Display for StatsBuild {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}/{}", self.build, self.version, self.segment, self.field)
    }
}

/// The segment of a manifest path: `…/<collection>/<partition>/<segment>/_metadata/manifest-1.avro`.
fn segment_of_manifest(path: &str) -> Option<SegmentPath> {
    let mut ids = path.rsplit('/').skip(2).map(crate::ids::canonical_number);
    let segment = ids.next()??;
    let partition = ids.next()??;
    let collection = ids.next()??;
    Some(SegmentPath::new(collection, partition, segment))
}

/// Whether a file of a text or JSON index is given with its full path, and not relative to the folder of its index.
pub(crate) fn is_full_stats_path(file: &str) -> bool {
    let is_below_root = file.split('/').any(|part| matches!(part, "text_log" | "json_stats" | "json_key_index_log"));
    is_below_root || file.contains("/_stats/text_index.") || file.contains("/_stats/json_stats.")
}

/// Whether a path from a value is safe to use: no `..`, no empty components, no characters that an archive refuses, and at
/// most as long as S3 allows.
pub(crate) fn is_safe_path(path: &str) -> bool {
    !path.is_empty()
        && path.len() <= PATH_BYTES_MAX
        && !path.contains(|letter: char| letter.is_control() || letter == '\\')
        && path.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

/// Where the first of [`FOLDERS`] begins in a path.
fn start_of_class(path: &str) -> Option<usize> {
    let mut at = 0;
    for part in path.split('/') {
        let inside = at + part.len() < path.len();
        if inside && FOLDERS.contains(&part) {
            return Some(at);
        }
        at += part.len() + 1;
    }
    None
}

/// Where `snapshots/<collection>/…` begins in the path of a snapshot's file. Other folders may have that name, too.
fn start_of_snapshot(path: &str) -> Option<usize> {
    let slash = path.rfind("/snapshots/")?;
    let mut parts = path[slash..].split('/').skip(2);
    crate::ids::canonical_number(parts.next()?)?;
    matches!(parts.next()?, "metadata" | "manifests").then_some(slash + 1)
}

fn clean(path: &str) -> String {
    path.split('/').filter(|part| !matches!(*part, "" | ".")).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_root_of_an_object_is_what_stands_before_the_folder_of_its_class() {
        let root = |path: &str| ObjectRoot::of_object(path).map(|root| root.prefix());
        assert_eq!(root("files/insert_log/1/2/3/4/5").as_deref(), Some("files/"));
        assert_eq!(root("a/b/stats_log/1/2").as_deref(), Some("a/b/"));
        assert_eq!(root("index_files/1/2").as_deref(), Some(""));
        for other in ["my_insert_log/1", "files/wp/1", "insert_log", ""] {
            assert_eq!(root(other), None, "{other}");
        }
    }
}
