//! Orders the reading of all data, so that it can stop and continue while the archive changes.
//!
//! Objects are read by their age in the archive, so a cursor tells which were read, and new ones follow it. A merge
//! gives a new file of the row log the age of an old one, so those are remembered by their names.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_paged::{PagedList, Sorter};
use serde::{Deserialize, Serialize};

use super::{Check, Part};
use crate::{
    catalog::Catalog,
    ids::{ArchiveId, LivedMillis, Revision, Seq, Sha256, StoredPath},
    index::{Entry, Index},
    names::{self, PackId},
    packs::pack_of,
    record::{Depth, Link, Stored, Verified},
};

/// The place of a file in the order of reading.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Position {
    /// A file of a row log: its record, and a short hash of its name.
    Rows(Seq, u64),
    /// An object, or a pack with the age of its oldest one.
    Objects(LivedMillis, StoredPath),
}

/// What the slices of one verification of all data have read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassProgress {
    pub archive: ArchiveId,
    /// The catalog's newest record when the slices were last planned.
    pub head: Link,
    /// The chains when the pass began: each full snapshot with the last revision. Empty if the object index was
    /// incomplete, since the cursor may then have skipped objects.
    pub chains: Vec<(Seq, Revision)>,
    /// Files that were not found intact, and of which the catalog has no report.
    pub suspects: BTreeSet<StoredPath>,
    cursor: Option<Position>,
    rows: BTreeSet<u64>,
}

/// The files that a pass has yet to read.
#[derive(Debug, Clone)]
pub struct SlicePlan {
    /// Number of files, counting each packed object.
    pub files: u64,
    /// The stored size of the files in bytes.
    pub bytes: u64,
    checks: PagedList<(Position, Check)>,
}

impl PassProgress {
    /// A pass that has read nothing.
    pub fn begin(catalog: &Catalog) -> Self {
        let chains = catalog.fulls().into_iter().map(|(line, full)| {
            (full.seq, line.chain(full).fold(full.taken.revision, |up_to, piece| up_to.max(piece.segment.last)))
        });
        Self {
            archive: catalog.archive().clone(),
            head: catalog.head(),
            chains: chains.collect(),
            suspects: BTreeSet::new(),
            cursor: None,
            rows: BTreeSet::new(),
        }
    }

    /// The unread objects and files of the row logs. Snapshots and change log are left to the last step.
    pub fn plan(&self, catalog: &Catalog, index: &Index) -> SlicePlan {
        let mut checks = Sorter::default();
        let mut files = 0;
        let mut bytes = 0_u64;
        let mut add = |position: Position, stored: Stored, is: Part| {
            files += 1;
            bytes = bytes.saturating_add(stored.len);
            checks.push(position, Check { stored, read: true, is, uses: Vec::new() });
        };

        for one in catalog.timelines().flat_map(|line| line.rows.files()) {
            let stored = &one.file.stored;
            if !self.rows.contains(&short_hash(stored)) {
                let is = Part::Rows(one.file.oldest_ms, one.file.newest_ms);
                add(Position::Rows(one.seq, short_hash(stored)), stored.clone(), is);
            }
        }

        let unread = || index.chosen_entries().filter(|entry| !self.has_passed(entry));
        let mut pack_ages: BTreeMap<PackId, LivedMillis> = BTreeMap::new();
        for (pack, age) in unread().filter_map(|entry| Some((pack_of(&entry.stored)?, age_of(&entry)))) {
            let oldest = pack_ages.entry(pack).or_insert(age);
            *oldest = age.min(*oldest);
        }
        for entry in unread() {
            let age = pack_of(&entry.stored).and_then(|pack| pack_ages.get(&pack).copied()).unwrap_or(age_of(&entry));
            add(Position::Objects(age, file_of(&entry.stored)), entry.stored, Part::Object(entry.source));
        }
        SlicePlan { files, bytes, checks: checks.finish() }
    }

    /// Notes that a file was read. All earlier ones of the plan must have been.
    pub fn advance(&mut self, position: Position) {
        match position {
            Position::Rows(_, hash) => _ = self.rows.insert(hash),
            Position::Objects(..) => self.cursor = Some(position),
        }
    }

    /// Limits the claim to have read all data to what a chain had when the pass began.
    pub fn limit(&self, result: Verified) -> Verified {
        match self.chains.iter().find(|(full, _)| *full == result.full) {
            Some((_, up_to)) => Verified { up_to: result.up_to.min(*up_to), ..result },
            None => Verified { depth: result.depth.min(Depth::Sample), ..result },
        }
    }

    /// Whether a slice has found this object intact.
    pub(super) fn has_confirmed_object(&self, entry: &Entry) -> bool {
        self.has_passed(entry) && !self.suspects.contains(&file_of(&entry.stored))
    }

    /// Like `has_confirmed_object`, for a file of a row log.
    pub(super) fn has_confirmed_rows(&self, stored: &Stored) -> bool {
        self.rows.contains(&short_hash(stored)) && !self.suspects.contains(&stored.path)
    }

    fn has_passed(&self, entry: &Entry) -> bool {
        self.cursor.as_ref().is_some_and(|cursor| Position::Objects(age_of(entry), file_of(&entry.stored)) <= *cursor)
    }
}

impl SlicePlan {
    /// Each file with its checks, oldest first. Only a pack has more than one.
    pub fn into_files(self) -> impl Iterator<Item = (Position, Vec<Check>)> {
        let mut checks = self.checks.into_iter().peekable();
        std::iter::from_fn(move || {
            let (position, first) = checks.next()?;
            let mut all = vec![first];
            while let Some((_, check)) =
                checks.next_if(|(other, _)| *other == position && matches!(other, Position::Objects(..)))
            {
                all.push(check);
            }
            Some((position, all))
        })
    }
}

/// The file in the bucket: that of a packed object is its pack.
pub fn file_of(stored: &Stored) -> StoredPath {
    pack_of(stored).map_or_else(|| stored.path.clone(), names::pack)
}

/// An object that never ages goes first. At the end, it would move the cursor beyond all future objects.
fn age_of(entry: &Entry) -> LivedMillis {
    if entry.lived_ms >= LivedMillis::NEVER { LivedMillis(0) } else { entry.lived_ms }
}

fn short_hash(stored: &Stored) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = Sha256::of(stored.path.as_str().as_bytes()).0;
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}
