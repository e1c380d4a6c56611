//! Makes the plan from the keys of a recovery point: what is restored, what is changed, where objects go; and detects
//! conflicts.

use std::collections::BTreeMap;
use std::time::Instant;

use eyrie_archive::{Catalog, Index, Revision, Timeline, UnixMillis};
use eyrie_milvus::{Layout, TransformReport};
use eyrie_object_storage::progress::Reporter;
use eyrie_repository::findings::{ChangeOutcome, ChangeWarning, Loss, RowWarning, Warning};
use eyrie_repository::{Error, ErrorKind, HeldFiles, HeldPoint, Point, Result};

use super::documents::{self, DocumentSource};
use super::instances::{InstanceSplit, LeftOut};
use super::metadata::Metadata;
use super::milvus::{self, MilvusInstance, SharedChanges};
use super::milvus_snapshots::{MilvusSnapshots, MovedFiles};
use super::object_choice::ChosenObjects;
use super::objects::ObjectTarget;
use super::point::revision_of;
use super::rows::PlannedReplay;
use super::rpo::{self, Rpo};
use super::{Notes, PreparedRestore, RestorePlan, downgrade, revisions, rows};
use crate::limits::RATE_BYTES_MIN;
use crate::whole::live_keys::{Edit, LiveKeys};
use crate::whole::next_steps::StepContext;
use crate::whole::request::{InstanceSelection, ObjectMode, Request};
use crate::whole::rows::{QueueSurvey, ReplayKeys};
use crate::whole::system_buckets::SystemBuckets;
use crate::whole::targets::MetadataTarget;

/// State for planning.
pub(super) struct Planner<'a> {
    pub(super) archive: &'a HeldFiles,
    pub(super) request: &'a Request,
    pub(super) catalog: &'a Catalog,
    /// What is restored.
    pub(super) chosen: Point,
    /// The files of its metadata.
    pub(super) point: &'a HeldPoint,
    /// Whether the caller compares the objects with the index later, so that a large one need not be read.
    pub(super) may_skip_index: bool,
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
struct Selection {
    found: Vec<MilvusInstance>,
    left_out: Vec<LeftOut>,
    /// Removes the keys of instances that are left out.
    removals: Vec<Edit>,
    moved: MovedFiles,
    objects: ChosenObjects,
    is_unchecked: bool,
    is_in_archive: bool,
}

impl<'p> Planner<'p> {
    /// Makes the plan.
    pub(super) async fn plan(mut self, read: Metadata, reporter: &Reporter, began: Instant) -> Result<PreparedRestore> {
        let Self { archive, request, point, .. } = self;
        let at_ms = UnixMillis(read.at_ms);
        self.warnings.extend(read.open_tasks.into_iter().map(Warning::Change));
        let mut rpo = self.measure_rpo(&read.keys, at_ms);
        let Selection { found, left_out, removals, moved, mut objects, is_unchecked, is_in_archive } =
            self.select(&read.keys, at_ms, reporter).await?;
        let mut step_context = self.step_context(&found);
        let replay = self.plan_replay((&read.keys, at_ms), &found, objects.target.as_ref(), &mut step_context);
        let PlannedReplay { rows, keys: replay_keys } = replay.await?;
        self.warn_of_hidden_deletes(&read.keys, &found, rows.as_ref());
        self.warn_of_smaller_replay(replay_keys.as_ref());
        let (keys, mut changes) = self.change_keys(read.keys, removals, &found, &mut objects, replay_keys.as_ref())?;
        rows::deduct_replayed(rows.as_ref(), &mut changes, &mut rpo);
        let queue_to_move = self.choose_queue_to_move(rows.as_ref(), &found, &mut step_context).await?;

        let not_restored = self.list_losses(&objects, &left_out, &changes, &mut rpo, &step_context);
        let final_revision = revisions::final_revision(self.catalog, request, keys.revision)?;
        let buckets = self.adjust_buckets(read.buckets, &keys, final_revision);
        self.add_last_notes(&step_context, &changes, &objects);

        let plan = RestorePlan {
            archive: self.catalog.archive().to_string(),
            from: archive.to_string(),
            point: self.chosen,
            timeline: point.timeline,
            revision: Revision(read.revision),
            at_ms,
            full: point.full.taken.revision,
            segments: point.tail.len(),
            source_digest: read.source_digest,
            restored_digest: keys.digest().clone(),
            final_revision: Revision(final_revision),
            metadata: request.metadata.as_ref().map(MetadataTarget::names).unwrap_or_default(),
            objects: objects.plan,
            rows: rows.as_ref().and_then(|rows| rows::describe(rows, &found)),
            milvus: found.into_iter().map(|found| found.describe(replay_keys.as_ref())).collect(),
            left_out,
            changes,
            rpo,
            warnings: request.invocation.renderer.bind(self.warnings),
            not_restored: request.invocation.renderer.bind(not_restored),
            notes: Notes::new(&objects.steps.notes, self.notes, self.details),
            settings: None,
            read_bytes: read.stored_bytes,
            objects_secs: estimated_secs(objects.steps.object_bytes, read.stored_bytes, began),
            steps: objects.steps,
        };
        Ok(PreparedRestore {
            archive: archive.clone(),
            request: request.clone(),
            plan,
            keys,
            buckets,
            objects: objects.objects,
            moved,
            is_unchecked,
            is_in_archive,
            existing: objects.existing,
            receipts: objects.receipts,
            findings: objects.findings,
            owners: objects.owners,
            target: objects.target,
            rows,
            replay_keys,
            queue_to_move,
            step_context,
            full: point.full.seq,
            began,
        })
    }

