//! What every step of a plan reads, and none changes.

use eyrie_archive::setup::Setup;
use eyrie_archive::{HeldFiles, HeldPoint, Point, RequestedPoint, Result};
use eyrie_catalog::{Catalog, PointInTime, SourceLoss, Timeline, UnixMillis};
use eyrie_milvus_formats::{Layout, ReleaseFault};

use super::fallback::Attempt;
use super::instances::is_only_instance;
use crate::render::Operation;
use crate::whole::request::{InstanceSelection, Request};
use crate::whole::rows::RowSource;

/// The request, and the point in time that was chosen for it.
pub(super) struct PlanInputs<'a> {
    pub(super) attempt: &'a Attempt<'a>,
    pub(super) archive: &'a HeldFiles,
    pub(super) request: &'a Request,
    pub(super) catalog: &'a Catalog,
    pub(super) is_catalog_damaged: bool,
    pub(super) chosen: Point,
    /// The files with the metadata of the chosen point.
    pub(super) point: &'a HeldPoint,
    /// The time of the chosen point, by the backup's clock.
    pub(super) at_ms: UnixMillis,
    /// The settings that were in force at that time.
    pub(super) setup: Result<Option<Setup>>,
}

impl<'a> PlanInputs<'a> {
    pub(super) async fn read(
        attempt: &'a Attempt<'a>,
        catalog: &'a Catalog,
        is_catalog_damaged: bool,
        chosen: Point,
        point: &'a HeldPoint,
        at_ms: UnixMillis,
    ) -> Self {
        let archive = point.files();
        let setup = archive.read_setup(catalog, chosen.timeline, at_ms).await;
        Self { attempt, archive, request: attempt.request, catalog, is_catalog_damaged, chosen, point, at_ms, setup }
    }

    /// The timeline of the recovery point.
    pub(super) fn timeline(&self) -> &'a Timeline {
        self.catalog.timeline(self.point.timeline).unwrap_or_else(|| self.catalog.current())
    }

    /// The archived settings. A later step warns of those that cannot be read.
    pub(super) fn setup(&self) -> Option<&Setup> {
        self.setup.as_ref().ok()?.as_ref()
    }

    /// Which Milvus instances are included, given the other options.
    pub(super) fn which(&self) -> InstanceSelection {
        let request = self.request;
        match (&request.changes, &request.metadata) {
            // keys are restored unmodified
            (None, Some(_)) => InstanceSelection::All,
            (None, None) => InstanceSelection::Archived,
            // objects stay in place, for all instances
            (Some(changes), Some(_)) if changes.which == InstanceSelection::Archived && !request.restores_objects() => {
                InstanceSelection::All
            }
            (Some(changes), _) => changes.which.clone(),
        }
    }

    /// Whether the instances without archived objects get their newest keys. A recovery brings them up to date.
    pub(super) fn keeps_other_instances(&self) -> bool {
        let Self { request, catalog, .. } = self;
        let is_newest = match catalog.source_loss().filter(SourceLoss::is_lost_store) {
            Some(loss) => request.point == RequestedPoint::before(&loss),
            None => request.point.at() == PointInTime::Latest && self.chosen.timeline == catalog.current().id,
        };
        let is_in_place = request.key_changes().is_some_and(|changes| !changes.beside_source);
        let is_present = request.operation() == Operation::Recover || request.replaces_source() && is_newest;
        is_in_place && is_present && self.which() == InstanceSelection::Archived
    }

    /// Whether the catalog knows of no damage, and has all objects of this revision and of the newest one of its timeline.
    pub(super) fn is_archive_complete(&self) -> bool {
        let catalog = self.catalog;
        let line = self.timeline();
        let mut revisions = line.newest_revision().into_iter().chain([self.chosen.revision]);
        let is_intact = catalog.damaged().next().is_none() && catalog.lost_records().next().is_none();
        is_intact && revisions.all(|revision| catalog.lack(line, revision).is_none())
    }

    /// Whether the messages of this Milvus may be replayed.
    pub(super) fn may_replay(&self, layout: &Layout) -> bool {
        let is_downgrade = self.request.changes.as_ref().is_some_and(|changes| changes.is_downgrade(layout));
        is_only_instance(self.timeline(), layout) && !is_downgrade
    }

    pub(super) fn row_source(&self, clock_ms: Option<u64>) -> RowSource<'a> {
        let Self { archive, request, catalog, chosen: point, at_ms, .. } = *self;
        let scratch = request.scratch.as_path();
        RowSource { archive, scratch, catalog, line: self.timeline(), point, at_ms, clock_ms }
    }

    /// Whether the release that will start on these keys may have a fault.
    pub(super) fn may_have_fault(&self, layout: &Layout, fault: ReleaseFault) -> bool {
        match &self.request.changes {
            Some(changes) => changes.may_have_fault(layout, fault),
            None => fault.may_affect(layout),
        }
    }
}
