//! Plans a verification, and converts its findings to catalog records.

mod coverage;
mod plan;
mod shards;
mod slices;

use serde::{Deserialize, Serialize};

pub use self::{
    coverage::Coverage,
    plan::{Chain, Listing, VerifyPlan, verify_plan},
    shards::{ShardResult, ShardsDone},
    slices::{PassProgress, Position, SlicePlan, file_of},
};
use crate::{
    catalog::{Catalog, Timeline},
    ids::{Revision, SourcePath, StoredPath, UnixMillis},
    index::ReferencedRange,
    record::Stored,
    spans::subtract,
};

/// A file to check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The file, with its expected length and hash.
    pub stored: Stored,
    /// Whether to read and hash the file, or only to check its length.
    pub read: bool,
    /// What the file contains.
    pub is: Part,
    /// For an object or a damaged index file: the revisions that depend on it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uses: Vec<ReferencedRange>,
}

/// What a file contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// A full snapshot of this revision.
    Full(Revision),
    /// A change-log segment with its first and last revision.
    Tail(Revision, Revision),
    /// A file of a row log, with the times of its oldest and its newest message.
    Rows(UnixMillis, UnixMillis),
    /// An index file.
    Index,
    /// A mirrored object.
    Object(SourcePath),
    /// The table of contents of a pack. Only a rebuild of the index needs it.
    Pack,
}

impl Check {
    pub fn read_bytes(&self) -> u64 {
        if self.read { self.stored.len } else { 0 }
    }
}

/// The revisions affected by a damaged file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize)]
pub struct Loss {
    /// Revisions that can't be restored.
    pub metadata: Vec<ReferencedRange>,
    /// Revisions that can be restored only without one of their objects.
    pub objects: Vec<ReferencedRange>,
}

/// The revisions whose metadata can be restored with the `damaged` files, and not without them. A full snapshot that the
/// previous chain covers causes no loss; a change-log segment affects all revisions up to the next intact snapshot.
pub fn lost_metadata<'a>(catalog: &Catalog, damaged: impl Iterator<Item = &'a StoredPath>) -> Vec<ReferencedRange> {
    let intact = catalog.ignoring_damage();
    let mut without = Catalog::clone(&intact);
    without.damaged.extend(damaged.map(|path| (path.clone(), String::new())));

    let mut lost = Vec::new();
    for line in catalog.timelines() {
        let runs = subtract(intact.runs(line), without.runs(line).into_iter()).into_iter();
        lost.extend(runs.map(|run| ReferencedRange { timeline: line.id, from: run.from, to: Some(run.to) }));
    }
    lost
}

/// What the damaged file of `check` contributes to the loss. `lost` is the result of [`lost_metadata`].
pub fn loss(catalog: &Catalog, check: &Check, lost: &[ReferencedRange]) -> Loss {
    let (first, last) = match check.is {
        Part::Object(_) | Part::Index | Part::Rows(..) | Part::Pack => {
            return Loss { metadata: Vec::new(), objects: check.uses.clone() };
        }
        Part::Full(revision) => (revision, revision),
        Part::Tail(first, last) => (first, last),
    };
    let has_file = |line: &&Timeline| {
        line.tail.get(&first).is_some_and(|piece| piece.segment.stored.path == check.stored.path)
            || line.fulls.values().any(|full| full.taken.stored.path == check.stored.path)
    };
    let Some(line) = catalog.timelines().find(has_file) else { return Loss::default() };

    let caused = lost.iter().filter(|range| range.meets(line.id, first, last));
    let metadata = caused.map(|range| ReferencedRange { from: range.from.max(first), ..*range }).collect();
    Loss { metadata, objects: Vec::new() }
}
