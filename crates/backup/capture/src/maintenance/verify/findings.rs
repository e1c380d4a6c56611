//! What a verification has found so far. Any number of objects may be damaged, so they are kept in a table.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::Result;
use eyrie_archive::damage::FROZEN;
use eyrie_catalog::names::PackId;
use eyrie_catalog::packs::packs_in_use;
use eyrie_catalog::record::Stored;
use eyrie_catalog::verify::{Check, Part, VerifyPlan};
use eyrie_catalog::{FileHash, Index, StoredPath};
use eyrie_paged::PagedList;

use super::check::CheckResult;
use crate::limits::FINDINGS_LISTED_MAX;

/// Findings so far.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// Files other than objects that do not match their records.
    pub(super) wrong: BTreeMap<StoredPath, String>,
    /// Objects that do not match their entries.
    pub(super) wrong_objects: PagedList<(Check, String)>,
    /// Packs with a damaged table of contents.
    pub(super) wrong_packs: BTreeMap<PackId, String>,
    /// Files that could not be checked, with the reason; of objects, only the first ones.
    pub(super) unseen: BTreeMap<StoredPath, String>,
    /// Number of further objects that could not be checked.
    pub(super) more_unseen: u64,
    /// Positions of the chains that need an object which could not be checked.
    pub(super) unseen_chains: BTreeSet<usize>,
    /// The files that the catalog calls damaged, and that have not been found intact.
    pub(super) known: BTreeSet<StoredPath>,
    /// The files that the catalog calls damaged, and that were found intact.
    pub(super) intact: Vec<StoredPath>,
    /// Whether every index file was read and is valid.
    pub(super) index_is_whole: bool,
    /// The hashes that the first files with another content have.
    other_hashes: BTreeMap<StoredPath, FileHash>,
}

impl Findings {
    /// Adds a file of the catalog to `files` if it was read.
    pub(super) fn keep(
        &mut self,
        name: StoredPath,
        content: Result<Option<Vec<u8>>>,
        files: &mut BTreeMap<StoredPath, Vec<u8>>,
    ) {
        match content {
            Ok(content) => files.extend(content.map(|bytes| (name, bytes))),
            Err(error) => drop(self.unseen.insert(name, error.to_string())),
        }
    }

    /// Takes the result for a file that is no object.
    pub(super) fn take(&mut self, stored: &Stored, result: CheckResult) {
        if let CheckResult::Nothing(why) = result {
            self.unseen.insert(stored.path.clone(), why);
        } else if let CheckResult::Frozen = result {
            // retention would delete a damaged one
            self.unseen.insert(stored.path.clone(), FROZEN.into());
        } else if let Some(what) = self.note_damage(stored, result) {
            self.wrong.entry(stored.path.clone()).or_insert(what);
        }
    }

    /// Takes the result of any check of the plan.
    pub(super) fn take_check(&mut self, plan: &VerifyPlan, check: Check, result: CheckResult) {
        if check.read && matches!(result, CheckResult::Well) {
            self.intact.extend(self.known.take(&check.stored.path));
        } else if !matches!(check.is, Part::Object(_)) {
            self.take(&check.stored, result);
        } else if let CheckResult::Nothing(why) = result {
            self.unseen_chains.extend(plan.chains_needing(&check.uses).into_iter().flatten());
            if self.unseen.len() < FINDINGS_LISTED_MAX {
                self.unseen.insert(check.stored.path, why);
            } else {
                self.more_unseen += 1;
            }
        } else if let Some(what) = self.note_damage(&check.stored, result) {
            self.wrong_objects.push((check, what));
        }
    }

    /// Whether any file is damaged.
    pub(super) fn has_damage(&self) -> bool {
        !(self.wrong.is_empty() && self.wrong_objects.is_empty() && self.wrong_packs.is_empty())
    }

    /// Discards the findings about objects and packs that a newer index no longer has.
    pub(super) fn keep_indexed(&mut self, index: &Index) {
        let is_indexed = |(check, _): &(Check, String)| match &check.is {
            Part::Object(source) => index.versions(source).any(|entry| entry.stored.path == check.stored.path),
            _ => true,
        };
        self.wrong_objects = self.wrong_objects.iter().filter(is_indexed).collect();
        if !self.wrong_packs.is_empty() {
            let in_use = packs_in_use(index);
            self.wrong_packs.retain(|pack, _| in_use.contains(pack));
        }
    }

    /// Says of files that were swapped whose content they have.
    pub(super) fn name_swapped_files(&mut self, checks: &[Check], index: &Index) {
        if self.other_hashes.is_empty() {
            return;
        }
        let hashes: BTreeSet<&FileHash> = self.other_hashes.values().collect();
        let files = checks.iter().map(|check| check.stored.clone()).chain(index.entries().map(|entry| entry.stored));
        let mut owners = BTreeMap::new();
        owners.extend(files.filter(|file| hashes.contains(&file.hash)).map(|file| (file.hash, file.path)));

        let describe = |path: &StoredPath, what: String| {
            let owner = self.other_hashes.get(path).and_then(|hash| owners.get(hash));
            owner.map_or(what, |owner| format!("it has the content of {owner}"))
        };
        for (path, what) in &mut self.wrong {
            *what = describe(path, std::mem::take(what));
        }
        let of_object = |(check, what): (Check, String)| {
            let what = describe(&check.stored.path, what);
            (check, what)
        };
        self.wrong_objects = self.wrong_objects.iter().map(of_object).collect();
    }

    fn note_damage(&mut self, stored: &Stored, result: CheckResult) -> Option<String> {
        if let CheckResult::OtherHash(found) = result
            && self.other_hashes.len() < FINDINGS_LISTED_MAX
        {
            self.other_hashes.insert(stored.path.clone(), found);
        }
        result.into_damage(stored)
    }
}
