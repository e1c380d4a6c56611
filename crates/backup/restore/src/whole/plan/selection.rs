//! Selects the Milvus instances and the objects that a restore brings back.

use eyrie_archive::findings::Loss;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::Index;
use eyrie_catalog::restore::RestoreSteps;
use eyrie_milvus_formats::{Layout, References};

use super::bucket_prefix::{refuse_prefix, refuse_unadapted_root};
use super::copies::Comparison;
use super::documents::{self, DocumentSource};
use super::downgrade::check_downgrade;
use super::inputs::PlanInputs;
use super::instances::{InstanceSplit, LeftOut};
use super::milvus::{self, MilvusInstance};
use super::milvus_snapshots::{MilvusSnapshots, list_moved_files};
use super::notes::{Remarks, note_new_root};
use super::object_choice::{ChosenObjects, check_unknown_metadata, choose_objects, read_index};
use super::objects::ObjectTarget;
use super::placement::place_objects;
use super::statistics::omit_unloadable_statistics;
use super::unchecked::select_unchecked;
use crate::whole::live_keys::{Edit, LiveKeys};
use crate::whole::request::{ObjectMode, ObjectsTarget};

/// What is restored of Milvus and its objects.
pub(super) struct Selection {
    pub(super) found: Vec<MilvusInstance>,
    pub(super) left_out: Vec<LeftOut>,
    /// What may be lost of the instances that only keep their keys.
    pub(super) unchecked_instances: Vec<Loss>,
    /// Removes the keys of instances that are left out.
    pub(super) removals: Vec<Edit>,
    pub(super) objects: ChosenObjects,
    pub(super) steps: RestoreSteps,
}

/// Selects the Milvus instances and the objects to restore.
pub(super) async fn select(inputs: &PlanInputs<'_>, keys: &LiveKeys) -> Result<(Selection, Remarks)> {
    let mut remarks = Remarks::default();
    let request = inputs.request;
    let timeline = inputs.timeline();
    if matches!(request.objects, ObjectMode::Unspecified) && timeline.source.objects {
        let cause = "this archive contains objects, but no target bucket was given";
        return Err(Error::new(ErrorKind::Request, cause)
            .advise("pass --to-bucket ADDRESS; or, if Milvus's bucket is intact, pass --metadata-only"));
    }
    let mut division = InstanceSplit::of(keys, timeline, &inputs.which())?;
    let unchecked_instances = if inputs.keeps_other_instances() { division.keep_others() } else { Vec::new() };
    let removals = division.removals(keys);
    let mut left_out = Vec::new();
    if request.metadata.is_some() {
        left_out = division.report(timeline);
        remarks.notes.extend(division.notes(timeline));
    }

    let mut steps = RestoreSteps::new(inputs.point, &request.list_metadata_targets(), &inputs.archive.flags);
    let (found, mut objects) = match (select_unchecked(inputs, keys, &division.wanted).await?, request.objects.to()) {
        (Some((found, objects, notes)), _) => {
            remarks.notes.extend(notes);
            (found, objects)
        }
        (None, Some(to)) => remarks.keep(select_with_objects(inputs, keys, division.wanted, to, &mut steps).await?),
        (None, None) => remarks.keep(select_without_objects(inputs, keys, division.wanted).await?),
    };
    remarks.warnings.extend(omit_unloadable_statistics(inputs, &found, &mut objects));
    Ok((Selection { found, left_out, unchecked_instances, removals, objects, steps }, remarks))
}

