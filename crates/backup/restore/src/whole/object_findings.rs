//! What a restore has found out about the objects of the restored Milvus. It decides whether Milvus may be started.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::findings::{IncompleteCollection, Loss, Warning};
use eyrie_milvus_formats::Catalog;
use eyrie_milvus_formats::file_ends::parse_log_path;
use eyrie_milvus_formats::ids::SegmentPath;
use eyrie_text::printable;
use serde::{Deserialize, Serialize};

/// Objects that are named for one collection.
const OBJECTS_SHOWN_MAX: usize = 10;

/// The state of the objects after the restore.
#[derive(Debug, Clone, Default)]
pub(super) struct ObjectFindings {
    /// Whether objects were copied or checked.
    pub(super) is_checked: bool,
    /// The root paths of restored instances whose objects were not.
    pub(super) unchecked_roots: Vec<String>,
    /// Whether objects may be missing or wrong, although none is known to be.
    pub(super) is_uncertain: bool,
    /// The required objects that are missing or wrong, by the name of their collection.
    lost: BTreeMap<String, IncompleteCollection>,
    /// The segments of those objects.
    lost_segments: BTreeSet<SegmentPath>,
}

/// The names of the collections that have objects.
#[derive(Debug, Default)]
pub(super) struct Owners(Vec<String>);

/// One of the [`Owners`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Owner(usize);

impl ObjectFindings {
    /// Adds a required object that is missing or wrong.
    pub(super) fn add_lost(&mut self, collection: &str, path: &str, why: &str) {
        self.lost_segments.extend(parse_log_path(path).and_then(|log| log.segment()));
        let lost = self.lost.entry(collection.to_owned()).or_default();
        collection.clone_into(&mut lost.name);
        lost.count += 1;
        if lost.examples.len() < OBJECTS_SHOWN_MAX {
            lost.examples.push((path.to_owned(), why.to_owned()));
        }
    }

    /// Adds to each incomplete collection of a Milvus how many rows and deletes depend on the lost objects.
    pub(super) fn count_lost_rows(&mut self, milvus: &Catalog) {
        for (path, segment) in self.lost_segments.iter().filter_map(|path| Some((path, milvus.segments.get(path)?))) {
            let Some(lost) = self.lost.get_mut(&milvus.name_of(path.collection)) else { continue };
            lost.rows = lost.rows.saturating_add(segment.visible_rows().unsigned_abs());
            lost.deletes = lost.deletes.saturating_add(segment.deletes().unsigned_abs());
        }
    }

    /// The number of incomplete collections.
    pub(super) fn count_incomplete(&self) -> usize {
        self.lost.len()
    }

    /// Whether required objects are missing or wrong.
    pub(super) fn has_lost(&self) -> bool {
        !self.lost.is_empty()
    }

    /// The names of the incomplete collections.
    pub(super) fn incomplete_collections(&self) -> String {
        self.lost.keys().map(printable).collect::<Vec<_>>().join(", ")
    }

    /// The loss of each incomplete collection.
    pub(super) fn losses(&self) -> impl Iterator<Item = Loss> {
        self.lost.values().cloned().map(Loss::Objects)
    }

    /// The losses, worded as the cause of an error.
    pub(super) fn describe_lost(&self) -> String {
        self.lost.values().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }

    /// The warning about incomplete collections, if there are any.
    pub(super) fn warning(&self) -> Option<Warning> {
        self.has_lost().then(|| Warning::Incomplete(self.lost.keys().cloned().collect()))
    }
}

impl Owners {
    pub(super) fn add(&mut self, name: String) -> Owner {
        self.0.push(name);
        Owner(self.0.len() - 1)
    }

    pub(super) fn name(&self, owner: Owner) -> &str {
        &self.0[owner.0]
    }
}
