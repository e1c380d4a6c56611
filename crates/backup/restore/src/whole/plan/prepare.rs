//! Makes the plan of a restore, and keeps what its execution needs.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Instant;

use async_recursion::async_recursion as boxed;
use eyrie_archive::detour::Detour;
use eyrie_archive::findings::{Loss, Remedy, Warning};
use eyrie_archive::setup::Setup;
use eyrie_archive::{Archive, Error, ErrorKind, HeldFiles, HeldPoint, Result, When};
use eyrie_catalog::{Catalog, Damage, Entry, KeysNeeded, PointInTime, RestoreRequest, Revision, Scope, Seq};
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_queues::Queue;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;

use super::fallback::Attempt;
use super::inputs::PlanInputs;
use super::metadata::{self, Metadata};
use super::notes::Remarks;
use super::object_choice::ChosenObjects;
use super::open_tasks::take_back_open_tasks;
use super::planner::make_plan;
use super::point::{self, Decision};
use super::rows::{SurveyedQueue, consistent_revision, survey_queue};
use super::{ObjectAction, RestorePlan, private_keys};
use crate::render::{Findings, Operation};
use crate::whole::Clearance;
use crate::whole::live_keys::LiveKeys;
use crate::whole::next_steps::StepContext;
use crate::whole::request::Request;
use crate::whole::rows::{OldQueueUse, PreparedRows, QueueTarget, ReplayKeys, step_back};
use crate::whole::settings::{Places, RestoredSettings};
use crate::whole::system_buckets::SystemBuckets;

/// A validated restore. Nothing is written yet, except the lease of its point.
#[derive(Debug)]
pub struct PreparedRestore {
    pub(crate) archive: HeldFiles,
    pub(in crate::whole) request: Request,
    pub(in crate::whole) clearance: Clearance,
    pub(in crate::whole) plan: RestorePlan,
    pub(in crate::whole) keys: LiveKeys,
    pub(in crate::whole) buckets: SystemBuckets,
    pub(in crate::whole) objects: ChosenObjects,
    pub(in crate::whole) rows: Option<PreparedRows>,
    pub(in crate::whole) replay_keys: Option<ReplayKeys>,
    /// The message queue whose present content is renamed.
    pub(in crate::whole) queue_to_move: Option<Queue>,
    pub(in crate::whole) step_context: StepContext,
    pub(in crate::whole) full: Seq,
    pub(in crate::whole) began: Instant,
}

impl PreparedRestore {
    pub fn plan(&self) -> &RestorePlan {
        &self.plan
    }

    /// Gives the plan better numbers of rows.
    pub fn set_counted_rows(&mut self, counts: BTreeMap<CollectionId, RangeInclusive<u64>>) {
        self.plan.counted_rows = counts;
    }

    /// Reads the files of its point.
    pub fn files(&self) -> &HeldFiles {
        &self.archive
    }

    /// The archive's entries of the objects that must exist afterwards, sorted by name.
    pub fn wanted(&self) -> impl Iterator<Item = Entry> + use<> {
        let moved = self.objects.moved.clone();
        let planned = self.objects.planned.clone().into_iter();
        planned.map(move |(source, object)| moved.get(&source).map_or(object.entry, |file| file.archived.clone()))
    }

    /// The names in the target bucket whose present content is replaced.
    pub fn replaced_names(&self) -> impl Iterator<Item = String> {
        let replaced = self.objects.planned.values().filter(|object| object.action == ObjectAction::Replace);
        replaced.filter_map(move |object| Some(self.objects.target.as_ref()?.name(&object.entry.source)))
    }

    /// What the keys need for the queue that Milvus replays.
    pub fn replay_keys(&self) -> Option<&ReplayKeys> {
        self.replay_keys.as_ref()
    }

    /// Adds the settings to write. Those that cannot be read do not stop a restore.
    pub(super) fn plan_settings(&mut self, setup: Result<Option<Setup>>, catalog: &Catalog) {
        let setup = setup.unwrap_or_else(|error| {
            self.plan.warnings.push(Warning::SettingsUnreadable(error));
            None
        });
        let named = self.request.changes.as_ref().and_then(|changes| match &changes.queue {
            QueueTarget::Named(config) | QueueTarget::Configured(config) => Some(config),
            _ => None,
        });
        let queue = self.rows.as_ref().map(|rows| &rows.config).or(named);
        let is_replica = catalog.replica().is_some();
        let places = Places { request: &self.request, is_replica, is_copy: self.is_copy(), plan: &self.plan, queue };
        self.plan.settings = RestoredSettings::plan(setup, &places);
    }

    /// Whether the restored Milvus will run beside the original.
    pub(in crate::whole) fn is_copy(&self) -> bool {
        matches!(self.clearance, Clearance::BesideOriginal) && !self.plan.milvus.is_empty()
    }

    /// The record of the full snapshot.
    pub fn full(&self) -> Seq {
        self.full
    }

    /// The prefix of the objects' names in the archive, if the plan was made without the object index.
    pub(crate) fn unchecked_prefix(&self) -> Option<String> {
        Some(self.objects.target.as_ref().filter(|_| self.objects.is_unchecked)?.from.prefix())
    }