async fn select_with_objects(
    inputs: &PlanInputs<'_>,
    keys: &LiveKeys,
    wanted: Vec<Layout>,
    to: &ObjectsTarget,
    steps: &mut RestoreSteps,
) -> Result<((Vec<MilvusInstance>, ChosenObjects), Remarks)> {
    let mut remarks = Remarks::default();
    let (mut archived, note) = read_index(inputs).await?;
    remarks.notes.extend(note);
    let (placed, notes) = place_objects(inputs, to, keys, &wanted, &mut archived);
    remarks.notes.extend(notes);

    let mut target = ObjectTarget::new(&placed, || archived.guess_root());
    let wanted_count = wanted.len();
    let found = remarks.keep(read_milvus(inputs, keys, wanted, &mut target, &archived.index).await?);
    remarks.notes.extend(check_downgrade(inputs.request, keys, &found, wanted_count)?);
    refuse_prefix(inputs.request, &found)?;
    refuse_unadapted_root(inputs.request, &found, &target)?;

    let moved = list_moved_files(found.iter().map(|one| &one.snapshots), &mut archived.index);
    let target = target.expecting(archived.used().map(|entry| entry.source));
    let comparison = Comparison { archived: &archived, instances: &found, target: &target, request: inputs.request };
    let objects = remarks.keep(choose_objects(inputs, &comparison, steps).await?);
    let is_in_archive = archived.unconfirmed.is_empty() && inputs.is_archive_complete();
    Ok(((found, ChosenObjects { moved, is_in_archive, ..objects }), remarks))
}

async fn select_without_objects(
    inputs: &PlanInputs<'_>,
    keys: &LiveKeys,
    mut wanted: Vec<Layout>,
) -> Result<((Vec<MilvusInstance>, ChosenObjects), Remarks)> {
    let mut remarks = Remarks::default();
    // keys that are restored unmodified need not be understood
    if inputs.request.changes.is_none() {
        wanted.clear();
    }
    let wanted_count = wanted.len();
    let found = milvus::read(keys, inputs.timeline(), wanted, None, &mut remarks.notes);
    remarks.notes.extend(check_downgrade(inputs.request, keys, &found, wanted_count)?);

    let mut objects = ChosenObjects { is_in_archive: inputs.is_archive_complete(), ..ChosenObjects::default() };
    let (is_uncertain, warning) = check_unknown_metadata(inputs, &found).await?;
    remarks.warnings.extend(warning);
    objects.findings.is_uncertain = is_uncertain;
    if inputs.timeline().source.objects {
        let note = "objects were not checked: the bucket must contain every object that this metadata references";
        remarks.notes.push(note.into());
    }
    Ok(((found, objects), remarks))
}

/// Reads each instance to be restored. If the given object root differs from the archived one, the archive's is
/// used.
async fn read_milvus(
    inputs: &PlanInputs<'_>,
    keys: &LiveKeys,
    wanted: Vec<Layout>,
    target: &mut ObjectTarget,
    index: &Index,
) -> Result<(Vec<MilvusInstance>, Remarks)> {
    let mut remarks = Remarks::default();
    let mut found = milvus::read(keys, inputs.timeline(), wanted, Some(&target.from), &mut remarks.notes);
    if let Some(root) = milvus::other_root(&found, index) {
        target.set_source_root(root);
        remarks.notes.extend(note_new_root(inputs.request, target));
        for one in &mut found {
            if one.references.take().is_some() {
                one.references = Some(References::of(one.layout.roots.clone(), target.from.clone(), keys.pairs()));
            }
        }
    }

    let source = match inputs.request.objects {
        ObjectMode::Restore(_) => {
            DocumentSource::Archive { files: inputs.archive, index, is_partial: inputs.request.partial }
        }
        _ => DocumentSource::Bucket(target),
    };
    for one in &mut found {
        let Some(references) = &mut one.references else { continue };
        documents::read(references, &source).await?;
        one.snapshots = match &inputs.request.changes {
            Some(changes) if changes.is_downgrade(&one.layout) => MilvusSnapshots::none(references),
            Some(_) if target.from != target.at => {
                MilvusSnapshots::moved(references, &one.catalog, &source, target, &mut remarks.notes).await?
            }
            Some(_) if inputs.request.partial => {
                MilvusSnapshots::existing(references, &one.catalog, &source, &mut remarks.notes).await?
            }
            _ => MilvusSnapshots::default(),
        };
        one.snapshots.read_needs(references, &one.catalog, &source, target).await?;
        remarks.notes.extend(references.foreign().into_iter().map(|folder| {
            format!(
                "Milvus reads rows from {folder}, which is neither in its bucket nor in this archive: make sure \
                 that these files exist"
            )
        }));
    }
    Ok((found, remarks))
}
