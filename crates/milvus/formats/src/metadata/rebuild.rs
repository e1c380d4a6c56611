//! The files that Milvus can compute again from the rows, and the changes of keys that make it do so.

use std::collections::BTreeSet;

use super::wire::{read_id, read_number, remove_fields, set_number};
use crate::ids::{BuildId, CollectionId, SegmentPath};
use crate::{Error, Key, ObjectName, ObjectRef, ObjectRoot};

/// Field numbers of the value of an index build: its state, and the names and total size of its files.
const STATE_OF_BUILD: u32 = 9;
const RESULT_OF_BUILD: [u32; 2] = [11, 14];
/// The state of a build that waits for an index node. Its next attempt writes to another folder.
const BUILD_UNISSUED: u64 = 1;
/// Field numbers of a segment's text indexes and JSON statistics.
const TEXT_OF_SEGMENT: u32 = 26;
const JSON_OF_SEGMENT: u32 = 29;
/// Field numbers of a statistics task: its collection, partition and segment, and its kind.
const SEGMENT_OF_TASK: [u32; 3] = [1, 2, 3];
const KIND_OF_TASK: u32 = 11;
const TEXT_TASK: u64 = 2;
const JSON_TASK: u64 = 4;

const INDEX_FOLDERS: [&str; 2] = ["index_files", "index_v1"];
const TEXT_FOLDER: &str = "text_log";
const JSON_FOLDERS: [&str; 2] = ["json_stats", "json_key_index_log"];
/// Without these statistics, Milvus searches all segments of a clustered partition. No key has to change.
const CLUSTERING_FOLDER: &str = "part_stats";

/// What Milvus computes again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rebuild {
    /// One index of a segment.
    Index(SegmentPath, BuildId),
    /// The text indexes of a segment.
    Text(SegmentPath),
    /// The JSON statistics of a segment.
    Json(SegmentPath),
}

impl Rebuild {
    /// What replaces a lost file; `None` if Milvus cannot compute the file.
    #[must_use]
    pub fn of(object: &ObjectRef) -> Option<Self> {
        match (&object.name, folder_of(&object.path)?) {
            (ObjectName::IndexFile(build, _), _) => Some(Self::Index(build.segment, build.build)),
            (_, TEXT_FOLDER) => object.segment.map(Self::Text),
            (_, folder) if JSON_FOLDERS.contains(&folder) => object.segment.map(Self::Json),
            _ => None,
        }
    }

    /// The collection of the files.
    #[must_use]
    pub fn collection(self) -> CollectionId {
        let (Self::Index(segment, _) | Self::Text(segment) | Self::Json(segment)) = self;
        segment.collection
    }

    /// The key that names the files.
    pub(crate) fn key(self) -> Key {
        match self {
            Self::Index(segment, build) => Key::SegmentIndex(segment, build),
            Self::Text(segment) | Self::Json(segment) => Key::Segment(segment),
        }
    }

    /// The value of that key without the files.
    pub(crate) fn edit(self, value: &[u8]) -> Result<Vec<u8>, Error> {
        let remove = |fields: &[u32]| remove_fields(value, fields).map(|rest| rest.unwrap_or_else(|| value.to_vec()));
        match self {
            Self::Index(..) => set_number(&remove(&RESULT_OF_BUILD)?, STATE_OF_BUILD, BUILD_UNISSUED),
            Self::Text(_) => remove(&[TEXT_OF_SEGMENT]),
            Self::Json(_) => remove(&[JSON_OF_SEGMENT]),
        }
    }

    /// The rebuilds of `all` that change this key.
    pub(crate) fn select(all: &BTreeSet<Self>, key: &Key) -> Vec<Self> {
        let candidates = match *key {
            Key::SegmentIndex(segment, build) => vec![Self::Index(segment, build)],
            Key::Segment(segment) => vec![Self::Text(segment), Self::Json(segment)],
            _ => Vec::new(),
        };
        candidates.into_iter().filter(|rebuild| all.contains(rebuild)).collect()
    }

    /// What a statistics task has computed. Milvus starts no second such task while it has the key of the first.
    pub(crate) fn of_task(value: &[u8]) -> Option<Self> {
        let [collection, partition, segment] = SEGMENT_OF_TASK.map(|field| read_id(value, field));
        let segment = SegmentPath::new(collection, partition, segment);
        match read_number(value, KIND_OF_TASK) {
            TEXT_TASK => Some(Self::Text(segment)),
            JSON_TASK => Some(Self::Json(segment)),
            _ => None,
        }
    }
}

/// Whether Milvus derives the file at this path from the rows, so that its loss costs none.
#[must_use]
pub fn is_derived(path: &str) -> bool {
    let mut folders = INDEX_FOLDERS.iter().chain(&JSON_FOLDERS).chain(&[TEXT_FOLDER, CLUSTERING_FOLDER]);
    folder_of(path).is_some_and(|own| folders.any(|folder| *folder == own))
}

/// Whether the file at this path is part of a segment's index.
#[must_use]
pub fn is_index_file(path: &str) -> bool {
    folder_of(path).is_some_and(|folder| INDEX_FOLDERS.contains(&folder))
}

/// Whether this is a scalar or text index in a single file. With local storage, Milvus 2.6 keeps such files below its
/// working directory, and not with its other files.
#[must_use]
pub fn is_packed_index(path: &str) -> bool {
    path.contains("/milvus_packed_") && is_derived(path)
}

/// The folder of a file's class. The last one counts, since a root path may have such a name, too.
fn folder_of(path: &str) -> Option<&str> {
    path.rsplit('/').skip(1).find(|folder| ObjectRoot::has_folders(std::iter::once(*folder)))
}
