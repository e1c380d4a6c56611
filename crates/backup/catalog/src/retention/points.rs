//! The points in time that retention keeps whatever the policy says.

use std::collections::BTreeSet;

use super::{KeepReason, Policy};
use crate::{
    catalog::{Catalog, Full, TailPiece, Timeline},
    holds::Held,
    ids::{Revision, StoredPath, TimelineId, UnixMillis},
    spans::{MissingData, RevisionRange},
};

/// The files that restore one revision.
pub(super) struct KeptPoint<'a> {
    pub(super) line: &'a Timeline,
    pub(super) full: &'a Full,
    pub(super) segments: Vec<&'a TailPiece>,
    pub(super) why: KeepReason,
}

/// Consecutive revisions that are restorable.
#[derive(Clone, Copy)]
struct Restorable<'a> {
    line: &'a Timeline,
    from: Revision,
    to: Revision,
}

/// The newest restorable point, also with objects if the current timeline archives none, and the point before a large
/// loss. Each may turn out to be damaged, so the newest verified one up to it is kept as well. And
/// the points of holds.
pub(super) fn kept_points<'a>(catalog: &'a Catalog, policy: &Policy) -> Vec<KeptPoint<'a>> {
    let ranges = restorable_ranges(catalog);
    let with_objects: Vec<Restorable> = ranges.iter().filter(|range| range.line.source.objects).copied().collect();
    let mut points = newest_points(catalog, &ranges, KeepReason::NewestRestorable);
    points.extend(newest_points(catalog, &with_objects, KeepReason::NewestRestorable));

    if policy.keep_before_loss
        && let Some(loss) = catalog.source_loss()
        && let Some(line) = catalog.timeline(loss.timeline)
    {
        points.extend(point_at(catalog, line, loss.revision, KeepReason::BeforeLoss));
        points.extend(
            loss.earlier_drops.and_then(|drops| point_at(catalog, line, drops.revision, KeepReason::BeforeLoss)),
        );
        let last = catalog.last_point_before_loss();
        points.extend(last.and_then(|(line, revision)| point_at(catalog, line, revision, KeepReason::BeforeLoss)));

        let earlier = ranges.iter().filter(|range| range.line.id == line.id && range.from <= loss.revision);
        let earlier: Vec<_> = earlier.map(|range| Restorable { to: range.to.min(loss.revision), ..*range }).collect();
        points.extend(newest_points(catalog, &earlier, KeepReason::BeforeLoss));
    }
    if policy.keep_before_loss {
        // the alarms name these points as the cure
        let named = catalog.current().write_checks.iter().filter_map(|check| check.point.as_ref());
        for point in named {
            let Some(line) = catalog.timeline(point.timeline) else { continue };
            // a revision has the writes of the row log up to the time of the next one
            let revisions = [point.revision, point.revision.next()].into_iter();
            points.extend(revisions.filter_map(|revision| point_at(catalog, line, revision, KeepReason::BeforeLoss)));
        }
    }
    for Held { timeline, revision, until_ms, .. } in catalog.holds().map(|hold| hold.held) {
        points.extend(held_points(catalog, timeline, revision, until_ms));
    }
    if catalog.is_all_held {
        points.extend(catalog.timelines().flat_map(all_points));
    }
    points
}

impl Catalog {
    /// The snapshots, segments and files of the row log that retention keeps for a command that holds this revision.
    pub fn list_held_files(&self, timeline: TimelineId, revision: Revision) -> BTreeSet<StoredPath> {
        let mut files = Vec::new();
        for point in held_points(self, timeline, revision, None) {
            files.push(&point.full.taken.stored);
            files.extend(point.segments.iter().map(|piece| &piece.segment.stored));
        }

        let rows = self.timeline(timeline).into_iter().flat_map(|line| line.rows.needed(revision, revision));
        files.extend(rows.map(|one| &one.file.stored));
        files.into_iter().map(|file| file.path.clone()).collect()
    }
}

/// Every snapshot of a timeline, and with the first one the whole change log.
fn all_points(line: &Timeline) -> impl Iterator<Item = KeptPoint<'_>> {
    let mut segments: Vec<&TailPiece> = line.tail.values().collect();
    let fulls = line.fulls.values();
    fulls.map(move |full| KeptPoint { line, full, segments: std::mem::take(&mut segments), why: KeepReason::Held })
}

/// The files that restore a held revision now, and those that would without damage: they may be repaired.
fn held_points(
    catalog: &Catalog,
    timeline: TimelineId,
    revision: Revision,
    until_ms: Option<UnixMillis>,
) -> Vec<KeptPoint<'_>> {
    let Some(line) = catalog.timeline(timeline) else { return Vec::new() };
    // a revision has the writes of the row log up to the time of the next one
    let last = if until_ms.is_none() && !line.rows.is_empty() { revision.next() } else { revision };
    let nearest = line.fulls.values().rfind(|full| full.taken.revision <= revision).map(|full| {
        let is_needed = |piece: &&TailPiece| last > full.taken.revision && piece.segment.first <= last;
        KeptPoint { line, full, segments: line.chain(full).take_while(is_needed).collect(), why: KeepReason::Held }
    });
    point_at(catalog, line, revision, KeepReason::Held).into_iter().chain(nearest).collect()
}

/// Newest first.
fn restorable_ranges(catalog: &Catalog) -> Vec<Restorable<'_>> {
    let mut ranges = Vec::new();
    for line in catalog.timelines() {
        for stretch in catalog.stretches(line) {
            if let RevisionRange::Span(span) = stretch
                && matches!(span.lacks, None | Some(MissingData::NotKept))
            {
                ranges.push(Restorable { line, from: span.from.revision, to: span.to.revision });
            }
        }
    }
    ranges.reverse();
    ranges
}

/// The newest point of the ranges, and the newest one whose files were verified.
fn newest_points<'a>(catalog: &'a Catalog, ranges: &[Restorable<'a>], why: KeepReason) -> Vec<KeptPoint<'a>> {
    let newest = ranges.first().and_then(|range| point_at(catalog, range.line, range.to, why));
    let verified = ranges.iter().find_map(|range| verified_point(catalog, range, why));
    newest.into_iter().chain(verified).collect()
}

fn point_at<'a>(catalog: &'a Catalog, line: &'a Timeline, at: Revision, why: KeepReason) -> Option<KeptPoint<'a>> {
    let (full, segments) = catalog.chain_to(line, at, at)?;
    Some(KeptPoint { line, full, segments, why })
}

fn verified_point<'a>(catalog: &'a Catalog, range: &Restorable<'a>, why: KeepReason) -> Option<KeptPoint<'a>> {
    let line = range.line;
    let candidates = line.fulls.values().filter(|full| catalog.is_good(full)).filter_map(|full| {
        let revision = full.verified.as_ref()?.up_to.min(range.to);
        (revision >= range.from.max(full.taken.revision)).then_some((revision, full))
    });
    let (revision, full) = candidates.max_by_key(|(revision, full)| (*revision, full.seq))?;

    let is_needed = |piece: &&TailPiece| revision > full.taken.revision && piece.segment.first <= revision;
    let segments = catalog.good_chain(line, full).take_while(is_needed).collect();
    Some(KeptPoint { line, full, segments, why })
}
