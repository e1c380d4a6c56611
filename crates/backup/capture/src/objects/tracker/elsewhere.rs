//! Required objects that are not where they are expected, while a file of their name lies elsewhere below the root.
//!
//! ```text
//! not found ─▶ search (one listing) ─▶ no such file: it is missing
//!                                  └─▶ everything is archived ─▶ the file is recorded ─▶ so is the expected name
//! ```
//! Nothing tells whether Milvus reads that file, or has lost its own. So the archive gets both names, and a restore
//! writes both. The real name comes first: the expected one then completes its revisions like any other object.
//!
//! Only a release that [may use other folders](References::may_use_other_folders) is searched. A change to such a
//! release causes a search, too, since it may have moved files that are archived.
//! `doctor`, `heal` and `restore --metadata-only` do not search: they check only the expected place.

use eyrie_catalog::Revision;
use eyrie_milvus_formats::References;
use eyrie_milvus_formats::object::is_written_again;
use eyrie_paged::{PagedMap, PagedSet};
use eyrie_source::milvus_bucket::elsewhere::{expected_path, segment_folder};

use super::{FullListing, ObjectTracker, Recheck};

/// By the expected path: the real one, and the size. `None` if no file of that name can stand for the object.
type RealPaths = PagedMap<String, Option<(String, u64)>>;

/// The state of the searches.
#[derive(Debug, Default)]
pub(super) struct Elsewhere {
    /// The expected path of a required object that lies elsewhere. While there is one, everything is archived.
    example: Option<String>,
    /// The objects that the last listing has only elsewhere.
    found: RealPaths,
    /// Objects that wait for a listing, or for the record of their real name.
    deferred: PagedSet<String>,
    is_search_wanted: bool,
    is_search_running: bool,
    has_searched: bool,
    /// The first revision that waits for the search: the index has objects under two names, or the release is new.
    held_since: Option<Revision>,
    has_second_names: bool,
    /// The version of each Milvus.
    releases: Vec<Option<String>>,
}

impl Elsewhere {
    pub(super) fn new(milvus: &[References]) -> Self {
        Self { releases: milvus.iter().map(|one| one.last_started().map(str::to_owned)).collect(), ..Self::default() }
    }

    /// Whether it is still unknown if the real names that an earlier run has archived are in use.
    pub(super) fn is_undecided(&self) -> bool {
        self.held_since.is_some()
    }
}

impl ObjectTracker {
    /// The expected path of a required object that lies elsewhere, if there is one.
    pub(crate) fn example_elsewhere(&self) -> Option<&str> {
        self.elsewhere.example.as_deref()
    }

    /// Asks for a search if this object, which was not found, is required. Later attempts at it cause none. Nor does an
    /// object that the archive has: it was in its place once, so it is lost.
    pub(crate) fn search_for(&mut self, path: &str) {
        let has_searched = self.elsewhere.has_searched;
        let is_new = self.open.read(path, |open| open.misses == 0 && (open.is_holding || !has_searched));
        let was_never_found = is_new == Some(true) && self.content(path).is_none();
        let is_unknown = self.elsewhere.example.is_none() && self.may_use_other_folders();
        if was_never_found && is_unknown && self.is_irreplaceable(path) {
            self.elsewhere.is_search_wanted = true;
        }
    }

    /// Whether a search is due or running.
    pub(crate) fn is_searching(&self) -> bool {
        self.elsewhere.is_search_wanted || self.elsewhere.is_search_running
    }

    /// Whether a search must begin now. If so, pass its listing to [`ObjectTracker::take_search`].
    pub(crate) fn begin_search(&mut self) -> bool {
        let state = &mut self.elsewhere;
        let is_due = state.is_search_wanted && !state.is_search_running;
        if is_due {
            (state.is_search_wanted, state.is_search_running, state.has_searched) = (false, true, true);
        }
        is_due
    }

