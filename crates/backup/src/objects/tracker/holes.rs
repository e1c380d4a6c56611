//! Revision ranges with missing objects, or with metadata that can't be interpreted.

use std::collections::BTreeSet;

use eyrie_archive::{Revision, Seq};
use eyrie_milvus::{LossImpact, ObjectName, References};

use super::{NewHole, ObjectTracker, OpenHole, State};

impl ObjectTracker {
    /// Registers a range of an earlier run that is still open. Its objects are not checked again before
    /// [`ObjectTracker::recheck`].
    pub fn known_hole(&mut self, hole: Seq, objects: &[String]) {
        if objects.is_empty() {
            self.unparsed_at = Some(self.now);
            self.watch_parse_error(hole);
            return;
        }
        self.watch_hole(hole, objects);
        for path in objects {
            let Some(open) = self.open.get_mut(path).filter(|open| open.state == State::Waiting) else { continue };
            open.state = State::Given;
            let since = open.since;
            let turn = open.turn(path);
            self.queue.remove(&turn);
            self.release(since);
        }
    }

    /// Tracks the end of a recorded range that is still open.
    pub fn watch_hole(&mut self, hole: Seq, objects: &[String]) {
        let name = |path: &String| self.open.get(path).map(|open| (open.milvus, open.name.clone()));
        let unnamed = objects.iter().filter(|path| name(path).is_none()).cloned().collect();
        let objects = objects.iter().filter_map(name).collect();
        self.holes.insert(hole, OpenHole { objects, unnamed, is_parse_error: false });
    }

    /// Returns a range if the metadata contains something unsupported: from this revision on, missing objects can't be
    /// determined.
    pub fn new_parse_error(&mut self) -> Option<NewHole> {
        let first = self.milvus.iter().find_map(|references| references.unparsed_keys().next())?;
        let cause = format!("the metadata is not understood, so objects may be missing: {first}");
        let since = self.unparsed_since.take();
        // a document that was read late: the problem also affects revisions before the recorded range
        let to = match self.unparsed_at {
            Some(known) if since.is_some_and(|since| since < known) => Some(known.before()),
            Some(_) => return None,
            None => None,
        };
        let from = since.unwrap_or(self.now);
        self.unparsed_at = Some(from);
        Some(NewHole { from, to, cause, objects: Vec::new() })
    }

    /// Tracks the end of the range of [`ObjectTracker::new_parse_error`] after it was recorded.
    pub fn watch_parse_error(&mut self, hole: Seq) {
        self.holes.insert(hole, OpenHole { objects: Vec::new(), unnamed: BTreeSet::new(), is_parse_error: true });
    }

    /// Ranges that end with the revision before the latest one, since nothing needs their objects any more.
    pub fn closed_holes(&mut self) -> Vec<(Seq, Revision)> {
        if self.holes.is_empty() {
            return Vec::new();
        }
        let unread = self.milvus.iter().any(References::has_unread);
        let unparsed_at = self.milvus.iter().any(|references| references.unparsed_keys().next().is_some());
        let needed =
            |(milvus, name): &(usize, ObjectName)| self.milvus[*milvus].need(name) == Some(LossImpact::Required);
        let closes = |hole: &OpenHole| match hole.is_parse_error {
            true => !unparsed_at && !unread,
            false => !hole.objects.iter().any(needed) && (!unread || hole.unnamed.is_empty()),
        };
        let closed: Vec<Seq> = self.holes.iter().filter(|(_, hole)| closes(hole)).map(|(seq, _)| *seq).collect();
        for seq in &closed {
            if self.holes.remove(seq).is_some_and(|hole| hole.is_parse_error) {
                self.unparsed_at = None;
            }
        }
        closed.into_iter().map(|seq| (seq, Revision(self.now.0 - 1))).collect()
    }

    /// Requests missing objects again that are still referenced: part of a reconciliation.
    pub fn recheck(&mut self) {
        for (path, open) in &mut self.open {
            let named = self.milvus[open.milvus].need(&open.name).is_some();
            if open.state == State::Given && named {
                (open.state, open.given) = (State::Waiting, true);
                self.queue.insert(open.turn(path));
            }
        }
    }

    /// Ranges whose objects are now all recorded.
    pub fn healed_holes(&mut self) -> Vec<Seq> {
        let path = |milvus: usize, name: &ObjectName| name.path(self.milvus[milvus].objects_at());
        // a pending document was copied once, but not everything that it lists
        let is_there = |path: &str| self.recorded.contains_key(path) && !self.open.contains_key(path);
        let there = |(milvus, name): &(usize, ObjectName)| is_there(&path(*milvus, name));
        let healed: Vec<Seq> = self
            .holes
            .iter()
            .filter(|(_, hole)| !hole.is_parse_error && !hole.objects.is_empty() && hole.unnamed.is_empty())
            .filter(|(_, hole)| hole.objects.iter().all(there))
            .map(|(seq, _)| *seq)
            .collect();
        healed.iter().for_each(|seq| drop(self.holes.remove(seq)));
        healed
    }
}
