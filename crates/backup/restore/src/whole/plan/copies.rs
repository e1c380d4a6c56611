//! Decides for each object of a point in time whether it is copied, exists already, or is lost.
//!
//! ```text
//! Milvus has replaced it, and would only delete it ────────────▶ left out, with its keys
//! target has the archived content ─────────────────────────────▶ present
//! archived content is missing, short, damaged or doubtful,
//!     and the target has an object that is not cut off ────────▶ kept, not verified
//! archived content is missing, short or damaged ───────────────▶ lost
//! otherwise ───────────────────────────────────────────────────▶ copied; replaces an object only if that is allowed
//! ```
//! The wanted objects, the index and the listing are tables that are read side by side, in the order of the names.

use std::collections::BTreeSet;

use eyrie_archive::cut_files::SuspectFiles;
use eyrie_archive::findings::{ObjectDoubt, Remedy, Warning};
use eyrie_archive::zeroed_logs::is_zeroed_log;
use eyrie_archive::{Error, ErrorKind, HeldFiles, Point, Result};
use eyrie_catalog::index::Proof;
use eyrie_catalog::restore::RestoreSteps;
use eyrie_catalog::{Catalog, Entry, Index, KeysNeeded, SourcePath, Timeline, UnixMillis};
use eyrie_milvus_formats::rebuild::is_derived;
use eyrie_object_storage::progress::Reporter;
use eyrie_paged::{PagedMap, PagedSet};
use eyrie_source::milvus_bucket::local_storage::Nesting;
use eyrie_text::ArchiveFlags;
use futures::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use super::milvus::{self, MilvusInstance, WantedObject, WantedObjects};
use super::object_choice::ChosenObjects;
use super::objects::{self, Listing, ObjectTarget};
use super::sameness::{ContentCheck, Sameness, describe_unread};
use crate::whole::object_findings::Owner;
use crate::whole::request::Request;
use crate::whole::shards::{Receipt, VerifiedRanges};

/// The objects of one revision in the archive.
pub(super) struct ArchivedObjects<'a> {
    pub(super) archive: &'a HeldFiles,
    pub(super) suspects: SuspectFiles,
    pub(super) catalog: &'a Catalog,
    pub(super) line: &'a Timeline,
    pub(super) point: Point,
    /// The time of its revision.
    pub(super) at_ms: UnixMillis,
    pub(super) needed_keys: KeysNeeded,
    /// The index, with one version of each object.
    pub(super) index: Index,
    /// The names that have had several contents, if the bucket is only checked.
    pub(super) rewritten: PagedSet<SourcePath>,
    /// The objects whose hashes were lost with an index file.
    pub(super) unconfirmed: BTreeSet<SourcePath>,
    /// The subfolder that some objects get in the target.
    pub(super) nesting: Option<Nesting>,
    /// The subfolder in which the source had some objects, and the target must not have them.
    pub(super) abandoned_subfolder: Option<String>,
}

/// Compares the objects that a request needs with the archive and the target.
pub(super) struct Comparison<'a> {
    pub(super) archived: &'a ArchivedObjects<'a>,
    pub(super) instances: &'a [MilvusInstance],
    pub(super) target: &'a ObjectTarget,
    pub(super) request: &'a Request,
}

/// The objects that will have their archived content, by their names in the archive.
pub(in crate::whole) type PlannedObjects = PagedMap<SourcePath, PlannedObject>;

/// An object that will have its archived content.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(in crate::whole) struct PlannedObject {
    pub(in crate::whole) entry: Entry,
    pub(in crate::whole) action: ObjectAction,
    pub(in crate::whole) owner: Owner,
    /// Set if the plan had to read the existing object, and has found it intact.
    pub(in crate::whole) new_proof: Option<Proof>,
}

/// How it gets that content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::whole) enum ObjectAction {
    /// The object has the archived content already.
    Keep,
    /// The object's name is free.
    Copy,
    /// The object has another content.
    Replace,
}

