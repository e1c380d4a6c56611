//! The report of a verification, machine-readable and as text.

use eyrie_archive::wording::plural;
use eyrie_catalog::assessment::{DamagedFiles, Evidence, EvidenceDepth, Finding as OpenFinding};
use eyrie_catalog::index::ReferencedRange;
use eyrie_catalog::names::{self, PackId};
use eyrie_catalog::record::{Depth, Verified};
use eyrie_catalog::verify::{Check, Loss, Part, VerifyPlan, loss, lost_metadata};
use eyrie_catalog::{
    ArchiveId, Catalog, Cause, Damage, Link, MissingData, RecordBody, Revision, RevisionRange, Seq, StoredPath, Verdict,
};
use eyrie_paged::PagedList;
use serde::Serialize;

use super::findings::Findings;
use crate::limits::{FINDINGS_LISTED_MAX, REPAIRED_AT_ONCE_MAX};

/// The report. Fields may be added; existing ones keep their meaning.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    pub archive: ArchiveId,
    /// The catalog's latest record.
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
    /// Files that could not be checked, with the reason, up to a limit.
    pub unseen: Vec<String>,
    /// Number of all such files.
    pub unseen_files: u64,
    /// Results to record in the catalog.
    pub verdicts: Vec<Verified>,
    /// Duration in milliseconds.
    pub took_ms: u64,
    /// The verdict on the newest point in time, with the damage that was found; `None` before the first snapshot.
    pub newest: Option<Verdict>,
    /// Like `newest`, for the newest point of the current timeline that can be restored.
    pub restorable: Option<Verdict>,
    /// Archived revisions that can't be restored completely.
    pub incomplete: Vec<IncompleteRange>,
    /// Whether the archive is a replica.
    pub is_replica: bool,
    /// Whether files of key rings are among the findings of the catalog.
    #[serde(skip)]
    pub has_damaged_key_files: bool,
    /// Whether the first record is missing or cannot be decoded.
    #[serde(skip)]
    pub lacks_first_record: bool,
    /// Whether records are damaged that nothing replaces, so that a writer must accept the damage.
    #[serde(skip)]
    pub has_lost_records: bool,
    /// What the catalog says with the results, and the damage of the records that a restore reads.
    #[serde(skip)]
    recorded: Evidence,
    /// The records that follow the results.
    #[serde(skip)]
    pub(super) addenda: Vec<Verified>,
    /// All damaged files but objects and packs.
    #[serde(skip)]
    wrong: Vec<StoredPath>,
    /// All damaged objects.
    #[serde(skip)]
    wrong_objects: PagedList<(Check, String)>,
    /// All packs with a damaged table of contents.
    #[serde(skip)]
    wrong_packs: Vec<PackId>,
    /// Set if everything of the plan could be checked.
    #[serde(skip)]
    pub(super) checked: Option<CheckedState>,
}

/// The state of the archive that a verification has checked.
#[derive(Debug, Clone)]
pub(super) struct CheckedState {
    pub(super) head: Link,
    /// Each full snapshot with the last revision of its chain.
    pub(super) chains: Vec<(Seq, Revision)>,
}

impl CheckedState {
    pub(super) fn of(catalog: &Catalog, plan: &VerifyPlan) -> Self {
        Self { head: catalog.head(), chains: plan.chains.iter().map(|chain| (chain.full, chain.up_to)).collect() }
    }
}

/// Revisions with missing or damaged data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct IncompleteRange {
    pub revisions: ReferencedRange,
    /// What they lack.
    pub why: String,
}

impl std::fmt::Display for IncompleteRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}", ranges(&[self.revisions]), self.why)
    }
}

/// Damage to the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CatalogFinding {
    /// The damage.
    pub what: String,
    /// The finding's consequences.
    pub means: String,
}

/// A damaged file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The file's name.
    pub path: StoredPath,
    /// The file's purpose.
    pub is: Part,
    /// The damage.
    pub what: String,
    /// What is lost.
    pub loss: Loss,
}

