//! Tracks which objects must be copied, since which revision, and up to which revision all are archived. Pure: takes
//! events and outcomes, returns decisions.
//!
//! ```text
//! event ─▶ References ─▶ first reference ─▶ waiting ─▶ copying ─▶ copied ─▶ recorded (in the index)
//!                                                  └──▶ not found ─▶ missing, from its first revision to its last
//! ```
//! A document (`documents.rs`) is parsed when it is copied; the objects it lists are needed since the same revision.
//!
//! A revision is recoverable if no object that it references is waiting, being copied, or copied but not recorded. A
//! missing object makes exactly the revisions unrecoverable that need it; where these are not known exactly, it may be
//! more, never fewer.

mod decisions;
mod documents;
mod holes;
mod known;
mod recorded;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use eyrie_archive::names::Version;
use eyrie_archive::{Revision, Seq, TimelineId};
use eyrie_milvus::{LossImpact, ObjectName, References};

pub use self::decisions::{Before, IndexUpdate, MISSES_UNTIL_LOST, NewHole, Verdict, Wanted, What};
pub use self::known::{Content, Known};
use crate::change::{Event, RevisionChanges};

/// The state of all objects while a source is watched.
#[derive(Debug)]
pub struct ObjectTracker {
    milvus: Vec<References>,
    timeline: TimelineId,
    /// The revision of the references.
    now: Revision,
    /// Objects in the index, and whether it marks them as referenced by the current timeline.
    recorded: HashMap<String, bool>,
    /// Since when the index marks recorded objects as referenced, if an unread document of an older revision may list
    /// them too.
    used_since: HashMap<String, Revision>,
    /// The files of recorded directories that this run copied.
    folders: BTreeMap<String, Vec<String>>,
    /// Pending updates of recorded objects in the index.
    marks: Vec<IndexUpdate>,
    open: BTreeMap<String, PendingObject>,
    /// What pending documents list. A document is recorded with the last object that it lists, so that a recorded one
    /// is complete.
    lists: HashMap<String, Vec<String>>,
    /// The indexed content of names whose content may change.
    contents: HashMap<String, Content>,
    /// Waiting objects by their first revision: the oldest first, since they delay the most revisions. Urgent ones
    /// precede all others.
    queue: BTreeSet<CopyPriority>,
    /// Number of objects per first revision that are neither recorded nor missing.
    holding: BTreeMap<Revision, usize>,
    holes: BTreeMap<Seq, OpenHole>,
    unparsed_at: Option<Revision>,
    /// The first revision with the unsupported metadata found last, if that is not the latest.
    unparsed_since: Option<Revision>,
    /// Whether objects that the index marks as in use without a reference still have to be released. This waits until
    /// all initial documents are read.
    unsure: bool,
}

/// Whether it can wait, its first revision, its path.
type CopyPriority = (bool, Revision, String);

/// A referenced object that is not recorded yet.
#[derive(Debug, Clone)]
struct PendingObject {
    name: ObjectName,
    milvus: usize,
    /// The first known revision that references it.
    since: Revision,
    /// The last revision that references it, once known.
    until: Option<Revision>,
    /// Whether it was needed when first referenced.
    was_needed: bool,
    state: State,
    /// Counted as missing before, and checked again.
    given: bool,
    /// Not found while nothing needed it.
    passed_over: bool,
    /// Recorded; checked again for a changed content.
    again: bool,
    /// Number of "not found" results.
    misses: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Copying,
    Copied,
    /// Missing or not needed; delays no revision.
    Given,
}

/// A range of missing objects without a known end.
#[derive(Debug, Clone)]
struct OpenHole {
    objects: Vec<(usize, ObjectName)>,
    /// Its objects that nothing references yet; an unread document may.
    unnamed: BTreeSet<String>,
    is_parse_error: bool,
}

impl ObjectTracker {
    /// A tracker that knows the archive's index and no metadata yet.
    pub fn new(milvus: Vec<References>, known: Known) -> Self {
        let Known { timeline, used: recorded, used_since, contents } = known;
        Self {
            milvus,
            timeline,
            now: Revision(0),
            recorded,
            used_since,
            folders: BTreeMap::new(),
            marks: Vec::new(),
            open: BTreeMap::new(),
            lists: HashMap::new(),
            contents,
            queue: BTreeSet::new(),
            holding: BTreeMap::new(),
            holes: BTreeMap::new(),
            unparsed_at: None,
            unparsed_since: None,
            unsure: false,
        }
    }

