//! A tracker that continues an earlier run without reading the whole index first.
//!
//! That run has recorded that every object which the first revision needs is archived. So the entry of an object is
//! only needed when a revision touches it. Later, all other objects are compared with the index, a few at a time; the
//! result is that of a tracker that knew the index from the start.

use eyrie_catalog::{Catalog, Index, Revision};
use eyrie_milvus_formats::ids::TaskId;
use eyrie_milvus_formats::{DroppedInUse, LossImpact, ObjectName, ObjectRef, References};
use eyrie_paged::PagedSet;

use super::known::Basis;
use super::{Known, ObjectTracker, ReadRevision};

/// What the tracker knows of the index, as long as that is not all.
#[derive(Debug, Default)]
pub(super) struct Partial {
    /// The paths for which the tracker's own tables are the truth.
    pub(super) loaded: PagedSet<String>,
    /// A document or a folder is referenced, whose files can be any.
    pub(super) is_whole_needed: bool,
    /// The index was rebuilt: revisions from this one on wait for the comparison.
    doubted_from: Option<Revision>,
    comparison: Option<Comparison>,
}

/// The progress of the comparison with the whole index.
#[derive(Debug)]
struct Comparison {
    /// The entries that were not compared yet.
    known: Known,
    /// The Milvus and the name at which the references continue.
    milvus: usize,
    next: Option<ObjectName>,
    folders: Vec<String>,
    /// For each Milvus; empty if the index was rebuilt, so that no object is postponed.
    dropped_in_use: Vec<DroppedInUse>,
}

impl ObjectTracker {
    /// The paths whose entries [`ObjectTracker::resume`] needs: one for each Milvus. `None` if the catalog does not
    /// vouch for the objects of revision `at`, or if these references need the whole index.
    pub(crate) fn witnesses(milvus: &[References], catalog: &Catalog, at: Revision) -> Option<Vec<String>> {
        let line = catalog.current();
        let is_settled = line.mirrored_to == Some(at)
            && line.holes.values().all(|hole| hole.found.to.is_some() && hole.found.objects.is_empty())
            && catalog.damaged().next().is_none()
            && !catalog.is_index_rebuilt();
        let has_folder = |one: &References| {
            let first = ObjectName::AnalyzeStats(TaskId(i64::MIN), i64::MIN);
            one.iter_from(&first).next().is_some_and(|object| object.name.is_folder())
        };
        if !is_settled || milvus.iter().any(|one| one.has_unread() || has_folder(one) || one.doubt().is_some()) {
            return None;
        }
        let witness = |one: &References| one.iter().find(|object| object.need == LossImpact::Required);
        Some(milvus.iter().filter_map(witness).map(|object| object.path).collect())
    }

    /// Whether `index` has the witnesses for revision `at`. It does not if the settings now give objects other names.
    pub(crate) fn is_confirmed_by(witnesses: &[String], index: &Index, catalog: &Catalog, at: Revision) -> bool {
        let is_used = |path: &String| index.get(path).is_some_and(|entry| entry.is_used_at(catalog.current().id, at));
        !witnesses.is_empty() && witnesses.iter().all(is_used)
    }

    /// Continues at revision `at`, that of the references, after the witnesses were confirmed.
    pub fn resume(milvus: Vec<References>, catalog: &Catalog, at: Revision) -> Self {
        let mut tracker = Self::new(milvus, Known::of(&Index::new(), catalog));
        tracker.partial = Some(Partial::default());
        (tracker.began_at, tracker.now) = (at, at);
        tracker
    }

    /// Whether there are index entries that it does not know.
    pub fn is_partial(&self) -> bool {
        self.partial.is_some()
    }

    /// Whether nothing may be copied until it knows the whole index.
    pub(crate) fn needs_whole_index(&self) -> bool {
        self.partial.as_ref().is_some_and(|partial| partial.is_whole_needed)
    }

    /// The index was rebuilt, and no longer vouches for the references. No further revision is complete
    /// before the comparison.
    pub(crate) fn doubt_index(&mut self) {
        let from = self.now.next();
        let Some(partial) = self.partial.as_mut().filter(|partial| partial.doubted_from.is_none()) else { return };
        (partial.doubted_from, partial.is_whole_needed) = (Some(from), true);
        self.hold(from);
    }

    /// Whether the tracker has the whole index, and [`ObjectTracker::compare_some`] has work.
    pub(crate) fn is_comparing(&self) -> bool {
        self.partial.as_ref().is_some_and(|partial| partial.comparison.is_some())
    }

