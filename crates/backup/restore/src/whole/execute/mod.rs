//! Executes the plan of a restore.
//!
//! ```text
//! objects (each atomically) ─▶ message queue ─▶ snapshot_file or data_dirs, read back ─▶ RestoreReport
//! ```
//!
//! After an interruption, the same restore skips the objects that the target bucket has. A marker file next to the data
//! directories tells them from those of a live store.

mod copying;
mod data_dirs;
mod objects;
mod recorder;
mod snapshot_file;
mod summaries;

use std::fs::File;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::findings::{Loss, Warning};
use eyrie_archive::scratch::{create_temporary, temporary_fault};
use eyrie_archive::wording::plural;
use eyrie_basics::UnixMillis;
use eyrie_object_storage::progress::Reporter;

pub(crate) use self::objects::{copy as copy_object, replace as replace_object};
use super::live_keys::LiveKeys;
use super::next_steps::NextStep;
use super::object_findings::ObjectFindings;
use super::owners::Owners;
use super::plan::{PreparedRestore, StoreCheck, check_store};
use super::report::RestoreReport;
use super::system_buckets::SystemBuckets;
use super::targets::MetadataTarget;
use super::{OldQueueUse, shards, summary};

impl PreparedRestore {
    /// Executes the plan and verifies the result. After an interruption, the same request completes the rest.
    ///
    /// # Errors
    /// A bucket or a local file failed, or written data is wrong. Incomplete data is marked, and a server refuses to
    /// start on it.
    #[boxed(?Send)]
    pub async fn run(self, reporter: &Reporter) -> Result<RestoreReport> {
        let archive = self.archive.clone();
        archive.holding(&[(self.plan.timeline, self.plan.revision)], reporter, self.run_without_lease(reporter)).await
    }

    /// For an operation that holds the point in time for longer.
    ///
    /// # Errors
    /// As [`Self::run`].
    #[boxed(?Send)]
    pub async fn run_without_lease(self, reporter: &Reporter) -> Result<RestoreReport> {
        let renderer = self.request.invocation.renderer.clone();
        self.execute(None, reporter).await.map_err(|error| renderer.complete(error))
    }

    /// Like `run_without_lease`, but the metadata goes to a snapshot file without a name instead of its target, so that no
    /// kill leaves it behind.
    ///
    /// # Errors
    /// As [`Self::run`].
    #[boxed(?Send)]
    pub async fn run_to_unnamed(self, reporter: &Reporter) -> Result<(RestoreReport, File)> {
        let scratch = &self.request.scratch;
        let file = create_temporary(scratch).map_err(|cause| temporary_fault(scratch, &cause))?;
        let written = file.try_clone().map_err(|cause| temporary_fault(scratch, &cause))?;

        let renderer = self.request.invocation.renderer.clone();
        let report = self.execute(Some(written), reporter).await.map_err(|error| renderer.complete(error))?;
        Ok((report, file))
    }

