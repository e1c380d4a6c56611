//! Objects that are requested and not recorded yet, and the revisions that wait for them.

use eyrie_catalog::Revision;
use eyrie_catalog::names::Version;
use eyrie_milvus_formats::ObjectName;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::object::is_written_again;
use serde::{Deserialize, Serialize};

use super::{Before, Content, MISSES_UNTIL_LOST, ObjectTracker, Wanted, What};

/// The urgency of a copy, the first revision that needs the object, and the object's path.
pub(super) type CopyPriority = (Urgency, Revision, String);

/// The order of copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Urgency {
    Urgent,
    Usual,
    Postponed,
}

/// A referenced object that is not recorded yet, or that is compared with the source again.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct PendingObject {
    pub(super) name: ObjectName,
    pub(super) milvus: usize,
    pub(super) collection: Option<CollectionId>,
    /// The object's size in bytes according to the metadata.
    pub(super) len: Option<u64>,
    /// The first known revision that references it.
    pub(super) since: Revision,
    /// The last revision that has written a reference to it.
    pub(super) named_at: Revision,
    /// The last revision that references it, once known.
    pub(super) until: Option<Revision>,
    /// The last revision that needs it, if a later one has dropped its segment or index.
    pub(super) needed_until: Option<Revision>,
    /// Whether any of these revisions needs it.
    pub(super) was_needed: bool,
    pub(super) state: State,
    /// Whether revisions from `since` on wait for it.
    pub(super) is_holding: bool,
    /// Not found or postponed, and the newest revision does not need it.
    pub(super) is_passed_over: bool,
    /// Milvus had replaced it before it was requested. It is copied after all others, and no revision waits for it.
    pub(super) is_postponed: bool,
    pub(super) trust: Trust,
    /// Number of "not found" results.
    pub(super) misses: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    Waiting,
    Copying,
    Copied,
    /// Not found; it is not requested until it is needed or checked again.
    Missing,
}

/// Whether the archived content of the same name may stand in for an object that the source does not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Trust {
    /// The name may stand for another content now.
    None,
    /// After all attempts have failed.
    IfAbsent,
    /// At once: the reference has not changed since the content was archived.
    Full,
}

impl PendingObject {
    /// An object that is not requested yet.
    pub(super) fn new(milvus: usize, name: ObjectName, since: Revision) -> Self {
        Self {
            name,
            milvus,
            collection: None,
            len: None,
            since,
            named_at: since,
            until: None,
            needed_until: None,
            was_needed: false,
            state: State::Waiting,
            is_holding: false,
            is_passed_over: false,
            is_postponed: false,
            trust: Trust::None,
            misses: 0,
        }
    }

    /// The last revision that needs it, if that is known.
    pub(super) fn last_needed(&self) -> Option<Revision> {
        self.needed_until.into_iter().chain(self.until).min()
    }

    /// Whether an object of another size than the stated one is refused. `archived` is the recorded content of its name.
    fn requires_len(&self, path: &str, archived: Option<&Content>) -> bool {
        // The source has changed a content that the keys confirm.
        let is_confirmed = self.trust == Trust::Full && archived.is_some_and(|content| self.len == Some(content.len));
        // The source may have the content of a later revision, which gets a moment to arrive.
        let may_be_later = is_written_again(path) && (self.until.is_some() || self.misses + 1 < MISSES_UNTIL_LOST);
        !self.name.is_document() && (is_confirmed || may_be_later)
    }

    pub(super) fn turn(&self, path: &str) -> CopyPriority {
        let urgency = if self.is_postponed {
            Urgency::Postponed
        } else if self.name.is_urgent() {
            Urgency::Urgent
        } else {
            Urgency::Usual
        };
        (urgency, self.since, path.to_owned())
    }
}

impl ObjectTracker {
    /// The next objects to copy, at most `max`. Each is returned once until its outcome is reported.
    pub fn take(&mut self, max: usize) -> Vec<Wanted> {
        self.compare_rewritten();
        let mut wanted = Vec::new();
        while wanted.len() < max
            && let Some((.., path)) = self.queue.pop_first()
        {
            let is_deferred = self.defer(&path);
            let Some(open) = self.open.get_mut(&path) else { continue };
            open.state = State::Copying;
            if is_deferred {
                continue;
            }
            let what = match (open.name.is_document(), open.name.is_folder()) {
                (true, _) => What::Document,
                (_, true) => What::Folder,
                _ => What::Object,
            };

            let now = Version { timeline: self.timeline, revision: self.now };
            let content = self.recorded.get(&path).and_then(|known| known.content);
            // a damaged file that is in use is repaired; any other is not used again
            let is_usable = |had: &Content| !had.is_damaged || open.trust == Trust::Full;
            let before =
                content.as_ref().map(|had| Before { hash: is_usable(had).then_some(had.hash), next: had.next(now) });
            let is_last_attempt = open.is_holding && open.misses + 1 >= MISSES_UNTIL_LOST;
            let requires_len = open.requires_len(&path, content.as_ref());
            let takes_cut = is_last_attempt && open.was_needed && content.is_none();
            let len = if what == What::Object { open.len } else { None };
            wanted.push(Wanted { path, what, before, len, requires_len, takes_cut });
        }
        wanted
    }

    /// The object that [`ObjectTracker::take`] would return next.
    pub(crate) fn next_waiting(&self) -> Option<String> {
        self.queue.first().map(|(.., path)| path)
    }

