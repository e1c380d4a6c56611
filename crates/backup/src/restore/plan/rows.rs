//! Adds the replay of the row log to a plan.

use eyrie_archive::{PointInTime, Revision, UnixMillis};
use eyrie_milvus::wal::HiddenDeletes;
use eyrie_milvus::{Catalog, TransformReport};

use super::Rpo;
use super::instances::InstanceSplit;
use super::milvus::MilvusInstance;
use super::planner::Planner;
use crate::Result;
use crate::repository::Archive;
use crate::restore::live_keys::LiveKeys;
use crate::restore::next_steps::StepContext;
use crate::restore::request::ObjectsTarget;
use crate::restore::rows::{PreparedRows, QueueTarget, RowPlanner, RowSource, RowsPlan, describe_hidden_deletes};

impl Planner<'_> {
    /// The revision at the end of the row log, if `latest` is a few seconds ahead of it and the log is to be replayed.
    pub(super) async fn consistent_revision(&self, keys: &LiveKeys, at_ms: UnixMillis) -> Result<Option<Revision>> {
        let Self { archive: Archive { bucket: archive, identities, .. }, request, catalog, .. } = *self;
        let line = self.timeline();
        let replays = request.point.at() == PointInTime::Latest && request.metadata.is_some() && !line.rows.is_empty();
        let changes =
            request.changes.as_ref().filter(|changes| !changes.keep_queue && changes.queue != QueueTarget::Empty);
        let Some(changes) = changes.filter(|_| replays) else { return Ok(None) };

        let layouts = InstanceSplit::of(keys, line, &self.which())?.wanted;
        let layout = layouts.iter().find(|layout| line.source.milvus_roots == [layout.roots.root.as_str()]);
        let Some(layout) = layout.filter(|layout| !changes.is_downgrade(layout)) else { return Ok(None) };

        let clock_ms = Catalog::read(&layout.roots, keys.pairs()).clock_ms;
        let source = RowSource { archive, identities, catalog, line, point: self.chosen, at_ms, clock_ms };
        let rows = source.find(&layout.roots, keys.pairs()).await?;
        Ok(rows.and_then(|rows| rows.consistent_revision))
    }

    /// Flushed deletes can hide each other without any replay. The replay in `rows` has its own warning.
    pub(super) fn warn_of_hidden_deletes(
        &mut self,
        keys: &LiveKeys,
        found: &[MilvusInstance],
        rows: Option<&PreparedRows>,
    ) {
        let is_replayed = |one: &MilvusInstance| rows.is_some_and(|rows| rows.root == one.layout.roots.root);
        for one in found.iter().filter(|one| self.request.metadata.is_some() && !is_replayed(one)) {
            let hidden = HiddenDeletes::of_keys(&one.layout.roots, keys.pairs());
            self.warnings.extend(describe_hidden_deletes(&one.catalog, &hidden));
        }
    }

    /// Plans the replay for the Milvus whose queue is archived. `None` if its queue is kept or stays empty.
    pub(super) async fn plan_rows(
        &mut self,
        (keys, at_ms): (&LiveKeys, UnixMillis),
        found: &[MilvusInstance],
        objects: Option<&ObjectsTarget>,
        context: &StepContext,
    ) -> Result<Option<PreparedRows>> {
        let Self { archive: Archive { bucket: archive, identities, .. }, request, catalog, .. } = *self;
        let line = self.timeline();
        let keeps_queue =
            request.metadata.is_some() && request.changes.as_ref().is_some_and(|changes| changes.keep_queue);
        if line.rows.is_empty() && !keeps_queue {
            return Ok(None);
        }
        if request.metadata.is_none() {
            self.notes
                .push("the row log is not used here: only a restore of the metadata replays unflushed writes".into());
            return Ok(None);
        }
        let Some(changes) = &request.changes else {
            self.notes.push("the keys are not adapted, so the archived messages of Milvus's queue are not used".into());
            return Ok(None);
        };
        let one = found.iter().find(|one| line.source.milvus_roots == [one.layout.roots.root.as_str()]);
        let Some(one) = one.filter(|one| !changes.is_downgrade(&one.layout)) else {
            return Ok(None);
        };

        let clock_ms = one.catalog.clock_ms;
        let planner = RowPlanner {
            source: RowSource { archive, identities, catalog, line, point: self.chosen, at_ms, clock_ms },
            request,
            changes,
            roots: &one.layout.roots,
            milvus: &one.catalog,
            objects,
            may_keep_queue: context.may_keep_queue,
        };
        if changes.keep_queue {
            return planner.check_kept(keys, &mut self.warnings).await.map(|()| None);
        }
        planner.plan(keys, &mut self.warnings).await
    }
}

/// The replay as the plan shows it.
pub(super) fn describe(rows: &PreparedRows, found: &[MilvusInstance]) -> Option<RowsPlan> {
    Some(rows.describe(&found.iter().find(|one| one.layout.roots.root == rows.root)?.catalog))
}

/// Removes what the replay brings back from the losses.
pub(super) fn deduct_replayed(rows: &PreparedRows, changes: &mut [TransformReport], rpo: &mut Rpo) {
    for report in changes.iter_mut().filter(|report| report.from_root == rows.root) {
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
