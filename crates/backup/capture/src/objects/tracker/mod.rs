//! Tracks which objects must be copied, since which revision, and up to which revision all are archived. Pure: takes
//! events and outcomes, returns decisions.
//!
//! ```text
//! event ─▶ References ─▶ first reference ─▶ waiting ─▶ copying ─▶ copied ─▶ recorded (in the index)
//!                                                  └──▶ not found ─▶ missing, from its first revision to its last
//! ```
//! A document (`documents.rs`) is parsed when it is copied; the objects it lists are needed since the same revision.
//!
//! While metadata is not understood, objects without a reference are requested too (`unexplained.rs`). So they are
//! while a required object lies elsewhere (`elsewhere.rs`).
//!
//! A revision is recoverable if no object that it references is waiting, being copied, or copied but not recorded. Objects
//! that Milvus had replaced before the tracking began do not count, and are copied last. A
//! missing object makes exactly the revisions unrecoverable that need it; where these are not known exactly, it may be
//! more, never fewer.
//!
//! A name does not identify a content. It does so only while the tracked history references it without a break; in
//! every other case, the archived content is compared with the source's.

mod decisions;
mod documents;
mod elsewhere;
mod holes;
mod known;
mod missing;
mod partial;
mod pending;
mod proofs;
mod recorded;
mod revisions;
mod unexplained;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use eyrie_catalog::{Revision, TimelineId};
use eyrie_milvus_formats::object::is_written_again;
use eyrie_milvus_formats::{LossImpact, ObjectRef, References};
use eyrie_paged::{PagedMap, PagedSet};

pub use self::decisions::{Before, History, Wanted, What};
pub(crate) use self::decisions::{IndexUpdate, MISSES_UNTIL_LOST, Miss, Retry};
use self::elsewhere::Elsewhere;
pub(crate) use self::holes::Absences;
pub use self::known::Known;
use self::known::Recorded;
pub(crate) use self::known::{Basis, Content};
pub use self::missing::Recheck;
use self::partial::{Partial, is_replaced_log};
use self::pending::{CopyPriority, PendingObject, State, Trust};
pub(crate) use self::recorded::RecordedFiles;
pub(crate) use self::revisions::ReadRevision;
use self::unexplained::Unexplained;
pub(crate) use self::unexplained::{FullListing, Stamp};

/// The state of all objects while a source is watched.
#[derive(Debug, Default)]
pub struct ObjectTracker {
    milvus: Vec<References>,
    timeline: TimelineId,
    /// The first tracked revision.
    began_at: Revision,
    /// How that relates to what the archive has.
    history: History,
    /// The revision of the references.
    now: Revision,
    /// Objects in the index.
    recorded: PagedMap<String, Recorded>,
    /// Since when the index marks recorded objects as referenced, if an unread document of an older revision may list
    /// them too.
    used_since: PagedMap<String, Revision>,
    /// The first revision that was not complete when `used_since` was last reduced.
    oldest_waiting: Option<Revision>,
    /// The objects in use whose files were known to be damaged at the start.
    pub(super) damaged: Vec<String>,
    /// The files of recorded directories that this run copied.
    folders: BTreeMap<String, Vec<String>>,
    /// Pending updates of recorded objects in the index.
    marks: Vec<IndexUpdate>,
    open: PagedMap<String, PendingObject>,
    /// The documents in `open`.
    open_documents: BTreeSet<String>,
    /// Includes the objects in `open` that are missing.
    set_aside: PagedSet<String>,
    /// What pending documents list. A document is recorded with the last object that it lists, so that a recorded one
    /// is complete.
    lists: HashMap<String, Vec<String>>,
    /// Waiting objects by their first revision: the oldest first, since they delay the most revisions. Urgent ones
    /// precede all others.
    queue: PagedSet<CopyPriority>,
    /// Number of objects per first revision that are neither recorded nor missing.
    holding: BTreeMap<Revision, usize>,
    /// References that were written again while their object was being copied; they are compared afterwards.
    rewritten: Vec<(usize, ObjectRef, Revision)>,
    absences: Absences,
    /// Objects that delay no revision, but the end of a run: missing ones that are being tried again, and postponed ones.
    retrying: PagedSet<String>,
    /// Whether objects that the index marks as in use without a reference still have to be released. This waits until
    /// all initial documents are read.
    is_release_pending: bool,
    /// Set while `recorded` has only a part of the index.
    partial: Option<Partial>,
    unexplained: Unexplained,
    elsewhere: Elsewhere,
}

impl ObjectTracker {
    /// A tracker that knows the archive's index and no metadata yet.
    pub fn new(milvus: Vec<References>, known: Known) -> Self {
        let Known { timeline, recorded, used_since, damaged, absences } = known;
        let elsewhere = Elsewhere::new(&milvus);
        Self { milvus, timeline, recorded, used_since, damaged, absences, elsewhere, ..Self::default() }
    }