/// What the decisions amount to.
#[derive(Default)]
pub(super) struct CopyPlan {
    pub(super) is_bucket_missing: bool,
    /// Number of objects whose content the listing has shown.
    pub(super) unread: u64,
    /// Number of objects that Milvus would only delete.
    pub(super) left_out: u64,
    pub(super) warnings: Vec<Warning>,
    pub(super) notes: Vec<String>,
    /// The objects that would be copied although their hashes are lost.
    pub(super) unverifiable: Tally,
    /// The objects whose hashes are lost, including those that exist already with the same content.
    unconfirmed: Tally,
    of_other_revision: Tally,
    replaced: Tally,
    /// The objects that stay in the bucket without verification, with their sizes.
    pub(super) kept: PagedMap<SourcePath, u64>,
}

/// What a message says about any number of objects.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) count: u64,
    pub(super) first: Option<SourcePath>,
    owners: BTreeSet<Owner>,
}

/// What is known of a wanted object.
struct Candidate {
    path: SourcePath,
    wanted: WantedObject,
    /// What the archive has under its name.
    archived: Option<Entry>,
    /// The object's size in the bucket.
    existing_len: Option<u64>,
    /// Whether the bucket has the archived content.
    sameness: Sameness,
    /// Whether the archived content is the one that the keys mean, and has its end.
    is_archived_usable: bool,
    /// Whether the bucket has another content, which could be used.
    is_existing_usable: bool,
}

