//! Adds the replay of the row log to a plan.

use eyrie_archive::findings::{RowWarning, Warning};
use eyrie_archive::{Point, Result, WritesEnd};
use eyrie_catalog::{PointInTime, Revision};
use eyrie_milvus_formats::wal::{HiddenDeletes, LogPositions};
use eyrie_milvus_formats::{Catalog, Layout, ReleaseFault};

use super::instances::{InstanceSplit, is_only_instance};
use super::milvus::{MilvusInstance, queue_steps};
use super::objects::ObjectTarget;
use super::planner::Planner;
use super::revisions;
use crate::whole::live_keys::LiveKeys;
use crate::whole::next_steps::StepContext;
use crate::whole::rows::{
    PreparedRows, QueueAction, QueueSurvey, QueueTarget, ReplayKeys, RowPlanner, RowSource, RowsPlan, Surveyor,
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

impl<'p> Planner<'p> {
    /// Decides about the queue that Milvus had.
    pub(super) async fn survey_queue(&mut self, keys: &LiveKeys) -> Result<()> {
        let request = self.request;
        let Some(changes) = request.key_changes() else { return Ok(()) };
        (self.queue, self.surveyed) = (QueueSurvey::unexamined(changes.queue_use), None);
        if changes.replay_keys.is_some() || self.timeline().rows.is_empty() && !changes.names_queue() {
            return Ok(());
        }
        let layouts = InstanceSplit::of(keys, self.timeline(), &self.which())?.wanted;
        let Some(Layout { roots, .. }) = layouts.into_iter().find(|layout| self.may_replay(layout)) else {
            return Ok(());
        };

        let source = self.row_source(Catalog::read(&roots, keys.pairs()).clock_ms);
        let service =
            LogPositions::read(&roots, keys.pairs()).find_woodpecker_service(|name| self.setup()?.milvus.get(name));
        let surveyor = Surveyor { source, request, changes, roots: &roots, keys, service: service.as_deref() };
        self.queue = surveyor.survey(&mut self.warnings).await?;
        self.queue.service = service;
        self.surveyed = Some((roots, source));

        let Point { timeline, revision, writes, .. } = self.chosen;
        let lacks_old_queue = !self.queue.has_rescued_all() && !self.keeps_queue();
        if lacks_old_queue && writes == WritesEnd::Newest && self.catalog.precedes_deletion(timeline, revision) {
            self.warnings.push(Warning::Rows(RowWarning::EndsWithKeys));
        }
        Ok(())
    }

    /// The revision at the end of the row log, if `latest` is a few seconds ahead of it and the log is to be replayed.
    pub(super) async fn consistent_revision(&self, keys: &LiveKeys) -> Result<Option<Revision>> {
        let (Some((roots, source)), Some(changes)) = (&self.surveyed, &self.request.changes) else { return Ok(None) };
        let needs_log = !self.keeps_queue() && self.queue.rescued.is_none() && changes.queue != QueueTarget::Empty;
        if self.request.point.at() != PointInTime::Latest || !needs_log {
            return Ok(None);
        }
        Ok(source.find(roots, keys.pairs()).await?.and_then(|rows| rows.consistent_revision))
    }

    pub(super) fn keeps_queue(&self) -> bool {
        self.queue.choice.action == QueueAction::Keep
    }

    /// Whether the messages of this Milvus may be replayed.
    fn may_replay(&self, layout: &Layout) -> bool {
        let is_downgrade = self.request.changes.as_ref().is_some_and(|changes| changes.is_downgrade(layout));
        is_only_instance(self.timeline(), layout) && !is_downgrade
    }

    fn row_source(&self, clock_ms: Option<u64>) -> RowSource<'p> {
        let Self { archive, request, catalog, chosen: point, at_ms, .. } = *self;
        let scratch = request.scratch.as_path();
        RowSource { archive, scratch, catalog, line: self.timeline(), point, at_ms, clock_ms }
    }

    /// Flushed deletes can hide each other without any replay. The replay in `rows` has its own warning.
    pub(super) fn warn_of_hidden_deletes(
        &mut self,
        keys: &LiveKeys,
        found: &[MilvusInstance],
        rows: Option<&PreparedRows>,
    ) {
        let is_replayed = |one: &MilvusInstance| rows.is_some_and(|rows| rows.keys.root == one.layout.roots.root);
        for one in found.iter().filter(|one| self.request.metadata.is_some() && !is_replayed(one)) {
            if self.may_have_fault(&one.layout, ReleaseFault::IgnoresOlderDeletes) {
                let hidden = HiddenDeletes::of_keys(&one.layout.roots, keys.pairs());
                self.warnings.extend(warn_of_hidden_deletes(&one.catalog, &hidden));
            }
        }
    }

    /// Whether the release that will start on these keys may have a fault.
    pub(super) fn may_have_fault(&self, layout: &Layout, fault: ReleaseFault) -> bool {
        match &self.request.changes {
            Some(changes) => changes.may_have_fault(layout, fault),
            None => fault.may_affect(layout),
        }
    }

    /// Plans the replay for the Milvus whose queue is archived or known.
    pub(super) async fn plan_replay(
        &mut self,
        keys: &LiveKeys,
        found: &[MilvusInstance],
        objects: Option<&ObjectTarget>,
        context: &mut StepContext,
    ) -> Result<PlannedReplay> {
        let (request, line) = (self.request, self.timeline());
        if let Some(keys) = request.changes.as_ref().and_then(|changes| changes.replay_keys.clone()) {
            return Ok(PlannedReplay { rows: None, keys: Some(keys) });
        }
        if line.rows.is_empty() && !self.keeps_queue() && self.queue.rescued.is_none() {
            return Ok(PlannedReplay::default());
        }
        let Some(changes) = request.key_changes() else {
            self.notes.push(match request.metadata {
                None => "the row log is not used here: only a restore of the metadata replays unflushed writes".into(),
                Some(_) => "the row log is not used, because the keys are restored unmodified".into(),
            });
            return Ok(PlannedReplay::default());
        };
        let Some(one) = found.iter().find(|one| self.may_replay(&one.layout)) else {
            return Ok(PlannedReplay::default());
        };

        let prefix = self.setup().and_then(|setup| setup.milvus.get("woodpecker.meta.prefix"));
        let planner = RowPlanner {
            source: self.row_source(one.catalog.clock_ms),
            request,
            changes,
            roots: &one.layout.roots,
            layout: &one.layout,
            milvus: &one.catalog,
            objects,
            may_keep_queue: context.may_keep_queue,
            survey: &self.queue,
            woodpecker_prefix: prefix.map(str::to_owned),
        };
        if self.keeps_queue() {
            let keys = planner.plan_kept(keys, (&mut self.warnings, &mut self.notes)).await?;
            return Ok(PlannedReplay { rows: None, keys });
        }
        let mut rows = planner.plan(keys, revisions::used_log_id(self.catalog), &mut self.warnings).await?;
        if let Some(rows) = &mut rows {
            rows.keys.summary = self.summarize_replay(rows);
            context.queue_steps = queue_steps(found.iter().filter(|one| one.layout.roots.root != rows.keys.root));
            let has_inserts = rows.archived.replay.replayed().values().any(|replayed| replayed.inserts > 0);
            if has_inserts
                && changes.may_have_fault(&one.layout, ReleaseFault::SkipsFirstFlush)
                && !changes.queue.is_private()
            {
                self.warnings.push(Warning::Rows(RowWarning::FlushMayBeSkipped));
            }
        }
        let keys = rows.as_ref().map(|rows| rows.keys.clone());
        Ok(PlannedReplay { rows, keys })
    }
}

/// The replay as the plan shows it.
pub(super) fn describe(rows: &PreparedRows, found: &[MilvusInstance]) -> Option<RowsPlan> {
    Some(rows.describe(&found.iter().find(|one| one.layout.roots.root == rows.keys.root)?.catalog))
}
