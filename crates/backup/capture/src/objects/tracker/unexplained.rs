//! Objects that no known key explains. While any metadata is not understood, all of them are archived.
//!
//! They are found by a listing. Milvus writes an object before the key that names it, so a listing that begins after a
//! revision has everything that the revision needs. The revision waits for that listing, and for its copies.
//!
//! An object that Milvus deletes before any listing has found it is lost unnoticed. So an outage of the backup must be
//! shorter than Milvus's `dataCoord.gc.dropTolerance`. Other programs' objects are archived too.

use eyrie_catalog::Revision;
use eyrie_milvus_formats::{LossImpact, ObjectClass, ObjectName, ObjectRef, References};
use eyrie_paged::{PagedMap, PagedSet};
use serde::{Deserialize, Serialize};

use super::{History, ObjectTracker, State};

/// All objects below Milvus's root path.
pub(crate) type FullListing = PagedMap<String, Stamp>;

/// What changes when an object is written again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stamp {
    /// The object's size in bytes.
    pub len: u64,
    /// The object's entity tag, and the time of its last write.
    pub version: String,
}

/// The state of the listings.
#[derive(Debug, Default)]
pub(super) struct Unexplained {
    /// Whether the unexplained objects are archived now.
    is_active: bool,
    /// The objects of the last listing; `None` before the first.
    objects: Option<FullListing>,
    /// The first revision that waits for the next listing, and for the one that is running.
    awaits_next: Option<Revision>,
    awaits_running: Option<Revision>,
    /// The objects that known keys required when the running listing began.
    required: PagedSet<String>,
}

impl Unexplained {
    /// Whether it is still unknown which objects without a reference are in use.
    pub(super) fn is_undecided(&self) -> bool {
        self.is_active && self.objects.is_none()
    }

    pub(super) fn contains(&self, path: &str) -> bool {
        self.objects.as_ref().is_some_and(|objects| objects.contains_key(path))
    }

    /// A known key references this object now. Returns whether it was unexplained.
    pub(super) fn explain(&mut self, path: &str) -> bool {
        self.objects.as_mut().is_some_and(|objects| objects.remove(path).is_some())
    }

    /// The first revision that waits for any listing.
    pub(super) fn first_waiting(&self) -> Option<Revision> {
        self.awaits_running.into_iter().chain(self.awaits_next).min()
    }
}

impl ObjectTracker {
    /// What is not understood, if anything is.
    pub(crate) fn doubt(&self) -> Option<String> {
        self.milvus.iter().find_map(References::doubt)
    }

    /// The number and the size of the archived objects that no known key explains; `None` unless they are archived.
    pub(crate) fn unexplained_totals(&self) -> Option<(u64, u64)> {
        let objects = self.unexplained.objects.as_ref()?;
        Some((objects.len() as u64, objects.values().map(|stamp| stamp.len).sum()))
    }

    /// Whether a listing must begin now. If so, pass its result to [`ObjectTracker::take_full_listing`].
    pub(crate) fn begin_full_listing(&mut self) -> bool {
        if self.is_partial() || self.unexplained.awaits_running.is_some() {
            return false;
        }
        self.unexplained.awaits_running = self.unexplained.awaits_next.take();
        if self.unexplained.awaits_running.is_none() {
            return false;
        }

        self.unexplained.required = self.required_paths().collect();
        true
    }

    /// The listing has failed, so its revisions wait for the next one.
    pub(crate) fn repeat_full_listing(&mut self) {
        if let Some(since) = self.unexplained.awaits_running.take() {
            self.await_full_listing(since);
            self.release(since);
        }
    }

