//! Parts of the catalog state that describe the source: its collections, and the outages of the backup. No restore
//! depends on them, and checkpoints of earlier releases lack them.

use serde::{Deserialize, Serialize};

use super::{Catalog, Timeline};
use crate::{
    ids::{Revision, TimelineId, UnixMillis},
    limits::{OUTAGE_AFTER_RESTART_MS, OUTAGE_MS, SUMMARIES_MAX},
    record::{Acknowledged, CheckState, MilvusSummary, SegmentFault, TailCut, WriteCheck},
    rows::RowLog,
};

/// The collections at a revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatedSummary {
    pub revision: Revision,
    /// When it was received, by the writer's clock.
    pub at_ms: UnixMillis,
    /// The collections.
    pub summary: MilvusSummary,
}

/// A period in which the backup did not follow the source. Its changes are archived, but their times are not known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The last time at which the archive was up to date.
    pub from_ms: UnixMillis,
    /// When the backup received changes again.
    pub to_ms: UnixMillis,
    /// The last revision before the outage.
    pub after: Revision,
    /// No later revision than this one belongs to the outage.
    pub until: Revision,
    /// Whether the backup has not caught up yet, so that `until` may still grow.
    pub is_open: bool,
}

impl Timeline {
    /// The outage that contains a time: the state of that time is one of the revisions `after` to `until`.
    pub fn outage_at(&self, at_ms: UnixMillis) -> Option<Outage> {
        self.outages.iter().find(|outage| outage.from_ms < at_ms && at_ms < outage.to_ms).copied()
    }

    /// The newest known summary at or before a revision.
    pub fn summary_at(&self, revision: Revision) -> Option<DatedSummary> {
        let of_snapshots = self.fulls.values().filter_map(|full| {
            let summary = full.taken.milvus.clone()?;
            Some(DatedSummary { revision: full.taken.revision, at_ms: full.taken.taken_at_ms, summary })
        });
        let all = of_snapshots.chain(self.summaries.iter().cloned());
        all.filter(|known| known.revision <= revision).max_by_key(|known| known.revision)
    }

    /// The summaries of all full snapshots, then those of the newest segments.
    pub fn all_summaries(&self) -> impl Iterator<Item = &MilvusSummary> {
        let of_snapshots = self.fulls.values().filter_map(|full| full.taken.milvus.as_ref());
        of_snapshots.chain(self.summaries.iter().map(|known| &known.summary))
    }

    /// Notes what a segment says about the source. Call it before the segment is applied.
    pub(super) fn annotate(&mut self, cut: &TailCut) {
        self.note_outage(cut);
        cut.peaks.iter().for_each(|peak| peak.add_to(&mut self.peaks));
        if let Some(summary) = cut.milvus.clone() {
            self.add_summary(DatedSummary { revision: cut.segment.last, at_ms: cut.segment.last_at_ms, summary });
        }
    }

    /// The source had nothing newer: the backup has caught up.
    pub(super) fn end_outage(&mut self) {
        self.is_resumed = false;
        if let Some(outage) = self.outages.last_mut() {
            outage.is_open = false;
        }
    }

    /// Removes what concerns only revisions before `oldest`.
    pub(super) fn forget_annotations(&mut self, oldest: Revision) {
        self.outages = self.outages.iter().copied().filter(|outage| self.is_affected_by(outage, oldest)).collect();
        self.peaks.retain(|peak| peak.revision >= oldest);
    }

    /// Whether the timeline has revisions of an outage. A hold keeps some although later ones have expired.
    pub(crate) fn is_affected_by(&self, outage: &Outage, oldest: Revision) -> bool {
        let is_kept = || self.overlapping(outage.after.next(), outage.until).next().is_some();
        outage.until > oldest && (Some(outage.until) > self.expired_to || is_kept())
    }

    fn note_outage(&mut self, cut: &TailCut) {
        let Some(seen) = self.seen else { return };
        let segment = &cut.segment;
        let limit_ms = if std::mem::take(&mut self.is_resumed) { OUTAGE_AFTER_RESTART_MS } else { OUTAGE_MS };

        if segment.first_at_ms.since(seen.at_ms) > limit_ms {
            let after = segment.first.before();
            let until = segment.last;
            self.outages.push(Outage { from_ms: seen.at_ms, to_ms: segment.first_at_ms, after, until, is_open: true });
        } else if let Some(outage) = self.outages.last_mut().filter(|outage| outage.is_open) {
            outage.until = segment.last;
        }
    }