impl Comparison<'_> {
    /// Adds the copies to `steps`, and the decisions with what is lost to `chosen`.
    pub(super) async fn plan(
        &self,
        steps: &mut RestoreSteps,
        chosen: &mut ChosenObjects,
        reporter: &Reporter,
    ) -> Result<CopyPlan> {
        let (mut wanted, owners) = milvus::wanted(self.instances, self.archived)?;
        reporter.step("checking the bucket");
        let listing = objects::list_existing(self.target).await?;
        self.refuse_foreign(&listing, &wanted)?;
        let with_replaced = wanted.len();
        if self.request.omits_replaced() {
            wanted.retain(|_, object| !object.is_replaced);
        }

        chosen.owners = owners;
        chosen.existing = listing.objects.len() as u64;
        chosen.receipts.clone_from(&listing.receipts);
        let left_out = (with_replaced - wanted.len()) as u64;
        let mut plan = CopyPlan { is_bucket_missing: listing.is_bucket_missing, left_out, ..CopyPlan::default() };
        let wanted = self.own_share(wanted);
        let verified = self.read_receipts(&listing, &wanted, &mut plan.notes).await?;

        if chosen.existing > 0 {
            reporter.step("comparing the existing objects");
        }
        let is_complete = self.archived.catalog.lack(self.archived.line, self.archived.point.revision).is_none();
        let trusts_index = !self.request.invocation.only_repairs_objects;
        let check = ContentCheck::begin(self.target, &listing, trusts_index).await;
        let candidates =
            wanted.into_iter().map(|(path, wanted)| self.examine(path, wanted, &listing, &verified, &check));
        let mut candidates = futures::stream::iter(candidates).buffered(self.target.bucket.parallel());
        while let Some(candidate) = candidates.try_next().await? {
            if !self.target.into_existing
                && candidate.existing_len.is_some()
                && candidate.sameness == Sameness::Different
            {
                let name = self.target.name(&candidate.path);
                return Err(self.not_empty(&format!("{name} has different content, or is not in the archive")));
            }
            plan.decide(self.archived, is_complete, candidate, steps, chosen);
        }

        plan.describe(self.target, chosen, self.request.invocation.renderer.flags());
        Ok(plan)
    }

    /// Refuses a target that has objects of other names than those of this point in time, unless that is allowed.
    fn refuse_foreign(&self, listing: &Listing, wanted: &WantedObjects) -> Result<()> {
        if self.target.into_existing {
            return Ok(());
        }
        let unwanted = listing.objects.keys().filter(|path| !wanted.contains_key(path));
        // the plan of the queue decides about Woodpecker's logs
        let is_foreign = |name: &String| !self.target.is_of_another(name) && !self.target.at.is_of_queue(name);
        let mut foreign = unwanted.map(|path| self.target.name(&path)).filter(is_foreign);
        let Some(example) = foreign.next() else { return Ok(()) };

        let count = 1 + foreign.count();
        Err(self.not_empty(&format!(
            "it contains objects that do not belong to this point in time ({count} in all), for example {example}"
        )))
    }

    /// The objects of the request's shard; all without one.
    fn own_share(&self, wanted: WantedObjects) -> WantedObjects {
        let Some(shard) = self.request.shard else { return wanted };
        let with_len = |(path, object): (SourcePath, WantedObject)| {
            let len = object.len.or_else(|| Some(self.archived.index.get(path.as_str())?.len));
            ((path, object), len.unwrap_or(0))
        };
        shard.select(|| wanted.iter().map(with_len)).collect()
    }

    /// The ranges that shards have verified, and in which nothing has changed since.
    async fn read_receipts(
        &self,
        listing: &Listing,
        wanted: &WantedObjects,
        notes: &mut Vec<String>,
    ) -> Result<VerifiedRanges> {
        if self.request.shard.is_some() {
            return Ok(VerifiedRanges::default());
        }
        let mut receipts = Receipt::read_all(&self.target.bucket, &listing.receipts).await?;
        let Some(count) = receipts.iter().map(|receipt| receipt.shard.count).max() else {
            return Ok(VerifiedRanges::default());
        };

        // exactly the objects that would be read otherwise
        let comparable = |(path, object): (SourcePath, WantedObject)| {
            let is_trusted = |entry: &Entry| self.archived.suspects.is_trusted(entry, object.len);
            let entry = self.archived.index.get(path.as_str()).filter(is_trusted)?;
            let existing = listing.objects.get(&path).filter(|existing| existing.len == entry.len)?;
            Some((entry, existing))
        };
        receipts.retain(|receipt| {
            receipt.range.as_ref().is_none_or(|(first, last)| {
                let in_range = wanted.iter_from(first).take_while(|(path, _)| path <= last);
                receipt.matches(in_range.filter_map(comparable))
            })
        });

        let complete = receipts.iter().filter(|receipt| receipt.shard.count == count).count();
        notes.push(format!(
            "{complete} of {count} shards are complete, and their objects have not changed since. Only the other \
             objects are read or copied"
        ));
        Ok(VerifiedRanges::of(&receipts))
    }

    async fn examine(
        &self,
        path: SourcePath,
        wanted: WantedObject,
        listing: &Listing,
        verified: &VerifiedRanges,
        check: &ContentCheck<'_>,
    ) -> Result<Candidate> {
        let archived = self.archived.index.get(path.as_str());
        let existing = listing.objects.get(&path);
        let existing_len = existing.as_ref().map(|existing| existing.len);

        let is_archived_usable = match &archived {
            Some(entry) => self.archived.suspects.is_usable(self.archived.archive, entry, wanted.len).await?,
            None => false,
        };

        let comparable = archived.as_ref().filter(|entry| is_archived_usable && existing_len == Some(entry.len));
        let sameness = match comparable.zip(existing.as_ref()) {
            Some(_) if verified.contains(&path) => Sameness::Unchanged,
            Some((entry, existing)) => check.compare(entry, existing).await?,
            None => Sameness::Different,
        };
        let is_existing_usable = match existing_len {
            Some(len @ 1..) if sameness == Sameness::Different => {
                is_archived_usable && wanted.len == Some(len) || !self.target.is_cut(&path, len).await?
            }
            _ => false,
        };
        Ok(Candidate { path, wanted, archived, existing_len, sameness, is_archived_usable, is_existing_usable })
    }

    fn not_empty(&self, why: &str) -> Error {
        let cause = format!("{} is not empty: {why}", self.target.bucket);
        Error::new(ErrorKind::Request, cause).advise(Remedy::UseExistingBucket)
    }
}

impl ArchivedObjects<'_> {
    /// Whether the content was archived for this revision. A name can have other bytes at another time.
    pub(super) fn is_of_revision(&self, entry: &Entry) -> bool {
        entry.is_used_at(self.line.id, self.point.revision)
    }

    /// The contents that were archived for this revision.
    pub(super) fn used(&self) -> impl Iterator<Item = Entry> {
        self.index.entries().filter(|entry| self.is_of_revision(entry))
    }
}

impl Candidate {
    /// Why it can't be copied from the archive.
    fn describe_fault(&self) -> String {
        match &self.archived {
            None => "not in the archive".into(),
            Some(_) if self.is_archived_usable => "damaged in the archive".into(),
            Some(entry) if is_zeroed_log(entry) => "archived with zeros in place of its content".into(),
            Some(entry) => format!("the archived copy ({} bytes) is truncated, or is from another time", entry.len),
        }
    }
}

