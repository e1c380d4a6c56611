//! A plan that does not read the object index, for a caller that copies no object and compares them with it later.
//!
//! It relies on the catalog's verdict and on a few lookups. Wherever the keys or the objects to choose could depend on
//! more, there is no such plan.

use eyrie_archive::damage::is_index_damage;
use eyrie_archive::{Lookup, Result};
use eyrie_catalog::{Entry, SourcePath};
use eyrie_milvus_formats::rebuild::is_packed_index;
use eyrie_milvus_formats::{Layout, LossImpact, ObjectRef, ObjectRoot, References};

use super::inputs::PlanInputs;
use super::milvus::{self, MilvusInstance};
use super::object_choice::ChosenObjects;
use super::objects::{ObjectTarget, ROOT_DEFAULT};
use super::{ObjectsPlan, private_keys};
use crate::limits::{OPEN_READS_INDEX_MAX, OPEN_SAMPLED_OBJECTS};
use crate::whole::live_keys::LiveKeys;
use crate::whole::request::ObjectMode;

/// The instances, a choice without objects, and notes. `None` if the index must be read.
pub(super) async fn select_unchecked(
    inputs: &PlanInputs<'_>,
    keys: &LiveKeys,
    layouts: &[Layout],
) -> Result<Option<(Vec<MilvusInstance>, ChosenObjects, Vec<String>)>> {
    let request = inputs.request;
    let ObjectMode::Restore(to) = &request.objects else { return Ok(None) };
    if !request.invocation.checks_objects_later || !is_large_and_complete(inputs) {
        return Ok(None);
    }

    let line = inputs.timeline();
    let lookup = inputs.archive.open_lookup(inputs.catalog);
    let guesses = if to.from.is_some() { &[""][..] } else { &[ROOT_DEFAULT, ""] };
    for guess in guesses {
        let target = ObjectTarget::new(to, || ObjectRoot::bucket(guess));
        let mut notes = Vec::new();
        let found = milvus::read(keys, line, layouts.to_vec(), Some(&target.from), &mut notes);
        if found.iter().any(needs_index) {
            return Ok(None);
        }
        let Some((required, sample)) = look_up_sample(inputs, &lookup, &found).await? else { continue };
        let needed = inputs.catalog.keys_needed(line, inputs.chosen.revision, None);
        private_keys::check(inputs.archive, &needed, (sample.len() as u64, sample.into_iter())).await?;

        // it is not known which objects of dropped segments and deleted indexes exist
        let exists = |object: &ObjectRef| object.need == LossImpact::Required;
        let chosen = ChosenObjects {
            plan: Some(ObjectsPlan { wanted: required, ..target.describe() }),
            keys_to_remove: milvus::keys_to_remove(&found, &target.at, request, exists),
            is_unchecked: true,
            target: Some(target),
            ..ChosenObjects::default()
        };
        return Ok(Some((found, chosen, notes)));
    }
    Ok(None)
}

/// Whether the catalog knows of nothing that the point in time lacks, and a lookup is much cheaper than the index.
fn is_large_and_complete(inputs: &PlanInputs<'_>) -> bool {
    let catalog = inputs.catalog;
    let is_intact = !inputs.is_catalog_damaged
        && catalog.lost_records().next().is_none()
        && catalog.pieces().all(|(_, piece)| !catalog.is_damaged(&piece.stored.path));
    catalog.totals().objects > OPEN_READS_INDEX_MAX
        && catalog.lack(inputs.timeline(), inputs.chosen.revision).is_none()
        && is_intact
        // only the index tells which of several private keys are needed
        && !catalog.has_earlier_keys()
}

/// The number of required objects, and the entries of a few. `None` unless the index has these as they are needed.
async fn look_up_sample(
    inputs: &PlanInputs<'_>,
    lookup: &Lookup,
    found: &[MilvusInstance],
) -> Result<Option<(u64, Vec<Entry>)>> {
    let timeline = inputs.point.timeline;
    let revision = inputs.chosen.revision;
    let mut required = 0;
    let mut entries = Vec::new();
    for references in found.iter().filter_map(|instance| instance.references.as_ref()) {
        let (count, sample) = references.sample(OPEN_SAMPLED_OBJECTS);
        required += count;
        for object in sample.into_iter().filter(|object| !object.name.is_folder()) {
            let versions = match lookup.versions(&SourcePath::new(object.path)?).await {
                Err(error) if is_index_damage(&error) => return Ok(None),
                versions => versions?,
            };
            match Entry::version_at(versions, timeline, revision) {
                Some(entry) => entries.push(entry),
                None => return Ok(None),
            }
        }
    }
    Ok((!entries.is_empty()).then_some((required, entries)))
}

/// Whether only the index tells what to do with the keys of an instance.
fn needs_index(instance: &MilvusInstance) -> bool {
    // until the result of a compaction is visible, Milvus may need the dropped segments that it was made of
    let mut segments = instance.catalog.segments.values();
    let needs_dropped = segments.any(|one| one.is_live() && !one.visible && !one.compacted_from.is_empty());
    // the archive of a local storage usually lacks the packed indexes
    let mut local = instance.references.iter().filter(|references| references.objects_at().prefix().is_empty());
    let may_lack_indexes = local.any(|references| references.iter().any(|object| is_packed_index(&object.path)));
    needs_dropped
        || may_lack_indexes
        || instance.unknown_metadata().is_some()
        || instance.references.iter().any(References::has_unread)
}
