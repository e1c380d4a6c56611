//! Adds the receipt to the restored keys.

use bytes::Bytes;
use eyrie_archive::findings::{RowWarning, Warning};
use eyrie_archive::rows::millis_of;
use eyrie_archive::{Result, WritesEnd};
use eyrie_catalog::Revision;
use eyrie_catalog::record::{CheckState, CheckedWrites, WriteCheck};
use eyrie_source::receipt::{RECEIPT_KEY, ReplaySummary, RestoreReceipt};

use super::inputs::PlanInputs;
use super::revisions;
use crate::whole::live_keys::{Edit, LiveKeys};
use crate::whole::rows::{PreparedRows, QueueSurvey, ReplayKeys};

/// The edit that writes the receipt, together with all other edits of these keys. `None` for a store that is not meant
/// to replace the source.
pub(super) fn plan_receipt(
    inputs: &PlanInputs<'_>,
    keys: &LiveKeys,
    replay: Option<&ReplayKeys>,
) -> Result<Option<Edit>> {
    if !inputs.request.replaces_source() {
        return Ok(None);
    }
    let receipt = RestoreReceipt {
        archive: inputs.catalog.origin().to_string(),
        timeline: inputs.point.timeline,
        revision: inputs.chosen.revision,
        // the edits take one revision
        first_revision: Revision(revisions::final_revision(inputs.catalog, inputs.request, keys.revision + 1)?),
        replay: replay.and_then(|replay| replay.summary.clone()),
    };
    let key = Bytes::from_static(RECEIPT_KEY);
    Ok(Some(Edit { key: key.clone(), to: Some((key, receipt.encode().into())) }))
}

/// `None` if no write is replayed.
pub(super) fn summarize_replay(inputs: &PlanInputs<'_>, rows: &PreparedRows) -> Option<ReplaySummary> {
    let until_ms = match inputs.chosen.writes {
        WritesEnd::At(until) => Some(millis_of(until)),
        WritesEnd::NextRevision | WritesEnd::Newest => None,
    };
    let channels = rows.archived.replay.summarize();
    (!channels.is_empty()).then(|| ReplaySummary { until_ms, end_ms: rows.archived.cut.unix_ms(), channels })
}

/// Warns if this restore repeats one whose writes Milvus is missing, and does not have them all.
pub(super) fn warn_of_smaller_replay(
    inputs: &PlanInputs<'_>,
    queue: &QueueSurvey,
    replay: Option<&ReplayKeys>,
) -> Option<Warning> {
    if !inputs.request.replaces_source() || inputs.request.metadata.is_none() || queue.is_kept() {
        return None;
    }

    let is_repeated = |check: &&WriteCheck| {
        let point = check.point.as_ref().map(|point| (point.timeline, point.revision));
        check.is_of_restore() && point == Some((inputs.chosen.timeline, inputs.chosen.revision))
    };
    let missing = inputs.catalog.current().write_checks.iter().filter(is_repeated).flat_map(|check| &check.missing);
    let needed: u64 = missing.map(|writes| writes.inserts + writes.deletes).sum();

    let summary = replay.and_then(|replay| replay.summary.as_ref());
    let shards = summary.iter().flat_map(|summary| summary.channels.values().flatten());
    let replayed: u64 = shards.map(|shard| shard.inserts + shard.deletes).sum();
    (replayed < needed).then(|| Warning::Rows(RowWarning::FewerThanBefore(needed - replayed)))
}

/// Warns of writes that the timeline is missing at this point. The restore ends their alarm.
pub(super) fn warn_of_missing_writes(inputs: &PlanInputs<'_>) -> Vec<Warning> {
    let line = inputs.timeline();
    let has_messages = line.rows.files().next().is_some();
    let is_missed = |check: &&WriteCheck| match check.subject {
        // the row log of a Milvus that has not shown its writes yet may have them
        CheckedWrites::Replay { .. } => check.state != CheckState::Waiting || !has_messages,
        CheckedWrites::EndedLog { log } => {
            let mut later_logs = line.rows.logs.iter().filter(|later| later.start.began_ms > log);
            let is_later = inputs.chosen.writes == WritesEnd::Newest
                || later_logs.any(|later| later.start.from < inputs.chosen.revision);
            check.state == CheckState::Missing && is_later
        }
    };
    line.write_checks.iter().filter(is_missed).cloned().map(Warning::FollowsMissingWrites).collect()
}
