//! The part of the plan that concerns objects: copies them, checks them in the bucket, or leaves them alone.

use std::collections::BTreeSet;

use eyrie_archive::record::HoleFound;
use eyrie_archive::restore::RestoreSteps;
use eyrie_archive::{Index, KeysNeeded, SourcePath, UnixMillis};
use eyrie_milvus::consistency::KeysToRemove;
use eyrie_object_storage::progress::Reporter;
use eyrie_paged::PagedSet;
use eyrie_repository::archive::cut_files::SuspectFiles;

use eyrie_repository::findings::{Remedy, UnknownObjects, Warning};
use eyrie_repository::milvus_bucket::local_storage::Nesting;
use eyrie_repository::{Error, ErrorKind, Result};

use super::bucket_check::BucketCheck;
use super::copies::{ArchivedObjects, Comparison, CopyPlan, ObjectAction, PlannedObjects};
use super::milvus::{self, MilvusInstance};
use super::objects::ObjectTarget;
use super::planner::Planner;
use super::point::{restore_in_part, revision_of};
use super::{ObjectsPlan, private_keys};
use crate::render::describe_unknown_metadata;
use crate::whole::object_findings::{ObjectFindings, Owners};
use crate::whole::request::{ObjectMode, ObjectsTarget};
use crate::whole::targets::MetadataTarget;

/// The object index at the point in time.
#[derive(Default)]
pub(super) struct IndexAtPoint {
    /// One version of each object.
    pub(super) index: Index,
    /// The names that have had several contents, if the bucket is only checked.
    pub(super) rewritten: PagedSet<SourcePath>,
    /// The objects whose hashes were lost with an index file.
    pub(super) unconfirmed: BTreeSet<SourcePath>,
    pub(super) needed_keys: KeysNeeded,
    /// The subfolder that some objects get in the target.
    pub(super) nesting: Option<Nesting>,
}

/// How objects are handled.
pub(super) struct ChosenObjects {
    pub(super) steps: RestoreSteps,
    pub(super) plan: Option<ObjectsPlan>,
    pub(super) objects: PlannedObjects,
    /// Per Milvus instance: keys to remove, because their objects are missing.
    pub(super) keys_to_remove: Vec<KeysToRemove>,
    /// Number of objects that the bucket has already.
    pub(super) existing: u64,
    /// The receipts of shards in the bucket.
    pub(super) receipts: Vec<String>,
    pub(super) findings: ObjectFindings,
    pub(super) owners: Owners,
    /// The bucket, with the object roots at the source and at the target.
    pub(super) target: Option<ObjectsTarget>,
}

