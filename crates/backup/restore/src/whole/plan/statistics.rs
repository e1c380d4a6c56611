//! Leaves out the text indexes and JSON statistics that would keep a restored Milvus from loading its collections.

use std::collections::BTreeSet;

use eyrie_archive::findings::Warning;
use eyrie_milvus_formats::rebuild::Rebuild;
use eyrie_milvus_formats::{LossImpact, References, ReleaseFault};

use super::inputs::PlanInputs;
use super::milvus::MilvusInstance;
use super::object_choice::ChosenObjects;

/// The lost Milvus may have served such a collection, if it had loaded the segments before it built these files.
pub(super) fn omit_unloadable_statistics(
    inputs: &PlanInputs<'_>,
    found: &[MilvusInstance],
    objects: &mut ChosenObjects,
) -> Option<Warning> {
    let is_local = objects.target.as_ref().is_some_and(|target| target.at.is_folder());
    if !is_local || inputs.request.key_changes().is_none() {
        return None;
    }

    let mut collections = BTreeSet::new();
    for (instance, keys) in found.iter().zip(&mut objects.keys_to_remove) {
        if !inputs.may_have_fault(&instance.layout, ReleaseFault::MissesLocalStatistics) {
            continue;
        }
        let files = instance.references.iter().flat_map(References::iter);
        let rebuilds = files.filter(|file| file.need == LossImpact::Required).filter_map(|file| Rebuild::of(&file));
        for rebuild in rebuilds.filter(|rebuild| !matches!(rebuild, Rebuild::Index(..))) {
            collections.insert(instance.catalog.name_of(rebuild.collection()));
            keys.rebuilds.insert(rebuild);
        }
    }

    (!collections.is_empty()).then(|| Warning::StatisticsUnloadable(Vec::from_iter(collections)))
}
