//! The part of the plan that concerns objects: copies them, checks them in the bucket, or leaves them alone.

use std::collections::BTreeSet;

use eyrie_archive::cut_files::SuspectFiles;
use eyrie_archive::findings::{Remedy, UnknownObjects, Warning};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::record::HoleFound;
use eyrie_milvus_formats::consistency::KeysToRemove;
use eyrie_paged::PagedSet;
use eyrie_source::milvus_bucket::local_storage::Nesting;

use super::copies::{ArchivedObjects, Comparison, CopyPlan, ObjectAction, PlannedObjects};
use super::milvus::{self, MilvusInstance};
use super::objects::ObjectTarget;
use super::planner::Planner;
use super::point::restore_in_part;
use super::{MovedFiles, ObjectsPlan, private_keys};
use crate::render::describe_unknown_metadata;
use crate::whole::object_findings::{ObjectFindings, Owners};
use crate::whole::request::ObjectMode;

/// How objects are handled.
#[derive(Debug, Default)]
pub(in crate::whole) struct ChosenObjects {
    /// What the plan says of them, until it takes that.
    pub(super) plan: Option<ObjectsPlan>,
    pub(in crate::whole) planned: PlannedObjects,
    pub(in crate::whole) moved: MovedFiles,
    /// Per Milvus instance: keys to remove, because their objects are missing. Empty if no object was considered.
    pub(super) keys_to_remove: Vec<KeysToRemove>,
    /// Whether the object index was not read, so that `planned` is empty.
    pub(super) is_unchecked: bool,
    pub(super) is_in_archive: bool,
    /// Number of objects that the bucket has already.
    pub(in crate::whole) existing: u64,
    /// The receipts of shards in the bucket.
    pub(in crate::whole) receipts: Vec<String>,
    pub(in crate::whole) findings: ObjectFindings,
    pub(in crate::whole) owners: Owners,
    /// The bucket, with the object roots at the source and at the target.
    pub(in crate::whole) target: Option<ObjectTarget>,
}

impl<'p> Planner<'p> {
    /// The objects that the archive has for this revision.
    pub(super) async fn read_index(&mut self) -> Result<ArchivedObjects<'p>> {
        let Self { archive, catalog, chosen: point, at_ms, .. } = *self;
        let reading = archive.read_or_rebuild_index(catalog).await?;
        self.notes.extend(reading.description());

