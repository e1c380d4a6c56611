//! The report of a verification, machine-readable and as text.

use std::collections::BTreeMap;

use eyrie_archive::index::ReferencedRange;
use eyrie_archive::record::{Depth, Verified};
use eyrie_archive::verify::{Check, Loss, Part, VerifyPlan, loss};
use eyrie_archive::{ArchiveId, Catalog, Damage, Seq, StoredPath};
use serde::Serialize;

use crate::limits::FINDINGS_LISTED_MAX;

/// The report. Fields may be added; existing ones keep their meaning.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The id of the archive.
    pub archive: ArchiveId,
    /// Its latest record.
    pub head: Seq,
    /// How thoroughly it was checked.
    pub depth: Depth,
    /// Checked chains.
    pub chains: usize,
    /// Checked files, including records and checkpoints.
    pub files: u64,
    /// Checked objects.
    pub objects: u64,
    /// Bytes read and hashed.
    pub bytes: u64,
    /// Damage to the catalog itself.
    pub catalog: Vec<CatalogFinding>,
    /// Damaged files, up to a limit.
    pub damaged: Vec<Finding>,
    /// Number of all damaged files.
    pub damaged_files: u64,
    /// Inconsistencies.
    pub notes: Vec<String>,
    /// Files that could not be checked, with the reason.
    pub unseen: Vec<String>,
    /// Results to record in the catalog.
    pub verdicts: Vec<Verified>,
    /// Duration in milliseconds.
    pub took_ms: u64,
}

/// Damage to the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CatalogFinding {
    /// The damage.
    pub what: String,
    /// Its consequences.
    pub means: String,
}

/// A damaged file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// Its name.
    pub path: StoredPath,
    /// Its purpose.
    pub is: Part,
    /// The damage.
    pub what: String,
    /// What is lost.
    pub loss: Loss,
}

impl Report {
    pub(super) fn of(catalog: &Catalog) -> Self {
        Self {
            archive: catalog.archive().clone(),
            head: catalog.head().seq,
            depth: Depth::Structure,
            chains: 0,
            files: 0,
            objects: 0,
            bytes: 0,
            catalog: Vec::new(),
            damaged: Vec::new(),
            damaged_files: 0,
            notes: Vec::new(),
            unseen: Vec::new(),
            verdicts: Vec::new(),
            took_ms: 0,
        }
    }

    /// Whether everything was checked and is intact.
    pub fn is_well(&self) -> bool {
        !self.is_damaged() && self.unseen.is_empty()
    }

    /// Whether the archive is damaged.
    pub fn is_damaged(&self) -> bool {
        !self.catalog.is_empty() || self.damaged_files > 0 || !self.notes.is_empty()
    }

    /// Damaged objects, by their names at the source.
    pub fn damaged_objects(&self) -> Vec<String> {
        let object = |finding: &Finding| match &finding.is {
            Part::Object(source) => Some(source.as_str().to_owned()),
            _ => None,
        };
        self.damaged.iter().filter_map(object).collect()
    }

    /// Whether an index file is damaged.
    pub fn is_index_damaged(&self) -> bool {
        self.damaged.iter().any(|finding| finding.is == Part::Index)
    }

    pub(super) fn miscounted(&mut self, read: u64, counted: u64) {
        self.notes.push(format!("the object index has {read} objects, but the catalog counts {counted}"));
    }

    pub(super) fn add_damage(&mut self, catalog: &Catalog, damage: Vec<Damage>) {
        let begins = catalog.checkpoint().map_or(Seq::FIRST, |link| link.seq);
        self.catalog = damage
            .into_iter()
            .map(|one| {
                let means = match &one {
                    Damage::RolledBack { .. } | Damage::Rewritten { .. } => {
                        "the content of later records is unknown: all newer data may be lost. Before anything is \
                         written, look for a copy of the bucket or for older versions of its objects"
                    }
                    Damage::Checkpoint { .. } => {
                        "an older checkpoint is used instead; nothing is lost as long as that one exists"
                    }
                    _ if one.place() < begins => {
                        "the newest checkpoint includes this older record: nothing is lost, and retention will delete \
                         the record"
                    }
                    _ => "the content of this record is unknown: the files that it listed are ignored",
                };
                CatalogFinding { what: one.to_string(), means: means.into() }
            })
            .collect();
    }

    pub(super) fn add_files(&mut self, catalog: &Catalog, plan: &VerifyPlan, wrong: &BTreeMap<StoredPath, String>) {
        self.damaged_files = wrong.len() as u64;
        let found = |check: &&Check| wrong.contains_key(&check.stored.path);
        let mut found: Vec<&Check> = plan.checks.iter().filter(found).collect();
        found.sort_by_key(|check| matches!(check.is, Part::Object(_)));
        self.damaged = found
            .into_iter()
            .take(FINDINGS_LISTED_MAX)
            .map(|check| Finding {
                path: check.stored.path.clone(),
                is: check.is.clone(),
                what: wrong.get(&check.stored.path).cloned().unwrap_or_default(),
                loss: loss(catalog, check),
            })
            .collect();
    }
}

impl Finding {
    /// Describes what is lost.
    pub fn means(&self) -> String {
        let Loss { metadata, objects } = &self.loss;
        match (&self.is, metadata.is_empty(), objects.is_empty()) {
            (Part::Index, ..) => "it is not fully known which objects are archived until the index is rebuilt: by the \
                                  agent, or with --repair"
                .into(),
            (Part::Object(_), _, true) => "it is unknown which revisions need this object".into(),
            (Part::Object(_), ..) => format!("needed by {}", ranges(objects)),
            (_, true, _) => "no revision is lost: other files contain the same data".into(),
            (_, false, _) => format!("lost: {}", ranges(metadata)),
        }
    }
}

fn ranges(uses: &[ReferencedRange]) -> String {
    let one = |one: &ReferencedRange| match one.to {
        Some(to) if to == one.from => format!("revision {} of timeline {}", to, one.timeline),
        Some(to) => format!("revisions {} to {} of timeline {}", one.from, to, one.timeline),
        None => format!("revisions from {} on of timeline {}", one.from, one.timeline),
    };
    uses.iter().map(one).collect::<Vec<_>>().join(", ")
}
