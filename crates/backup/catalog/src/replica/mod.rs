//! Plans the rounds that bring a replica up to its origin.
//!
//! ```text
//! catalogs of both ─▶ check_origin ─▶ plan_metadata ─▶ files, items ─┐
//! indexes of both ──────────────────▶ plan_objects ──▶ files, items ─┴─▶ copy the files ─▶ records of the round
//! ```
//! A replica has a catalog and an object index of its own, since its retention is its own. A round only adds: what the
//! origin has expired, lost or reported as damaged is never removed from the replica. Plans compare states and read
//! none of the origin's records, so they don't depend on how long the origin keeps those.

mod copies;
mod holes;
mod lineage;
mod metadata;
mod objects;

use std::collections::BTreeMap;

pub use self::{
    copies::{CopyCollector, ObjectCopies, ObjectCopy},
    lineage::{check_origin, check_pinned_record, check_stranded_copies},
    metadata::{MetadataPlan, plan_metadata},
    objects::{ObjectChanges, ObjectScope, needs_more, plan_objects},
};
use crate::{
    catalog::Catalog,
    ids::StoredPath,
    limits::NAMED_MAX,
    record::{Commit, Copied, CopiedItem, DamagedFile, Position, RecordBody, Stored},
};

/// Files of the origin that turned out to be missing or damaged, each with a description.
pub type Unusable = BTreeMap<StoredPath, String>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileCopy {
    /// The file's name in the origin.
    pub from: StoredPath,
    /// The file's name in the replica, its length and its hash.
    pub to: Stored,
}

/// What a round does to files, and to the reports about their damage.
#[derive(Debug, Clone, Default)]
pub struct FileChanges {
    /// The files to copy before the records are written.
    pub copies: Vec<FileCopy>,
    /// Files that the replica will name without having an intact one.
    pub damaged: Vec<DamagedFile>,
    /// Damaged files of the replica that the copies repair or replace.
    pub repaired: Vec<StoredPath>,
}

impl FileChanges {
    /// The items that record the damage and the repairs.
    pub fn items(&self) -> impl Iterator<Item = CopiedItem> {
        let repaired = self.repaired.chunks(NAMED_MAX).map(|paths| CopiedItem::Repaired(paths.to_vec()));
        repaired.chain(self.damaged.chunks(NAMED_MAX).map(|files| CopiedItem::Damaged(files.to_vec())))
    }
}

/// The record that makes a new archive a replica.
pub fn first_record(origin: &Catalog, replica: &Catalog) -> RecordBody {
    RecordBody::Copied(Copied { of: origin.archive.clone(), round: replica.head.seq, item: None, commit: None })
}

/// The records of a round; none if the replica is up to date.
pub fn round_records(origin: &Catalog, replica: &Catalog, items: Vec<CopiedItem>) -> Vec<RecordBody> {
    let after = position(replica).map(|position| position.head);
    if items.is_empty() && after == Some(origin.head) {
        return Vec::new();
    }

    // the items of an origin that is a replica itself appear after their records
    let first_staged = origin.replica().and_then(|replica| replica.staged.first()).map(|(seq, _)| *seq);
    let position = Position {
        head: origin.head,
        at_ms: origin.head_at_ms,
        lived_ms: origin.lived,
        timeline: origin.current,
        next_item: first_staged.unwrap_or(origin.head.seq.next()),
    };
    let commit = Commit { items: items.len(), after, position, sealed_to: origin.sealed_to.clone() };

    let record =
        |item, commit| RecordBody::Copied(Copied { of: origin.archive.clone(), round: replica.head.seq, item, commit });
    let mut items = items;
    let last = record(items.pop(), Some(commit));
    items.into_iter().map(|item| record(Some(item), None)).chain([last]).collect()
}

fn position(replica: &Catalog) -> Option<Position> {
    replica.replica()?.position
}

fn describe_unusable(what: &str) -> String {
    format!("it was not copied, because the origin's file is damaged: {what}")
}
