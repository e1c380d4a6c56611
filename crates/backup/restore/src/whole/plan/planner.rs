//! Makes the plan from the keys of a recovery point: what is restored, what is changed, where objects go; and detects
//! conflicts.

use std::collections::BTreeMap;
use std::time::Instant;

use eyrie_archive::findings::{ChangeOutcome, ChangeWarning, Loss, RowWarning, Warning};
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::setup::Setup;
use eyrie_archive::{Error, ErrorKind, HeldFiles, HeldPoint, Point, Result};
use eyrie_catalog::restore::RestoreSteps;
use eyrie_catalog::{Catalog, Index, Revision, Timeline, UnixMillis};
use eyrie_milvus_formats::{Layout, References, Roots, TransformReport};

use super::copies::Comparison;
use super::documents::{self, DocumentSource};
use super::fallback::Attempt;
use super::instances::{InstanceSplit, LeftOut};
use super::metadata::{self, Metadata};
use super::milvus::{self, MilvusInstance};
use super::milvus_snapshots::{MilvusSnapshots, list_moved_files};
use super::object_choice::ChosenObjects;
use super::objects::ObjectTarget;
use super::rpo::{self, Rpo};
use super::{Notes, PreparedRestore, RestorePlan, revisions, rows};
use crate::limits::RATE_BYTES_MIN;
use crate::whole::live_keys::{Edit, LiveKeys};
use crate::whole::next_steps::StepContext;
use crate::whole::request::{InstanceSelection, ObjectMode, ObjectsTarget, Request};
use crate::whole::rows::{QueueSurvey, RowSource};
use crate::whole::system_buckets::SystemBuckets;
use crate::whole::targets::MetadataTarget;

/// State for planning.
pub(super) struct Planner<'a> {
    pub(super) attempt: &'a Attempt<'a>,
    pub(super) archive: &'a HeldFiles,
    pub(super) request: &'a Request,
    pub(super) catalog: &'a Catalog,
    /// What is restored.
    pub(super) chosen: Point,
    /// The files of its metadata.
    pub(super) point: &'a HeldPoint,
    /// Its time by the backup's clock.
    pub(super) at_ms: UnixMillis,
    /// The settings that were in force then.
    pub(super) setup: Result<Option<Setup>>,
    pub(super) steps: RestoreSteps,
    /// The Milvus whose queue was surveyed, and where its messages are.
    pub(super) surveyed: Option<(Roots, RowSource<'a>)>,
    /// What happens to the queue that Milvus had.
    pub(super) queue: QueueSurvey,
    /// Notes for the user.
    pub(super) notes: Vec<String>,
    /// Those that every restore has.
    pub(super) details: Vec<String>,
    /// What the user must know before using the result.
    pub(super) warnings: Vec<Warning>,
}

/// What is restored of Milvus and its objects.
pub(super) struct Selection {
    pub(super) found: Vec<MilvusInstance>,
    left_out: Vec<LeftOut>,
    /// Removes the keys of instances that are left out.
    pub(super) removals: Vec<Edit>,
    pub(super) objects: ChosenObjects,
}

impl<'p> Planner<'p> {
    pub(super) async fn new(
        attempt: &'p Attempt<'p>,
        catalog: &'p Catalog,
        chosen: Point,
        point: &'p HeldPoint,
        at_ms: UnixMillis,
    ) -> Self {
        let (archive, request) = (point.files(), attempt.request);
        let setup = archive.read_setup(catalog, chosen.timeline, at_ms).await;
        let steps = RestoreSteps::new(point, &list_targets(request));
        let (surveyed, queue, notes, details, warnings) = Default::default();
        Self {
            attempt,
            archive,
            request,
            catalog,
            chosen,
            point,
            at_ms,
            setup,
            steps,
            surveyed,
            queue,
            notes,
            details,
            warnings,
        }
    }