impl Report {
    pub(super) fn of(catalog: &Catalog, plan: &VerifyPlan, objects: u64) -> Self {
        Self {
            archive: catalog.archive().clone(),
            head: catalog.head().seq,
            depth: plan.depth,
            chains: plan.chains.len(),
            files: plan.files + catalog.own_files().count() as u64,
            objects,
            bytes: plan.read_bytes,
            catalog: Vec::new(),
            damaged: Vec::new(),
            damaged_files: 0,
            notes: Vec::new(),
            unseen: Vec::new(),
            unseen_files: 0,
            verdicts: Vec::new(),
            took_ms: 0,
            newest: None,
            restorable: None,
            incomplete: Vec::new(),
            has_damaged_key_files: false,
            lacks_first_record: false,
            has_lost_records: false,
            recorded: Evidence::default(),
            addenda: Vec::new(),
            wrong: Vec::new(),
            wrong_objects: PagedList::new(),
            wrong_packs: Vec::new(),
            checked: None,
            is_replica: catalog.replica().is_some(),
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

    /// Describes the files that could not be checked; `None` if there are none.
    pub fn describe_unseen(&self) -> Option<String> {
        let files = plural(self.unseen_files, "file");
        self.unseen.first().map(|first| format!("{files} could not be checked, such as {first}"))
    }

    /// Damaged objects, by their names at the source; at most as many as one repair copies.
    pub fn damaged_objects(&self) -> Vec<String> {
        let source = |(check, _): (Check, String)| match check.is {
            Part::Object(source) => Some(String::from(source)),
            _ => None,
        };
        self.wrong_objects.iter().filter_map(source).take(REPAIRED_AT_ONCE_MAX).collect()
    }

    /// The packs with a damaged table of contents.
    pub fn damaged_packs(&self) -> &[PackId] {
        &self.wrong_packs
    }

    /// All damaged files and objects.
    pub(crate) fn damaged_paths(&self) -> impl Iterator<Item = StoredPath> {
        let packs = self.wrong_packs.iter().map(|pack| names::pack(*pack));
        self.wrong.iter().cloned().chain(packs).chain(self.wrong_objects.iter().map(|(check, _)| check.stored.path))
    }

    /// Whether the object index must be rebuilt.
    pub fn is_index_damaged(&self) -> bool {
        !self.notes.is_empty() || self.damaged.iter().any(|finding| finding.is == Part::Index)
    }

    /// The first damage that was found.
    pub fn describe_first_damage(&self) -> String {
        let first = self.catalog.first().map(|one| one.what.clone());
        let first = first.or_else(|| self.damaged.first().map(|one| format!("{}: {}", one.path, one.what)));
        first.unwrap_or_else(|| self.notes.join("; "))
    }

    /// All damage that was found, also that which no record can name.
    pub fn summarize_damage(&self) -> Option<DamagedFiles> {
        let affects_newest = self.is_index_damaged()
            || self.recorded.findings.iter().any(|finding| match finding {
                OpenFinding::CatalogDamaged(damage) => !damage.is_of_checkpoint(),
                OpenFinding::FilesDamaged(files) => files.affects_newest,
                _ => false,
            });
        self.is_damaged().then(|| DamagedFiles {
            affects_newest,
            count: (self.damaged_files + self.catalog.len() as u64).max(1),
            example: self.describe_first_damage(),
            depth: EvidenceDepth::Verification,
            is_frozen: false,
        })
    }

    /// The catalog's evidence, with everything that this verification has found.
    pub fn to_evidence(&self) -> Evidence {
        let mut evidence = self.recorded.clone();
        evidence.findings.extend(self.summarize_damage().map(OpenFinding::FilesDamaged));
        evidence.findings.extend(self.describe_unseen().map(OpenFinding::FilesUnchecked));
        evidence
    }

    /// The results as catalog records.
    pub fn records(&self) -> Vec<RecordBody> {
        self.verdicts.iter().chain(&self.addenda).cloned().map(RecordBody::Verified).collect()
    }

    /// `catalog` includes the results of this verification.
    pub(super) fn add_verdict(&mut self, catalog: &Catalog) {
        let Evidence { protection, findings, .. } = Evidence::of_catalog(catalog, &[]);
        self.newest = protection.as_ref().and_then(|known| known.newest.clone());
        self.restorable = protection.as_ref().and_then(|known| known.restorable.clone());
        self.recorded.protection = protection;
        self.recorded.findings.extend(findings);

        for line in catalog.spans() {
            for stretch in line.stretches {
                let (from, to, why) = match stretch {
                    RevisionRange::Span(span) => match span.lacks {
                        None | Some(MissingData::NotKept | MissingData::NotMirroredYet) => continue,
                        Some(lack) => (span.from.revision, Some(span.to.revision), lack.to_string()),
                    },
                    RevisionRange::Break(lost) => match lost.cause {
                        Cause::Gap { .. } | Cause::Expired => continue,
                        cause => (lost.from, lost.to, cause.to_string()),
                    },
                };
                let revisions = ReferencedRange { timeline: line.timeline, from, to };
                self.incomplete.push(IncompleteRange { revisions, why });
            }
        }
    }

    pub(super) fn add_damage(&mut self, catalog: &Catalog, damage: Vec<Damage>) {
        let begins = catalog.checkpoint().map_or(Seq::FIRST, |link| link.seq);
        let is_first =
            |one: &Damage| one.place() == Seq::FIRST && matches!(one, Damage::Missing { .. } | Damage::Changed { .. });
        self.lacks_first_record = damage.iter().any(is_first);
        self.has_lost_records = damage.iter().filter_map(Damage::lost_range).any(|(from, _)| from > begins);
        let read_by_restores = damage.iter().filter(|one| one.is_read_from(begins));
        self.recorded.findings.extend(read_by_restores.cloned().map(OpenFinding::CatalogDamaged));
        self.catalog = damage
            .into_iter()
            .map(|one| {
                let means = match &one {
                    Damage::RolledBack { .. } | Damage::Rewritten { .. } => {
                        "the content of later records is unknown: all newer data may be lost. Before anything writes \
                         to the archive, search for a copy of the bucket, or for older versions of the bucket's files"
                    }
                    Damage::Checkpoint { .. } => {
                        "an older checkpoint is used instead; nothing is lost as long as the older checkpoint exists"
                    }
                    Damage::Missing { to: Seq::FIRST, .. } | Damage::Changed { seq: Seq::FIRST, .. } => {
                        "nothing is lost, since the first record references no file"
                    }
                    _ if one.place() < begins => {
                        "restores begin at a later checkpoint, which includes this record's content, unless the record \
                         was damaged before that checkpoint. This finding stays until a retention policy removes the \
                         record"
                    }
                    _ => {
                        "the content of this record is unknown: a snapshot or change log that the record referenced \
                         cannot be used"
                    }
                };
                CatalogFinding { what: one.to_string(), means: means.into() }
            })
            .collect();
    }

    pub(super) fn add_key_files(&mut self, findings: Vec<(String, eyrie_archive::Result<&str>)>) {
        for (name, finding) in findings {
            match finding {
                Ok(what) => {
                    let means = "nothing is lost, since the catalog has this key ring too".into();
                    self.catalog.push(CatalogFinding { what: format!("{name}: {what}"), means });
                    self.has_damaged_key_files = true;
                }
                Err(error) => {
                    self.unseen.push(format!("{name}: {}", error.what()));
                    self.unseen_files += 1;
                }
            }
        }
    }

    pub(super) fn add_files(&mut self, catalog: &Catalog, plan: &VerifyPlan, seen: &Findings) {
        self.unseen = seen.unseen.iter().map(|(path, why)| format!("{path}: {why}")).collect();
        self.unseen_files = seen.unseen.len() as u64 + seen.more_unseen;
        self.wrong = seen.wrong.keys().cloned().collect();
        self.wrong_objects = seen.wrong_objects.clone();
        self.wrong_packs = seen.wrong_packs.keys().copied().collect();
        self.damaged_files = (self.wrong.len() + self.wrong_objects.len() + self.wrong_packs.len()) as u64;
        if self.damaged_files == 0 {
            return;
        }

        // two files may each be dispensable, but not both
        let known = catalog.damaged().map(|(path, _)| path);
        let unread: Vec<&StoredPath> = if plan.depth == Depth::Structure { known.collect() } else { Vec::new() };
        let lost = lost_metadata(catalog, seen.wrong.keys().chain(unread));
        let describe = |(check, what): (Check, String)| {
            let loss = loss(catalog, &check, &lost);
            Finding { path: check.stored.path, is: check.is, what, loss }
        };

        let files = plan.checks.iter().filter_map(|check| Some((seen.wrong.get(&check.stored.path)?.clone(), check)));
        let files = files.map(|(what, check)| (check.clone(), what));
        let mut objects: Vec<_> = seen.wrong_objects.iter().take(FINDINGS_LISTED_MAX).collect();
        objects.sort_by(|(one, _), (other, _)| one.stored.path.cmp(&other.stored.path));
        let packs = seen.wrong_packs.iter().map(|(pack, what)| Finding {
            path: names::pack(*pack),
            is: Part::Pack,
            what: what.clone(),
            loss: Loss::default(),
        });
        self.damaged = files.chain(objects).map(describe).chain(packs).take(FINDINGS_LISTED_MAX).collect();
    }
}

impl Finding {
    /// Describes what is lost.
    pub fn means(&self) -> String {
        let Loss { metadata, objects } = &self.loss;
        match (&self.is, metadata.is_empty(), objects.is_empty()) {
            (Part::Index, _, true) => {
                "no revision needs this file; retention deletes no objects until the index is rebuilt".into()
            }
            (Part::Index, ..) => format!("until the index is rebuilt, the objects of {} are unknown", ranges(objects)),
            (Part::Object(_), _, true) => "it is unknown which revisions need this object".into(),
            (Part::Object(_), ..) => format!("needed by {}", ranges(objects)),
            (Part::Pack, ..) => {
                "no revision needs the table of contents; only a rebuild of the object index needs it".into()
            }
            (Part::Rows(from, to), ..) => {
                format!(
                    "the writes from {from} to {to} are missing from each point in time at which Milvus had not \
                     flushed them yet"
                )
            }
            (_, true, _) => "no revision is lost: other files contain the same data".into(),
            (_, false, _) => format!("lost: {}", ranges(metadata)),
        }
    }
}

fn ranges(uses: &[ReferencedRange]) -> String {
    let one = |one: &ReferencedRange| match one.to {
        Some(to) if to == one.from => format!("revision {} of timeline {}", to, one.timeline),
        Some(to) => format!("revisions {} to {} of timeline {}", one.from, to, one.timeline),
        None => format!("revisions {} and later of timeline {}", one.from, one.timeline),
    };
    uses.iter().map(one).collect::<Vec<_>>().join(", ")
}
