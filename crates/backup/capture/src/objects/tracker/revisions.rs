//! Processes a revision in two steps: what it does to the references, and then what follows for the objects. In between,
//! a tracker that has not read the whole index can look up the objects in question.

use eyrie_archive::change::RevisionChanges;
use eyrie_catalog::Revision;
use eyrie_milvus_formats::{LossImpact, ObjectName};

use super::ObjectTracker;
use crate::limits::ABSENCES_CHECKED_ALWAYS;
use crate::objects::milvus::apply;

/// What a revision has done to the references. Names are given with the position of their Milvus.
#[derive(Debug, Default)]
pub(crate) struct ReadRevision {
    revision: Revision,
    added: Vec<(usize, ObjectName)>,
    needed: Vec<(usize, ObjectName)>,
    again: Vec<(usize, ObjectName)>,
    unneeded: Vec<String>,
    removed: Vec<String>,
    /// Whether the revision has a write that matters while metadata is not understood.
    may_name_objects: bool,
    /// The paths whose index entries matter, in the order of the events; each with whether its reference is new.
    pub(super) touched: Vec<(String, bool)>,
}

impl ObjectTracker {
    /// Processes the next revision. Only for a tracker that knows the whole index.
    pub fn follow(&mut self, revised: &RevisionChanges) {
        let read = self.read_revision(revised);
        self.track_revision(read);
    }

    /// Applies the next revision to the references. No outcome of a copy may be reported before it is tracked.
    pub(crate) fn read_revision(&mut self, revised: &RevisionChanges) -> ReadRevision {
        let mut read = ReadRevision { revision: revised.revision, ..ReadRevision::default() };
        for event in &revised.events {
            for (at, references) in self.milvus.iter_mut().enumerate() {
                let change = apply(references, event);
                read.may_name_objects = read.may_name_objects || references.may_name_objects(event.key());
                let removed = change.removed.iter().map(|name| name.path(references.objects_at()));
                if let Some(partial) = &mut self.partial {
                    read.touched.extend(removed.clone().map(|path| (path, false)));
                    read.touched.extend(change.added.iter().map(|object| (object.path.clone(), true)));
                    let kept = change.needed.iter().chain(&change.again);
                    read.touched.extend(kept.map(|object| (object.path.clone(), false)));
                    partial.is_whole_needed |=
                        change.added.iter().any(|one| one.name.is_document() || one.name.is_folder());
                }

                read.removed.extend(removed);
                read.added.extend(change.added.into_iter().map(|object| (at, object.name)));
                read.needed.extend(change.needed.into_iter().map(|object| (at, object.name)));
                read.again.extend(change.again.into_iter().map(|object| (at, object.name)));
                read.unneeded.extend(change.unneeded.into_iter().map(|name| name.path(references.objects_at())));
            }
        }
        read
    }

    /// Requests and releases the objects of a revision that was read.
    pub(crate) fn track_revision(&mut self, read: ReadRevision) {
        let revision = read.revision;
        self.now = revision;
        for path in read.removed {
            self.unname(&path, revision.before());
        }

        // how much an object is needed depends on other keys of the same revision, so it is evaluated last
        for (at, name) in read.again {
            let Some(object) = self.milvus[at].get(&name) else { continue };
            let is_known = self.open.contains_key(&object.path) || self.is_marked_used(&object.path);
            if is_known {
                self.compare_again(at, object, revision);
            } else if object.need == LossImpact::Required {
                self.open_up(at, object, revision);
            }
        }
        for (at, name) in read.added {
            if let Some(object) = self.milvus[at].get(&name) {
                self.want(at, object, revision);
            }
        }
        for (at, name) in read.needed {
            let path = name.path(self.milvus[at].objects_at());
            if self.open.contains_key(&path) {
                self.need(&path, revision);
            } else if let Some(object) = self.milvus[at].get(&name)
                && !self.is_marked_used(&path)
            {
                // an earlier run passed over it
                self.want(at, object, revision);
            }
        }
        for path in read.unneeded {
            self.note_unneeded(&path);
        }

        self.note_release(revision);
        self.note_doubt(revision, read.may_name_objects);
        if self.absences.count() <= ABSENCES_CHECKED_ALWAYS {
            self.end_absences();
        }
    }
}
