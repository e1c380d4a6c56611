//! Runs the steps of a plan in their order. Each step takes what it needs, and returns what it has found.

use std::collections::BTreeMap;
use std::time::Instant;

use eyrie_archive::Result;
use eyrie_archive::findings::{ChangeOutcome, ChangeWarning, Loss, RowWarning, Warning};
use eyrie_archive::running_backup::is_backup_running;
use eyrie_catalog::{Revision, Timeline, UnixMillis};
use eyrie_milvus_formats::TransformReport;

use super::inputs::PlanInputs;
use super::instances::LeftOut;
use super::login::restrict_users;
use super::metadata::{self, Metadata};
use super::milvus::{self, MilvusInstance};
use super::neighbors::keep_neighbors;
use super::notes::{Remarks, note_adjustment, note_clocks, note_queue, warn_of_shared_server};
use super::object_choice::ChosenObjects;
use super::queue_move::choose_queue_to_move;
use super::receipt::{warn_of_missing_writes, warn_of_smaller_replay};
use super::rpo::{self, Rpo};
use super::selection::{Selection, select};
use super::{Notes, PreparedRestore, RestorePlan, revisions, rows};
use crate::limits::RATE_BYTES_MIN;
use crate::whole::live_keys::LiveKeys;
use crate::whole::next_steps::StepContext;
use crate::whole::rows::QueueSurvey;
use crate::whole::system_buckets::SystemBuckets;
use crate::whole::targets::MetadataTarget;

/// Makes the plan for the keys in `read`. `remarks` are those of the steps that have chosen the point in time.
pub(super) async fn make_plan(
    inputs: &PlanInputs<'_>,
    queue: &QueueSurvey,
    mut read: Metadata,
    mut remarks: Remarks,
) -> Result<PreparedRestore> {
    // Long because it names every step once.
    let PlanInputs { attempt, archive, request, point, catalog, .. } = *inputs;
    remarks.add(restrict_users(inputs, &mut read.buckets).await);
    remarks.warnings.extend(read.open_tasks.into_iter().map(Warning::Change));
    let mut rpo = measure_rpo(inputs, &read.keys);
    let mut selection = remarks.keep(select(inputs, &read.keys).await?);
    remarks.warnings.extend(selection.found.iter().flat_map(milvus::MilvusInstance::warn_of_doubts));

    let mut step_context = describe_step_context(inputs, queue, &selection.found);
    let target = selection.objects.target.as_ref();
    let replay =
        rows::plan_replay(inputs, queue, &read.keys, &selection.found, target, &mut step_context, &mut remarks).await?;
    remarks.warnings.extend(rows::warn_of_hidden_flushed_deletes(
        inputs,
        &read.keys,
        &selection.found,
        replay.rows.as_ref(),
    ));
    remarks.warnings.extend(warn_of_smaller_replay(inputs, queue, replay.keys.as_ref()));
    let (keys, changes) = milvus::change_keys(inputs, queue, read.keys, &mut selection, &replay)?;
    let own_roots: Vec<&str> = selection.found.iter().map(|one| one.layout.roots.root.as_str()).collect();
    let (keys, neighbors) = keep_neighbors(inputs, keys, &own_roots).await?;
    neighbors.users.into_iter().for_each(|users| read.buckets.set_users(users));
    remarks.notes.extend(neighbors.note);
    if let Some(rows) = &replay.rows {
        rpo.adopt_replay(rows.archived.until_ms, &changes);
    }

    let (queue_to_move, note) =
        choose_queue_to_move(request, queue, replay.rows.as_ref(), &selection.found, &mut step_context).await?;
    remarks.notes.extend(note);
    // a kept queue loses no write
    if queue.is_kept() {
        rpo.rows_ms = None;
    }
    let mut not_restored = list_losses(&selection, &remarks.warnings, &changes, &rpo, &step_context);
    not_restored.extend(neighbors.loss);
    let Selection { found, left_out, mut objects, steps, .. } = selection;

    let final_revision = revisions::final_revision(catalog, request, keys.revision)?;
    let buckets = remarks.keep(adjust_buckets(inputs, read.buckets, &keys, final_revision));
    remarks.add(list_last_remarks(inputs, &step_context, &changes, &objects));

    let read_bytes = metadata::stored_bytes(point);
    let plan = RestorePlan {
        counted_rows: Default::default(),
        archive: inputs.catalog.archive().to_string(),
        from: archive.to_string(),
        point: inputs.chosen,
        timeline: point.timeline,
        revision: Revision(read.revision),
        at_ms: inputs.at_ms,
        full: point.full.taken.revision,
        segments: point.tail.len(),
        source_digest: read.source_digest,
        restored_digest: keys.digest().clone(),
        final_revision: Revision(final_revision),
        metadata: request.list_metadata_targets(),
        metadata_actions: request.metadata.as_ref().map(MetadataTarget::describe).unwrap_or_default(),
        objects: objects.plan.take(),
        rows: replay.rows.as_ref().and_then(|rows| rows::describe(rows, &found)),
        milvus: found.into_iter().map(|found| found.describe(replay.keys.as_ref())).collect(),
        left_out,
        changes,
        rpo,
        warnings: request.invocation.renderer.bind(remarks.warnings),
        not_restored: request.invocation.renderer.bind(not_restored),
        notes: Notes::new(&steps.notes, remarks.notes, remarks.details),
        settings: None,
        read_bytes,
        objects_secs: estimated_secs(steps.object_bytes, read_bytes, attempt.began),
        steps,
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
        prepared.plan_settings(inputs.setup.clone(), inputs.catalog);
    }
    Ok(prepared)
}

