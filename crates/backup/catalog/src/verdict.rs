//! What a restore of a point in time gives, by the catalog. Retention and restore plan with it, and the
//! [assessment](crate::assessment) begins with it.

use std::fmt;

use serde::Serialize;

use crate::{
    catalog::{Catalog, DatedSummary, Timeline},
    default_restore::{DefaultRequest, DefaultRestore},
    encryption::KeysNeeded,
    ids::{Revision, Seq, TimelineId, UnixMillis},
    limits::ROWS_CURRENT_MS,
    loss::SourceLoss,
    record::{QueueWindow, SegmentFault, Unflushed, WriteCheck},
    rows::{RowProtection, RowVerdict},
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
    pub timeline: TimelineId,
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
    /// What the archive has of the writes that Milvus had not flushed; `None` if no queue was configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<RowVerdict>,
}

/// The verdict on the present: what a restore would give now, and what it would lose.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Protection {
    /// The newest record of the catalog.
    #[serde(skip)]
    pub head: Seq,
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
    /// The period before `metadata_until_ms` whose inserts and deletes `restorable` may lack; `None` as for
    /// `rows_until_ms`.
    pub rows_behind_ms: Option<u64>,
    /// The period whose deletes may be only in Milvus's message queue, in any collection.
    pub queue_window: Option<QueueWindow>,
    /// `unflushed` and `queue_window` are those of an earlier revision than `restorable`, so further collections may
    /// be unflushed. The periods are still upper bounds.
    pub is_unflushed_uncertain: bool,
    /// The source has lost most of what an earlier point in time has.
    pub loss: Option<SourceLoss>,
    /// What a restore of everything does without a flag.
    #[serde(skip)]
    pub default_restore: DefaultRestore,
    /// The IDs of collections that Milvus has written to after their keys were deleted. A restore lacks them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unnamed: Vec<i64>,
    /// The segments that Milvus has stored wrongly, unless that was acknowledged. A restore has the same faults.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub segment_faults: Vec<SegmentFault>,
    /// The newest point in time without them: a timeline, and a revision or else its end.
    #[serde(skip)]
    pub before_faults: Option<(TimelineId, Option<Revision>)>,
    /// The unflushed writes that Milvus is missing, or is not yet known to have.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub write_checks: Vec<WriteCheck>,
    /// When the current timeline began, if that was with a restore from this archive.
    #[serde(skip)]
    pub restored_at_ms: Option<UnixMillis>,
    /// The state of the row log; `None` if no queue is configured. While it is current, nothing is only in the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub row_log: Option<RowProtection>,
}

impl Verdict {
    /// Whether everything that the timeline is set up to archive can be restored.
    pub fn is_restorable(&self) -> bool {
        matches!(self.state, Completeness::Complete | Completeness::MetadataOnly)
    }

    /// The damage that makes the point in time incomplete, if that is the cause.
    pub fn describe_damage(&self) -> Option<String> {
        match (&self.lost, &self.lacks) {
            (Some(cause @ Cause::Damaged { .. }), _) => Some(cause.to_string()),
            (_, Some(lack)) if lack.is_damage() => Some(lack.to_string()),
            _ => None,
        }
    }
}