    /// Makes the plan.
    pub(super) async fn plan(mut self, mut read: Metadata) -> Result<PreparedRestore> {
        let Self { attempt, archive, request, point, .. } = self;
        self.restrict_users(&mut read.buckets).await;
        self.warnings.extend(read.open_tasks.into_iter().map(Warning::Change));
        let mut rpo = self.measure_rpo(&read.keys);
        let mut selection = self.select(&read.keys).await?;

        let mut step_context = self.step_context(&selection.found);
        let target = selection.objects.target.as_ref();
        let replay = self.plan_replay(&read.keys, &selection.found, target, &mut step_context).await?;
        self.warn_of_hidden_deletes(&read.keys, &selection.found, replay.rows.as_ref());
        self.warn_of_smaller_replay(replay.keys.as_ref());
        let (keys, changes) = self.change_keys(read.keys, &mut selection, &replay)?;
        replay.rows.iter().for_each(|rows| rpo.adopt_replay(rows.archived.until_ms, &changes));

        let Selection { found, left_out, mut objects, .. } = selection;
        let queue_to_move = self.choose_queue_to_move(replay.rows.as_ref(), &found, &mut step_context).await?;
        let not_restored = self.list_losses(&objects, &left_out, &changes, &mut rpo, &step_context);
        let final_revision = revisions::final_revision(self.catalog, request, keys.revision)?;
        let buckets = self.adjust_buckets(read.buckets, &keys, final_revision);
        self.add_last_notes(&step_context, &changes, &objects);

        let read_bytes = metadata::stored_bytes(point);
        let plan = RestorePlan {
            counted_rows: Default::default(),
            archive: self.catalog.archive().to_string(),
            from: archive.to_string(),
            point: self.chosen,
            timeline: point.timeline,
            revision: Revision(read.revision),
            at_ms: self.at_ms,
            full: point.full.taken.revision,
            segments: point.tail.len(),
            source_digest: read.source_digest,
            restored_digest: keys.digest().clone(),
            final_revision: Revision(final_revision),
            metadata: list_targets(request),
            metadata_actions: request.metadata.as_ref().map(MetadataTarget::describe).unwrap_or_default(),
            objects: objects.plan.take(),
            rows: replay.rows.as_ref().and_then(|rows| rows::describe(rows, &found)),
            milvus: found.into_iter().map(|found| found.describe(replay.keys.as_ref())).collect(),
            left_out,
            changes,
            rpo,
            warnings: request.invocation.renderer.bind(self.warnings),
            not_restored: request.invocation.renderer.bind(not_restored),
            notes: Notes::new(&self.steps.notes, self.notes, self.details),
            settings: None,
            read_bytes,
            objects_secs: estimated_secs(self.steps.object_bytes, read_bytes, attempt.began),
            steps: self.steps,
        };
        let mut prepared = PreparedRestore {
            archive: archive.clone(),
            request: request.clone(),
            clearance: attempt.clearance.clone(),
            plan,
            keys,
            buckets,
            objects,
            rows: replay.rows,
            replay_keys: replay.keys,
            queue_to_move,
            step_context,
            full: point.full.seq,
            began: attempt.began,
        };
        if request.invocation.archive.is_some() {
            prepared.plan_settings(self.setup, self.catalog);
        }
        Ok(prepared)
    }

    fn measure_rpo(&self, keys: &LiveKeys) -> Rpo {
        let (line, revision) = (self.timeline(), self.chosen.revision);
        let metadata_ms = rpo::metadata_age_ms(self.catalog, line, revision, self.at_ms, UnixMillis::now());
        let mut rpo = Rpo::of(keys.pairs(), metadata_ms);
        rpo.adopt_verdict(self.catalog, line, revision);
        rpo
    }

    /// What is not restored.
    fn list_losses(
        &self,
        objects: &ChosenObjects,
        left_out: &[LeftOut],
        changes: &[TransformReport],
        rpo: &mut Rpo,
        context: &StepContext,
    ) -> Vec<Loss> {
        let mut losses: Vec<Loss> = self.steps.lost.iter().cloned().map(Loss::OfCatalog).collect();
        losses.extend(self.warnings.iter().filter_map(|warning| match warning {
            Warning::Change(change @ ChangeWarning { outcome: ChangeOutcome::LeftOut(_, count @ 1..), .. }) => {
                Some(Loss::AfterChange(change.clone(), *count))
            }
            Warning::Rows(RowWarning::EndsEarly { until_ms, .. }) => Some(Loss::LaterWrites(*until_ms)),
            Warning::Rows(RowWarning::Gap { from_ms, to_ms }) => Some(Loss::OfCatalog(format!(
                "inserts and deletes from {from_ms} to {to_ms} that Milvus had not flushed (the row log has a gap in \
                 that period)"
            ))),
            _ => None,
        }));
        losses.extend(objects.findings.losses());
        losses.extend(left_out.iter().map(LeftOut::to_loss));
        losses.extend(self.list_unflushed(changes, rpo));

        // no checkpoint proves these deletes to be in the archive
        if let (Some(window), Some(_), [_, ..]) = (rpo.queue_window, rpo.rows_ms, changes) {
            losses.push(Loss::Deletes { window, may_keep_queue: context.may_keep_queue });
        }
        losses
    }