fn measure_rpo(inputs: &PlanInputs<'_>, keys: &LiveKeys) -> Rpo {
    let line = inputs.timeline();
    let revision = inputs.chosen.revision;
    let metadata_ms = rpo::metadata_age_ms(inputs.catalog, line, revision, inputs.at_ms, UnixMillis::now());
    let mut rpo = Rpo::of(keys.pairs(), metadata_ms);
    rpo.adopt_verdict(inputs.catalog, line, revision);
    rpo
}

/// What is not restored.
fn list_losses(
    selection: &Selection,
    warnings: &[Warning],
    changes: &[TransformReport],
    rpo: &Rpo,
    context: &StepContext,
) -> Vec<Loss> {
    let mut losses: Vec<Loss> = selection.steps.lost.iter().cloned().map(Loss::OfCatalog).collect();
    losses.extend(warnings.iter().filter_map(|warning| match warning {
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
    losses.extend(selection.objects.findings.losses());
    losses.extend(selection.left_out.iter().map(LeftOut::to_loss));
    losses.extend(selection.unchecked_instances.iter().cloned());
    losses.extend(list_unflushed(changes, rpo));

    // no checkpoint proves these deletes to be in the archive
    if let (Some(window), Some(_), [_, ..]) = (rpo.queue_window, rpo.rows_ms, changes) {
        losses.push(Loss::Deletes { window, may_keep_queue: context.may_keep_queue });
    }
    losses
}

/// The writes that each collection loses with the message queue.
fn list_unflushed(changes: &[TransformReport], rpo: &Rpo) -> Vec<Loss> {
    let behind: BTreeMap<_, _> = rpo.unflushed.iter().map(|one| (one.id, one.behind_ms)).collect();
    let windows = changes.iter().flat_map(TransformReport::lost_by_collection);
    let losses = windows.filter_map(|window| {
        let behind_ms = *behind.get(&window.collection_id)?;
        Some(Loss::Unflushed { window: window.clone(), behind_ms })
    });
    losses.collect()
}

/// Adapts leases, alarms and users to the restored store.
fn adjust_buckets(
    inputs: &PlanInputs<'_>,
    mut buckets: SystemBuckets,
    keys: &LiveKeys,
    final_revision: i64,
) -> (SystemBuckets, Remarks) {
    let mut users = buckets.users();
    if !users.users.is_empty() {
        users.set_revision(revisions::auth_revision(inputs.catalog, inputs.request, users.revision()));
        buckets.set_users(users);
    }
    let adjustment = buckets.adjust(keys, final_revision, inputs.request.disable_auth);
    (buckets, note_adjustment(inputs, &adjustment))
}

fn describe_step_context(inputs: &PlanInputs<'_>, queue: &QueueSurvey, found: &[MilvusInstance]) -> StepContext {
    let line = inputs.timeline();
    let changes = inputs.request.changes.as_ref();
    let is_downgrade = changes.is_some_and(|changes| found.iter().any(|one| changes.is_downgrade(&one.layout)));
    // a later timeline with collections is a Milvus that has used the queue since
    let has_collections = |later: &Timeline| {
        let summary = later.newest_revision().and_then(|revision| later.summary_at(revision));
        summary.is_some_and(|known| known.summary.collections > 0)
    };
    let was_continued = inputs.catalog.timelines().any(|later| later.id > line.id && has_collections(later));
    StepContext {
        queue_steps: milvus::queue_steps(found.iter()),
        keeps_queue: queue.is_kept(),
        may_be_moved_aside: false,
        may_keep_queue: line.newest_revision() == Some(inputs.chosen.revision) && !was_continued && !is_downgrade,
        has_archived_objects: line.source.objects,
        is_complete: inputs.catalog.lack(line, inputs.chosen.revision).is_none(),
        backup: (inputs.catalog.replica().is_none() && is_backup_running(inputs.catalog))
            .then(|| inputs.catalog.writer().clone()),
    }
}

fn list_last_remarks(
    inputs: &PlanInputs<'_>,
    context: &StepContext,
    changes: &[TransformReport],
    objects: &ChosenObjects,
) -> Remarks {
    let mut remarks = Remarks { warnings: warn_of_missing_writes(inputs), ..Remarks::default() };
    remarks.add(note_queue(inputs.request, context));
    remarks.notes.extend(note_clocks(changes, UnixMillis::now()));
    remarks.warnings.extend(warn_of_shared_server(inputs, objects.plan.as_ref()));
    remarks.warnings.extend(objects.findings.warning());

    let restores = changes.iter().flat_map(|change| change.snapshot_restores.iter().cloned());
    remarks.warnings.extend(restores.map(Warning::SnapshotRestoreUnfinished));
    remarks
}

/// Estimates how long copying takes, from the rate at which the metadata was read; `None` if too little was read.
fn estimated_secs(bytes_to_copy: u64, read_bytes: u64, began: Instant) -> Option<u64> {
    let rate = read_bytes / began.elapsed().as_secs().max(1);
    (read_bytes >= RATE_BYTES_MIN && rate > 0).then(|| bytes_to_copy / rate)
}
