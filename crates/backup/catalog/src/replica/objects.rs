//! Plans the copy of objects, one source path at a time.
//!
//! A replica may keep a content of a path that the origin has expired, and whose name the origin has used again since.
//! So versions are matched by content and by their revisions, and a new one may get another name than in the origin.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_paged::{PagedList, PagedSet};

use super::holes::{complete_runs, has_forgotten};
use super::{CopyCollector, FileChanges, ObjectCopies, Unusable, describe_unusable, position};
use crate::{
    Error,
    catalog::{Catalog, Timeline, Totals},
    ids::{Revision, SourcePath, StoredPath, TimelineId},
    index::{Entry, Index, Line, ReferencedRange, apply_line},
    names::{self, Version},
    record::{DamagedFile, Stored},
    retention::{ByUse, Kept, References},
    spans::{Run, subtract},
};

/// The part of a round that follows from the two object indexes.
#[derive(Debug, Clone, Default)]
pub struct ObjectChanges {
    /// The lines of the replica's next index file, sorted by path.
    pub lines: PagedList<Line>,
    /// The objects that they add.
    pub added: Totals,
    /// The objects to copy before the records are written.
    pub copies: ObjectCopies,
    /// The reports of damage and repairs.
    pub files: FileChanges,
}

/// What a plan of objects considers.
#[derive(Debug, Clone, Copy)]
pub struct ObjectScope<'a> {
    /// The revisions whose objects the replica needs.
    pub kept: &'a [Kept],
    /// The paths that may differ from the last round, with those of damaged objects; `None` compares all.
    pub paths: Option<&'a PagedSet<SourcePath>>,
    /// Damaged files of the origin.
    pub unusable: &'a Unusable,
    /// Names in the replica that this round has copied already.
    pub copied: &'a PagedSet<StoredPath>,
}

/// Whether `kept` has revisions that `before` lacks. They may need objects whose entries have not changed.
pub fn needs_more(kept: &[Kept], before: &[Kept]) -> bool {
    let contains = |old: &Kept, new: &Kept| old.timeline == new.timeline && old.from <= new.from && new.to <= old.to;
    !kept.iter().all(|new| before.iter().any(|old| contains(old, new)))
}

/// Plans the copy of the objects that the kept revisions need, and of those that are damaged in the replica.
///
/// # Errors
/// An object needs another name in the replica, and that is too long.
pub fn plan_objects(
    (origin, their_index): (&Catalog, &Index),
    (replica, own_index): (&Catalog, &Index),
    scope: ObjectScope<'_>,
) -> Result<ObjectChanges, Error> {
    let references = ByUse { current: origin.current };
    let intact = replica.ignoring_damage();
    let mut planner = ObjectPlanner {
        replica,
        complete: replica.timelines().map(|line| (line.id, complete_runs(&intact, line.id))).collect(),
        forgotten: origin.timelines().filter(|line| has_forgotten(origin, line)).map(|line| line.id).collect(),
        references,
        scope,
        copies: CopyCollector::default(),
        changes: ObjectChanges::default(),
    };

    if let Some(paths) = scope.paths {
        for path in paths.iter() {
            planner.plan_path(their_index.versions(&path).as_slice(), own_index.versions(&path).as_slice())?;
        }
    } else {
        let mut own_paths = own_index.paths().peekable();
        for (path, theirs) in their_index.paths() {
            while let Some((_, own)) = own_paths.next_if(|(other, _)| *other < path) {
                planner.plan_path(&[], &own)?;
            }
            let own = own_paths.next_if(|(other, _)| *other == path).map(|(_, own)| own);
            planner.plan_path(&theirs, &own.unwrap_or_default())?;
        }
        own_paths.try_for_each(|(_, own)| planner.plan_path(&[], &own))?;
    }
    Ok(ObjectChanges { copies: planner.copies.finish(), ..planner.changes })
}

struct ObjectPlanner<'a> {
    replica: &'a Catalog,
    /// The revisions that the replica has all objects of, or knows as damaged.
    complete: BTreeMap<TimelineId, Vec<Run>>,
    /// The timelines of which the origin may know less than the replica.
    forgotten: BTreeSet<TimelineId>,
    references: ByUse,
    scope: ObjectScope<'a>,
    copies: CopyCollector,
    changes: ObjectChanges,
}