    /// Returns the index data for another tracker. Call it only before any revision was processed.
    pub fn into_known(self) -> Known {
        Known { timeline: self.timeline, used: self.recorded, used_since: self.used_since, contents: self.contents }
    }

    /// Processes a change from before the first revision that must be recoverable. Call [`ObjectTracker::begin`] after
    /// the last one.
    pub fn load(&mut self, event: &Event) {
        for references in &mut self.milvus {
            apply(references, event);
        }
    }

    /// Requests all objects that are referenced at this revision.
    pub fn begin(&mut self, at: Revision) {
        self.now = at;
        let is_first = self.recorded.is_empty();
        let all = std::mem::take(&mut self.milvus);
        for (milvus, object) in all.iter().enumerate().flat_map(|(at, one)| one.iter().map(move |object| (at, object)))
        {
            // a log id that a manifest replaced: rarely an object, so it is checked only once
            let is_replaced = object.need == LossImpact::Rebuilt && matches!(object.name, ObjectName::Log(..));
            if is_first || !is_replaced || self.holds(&object.path) {
                self.want(milvus, object.name, object.need, object.path, at);
            }
        }
        self.milvus = all;
        self.unsure = true;
        self.release_unnamed();
    }

    /// Releases objects that lost their last reference before this run. Waits until all documents are read, since these
    /// may reference them.
    fn release_unnamed(&mut self) {
        if self.milvus.iter().any(References::has_unread) || !std::mem::take(&mut self.unsure) {
            return;
        }
        let used = self.recorded.iter().filter(|(_, used)| **used);
        let mut unnamed: BTreeSet<&str> = used.map(|(path, _)| path.as_str()).collect();
        let mut folders = Vec::new();
        for object in self.milvus.iter().flat_map(References::iter) {
            unnamed.remove(object.path.as_str());
            if object.path.ends_with('/') {
                folders.push(object.path);
            }
        }
        unnamed.retain(|path| !folders.iter().any(|folder| path.starts_with(folder)));
        let unnamed: Vec<String> = unnamed.into_iter().map(str::to_owned).collect();
        for path in unnamed {
            self.recorded.insert(path.clone(), false);
            self.marks.push(IndexUpdate::Released { path, to: self.now });
        }
    }

    /// Processes the next revision.
    pub fn follow(&mut self, revised: &RevisionChanges) {
        let revision = Revision(revised.revision.0);
        self.now = revision;
        let (mut added, mut needed, mut removed, mut again) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for event in &revised.events {
            for (at, references) in self.milvus.iter_mut().enumerate() {
                let change = apply(references, event);
                added.extend(change.added.into_iter().map(|object| (at, object.name)));
                needed.extend(change.needed.into_iter().map(|object| object.path));
                again.extend(change.again.into_iter().map(|object| (at, object)));
                let objects_at = references.objects_at();
                removed.extend(change.removed.into_iter().map(|name| name.path(objects_at)));
            }
            removed.drain(..).for_each(|path| self.unname(path, Revision(revision.0 - 1)));
        }
        for (at, object) in again {
            if self.recorded.get(&object.path) == Some(&true) {
                self.open_up(at, object.name, object.need, object.path, revision, true);
            }
        }
        // how much an object is needed depends on other keys of the same revision, so it is evaluated last
        for (at, name) in added {
            if let Some(object) = self.milvus[at].get(&name) {
                self.want(at, object.name, object.need, object.path, revision);
            }
        }
        for path in needed {
            self.need(path, revision);
        }
    }

    /// Handles the loss of an object's last reference.
    fn unname(&mut self, path: String, to: Revision) {
        if let Some(open) = self.open.get_mut(&path) {
            open.until.get_or_insert(to.max(open.since));
        } else if let Some(used) = self.recorded.get_mut(&path)
            && std::mem::replace(used, false)
        {
            self.marks.push(IndexUpdate::Released { path, to });
        }
    }

    /// Requests an object whose segment or index was created after it, and that was skipped as missing before.
    fn need(&mut self, path: String, since: Revision) {
        let Some(open) = self.open.get_mut(&path) else { return };
        open.was_needed = true;
        if std::mem::replace(&mut open.passed_over, false) {
            (open.state, open.since, open.misses, open.given) = (State::Waiting, since, 0, false);
            self.queue.insert(open.turn(&path));
            *self.holding.entry(since).or_default() += 1;
        }
    }

