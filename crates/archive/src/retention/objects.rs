//! Retention of objects: finds those that no kept revision references.

use std::collections::BTreeSet;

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
    /// The timeline.
    pub timeline: TimelineId,
    /// First revision.
    pub from: Revision,
    /// Last revision.
    pub to: Revision,
}

/// Determines whether revisions reference an object.
pub trait References {
    /// Whether any revision of `kept`, or a future one, may reference the object. Returns `true` if in doubt.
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
            open || kept.iter().any(|kept| one.meets(kept.timeline, kept.from, kept.to))
        })
    }
}

/// Uses the references computed from the metadata of specific revisions. Reports all objects as needed for any others.
#[derive(Debug, Clone)]
pub struct Listed<'a> {
    /// The revisions that were read.
    pub of: &'a [Kept],
    /// All objects that any of them references.
    pub objects: &'a BTreeSet<SourcePath>,
}

impl References for Listed<'_> {
    fn need(&self, kept: &[Kept], object: &Entry) -> bool {
        let looked = |kept: &Kept| {
            let covers = |of: &&Kept| of.timeline == kept.timeline && of.from <= kept.from && of.to >= kept.to;
            self.of.iter().any(|of| covers(&of))
        };
        !kept.iter().all(looked) || self.objects.contains(&object.source)
    }
}

/// The objects to delete.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct ObjectPlan {
    /// The entries to delete.
    pub removed: Vec<Entry>,
    /// Paths of deleted entries whose newest version is kept.
    #[serde(skip)]
    pub stay: BTreeSet<SourcePath>,
    /// Number of objects kept because a kept revision references them.
    pub needed: u64,
    /// Number of objects kept because they are younger than the minimum age.
    pub young: u64,
    /// Number of objects kept because of an object lock.
    pub locked: u64,
}

impl ObjectPlan {
    /// The content of the list file that [`crate::record::ObjectsRemoved`] names: an index file with a removal entry
    /// per object.
    pub fn list(&self) -> Vec<u8> {
        encode_piece(&self.removals())
    }

    /// A removal entry for each object to delete.
    pub fn removals(&self) -> Vec<Line> {
        let removal =
            |entry: &Entry| Line::Removed { source: entry.source.clone(), stored: Some(entry.stored.clone()) };
        self.removed.iter().map(removal).collect()
    }

    /// Total size of the objects to delete in bytes, at the source and as stored.
    pub fn bytes(&self) -> (u64, u64) {
        let sum = |of: fn(&Entry) -> u64| self.removed.iter().map(of).fold(0, u64::saturating_add);
        (sum(|entry| entry.len), sum(|entry| entry.stored.len))
    }
}

/// Selects the objects to delete: those that no revision kept by `plan` references and that exceed the minimum age.
pub fn plan_objects(plan: &ExpirePlan, index: &Index, references: &dyn References) -> ObjectPlan {
    let mut objects = ObjectPlan::default();
    let mut stay = BTreeSet::new();
    for entry in index.entries() {
        if references.need(&plan.needed, &entry) {
            objects.needed += 1;
        } else if entry.lived_ms.age(plan.lived) < plan.min_age_ms {
            objects.young += 1;
        } else if entry.stored.locked_until_ms.is_some_and(|until| until > plan.now) {
            objects.locked += 1;
        } else {
            objects.removed.push(entry.clone());
            continue;
        }
        stay.insert(entry.source);
    }
    // Keep the newest version of a path as long as any older one: a writer knows only the newest version.
    let is_newest = |entry: &Entry| index.get(entry.source.as_str()).as_ref() == Some(entry);
    objects.removed.retain(|entry| !(stay.contains(&entry.source) && is_newest(entry)));
    objects.stay =
        objects.removed.iter().map(|entry| &entry.source).filter(|path| stay.contains(*path)).cloned().collect();
    objects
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