impl ObjectPlanner<'_> {
    /// `theirs` and `own` are the versions of one path, oldest first.
    fn plan_path(&mut self, theirs: &[Entry], own: &[Entry]) -> Result<(), Error> {
        let partners = find_partners(theirs, own);
        let alone = own.iter().enumerate().filter(|(at, _)| !partners.contains(&Some(*at)));
        let mut versions: Vec<Entry> =
            alone.map(|(_, entry)| Entry { uses: self.merge_uses(&entry.uses, &[]), ..entry.clone() }).collect();

        let chosen = Entry::keep_chosen(theirs.to_vec());
        for (at, (entry, partner)) in theirs.iter().zip(&partners).enumerate() {
            // damage to a version that no restore uses must not count against the replica
            let is_chosen = chosen.iter().any(|one| one.stored == entry.stored);
            // retention keeps the newest version as long as any other
            let completes_path = at + 1 == theirs.len() && !versions.is_empty();
            if let Some(partner) = partner {
                versions.push(self.update(&own[*partner], entry)?);
            } else if completes_path || is_chosen && self.is_needed(entry) {
                let version = free_version(entry, &versions, own);
                versions.push(self.add(entry, version)?);
            }
        }

        let versions = as_indexed(versions);
        for entry in &versions {
            self.note_damage(entry);
        }
        if versions != own {
            // no line can end a use of an older version, so all versions are replaced
            let removal =
                |entry: &Entry| Line::Removed { source: entry.source.clone(), stored: Some(entry.stored.clone()) };
            self.changes.lines.extend(own.iter().map(removal).chain(versions.into_iter().map(Line::Mirrored)));
        }
        Ok(())
    }

    fn is_needed(&self, entry: &Entry) -> bool {
        let is_new = || position(self.replica).is_none_or(|position| entry.lived_ms >= position.lived_ms);
        self.references.need(self.scope.kept, entry) || (entry.uses.is_empty() && is_new())
    }

    fn add(&mut self, theirs: &Entry, version: Option<Version>) -> Result<Entry, Error> {
        let is_unusable = self.scope.unusable.contains_key(&theirs.stored.path);
        let limited = is_unusable.then(|| self.limit_to_incomplete(&theirs.uses, &[])).filter(|uses| !uses.is_empty());
        let uses = limited.unwrap_or_else(|| theirs.uses.clone());
        let entry = Entry { stored: renamed(theirs, version)?, uses: sorted(uses), ..theirs.clone() };
        let added = &mut self.changes.added;
        added.objects += 1;
        added.bytes += entry.len;
        added.stored_bytes += entry.stored.len;

        match self.scope.unusable.get(&theirs.stored.path) {
            None => self.add_copy(theirs, &entry),
            Some(what) => self.changes.files.damaged.push(damage_of(&entry, describe_unusable(what))),
        }
        Ok(entry)
    }

    /// The replica keeps its file, unless that is damaged.
    fn update(&mut self, own: &Entry, theirs: &Entry) -> Result<Entry, Error> {
        let uses = self.merge_uses(&own.uses, &theirs.uses);
        if !self.replica.is_damaged(&own.stored.path) {
            // a proof holds only for the hash that it was made with
            let proof = theirs.proof.filter(|_| theirs.hash == own.hash).or(own.proof);
            return Ok(Entry { uses, proof, ..own.clone() });
        }
        if self.scope.unusable.contains_key(&theirs.stored.path) {
            let uses = self.merge_uses(&own.uses, &self.limit_to_incomplete(&theirs.uses, &own.uses));
            return Ok(Entry { uses, ..own.clone() });
        }

        let entry = Entry { stored: renamed(theirs, own.version())?, uses, ..theirs.clone() };
        self.add_copy(theirs, &entry);
        self.changes.files.repaired.push(own.stored.path.clone());
        Ok(entry)
    }

    fn add_copy(&mut self, theirs: &Entry, own: &Entry) {
        if !self.scope.copied.contains(&own.stored.path) {
            self.copies.add(theirs.stored.path.clone(), own);
        }
    }

    /// Keeps the revisions of a damaged object up to date, since the verdict depends on them.
    fn note_damage(&mut self, entry: &Entry) {
        let path = &entry.stored.path;
        let Some(what) = self.replica.damaged.get(path) else { return };
        let known = self.replica.damaged_uses.get(path);
        if !entry.uses.is_empty() && known != Some(&entry.uses) && !self.changes.files.repaired.contains(path) {
            self.changes.files.damaged.push(damage_of(entry, what.clone()));
        }
    }

    /// The origin's uses of a damaged object, without the revisions that the replica has complete without it. A rebuilt
    /// index has uses that are only possible.
    fn limit_to_incomplete(&self, theirs: &[ReferencedRange], own: &[ReferencedRange]) -> Vec<ReferencedRange> {
        let run = |one: &ReferencedRange| Run::new(one.from, one.to);
        let limit = |one: &ReferencedRange| {
            let timeline = one.timeline;
            let complete = self.complete.get(&timeline).cloned().unwrap_or_default();
            let needless = subtract(complete, own.iter().filter(|own| own.timeline == timeline).map(run));
            let parts = subtract(vec![run(one)], needless.into_iter()).into_iter();
            parts.map(move |part| ReferencedRange { timeline, from: part.from, to: part.end() })
        };
        theirs.iter().flat_map(limit).collect()
    }

    /// The origin's ranges, and those that only the replica knows. These end where the round begins, at the latest.
    fn merge_uses(&self, own: &[ReferencedRange], theirs: &[ReferencedRange]) -> Vec<ReferencedRange> {
        let is_known = |one: &ReferencedRange| {
            let last = one.to.unwrap_or(one.from);
            theirs.iter().any(|other| other.from <= one.from && other.meets(one.timeline, last, last))
        };
        let closed = |one: &ReferencedRange| {
            let newest = self.replica.timeline(one.timeline).and_then(Timeline::newest_revision);
            ReferencedRange { to: one.to.or(newest.max(Some(one.from))), ..*one }
        };
        // an origin that has forgotten what it confirmed may end a use too early
        let confirmed = |one: &ReferencedRange| {
            let line = self.replica.timeline(one.timeline).filter(|line| self.forgotten.contains(&line.id))?;
            let to = line.mirrored_to.filter(|to| one.to.is_none() && *to >= one.from)?;
            Some(ReferencedRange { to: Some(to), ..*one }).filter(|confirmed| !is_known(confirmed))
        };
        let kept = own.iter().filter_map(|one| if is_known(one) { confirmed(one) } else { Some(closed(one)) });
        sorted(kept.chain(theirs.iter().copied()).collect())
    }
}

