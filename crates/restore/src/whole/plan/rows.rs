//! Adds the replay of the row log to a plan.

use eyrie_archive::{PointInTime, Revision, UnixMillis};
use eyrie_milvus::wal::{HiddenDeletes, LogPositions};
use eyrie_milvus::{Catalog, Layout, ReleaseFault, TransformReport};
use eyrie_repository::findings::{RowWarning, Warning};
use eyrie_repository::{Point, Result, WritesEnd};

use super::instances::InstanceSplit;
use super::milvus::{MilvusInstance, queue_steps};
use super::planner::Planner;
use super::{Rpo, revisions};
use crate::whole::live_keys::LiveKeys;
use crate::whole::next_steps::StepContext;
use crate::whole::request::ObjectsTarget;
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
    pub(super) async fn survey_queue(&mut self, keys: &LiveKeys, at_ms: UnixMillis) -> Result<()> {
        let request = self.request;
        let Some(changes) = request.changes.as_ref().filter(|_| request.metadata.is_some()) else { return Ok(()) };
        self.queue = QueueSurvey::unexamined(changes.queue_use);

        if let Some(layout) = self.find_replayed(keys)? {
            let source = self.row_source(at_ms, Catalog::read(&layout.roots, keys.pairs()).clock_ms);
            // a later step warns of settings that cannot be read
            let setup = self.archive.read_setup(self.catalog, source.line.id, at_ms).await.ok().flatten();
            let service = LogPositions::read(&layout.roots, keys.pairs())
                .find_woodpecker_service(|name| setup.as_ref()?.milvus.get(name));

            let roots = &layout.roots;
            let surveyor = Surveyor { source, request, changes, roots, keys, service: service.as_deref() };
            self.queue = surveyor.survey(&mut self.warnings).await?;
            self.queue.service = service;

            let Point { timeline, revision, writes, .. } = self.chosen;
            let lacks_old_queue = !self.queue.has_rescued_all() && !self.keeps_queue();
            if lacks_old_queue && writes == WritesEnd::Newest && self.catalog.precedes_deletion(timeline, revision) {
                self.warnings.push(Warning::Rows(RowWarning::EndsWithKeys));
            }
        }
        Ok(())
    }

    /// The revision at the end of the row log, if `latest` is a few seconds ahead of it and the log is to be replayed.
    pub(super) async fn consistent_revision(&self, keys: &LiveKeys, at_ms: UnixMillis) -> Result<Option<Revision>> {
        let request = self.request;
        let is_given_up = request.changes.as_ref().is_none_or(|changes| changes.queue == QueueTarget::Empty);
        let needs_log = !self.keeps_queue() && self.queue.rescued.is_none() && !is_given_up;
        if request.point.at() != PointInTime::Latest || request.metadata.is_none() || !needs_log {
            return Ok(None);
        }
        let Some(layout) = self.find_replayed(keys)? else { return Ok(None) };

        let source = self.row_source(at_ms, Catalog::read(&layout.roots, keys.pairs()).clock_ms);
        let rows = source.find(&layout.roots, keys.pairs()).await?;
        Ok(rows.and_then(|rows| rows.consistent_revision))
    }

    pub(super) fn keeps_queue(&self) -> bool {
        self.queue.choice.action == QueueAction::Keep
    }

    /// The Milvus whose messages may be replayed.
    fn find_replayed(&self, keys: &LiveKeys) -> Result<Option<Layout>> {
        let line = self.timeline();
        let changes = self.request.changes.as_ref().filter(|changes| changes.replay_keys.is_none());
        let Some(changes) = changes.filter(|changes| !line.rows.is_empty() || changes.names_queue()) else {
            return Ok(None);
        };
        let mut layouts = InstanceSplit::of(keys, line, &self.which())?.wanted.into_iter();
        let layout = layouts.find(|layout| line.source.milvus_roots == [layout.roots.root.as_str()]);
        Ok(layout.filter(|layout| !changes.is_downgrade(layout)))
    }

    fn row_source(&self, at_ms: UnixMillis, clock_ms: Option<u64>) -> RowSource<'p> {
        let Self { archive, request, catalog, chosen: point, .. } = *self;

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
        let downgrade = self.request.changes.as_ref().filter(|changes| changes.is_downgrade(layout));
        match downgrade.and_then(|changes| changes.release) {
            Some(older) => fault.may_affect_line(older),
            None => fault.may_affect(layout),
        }
    }

    /// Plans the replay for the Milvus whose queue is archived or known.
    pub(super) async fn plan_replay(
        &mut self,
        (keys, at_ms): (&LiveKeys, UnixMillis),
        found: &[MilvusInstance],
        objects: Option<&ObjectsTarget>,
        context: &mut StepContext,
    ) -> Result<PlannedReplay> {
        let (request, line) = (self.request, self.timeline());
        if let Some(keys) = request.changes.as_ref().and_then(|changes| changes.replay_keys.clone()) {
            return Ok(PlannedReplay { rows: None, keys: Some(keys) });
        }
        if line.rows.is_empty() && !self.keeps_queue() && self.queue.rescued.is_none() {
            return Ok(PlannedReplay::default());
        }
        let Some(changes) = request.changes.as_ref().filter(|_| request.metadata.is_some()) else {
            self.notes.push(match request.metadata {
                None => "the row log is not used here: only a restore of the metadata replays unflushed writes".into(),
                Some(_) => "the keys are not adapted, so the archived messages of Milvus's queue are not used".into(),
            });
            return Ok(PlannedReplay::default());
        };
        let one = found.iter().find(|one| line.source.milvus_roots == [one.layout.roots.root.as_str()]);
        let Some(one) = one.filter(|one| !changes.is_downgrade(&one.layout)) else {
            return Ok(PlannedReplay::default());
        };

        // a later step warns of settings that cannot be read
        let setup = self.archive.read_setup(self.catalog, line.id, at_ms).await.ok().flatten();
        let planner = RowPlanner {
            source: self.row_source(at_ms, one.catalog.clock_ms),
            request,
            changes,
            roots: &one.layout.roots,
            layout: &one.layout,
            milvus: &one.catalog,
            objects,
            may_keep_queue: context.may_keep_queue,
            survey: &self.queue,
            woodpecker_prefix: setup.and_then(|setup| setup.milvus.get("woodpecker.meta.prefix").map(str::to_owned)),
        };
        if self.keeps_queue() {
            let keys = planner.plan_kept(keys, (&mut self.warnings, &mut self.notes)).await?;
            return Ok(PlannedReplay { rows: None, keys });
        }
        let rows = planner.plan(keys, revisions::used_log_id(self.catalog), &mut self.warnings).await?;
        if let Some(rows) = &rows {
            context.queue_steps = queue_steps(found.iter().filter(|one| one.layout.roots.root != rows.keys.root));
            let has_inserts = rows.archived.replay.replayed().values().any(|replayed| replayed.inserts > 0);
            if has_inserts && ReleaseFault::SkipsFirstFlush.may_affect(&one.layout) && !changes.queue.is_private() {
                self.warnings.push(Warning::Rows(RowWarning::FlushMayBeSkipped));
            }
        }
        let keys = rows.as_ref().map(|rows| rows.keys.clone().with_summary(self.summarize_replay(rows)));
        Ok(PlannedReplay { rows, keys })
    }
}

/// The replay as the plan shows it.
pub(super) fn describe(rows: &PreparedRows, found: &[MilvusInstance]) -> Option<RowsPlan> {
    Some(rows.describe(&found.iter().find(|one| one.layout.roots.root == rows.keys.root)?.catalog))
}

/// Removes what the replay brings back from the losses.
pub(super) fn deduct_replayed(rows: Option<&PreparedRows>, changes: &mut [TransformReport], rpo: &mut Rpo) {
    let Some(rows) = rows else { return };
    for report in changes.iter_mut().filter(|report| report.from_root == rows.keys.root) {
        report.lost.retain(|window| !rows.has(window.collection_id));
        report.queue_kept = false;
    }

    let until_ms = rows.archived.until_ms;
    let is_later = rpo.queue_window.is_none_or(|window| window.after_ms <= until_ms);
    if changes.iter().all(|report| report.lost.is_empty()) && is_later {
        rpo.rows_ms = rpo.rows_ms.map(|_| UnixMillis::now().0.abs_diff(until_ms.0));
        (rpo.unflushed, rpo.queue_window) = (Vec::new(), None);
    }
}
