//! Keeps a restore from ending inside a change of Milvus.

use bytes::Bytes;
use eyrie_archive::Result;

use super::inputs::PlanInputs;
use super::metadata::Metadata;
use crate::whole::live_keys::Edit;
use crate::whole::rows::QueueSurvey;

/// Takes back the steps of unfinished changes. With its own queue, Milvus finishes them instead.
pub(super) async fn take_back_open_tasks(
    inputs: &PlanInputs<'_>,
    queue: &QueueSurvey,
    mut metadata: Metadata,
) -> Result<Metadata> {
    let request = inputs.request;
    let adapts_keys = request.changes.is_some() && (request.metadata.is_some() || request.shard.is_some());
    if !adapts_keys || queue.is_kept() {
        return Ok(metadata);
    }

    let source = (&**inputs.archive, inputs.catalog, inputs.point.timeline);
    let taken = metadata.keys.find_open_tasks().take_back(source, metadata.keys.pairs(), |_| true).await?;
    let edits = taken.edits.into_iter().map(|(key, value)| {
        let key = Bytes::from(key);
        Edit { to: value.map(|value| (key.clone(), value.into())), key }
    });

    metadata.keys = metadata.keys.edit(edits.collect())?;
    metadata.open_tasks = taken.warnings;
    Ok(metadata)
}