    async fn execute(mut self, unnamed: Option<File>, reporter: &Reporter) -> Result<RestoreReport> {
        self.clearance.check_writing()?;
        let owners = Owners::of(&self.request, &self.plan);
        self.plan.warnings.extend(owners.prepare());

        let copied = self.copy_objects(reporter).await?;
        let wanted = self.plan.objects.as_ref().map_or(0, |objects| objects.wanted);
        self.replace_findings(copied.findings);
        if copied.taken_elsewhere > 0 {
            let what = format!(
                "intact copies of {} were read from a replica or from the original archive",
                plural(copied.taken_elsewhere, "damaged object")
            );
            self.plan.warnings.push(Warning::DamageAvoided(vec![what]));
        }
        self.write_settings();
        let lacks_objects = self.lacks_objects();
        let next = self.next_steps(reporter).await;
        // Copying can take hours. A store that another restore has written meanwhile has the same IDs as this one.
        self.request.metadata.iter().try_for_each(MetadataTarget::check_unused)?;
        self.move_queue_aside(reporter).await?;

        let Self { archive, request, mut plan, keys, buckets, rows, objects, began, .. } = self;
        let replaces_milvus = request.changes.as_ref().is_some_and(|changes| {
            let has_queue = rows.is_some() || changes.old_queue.is_some() && !plan.milvus.is_empty();
            has_queue && changes.queue_use != OldQueueUse::Untouched && !changes.queue.is_private()
        });
        // a drill or `open` must not touch the bucket of a running Milvus
        let is_private = request.changes.as_ref().is_some_and(|changes| changes.queue.is_private());
        // the rebuild is the last reader, and its files go with it
        archive.row_cache.clear();
        let mut marker = None;
        if let Some(to) = request.metadata {
            marker = Some(to.write_marker(&plan)?);
            if let Some(rows) = rows {
                reporter.step("rebuilding the message queue");
                rows.rebuild(&archive).await?;
            }
            if let Some(target) = objects.target.as_ref().filter(|_| !is_private) {
                summaries::end_summaries(&plan, target).await?;
            }
            if replaces_milvus {
                archive.mark_restore().await;
            }
            reporter.step("writing the metadata");
            tokio::task::spawn_blocking(move || write_metadata(&to, unnamed, &Restored { keys, buckets })).await??;
            plan.warnings.extend(owners.finish());
        }
        if let Some(target) = objects.target
            && request.shard.is_none()
        {
            plan.notes.important.extend(shards::remove_receipts(&target.bucket, &objects.receipts).await);
        }

        Ok(RestoreReport {
            collections: summary::list_collections(&plan),
            shard: request.shard,
            objects_copied: copied.objects,
            bytes_copied: copied.bytes,
            objects_verified: wanted - copied.damaged.len() as u64,
            objects_unread: plan.objects.as_ref().map_or(0, |objects| objects.unread),
            lacks_objects,
            plan,
            next,
            took_ms: u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX),
            marker,
        })
    }

    /// Without these files, the steps name the essential settings.
    fn write_settings(&mut self) {
        if let Some(settings) = &mut self.plan.settings
            && let Err(error) = settings.write()
        {
            self.plan.warnings.push(Warning::SettingsUnwritten(error));
            (settings.milvus_file, settings.backup_file) = (None, None);
        }
    }

    /// Says so at once, since a later step may fail.
    async fn move_queue_aside(&mut self, reporter: &Reporter) -> Result<()> {
        let Some(queue) = &self.queue_to_move else { return Ok(()) };
        let moved = queue.move_aside(&format!("before-restore-{}", UnixMillis::now().seconds())).await?;
        let folders: Vec<String> = moved.iter().map(|folder| folder.display().to_string()).collect();
        if !folders.is_empty() {
            let note = format!("the old message queue was moved to {}", folders.join(" and "));
            reporter.info(note.clone());
            self.plan.notes.routine.push(note);
        }
        Ok(())
    }

    /// Changes the plan to what was done, if objects have turned out to be damaged.
    fn replace_findings(&mut self, findings: ObjectFindings) {
        self.objects.findings = findings;
        self.plan.not_restored.retain(|loss| !matches!(loss, Loss::Objects(_)));
        self.plan.not_restored.extend(self.objects.findings.losses());
        self.plan.warnings.retain(|warning| !matches!(warning, Warning::Incomplete(_)));
        self.plan.warnings.extend(self.objects.findings.warning());
    }

    async fn next_steps(&self, reporter: &Reporter) -> Vec<NextStep> {
        let Self { request, plan, .. } = self;
        if request.shard.is_some() {
            return self.after_shard();
        }
        if let Some(metadata) = &request.metadata {
            return self.after_metadata(metadata);
        }

        let roots: Vec<String> = plan.milvus.iter().map(|milvus| milvus.root.clone()).collect();
        let store = match (&request.invocation.source, &self.objects.target) {
            (Some(store), Some(target)) if !roots.is_empty() && !self.lacks_objects() => {
                reporter.step("comparing the bucket with the running etcd");
                check_store(store, target, &roots, request).await
            }
            _ => StoreCheck::Unknown,
        };
        self.after_objects(&store)
    }
}

/// The metadata to write.
struct Restored {
    keys: LiveKeys,
    buckets: SystemBuckets,
}

fn write_metadata(to: &MetadataTarget, unnamed: Option<File>, restored: &Restored) -> Result<()> {
    if let Some(file) = unnamed {
        return snapshot_file::write_unnamed(restored, &file);
    }
    match to {
        MetadataTarget::Snapshot(file) => snapshot_file::write(restored, file),
        MetadataTarget::Members(cluster) => data_dirs::write(cluster, restored),
    }
}