    /// Requests the new and the changed objects among those that no known key explains, and releases those that are gone.
    pub(crate) fn take_full_listing(&mut self, mut listed: FullListing) {
        let Some(since) = self.unexplained.awaits_running.take() else { return };
        let required = std::mem::take(&mut self.unexplained.required);
        self.note_real_paths(&listed);
        let is_lost =
            |path: String| required.contains(&path) && !listed.contains_key(&path) && !self.is_elsewhere(&path);
        let is_damaged = listed.is_empty() || self.required_paths().any(is_lost);
        let vanished = if is_damaged { self.find_vanished(&listed) } else { FullListing::new() };
        for (path, stamp) in vanished.iter() {
            listed.insert(path, stamp);
        }
        self.review_elsewhere(&listed);

        for object in self.milvus.iter().flat_map(References::iter) {
            listed.remove(&object.path);
            if object.name.is_folder() {
                let inside = listed.iter_from(&object.path).map(|(path, _)| path);
                let inside: Vec<String> = inside.take_while(|path| path.starts_with(&object.path)).collect();
                inside.iter().for_each(|path| drop(listed.remove(path)));
            }
        }

        let mut earlier = self.unexplained.objects.take().unwrap_or_default();
        for (path, stamp) in listed.iter() {
            match earlier.remove(&path) {
                _ if vanished.contains_key(&path) => {}
                Some(known) if known == stamp => {}
                known => self.want_unexplained(path, &stamp, known.is_some(), since),
            }
        }
        for path in earlier.keys() {
            self.unname(&path, self.now);
        }

        self.unexplained.objects = Some(listed);
        self.release(since);
        self.release_unnamed();
        self.end_doubt();
    }

    /// The files below the root path that known keys require.
    pub(super) fn required_paths(&self) -> impl Iterator<Item = String> {
        self.milvus.iter().flat_map(|references| {
            let prefix = references.objects_at().prefix();
            let files = references.iter().filter(|one| one.is_irreplaceable() && !one.name.is_folder());
            files.map(|object| object.path).filter(move |path| path.starts_with(&prefix))
        })
    }

    /// The archived objects in use that a listing lacks. If the bucket is damaged, Milvus has not deleted them, so they
    /// stay in use. Their stamp equals no real one.
    fn find_vanished(&self, listed: &FullListing) -> FullListing {
        let mut vanished = FullListing::new();
        for (path, _) in self.recorded.iter().filter(|(path, known)| known.is_used && !listed.contains_key(path)) {
            let len = self.content(&path).map_or(0, |content| content.len);
            vanished.insert(path, Stamp { len, version: String::new() });
        }
        vanished
    }

    /// Makes revisions from `since` on wait for a listing, if metadata is not understood. Unless that is new, it takes a
    /// write that `may_name_objects`.
    pub(super) fn note_doubt(&mut self, since: Revision, may_name_objects: bool) {
        self.note_unreachable(since);
        if !self.is_in_doubt() {
            self.end_doubt();
        } else if may_name_objects || !self.unexplained.is_active {
            self.await_full_listing(since);
        }
    }

    pub(super) fn await_full_listing(&mut self, since: Revision) {
        self.unexplained.is_active = true;
        if let Some(partial) = &mut self.partial {
            partial.is_whole_needed = true;
        }

        let earlier = self.unexplained.awaits_next;
        let first = earlier.map_or(since, |earlier| earlier.min(since));
        self.unexplained.awaits_next = Some(first);
        self.hold(first);
        earlier.into_iter().for_each(|earlier| self.release(earlier));
    }

    fn is_in_doubt(&self) -> bool {
        self.example_elsewhere().is_some() || self.doubt().is_some()
    }

    /// Releases all unexplained objects, once everything is understood and no revision waits for them.
    fn end_doubt(&mut self) {
        if !self.unexplained.is_active || self.unexplained.first_waiting().is_some() || self.is_in_doubt() {
            return;
        }
        let ended = std::mem::take(&mut self.unexplained);
        for path in ended.objects.iter().flat_map(PagedMap::keys) {
            self.unname(&path, self.now);
        }
    }

    /// An unexplained object that is deleted before its copy does not count as missing: Milvus also writes temporary files.
    fn want_unexplained(&mut self, path: String, stamp: &Stamp, is_rewritten: bool, since: Revision) {
        let name = ObjectName::AsWritten(path.as_str().into());
        let class = ObjectClass::Other;
        let need = LossImpact::Rebuilt;
        let object = ObjectRef { name, path: path.clone(), class, collection: None, segment: None, size: None, need };

        // An earlier run has archived the content that belongs to the first revision. A new one is that of later ones.
        let is_settled = self.history == History::Continuous && since <= self.began_at && self.is_marked_used(&path);
        let since = if is_settled { self.began_at.next() } else { since };

        let is_outdated = is_rewritten || self.content(&path).is_some_and(|content| content.len != stamp.len);
        if self.open.read(&path, |open| open.state) == Some(State::Missing) {
            self.restart(&path, since);
        }
        self.want(0, object.clone(), since);
        if is_outdated {
            self.compare_again(0, object, since);
        }
    }
}