    /// Whether the archive has no known damage, and all objects of this revision and of the newest one of its timeline.
    pub fn is_in_archive(&self) -> bool {
        self.objects.is_in_archive
    }

    /// Whether objects are known or suspected to be missing or wrong.
    pub(crate) fn lacks_objects(&self) -> bool {
        self.objects.findings.has_lost() || self.objects.findings.is_uncertain
    }

    /// The loss of each collection that lacks objects.
    pub(crate) fn lost_objects(&self) -> Findings<Loss> {
        self.request.invocation.renderer.bind(self.objects.findings.losses().collect())
    }

    /// Takes the objects that would be copied unchanged out of the plan, with their names in the target bucket.
    pub(crate) fn take_unchanged(&mut self) -> impl Iterator<Item = (Entry, String)> + use<> {
        let ChosenObjects { planned, moved, target, .. } = &mut self.objects;
        let mut unchanged = std::mem::take(planned);
        *planned = moved.keys().filter_map(|name| Some((name.clone(), unchanged.remove(name)?))).collect();

        let target = target.clone();
        unchanged.into_iter().filter_map(move |(source, object)| Some((object.entry, target.as_ref()?.name(&source))))
    }

    /// Lets the objects of a rebuilt Woodpecker go to this bucket instead of the target, under the same names.
    pub(crate) fn redirect_logs(&mut self, bucket: &Bucket) -> Result<()> {
        if let Some(rows) = &mut self.rows {
            rows.queue = rows.queue.with_logs_in(bucket)?;
        }
        Ok(())
    }

    /// Removes all object copies from the plan.
    #[must_use]
    pub fn without_copies(mut self) -> Self {
        self.objects.planned.clear();
        self
    }
}

/// Reads everything that is needed and validates the request. Writes only temporary files, and the lease of its point.
///
/// # Errors
/// What is missing, conflicting or wrong, and how to correct the request.
#[boxed(?Send)]
pub async fn prepare(
    archive: &Archive,
    request: Request,
    clearance: Clearance,
    reporter: &Reporter,
) -> Result<PreparedRestore> {
    let renderer = request.invocation.renderer.clone();
    plan_request(archive, request, &clearance, reporter).await.map_err(|error| renderer.complete(error))
}

async fn plan_request(
    archive: &Archive,
    mut request: Request,
    clearance: &Clearance,
    reporter: &Reporter,
) -> Result<PreparedRestore> {
    let began = Instant::now();
    if request.shard.is_some() {
        restrict_to_shard(&mut request)?;
    } else if let Some(to) = &request.metadata {
        to.check_unused()?;
    }

    let is_in_place = request.changes.as_ref().is_some_and(|changes| changes.queue_use != OldQueueUse::Untouched);
    if request.operation() == Operation::Restore && is_in_place && request.point.when == When::Default {
        request.invocation.needs_proof_of_loss = true;
    }

    reporter.step("reading the catalog");
    let mut reading = archive.read_catalog_for(request.point.at(), request.point.timeline).await?;
    let moved = point::move_default_before_loss(&reading.catalog, &mut request);
    if moved.is_some() {
        reading = archive.read_catalog_for(request.point.at(), request.point.timeline).await?;
    }
    request.invocation.warnings.splice(..0, moved);

    let attempt = Attempt { request: &request, clearance, reporter, began };
    let prepared = attempt.plan_in_any_copy(archive, reading).await?;
    if let Some(to) = &request.metadata {
        to.has_marker(&prepared.plan)?;
    }
    prepared.check_folders()?;
    clearance.warn_if_unchecked(archive, reporter).await?;
    Ok(prepared)
}

/// Plans with the files that a detour has chosen so far. `damage` is that of the catalog's records.
#[boxed(?Send)]
pub(super) async fn plan_once(attempt: &Attempt<'_>, detour: &Detour, damage: &[Damage]) -> Result<PreparedRestore> {
    let request = attempt.request;
    let Detour { archive, catalog, .. } = detour;
    let identities = &archive.identities;
    let Decision { chosen, point, mut warnings } = point::decide(archive, catalog, request)
        .await
        .map_err(|error| private_keys::name_missing(error, &keys_of_newest(catalog), identities))?;
    let point = point.hold().await;

    warnings.extend(request.invocation.warnings.iter().cloned());
    warnings.extend((!detour.findings.is_empty()).then(|| Warning::DamageAvoided(detour.findings.clone())));
    let notes: Vec<String> =
        damage.iter().map(|damage| format!("the archive's catalog is damaged: {damage}")).collect();
    // a record from before the point's full snapshot cannot have named newer data
    let is_older = |damage: &Damage| matches!(damage, Damage::Missing { to, .. } if *to < point.full.seq);
    if !damage.iter().all(is_older) {
        warnings.push(Warning::CatalogDamaged { example: None });
    } else if catalog.replica().is_some_and(|replica| replica.has_unfinished_round())
        && request.point.at() == PointInTime::Latest
    {
        warnings.push(Warning::CopyUnfinished);
    }

    let needed = catalog.keys_needed(catalog.required_timeline(chosen.timeline)?, chosen.revision, None);
    let planned = async {
        let metadata = metadata::read(&point, &request.scratch, attempt.reporter).await?;
        let inputs = PlanInputs::read(attempt, catalog, !damage.is_empty(), chosen, &point, metadata.at_ms).await;
        plan_consistent_point(&inputs, metadata, Remarks { warnings, notes, details: Vec::new() }).await
    };
    planned.await.map_err(|error| private_keys::name_missing(error, &needed, identities))
}

