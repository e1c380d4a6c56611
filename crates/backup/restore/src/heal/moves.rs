//! Moves the files of a local storage to where the present release of Milvus reads them.
//!
//! A copy would not do: the releases that move nested files up refuse to start on a file that is in both places.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_object_storage::owner::Owner;
use eyrie_source::milvus_bucket::local_storage::Nesting;
use serde::Serialize;

use super::HealRequest;
use crate::live::{Checked, DamagedCollection, MisplacedFile};

/// A file that moves within Milvus's folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PlannedMove {
    /// The name of its collection.
    pub collection: String,
    /// Where it is, below Milvus's folder.
    pub from: String,
    /// Where Milvus reads it.
    pub to: String,
}

/// The moves for the requested collections.
///
/// # Errors
/// Nothing shows in which subfolder Milvus reads the files.
pub(super) fn plan(checked: &Checked, nesting: Option<&Nesting>, request: &HealRequest) -> Result<Vec<PlannedMove>> {
    let requested = checked.report.misplaced.iter().filter(|file| request.includes(&file.collection));
    let moves = requested.map(|file| PlannedMove {
        collection: file.collection.clone(),
        from: file.found_at.clone(),
        to: nesting.map_or_else(|| file.path.clone(), |nesting| nesting.locate(&file.path)),
    });
    let moves: Vec<PlannedMove> = moves.collect();

    // Milvus may be reading a file that is in a subfolder already.
    let is_nested = |file: &MisplacedFile| request.includes(&file.collection) && file.found_at != file.path;
    let is_unconfirmed = nesting.is_some_and(|one| checked.milvus.subfolder.as_deref() != Some(one.subfolder()));
    if is_unconfirmed && checked.report.misplaced.iter().any(is_nested) {
        let cause = "Milvus's folder has several subfolders for the rows of Milvus 3.0.0 and 3.0.1, and it is not known \
                     which of them Milvus reads";
        return Err(Error::new(ErrorKind::Config, cause)
            .advise("set milvus.settings to Milvus's current configuration, then try again"));
    }
    if !moves.is_empty() && nesting.and_then(Nesting::describe_doubt).is_some() {
        let cause = "Milvus 3.0.0 and 3.0.1 read their rows in a subfolder that repeats localStorage.path, and that \
                     path is not known";
        return Err(Error::new(ErrorKind::Config, cause)
            .advise("set milvus.settings to Milvus's configuration, or flush a collection in Milvus; then try again"));
    }
    Ok(moves)
}

/// The damage that is left after the misplaced files have moved.
pub(super) fn without_misplaced(checked: &Checked, damaged: Vec<DamagedCollection>) -> Vec<DamagedCollection> {
    if checked.report.misplaced.is_empty() {
        return damaged;
    }
    let misplaced: BTreeSet<&str> = checked.report.misplaced.iter().map(|file| file.path.as_str()).collect();

    let mut left = Vec::new();
    for instance in &checked.instances {
        let own = damaged.iter().filter(|collection| collection.root == instance.layout.roots.root);
        let files = own.flat_map(DamagedCollection::files).filter(|file| !misplaced.contains(file.path.as_str()));
        left.extend(instance.group_damage(files.cloned().collect()));
    }
    left
}

/// Executes the moves below `folder`, and returns the number of moved files. It overwrites none.
pub(super) fn run(folder: &Path, moves: &[PlannedMove]) -> Result<u64> {
    let mut count = 0;
    for planned in moves {
        let from = folder.join(&planned.from);
        let to = folder.join(&planned.to);
        // otherwise, another process has moved it since the check
        if from.exists() && !to.exists() {
            rename(&from, &to).map_err(|cause| Error::local("move", &from, cause))?;
            count += 1;
        }
    }
    Ok(count)
}

fn rename(from: &Path, to: &Path) -> io::Result<()> {
    let Some(parent) = to.parent() else { return Err(io::ErrorKind::InvalidInput.into()) };
    match Owner::nearest(parent).filter(Owner::needs_handover) {
        Some(owner) => owner.create_parents(to)?,
        None => std::fs::create_dir_all(parent)?,
    }
    std::fs::rename(from, to)
}
