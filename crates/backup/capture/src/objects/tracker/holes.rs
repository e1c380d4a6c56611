//! What is missing for which revisions: objects, or the knowledge of which objects are needed.
//!
//! This state is the truth. The catalog's ranges of missing objects follow it: [`Absences::changes`] is the difference.

use std::collections::BTreeMap;

use eyrie_archive::cut_files::names_existing_files;
use eyrie_catalog::limits::NAMED_MAX;
use eyrie_catalog::record::{HoleCause, HoleFound, MissingObject};
use eyrie_catalog::{Revision, Seq, SourcePath};
use eyrie_milvus_formats::object::is_written_again;

use crate::limits::HOLE_RECORDS_MAX;

/// Missing objects, and the records that describe them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Absences {
    /// The ranges in which each object is missing, oldest first.
    pub(super) objects: BTreeMap<String, Vec<Absence>>,
    /// Ranges for which the missing objects can't be named.
    pub(super) unnamed: Vec<Unnamed>,
    /// The catalog's records of all these.
    written: BTreeMap<Seq, HoleFound>,
    /// Whether the records may be out of date.
    pub(super) is_changed: bool,
}

/// A range of revisions that lack an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Absence {
    pub(super) from: Revision,
    /// `None` while the newest revision needs the object.
    pub(super) to: Option<Revision>,
    pub(super) cause: String,
    pub(super) code: HoleCause,
    pub(super) detail: MissingObject,
}

/// A range of revisions that may lack objects.
#[derive(Debug, Clone)]
pub(super) struct Unnamed {
    pub(super) hole: HoleFound,
    pub(super) kind: UnnamedKind,
}

/// What ends a range without names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnnamedKind {
    /// No value names an object that cannot be archived. The range of an outdated document has an end already.
    Unparsed,
    /// The Milvus that appeared is tracked, or gone.
    Untracked,
    /// The hole is from an earlier run, and this one has found out by itself what is missing.
    Inherited,
}

/// The records that bring the catalog up to date. New ones are written first, so that no revision looks complete in
/// between.
#[derive(Debug, Default)]
pub(crate) struct HoleChanges {
    /// Ranges to record.
    pub found: Vec<HoleFound>,
    /// Records that are no longer true.
    pub outdated: Vec<Seq>,
}

impl Absences {
    /// Continues with the records of earlier runs. `is_archived`: whether an object of this size is there after all.
    pub(super) fn of_records(
        holes: Vec<(Seq, &HoleFound)>,
        is_archived: impl Fn(&HoleFound, &SourcePath, Option<u64>) -> bool,
    ) -> Self {
        let mut absences = Self::default();
        for (seq, hole) in holes {
            let is_named = hole.count == hole.objects.len() as u64;
            if !is_named && hole.to.is_some() {
                continue;
            }
            absences.written.insert(seq, hole.clone());
            if !is_named {
                absences.unnamed.push(Unnamed { hole: hole.clone(), kind: UnnamedKind::Inherited });
                continue;
            }

            for (at, path) in hole.objects.iter().enumerate() {
                let by_name = || MissingObject { is_single: !is_written_again(path.as_str()), ..Default::default() };
                let detail = hole.details.get(at).cloned().unwrap_or_else(by_name);
                if !is_archived(hole, path, detail.len) {
                    absences.add(
                        path.as_str(),
                        Absence { from: hole.from, to: hole.to, cause: hole.cause.clone(), code: hole.kind(), detail },
                    );
                }
            }
        }
        absences.is_changed = !absences.written.is_empty();
        absences
    }

    /// Adds a range, or extends one that it overlaps.
    pub(super) fn add(&mut self, path: &str, new: Absence) {
        let ranges = self.objects.entry(path.to_owned()).or_default();
        let overlaps =
            |old: &&mut Absence| old.to.is_none_or(|to| to >= new.from) && new.to.is_none_or(|to| to >= old.from);
        match ranges.iter_mut().find(overlaps) {
            Some(old) => {
                if new.code == HoleCause::NotAccepted {
                    old.code = new.code;
                    old.cause = new.cause;
                }
                old.from = old.from.min(new.from);
                old.to = old.to.zip(new.to).map(|(one, other)| one.max(other));
            }
            None => ranges.push(new),
        }
        self.is_changed = true;
    }

    /// Lets the range of an object that begins at `from` begin earlier.
    pub(super) fn extend(&mut self, path: &str, from: Revision, earlier: Revision) {
        for range in self.objects.get_mut(path).into_iter().flatten().filter(|range| range.from == from) {
            range.from = earlier;
            self.is_changed = true;
        }
    }

    /// Divides the open range of an object: from revision `at` on, another content of `len` bytes is missing.
    pub(super) fn split(&mut self, path: &str, at: Revision, len: Option<u64>) {
        let Some(ranges) = self.objects.get_mut(path) else { return };
        let Some(earlier) = ranges.iter_mut().find(|range| range.to.is_none() && range.from < at) else { return };
        let later = Absence { from: at, detail: MissingObject { len, ..earlier.detail.clone() }, ..earlier.clone() };
        earlier.to = Some(at.before());
        ranges.push(later);
        self.is_changed = true;
    }

    /// Adds a range without names.
    pub(super) fn add_unnamed(&mut self, from: Revision, to: Option<Revision>, cause: String, kind: UnnamedKind) {
        let hole = HoleFound::unnamed(from, to, HoleCause::NotCopied, cause);
        self.unnamed.push(Unnamed { hole, kind });
        self.is_changed = true;
    }

