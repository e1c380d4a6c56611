//! The part of the plan that concerns objects: copies them, checks them in the bucket, or leaves them alone.

use std::collections::BTreeSet;

use eyrie_archive::cut_files::SuspectFiles;
use eyrie_archive::findings::{Remedy, UnknownObjects, Warning};
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::record::HoleFound;
use eyrie_catalog::restore::RestoreSteps;
use eyrie_milvus_formats::consistency::KeysToRemove;
use eyrie_paged::PagedSet;
use eyrie_source::milvus_bucket::local_storage::Nesting;

use super::copies::{ArchivedObjects, Comparison, CopyPlan, ObjectAction, PlannedObjects};
use super::inputs::PlanInputs;
use super::milvus::{self, MilvusInstance};
use super::notes::Remarks;
use super::objects::ObjectTarget;
use super::point::restore_in_part;
use super::{MovedFiles, ObjectsPlan, private_keys};
use crate::render::describe_unknown_metadata;
use crate::whole::object_findings::{ObjectFindings, Owners};
use crate::whole::request::{ObjectMode, Request};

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

/// The objects that the archive has for this revision, and a note if the index had to be rebuilt.
pub(super) async fn read_index<'a>(inputs: &PlanInputs<'a>) -> Result<(ArchivedObjects<'a>, Option<String>)> {
    let PlanInputs { archive, catalog, chosen: point, at_ms, .. } = *inputs;
    let reading = archive.read_or_rebuild_index(catalog).await?;
    let note = reading.description();

    let mut rewritten = PagedSet::new();
    if matches!(inputs.request.objects, ObjectMode::Check(_)) {
        let later_versions = reading.index.entries().filter(|entry| entry.version().is_some());
        rewritten.extend(later_versions.map(|entry| entry.source));
    }
    let archived = ArchivedObjects {
        archive,
        suspects: SuspectFiles::of(catalog),
        catalog,
        line: inputs.timeline(),
        point,
        at_ms,
        needed_keys: catalog.keys_needed(inputs.timeline(), point.revision, Some(&reading.index)),
        index: reading.index.as_of(point.timeline, point.revision),
        rewritten,
        unconfirmed: reading.unconfirmed,
        nesting: None,
        abandoned_subfolder: None,
    };
    Ok((archived, note))
}

/// Decides what is copied, or checks the bucket. Adds the copies to `steps`.
pub(super) async fn choose_objects(
    inputs: &PlanInputs<'_>,
    comparison: &Comparison<'_>,
    steps: &mut RestoreSteps,
) -> Result<(ChosenObjects, Remarks)> {
    let mut remarks = Remarks::default();
    let mut chosen = ChosenObjects { target: Some(comparison.target.clone()), ..ChosenObjects::default() };
    let (is_uncertain, warning) = check_unknown_metadata(inputs, comparison.instances).await?;
    remarks.warnings.extend(warning);
    chosen.findings.is_uncertain = is_uncertain;
    chosen.findings.is_checked = true;
    let unchecked = comparison.instances.iter().filter(|instance| instance.references.is_none());
    chosen.findings.unchecked_roots = unchecked.map(|instance| instance.layout.roots.root.clone()).collect();

    if inputs.request.restores_objects() {
        remarks.add(choose_copies(inputs, &mut chosen, comparison, steps).await?);
    } else {
        inputs.attempt.reporter.step("checking the objects in the bucket");
        let usable = comparison.check_bucket(&mut chosen.findings).await?;
        chosen.keys_to_remove = remarks.keep(adapt_to_objects(comparison, |path| usable.objects.contains_key(path)));
    }
    Ok((chosen, remarks))
}

/// The keys to remove from each instance, for the objects that the bucket will have. Warns of what is missing.
fn adapt_to_objects(comparison: &Comparison<'_>, will_have: impl Fn(&str) -> bool) -> (Vec<KeysToRemove>, Remarks) {
    let Comparison { instances, target, request, .. } = *comparison;
    let keys = milvus::keys_to_remove(instances, &target.at, request, |object| will_have(&object.path));
    let mut warnings = Vec::from_iter(warn_of_missing_indexes(request, instances, &keys));
    warnings.extend(instances.iter().flat_map(|instance| instance.snapshots.list_incomplete(&will_have)));
    (keys, Remarks { warnings, ..Remarks::default() })
}

fn warn_of_missing_indexes(
    request: &Request,
    found: &[MilvusInstance],
    keys_to_remove: &[KeysToRemove],
) -> Option<Warning> {
    let names = found.iter().zip(keys_to_remove).flat_map(|(instance, keys)| {
        keys.rebuilds.iter().map(|rebuild| instance.catalog.name_of(rebuild.collection()))
    });
    let collections = Vec::from_iter(names.collect::<BTreeSet<_>>());

    let is_rebuilt = request.key_changes().is_some();
    (!collections.is_empty()).then_some(Warning::IndexesMissing { collections, is_rebuilt })
}