    fn want(&mut self, milvus: usize, name: ObjectName, need: LossImpact, path: String, since: Revision) {
        // documents are read in every run, since nothing else stores what they list
        let again = name.may_be_replaced() && self.recorded.contains_key(&path);
        if again || self.open.contains_key(&path) {
            return self.open_up(milvus, name, need, path, since, again);
        }
        if let Some(used) = self.recorded.get_mut(&path) {
            if !std::mem::replace(used, true) {
                self.mark_used(path, since);
            } else {
                self.use_since(&path, since);
            }
            return;
        }
        self.open_up(milvus, name, need, path, since, false);
    }

    fn mark_used(&mut self, path: String, from: Revision) {
        self.note_use(&path, from);
        *self.holding.entry(from).or_default() += 1;
        self.marks.push(IndexUpdate::Used { path, from });
    }

    fn open_up(
        &mut self,
        milvus: usize,
        name: ObjectName,
        need: LossImpact,
        path: String,
        since: Revision,
        again: bool,
    ) {
        let was_needed = need == LossImpact::Required;
        if let Some(open) = self.open.get_mut(&path) {
            // referenced again: earlier revisions still need it
            open.until = None;
            open.was_needed |= was_needed;
            return self.hold_since(&path, since);
        }
        let (mut state, until, given, passed_over, misses) = (State::Waiting, None, false, false, 0);
        if let Some(hole) = self.holes.values_mut().find(|hole| hole.unnamed.contains(&path)) {
            hole.unnamed.remove(&path);
            hole.objects.push((milvus, name.clone()));
            state = State::Given;
        }
        let open = PendingObject { name, milvus, since, until, was_needed, state, given, passed_over, again, misses };
        if state == State::Waiting {
            *self.holding.entry(since).or_default() += 1;
            self.queue.insert(open.turn(&path));
        }
        self.open.insert(path, open);
    }

    /// Extends the need of an object to an older revision.
    fn hold_since(&mut self, path: &str, since: Revision) {
        let Some(open) = self.open.get_mut(path).filter(|open| since < open.since) else { return };
        let (turn, before) = (open.turn(path), std::mem::replace(&mut open.since, since));
        if self.queue.remove(&turn) {
            self.queue.insert(open.turn(path));
        }
        if open.state != State::Given && !open.given {
            *self.holding.entry(since).or_default() += 1;
            self.release(before);
        }
    }

    /// The next objects to copy, at most `max`. Each is returned once until its outcome is reported.
    pub fn take(&mut self, max: usize) -> Vec<Wanted> {
        let mut wanted = Vec::new();
        while wanted.len() < max
            && let Some((.., path)) = self.queue.pop_first()
        {
            if let Some(open) = self.open.get_mut(&path) {
                open.state = State::Copying;
                let what = match (open.name.is_document(), open.name.is_folder()) {
                    (true, _) => What::Document,
                    (_, true) => What::Folder,
                    _ => What::Object,
                };
                let now = Version { timeline: self.timeline, revision: self.now };
                let before = self.contents.get(&path).filter(|_| open.again);
                let before = before.map(|had| Before { sha256: had.sha256, next: had.next(now) });
                wanted.push(Wanted { path, what, before });
            }
        }
        wanted
    }

    /// The object is in the archive's bucket, but not recorded yet.
    pub fn copied(&mut self, path: &str) {
        if let Some(open) = self.open.get_mut(path) {
            open.state = State::Copied;
        }
    }

    /// The revisions that reference an object, for its index entry: the first, and the last once known.
    pub fn uses(&self, path: &str) -> Option<(Revision, Option<Revision>)> {
        self.open.get(path).map(|open| (open.since, open.until))
    }

    /// The object is recorded durably, as referenced up to `until`; `files` is the content of a directory.
    pub fn recorded(&mut self, path: &str, until: Option<Revision>, files: Vec<String>) {
        let Some(open) = self.close(path) else { return };
        if path.ends_with('/') {
            let named = open.until.is_none();
            self.recorded.extend(files.iter().map(|file| (file.clone(), named)));
            self.folders.insert(path.to_owned(), files);
        }
        self.recorded.insert(path.to_owned(), open.until.is_none());
        self.note_use(path, open.since);
        match (until, open.until) {
            (None, Some(to)) => self.marks.push(IndexUpdate::Released { path: path.to_owned(), to }),
            (Some(_), None) => self.mark_used(path.to_owned(), open.since),
            _ => {}
        }
    }

