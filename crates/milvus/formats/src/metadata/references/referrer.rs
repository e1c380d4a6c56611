//! The source of a reference: a key or a document.

use serde::{Deserialize, Serialize};

use crate::data::object::ObjectName;
use crate::ids::{BuildId, FieldId, SegmentPath};
use crate::metadata::key::{Key, LogKind};

/// Ordered so that everything of a segment is in one place.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Referrer {
    Segment(SegmentPath, SegmentKey),
    /// Any other key, as text that no second key has.
    OtherKey(String),
    Document(ObjectName),
}

/// The keys of a segment that reference objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum SegmentKey {
    Logs(LogKind, FieldId),
    Index(BuildId),
    Own,
}

impl Referrer {
    pub(super) fn of(key: &Key) -> Self {
        match key {
            Key::Segment(path) => Self::Segment(*path, SegmentKey::Own),
            Key::Logs(kind, path, field) => Self::Segment(*path, SegmentKey::Logs(*kind, *field)),
            Key::SegmentIndex(path, build) => Self::Segment(*path, SegmentKey::Index(*build)),
            other => Self::OtherKey(format!("{other:?}")),
        }
    }

    /// Precedes all keys of the segment.
    pub(super) fn first_of(path: SegmentPath) -> Self {
        let kind = LogKind::ALL.into_iter().min().unwrap_or(LogKind::Insert);
        Self::Segment(path, SegmentKey::Logs(kind, FieldId(i64::MIN)))
    }

    pub(super) fn segment(&self) -> Option<SegmentPath> {
        match self {
            Self::Segment(path, _) => Some(*path),
            Self::OtherKey(_) => None,
            Self::Document(name) => name.segment(),
        }
    }
}
