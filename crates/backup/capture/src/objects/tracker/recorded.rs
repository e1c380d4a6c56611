//! Objects that are recorded in the archive's index, and pending updates of their index entries.

use std::collections::BTreeSet;

use eyrie_catalog::Revision;
use eyrie_catalog::names::{self, PackId};
use eyrie_paged::PagedMap;

use super::known::Recorded;
use super::pending::Trust;
use super::{Content, IndexUpdate, ObjectTracker};
use crate::limits::PIECE_OBJECTS_MAX;

/// The objects that the index had at some time, for another thread.
pub(crate) struct RecordedFiles(PagedMap<String, Recorded>);

impl RecordedFiles {
    pub(crate) fn holds(&self, file: &str) -> bool {
        self.0.contains_key(file)
    }

    /// The packs with the newest version of any of them.
    pub(crate) fn packs(&self) -> BTreeSet<PackId> {
        let mut packs = BTreeSet::new();
        packs.extend(self.0.values().filter_map(|known| Some(names::packed_at(&known.content?.stored)?.pack)));
        packs
    }
}

impl ObjectTracker {
    /// The object is recorded durably, as referenced up to `until`; `files` is the content of a directory.
    pub(crate) fn recorded(&mut self, path: &str, until: Option<Revision>, files: Vec<String>) {
        let Some(open) = self.close(path) else { return };
        if path.ends_with('/') {
            for file in &files {
                self.recorded.get_or_default(file.clone()).is_used = open.until.is_none();
            }
            self.folders.insert(path.to_owned(), files);
        }
        self.note_new_entry(path, open.since, open.until);

        match (until, open.until) {
            (None, Some(to)) => self.marks.push(IndexUpdate::Released { path: path.to_owned(), to }),
            (Some(_), None) => self.mark_used(path.to_owned(), open.since),
            _ => {}
        }
    }

    /// A copy of the wrong size is in the archive's bucket. It gets an index entry with the returned range, since
    /// it may be all that is left of the object, but the object stays missing.
    pub(crate) fn keep_wrong_size(&mut self, path: &str) -> Option<(Revision, Option<Revision>)> {
        let (since, until) = self.uses(path)?;
        self.note_new_entry(path, since, until);
        Some((since, until))
    }

    /// The content still matches the recorded one.
    pub(crate) fn unchanged(&mut self, path: &str) {
        let Some(open) = self.close(path) else { return };
        let known = self.recorded.get_or_default(path.to_owned());
        known.used_to = known.used_to.max(Some(open.since));
        if !std::mem::replace(&mut known.is_used, true) {
            self.mark_used(path.to_owned(), open.since);
        }
        if let Some(to) = open.until {
            self.release_recorded(path, to);
        }
    }

    /// Sets the recorded content of a file.
    pub(crate) fn has_content(&mut self, file: &str, content: Content) {
        self.recorded.get_or_default(file.to_owned()).content = Some(content);
    }

    /// The recorded content of a file.
    pub(crate) fn content(&self, file: &str) -> Option<Content> {
        self.recorded.get(file)?.content
    }

    /// Whether the index has this file.
    pub fn holds(&self, file: &str) -> bool {
        self.recorded.contains_key(file)
    }

    /// The objects that the index has now.
    pub(crate) fn recorded_files(&self) -> RecordedFiles {
        RecordedFiles(self.recorded.clone())
    }

    /// Whether the current timeline references any recorded object, as far as known.
    pub(crate) fn has_any_in_use(&self) -> bool {
        self.is_partial() || self.recorded.values().any(|known| known.is_used)
    }

    /// Whether the current timeline references the object or it is pending, so that retention must keep it.
    pub(crate) fn is_in_use(&self, file: &str) -> bool {
        let mut folders = file.match_indices('/').map(|(at, _)| &file[..=at]);
        self.is_marked_used(file)
            || self.open.contains_key(file)
            || folders.any(|folder| self.open.contains_key(folder))
            || self.marks.iter().any(|mark| mark.path() == file)
    }

    /// Retention expired the object: if it is referenced again, it must be copied again.
    pub(crate) fn given_up(&mut self, file: &str) {
        self.recorded.remove(file);
        if let Some(partial) = &mut self.partial {
            partial.loaded.insert(file.to_owned());
        }
        let folder = |(path, _): (&String, &Vec<String>)| file.starts_with(path.as_str()).then(|| path.clone());
        for folder in self.folders.iter().filter_map(folder).collect::<Vec<_>>() {
            self.folders.remove(&folder);
            self.recorded.remove(&folder);
        }
    }

    /// The files of a path.
    pub(crate) fn files_of(&self, path: &str) -> Vec<String> {
        if path.ends_with('/') { self.folders.get(path).cloned().unwrap_or_default() } else { vec![path.to_owned()] }
    }