    /// The content still matches the recorded one.
    pub fn unchanged(&mut self, path: &str) {
        let Some(open) = self.close(path) else { return };
        let was_used = self.recorded.insert(path.to_owned(), open.until.is_none()).unwrap_or_default();
        if !was_used {
            self.mark_used(path.to_owned(), open.since);
        }
        if let Some(to) = open.until {
            self.marks.push(IndexUpdate::Released { path: path.to_owned(), to });
        }
    }

    /// Removes a pending object, so that it no longer delays revisions.
    fn close(&mut self, path: &str) -> Option<PendingObject> {
        let open = self.open.remove(path)?;
        self.lists.remove(path);
        self.queue.remove(&open.turn(path));
        if open.state != State::Given && !open.given {
            self.release(open.since);
        }
        Some(open)
    }

    /// The copy failed with a transient error; the object is queued again.
    pub fn failed(&mut self, path: &str) {
        if let Some(open) = self.open.get_mut(path) {
            open.state = State::Waiting;
            self.queue.insert(open.turn(path));
        }
    }

    /// The source bucket does not have the object.
    pub fn not_found(&mut self, path: &str) -> Verdict {
        let Some(open) = self.open.get_mut(path) else { return Verdict::NotNeeded };
        if open.given {
            open.state = State::Given;
            return Verdict::NotNeeded;
        }
        if open.again && self.recorded.get(path) == Some(&true) {
            // the source lost it, but the archive has it and everything that it lists
            self.unchanged(path);
            return Verdict::NotNeeded;
        }
        open.misses += 1;
        let need = self.milvus[open.milvus].need(&open.name);
        let is_extra = need == Some(LossImpact::Rebuilt) && !open.was_needed;
        if open.misses < MISSES_UNTIL_LOST && !is_extra {
            return Verdict::Again;
        }
        let (from, now, until, was_needed) = (open.since, self.now, open.until, open.was_needed);
        open.state = State::Given;
        self.release(from);
        let gone = "the object was gone before it could be copied";
        let (to, cause) = match (need, until) {
            (Some(LossImpact::Required), _) => (None, format!("{gone}, and the metadata still needs it")),
            _ if !was_needed => {
                if let Some(open) = self.open.get_mut(path) {
                    open.passed_over = true;
                }
                return Verdict::NotNeeded;
            }
            (None, Some(until)) => (Some(until.max(from)), format!("{gone}; later revisions do not name it")),
            _ => (Some(now), format!("{gone}; by now the metadata does not need it any more")),
        };
        Verdict::Hole(NewHole { from, to, cause, objects: vec![path.to_owned()] })
    }

    fn release(&mut self, since: Revision) {
        if let Some(count) = self.holding.get_mut(&since) {
            *count -= 1;
            if *count == 0 {
                self.holding.remove(&since);
            }
        }
    }

    /// Takes over from an earlier tracker after a gap: unrecorded objects of older revisions stay requested.
    pub fn adopt(&mut self, old: ObjectTracker) {
        for (path, open) in old.open {
            if open.state == State::Given || self.recorded.contains_key(&path) {
                continue;
            }
            if let Some(known) = self.open.get_mut(&path) {
                known.was_needed |= open.was_needed;
                self.hold_since(&path, open.since);
            } else {
                *self.holding.entry(open.since).or_default() += 1;
                let until = open.until.or(Some(old.now));
                let open = PendingObject { until, state: State::Waiting, misses: 0, ..open };
                self.queue.insert(open.turn(&path));
                self.open.insert(path, open);
            }
        }
    }

    /// The last revision up to which all referenced objects are recorded or known to be missing; at most the last
    /// processed revision.
    pub fn mirrored_to(&self) -> Revision {
        match self.holding.first_key_value() {
            Some((since, _)) => Revision(since.0 - 1),
            None => self.now,
        }
    }

    /// Objects waiting or being copied.
    pub fn open_count(&self) -> usize {
        self.holding.values().sum()
    }

    /// Whether only index updates, and no copies, delay revisions.
    pub fn waits_for_marks_only(&self) -> bool {
        self.open.is_empty() && !self.holding.is_empty()
    }

    /// Objects waiting to be returned by [`ObjectTracker::take`].
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// The current references of each Milvus instance.
    pub fn references(&self) -> &[References] {
        &self.milvus
    }
}

impl PendingObject {
    fn turn(&self, path: &str) -> CopyPriority {
        (!self.name.is_urgent(), self.since, path.to_owned())
    }
}

fn apply(references: &mut References, event: &Event) -> eyrie_milvus::Change {
    match event {
        Event::Put { key, value, .. } => references.put(key, value),
        Event::Delete { key } => references.delete(key),
    }
}