    /// Requests all objects that are referenced at this revision, which is that of the references.
    pub fn begin(&mut self, at: Revision, history: History) {
        self.began_at = at;
        self.history = history;
        self.now = at;
        let is_first = self.recorded.is_empty();

        let all = std::mem::take(&mut self.milvus);
        for (milvus, references) in all.iter().enumerate() {
            let in_use = references.find_dropped_in_use();
            for object in references.iter() {
                let replaced = references.is_replaced(&object, &in_use).then(|| object.path.clone());
                if history == History::AfterGap && is_written_again(&object.path) && self.holds(&object.path) {
                    self.open_up(milvus, object, at);
                } else if is_first || !is_replaced_log(&object) || self.holds(&object.path) {
                    self.want(milvus, object, at);
                }
                if let Some(path) = replaced {
                    self.postpone(&path);
                }
            }
        }
        self.milvus = all;

        self.is_release_pending = true;
        if self.may_use_other_folders() && self.recorded.keys().any(|path| self.is_second_name(&path)) {
            self.await_search();
        }
        self.note_doubt(at, true);
        self.release_unnamed();
        self.resume_absences(history == History::Continuous);
    }

    /// The timeline began with a restore, which brought all references but these. If the source lacks one of the
    /// others, the archive's only content of that name is the right one. Call it after [`ObjectTracker::begin`].
    pub(crate) fn inherit_all_but(&mut self, referenced_anew: &BTreeSet<String>) {
        for (path, open) in self.open.clone().into_iter().filter(|(_, open)| open.trust == Trust::None) {
            let is_only_version = self.content(&path).is_some_and(|content| content.version.is_none());
            if is_only_version && !is_written_again(&path) && !referenced_anew.contains(&path) {
                self.open.insert(path, PendingObject { trust: Trust::IfAbsent, ..open });
            }
        }
    }

    /// Makes all tracked revisions wait for [`ObjectTracker::compare_modified`].
    pub(crate) fn await_listing(&mut self) {
        self.hold(self.began_at);
    }

    /// Compares the objects with the archive that were written at the source while its history was not followed;
    /// all objects, if these are not known.
    pub(crate) fn compare_modified(&mut self, paths: Option<&PagedSet<String>>) {
        let all = std::mem::take(&mut self.milvus);
        let objects = all.iter().enumerate().flat_map(|(at, one)| one.iter().map(move |object| (at, object)));
        let is_any_modified = paths.is_none_or(|paths| !paths.is_empty());
        for (milvus, object) in objects.take_while(|_| is_any_modified) {
            // what this run has copied is up to date
            let is_stale = |known: &Recorded| known.is_used && known.replaces_at < Some(self.began_at);
            if paths.is_none_or(|paths| paths.contains(&object.path))
                && self.recorded.read(&object.path, is_stale) == Some(true)
                && !self.open.contains_key(&object.path)
            {
                self.open_up(milvus, object, self.began_at);
            }
        }
        self.milvus = all;
        self.release(self.began_at);
    }

    /// Forgets what is pending, since the timeline has ended: the next tracker adopts nothing.
    pub(crate) fn abandon(&mut self) {
        self.open.clear();
        self.open_documents.clear();
        self.unexplained = Unexplained::default();
        self.elsewhere = Elsewhere::default();
    }

    /// Takes over from an earlier tracker after a gap: unrecorded objects of older revisions stay requested.
    pub fn adopt(&mut self, old: ObjectTracker) {
        if let Some(since) = old.unexplained.first_waiting() {
            self.await_full_listing(since);
        }
        for (path, open) in old.open.into_iter().filter(|(_, open)| open.is_holding) {
            if let Some(known) = self.open.get_mut(&path) {
                known.was_needed |= open.was_needed;
                if known.is_postponed && open.was_needed {
                    known.needed_until = open.last_needed().or(Some(old.now));
                    self.restart(&path, open.since);
                }
                self.hold_since(&path, open.since);
            } else if !self.is_marked_used(&path) {
                let until = open.until.or(Some(old.now));
                self.request(path, PendingObject { until, state: State::Waiting, ..open });
            }
        }
    }

    /// The last processed revision.
    pub(crate) fn tracked_to(&self) -> Revision {
        self.now
    }

    /// The current references of each Milvus instance.
    pub fn references(&self) -> &[References] {
        &self.milvus
    }

    /// Releases objects that lost their last reference before this run. Waits until all documents are read, since these
    /// may reference them.
    fn release_unnamed(&mut self) {
        let is_undecided = self.milvus.iter().any(References::has_unread) || self.unexplained.is_undecided();
        if is_undecided || self.elsewhere.is_undecided() || !std::mem::take(&mut self.is_release_pending) {
            return;
        }
        let used = self.recorded.iter().filter(|(path, known)| known.is_used && !self.unexplained.contains(path));
        let mut unnamed: PagedSet<String> = used.map(|(path, _)| path).collect();
        if unnamed.is_empty() {
            return;
        }
        let mut folders = Vec::new();
        for object in self.milvus.iter().flat_map(References::iter) {
            unnamed.remove(object.path.as_str());
            if object.path.ends_with('/') {
                folders.push(object.path);
            }
        }

        for path in unnamed.into_iter().filter(|path| !folders.iter().any(|folder| path.starts_with(folder))) {
            self.release_recorded(&path, self.now);
        }
    }