/// For each version of the origin, the position of the same one in `own`.
fn find_partners(theirs: &[Entry], own: &[Entry]) -> Vec<Option<usize>> {
    let share_revision = |one: &Entry, other: &Entry| {
        let meets = |range: &ReferencedRange| other.uses.iter().any(|used| used.overlaps(range));
        let is_unknown = one.uses.is_empty() || other.uses.is_empty();
        one.uses.iter().any(meets) || (is_unknown && one.version() == other.version())
    };

    let mut partners = Vec::new();
    for entry in theirs {
        let is_free = |at: &usize| own[*at].has_same_content(entry) && !partners.contains(&Some(*at));
        let partner = (0..own.len()).filter(is_free).find(|at| share_revision(entry, &own[*at]));
        // the origin has expired the object and archived it again
        let again = || own.len().checked_sub(1).filter(|at| theirs.len() == 1 && is_free(at));
        let partner = partner.or_else(again);
        partners.push(partner);
    }
    partners
}

/// The origin's version of a new entry if that is free and follows the `earlier` ones; otherwise one after all others.
fn free_version(entry: &Entry, earlier: &[Entry], own: &[Entry]) -> Option<Version> {
    let version = entry.version();
    if earlier.iter().all(|other| other.version() < version) && own.iter().all(|other| other.version() != version) {
        return version;
    }

    let highest = earlier.iter().chain(own).filter_map(Entry::version).max();
    let next = highest.map(|highest| Version { revision: highest.revision.next(), ..highest });
    let first_use = entry.uses.first().map(|one| Version { timeline: one.timeline, revision: one.from });
    next.max(first_use).or(Some(Version { timeline: TimelineId(1), revision: Revision(1) }))
}

fn renamed(entry: &Entry, version: Option<Version>) -> Result<Stored, Error> {
    if version == entry.version() {
        return Ok(entry.stored.clone());
    }
    let path = names::object_like(&entry.stored.path, &entry.source, version)?;
    Ok(Stored { path, ..entry.stored.clone() })
}

/// The versions as an index has them after it has read their lines.
fn as_indexed(versions: Vec<Entry>) -> Vec<Entry> {
    let mut indexed = Vec::new();
    versions.into_iter().for_each(|entry| apply_line(&mut indexed, Line::Mirrored(entry)));
    indexed
}

fn sorted(mut uses: Vec<ReferencedRange>) -> Vec<ReferencedRange> {
    uses.sort_by_key(|one| (one.timeline, one.from, one.to));
    uses
}

fn damage_of(entry: &Entry, what: String) -> DamagedFile {
    DamagedFile { path: entry.stored.path.clone(), what, uses: entry.uses.clone() }
}
