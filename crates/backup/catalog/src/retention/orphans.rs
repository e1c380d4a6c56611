//! Finds orphaned files: files of interrupted writers that no record names.

use std::collections::BTreeSet;

use eyrie_paged::{PagedList, PagedSet};

use crate::{
    Error, ErrorKind,
    catalog::Catalog,
    ids::{Seq, StoredPath},
    index::Index,
    names::{self, CHECKPOINT, FULL, INDEX, OBJECTS, ROWS, TAIL, checkpoint_seq, index_list_of},
    packs::pack_of,
};

/// Returns the listed files that no record names and that are not being written. They can be deleted safely.
/// A pack is one if the index has no object in it. It is fastest if `listed` is sorted.
///
/// Only the active writer may call this, with the names of all files that it is writing in `in_flight`: records can no
/// longer name the files of a replaced writer. Files outside of the archive's folders and records are never returned;
/// only an expiry deletes records. A stale listing is harmless.
///
/// # Errors
/// [`Error`]: with an incomplete index, valid objects would look orphaned.
pub fn orphans(
    catalog: &Catalog,
    index: &Index,
    listed: impl IntoIterator<Item = StoredPath>,
    in_flight: &BTreeSet<StoredPath>,
) -> Result<PagedList<StoredPath>, Error> {
    let read = index.len() as u64;
    let counted = catalog.totals().objects;
    if read != counted {
        return Err(Error::new(
            ErrorKind::Damaged,
            format!(
                "the index lists {read} objects, but the catalog counts {counted}: orphaned files cannot be determined"
            ),
        ));
    }

    let checkpoints: BTreeSet<Seq> = catalog.checkpoints().iter().map(|(seq, _)| *seq).collect();
    let is_named = |path: &StoredPath| in_flight.contains(path) || catalog.names(path);
    let may_be_orphan = |path: &StoredPath| {
        let name = path.as_str();
        if is_named(path) || index_list_of(name).is_some_and(|list| is_named(&list)) {
            return false;
        }
        if name.starts_with(CHECKPOINT) {
            // A checkpoint with a higher number may be in the process of being written.
            return checkpoint_seq(name).is_some_and(|seq| seq <= catalog.head().seq && !checkpoints.contains(&seq));
        }
        names::pack_id(name).is_some()
            || [FULL, TAIL, ROWS, INDEX, OBJECTS].iter().any(|folder| name.starts_with(folder))
    };
    let mut orphans: PagedSet<StoredPath> = listed.into_iter().filter(may_be_orphan).collect();

    let mut packs = BTreeSet::new();
    for entry in index.entries() {
        match pack_of(&entry.stored) {
            Some(pack) => packs.insert(pack),
            None => orphans.remove(&entry.stored.path),
        };
    }
    let is_unused = |path: &StoredPath| names::pack_id(path.as_str()).is_none_or(|pack| !packs.contains(&pack));
    Ok(orphans.into_iter().filter(is_unused).collect())
}