    /// The search has failed. Returns whether revisions wait for it, so that it is repeated.
    pub(crate) fn fail_search(&mut self) -> bool {
        self.elsewhere.is_search_running = false;
        self.elsewhere.is_search_wanted |= self.elsewhere.is_undecided();
        self.elsewhere.is_undecided()
    }

    /// Begins to archive everything if the listing has a required object elsewhere.
    pub(crate) fn take_search(&mut self, listed: &FullListing) {
        self.elsewhere.is_search_running = false;
        // A listing that began before a revision was held says nothing about it.
        let is_current = !self.elsewhere.is_search_wanted;
        let held_since = self.elsewhere.held_since.take_if(|_| is_current);
        let real_paths = self.find_real_paths(listed);

        let absent = real_paths.keys().filter(|path| !listed.contains_key(path));
        let needed = absent.filter_map(|path| {
            let since = self.open.read(&path, |open| open.was_needed.then_some(open.since))??;
            Some((since, path))
        });
        let needed = needed.min();
        // After a restore, an object has both names.
        let is_in_use = |path: &String| {
            real_paths.contains_key(path) && (self.elsewhere.has_second_names || !listed.contains_key(path))
        };
        let known = held_since.and_then(|since| Some((since, self.required_paths().find(is_in_use)?)));

        if let Some((since, path)) = needed.into_iter().chain(known).min() {
            self.elsewhere.example = Some(path);
            self.elsewhere.is_search_wanted = self.elsewhere.is_undecided();
            self.await_full_listing(since);
            self.recheck(Recheck::Needed);
        }
        if let Some(since) = held_since {
            self.elsewhere.has_second_names = false;
            self.release(since);
            self.release_unnamed();
        }
    }

    /// Where to read an object that is only elsewhere, once the archive has it under that name.
    pub(crate) fn real_path(&self, path: &str) -> Option<String> {
        let (real, len) = self.elsewhere.found.get(path)??;
        if self.content(path).is_some_and(|archived| archived.len != len) {
            return None;
        }

        // The size in the keys decides. Without one, a name that is written again may stand for another content there.
        let stated = self.open.read(path, |open| open.len).flatten();
        let is_meant = stated.map_or_else(|| !is_written_again(path), |stated| stated == len);
        (is_meant && self.is_marked_used(&real)).then_some(real)
    }

    /// Whether any file can stand for an object of another name.
    pub(super) fn may_use_other_folders(&self) -> bool {
        self.milvus.iter().any(References::may_use_other_folders)
    }

    /// Whether this recorded file is in use, and has the name of an object in use.
    pub(super) fn is_second_name(&self, real: &str) -> bool {
        let is_needed = |path: String| self.is_marked_used(&path) || self.open.contains_key(&path);
        self.expected_path_of(real).is_some_and(is_needed) && self.is_marked_used(real)
    }

    /// Makes this revision wait for a search if another release has started, which may have moved files.
    pub(super) fn note_release(&mut self, revision: Revision) {
        let mut may_have_moved = false;
        for (known, milvus) in self.elsewhere.releases.iter_mut().zip(&self.milvus) {
            if known.as_deref() != milvus.last_started() {
                may_have_moved |= known.is_some() && milvus.may_use_other_folders();
                *known = milvus.last_started().map(str::to_owned);
            }
        }
        if may_have_moved && self.elsewhere.example.is_none() {
            self.hold_for_search(revision);
        }
    }

    /// An earlier run may have found objects elsewhere. Their real names stay in use until a search has decided.
    pub(super) fn await_search(&mut self) {
        self.is_release_pending = true;
        if !std::mem::replace(&mut self.elsewhere.has_second_names, true) {
            self.hold_for_search(self.began_at);
        }
    }

    fn hold_for_search(&mut self, since: Revision) {
        let earlier = self.elsewhere.held_since;
        let first = earlier.map_or(since, |earlier| earlier.min(since));
        self.elsewhere.held_since = Some(first);
        self.elsewhere.is_search_wanted = true;
        self.hold(first);
        earlier.into_iter().for_each(|earlier| self.release(earlier));
    }

