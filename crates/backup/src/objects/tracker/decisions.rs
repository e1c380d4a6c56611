//! The decisions that the tracker returns: what to copy, what to update in the index, and what is missing.

use eyrie_archive::names::Version;
use eyrie_archive::{Revision, Sha256};

/// An object to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// Its path relative to the bucket; with a trailing slash for a directory.
    pub path: String,
    /// The kind of the path.
    pub what: What,
    /// The archived content of this name, if any.
    pub before: Option<Before>,
}

/// The archived content of a name that is checked again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Before {
    /// Its hash; if it is unchanged, nothing is copied.
    pub sha256: Sha256,
    /// The version number for a changed content.
    pub next: Version,
}

/// The kind of a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum What {
    /// One object.
    Object,
    /// One object that lists others: pass its content to [`read_document`](super::ObjectTracker::read_document).
    Document,
    /// Everything below its path.
    Folder,
}

/// An update for an object that is already in the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexUpdate {
    /// Referenced again from this revision on. Until this is recorded, retention may delete the object, so the revision
    /// does not count as mirrored.
    Used {
        /// Its path.
        path: String,
        /// The first revision.
        from: Revision,
    },
    /// No longer referenced.
    Released {
        /// Its path.
        path: String,
        /// The last revision that references it.
        to: Revision,
    },
}

impl IndexUpdate {
    pub(super) fn path(&self) -> &str {
        match self {
            Self::Used { path, .. } | Self::Released { path, .. } => path,
        }
    }
}

/// A revision range with missing objects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewHole {
    /// The first revision.
    pub from: Revision,
    /// The last revision; `None` while it is open.
    pub to: Option<Revision>,
    /// The reason.
    pub cause: String,
    /// The objects' paths.
    pub objects: Vec<String>,
}

/// How to handle an object that was not found.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Report it by [`failed`](super::ObjectTracker::failed) and retry after a pause: a later event may show that it is no longer
    /// needed.
    Again,
    /// Nothing needs it.
    NotNeeded,
    /// Some revisions can't be recovered completely.
    Hole(NewHole),
}

/// Number of "not found" results after which an object counts as missing.
pub const MISSES_UNTIL_LOST: u32 = 3;