/// Formats as a predicate: "revision 7 {verdict}".
impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.lost, &self.lacks) {
            (Some(cause), _) => write!(f, "cannot be restored: {cause}"),
            (None, None) => match &self.rows {
                Some(RowVerdict::Gap { cause }) => {
                    write!(
                        f,
                        "can be restored, but the archive does not have all writes that Milvus had not flushed: {cause}"
                    )
                }
                _ => f.write_str("can be restored completely"),
            },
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
        match self.replayed_until_ms() {
            Some(until) => Some(now.0.abs_diff(until.0)),
            None => Some(self.metadata_rpo_ms(now)?.saturating_add(self.rows_behind_ms?)),
        }
    }

    /// [`Protection::rows_until_ms`], if the row log provides it.
    pub fn replayed_until_ms(&self) -> Option<UnixMillis> {
        self.row_log.as_ref()?.until_ms.filter(|until| Some(*until) == self.rows_until_ms)
    }

    /// Why the row log does not protect the newest writes, although a queue is configured.
    pub fn row_log_problem(&self) -> Option<String> {
        self.row_log.as_ref()?.gap.as_ref().map(ToString::to_string)
    }

    /// Lets the row log count, where it has more than Milvus had flushed.
    fn add_row_log(&mut self, row_log: Option<RowProtection>) {
        let until = row_log.as_ref().and_then(|log| log.until_ms).filter(|until| Some(*until) >= self.rows_until_ms);
        self.row_log = row_log;
        let (Some(until), Some(metadata_ms)) = (until, self.metadata_until_ms) else { return };

        let behind_ms = metadata_ms.since(until);
        (self.rows_until_ms, self.rows_behind_ms) = (Some(until), Some(behind_ms));
        if behind_ms <= ROWS_CURRENT_MS && self.row_log_problem().is_none() {
            (self.unflushed, self.queue_window, self.is_unflushed_uncertain) = (Vec::new(), None, false);
        } else {
            self.unflushed.iter_mut().for_each(|one| one.behind_ms = one.behind_ms.min(behind_ms));
            self.queue_window = Some(QueueWindow { after_ms: until, length_ms: behind_ms });
            self.is_unflushed_uncertain = true;
        }
    }

    /// The age at `now` of the oldest write that a restore may lose. Unlike the period of the loss, it grows while
    /// Milvus is stopped.
    pub fn unproven_age_ms(&self, now: UnixMillis) -> Option<u64> {
        Some(now.since(self.rows_until_ms?).max(self.rows_rpo_ms(now)?))
    }

    /// A clause on the writes that no checkpoint proves to be safe.
    pub fn describe_queue(&self) -> Option<String> {
        let inserts = if self.is_unflushed_uncertain { "inserts and " } else { "" };
        self.queue_window.map(|window| format!("{inserts}{window}"))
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
        let rows = if has_metadata { self.row_verdict(line, revision) } else { None };
        Verdict { timeline: line.id, revision, at_ms, state, lacks, lost, keys, rows }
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
        let is_earlier = summary.as_ref().is_some_and(|known| Some(known.revision) != restorable);
        let rows = summary.as_ref().zip(metadata_until_ms).map(|(known, until)| proven_rows(known, until, is_earlier));

        let loss = self.source_loss();
        let request = DefaultRequest { timeline: None, needs_objects: true, accepts_loss: false };
        let mut protection = Protection {
            head: self.head().seq,
            newest: line.newest_revision().map(|revision| self.verdict(line, revision)),
            restorable: restorable.map(|revision| self.verdict(line, revision)),
            metadata_until_ms,
            rows_until_ms: rows.map(|(until, _)| until),
            unflushed,
            rows_behind_ms: rows.map(|(_, behind_ms)| behind_ms),
            queue_window: summary.and_then(|known| known.summary.queue_window),
            is_unflushed_uncertain: is_earlier,
            default_restore: self.choose_default(request, loss.as_ref(), restorable),
            loss,
            unnamed: line.unnamed.clone(),
            segment_faults: line.segment_faults.clone(),
            before_faults: self.find_point_before_faults(),
            write_checks: line.write_checks.clone(),
            restored_at_ms: line.parent.is_some().then_some(line.began_at_ms),
            row_log: None,
        };
        protection.add_row_log(self.row_protection(restorable.zip(metadata_until_ms)));
        protection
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

/// The time up to which a revision has all inserts and deletes, and the period of those that it may lack. The revision
/// was the source's newest one `until` then; `is_earlier` if the summary is that of an earlier one.
fn proven_rows(known: &DatedSummary, until: UnixMillis, is_earlier: bool) -> (UnixMillis, u64) {
    let window = known.summary.queue_window;
    let longest_ms = known.summary.unflushed.first().map(|longest| longest.behind_ms);
    let behind_ms = longest_ms.max(window.map(|window| window.length_ms));
    if behind_ms.is_none() && !is_earlier {
        return (until, 0);
    }

    // Milvus saves its clock before it accepts later writes, so only later revisions can add to the period.
    let behind_ms = behind_ms.unwrap_or_default();
    let later_ms = if is_earlier { until.since(known.at_ms) } else { 0 };
    let by_writer = UnixMillis(known.at_ms.0.saturating_sub_unsigned(behind_ms)).min(until);
    (window.map_or(by_writer, |window| window.after_ms.min(by_writer)), behind_ms.saturating_add(later_ms))
}
