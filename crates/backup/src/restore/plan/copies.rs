//! Decides for each object of a point in time whether it is copied, exists already, or is lost.
//!
//! ```text
//! target has the archived content ─────────────────────────────▶ present
//! archived content is missing, short, damaged or doubtful,
//!     and the target has an object of the right size ──────────▶ kept, not verified
//! archived content is missing, short or damaged ───────────────▶ lost
//! otherwise ───────────────────────────────────────────────────▶ copied; replaces an object only if that is allowed
//! ```

use std::collections::{BTreeMap, BTreeSet};

use eyrie_archive::{Catalog, Entry, Index, Revision, SourcePath, Timeline};
use eyrie_object_storage::progress::Reporter;

use super::milvus::{self, MilvusInstance, WantedObject};
use super::objects::{self, ObjectTarget, Present};
use crate::restore::findings::{ObjectFindings, Owners};
use crate::restore::request::Request;
use crate::{Error, ErrorKind, Result};

/// The objects of one revision in the archive.
pub(super) struct ArchivedObjects<'a> {
    pub(super) catalog: &'a Catalog,
    pub(super) line: &'a Timeline,
    pub(super) revision: Revision,
    /// The index, with one version of each object.
    pub(super) index: &'a Index,
    /// The objects whose hashes were lost with an index file.
    pub(super) unconfirmed: &'a BTreeSet<SourcePath>,
}

/// The decisions.
#[derive(Default)]
pub(super) struct CopyPlan {
    /// The objects that will have their archived content, with their sizes in the metadata.
    pub(super) restored: BTreeMap<SourcePath, Option<u64>>,
    /// Those of them that exist already, with their sizes.
    pub(super) present: BTreeMap<SourcePath, u64>,
    /// Those of them that replace another content.
    pub(super) replaced: BTreeSet<SourcePath>,
    /// All objects that the target will have, with their sizes.
    pub(super) afterwards: BTreeMap<String, u64>,
    /// Empty unless objects are lost, doubtful, or may be skipped.
    pub(super) owners: Owners,
    pub(super) is_bucket_missing: bool,
    pub(super) warnings: Vec<String>,
    pub(super) notes: Vec<String>,
    kept: Vec<SourcePath>,
    of_other_revision: Vec<SourcePath>,
    /// The objects that would be used although their hashes are lost.
    pub(super) unconfirmed: Vec<SourcePath>,
    lost: Vec<(SourcePath, String)>,
}

/// Compares the objects that the instances need with the archive and the target. Adds what is lost to `findings`.
pub(super) async fn plan(
    archived: &ArchivedObjects<'_>,
    instances: &[MilvusInstance],
    target: &ObjectTarget<'_>,
    request: &Request,
    findings: &mut ObjectFindings,
    reporter: &Reporter,
) -> Result<CopyPlan> {
    let wanted = milvus::wanted(instances, archived.index)?;
    let entries = wanted.iter().map(|(path, object)| (path.clone(), archived.entry(path, object))).collect();
    reporter.step("checking the bucket");
    let present = objects::compare(target, &entries, reporter).await?;

    let mut plan = CopyPlan { is_bucket_missing: present.is_bucket_missing, ..CopyPlan::default() };
    let is_complete = archived.catalog.lack(archived.line, archived.revision).is_none();
    for (path, object) in &wanted {
        plan.decide(archived, is_complete, path, object, &present);
    }
    if !target.into_existing {
        check_empty(target, &present, request)?;
    }

    if request.partial || !(plan.lost.is_empty() && plan.of_other_revision.is_empty() && plan.unconfirmed.is_empty()) {
        plan.owners = milvus::owners(instances);
    }
    plan.describe(target, findings);
    Ok(plan)
}

impl ArchivedObjects<'_> {
    /// The archived content of an object, unless its size contradicts the metadata.
    fn entry(&self, path: &SourcePath, object: &WantedObject) -> Option<Entry> {
        self.index.get(path.as_str()).filter(|entry| object.len.is_none_or(|len| len == entry.len))
    }

    /// Whether the content was archived for this revision. A name can have other bytes at another time.
    pub(super) fn is_of_revision(&self, entry: &Entry) -> bool {
        entry.uses.iter().any(|range| range.meets(self.line.id, self.revision, self.revision))
    }

    /// Why an object can't be copied.
    fn fault(&self, path: &SourcePath, object: &WantedObject) -> String {
        match (self.index.get(path.as_str()), object.len) {
            (None, _) => "not in the archive".into(),
            (Some(entry), Some(len)) if len != entry.len => {
                format!("{} bytes in the archive, but {len} according to the metadata", entry.len)
            }
            (Some(_), _) => "damaged in the archive".into(),
        }
    }
}

