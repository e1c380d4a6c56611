//! What a rebuild must know about packs: they also have objects that have expired, and retention moves objects between them.

use std::collections::BTreeSet;

use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::{Entry, Line};
use eyrie_paged::PagedList;

use super::Reading;
use super::adopt::Candidates;

impl Reading {
    /// Finds the objects again whose move to another pack or file was in a lost index file. Counts those that are nowhere.
    pub(super) fn follow_moves(&mut self, candidates: &Candidates) {
        let mut moves = PagedList::new();
        for entry in self.index.entries().filter(|entry| names::packed_at(&entry.stored.path).is_some()) {
            let files = candidates.get(&(entry.source.clone(), entry.version())).unwrap_or_default();
            if files.iter().any(|file| file.path == entry.stored.path) {
                continue;
            }
            let mut listed = files.into_iter().filter_map(|file| file.listed);
            match listed.find(|other| other.stored.hash == entry.stored.hash) {
                Some(moved) => moves.push(Line::Mirrored(Entry { stored: moved.stored, uses: Vec::new(), ..entry })),
                None => self.without_pack += 1,
            }
        }
        self.index.take(moves);
    }
}

/// Leaves out the contents of packs that an intact index file names. A pack is recorded as a whole, so those of its
/// objects that the index lacks have expired.
pub(super) fn leave_out_known(candidates: Candidates, known: &BTreeSet<PackId>) -> Candidates {
    let others = candidates.into_iter().filter_map(|(content, mut files)| {
        files.retain(|file| names::packed_at(&file.path).is_none_or(|at| !known.contains(&at.pack)));
        (!files.is_empty()).then_some((content, files))
    });
    others.collect()
}
