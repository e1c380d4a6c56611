//! Adds the replay of the row log to a plan.

use eyrie_archive::findings::{RowWarning, Warning};
use eyrie_archive::{Point, Result, WritesEnd};
use eyrie_catalog::{PointInTime, Revision};
use eyrie_milvus_formats::wal::{HiddenDeletes, LogPositions};
use eyrie_milvus_formats::{Catalog, Layout, ReleaseFault, Roots};

use super::inputs::PlanInputs;
use super::instances::InstanceSplit;
use super::milvus::{MilvusInstance, queue_steps};
use super::notes::Remarks;
use super::objects::ObjectTarget;
use super::receipt::summarize_replay;
use super::revisions;
use crate::whole::live_keys::LiveKeys;
use crate::whole::next_steps::StepContext;
use crate::whole::rows::{
    PreparedRows, QueueSurvey, QueueTarget, ReplayKeys, RowPlanner, RowSource, RowsPlan, Surveyor,
    warn_of_hidden_deletes,
};

/// What Milvus replays at its start.
#[derive(Default)]
pub(super) struct PlannedReplay {
    /// The rebuild of its queue.
    pub(super) rows: Option<PreparedRows>,
    /// What its keys need for that, or for its kept queue.
    pub(super) keys: Option<ReplayKeys>,
}

/// The queue that Milvus had.
#[derive(Default)]
pub(super) struct SurveyedQueue<'a> {
    /// What happens to the queue.
    pub(super) survey: QueueSurvey,
    /// The Milvus whose queue was surveyed, and where its archived messages are.
    source: Option<(Roots, RowSource<'a>)>,
}

/// Decides about the queue that Milvus had.
pub(super) async fn survey_queue<'a>(inputs: &PlanInputs<'a>, keys: &LiveKeys) -> Result<(SurveyedQueue<'a>, Remarks)> {
    let request = inputs.request;
    let mut remarks = Remarks::default();
    let Some(changes) = request.key_changes() else { return Ok((SurveyedQueue::default(), remarks)) };
    let unexamined = SurveyedQueue { survey: QueueSurvey::unexamined(changes.queue_use), source: None };
    if changes.replay_keys.is_some() || inputs.timeline().rows.is_empty() && !changes.names_queue() {
        return Ok((unexamined, remarks));
    }
    let layouts = InstanceSplit::of(keys, inputs.timeline(), &inputs.which())?.wanted;
    let Some(Layout { roots, .. }) = layouts.into_iter().find(|layout| inputs.may_replay(layout)) else {
        return Ok((unexamined, remarks));
    };

    let source = inputs.row_source(Catalog::read(&roots, keys.pairs()).clock_ms);
    let service =
        LogPositions::read(&roots, keys.pairs()).find_woodpecker_service(|name| inputs.setup()?.milvus.get(name));
    let surveyor = Surveyor { source, request, changes, roots: &roots, keys, service: service.as_deref() };
    let mut queue = surveyor.survey(&mut remarks.warnings).await?;
    queue.service = service;

    let Point { timeline, revision, writes, .. } = inputs.chosen;
    let lacks_old_queue = !queue.has_rescued_all() && !queue.is_kept();
    if lacks_old_queue && writes == WritesEnd::Newest && inputs.catalog.precedes_deletion(timeline, revision) {
        remarks.warnings.push(Warning::Rows(RowWarning::EndsWithKeys));
    }
    Ok((SurveyedQueue { survey: queue, source: Some((roots, source)) }, remarks))
}

/// The revision at the end of the row log, if `latest` is a few seconds ahead of it and the log is to be replayed.
pub(super) async fn consistent_revision(
    inputs: &PlanInputs<'_>,
    surveyed: &SurveyedQueue<'_>,
    keys: &LiveKeys,
) -> Result<Option<Revision>> {
    let queue = &surveyed.survey;
    let (Some((roots, source)), Some(changes)) = (&surveyed.source, &inputs.request.changes) else { return Ok(None) };
    let needs_log = !queue.is_kept() && queue.rescued.is_none() && changes.queue != QueueTarget::Empty;
    if inputs.request.point.at() != PointInTime::Latest || !needs_log {
        return Ok(None);
    }
    Ok(source.find(roots, keys.pairs()).await?.and_then(|rows| rows.consistent_revision))
}