impl CopyPlan {
    fn decide(
        &mut self,
        archived: &ArchivedObjects<'_>,
        is_complete: bool,
        path: &SourcePath,
        object: &WantedObject,
        present: &Present,
    ) {
        let entry = archived.entry(path, object);
        // nothing has verified such a content for this revision, and Milvus can do without it
        let entry = entry.filter(|entry| object.is_required || archived.is_of_revision(entry));
        let is_of_other_revision = !is_complete && entry.as_ref().is_some_and(|entry| !archived.is_of_revision(entry));
        let is_unconfirmed = archived.unconfirmed.contains(path);
        let is_equal = present.equal.contains(path);
        let existing_len = present.different.get(path).copied();

        let has_right_size = |len: &u64| object.len.map_or(*len > 0, |expected| expected == *len);
        if let Some(len) = existing_len.filter(has_right_size)
            && (entry.is_none() || is_of_other_revision || is_unconfirmed)
        {
            self.kept.push(path.clone());
            self.afterwards.insert(path.to_string(), len);
            return;
        }
        let Some(entry) = entry.filter(|entry| is_equal || !archived.catalog.is_damaged(&entry.stored.path)) else {
            if object.is_required {
                self.lost.push((path.clone(), archived.fault(path, object)));
            }
            return;
        };

        self.restored.insert(path.clone(), object.len);
        self.afterwards.insert(path.to_string(), entry.len);
        if is_equal {
            self.present.insert(path.clone(), entry.len);
        } else if existing_len.is_some() {
            self.replaced.insert(path.clone());
        }
        if is_unconfirmed {
            self.unconfirmed.push(path.clone());
        } else if is_of_other_revision {
            self.of_other_revision.push(path.clone());
        }
    }

    fn describe(&mut self, target: &ObjectTarget<'_>, findings: &mut ObjectFindings) {
        for (path, why) in &self.lost {
            findings.add_lost(self.owners.of(path.as_str()), path.as_str(), why);
        }
        let doubts = [
            (&self.of_other_revision, "were archived for another timeline or revision, and may have other content"),
            (&self.unconfirmed, "cannot be verified, because their hashes were lost with an index file"),
        ];
        for (paths, why) in doubts {
            let Some(first) = paths.first() else { continue };
            findings.is_uncertain = true;
            let collections: BTreeSet<&str> = paths.iter().map(|path| self.owners.of(path.as_str())).collect();
            self.warnings.push(format!(
                "objects are used that {why}: {}, for example {first}. Check the rows of {}",
                paths.len(),
                eyrie_text::printable(Vec::from_iter(collections).join(", "))
            ));
        }
        if let Some(first) = self.kept.first() {
            self.notes.push(format!(
                "objects that the archive cannot provide, but the bucket has, are kept without verification: {}, for \
                 example {}",
                self.kept.len(),
                target.name(first)
            ));
        }
        if let Some(first) = self.replaced.first() {
            self.notes.push(format!(
                "objects that have other content in the bucket are replaced: {}, for example {}",
                self.replaced.len(),
                target.name(first)
            ));
        }
    }
}

/// Refuses a target that has anything but objects of this point in time.
fn check_empty(target: &ObjectTarget<'_>, present: &Present, request: &Request) -> Result<()> {
    let bucket = target.bucket;
    let cause = match (&present.example, present.different.keys().next()) {
        (Some(example), _) => format!(
            "{bucket} is not empty: it has {} objects that do not belong to this point in time, for example {example}",
            present.others
        ),
        (None, Some(path)) => {
            format!("{bucket} is not empty: {} has different content, or is not in the archive", target.name(path))
        }
        (None, None) => return Ok(()),
    };

    let typed = &request.invocation.command_line;
    let next = match typed.is_restore() {
        true => format!(
            "to add missing objects to this bucket and replace different ones, run {}; or choose an empty bucket with \
             --to-bucket",
            typed.with(&["--into-existing"])
        ),
        false => "choose an empty bucket".into(),
    };
    Err(Error::new(ErrorKind::Request, cause).advise(next))
}