    /// Handles the loss of an object's last reference.
    fn unname(&mut self, path: &str, to: Revision) {
        let Some(open) = self.open.get_mut(path) else { return self.release_recorded(path, to) };
        open.until.get_or_insert(to.max(open.since));
        if open.state == State::Missing {
            self.set_aside(path);
        }
    }

    /// Requests an object whose segment or index was created after it, and that was skipped as missing before.
    fn need(&mut self, path: &str, since: Revision) {
        let Some(open) = self.open.get_mut(path) else { return };
        open.was_needed = true;
        open.needed_until = None;
        if open.is_passed_over {
            self.restart(path, since);
        }
    }

    /// Handles a first reference to an object.
    fn want(&mut self, milvus: usize, object: ObjectRef, since: Revision) {
        if self.unexplained.explain(&object.path) {
            // a listing has found it before its key was written, perhaps half written
            self.want(milvus, object.clone(), since);
            return self.compare_again(milvus, object, since);
        }

        // Documents are read in every run, since nothing else stores what they list.
        let is_same = |known: &Recorded| {
            let is_tracked = known.is_used || known.used_to >= Some(since);
            let may_be_meant = |content: &Content| content.may_be_meant(&object.path, object.size);
            is_tracked && !object.name.may_be_replaced() && known.content.as_ref().is_none_or(may_be_meant)
        };
        let is_pending = self.open.contains_key(&object.path);
        if let Some(open) = self.open.get_mut(&object.path).filter(|open| open.is_holding && open.until.is_some())
            && (open.state != State::Waiting || open.len != object.size)
        {
            // referenced again before its first copy is recorded
            open.until = None;
            open.needed_until = None;
            open.was_needed |= object.need == LossImpact::Required;
            self.hold_since(&object.path, since);
            return self.compare_again(milvus, object, since);
        }
        let Some(known) = self.recorded.get(&object.path).filter(|known| !is_pending && is_same(known)) else {
            return self.open_up(milvus, object, since);
        };

        if known.is_used {
            self.use_since(&object.path, since);
        } else {
            self.recorded.insert(object.path.clone(), Recorded { is_used: true, ..known });
            self.mark_used(object.path, since);
        }
    }

    /// Handles a key that was written again with a reference whose content may have changed.
    fn compare_again(&mut self, milvus: usize, object: ObjectRef, since: Revision) {
        let Some(open) = self.open.get_mut(&object.path) else {
            return if self.is_marked_used(&object.path) {
                self.open_up(milvus, object, since)
            };
        };
        open.named_at = open.named_at.max(since);
        if matches!(open.state, State::Copying | State::Copied) {
            self.hold(since);
            return self.rewritten.push((milvus, object, since));
        }
        if open.len == object.size {
            return;
        }

        // The earlier revisions state another size for a name that is written again, so they mean another content.
        if is_written_again(&object.path) && open.len.is_some() && object.size.is_some() && open.since < since {
            let earlier = open.clone();
            self.note_superseded(&object.path, &earlier, since.before());
            self.restart(&object.path, since);
        }
        self.open_up(milvus, object, since);
    }

    /// Compares the objects that were written again during their copy, once that has ended.
    fn compare_rewritten(&mut self) {
        for (milvus, object, since) in std::mem::take(&mut self.rewritten) {
            self.release(since);
            self.compare_again(milvus, object, since);
        }
    }

    /// Requests a copy, or a comparison if the archive has that name.
    fn open_up(&mut self, milvus: usize, object: ObjectRef, since: Revision) {
        let ObjectRef { name, path, collection, size: len, need, .. } = object;
        let was_needed = need == LossImpact::Required;
        if name.is_document() {
            self.open_documents.insert(path.clone());
        }
        let Some(open) = self.open.get_mut(&path) else {
            // the catalog may call the newest revision complete already, so a run would end before the outcome
            if self.content(&path).is_some_and(|content| content.is_zeroed) {
                self.retrying.insert(path.clone());
            }
            let trust = self.trust(&path);
            let open = PendingObject { collection, len, was_needed, trust, ..PendingObject::new(milvus, name, since) };
            return self.request(path, open);
        };

        // referenced again: earlier revisions still need it
        open.named_at = open.named_at.max(since);
        let was_queued = self.queue.remove(&open.turn(&path));
        (open.milvus, open.name, open.collection, open.len) = (milvus, name, collection, len);
        if was_queued {
            self.queue.insert(open.turn(&path));
        }
        open.was_needed |= was_needed;
        if was_needed {
            open.needed_until = None;
        }
        let was_unreferenced = open.until.take().is_some();
        if !open.is_holding && (was_unreferenced || was_needed && open.is_passed_over) {
            self.restart(&path, since);
        }
        self.hold_since(&path, since);
    }

    /// Whether the archived content of a name can stand in for the source's.
    fn trust(&self, path: &str) -> Trust {
        if self.is_marked_used(path) { Trust::Full } else { Trust::None }
    }
}
