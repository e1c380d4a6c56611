//! Finds orphaned files: files of interrupted writers that no record names.

use std::collections::BTreeSet;

use crate::{
    Error, ErrorKind,
    catalog::Catalog,
    ids::{Seq, StoredPath},
    index::Index,
    names::{CHECKPOINT, FULL, INDEX, OBJECTS, ROWS, TAIL, checkpoint_seq, index_list_of},
};

/// Returns the listed files that no record names and that are not being written. They can be deleted safely.
///
/// Only the active writer may call this, with the names of all files that it is writing in `in_flight`: records can no
/// longer name the files of a replaced writer. Files outside of the archive's folders and records are never returned;
/// only an expiry deletes records. A stale listing is harmless.
///
/// # Errors
/// [`Error`]: with an incomplete index, valid objects would look orphaned.
pub fn orphans<'a>(
    catalog: &Catalog,
    index: &Index,
    listed: impl IntoIterator<Item = &'a StoredPath>,
    in_flight: &BTreeSet<StoredPath>,
) -> Result<Vec<StoredPath>, Error> {
    let (read, counted) = (index.len() as u64, catalog.totals().objects);
    if read != counted {
        return Err(Error::new(
            ErrorKind::Damaged,
            format!(
                "the index lists {read} objects, but the catalog counts {counted}: orphaned files cannot be determined"
            ),
        ));
    }
    let objects: BTreeSet<StoredPath> = index.entries().map(|entry| entry.stored.path).collect();
    let checkpoints: BTreeSet<Seq> = catalog.checkpoints().iter().map(|(seq, _)| *seq).collect();
    let is_orphan = |path: &&StoredPath| {
        let name = path.as_str();
        if in_flight.contains(*path) || catalog.names(path) {
            return false;
        }
        if let Some(list) = index_list_of(name) {
            return !(in_flight.contains(&list) || catalog.names(&list));
        }
        if name.starts_with(OBJECTS) {
            return !objects.contains(*path);
        }
        if name.starts_with(CHECKPOINT) {
            // A checkpoint with a higher number may be in the process of being written.
            return checkpoint_seq(name).is_some_and(|seq| seq <= catalog.head().seq && !checkpoints.contains(&seq));
        }
        [FULL, TAIL, ROWS, INDEX].iter().any(|folder| name.starts_with(folder))
    };
    Ok(listed.into_iter().filter(is_orphan).cloned().collect())
}