    /// Keeps the newest summaries, and the last one of a revision that has all its objects.
    fn add_summary(&mut self, summary: DatedSummary) {
        self.summaries.push(summary);
        if self.summaries.len() <= SUMMARIES_MAX {
            return;
        }
        let second = self.summaries[1].revision;
        let is_copied = !self.source.objects || self.mirrored_to >= Some(second);
        let is_complete =
            is_copied && !self.holes.values().any(|hole| hole.found.contains(second) && !hole.found.is_void());
        self.summaries.remove(usize::from(!is_complete));
    }

    /// The segments that Milvus has stored wrongly and not mended, acknowledged or not.
    pub fn all_segment_faults(&self) -> impl Iterator<Item = &SegmentFault> {
        self.accepted_faults.iter().chain(&self.segment_faults)
    }

    pub(super) fn set_write_check(&mut self, check: &WriteCheck) {
        self.write_checks.retain(|known| known.subject != check.subject);
        if check.state != CheckState::Closed {
            self.write_checks.push(check.clone());
        }
    }

    pub(super) fn add_segment_fault(&mut self, fault: &SegmentFault) {
        if fault.mended_at.is_some() {
            self.segment_faults.retain(|known| !known.is_same(fault));
            self.mended_faults.push(fault.clone());
        } else {
            self.segment_faults.push(fault.clone());
        }
    }
}

impl Catalog {
    /// The newest point in time before the current timeline's open faults: a timeline, and a revision or else its end.
    /// The archive may not know what a timeline was restored from, so this passes over those that began with a fault.
    pub(crate) fn find_point_before_faults(&self) -> Option<(TimelineId, Option<Revision>)> {
        let current = self.current();
        if let Some(revision) = current.segment_faults.iter().map(|fault| fault.before).min()? {
            return Some((current.id, Some(revision)));
        }
        self.timelines().rev().skip(1).find_map(|line| {
            match line.all_segment_faults().map(|fault| fault.before).min() {
                None => Some((line.id, None)),
                Some(before) => before.map(|revision| (line.id, Some(revision))),
            }
        })
    }

    /// Whether the current timeline has a Milvus, as far as the catalog shows.
    pub fn has_milvus(&self) -> bool {
        let line = self.current();
        let roots = line.newest_full().and_then(|full| full.taken.milvus_roots.as_ref());
        let summary = line.newest_revision().and_then(|revision| line.summary_at(revision));
        roots.is_some_and(|roots| !roots.is_empty())
            || summary.map_or(line.source.objects && self.totals().objects > 0, |known| known.summary.collections > 0)
    }

    /// Whether the user has accepted the gap with which a row log has ended.
    pub(crate) fn is_gap_acknowledged(&self, log: &RowLog) -> bool {
        self.acknowledged_gaps.contains(&log.start.began_ms)
    }

    pub(super) fn acknowledge(&mut self, acknowledged: Acknowledged) {
        self.accepts_shared_place |= acknowledged.accepts_shared_place;
        self.acknowledged = self.acknowledged.max(Some(Acknowledged { accepts_shared_place: false, ..acknowledged }));
        if let Some(line) = self.timelines.get_mut(&acknowledged.timeline) {
            self.failed_drills.retain(|drill| !drill.what.can_be_acknowledged());
            let ended = line.rows.logs.iter().filter(|log| log.lost.is_some());
            self.acknowledged_gaps = ended.map(|log| log.start.began_ms).collect();
            line.unnamed.clear();
            line.write_checks.retain(|check| check.state == CheckState::Waiting);
            line.accepted_faults.append(&mut line.segment_faults);
        }
    }

    /// The state without what an earlier release leaves out of its checkpoints, to compare two states.
    pub(super) fn without_annotations(&self) -> Self {
        let mut state = self.clone();
        state.earlier_keys.clear();
        state.failed_drills.clear();
        state.acknowledged_gaps.clear();
        state.accepts_shared_place = false;
        state.oversight = super::oversight::Oversight::default();
        state.drills.iter_mut().for_each(|drill| drill.what.scope = None);
        (state.traffic, state.retention, state.has_policy_of_replica) = (None, None, false);
        state.unload_history();
        state.damaged.retain(|path, _| !super::is_history_file(path));
        for line in state.timelines.values_mut() {
            line.summaries.clear();
            line.peaks.clear();
            line.outages.clear();
            line.is_resumed = false;
            line.seen = None;
            line.fulls
                .values_mut()
                .for_each(|full| (full.taken.milvus, full.taken.auth, full.taken.setup) = (None, None, None));
            for log in &mut line.rows.logs {
                log.mark.remove_annotations();
                log.start.lacks_until_ms = None;
                log.is_damaged = false;
            }
            line.rows.stopped.iter_mut().for_each(|stopped| stopped.is_damage = false);
            line.holes.values_mut().for_each(|hole| hole.found.details.clear());
        }
        state
    }
}
