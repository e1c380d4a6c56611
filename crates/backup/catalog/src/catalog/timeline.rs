//! A timeline of the catalog, with its full snapshots, change-log segments and missing revisions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{DatedSummary, Outage};
use crate::{
    ids::{LivedMillis, Revision, Seq, SourcePath, TimelineId, UnixMillis},
    record::{
        Branch, CollectionPeak, Depth, FullTaken, GapFound, HoleFound, Segment, SegmentFault, Source, WriteCheck,
    },
    rows::RowLogs,
};

/// A timeline: full snapshots and change log of one source between two restores.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Timeline {
    pub id: TimelineId,
    /// When it began, by the writer's clock.
    pub began_at_ms: UnixMillis,
    /// The point where it branched off.
    pub parent: Option<Branch>,
    /// Why it began, as text.
    pub why: String,
    pub source: Source,
    /// Full snapshots by record, in the order in which they were taken.
    pub fulls: BTreeMap<Seq, Full>,
    /// Change-log segments by first revision. Segments do not overlap.
    pub tail: BTreeMap<Revision, TailPiece>,
    /// Last revision of the change log, which the next segment must continue; `None` until a full snapshot sets it.
    pub tail_head: Option<Revision>,
    /// Revisions known to be lost.
    pub gaps: Vec<Gap>,
    /// Revision ranges with missing objects, by the record that reported them.
    pub holes: BTreeMap<Seq, Hole>,
    /// All objects that archived revisions up to this one reference are mirrored, except known missing ones.
    pub mirrored_to: Option<Revision>,
    /// When the archive was last known to be up to date with the source.
    pub seen: Option<Observation>,
    /// Retention has deleted the change log up to this revision.
    pub expired_to: Option<Revision>,
    /// The collections at the end of the newest segments, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub summaries: Vec<DatedSummary>,
    /// Revisions after which the number of collections decreased; each has more than all later ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peaks: Vec<CollectionPeak>,
    /// The IDs of collections that Milvus has written to after their keys were deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unnamed: Vec<i64>,
    /// The segments that Milvus has stored wrongly, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub segment_faults: Vec<SegmentFault>,
    /// The segment faults that the user has acknowledged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted_faults: Vec<SegmentFault>,
    /// The segment faults that Milvus has mended. Some revisions still have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mended_faults: Vec<SegmentFault>,
    /// The checks of unflushed writes that are neither closed nor acknowledged.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub write_checks: Vec<WriteCheck>,
    /// Periods in which the backup did not follow the source, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
    /// Whether another writer has taken over since `seen`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_resumed: bool,
    /// The archived messages of Milvus's queue.
    #[serde(default, skip_serializing_if = "RowLogs::is_empty")]
    pub rows: RowLogs,
}

/// A full snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Full {
    /// The snapshot's record.
    pub seq: Seq,
    /// The content of the record.
    pub taken: FullTaken,
    /// The archive's age at the record.
    pub lived: LivedMillis,
    /// Set if the newest verification of the chain succeeded with at least [`Depth::Sample`], or a restore drill
    /// succeeded.
    pub verified: Option<VerifiedMark>,
}

/// A successful verification.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedMark {
    /// Time of the verification, by the writer's clock.
    pub at_ms: UnixMillis,
    /// How thoroughly the files were checked.
    pub depth: Depth,
    /// The change log was verified up to this revision.
    pub up_to: Revision,
}

/// A change-log segment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TailPiece {
    /// The segment's record.
    pub seq: Seq,
    /// The content of the record.
    pub segment: Segment,
    /// The archive's age at the record; for a merged segment, that of the newest segment that it replaced.
    pub lived: LivedMillis,
}

/// A gap in the change log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The content of the record.
    pub found: GapFound,
    /// Time of the record, by the writer's clock.
    pub at_ms: UnixMillis,
}

/// A revision range with missing objects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hole {
    /// The content of the record, including the end of the range once it is known.
    pub found: HoleFound,
    /// Time of the record, by the writer's clock.
    pub at_ms: UnixMillis,
}

/// A time at which the archive was up to date with the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The source's newest revision at that time.
    pub revision: Revision,
    /// The time, by the writer's clock.
    pub at_ms: UnixMillis,
}

impl Timeline {
    /// The change-log segments that continue `full` without a gap, in order. The first may begin before the snapshot.
    pub fn chain(&self, full: &Full) -> impl Iterator<Item = &TailPiece> {
        self.chain_after(full.taken.revision)
    }
    /// Like `chain`, for the state at a revision.
    pub fn chain_after(&self, revision: Revision) -> impl Iterator<Item = &TailPiece> {
        let mut next = revision.next();
        let from = self.tail.range(..=next).next_back().map_or(next, |(first, _)| *first);
        self.tail
            .range(from..)
            .map(|(_, piece)| piece)
            .skip_while(move |piece| piece.segment.last < revision.next())
            .take_while(move |piece| {
                let follows = piece.segment.first <= next;
                next = piece.segment.last.next();
                follows
            })
    }
    /// The objects that any revision is known to lack.
    pub fn missing_objects(&self) -> impl Iterator<Item = &SourcePath> {
        self.holes.values().flat_map(|hole| &hole.found.objects)
    }
    /// Whether more objects are missing than [`Timeline::missing_objects`] names.
    pub fn lacks_more_than_named(&self) -> bool {
        let mut holes = self.holes.values().map(|hole| &hole.found);
        holes.any(|found| !found.objects.is_empty() && found.count > found.objects.len() as u64)
    }
    /// Whether any revision is known to lack this object.
    pub fn lacks(&self, object: &SourcePath) -> bool {
        self.missing_objects().any(|missing| missing == object)
    }
    /// The newest full snapshot.
    pub fn newest_full(&self) -> Option<&Full> {
        self.fulls.values().next_back()
    }
    /// The newest revision in the timeline's files.
    pub fn newest_revision(&self) -> Option<Revision> {
        let full = self.newest_full().map(|full| full.taken.revision);
        let tail = self.tail.values().next_back().map(|piece| piece.segment.last);
        full.max(tail)
    }
}