    /// The paths whose entries must be given to [`ObjectTracker::learn`] before this revision is tracked.
    pub(crate) fn unknown_paths(&self, read: &ReadRevision) -> Vec<String> {
        let Some(partial) = self.partial.as_ref().filter(|partial| partial.comparison.is_none()) else {
            return Vec::new();
        };
        read.touched.iter().map(|(path, _)| path).filter(|path| !partial.loaded.contains(*path)).cloned().collect()
    }

    /// Takes over the entries that a revision touches: from `index`, unless it has the whole one already.
    pub(crate) fn learn(&mut self, read: &ReadRevision, index: &Index, catalog: &Catalog, basis: Basis) {
        let Some(mut partial) = self.partial.take() else { return };
        let mut fetched = Known::as_of(index, catalog, basis);
        let known = partial.comparison.as_mut().map_or(&mut fetched, |comparison| &mut comparison.known);
        for (path, is_new) in &read.touched {
            if partial.loaded.insert(path.clone()) {
                self.take_entry(known, path);
                if *is_new {
                    // it had no reference at the first revision, whatever the index says
                    self.release_recorded(path, self.began_at);
                }
            }
        }
        self.partial = Some(partial);
    }

    /// Begins the comparison with the whole index.
    pub(crate) fn learn_all(&mut self, known: Known) {
        if let Some(partial) = &mut self.partial {
            let trusted = self.milvus.iter().filter(|_| partial.doubted_from.is_none());
            let dropped_in_use = trusted.map(References::find_dropped_in_use).collect();
            partial.comparison = Some(Comparison { known, milvus: 0, next: None, folders: Vec::new(), dropped_in_use });
        }
    }

    /// Compares at most this many objects: first the referenced ones, then the other entries. Not between the reading and
    /// the tracking of a revision.
    pub(crate) fn compare_some(&mut self, count: usize) {
        let Some(mut partial) = self.partial.take() else { return };
        let is_done = match &mut partial.comparison {
            Some(comparison) if comparison.milvus < self.milvus.len() => {
                self.compare_references(comparison, &mut partial.loaded, count);
                false
            }
            Some(comparison) => self.release_others(comparison, &mut partial.loaded, count),
            None => false,
        };
        if is_done && let Some(from) = partial.doubted_from {
            self.release(from);
        }
        self.partial = (!is_done).then_some(partial);
    }

    fn compare_references(&mut self, comparison: &mut Comparison, loaded: &mut PagedSet<String>, count: usize) {
        let milvus = comparison.milvus;
        let references = &self.milvus[comparison.milvus];
        let mut objects: Vec<ObjectRef> = match &comparison.next {
            Some(next) => references.iter_from(next).take(count + 1).collect(),
            None => references.iter().take(count + 1).collect(),
        };
        comparison.next = objects.drain(count.min(objects.len())..).next().map(|object| object.name);
        comparison.milvus += usize::from(comparison.next.is_none());

        for object in objects {
            if object.name.is_folder() {
                comparison.folders.push(object.path.clone());
            }
            // no revision has touched it, so it has been referenced since the first one
            if loaded.insert(object.path.clone()) {
                self.take_entry(&mut comparison.known, &object.path);
                let in_use = comparison.dropped_in_use.get(milvus);
                let is_replaced = in_use.is_some_and(|in_use| self.milvus[milvus].is_replaced(&object, in_use));
                let path = object.path.clone();
                if !is_replaced_log(&object) || self.holds(&path) {
                    self.want(milvus, object, self.began_at);
                }
                if is_replaced {
                    self.postpone(&path);
                }
            }
        }
    }

    /// Takes over entries without a reference. Returns whether none is left.
    fn release_others(&mut self, comparison: &mut Comparison, loaded: &mut PagedSet<String>, count: usize) -> bool {
        for _ in 0..count {
            let Some((path, known)) = comparison.known.recorded.pop_first() else { return true };
            if !loaded.insert(path.clone()) {
                continue;
            }
            self.recorded.insert(path.clone(), known);
            if self.is_second_name(&path) {
                self.await_search();
            } else if !comparison.folders.iter().any(|folder| path.starts_with(folder)) {
                self.release_recorded(&path, self.began_at);
            }
        }
        false
    }

    fn take_entry(&mut self, known: &mut Known, path: &str) {
        if let Some(recorded) = known.recorded.remove(path) {
            self.recorded.insert(path.to_owned(), recorded);
        }
        if let Some(since) = known.used_since.remove(path) {
            self.used_since.insert(path.to_owned(), since);
        }
    }
}

/// A log ID that a manifest has replaced. It rarely names an object, so it is checked only once.
pub(super) fn is_replaced_log(object: &ObjectRef) -> bool {
    object.need == LossImpact::Rebuilt && matches!(object.name, ObjectName::Log(..))
}