/// Leaves the metadata to the last step. A request whose point in time is not fixed is refused later, when that is known.
fn restrict_to_shard(request: &mut Request) -> Result<()> {
    if !request.restores_objects() {
        let cause = "--shard restores a part of the objects, but no target bucket was given";
        return Err(Error::new(ErrorKind::Request, cause).advise("pass --to-bucket ADDRESS"));
    }
    if request.point.is_fixed() {
        request.metadata = None;
    }
    Ok(())
}

/// Plans this point, or a slightly earlier one that the row log has reached. Only the survey of the old queue shows
/// whether that is needed, and only its plan whether the log is intact.
async fn plan_consistent_point(
    inputs: &PlanInputs<'_>,
    newest: Metadata,
    mut remarks: Remarks,
) -> Result<PreparedRestore> {
    let (newest, queue) = remarks.keep(settle(inputs, newest).await?);
    let earlier = find_consistent_point(inputs, &queue, &newest).await?;
    let mut chosen = inputs.chosen;
    if let Some((_, metadata, _)) = &earlier {
        chosen.revision = Revision(metadata.revision);
    }

    if inputs.request.shard.is_some() && !inputs.request.point.is_fixed() {
        let cause = "--shard needs a fixed point in time, because otherwise each shard could restore a different \
            point in time";
        return Err(Error::new(ErrorKind::Request, cause).advise(Remedy::FixPoint(chosen.into())));
    }

    if let Some((point, metadata, note)) = earlier {
        let PlanInputs { attempt, catalog, is_catalog_damaged, .. } = *inputs;
        let inputs = PlanInputs::read(attempt, catalog, is_catalog_damaged, chosen, &point, metadata.at_ms).await;
        let mut remarks = remarks.clone();
        remarks.notes.push(note);
        let prepared = make_plan(&inputs, &queue.survey, metadata, remarks).await?;
        // a damaged row log can't replace the newer binlogs
        if prepared.rows.as_ref().is_some_and(|rows| !rows.archived.is_damaged) {
            return Ok(prepared);
        }
    }
    make_plan(inputs, &queue.survey, newest, remarks).await
}

/// Decides about the old queue, and takes back unfinished changes.
async fn settle<'a>(inputs: &PlanInputs<'a>, metadata: Metadata) -> Result<((Metadata, SurveyedQueue<'a>), Remarks)> {
    let (first, remarks) = survey_queue(inputs, &metadata.keys).await?;
    let metadata = take_back_open_tasks(inputs, &first.survey, metadata).await?;
    if metadata.keys.revision == metadata.revision {
        return Ok(((metadata, first), remarks));
    }

    // The old queue is read again, from the earlier checkpoints. It cannot be kept for these keys.
    let (mut second, remarks) = survey_queue(inputs, &metadata.keys).await?;
    if second.survey.is_kept() {
        second.survey.choice = first.survey.choice;
    }
    Ok(((metadata, second), remarks))
}

/// The point to use instead of `newest` if that is ahead of the row log, with its metadata and a note.
async fn find_consistent_point(
    inputs: &PlanInputs<'_>,
    queue: &SurveyedQueue<'_>,
    newest: &Metadata,
) -> Result<Option<(HeldPoint, Metadata, String)>> {
    let Some(revision) = consistent_revision(inputs, queue, &newest.keys).await? else { return Ok(None) };
    let at = PointInTime::Revision(revision);
    let timeline = Some(inputs.point.timeline);
    let scope = if inputs.point.lacks.is_some() && inputs.request.partial { Scope::Partial } else { Scope::Everything };
    let Ok(point) = inputs.archive.choose(inputs.catalog, RestoreRequest { at, timeline, scope }).await else {
        return Ok(None);
    };
    let point = point.hold().await;

    let earlier = metadata::read(&point, &inputs.request.scratch, inputs.attempt.reporter).await?;
    let earlier = take_back_open_tasks(inputs, &queue.survey, earlier).await?;
    let note = step_back((Revision(newest.revision), newest.keys.pairs()), (revision, earlier.keys.pairs()));
    newest.keys.check_pairs().and(earlier.keys.check_pairs())?;
    Ok(note.map(|note| (point, earlier, note)))
}

/// The keys for an error that occurs before the point in time is known.
fn keys_of_newest(catalog: &Catalog) -> KeysNeeded {
    let newest = catalog.current().newest_revision().unwrap_or_default();
    KeysNeeded { is_exact: false, ..catalog.keys_needed(catalog.current(), newest, None) }
}