    /// Takes the real paths from a listing of everything, and tries the deferred objects again.
    pub(super) fn note_real_paths(&mut self, listed: &FullListing) {
        if self.elsewhere.example.is_some() {
            self.elsewhere.found = self.find_real_paths(listed);
            self.elsewhere.found.retain(|path, _| !listed.contains_key(path));
        }
        while let Some(path) = self.elsewhere.deferred.pop_first() {
            self.failed(&path);
        }
    }

    /// Whether the last listing has this object only elsewhere.
    pub(super) fn is_elsewhere(&self, path: &str) -> bool {
        self.elsewhere.found.contains_key(path)
    }

    /// Stops archiving everything if none of the files in use has the name of a required object.
    pub(super) fn review_elsewhere(&mut self, in_use: &FullListing) {
        if self.elsewhere.example.is_none() || self.unexplained.first_waiting().is_some() {
            return;
        }
        self.elsewhere.example = self.find_required(&self.find_real_paths(in_use));
        if self.elsewhere.example.is_none() {
            self.elsewhere.found.clear();
        }
    }

    /// Whether an object that is next in the queue must wait. If so, it is queued again later.
    pub(super) fn defer(&mut self, path: &str) -> bool {
        if self.elsewhere.example.is_none() {
            return false;
        }
        let must_wait = if let Some((real, _)) = self.elsewhere.found.get(path).flatten() {
            self.open.read(&real, |open| open.is_holding)
        } else {
            let first = self.unexplained.first_waiting();
            let is_awaited = |since: Revision| first.is_some_and(|first| first <= since);
            self.open.read(path, |open| (open.misses > 0 || !open.is_holding) && is_awaited(open.since))
        };
        if must_wait == Some(true) {
            self.elsewhere.deferred.insert(path.to_owned());
        }
        must_wait == Some(true)
    }

    /// The file at `real` is recorded or gone, so the object that has waited for it is queued again.
    pub(super) fn end_deferral(&mut self, real: &str) {
        if !self.elsewhere.deferred.is_empty()
            && let Some(path) = self.expected_path_of(real)
            && self.elsewhere.deferred.remove(&path)
        {
            self.failed(&path);
        }
    }

    fn find_real_paths(&self, listed: &FullListing) -> RealPaths {
        let mut all = RealPaths::new();
        for (real, stamp) in listed.iter() {
            let Some(path) = self.expected_path_of(&real) else { continue };
            let only = match all.get(&path) {
                _ if self.is_stray(&path, listed) => None,
                Some(earlier) => earlier.filter(|(_, len)| *len == stamp.len),
                None => Some((real, stamp.len)),
            };
            all.insert(path, only);
        }
        all
    }

    /// Whether a file elsewhere is no proof of this object: its key states no size, and Milvus has written other logs
    /// of its segment to the expected folder.
    fn is_stray(&self, path: &str, listed: &FullListing) -> bool {
        let prefix = self.milvus.first().map(|one| one.objects_at().prefix()).unwrap_or_default();
        let Some(folder) = segment_folder(&prefix, path) else { return false };
        let has_size = self.open.read(path, |open| open.len).flatten().is_some();
        !has_size && listed.iter_from(folder).next().is_some_and(|(first, _)| first.starts_with(folder))
    }

    fn find_required(&self, real_paths: &RealPaths) -> Option<String> {
        self.required_paths().find(|path| real_paths.contains_key(path))
    }

    fn expected_path_of(&self, real: &str) -> Option<String> {
        let first = self.milvus.first()?;
        if !self.may_use_other_folders() {
            return None;
        }
        expected_path(&first.objects_at().prefix(), real)
    }

    fn is_irreplaceable(&self, path: &str) -> bool {
        let object = self.open.get(path).and_then(|open| self.milvus.get(open.milvus)?.get(&open.name));
        object.is_some_and(|object| object.is_irreplaceable())
    }
}