    fn add_last_notes(&mut self, context: &StepContext, changes: &[TransformReport], objects: &ChosenObjects) {
        self.warn_of_missing_writes();
        self.note_queue(context);
        self.note_clocks(changes);
        self.warn_of_shared_server(objects.plan.as_ref());
        self.warnings.extend(objects.findings.warning());
        let restores = changes.iter().flat_map(|change| change.snapshot_restores.iter().cloned());
        self.warnings.extend(restores.map(Warning::SnapshotRestoreUnfinished));
    }

    /// Selects the Milvus instances and the objects to restore.
    async fn select(&mut self, keys: &LiveKeys) -> Result<Selection> {
        let (request, timeline) = (self.request, self.timeline());
        if matches!(request.objects, ObjectMode::Unspecified) && timeline.source.objects {
            let cause = "this archive contains objects, but no target bucket was given";
            return Err(Error::new(ErrorKind::Request, cause)
                .advise("pass --to-bucket ADDRESS; or, if Milvus's bucket is intact, pass --metadata-only"));
        }
        let division = InstanceSplit::of(keys, timeline, &self.which())?;
        let removals = division.removals(keys);
        let mut left_out = Vec::new();
        if request.metadata.is_some() {
            left_out = division.report(timeline);
            self.notes.extend(division.notes(timeline));
        }

        let (found, mut objects) = match (self.select_unchecked(keys, &division.wanted).await?, request.objects.to()) {
            (Some(unchecked), _) => unchecked,
            (None, Some(to)) => self.select_with_objects(keys, division.wanted, to).await?,
            (None, None) => self.select_without_objects(keys, division.wanted).await?,
        };
        self.omit_unloadable_statistics(&found, &mut objects);
        Ok(Selection { found, left_out, removals, objects })
    }

    async fn select_with_objects(
        &mut self,
        keys: &LiveKeys,
        wanted: Vec<Layout>,
        to: &ObjectsTarget,
    ) -> Result<(Vec<MilvusInstance>, ChosenObjects)> {
        let mut archived = self.read_index().await?;
        let placed = self.place_objects(to, keys, &wanted, &mut archived);
        let mut target = ObjectTarget::new(&placed, || archived.guess_root());
        let wanted_count = wanted.len();
        let found = self.read_milvus(keys, wanted, &mut target, &archived.index).await?;
        self.check_downgrade(keys, &found, wanted_count)?;
        self.refuse_prefix(&found)?;
        self.refuse_unadapted_root(&found, &target)?;

        let moved = list_moved_files(found.iter().map(|one| &one.snapshots), &mut archived.index);
        let target = target.expecting(archived.used().map(|entry| entry.source));
        let comparison = Comparison { archived: &archived, instances: &found, target: &target, request: self.request };
        let objects = self.choose_objects(&comparison).await?;
        let is_in_archive = archived.unconfirmed.is_empty() && self.is_archive_complete();
        Ok((found, ChosenObjects { moved, is_in_archive, ..objects }))
    }

    async fn select_without_objects(
        &mut self,
        keys: &LiveKeys,
        mut wanted: Vec<Layout>,
    ) -> Result<(Vec<MilvusInstance>, ChosenObjects)> {
        // keys that are restored unmodified need not be understood
        if self.request.changes.is_none() {
            wanted.clear();
        }
        let wanted_count = wanted.len();
        let found = milvus::read(keys, self.timeline(), wanted, None, &mut self.notes);
        self.check_downgrade(keys, &found, wanted_count)?;

        let mut objects = ChosenObjects { is_in_archive: self.is_archive_complete(), ..ChosenObjects::default() };
        objects.findings.is_uncertain = self.check_unknown_metadata(&found).await?;
        if self.timeline().source.objects {
            let note = "objects were not checked: the bucket must contain every object that this metadata references";
            self.notes.push(note.into());
        }
        Ok((found, objects))
    }

    /// What the catalog says to [`PreparedRestore::is_in_archive`].
    fn is_archive_complete(&self) -> bool {
        let (catalog, line) = (self.catalog, self.timeline());
        let mut revisions = line.newest_revision().into_iter().chain([self.chosen.revision]);
        let is_intact = catalog.damaged().next().is_none() && catalog.lost_records().next().is_none();
        is_intact && revisions.all(|revision| catalog.lack(line, revision).is_none())
    }

    /// The writes that each collection loses with the message queue. A kept queue loses none.
    fn list_unflushed(&self, changes: &[TransformReport], rpo: &mut Rpo) -> Vec<Loss> {
        if self.keeps_queue() {
            rpo.rows_ms = None;
        }
        let behind: BTreeMap<_, _> = rpo.unflushed.iter().map(|one| (one.id, one.behind_ms)).collect();
        let windows = changes.iter().flat_map(TransformReport::lost_by_collection);
        let losses = windows.filter_map(|window| {
            let behind_ms = *behind.get(&window.collection_id)?;
            Some(Loss::Unflushed { window: window.clone(), behind_ms })
        });
        losses.collect()
    }

