//! Objects that list other objects: the manifest of a segment with storage version 3, and the files of a
//! snapshot.
//!
//! The metadata in etcd references only the document; the listed objects are known after it was read.

mod listed_rows;
mod manifest;
mod moved;
pub(crate) mod segment_file;
mod snapshot;

use std::collections::BTreeSet;

pub(crate) use self::listed_rows::{ListedFile, ListedRows, list_rows};
pub(crate) use self::manifest::foreign_folder;
pub use self::moved::SnapshotPart;
pub(crate) use self::moved::moved_manifest;
use crate::Error;
use crate::data::object::{Document, ObjectName, ObjectRoot};
use crate::ids::{BuildId, SegmentId};
use crate::metadata::references::named::Unnamed;

/// The contents of a document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Contents {
    /// Objects of the same deployment.
    pub(crate) objects: Vec<ObjectName>,
    /// URLs of external folders, which Milvus only reads, without credentials.
    pub(crate) foreign: BTreeSet<String>,
    /// The contents of a snapshot.
    pub(crate) holds: Holds,
}

/// Segments and index builds that are retained as long as the snapshot exists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holds {
    pub(crate) segments: BTreeSet<SegmentId>,
    pub(crate) builds: BTreeSet<BuildId>,
}

impl From<Unnamed> for Error {
    fn from(unnamed: Unnamed) -> Self {
        Self::of_document(unnamed)
    }
}

/// Parses a document; `path` is its own path, relative to the bucket.
///
/// # Errors
/// The reason why the document is invalid.
pub(crate) fn read(document: Document, path: &str, bytes: &[u8], at: &ObjectRoot) -> Result<Contents, Error> {
    match document {
        Document::Manifest => manifest::read(path, bytes, at),
        Document::Snapshot => snapshot::read(bytes, at),
        Document::SnapshotSegment(format) => Ok(snapshot::read_segment(bytes, format, at)),
    }
}
