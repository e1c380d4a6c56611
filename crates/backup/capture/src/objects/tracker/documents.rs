//! Documents: objects that list other objects, which are then copied as if the metadata referenced them.

use eyrie_catalog::Revision;
use eyrie_milvus_formats::object::may_change;
use eyrie_milvus_formats::{LossImpact, ObjectName, ObjectRef};

use super::holes::UnnamedKind;
use super::{IndexUpdate, ObjectTracker, PendingObject, State};

impl ObjectTracker {
    /// Processes the content of a document that [`ObjectTracker::take`] returned; call it before reporting the outcome.
    /// `is_new`: the archive did not have that content.
    pub fn read_document(&mut self, path: &str, bytes: &[u8], is_new: bool) {
        let Some(open) = self.open.get(path) else { return };
        let references = &mut self.milvus[open.milvus];
        if references.get(&open.name).is_none() {
            return self.read_outdated(path, &open, bytes);
        }
        let objects_at = references.objects_at().clone();
        let had_trouble = references.unparsed_keys().count();
        let change = references.read_document(&open.name, bytes);
        let is_unparsed = references.unparsed_keys().count() > had_trouble;
        // An index that is rebuilt under the same name has another content only with another manifest, or on another
        // timeline.
        let check = is_new || !self.recorded.get(path).is_some_and(|known| known.is_used);
        self.lists.insert(path.to_owned(), references.listed(&open.name).map(|object| object.path).collect());
        let had = |object: &ObjectRef| check && may_change(&object.path) && self.recorded.contains_key(&object.path);
        let again: Vec<ObjectRef> = references.listed(&open.name).filter(had).collect();
        for name in change.removed {
            self.unname(&name.path(&objects_at), self.now);
        }
        for object in again {
            self.open_up(open.milvus, object, open.since);
        }
        for object in change.needed {
            self.need(&object.path, open.since);
        }
        for object in change.added {
            let replaced = (open.is_postponed && object.need != LossImpact::Required).then(|| object.path.clone());
            self.want(open.milvus, object, open.since);
            if let Some(path) = replaced {
                self.postpone(&path);
            }
        }
        for file in self.lists.get(path).cloned().unwrap_or_default() {
            // a document of a later revision that was read before this one may list it, too
            self.use_since(&file, open.since);
            if open.was_needed {
                // revisions that needed the document also need all that it lists, even if its segment was dropped since
                self.need(&file, open.since);
            }
        }
        if is_unparsed {
            self.note_doubt(open.since, true);
        }
        self.release_unnamed();
    }

    /// The metadata changed before its document was read: older revisions still need what it lists.
    fn read_outdated(&mut self, path: &str, open: &PendingObject, bytes: &[u8]) {
        let from = open.since;
        let to = open.until.unwrap_or(self.now);
        let references = &self.milvus[open.milvus];
        let objects_at = references.objects_at().clone();
        let objects = match references.list(&open.name, bytes) {
            Ok(objects) => objects,
            Err(problem) => {
                let cause = format!("objects may be missing: {problem}");
                return self.absences.add_unnamed(from, Some(to), cause, UnnamedKind::Unparsed);
            }
        };
        self.lists.insert(path.to_owned(), objects.iter().map(|name| name.path(&objects_at)).collect());
        for name in objects {
            self.want_then(open, name.path(&objects_at), name, from, to);
        }
    }

    /// Whether everything that a document lists is copied, recorded, or known to be missing.
    pub fn is_complete(&self, path: &str) -> bool {
        let is_done = |file: &String| match self.open.get(file).map(|open| open.state) {
            None | Some(State::Missing) => true,
            Some(State::Copied) => self.is_complete(file),
            Some(State::Waiting | State::Copying) => false,
        };
        self.lists.get(path).is_none_or(|files| files.iter().all(is_done))
    }

    /// Requests an object that only past revisions need.
    fn want_then(&mut self, document: &PendingObject, path: String, name: ObjectName, from: Revision, to: Revision) {
        if let Some(open) = self.open.get_mut(&path) {
            open.until = open.until.map(|until| until.max(to));
            self.hold_since(&path, from);
            if document.was_needed {
                self.need(&path, from);
            }
            return;
        }
        let Some(known) = self.recorded.get(&path).filter(|known| known.is_used || known.used_to.is_some()) else {
            let open = PendingObject {
                collection: document.collection,
                until: Some(to),
                was_needed: document.was_needed,
                trust: self.trust(&path),
                ..PendingObject::new(document.milvus, name, from)
            };
            self.request(path.clone(), open);
            return if document.is_postponed {
                self.postpone(&path)
            };
        };

        let is_used = known.is_used;
        self.mark_used(path.clone(), from);
        if !is_used {
            self.marks.push(IndexUpdate::Released { path, to });
        }
    }
}