/// Flushed deletes can hide each other without any replay. The replay in `rows` has its own warning.
pub(super) fn warn_of_hidden_flushed_deletes(
    inputs: &PlanInputs<'_>,
    keys: &LiveKeys,
    found: &[MilvusInstance],
    rows: Option<&PreparedRows>,
) -> Vec<Warning> {
    let mut warnings = Vec::new();
    let is_replayed = |one: &MilvusInstance| rows.is_some_and(|rows| rows.keys.root == one.layout.roots.root);
    for one in found.iter().filter(|one| inputs.request.metadata.is_some() && !is_replayed(one)) {
        if inputs.may_have_fault(&one.layout, ReleaseFault::IgnoresOlderDeletes) {
            let hidden = HiddenDeletes::of_keys(&one.layout.roots, keys.pairs());
            warnings.extend(warn_of_hidden_deletes(&one.catalog, &hidden));
        }
    }
    warnings
}

/// Plans the replay for the Milvus whose queue is archived or known. The replay may replace an earlier warning in
/// `remarks`: a change that was taken back is met again.
pub(super) async fn plan_replay(
    inputs: &PlanInputs<'_>,
    queue: &QueueSurvey,
    keys: &LiveKeys,
    found: &[MilvusInstance],
    objects: Option<&ObjectTarget>,
    context: &mut StepContext,
    remarks: &mut Remarks,
) -> Result<PlannedReplay> {
    let request = inputs.request;
    let line = inputs.timeline();
    if let Some(keys) = request.changes.as_ref().and_then(|changes| changes.replay_keys.clone()) {
        return Ok(PlannedReplay { rows: None, keys: Some(keys) });
    }
    if line.rows.is_empty() && !queue.is_kept() && queue.rescued.is_none() {
        return Ok(PlannedReplay::default());
    }
    let Some(changes) = request.key_changes() else {
        remarks.notes.push(match request.metadata {
            None => "the row log is not used here: only a restore of the metadata replays unflushed writes".into(),
            Some(_) => "the row log is not used, because the keys are restored unmodified".into(),
        });
        return Ok(PlannedReplay::default());
    };
    let Some(one) = found.iter().find(|one| inputs.may_replay(&one.layout)) else {
        return Ok(PlannedReplay::default());
    };

    let prefix = inputs.setup().and_then(|setup| setup.milvus.get("woodpecker.meta.prefix"));
    let planner = RowPlanner {
        source: inputs.row_source(one.catalog.clock_ms),
        request,
        changes,
        roots: &one.layout.roots,
        layout: &one.layout,
        milvus: &one.catalog,
        objects,
        may_keep_queue: context.may_keep_queue,
        survey: queue,
        woodpecker_prefix: prefix.map(str::to_owned),
    };
    if queue.is_kept() {
        let keys = planner.plan_kept(keys, (&mut remarks.warnings, &mut remarks.notes)).await?;
        return Ok(PlannedReplay { rows: None, keys });
    }
    let mut rows = planner.plan(keys, revisions::used_log_id(inputs.catalog), &mut remarks.warnings).await?;
    if let Some(rows) = &mut rows {
        rows.keys.summary = summarize_replay(inputs, rows);
        context.queue_steps = queue_steps(found.iter().filter(|one| one.layout.roots.root != rows.keys.root));
        let has_inserts = rows.archived.replay.replayed().values().any(|replayed| replayed.inserts > 0);
        if has_inserts
            && changes.may_have_fault(&one.layout, ReleaseFault::SkipsFirstFlush)
            && !changes.queue.is_private()
        {
            remarks.warnings.push(Warning::Rows(RowWarning::FlushMayBeSkipped));
        }
    }
    let keys = rows.as_ref().map(|rows| rows.keys.clone());
    Ok(PlannedReplay { rows, keys })
}

/// The replay as the plan shows it.
pub(super) fn describe(rows: &PreparedRows, found: &[MilvusInstance]) -> Option<RowsPlan> {
    Some(rows.describe(&found.iter().find(|one| one.layout.roots.root == rows.keys.root)?.catalog))
}