    /// Accepts an existing copy for a waiting object that the index does not have. It then counts as
    /// [copied](ObjectTracker::copied).
    pub(crate) fn take_as_copied(&mut self, path: &str) -> bool {
        let Some(open) = self.open.get_mut(path) else { return false };
        let is_accepted = open.state == State::Waiting && !open.name.is_document() && !self.recorded.contains_key(path);
        if is_accepted {
            open.state = State::Copied;
            self.queue.remove(&open.turn(path));
        }
        is_accepted
    }

    /// The object is in the archive's bucket, but not recorded yet.
    pub fn copied(&mut self, path: &str) {
        if let Some(open) = self.open.get_mut(path) {
            open.state = State::Copied;
        }
    }

    /// The copy failed; the object is queued again.
    pub fn failed(&mut self, path: &str) {
        if let Some(open) = self.open.get_mut(path).filter(|open| open.state == State::Copying) {
            open.state = State::Waiting;
            self.queue.insert(open.turn(path));
        }
    }

    /// Whether the metadata, as it is now, allows a pending object to have this size.
    pub(crate) fn allows_len(&self, path: &str, len: u64) -> bool {
        let Some(open) = self.open.get(path) else { return true };
        open.len.is_none_or(|stated| stated == len) || !open.requires_len(path, self.content(path).as_ref())
    }

    /// The revisions that reference an object, for its index entry: the first, and the last once known.
    pub(crate) fn uses(&self, path: &str) -> Option<(Revision, Option<Revision>)> {
        self.open.get(path).map(|open| (open.since, open.until))
    }

    /// The last revision up to which all referenced objects are recorded or known to be missing; at most the last
    /// processed revision.
    pub fn mirrored_to(&self) -> Revision {
        self.holding.first_key_value().map_or(self.now, |(since, _)| since.before())
    }

    /// Objects waiting or being copied.
    pub(crate) fn open_count(&self) -> usize {
        self.holding.values().sum()
    }

    /// Objects waiting to be returned by [`ObjectTracker::take`].
    pub(crate) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Requests an object; revisions from its first one on wait for it.
    pub(super) fn request(&mut self, path: String, open: PendingObject) {
        let open = PendingObject { is_holding: true, is_passed_over: false, is_postponed: false, misses: 0, ..open };
        self.hold(open.since);
        if open.state == State::Waiting {
            self.queue.insert(open.turn(&path));
        }
        if open.name.is_document() {
            self.open_documents.insert(path.clone());
        }
        self.open.insert(path, open);
    }

    /// Lets revisions proceed without a replaced object that was just requested, unless the archive knows its name.
    pub(super) fn postpone(&mut self, path: &str) {
        let is_known = self.recorded.contains_key(path) || self.absences.objects.contains_key(path);
        let is_new = |open: &&mut PendingObject| open.state == State::Waiting && !open.was_needed && !is_known;
        let Some(open) = self.open.get_mut(path).filter(is_new) else { return };

        self.queue.remove(&open.turn(path));
        open.is_postponed = true;
        open.is_passed_over = true;
        self.queue.insert(open.turn(path));
        self.stop_holding(path);
        self.retrying.insert(path.to_owned());
    }

    /// Requests a missing or postponed object again, for the revisions from `since` on.
    pub(super) fn restart(&mut self, path: &str, since: Revision) {
        let Some(open) = self.remove(path) else { return };
        let state = if open.state == State::Missing { State::Waiting } else { open.state };
        self.request(path.to_owned(), PendingObject { since, state, ..open });
    }

    /// Extends the need of an object to an older revision.
    pub(super) fn hold_since(&mut self, path: &str, since: Revision) {
        let Some(open) = self.open.get_mut(path).filter(|open| since < open.since) else { return };
        let turn = open.turn(path);
        let before = std::mem::replace(&mut open.since, since);
        if self.queue.remove(&turn) {
            self.queue.insert(open.turn(path));
        }
        if open.is_holding {
            self.hold(since);
            self.release(before);
        } else if open.was_needed {
            self.absences.extend(path, before, since);
        }
    }

    /// Lets revisions proceed without the object.
    pub(super) fn stop_holding(&mut self, path: &str) {
        if let Some(open) = self.open.get_mut(path)
            && std::mem::take(&mut open.is_holding)
        {
            let since = open.since;
            self.release(since);
            self.end_deferral(path);
        }
    }

    /// Removes a pending object that the archive has now.
    pub(super) fn close(&mut self, path: &str) -> Option<PendingObject> {
        let open = self.remove(path)?;
        self.lists.remove(path);
        self.absences.found(path, open.since, open.until);
        Some(open)
    }

    fn remove(&mut self, path: &str) -> Option<PendingObject> {
        self.stop_holding(path);
        self.retrying.remove(path);
        self.open_documents.remove(path);
        self.set_aside.remove(path);
        let open = self.open.remove(path)?;
        self.queue.remove(&open.turn(path));
        Some(open)
    }

    /// Makes the revisions from `since` on wait until [`ObjectTracker::release`].
    pub(super) fn hold(&mut self, since: Revision) {
        *self.holding.entry(since).or_default() += 1;
    }

    pub(super) fn release(&mut self, since: Revision) {
        if let Some(count) = self.holding.get_mut(&since) {
            *count -= 1;
            if *count == 0 {
                self.holding.remove(&since);
            }
        }
    }
}
