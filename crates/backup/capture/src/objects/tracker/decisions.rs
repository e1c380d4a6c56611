//! The decisions that the tracker returns: what to copy, what to update in the index, and what is missing.

use eyrie_catalog::names::Version;
use eyrie_catalog::{FileHash, Revision};

/// An object to copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wanted {
    /// The object's path relative to the bucket; with a trailing slash for a directory.
    pub path: String,
    /// The kind of the path.
    pub what: What,
    /// The archived content of this name, if any.
    pub before: Option<Before>,
    /// The object's size in bytes according to the metadata.
    pub len: Option<u64>,
    /// Whether another size means another content than the wanted one. Otherwise the size is a hint.
    pub requires_len: bool,
    /// Whether to copy it even if it is cut off.
    pub takes_cut: bool,
}

/// The archived content of a name that is checked again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Before {
    /// The object's hash; if it is unchanged, nothing is copied. `None` if its file is damaged.
    pub hash: Option<FileHash>,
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
pub(crate) enum IndexUpdate {
    /// Referenced again from this revision on. Until this is recorded, retention may delete the object, so the revision
    /// does not count as mirrored.
    Used {
        path: String,
        /// The first revision.
        from: Revision,
    },
    /// No longer referenced.
    Released {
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

/// How the first tracked revision relates to what the archive has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum History {
    /// All revisions of the timeline up to it were tracked.
    #[default]
    Continuous,
    /// Revisions before it were not: anything may have happened to the source.
    AfterGap,
}

/// What the source has instead of a requested object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Miss {
    /// Nothing.
    NotFound,
    /// An object of this size in bytes.
    OtherSize(u64),
    /// An object that lacks its end, after so many bytes.
    Cut(u64),
    /// An object with another hash.
    OtherContent,
}

/// Whether to request an object again that was not found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retry {
    /// Report it by [`failed`](super::ObjectTracker::failed) after a pause: a later event may show that it is no longer
    /// needed.
    Later,
    /// The tracker has drawn its conclusion.
    No,
}

/// Number of "not found" results after which an object counts as missing.
pub(crate) const MISSES_UNTIL_LOST: u32 = 3;
