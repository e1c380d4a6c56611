//! Retention of objects: finds those that no kept revision references.

use eyrie_paged::{PagedList, PagedSet};
use serde::{Deserialize, Serialize};

use super::ExpirePlan;
use crate::{
    catalog::{Catalog, Timeline},
    ids::{Revision, SourcePath, TimelineId},
    index::{Entry, Index, Line, ReferencedRange, encode_piece},
    spans::Run,
};

/// A range of revisions that stays recoverable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    pub timeline: TimelineId,
    /// First revision.
    pub from: Revision,
    /// Last revision.
    pub to: Revision,
}

/// Determines whether revisions reference an object.
pub trait References {
    /// Whether any revision of `kept`, or a future one, may reference the object. Returns `true` if in doubt.
    /// `kept` is sorted by timeline and revision, and its ranges do not overlap.
    fn need(&self, kept: &[Kept], object: &Entry) -> bool;
}

/// Uses the referenced ranges in the object index; needs neither metadata nor decryption keys.
#[derive(Debug, Clone, Copy)]
pub struct ByUse {
    /// The current timeline: objects referenced by its newest revision are kept.
    pub current: TimelineId,
}

impl References for ByUse {
    fn need(&self, kept: &[Kept], object: &Entry) -> bool {
        object.uses.iter().any(|one| {
            let open = one.timeline == self.current && one.to.is_none();
            let first = kept.partition_point(|kept| (kept.timeline, kept.to) < (one.timeline, one.from));
            open || kept.get(first).is_some_and(|kept| one.meets(kept.timeline, kept.from, kept.to))
        })
    }
}

/// The objects to delete.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct ObjectPlan {
    /// The entries to delete.
    pub removed: PagedList<Entry>,
    /// Paths of deleted entries whose newest version is kept.
    #[serde(skip)]
    pub stay: PagedSet<SourcePath>,
    /// Number of objects kept because a kept revision references them.
    pub needed: u64,
    /// Number of objects kept because they are younger than the minimum age.
    pub young: u64,
    /// Number of objects kept because of an object lock.
    pub locked: u64,
}

impl ObjectPlan {
    /// Like [`plan_objects`], for some paths, each given by its versions, oldest first.
    pub fn of_paths(plan: &ExpirePlan, paths: impl Iterator<Item = Vec<Entry>>, references: &dyn References) -> Self {
        let mut objects = Self::default();
        for versions in paths {
            let count = versions.len();
            let mut stays = false;
            let mut has_removed = None;
            for (at, entry) in versions.into_iter().enumerate() {
                if references.need(&plan.needed, &entry) {
                    objects.needed += 1;
                } else if entry.lived_ms.age(plan.lived) < plan.min_age_ms {
                    objects.young += 1;
                } else if entry.stored.locked_until_ms.is_some_and(|until| until > plan.now) {
                    objects.locked += 1;
                } else if !stays || at + 1 < count {
                    // the newest version stays as long as any older one: a writer knows only the newest version
                    has_removed = Some(entry.source.clone());
                    objects.removed.push(entry);
                    continue;
                }
                stays = true;
            }
            objects.stay.extend(has_removed.filter(|_| stays));
        }
        objects
    }

    /// The content of the list file that [`crate::record::ObjectsRemoved`] names, as one file in memory.
    pub fn list(&self) -> Vec<u8> {
        encode_piece(&Vec::from_iter(self.removals()))
    }

    /// A removal entry for each object to delete, sorted by path.
    pub fn removals(&self) -> impl Iterator<Item = Line> + Send + use<> {
        let removal = |entry: Entry| Line::Removed { source: entry.source, stored: Some(entry.stored) };
        self.removed.clone().into_iter().map(removal)
    }

    /// Total size of the objects to delete in bytes, at the source and as stored.
    pub fn bytes(&self) -> (u64, u64) {
        let add =
            |sum: (u64, u64), entry: Entry| (sum.0.saturating_add(entry.len), sum.1.saturating_add(entry.stored.len));
        self.removed.iter().fold((0, 0), add)
    }
}

/// Selects the objects to delete: those that no revision kept by `plan` references and that exceed the minimum age.
pub fn plan_objects(plan: &ExpirePlan, index: &Index, references: &dyn References) -> ObjectPlan {
    ObjectPlan::of_paths(plan, index.paths().map(|(_, versions)| versions), references)
}

impl Catalog {
    /// The referenced ranges to assume for an object without known ones: all kept revisions of all timelines, and all
    /// future ones of the current timeline.
    pub fn every_use(&self) -> Vec<ReferencedRange> {
        let of = |line: &Timeline| {
            let current = line.id == self.current().id;
            let oldest = line.fulls.values().map(|full| full.taken.revision).min();
            let from = oldest.or(current.then_some(Revision(1)))?;
            Some(ReferencedRange { timeline: line.id, from, to: if current { None } else { line.newest_revision() } })
        };
        self.timelines().filter_map(of).collect()
    }

    /// The recoverable ranges after an expiry. With `repaired`, damage is ignored: the next verification may find the
    /// files intact.
    pub(super) fn runs_after(&self, expired: &crate::record::Expired, repaired: bool) -> Vec<Kept> {
        let mut after = self.clone();
        after.expire(crate::ids::Seq(u64::MAX), expired);
        if repaired {
            after.damaged.clear();
        }
        let mut kept = Vec::new();
        for line in after.timelines() {
            let runs = after.runs(line).into_iter();
            kept.extend(runs.map(|Run { from, to }| Kept { timeline: line.id, from, to }));
        }
        kept
    }
}