impl Planner<'_> {
    /// The objects that the archive has for this revision; none if no bucket is involved.
    pub(super) async fn read_index(&mut self) -> Result<IndexAtPoint> {
        if self.request.objects.to().is_none() {
            return Ok(IndexAtPoint::default());
        }
        let reading = self.archive.read_or_rebuild_index(self.catalog).await?;
        self.notes.extend(reading.description());

        let revision = revision_of(self.point);
        let mut rewritten = PagedSet::new();
        if matches!(self.request.objects, ObjectMode::Check(_)) {
            let later_versions = reading.index.entries().filter(|entry| entry.version().is_some());
            rewritten.extend(later_versions.map(|entry| entry.source));
        }
        let needed_keys = self.catalog.keys_needed(self.timeline(), revision, Some(&reading.index));
        let index = reading.index.as_of(self.point.timeline, revision);
        Ok(IndexAtPoint { index, rewritten, unconfirmed: reading.unconfirmed, needed_keys, nesting: None })
    }

    /// Decides what is copied, or checks the bucket.
    pub(super) async fn choose_objects(
        &mut self,
        found: &[MilvusInstance],
        at_point: &IndexAtPoint,
        at_ms: UnixMillis,
        target: Option<ObjectTarget<'_>>,
        reporter: &Reporter,
    ) -> Result<ChosenObjects> {
        let mut chosen = self.without_objects(found, target.as_ref());
        chosen.findings.is_uncertain = self.check_unknown_metadata(found).await?;
        let Some(target) = target else {
            if self.timeline().source.objects {
                self.notes.push(
                    "objects were not checked: the bucket must contain every object that this metadata references"
                        .into(),
                );
            }
            return Ok(chosen);
        };

        chosen.findings.is_checked = true;
        let unchecked = found.iter().filter(|instance| instance.references.is_none());
        chosen.findings.unchecked_roots = unchecked.map(|instance| instance.layout.roots.root.clone()).collect();
        let archived = ArchivedObjects {
            archive: self.archive,
            suspects: SuspectFiles::of(self.catalog),
            catalog: self.catalog,
            line: self.timeline(),
            point: self.chosen,
            index: &at_point.index,
            unconfirmed: &at_point.unconfirmed,
            nesting: at_point.nesting.as_ref(),
        };

        if matches!(self.request.objects, ObjectMode::Restore(_)) {
            self.choose_copies(&mut chosen, found, &archived, &target, reporter).await?;
            let copies = chosen.objects.values().filter(|object| object.action != ObjectAction::Keep);
            let entries = (chosen.steps.objects, copies.map(|object| object.entry));
            private_keys::check(self.archive, &at_point.needed_keys, entries).await?;
        } else {
            reporter.step("checking the objects in the bucket");
            let rewritten = &at_point.rewritten;
            let check = BucketCheck { archived: &archived, at_ms, rewritten, instances: found, target: &target };
            chosen.keys_to_remove = check.run(self.request, &mut chosen.findings).await?;
        }
        self.warn_of_missing_indexes(found, &chosen.keys_to_remove);
        self.warnings.append(&mut chosen.findings.of_snapshots);
        Ok(chosen)
    }

    fn warn_of_missing_indexes(&mut self, found: &[MilvusInstance], keys_to_remove: &[KeysToRemove]) {
        let names = found.iter().zip(keys_to_remove).flat_map(|(instance, keys)| {
            keys.rebuilds.iter().map(|rebuild| instance.catalog.name_of(rebuild.collection()))
        });
        let collections = Vec::from_iter(names.collect::<BTreeSet<_>>());

        if !collections.is_empty() {
            let is_rebuilt = self.request.changes.is_some() && self.request.metadata.is_some();
            self.warnings.push(Warning::IndexesMissing { collections, is_rebuilt });
        }
    }

    /// The choice before any object is considered.
    pub(super) fn without_objects(&self, found: &[MilvusInstance], target: Option<&ObjectTarget<'_>>) -> ChosenObjects {
        let members = self.request.metadata.as_ref().map(MetadataTarget::names).unwrap_or_default();
        ChosenObjects {
            steps: RestoreSteps::new(self.point, &members),
            plan: None,
            objects: PlannedObjects::new(),
            keys_to_remove: found.iter().map(|_| KeysToRemove::default()).collect(),
            existing: 0,
            receipts: Vec::new(),
            findings: ObjectFindings::default(),
            owners: Owners::default(),
            target: target.map(ObjectTarget::resolved),
        }
    }

    /// Warns of metadata of an unknown kind. Returns whether objects may be missing for that reason, because an earlier
    /// release has archived only those of known keys. That needs a partial request, unless nothing is adapted or copied.
    async fn check_unknown_metadata(&mut self, found: &[MilvusInstance]) -> Result<bool> {
        let Some(problem) = found.iter().find_map(MilvusInstance::unknown_metadata) else { return Ok(false) };
        let revision = revision_of(self.point);
        let has_unnamed = |hole: &HoleFound| hole.objects.is_empty() && hole.contains(revision);
        let has_unparsed = found.iter().any(MilvusInstance::has_unparsed);
        if !has_unparsed || !self.timeline().holes.values().any(|hole| has_unnamed(&hole.found)) {
            let objects = match self.request.objects {
                ObjectMode::Restore(_) => UnknownObjects::Restored,
                _ => UnknownObjects::Unchecked,
            };
            self.warnings.push(Warning::UnknownMetadata { problem, objects: Some(objects) });
            return Ok(false);
        }

        let is_untouched = self.request.changes.is_none() && !matches!(self.request.objects, ObjectMode::Restore(_));
        if self.request.partial || is_untouched {
            self.warnings.push(Warning::UnknownMetadata { problem, objects: Some(UnknownObjects::Missing) });
            return Ok(true);
        }
        let remedy = Remedy::SkipUnknownObjects(restore_in_part(self.request, self.chosen).await);
        Err(Error::new(ErrorKind::Request, describe_unknown_metadata(&problem)).advise(remedy))
    }

    /// Determines the objects to copy into the target.
    async fn choose_copies(
        &mut self,
        chosen: &mut ChosenObjects,
        found: &[MilvusInstance],
        archived: &ArchivedObjects<'_>,
        target: &ObjectTarget<'_>,
        reporter: &Reporter,
    ) -> Result<()> {
        let comparison = Comparison { archived, target, request: self.request };
        let plan = comparison.plan(found, &mut chosen.steps, &mut chosen.findings, reporter).await?;
        found.iter().for_each(|instance| chosen.findings.count_lost_rows(&instance.catalog));
        if chosen.findings.has_lost() && !self.request.partial {
            return Err(self.refuse_incomplete(&chosen.findings).await);
        }
        if !self.request.partial {
            self.check_confirmed(&plan).await?;
        }

        if self.request.shard.is_none() {
            let changes = self.request.changes.as_ref();
            chosen.keys_to_remove =
                milvus::keys_to_remove(found, &target.at, changes, |object| plan.will_have(&object.path));
            for instance in found {
                chosen.findings.of_snapshots.extend(instance.snapshots.list_incomplete(|path| plan.will_have(path)));
            }
        }
        chosen.plan = Some(ObjectsPlan {
            to: target.bucket.to_string(),
            server: target.bucket.server(),
            prefix: target.at.prefix(),
            local_path: archived.nesting.and_then(Nesting::other_path),
            shard: self.request.shard,
            wanted: plan.objects.len() as u64,
            copy: chosen.steps.objects,
            copy_bytes: chosen.steps.object_bytes,
            present: chosen.steps.present,
            unread: plan.unread,
            creates_bucket: plan.is_bucket_missing,
        });

        (chosen.objects, chosen.owners) = (plan.objects, plan.owners);
        (chosen.existing, chosen.receipts) = (plan.existing, plan.receipts);
        self.notes.extend(plan.notes);
        self.warnings.extend(plan.warnings);
        Ok(())
    }

    async fn refuse_incomplete(&self, findings: &ObjectFindings) -> Error {
        let lost = findings.describe_lost();
        let cause = format!("this point in time cannot be restored completely: {lost}. Nothing was changed");
        let remedy = Remedy::SkipLostObjects(restore_in_part(self.request, self.chosen).await);
        Error::new(ErrorKind::ObjectsMissing, cause).advise(remedy)
    }

    /// Refuses to copy objects that may be damaged without a way to tell.
    async fn check_confirmed(&self, plan: &CopyPlan) -> Result<()> {
        let Some(first) = &plan.unverifiable.first else { return Ok(()) };

        let cause = format!(
            "an index file of the archive is lost, and with it the hashes of objects of this point in time: {}, for \
             example {first}. Their files exist, but cannot be verified. Nothing was changed",
            plan.unverifiable.count
        );
        let remedy = Remedy::UseUnverifiedObjects(restore_in_part(self.request, self.chosen).await);
        Err(Error::new(ErrorKind::ObjectsMissing, cause).advise(remedy))
    }
}
