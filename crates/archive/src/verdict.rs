//! The verdict: what a restore of a point in time gives. It is computed here and nowhere else; commands, exit codes,
//! metrics and pages display it, and retention and restore plan with it.

use std::fmt;

use serde::Serialize;

use crate::{
    catalog::{Catalog, Timeline},
    encryption::KeysNeeded,
    ids::{Revision, TimelineId, UnixMillis},
    loss::SourceLoss,
    record::Unflushed,
    spans::{Cause, MissingData, RevisionRange, point},
};

/// How much of a point in time can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Completeness {
    /// The metadata and every object that it needs.
    Complete,
    /// The metadata; this timeline is set up to archive no objects.
    MetadataOnly,
    /// The metadata; objects are still being copied.
    ObjectsPending,
    /// The metadata; objects are missing or damaged, or may be.
    ObjectsMissing,
    /// Nothing.
    Lost,
}

/// What a restore of one revision gives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// The timeline.
    pub timeline: TimelineId,
    /// The revision.
    pub revision: Revision,
    /// When it was received, if the catalog knows that.
    pub at_ms: Option<UnixMillis>,
    /// How much can be restored.
    pub state: Completeness,
    /// Why objects can't be restored, and which.
    pub lacks: Option<MissingData>,
    /// Why the metadata can't be restored.
    pub lost: Option<Cause>,
    /// The private keys that a restore needs.
    pub keys: KeysNeeded,
}

/// The verdict on the present: what a restore would give now, and what it would lose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Protection {
    /// The newest archived revision of the current timeline; `None` before its first full snapshot.
    pub newest: Option<Verdict>,
    /// The newest revision of the current timeline that [is restorable](Verdict::is_restorable).
    pub restorable: Option<Verdict>,
    /// `restorable` has every change of the metadata up to this time.
    pub metadata_until_ms: Option<UnixMillis>,
    /// `restorable` has every insert and delete up to this time. `None` if that is not known, or if no rows are
    /// archived.
    pub rows_until_ms: Option<UnixMillis>,
    /// The collections whose newest writes were only in Milvus's message queue, the longest period first.
    pub unflushed: Vec<Unflushed>,
    /// The source has lost most of what an earlier point in time has.
    pub loss: Option<SourceLoss>,
}

impl Verdict {
    /// Whether everything that the timeline is set up to archive can be restored.
    pub fn is_restorable(&self) -> bool {
        matches!(self.state, Completeness::Complete | Completeness::MetadataOnly)
    }
}

/// Formats as a predicate: "revision 7 {verdict}".
impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.lost, &self.lacks) {
            (Some(cause), _) => write!(f, "cannot be restored: {cause}"),
            (None, None) => f.write_str("can be restored completely"),
            (None, Some(MissingData::NotKept)) => f.write_str("can be restored as metadata (objects are not archived)"),
            (None, Some(lack)) => write!(f, "cannot be restored completely: {lack}"),
        }
    }
}

impl Protection {
    /// The period of metadata changes that a restore would lose at `now`, in milliseconds. `None` if nothing can be
    /// restored.
    pub fn metadata_rpo_ms(&self, now: UnixMillis) -> Option<u64> {
        // A time in the future comes from a clock that was wrong. It must not read as "nothing is lost".
        self.metadata_until_ms.map(|until| now.0.abs_diff(until.0))
    }

    /// The period of inserts and deletes that a restore would lose at `now`, in milliseconds; `None` as for
    /// [`Protection::rows_until_ms`].
    pub fn rows_rpo_ms(&self, now: UnixMillis) -> Option<u64> {
        let unflushed_ms = self.metadata_until_ms?.since(self.rows_until_ms?);
        Some(self.metadata_rpo_ms(now)?.saturating_add(unflushed_ms))
    }
}

impl Catalog {
    /// The verdict on a revision.
    pub fn verdict(&self, line: &Timeline, revision: Revision) -> Verdict {
        let has_metadata = self.runs(line).iter().any(|run| run.has(revision));
        let lacks = if has_metadata { self.lack(line, revision) } else { None };
        let lost = (!has_metadata).then(|| self.cause_at(line, revision));

        let state = match &lacks {
            _ if !has_metadata => Completeness::Lost,
            None => Completeness::Complete,
            Some(MissingData::NotKept) => Completeness::MetadataOnly,
            Some(MissingData::NotMirroredYet) => Completeness::ObjectsPending,
            Some(_) => Completeness::ObjectsMissing,
        };
        let at_ms = point(line, revision).at_ms;
        let keys = self.keys_needed(line, revision, None);
        Verdict { timeline: line.id, revision, at_ms, state, lacks, lost, keys }
    }

    /// The newest revision of a timeline that [is restorable](Verdict::is_restorable).
    pub fn newest_restorable(&self, line: &Timeline) -> Option<Revision> {
        self.stretches(line).into_iter().rev().find_map(|stretch| match stretch {
            RevisionRange::Span(span) if matches!(span.lacks, None | Some(MissingData::NotKept)) => {
                Some(span.to.revision)
            }
            _ => None,
        })
    }

    /// The verdict on the present.
    pub fn protection(&self) -> Protection {
        let line = self.current();
        let restorable = self.newest_restorable(line);
        let metadata_until_ms = restorable.and_then(|revision| line.current_until(revision));

        let summary = restorable.filter(|_| line.source.objects).and_then(|revision| line.summary_at(revision));
        let unflushed = summary.as_ref().map(|known| known.summary.unflushed.clone()).unwrap_or_default();
        let rows_until_ms = summary.zip(metadata_until_ms).map(|(known, until)| match unflushed.first() {
            Some(longest) => UnixMillis(known.at_ms.0.saturating_sub_unsigned(longest.behind_ms)).min(until),
            None if Some(known.revision) == restorable => until,
            // later revisions may have unflushed writes, but none from before the summary
            None => known.at_ms.min(until),
        });

        Protection {
            newest: line.newest_revision().map(|revision| self.verdict(line, revision)),
            restorable: restorable.map(|revision| self.verdict(line, revision)),
            metadata_until_ms,
            rows_until_ms,
            unflushed,
            loss: self.source_loss(),
        }
    }

    /// Why the metadata of a revision can't be restored.
    fn cause_at(&self, line: &Timeline, revision: Revision) -> Cause {
        let before = self.runs(line).into_iter().rev().find(|run| run.to < revision);
        self.cause_of(line, before.map_or(Revision(1), |run| run.to.next()), Some(revision))
    }
}

impl Timeline {
    /// The latest time at which the source is known to have had nothing newer than `revision`.
    pub fn current_until(&self, revision: Revision) -> Option<UnixMillis> {
        if let Some(seen) = self.seen.filter(|seen| seen.revision == revision) {
            return Some(seen.at_ms);
        }
        // changes that were caught up after an outage are older than the time at which they were received
        if let Some(outage) = self.outages.iter().find(|outage| (outage.after..outage.until).contains(&revision)) {
            return Some(outage.from_ms);
        }
        let segment = self.tail.range(..=revision).next_back().map(|(_, piece)| &piece.segment);
        point(self, revision).at_ms.or(segment.map(|segment| segment.first_at_ms))
    }
}
