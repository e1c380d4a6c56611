//! Decides which revisions of a replica lack objects after a round.
//!
//! The origin's index lists all objects only for revisions that the origin still has. A revision is complete in the
//! replica if it was so before, or if it is complete in the origin now.

use crate::{
    catalog::{Catalog, Hole, Timeline},
    ids::{Seq, TimelineId},
    names::OBJECTS,
    record::{CopiedItem, HoleCause, HoleFound, NOT_IN_REPLICA},
    spans::{Run, subtract},
};

/// The catalogs of a round, each without its damaged files.
pub(super) struct Catalogs<'a> {
    pub(super) origin: &'a Catalog,
    /// The replica before the round.
    pub(super) before: &'a Catalog,
    /// The replica with the round's snapshots and change log.
    pub(super) after: &'a Catalog,
}

impl Catalogs<'_> {
    /// The changes of the holes of one timeline: `theirs` in the origin, `line` in the replica after the round.
    pub(super) fn plan_holes(&self, theirs: &Timeline, line: &Timeline) -> Vec<CopiedItem> {
        let timeline = line.id;
        let wanted = if line.source.objects { self.wanted_holes(theirs, line) } else { Vec::new() };

        let outdated = line.holes.iter().filter(|(_, own)| wanted.iter().all(|hole| hole.found != own.found));
        let holes: Vec<Seq> = outdated.map(|(seq, _)| *seq).collect();
        let withdrawn = (!holes.is_empty()).then_some(CopiedItem::HolesWithdrawn { timeline, holes });

        let new = wanted.into_iter().filter(|hole| line.holes.values().all(|own| own.found != hole.found));
        new.map(|hole| CopiedItem::Hole { timeline, hole }).chain(withdrawn).collect()
    }

    fn wanted_holes(&self, theirs: &Timeline, line: &Timeline) -> Vec<Hole> {
        let runs = self.after.runs(line);
        let Some(oldest) = runs.first().map(|run| run.from) else { return Vec::new() };
        let listed = self.listed_by_origin(theirs);
        let newest_before = self.before.timeline(line.id).and_then(Timeline::newest_revision).unwrap_or_default();

        let complete = complete_runs(self.before, line.id);
        let narrow = |hole: &Hole| {
            let narrowed = outside_of(hole, &complete);
            let is_narrowed = narrowed.iter().any(|part| line.holes.values().any(|own| own.found == part.found));
            if is_narrowed || has_forgotten(self.origin, theirs) { narrowed } else { vec![hole.clone()] }
        };
        let mut wanted: Vec<Hole> = theirs.holes.values().filter(|hole| !is_of_index(hole)).flat_map(narrow).collect();
        for own in line.holes.values() {
            let is_listed = listed.iter().any(|run| run.from <= range(own).to && range(own).from <= run.to);
            if is_of_index(own) {
                // the replica's own damage: it ends where this round begins
                let to = own.found.to.unwrap_or(newest_before.max(own.found.from));
                wanted.push(Hole { found: HoleFound { to: Some(to), ..own.found.clone() }, at_ms: own.at_ms });
            } else if !is_listed && own.found.to.is_some() && !is_only_of_replica(own) && !wanted.contains(own) {
                wanted.push(own.clone());
            }
        }
        wanted.retain(|hole| range(hole).to >= oldest);

        let explained = listed.into_iter().chain(complete).chain(wanted.iter().map(range));
        let unexplained = subtract(runs, explained);
        wanted.extend(unexplained.into_iter().map(|Run { from, to }| {
            let found = HoleFound::unnamed(from, Some(to), HoleCause::NotInReplica, NOT_IN_REPLICA);
            Hole { found, at_ms: self.origin.head_at_ms }
        }));
        wanted
    }

    /// The revisions for which the origin's index has every object that the origin has archived.
    fn listed_by_origin(&self, theirs: &Timeline) -> Vec<Run> {
        let of_index = self.origin.damaged_uses.iter().filter(|(path, _)| !path.as_str().starts_with(OBJECTS));
        let uses = of_index.flat_map(|(_, uses)| uses).filter(|one| one.timeline == theirs.id);
        let damaged = uses.map(|one| Run::new(one.from, one.to));
        let holes = theirs.holes.values().filter(|hole| is_of_index(hole)).map(range);
        subtract(self.origin.runs(theirs), damaged.chain(holes))
    }
}

/// The revisions of a timeline that lack no object, except for damaged files. `replica` must be without those.
pub(super) fn complete_runs(replica: &Catalog, timeline: TimelineId) -> Vec<Run> {
    let Some(line) = replica.timeline(timeline) else { return Vec::new() };
    let pending = Run::new(line.mirrored_to.unwrap_or_default().next(), None);
    let holes = line.holes.values().filter(|hole| !hole.found.is_void());
    subtract(replica.runs(line), holes.map(range).chain([pending]))
}

/// Whether the origin has lost records or index files. It may then doubt what it had confirmed for a replica.
pub(super) fn has_forgotten(origin: &Catalog, line: &Timeline) -> bool {
    origin.is_index_rebuilt() || origin.lost_records().next().is_some() || line.holes.values().any(is_of_index)
}

/// The parts of a hole outside of these revisions.
fn outside_of(hole: &Hole, complete: &[Run]) -> Vec<Hole> {
    let part = |run: Run| Hole { found: HoleFound { from: run.from, to: run.end(), ..hole.found.clone() }, ..*hole };
    subtract(vec![range(hole)], complete.iter().copied()).into_iter().map(part).collect()
}

fn is_of_index(hole: &Hole) -> bool {
    hole.found.kind() == HoleCause::IndexLost
}

fn is_only_of_replica(hole: &Hole) -> bool {
    hole.found.kind() == HoleCause::NotInReplica
}

fn range(hole: &Hole) -> Run {
    Run::new(hole.found.from, hole.found.to)
}
