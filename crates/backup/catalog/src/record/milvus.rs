//! What records say about Milvus, so that a reader without the private key can tell what is at risk.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{Revision, TimelineId, UnixMillis};

/// A collection of Milvus.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Collection {
    /// The collection's ID in Milvus.
    pub id: i64,
    /// The collection's name. Records are never encrypted, so those of an encrypted archive do not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

impl fmt::Display for Collection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.name {
            Some(name) => f.write_str(&eyrie_text::printable(name)),
            None => write!(f, "ID {}", self.id),
        }
    }
}

/// The collections of all Milvus instances at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MilvusSummary {
    /// Number of collections, without those that a restore is importing or has replaced.
    pub collections: u64,
    /// The collections' lowest IDs, sorted; at most [`COLLECTIONS_NAMED_MAX`](crate::limits::COLLECTIONS_NAMED_MAX). They
    /// show whether two timelines have the same collections.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ids: Vec<i64>,
    /// Collections that may have writes only in the message queue, the longest period first; limited like `ids`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unflushed: Vec<Unflushed>,
    /// The period in which any collection may have deletes that are only in the message queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_window: Option<QueueWindow>,
}

/// The period from Milvus's oldest channel checkpoint to its clock. A buffered delete changes no key, so nothing in this
/// period is proven to be in Milvus's bucket, even if no collection is known to be unflushed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueWindow {
    /// The oldest checkpoint, by Milvus's clock.
    pub after_ms: UnixMillis,
    /// The length of the period in milliseconds. It does not grow while Milvus is stopped.
    pub length_ms: u64,
}

/// Formats as a clause, the same for every output.
impl fmt::Display for QueueWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "deletes after {} may be only in Milvus's message queue", self.after_ms)
    }
}

/// A collection whose newest inserts and deletes are not in Milvus's bucket yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unflushed {
    pub collection: Collection,
    /// How far its oldest channel checkpoint is behind Milvus's clock, in milliseconds.
    pub behind_ms: u64,
}

/// The last revision before the number of collections decreased.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CollectionPeak {
    pub revision: Revision,
    /// The peak's number of collections.
    pub collections: u64,
    /// Why it decreased; absent in the records of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<Decrease>,
    /// When the decrease was received; absent in the records of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at_ms: Option<UnixMillis>,
    /// When the decrease before it was received. The peak of that one may be gone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_since_ms: Option<UnixMillis>,
}

/// Why a collection has left the source's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decrease {
    /// Milvus has dropped it.
    Dropped,
    /// The collection's key was deleted while it was in use.
    Deleted,
}

/// See [`RecordBody::Unnamed`](super::RecordBody::Unnamed).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unnamed {
    /// The IDs of all such collections.
    pub collections: Vec<i64>,
}

/// A segment whose binlogs differ from what Milvus's queue had for it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SegmentFault {
    /// What is wrong.
    pub kind: SegmentFaultKind,
    pub collection: Collection,
    /// The segment's ID in Milvus.
    pub segment: i64,
    /// A revision shortly before the fault; absent if the backup has not seen one with all writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<Revision>,
    /// The hybrid timestamp of an insert that was skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_ts: Option<u64>,
    /// The ID of the binlog that repeats another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binlog: Option<i64>,
    /// With the kind `skipped`: Milvus has stored so many rows, but then removed them from the segment's count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forgotten_rows: Option<u64>,
    /// If this record ends an earlier one: the revision at which a later flush has stored the skipped insert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mended_at: Option<Revision>,
}

/// What Milvus has done wrong with a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SegmentFaultKind {
    /// Milvus has stored the same messages twice.
    Doubled,
    /// Milvus has moved its checkpoint past inserts that it has not stored.
    Skipped,
}

impl SegmentFault {
    /// Whether both are the same finding.
    pub fn is_same(&self, other: &Self) -> bool {
        (self.kind, self.segment, self.binlog) == (other.kind, other.segment, other.binlog)
    }

    /// Whether a revision of its timeline may have it.
    pub fn may_affect(&self, revision: Revision) -> bool {
        self.before.is_none_or(|before| before < revision) && self.mended_at.is_none_or(|mended| revision < mended)
    }
}

impl fmt::Display for SegmentFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { collection, segment, .. } = self;
        if let Some(rows) = self.forgotten_rows {
            return write!(
                f,
                "Milvus has forgotten {rows} stored rows of the collection {collection} (segment {segment}), and will not \
                 serve them. Development builds before 3.0.1 do that after a start, so upgrade Milvus before you restore"
            );
        }
        match self.kind {
            SegmentFaultKind::Doubled => write!(
                f,
                "Milvus has stored rows of the collection {collection} twice (segment {segment}), so its counts and \
                 queries become wrong"
            ),
            SegmentFaultKind::Skipped => write!(
                f,
                "Milvus has skipped a flush of the collection {collection} (segment {segment}), and loses those rows at \
                 its next start"
            ),
        }
    }
}

/// See [`RecordBody::Acknowledged`](super::RecordBody::Acknowledged).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acknowledged {
    /// The timeline that the user has seen.
    pub timeline: TimelineId,
    /// The timeline's newest revision then.
    pub revision: Revision,
    /// In records of format 3, with the timeline 0: the user accepts the risk `shared-place`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accepts_shared_place: bool,
}

impl CollectionPeak {
    /// Appends this peak, and removes the earlier ones that have no more collections.
    pub fn add_to(mut self, peaks: &mut Vec<Self>) {
        self.quiet_since_ms = self.quiet_since_ms.or(peaks.last().and_then(|last| last.ended_at_ms));
        peaks.retain(|earlier| earlier.collections > self.collections);
        peaks.push(self);
    }
}
