//! What retention and the mirror must know of each other about packs.

use std::collections::BTreeSet;

use eyrie_catalog::Entry;
use eyrie_catalog::names::PackId;
use eyrie_catalog::packs::pack_of;

use super::Mirror;
use super::tracker::Content;

impl Mirror {
    /// The stored packs with an object that is not recorded yet. Retention removes no object of them from the index,
    /// so it can't take them for unused.
    pub(crate) fn pending_packs(&self) -> BTreeSet<PackId> {
        let of_paths = self.done.iter().chain(&self.documents).flat_map(|(_, copies)| copies);
        let others = self.wrong_size.iter().map(|(one, ..)| one).chain(self.repaired.iter().map(|(_, one)| one));
        of_paths.chain(others).filter_map(|one| pack_of(&one.stored)).chain(self.adoptable_packs()).collect()
    }

    /// Retention has moved an object to another pack.
    pub(crate) fn note_move(&mut self, before: &Entry, after: &Entry) {
        let path = before.source.as_str();
        if self.tracker.content(path).is_some_and(|known| known.version == before.version()) {
            self.tracker.has_content(path, Content::of(after));
        }
    }
}