    /// The open range of this kind.
    pub(super) fn open_unnamed(&mut self, kind: UnnamedKind) -> Option<&mut HoleFound> {
        self.unnamed.iter_mut().find(|one| one.kind == kind && one.hole.to.is_none()).map(|one| &mut one.hole)
    }

    /// Ends the open ranges of a kind with revision `to`, and removes those that begin later.
    pub(super) fn end_unnamed(&mut self, kind: UnnamedKind, to: Revision) {
        while let Some(hole) = self.open_unnamed(kind) {
            hole.to = Some(to);
            self.is_changed = true;
        }
        self.unnamed.retain(|one| one.hole.to.is_none_or(|to| to >= one.hole.from));
    }

    /// Ends the open range of an object with revision `to`. It is not needed at `now`, so a range that begins there is
    /// removed: an earlier run looked for the object under another root path.
    pub(super) fn end(&mut self, path: &str, to: Revision, now: Revision) {
        let Some(ranges) = self.objects.get_mut(path) else { return };
        ranges.retain(|range| range.to.is_some() || range.from != now);
        for range in ranges.iter_mut().filter(|range| range.to.is_none()) {
            range.to = Some(to.max(range.from));
        }
        if ranges.is_empty() {
            self.objects.remove(path);
        }
        self.is_changed = true;
    }

    /// The archive has the object for the revisions from `from` on, up to `to`.
    pub(super) fn found(&mut self, path: &str, from: Revision, to: Option<Revision>) {
        let Some(ranges) = self.objects.get_mut(path) else { return };
        let is_later = |range: &Absence| to.is_some_and(|to| range.from > to);
        ranges.retain(|range| range.from < from || is_later(range));
        for range in ranges.iter_mut().filter(|range| range.from < from) {
            range.to = Some(range.to.map_or(from.before(), |to| to.min(from.before())));
        }
        if ranges.is_empty() {
            self.objects.remove(path);
        }
        self.is_changed = true;
    }

    /// Whether the newest revision lacks the object.
    pub(super) fn is_open(&self, path: &str) -> bool {
        self.objects.get(path).is_some_and(|ranges| ranges.iter().any(|range| range.to.is_none()))
    }

    /// Number of missing objects.
    pub(crate) fn count(&self) -> usize {
        self.objects.len()
    }

    /// Gives the collections of missing objects their names.
    pub(crate) fn name_collections(&mut self, name_of: impl Fn(i64) -> Option<String>) {
        let collections = self.objects.values_mut().flatten().filter_map(|range| range.detail.collection.as_mut());
        for collection in collections.filter(|collection| collection.name.is_none()) {
            collection.name = name_of(collection.id);
        }
    }

    /// The difference to the records. Ranges that end before `oldest` have expired.
    pub(crate) fn changes(&mut self, oldest: Revision) -> HoleChanges {
        let is_kept = |to: Option<Revision>| to.is_none_or(|to| to >= oldest);
        self.objects.values_mut().for_each(|ranges| ranges.retain(|range| is_kept(range.to)));
        self.objects.retain(|_, ranges| !ranges.is_empty());
        self.unnamed.retain(|one| is_kept(one.hole.to));

        let mut found = self.records();
        let mut outdated = Vec::new();
        for (seq, written) in &self.written {
            let same = |hole: &HoleFound| {
                (hole.from, hole.to, hole.count, &hole.objects)
                    == (written.from, written.to, written.count, &written.objects)
                    && names_existing_files(hole) == names_existing_files(written)
            };
            match found.iter().position(same) {
                Some(at) => drop(found.remove(at)),
                None => outdated.push(*seq),
            }
        }
        HoleChanges { found, outdated }
    }

    /// A range of [`Absences::changes`] is recorded.
    pub(crate) fn note_written(&mut self, seq: Seq, hole: HoleFound) {
        self.written.insert(seq, hole);
    }

    /// All of [`Absences::changes`] are recorded.
    pub(crate) fn note_settled(&mut self, outdated: &[Seq]) {
        self.written.retain(|seq, _| !outdated.contains(seq));
        self.is_changed = false;
    }

    /// Whether a record already says that these objects are missing from this revision on.
    pub(crate) fn is_reported(&self, hole: &HoleFound) -> bool {
        let mut same_start = self.written.values().filter(|written| written.from == hole.from);
        same_start.any(|written| hole.objects.first().is_none_or(|first| written.objects.contains(first)))
    }

    /// The records that describe this state: objects with the same range and cause share them.
    fn records(&self) -> Vec<HoleFound> {
        let mut groups: BTreeMap<_, Vec<(&String, &MissingObject)>> = BTreeMap::new();
        for (path, ranges) in &self.objects {
            for range in ranges {
                groups.entry((range.from, range.to, &range.cause, range.code)).or_default().push((path, &range.detail));
            }
        }

        let mut records: Vec<HoleFound> = self.unnamed.iter().map(|one| one.hole.clone()).collect();
        for ((from, to, cause, code), objects) in groups {
            // the last record counts what exceeds the limit
            let (named, rest) = objects.split_at(objects.len().min((HOLE_RECORDS_MAX - 1) * NAMED_MAX));
            for part in named.chunks(NAMED_MAX).chain([rest]).filter(|part| !part.is_empty()) {
                let valid = part
                    .iter()
                    .take(NAMED_MAX)
                    .filter_map(|(path, detail)| Some((SourcePath::new(path.as_str()).ok()?, (*detail).clone())));
                let (objects, details) = valid.unzip();
                records.push(HoleFound {
                    objects,
                    count: part.len() as u64,
                    details,
                    ..HoleFound::unnamed(from, to, code, cause)
                });
            }
        }
        records
    }
}