/// Warns of metadata of an unknown kind. Returns whether objects may be missing for that reason, because an earlier
/// release has archived only those of known keys. That needs a partial request, unless nothing is adapted or copied.
pub(super) async fn check_unknown_metadata(
    inputs: &PlanInputs<'_>,
    found: &[MilvusInstance],
) -> Result<(bool, Option<Warning>)> {
    let Some(problem) = found.iter().find_map(MilvusInstance::unknown_metadata) else { return Ok((false, None)) };
    let has_unnamed = |hole: &HoleFound| hole.objects.is_empty() && hole.contains(inputs.chosen.revision);
    let has_unparsed = found.iter().any(MilvusInstance::has_unparsed);
    if !has_unparsed || !inputs.timeline().holes.values().any(|hole| has_unnamed(&hole.found)) {
        let objects = match inputs.request.objects {
            ObjectMode::Restore(_) => UnknownObjects::Restored,
            _ => UnknownObjects::Unchecked,
        };
        return Ok((false, Some(Warning::UnknownMetadata { problem, objects: Some(objects) })));
    }

    let is_untouched = inputs.request.changes.is_none() && !inputs.request.restores_objects();
    if inputs.request.partial || is_untouched {
        return Ok((true, Some(Warning::UnknownMetadata { problem, objects: Some(UnknownObjects::Missing) })));
    }
    let remedy = Remedy::SkipUnknownObjects(restore_in_part(inputs.request, inputs.chosen).await);
    Err(Error::new(ErrorKind::Request, describe_unknown_metadata(&problem)).advise(remedy))
}

/// Determines the objects to copy into the target.
async fn choose_copies(
    inputs: &PlanInputs<'_>,
    chosen: &mut ChosenObjects,
    comparison: &Comparison<'_>,
    steps: &mut RestoreSteps,
) -> Result<Remarks> {
    let Comparison { archived, instances, target, request } = *comparison;
    let plan = comparison.plan(steps, chosen, inputs.attempt.reporter).await?;
    instances.iter().for_each(|instance| chosen.findings.count_lost_rows(&instance.catalog));
    if chosen.findings.has_lost() && !request.partial {
        return Err(refuse_incomplete(inputs, &chosen.findings).await);
    }
    if !request.partial {
        check_confirmed(inputs, &plan).await?;
    }
    let copies = chosen.planned.values().filter(|object| object.action != ObjectAction::Keep);
    let entries = (steps.objects, copies.map(|object| object.entry));
    private_keys::check(inputs.archive, &archived.needed_keys, entries).await?;

    let mut remarks = Remarks { notes: plan.notes, warnings: plan.warnings, details: Vec::new() };
    if request.shard.is_none() {
        let will_have = |path: &str| chosen.planned.contains_key(path) || plan.kept.contains_key(path);
        chosen.keys_to_remove = remarks.keep(adapt_to_objects(comparison, will_have));
    }
    chosen.plan = Some(ObjectsPlan {
        local_path: archived.nesting.as_ref().and_then(Nesting::other_path),
        shard: request.shard,
        wanted: chosen.planned.len() as u64,
        copy: steps.objects,
        copy_bytes: steps.object_bytes,
        present: steps.present,
        unread: plan.unread,
        replaced: plan.left_out,
        creates_bucket: plan.is_bucket_missing,
        ..target.describe()
    });
    Ok(remarks)
}

async fn refuse_incomplete(inputs: &PlanInputs<'_>, findings: &ObjectFindings) -> Error {
    let lost = findings.describe_lost();
    let cause = format!("this point in time cannot be restored completely: {lost}. Nothing was changed");
    let remedy = Remedy::SkipLostObjects(restore_in_part(inputs.request, inputs.chosen).await);
    Error::new(ErrorKind::ObjectsMissing, cause).advise(remedy)
}

/// Refuses to copy objects that may be damaged without a way to tell.
async fn check_confirmed(inputs: &PlanInputs<'_>, plan: &CopyPlan) -> Result<()> {
    let Some(first) = &plan.unverifiable.first else { return Ok(()) };

    let cause = format!(
        "an object index file of the archive is lost. It contained the hashes of objects that this point in time \
         needs ({} in all), for example {first}. The objects exist, but cannot be verified. Nothing was changed",
        plan.unverifiable.count
    );
    let remedy = Remedy::UseUnverifiedObjects(restore_in_part(inputs.request, inputs.chosen).await);
    Err(Error::new(ErrorKind::ObjectsMissing, cause).advise(remedy))
}