    /// Adapts leases, alarms and users to the restored store.
    fn adjust_buckets(&mut self, mut buckets: SystemBuckets, keys: &LiveKeys, final_revision: i64) -> SystemBuckets {
        let mut users = buckets.users();
        if !users.users.is_empty() {
            users.set_revision(revisions::auth_revision(self.catalog, self.request, users.revision()));
            buckets.set_users(users);
        }
        let adjustment = buckets.adjust(keys, final_revision, self.request.disable_auth);
        self.note_adjustment(&adjustment);
        buckets
    }

    fn step_context(&self, found: &[MilvusInstance]) -> StepContext {
        let line = self.timeline();
        let changes = self.request.changes.as_ref();
        let is_downgrade = changes.is_some_and(|changes| found.iter().any(|one| changes.is_downgrade(&one.layout)));
        // a later timeline with collections is a Milvus that has used the queue since
        let has_collections = |later: &Timeline| {
            let summary = later.newest_revision().and_then(|revision| later.summary_at(revision));
            summary.is_some_and(|known| known.summary.collections > 0)
        };
        let was_continued = self.catalog.timelines().any(|later| later.id > line.id && has_collections(later));
        StepContext {
            queue_steps: milvus::queue_steps(found.iter()),
            keeps_queue: self.keeps_queue(),
            may_be_moved_aside: false,
            may_keep_queue: line.newest_revision() == Some(self.chosen.revision) && !was_continued && !is_downgrade,
            has_archived_objects: line.source.objects,
            is_complete: self.catalog.lack(line, self.chosen.revision).is_none(),
            backup: (self.catalog.replica().is_none() && is_backup_running(self.catalog))
                .then(|| self.catalog.writer().clone()),
        }
    }

    /// The timeline of the recovery point.
    pub(super) fn timeline(&self) -> &'p Timeline {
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

    /// Reads each instance to be restored. If the given object root differs from the archived one, the archive's is
    /// used.
    async fn read_milvus(
        &mut self,
        keys: &LiveKeys,
        wanted: Vec<Layout>,
        target: &mut ObjectTarget,
        index: &Index,
    ) -> Result<Vec<MilvusInstance>> {
        let mut found = milvus::read(keys, self.timeline(), wanted, Some(&target.from), &mut self.notes);
        if let Some(root) = milvus::other_root(&found, index) {
            target.set_source_root(root);
            self.note_new_root(target);
            for one in &mut found {
                if one.references.take().is_some() {
                    one.references = Some(References::of(one.layout.roots.clone(), target.from.clone(), keys.pairs()));
                }
            }
        }

        let source = match self.request.objects {
            ObjectMode::Restore(_) => {
                DocumentSource::Archive { files: self.archive, index, is_partial: self.request.partial }
            }
            _ => DocumentSource::Bucket(target),
        };
        for one in &mut found {
            let Some(references) = &mut one.references else { continue };
            documents::read(references, &source).await?;
            one.snapshots = match &self.request.changes {
                Some(changes) if changes.is_downgrade(&one.layout) => MilvusSnapshots::none(references),
                Some(_) if target.from != target.at => {
                    MilvusSnapshots::moved(references, &one.catalog, &source, target, &mut self.notes).await?
                }
                Some(_) if self.request.partial => {
                    MilvusSnapshots::existing(references, &one.catalog, &source, &mut self.notes).await?
                }
                _ => MilvusSnapshots::default(),
            };
            one.snapshots.read_needs(references, &one.catalog, &source, target).await?;
            self.notes.extend(references.foreign().into_iter().map(|folder| {
                format!(
                    "Milvus reads rows from {folder}, which is neither in its bucket nor in this archive: make sure \
                     that these files exist"
                )
            }));
        }
        Ok(found)
    }
}

/// The directories or files that get the metadata.
fn list_targets(request: &Request) -> Vec<String> {
    request.metadata.as_ref().map(MetadataTarget::names).unwrap_or_default()
}

/// Estimates how long copying takes, from the rate at which the metadata was read; `None` if too little was read.
fn estimated_secs(bytes_to_copy: u64, read_bytes: u64, began: Instant) -> Option<u64> {
    let rate = read_bytes / began.elapsed().as_secs().max(1);
    (read_bytes >= RATE_BYTES_MIN && rate > 0).then(|| bytes_to_copy / rate)
}
