//! Finds the objects that retention has moved to another pack, if the index file that said so is lost.

use eyrie_archive::packs::pack_of;
use eyrie_archive::{Entry, Index, Line};
use eyrie_paged::PagedList;

use super::adopt::Candidates;

/// Gives each packed object that its pack does not list any more the place of an equal copy in another pack.
pub(super) fn follow_moves(index: &mut Index, candidates: &Candidates) {
    let moved = |entry: Entry| {
        let copies = candidates.get(&(entry.source.clone(), entry.version()))?;
        if copies.iter().any(|copy| copy.path == entry.stored.path) {
            return None;
        }
        let mut listed = copies.into_iter().filter_map(|copy| copy.listed);
        let stored = listed.find(|listed| listed.stored.sha256 == entry.stored.sha256)?.stored;
        Some(Line::Mirrored(Entry { stored, uses: Vec::new(), ..entry }))
    };
    let lines: PagedList<Line> =
        index.entries().filter(|entry| pack_of(&entry.stored).is_some()).filter_map(moved).collect();
    index.take(lines);
}