    /// Returns the updates for the next index file.
    pub(crate) fn take_marks(&mut self) -> Vec<IndexUpdate> {
        std::mem::take(&mut self.marks)
    }

    /// Whether a pending index update delays revisions, or they are so many that they fill an index file.
    pub(crate) fn has_urgent_marks(&self) -> bool {
        self.marks.len() >= PIECE_OBJECTS_MAX
            || self.marks.iter().rev().any(|mark| matches!(mark, IndexUpdate::Used { .. }))
    }

    /// The updates are recorded durably.
    pub(crate) fn marks_recorded(&mut self, marks: &[IndexUpdate]) {
        for mark in marks {
            if let IndexUpdate::Used { from, .. } = mark {
                self.release(*from);
            }
        }
        let oldest = self.holding.first_key_value().map(|(oldest, _)| *oldest);
        if std::mem::replace(&mut self.oldest_waiting, oldest) != oldest || oldest.is_none() {
            self.used_since.retain(|_, since| oldest.is_some_and(|oldest| oldest < *since));
        }
    }

    pub(super) fn is_marked_used(&self, file: &str) -> bool {
        self.recorded.read(file, |known| known.is_used) == Some(true)
    }

    pub(super) fn mark_used(&mut self, path: String, from: Revision) {
        let replaces_at = self.recorded.get(&path).and_then(|known| known.replaces_at);
        let from = replaces_at.map_or(from, |at| at.max(from));
        self.note_use(&path, from);
        self.hold(from);
        self.marks.push(IndexUpdate::Used { path, from });
    }

    /// Ends the use of a recorded object with revision `to`.
    pub(super) fn release_recorded(&mut self, path: &str, to: Revision) {
        if let Some(known) = self.recorded.get_mut(path)
            && std::mem::take(&mut known.is_used)
        {
            // An earlier run has seen a later reference only if it has recorded a use that begins there.
            let has_later_use = self.used_since.contains_key(path);
            known.is_assumed = false;
            known.used_to = known.used_to.filter(|_| has_later_use).max(Some(to));
            self.marks.push(IndexUpdate::Released { path: path.to_owned(), to });
        }
    }

    /// Whether any use is only assumed.
    pub(crate) fn has_assumed_uses(&self) -> bool {
        self.recorded.values().any(|known| known.is_used && known.is_assumed)
    }

    /// After a gap that began at `complete`: an assumed use does not vouch for a name that may have been used again in it.
    pub(crate) fn doubt_assumed_uses(&mut self, complete: Revision, may_be_new: impl Fn(&str) -> bool) {
        let all = std::mem::take(&mut self.milvus);
        for (milvus, references) in all.iter().enumerate() {
            for object in references.iter().filter(|object| may_be_new(&object.path)) {
                if self.recorded.read(&object.path, |known| known.is_used && known.is_assumed) == Some(true) {
                    self.release_recorded(&object.path, complete);
                    self.open.get_mut(&object.path).into_iter().for_each(|open| open.trust = Trust::None);
                    self.open_up(milvus, object, self.began_at);
                }
            }
        }
        self.milvus = all;
    }

    /// Ends the uses that a rebuilt index may have assumed. They would vouch for a name that is used again later.
    pub(crate) fn release_assumed_uses(&mut self) {
        for (path, _) in self.recorded.iter().filter(|(_, known)| !known.is_used && known.content.is_some()) {
            let to = self.open.read(&path, |open| open.since.before()).unwrap_or(self.now);
            self.marks.push(IndexUpdate::Released { path, to });
        }
    }

    /// Extends the use of an object to an older revision, whose document was read late.
    pub(super) fn use_since(&mut self, path: &str, since: Revision) {
        if self.open.contains_key(path) {
            self.hold_since(path, since);
        } else if self.used_since.get(path).is_some_and(|from| since < from) {
            self.mark_used(path.to_owned(), since);
        }
    }

    fn note_new_entry(&mut self, path: &str, since: Revision, until: Option<Revision>) {
        let known = self.recorded.get_or_default(path.to_owned());
        known.replaces_at = known.used_to.map(|_| since);
        known.used_to = Some(until.unwrap_or(since));
        known.is_used = until.is_none();
        self.note_use(path, since);
    }

    /// Remembers since when a recorded object is used, if older revisions are not complete yet.
    fn note_use(&mut self, path: &str, since: Revision) {
        if self.holding.first_key_value().is_some_and(|(oldest, _)| *oldest < since) {
            self.used_since.insert(path.to_owned(), since);
        } else {
            self.used_since.remove(path);
        }
    }
}