        let mut rewritten = PagedSet::new();
        if matches!(self.request.objects, ObjectMode::Check(_)) {
            let later_versions = reading.index.entries().filter(|entry| entry.version().is_some());
            rewritten.extend(later_versions.map(|entry| entry.source));
        }
        Ok(ArchivedObjects {
            archive,
            suspects: SuspectFiles::of(catalog),
            catalog,
            line: self.timeline(),
            point,
            at_ms,
            needed_keys: catalog.keys_needed(self.timeline(), point.revision, Some(&reading.index)),
            index: reading.index.as_of(point.timeline, point.revision),
            rewritten,
            unconfirmed: reading.unconfirmed,
            nesting: None,
            abandoned_subfolder: None,
        })
    }

    /// Decides what is copied, or checks the bucket.
    pub(super) async fn choose_objects(&mut self, comparison: &Comparison<'_>) -> Result<ChosenObjects> {
        let mut chosen = ChosenObjects { target: Some(comparison.target.clone()), ..ChosenObjects::default() };
        chosen.findings.is_uncertain = self.check_unknown_metadata(comparison.instances).await?;
        chosen.findings.is_checked = true;
        let unchecked = comparison.instances.iter().filter(|instance| instance.references.is_none());
        chosen.findings.unchecked_roots = unchecked.map(|instance| instance.layout.roots.root.clone()).collect();

        if self.request.restores_objects() {
            self.choose_copies(&mut chosen, comparison).await?;
        } else {
            self.attempt.reporter.step("checking the objects in the bucket");
            let usable = comparison.check_bucket(&mut chosen.findings).await?;
            chosen.keys_to_remove = self.adapt_to_objects(comparison, |path| usable.objects.contains_key(path));
        }
        Ok(chosen)
    }

    /// The keys to remove from each instance, for the objects that the bucket will have. Warns of what is missing.
    fn adapt_to_objects(&mut self, comparison: &Comparison<'_>, will_have: impl Fn(&str) -> bool) -> Vec<KeysToRemove> {
        let Comparison { instances, target, request, .. } = *comparison;
        let keys = milvus::keys_to_remove(instances, &target.at, request, |object| will_have(&object.path));
        self.warn_of_missing_indexes(instances, &keys);
        self.warnings.extend(instances.iter().flat_map(|instance| instance.snapshots.list_incomplete(&will_have)));
        keys
    }

    fn warn_of_missing_indexes(&mut self, found: &[MilvusInstance], keys_to_remove: &[KeysToRemove]) {
        let names = found.iter().zip(keys_to_remove).flat_map(|(instance, keys)| {
            keys.rebuilds.iter().map(|rebuild| instance.catalog.name_of(rebuild.collection()))
        });
        let collections = Vec::from_iter(names.collect::<BTreeSet<_>>());

        if !collections.is_empty() {
            let is_rebuilt = self.request.key_changes().is_some();
            self.warnings.push(Warning::IndexesMissing { collections, is_rebuilt });
        }
    }

    /// Warns of metadata of an unknown kind. Returns whether objects may be missing for that reason, because an earlier
    /// release has archived only those of known keys. That needs a partial request, unless nothing is adapted or copied.
    pub(super) async fn check_unknown_metadata(&mut self, found: &[MilvusInstance]) -> Result<bool> {
        let Some(problem) = found.iter().find_map(MilvusInstance::unknown_metadata) else { return Ok(false) };
        let has_unnamed = |hole: &HoleFound| hole.objects.is_empty() && hole.contains(self.chosen.revision);
        let has_unparsed = found.iter().any(MilvusInstance::has_unparsed);
        if !has_unparsed || !self.timeline().holes.values().any(|hole| has_unnamed(&hole.found)) {
            let objects = match self.request.objects {
                ObjectMode::Restore(_) => UnknownObjects::Restored,
                _ => UnknownObjects::Unchecked,
            };
            self.warnings.push(Warning::UnknownMetadata { problem, objects: Some(objects) });
            return Ok(false);
        }

        let is_untouched = self.request.changes.is_none() && !self.request.restores_objects();
        if self.request.partial || is_untouched {
            self.warnings.push(Warning::UnknownMetadata { problem, objects: Some(UnknownObjects::Missing) });
            return Ok(true);
        }
        let remedy = Remedy::SkipUnknownObjects(restore_in_part(self.request, self.chosen).await);
        Err(Error::new(ErrorKind::Request, describe_unknown_metadata(&problem)).advise(remedy))
    }

    /// Determines the objects to copy into the target.
    async fn choose_copies(&mut self, chosen: &mut ChosenObjects, comparison: &Comparison<'_>) -> Result<()> {
        let Comparison { archived, instances, target, request } = *comparison;
        let plan = comparison.plan(&mut self.steps, chosen, self.attempt.reporter).await?;
        instances.iter().for_each(|instance| chosen.findings.count_lost_rows(&instance.catalog));
        if chosen.findings.has_lost() && !request.partial {
            return Err(self.refuse_incomplete(&chosen.findings).await);
        }
        if !request.partial {
            self.check_confirmed(&plan).await?;
        }
        let copies = chosen.planned.values().filter(|object| object.action != ObjectAction::Keep);
        let entries = (self.steps.objects, copies.map(|object| object.entry));
        private_keys::check(self.archive, &archived.needed_keys, entries).await?;

        self.notes.extend(plan.notes);
        self.warnings.extend(plan.warnings);
        if request.shard.is_none() {
            let will_have = |path: &str| chosen.planned.contains_key(path) || plan.kept.contains_key(path);
            chosen.keys_to_remove = self.adapt_to_objects(comparison, will_have);
        }
        chosen.plan = Some(ObjectsPlan {
            local_path: archived.nesting.as_ref().and_then(Nesting::other_path),
            shard: request.shard,
            wanted: chosen.planned.len() as u64,
            copy: self.steps.objects,
            copy_bytes: self.steps.object_bytes,
            present: self.steps.present,
            unread: plan.unread,
            replaced: plan.left_out,
            creates_bucket: plan.is_bucket_missing,
            ..target.describe()
        });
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
            "an object index file of the archive is lost. It contained the hashes of objects that this point in time \
             needs ({} in all), for example {first}. The objects exist, but cannot be verified. Nothing was changed",
            plan.unverifiable.count
        );
        let remedy = Remedy::UseUnverifiedObjects(restore_in_part(self.request, self.chosen).await);
        Err(Error::new(ErrorKind::ObjectsMissing, cause).advise(remedy))
    }
}