impl CopyPlan {
    fn decide(
        &mut self,
        archived: &ArchivedObjects<'_>,
        is_complete: bool,
        candidate: Candidate,
        steps: &mut RestoreSteps,
        chosen: &mut ChosenObjects,
    ) {
        let fault = candidate.describe_fault();
        let Candidate { path, wanted, archived: entry, existing_len, sameness, is_archived_usable, is_existing_usable } =
            candidate;
        let owner = wanted.owner;
        let is_equal = sameness != Sameness::Different;
        // nothing has verified an optional content of another revision, and Milvus can do without it
        let entry = entry.filter(|entry| is_archived_usable && (wanted.is_required || archived.is_of_revision(entry)));
        let is_of_other_revision = !is_complete && entry.as_ref().is_some_and(|entry| !archived.is_of_revision(entry));
        let is_unconfirmed = archived.unconfirmed.contains(&path);

        if let Some(len) = existing_len
            && is_existing_usable
            && (entry.is_none() || is_of_other_revision || is_unconfirmed)
        {
            self.kept.insert(path, len);
            return;
        }
        // Milvus rebuilds an index, which is better than one that cannot be verified
        if is_unconfirmed && !is_equal && is_derived(path.as_str()) {
            return;
        }
        let Some(entry) = entry.filter(|entry| is_equal || !archived.catalog.is_damaged(&entry.stored.path)) else {
            if wanted.is_required {
                chosen.findings.add_lost(chosen.owners.name(owner), path.as_str(), &fault);
            }
            return;
        };

        let action = match existing_len {
            _ if is_equal => ObjectAction::Keep,
            Some(_) => ObjectAction::Replace,
            None => ObjectAction::Copy,
        };
        match action {
            ObjectAction::Keep => steps.present += 1,
            ObjectAction::Copy | ObjectAction::Replace => steps.add_copy(&entry),
        }
        let tallies = [
            (&mut self.replaced, action == ObjectAction::Replace),
            (&mut self.unconfirmed, is_unconfirmed),
            (&mut self.unverifiable, is_unconfirmed && !is_equal),
            (&mut self.of_other_revision, is_of_other_revision && !is_unconfirmed),
        ];
        tallies.into_iter().filter(|(_, applies)| *applies).for_each(|(tally, _)| tally.add(&path, owner));

        self.unread += u64::from(sameness == Sameness::Unchanged);
        let new_proof = if let Sameness::Equal(proof) = sameness { proof } else { None };
        chosen.planned.insert(path, PlannedObject { entry, action, owner, new_proof });
    }

    fn describe(&mut self, target: &ObjectTarget, chosen: &mut ChosenObjects, flags: &ArchiveFlags) {
        let doubts =
            [(&self.of_other_revision, ObjectDoubt::OfOtherRevision), (&self.unconfirmed, ObjectDoubt::HashLost)];
        for (tally, doubt) in doubts {
            let Some(first) = &tally.first else { continue };
            chosen.findings.is_uncertain = true;
            let collections: BTreeSet<&str> = tally.owners.iter().map(|owner| chosen.owners.name(*owner)).collect();
            let collections = collections.into_iter().map(str::to_owned).collect();
            self.warnings.push(Warning::DoubtfulObjects {
                doubt,
                count: tally.count,
                example: first.clone(),
                collections,
            });
        }
        if self.unread > 0 {
            self.notes.push(describe_unread(flags));
        }
        if let Some((first, _)) = self.kept.first() {
            self.notes.push(format!(
                "the archive cannot provide some objects, so their copies in the bucket are kept without \
                 verification ({} in all), for example {}",
                self.kept.len(),
                target.name(&first)
            ));
        }
        if let Some(first) = &self.replaced.first {
            self.notes.push(format!(
                "objects in the bucket that differ from the archive are replaced ({} in all), for example {}",
                self.replaced.count,
                target.name(first)
            ));
        }
    }
}

impl Tally {
    fn add(&mut self, path: &SourcePath, owner: Owner) {
        self.count += 1;
        self.first.get_or_insert_with(|| path.clone());
        self.owners.insert(owner);
    }
}