    fn measure_rpo(&self, keys: &LiveKeys, at_ms: UnixMillis) -> Rpo {
        let (line, revision) = (self.timeline(), revision_of(self.point));
        let mut rpo =
            Rpo::of(keys.pairs(), rpo::metadata_age_ms(self.catalog, line, revision, at_ms, UnixMillis::now()));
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
        let mut losses: Vec<Loss> = objects.steps.lost.iter().cloned().map(Loss::OfCatalog).collect();
        losses.extend(self.warnings.iter().filter_map(|warning| match warning {
            Warning::Change(change @ ChangeWarning { outcome: ChangeOutcome::LeftOut(_, count @ 1..), .. }) => {
                Some(Loss::AfterChange(change.clone(), *count))
            }
            Warning::Rows(RowWarning::EndsEarly { until_ms, .. }) => Some(Loss::LaterWrites(*until_ms)),
            Warning::Rows(RowWarning::Gap { from_ms, to_ms }) => Some(Loss::OfCatalog(format!(
                "inserts and deletes from {from_ms} to {to_ms} that Milvus had not flushed: the row log has a gap there"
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
    async fn select(&mut self, keys: &LiveKeys, at_ms: UnixMillis, reporter: &Reporter) -> Result<Selection> {
        let (request, timeline) = (self.request, self.timeline());
        if matches!(request.objects, ObjectMode::Unspecified) && timeline.source.objects {
            let cause = "this archive contains objects, but no target bucket was given";
            return Err(Error::new(ErrorKind::Request, cause)
                .advise("add --to-bucket ADDRESS; or, if the bucket of Milvus is intact, --metadata-only"));
        }
        let division = InstanceSplit::of(keys, timeline, &self.which())?;
        let (left_out, removals) = (division.report(timeline), division.removals(keys));
        if request.metadata.is_some() {
            self.notes.extend(division.notes(timeline));
        }
        if let Some((found, mut objects)) = self.select_unchecked(keys, &division.wanted).await? {
            self.omit_unloadable_statistics(&found, &mut objects);
            let moved = MovedFiles::default();
            return Ok(Selection {
                found,
                left_out,
                removals,
                moved,
                objects,
                is_unchecked: true,
                is_in_archive: false,
            });
        }

        let mut at_point = self.read_index().await?;
        let placed = self.place_objects(keys, &division.wanted, &mut at_point, at_ms).await;
        let mut target = placed.as_ref().map(|to| ObjectTarget::new(to, || self.guess_root(&at_point.index)));
        let wanted = division.wanted.len();
        let found = match (&request.changes, &mut target) {
            (None, None) => Vec::new(),
            (_, target) => self.read_milvus(keys, division.wanted, target.as_mut(), &at_point.index).await?,
        };
        if let Some(changes) = &request.changes {
            self.notes.extend(downgrade::check(keys, &found, wanted, changes)?);
        }
        self.refuse_prefix(&found)?;
        target.iter().try_for_each(|target| self.refuse_unadapted_root(&found, target))?;

        let moved = MovedFiles::of(found.iter().map(|one| &one.snapshots), &mut at_point.index);
        let revision = revision_of(self.point);
        let used = at_point.index.entries().filter(|entry| entry.is_used_at(timeline.id, revision));
        let target = target.map(|target| target.expecting(used.map(|entry| entry.source)));
        let mut objects = self.choose_objects(&found, &at_point, at_ms, target, reporter).await?;
        self.omit_unloadable_statistics(&found, &mut objects);
        let left_out = if request.metadata.is_some() { left_out } else { Vec::new() };
        let is_in_archive = at_point.unconfirmed.is_empty() && self.is_archive_complete();
        Ok(Selection { found, left_out, removals, moved, objects, is_unchecked: false, is_in_archive })
    }

    /// What the catalog says to [`PreparedRestore::is_in_archive`].
    fn is_archive_complete(&self) -> bool {
        let (catalog, line) = (self.catalog, self.timeline());
        let mut revisions = line.newest_revision().into_iter().chain([revision_of(self.point)]);
        let is_intact = catalog.damaged().next().is_none() && catalog.lost_records().next().is_none();
        is_intact && revisions.all(|revision| catalog.lack(line, revision).is_none())
    }

    /// Changes the keys so that Milvus can start with them, if requested.
    fn change_keys(
        &self,
        keys: LiveKeys,
        removals: Vec<Edit>,
        found: &[MilvusInstance],
        objects: &mut ChosenObjects,
        replay: Option<&ReplayKeys>,
    ) -> Result<(LiveKeys, Vec<TransformReport>)> {
        let Some(changes) = self.request.changes.as_ref().filter(|_| self.request.metadata.is_some()) else {
            return keys.check_pairs().map(|()| (keys, Vec::new()));
        };
        let keys_to_remove = std::mem::take(&mut objects.keys_to_remove);
        let roots = objects.target.as_ref().and_then(|target| target.from.clone().zip(target.at.clone()));
        let shared = SharedChanges {
            changes,
            objects: roots,
            used_log_id: revisions::used_log_id(self.catalog),
            keeps_queue: self.keeps_queue(),
            replay,
        };
        let (mut edits, reports) = milvus::edits(&keys, removals, found, keys_to_remove, shared)?;
        // a store without a Milvus gets exactly the archived keys
        if !found.is_empty() {
            edits.extend(self.plan_receipt(&keys, replay)?);
        }
        keys.check_pairs()?;
        Ok((keys.edit(edits)?, reports))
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
            may_keep_queue: line.newest_revision() == Some(revision_of(self.point)) && !was_continued && !is_downgrade,
            has_archived_objects: line.source.objects,
            is_complete: self.catalog.lack(line, revision_of(self.point)).is_none(),
        }
    }

    /// The timeline of the recovery point.
    pub(super) fn timeline(&self) -> &'p Timeline {
        self.catalog.timeline(self.point.timeline).unwrap_or_else(|| self.catalog.current())
    }

    /// Which Milvus instances are included, given the other options.
    pub(super) fn which(&self) -> InstanceSelection {
        let request = self.request;
        let restores_objects = matches!(request.objects, ObjectMode::Restore(_));
        match (&request.changes, &request.metadata) {
            // keys are restored unmodified
            (None, Some(_)) => InstanceSelection::All,
            (None, None) => InstanceSelection::Archived,
            // objects stay in place, for all instances
            (Some(changes), Some(_)) if changes.which == InstanceSelection::Archived && !restores_objects => {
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
        target: Option<&mut ObjectTarget<'_>>,
        index: &Index,
    ) -> Result<Vec<MilvusInstance>> {
        let timeline = self.timeline();
        let Some(target) = target else { return Ok(milvus::read(keys, timeline, wanted, None, &mut self.notes)) };
        let mut found = milvus::read(keys, timeline, wanted.clone(), Some(&target.from), &mut self.notes);
        if let Some(root) = milvus::other_root(&found, index) {
            target.set_source_root(root);
            self.note_new_root(target);
            drop(found);
            found = milvus::read(keys, timeline, wanted, Some(&target.from), &mut Vec::new());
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

/// Estimates how long copying takes, from the rate at which the metadata was read; `None` if too little was read.
fn estimated_secs(bytes_to_copy: u64, read_bytes: u64, began: Instant) -> Option<u64> {
    let rate = read_bytes / began.elapsed().as_secs().max(1);
    (read_bytes >= RATE_BYTES_MIN && rate > 0).then(|| bytes_to_copy / rate)
}
