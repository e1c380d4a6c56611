//! Restores one point in time in parts: objects and queue once, and each member by itself.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_archive::point_in_time::parse_at_or_label;
use eyrie_archive::rows::RowCache;
use eyrie_archive::scratch::{Scratch, nameless, temporary_fault};
use eyrie_archive::{Archive, Error, ErrorKind, RequestedPoint, Result, When};
use eyrie_catalog::{PointInTime, TimelineId};
use eyrie_deployment::recover::task::{Restored, Snapshot, StoredPointChoice, Written};
use eyrie_milvus_formats::QueueKind;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_queues::{Queue, QueueConfig};
use eyrie_object_storage::ErrorKind::{Denied, Expired, Unavailable};
use eyrie_object_storage::bucket::Bucket;
use eyrie_restore::limits::BUMP_REVISION;
use eyrie_restore::render::{Operation, Renderer};
use eyrie_restore::whole::{
    Changes, Clearance, ClusterTarget, Invocation, MetadataTarget, ObjectMode, ObjectsTarget, OldQueue, OldQueueUse,
    PreparedRestore, QueueTarget, Request, RestorePlan, RestoreReport, Shard, prepare,
};

use super::data_dir::{Staging, labelled_in, unused_label};
use super::live::open_bucket;
use super::replaced;
use super::replay::Replay;
use super::verify::await_time;
use super::worker::{Worker, invalid};

/// The target of the metadata in a plan without a member. No file gets this name.
const SNAPSHOT: &str = "db";

/// A point in time. As long as the archive does not change, every part gets the same metadata.
pub(super) struct RecoveredPoint<'a> {
    /// Has the configuration and the private keys, and receives the progress.
    worker: &'a Worker,
    /// What the user and the examination have decided.
    pub choice: StoredPointChoice,
    /// The point in time.
    pub point: RequestedPoint,
    /// The user's command.
    pub invocation: Invocation,
    /// The files of the row log, which all its plans share.
    row_cache: RowCache,
}

/// A plan for which Milvus's bucket has all objects.
#[derive(Debug)]
pub(super) struct CheckedPlan {
    pub plan: RestorePlan,
    /// Whether the archive has them, too, as far as its catalog and its index show.
    pub is_in_archive: bool,
}

/// What a restore does with Milvus's bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BucketUse {
    /// Plans as if it were empty, unless only it has the objects.
    Ignore,
    /// Needs no object, neither there nor in the archive.
    Skip,
    Check,
    Fill,
    FillShare(Shard),
}

impl Worker {
    /// A point in time that the user has confirmed.
    pub(super) fn point(&self, choice: &StoredPointChoice) -> Result<RecoveredPoint<'_>> {
        let typed = choice.at.iter().flat_map(|at| ["--at".to_owned(), at.clone()]);
        let renderer = Renderer::new(Operation::Recover, self.order.flags.iter().cloned().chain(typed));
        Ok(RecoveredPoint {
            worker: self,
            choice: choice.clone(),
            point: parse_point(choice)?,
            invocation: Invocation { accepts_loss: true, ..Invocation::new(&self.config, renderer) },
            row_cache: RowCache::default(),
        })
    }
}

impl RecoveredPoint<'_> {
    /// Plans the metadata. Reads only the archive, unless only the bucket has the objects.
    ///
    /// # Errors
    /// The point in time cannot be restored.
    #[boxed(?Send)]
    pub(super) async fn plan(&self) -> Result<RestorePlan> {
        Ok(self.prepare_privately(BucketUse::Ignore).await?.0.plan().clone())
    }

    /// Plans the metadata once Milvus has run on it, and so may have changed the bucket.
    ///
    /// # Errors
    /// The point in time cannot be restored.
    #[boxed(?Send)]
    pub(super) async fn plan_afterwards(&self) -> Result<RestorePlan> {
        let bucket_use = if self.choice.is_in_bucket { BucketUse::Skip } else { BucketUse::Ignore };
        Ok(self.prepare_privately(bucket_use).await?.0.plan().clone())
    }

    /// The exact number of rows in each collection of its plan, except those whose logs cannot be read.
    ///
    /// # Errors
    /// The archive cannot be read.
    pub(super) async fn count_live_rows(&self, plan: &RestorePlan) -> Result<BTreeMap<CollectionId, u64>> {
        eyrie_restore::collection::count_restored_rows(&self.open_archive()?, plan).await
    }

    /// Replaces `latest` in an archive that still grows by the time at the end of its plan, so that all parts get the same
    /// data. Waits up to `limit` for the archive to pass that time. Returns the new plan; none if nothing was changed.
    #[boxed(?Send)]
    pub(super) async fn fix_time(&mut self, latest: &RestorePlan, limit: Duration) -> Option<RestorePlan> {
        let time = latest.rows.as_ref().map_or(latest.at_ms, |rows| rows.until_ms.max(latest.at_ms));
        if await_time(&self.worker.config, latest.timeline, (time, latest.rows.is_some()), limit).await.is_err() {
            // The row log may have stopped. If the metadata has, too, `latest` stays the same.
            await_time(&self.worker.config, latest.timeline, (time, false), Duration::ZERO).await.ok()?;
        }

        let asked = std::mem::replace(&mut self.point.when, When::Named(PointInTime::Time(time)));
        let fixed = self.plan().await.ok();
        if fixed.is_none() {
            self.point.when = asked;
        }
        fixed
    }

    /// The plan with the objects in Milvus's bucket; none if that lacks some. It may be of a later revision than
    /// [`Self::plan`], since the archive gets objects after their metadata.
    ///
    /// # Errors
    /// A temporary file has failed; or, without a rollback, objects cannot be read, which does not show that they are lost.
    #[boxed(?Send)]
    pub(super) async fn plan_with_bucket(&self) -> Result<Option<CheckedPlan>> {
        let scratch = self.scratch()?;
        let is_unreachable = |error: &Error| matches!(error.kind, ErrorKind::Storage(Denied | Expired | Unavailable));
        match self.prepare(&scratch, BucketUse::Check, self.private_queue(&scratch)).await {
            Err(error) if self.invocation.needs_proof_of_loss && is_unreachable(&error) => Err(error),
            Err(_) => Ok(None),
            Ok(checked) => {
                Ok(Some(CheckedPlan { plan: checked.plan().clone(), is_in_archive: checked.is_in_archive() }))
            }
        }
    }

    /// Checks that Milvus's broker would take the messages, which the other plans give to a private queue.
    ///
    /// # Errors
    /// A right is missing, or a limit is too low.
    #[boxed(?Send)]
    pub(super) async fn check_broker(&self) -> Result<()> {
        let Some(broker) = self.queue().filter(|queue| queue.kind().is_broker()) else { return Ok(()) };
        let (prepared, _scratch) = self.prepare_privately(BucketUse::Ignore).await?;
        prepared.check_broker(&broker).await
    }

    /// Checks that Milvus's queue fits, if it is to be kept.
    ///
    /// # Errors
    /// It does not.
    #[boxed(?Send)]
    pub(super) async fn check_kept_queue(&self) -> Result<()> {
        if self.choice.keeps_queue {
            let is_in_bucket = self.queue() == Some(QueueConfig::Woodpecker);
            let bucket_use = if is_in_bucket { BucketUse::Fill } else { BucketUse::Ignore };
            self.prepare(&self.scratch()?, bucket_use, self.real_queue()).await?;
        }
        Ok(())
    }

    /// Whether a restore would keep Milvus's queue by itself.
    #[boxed(?Send)]
    pub(super) async fn finds_queue_to_keep(&self) -> bool {
        let Some(queue) = self.queue() else { return false };
        if self.can_replace_queue() || self.choice.is_beside {
            return false;
        }
        let planned = async {
            let scratch = self.scratch()?;
            let mut request = self.request(&scratch, BucketUse::Ignore, QueueTarget::Configured(queue))?;
            request.changes.iter_mut().for_each(|changes| changes.queue_use = OldQueueUse::Automatic);
            let prepared = prepare(&self.open_archive()?, request, Clearance::Recovery, &self.worker.reporter).await?;
            Ok::<_, Error>(prepared.plan().changes.iter().any(|changes| changes.queue_kept))
        };
        planned.await.unwrap_or(false)
    }

    /// Restores one share of the objects, and leaves a receipt. Returns the number of copies.
    ///
    /// # Errors
    /// The archive or the bucket has failed, or the point in time is not fixed.
    #[boxed(?Send)]
    pub(super) async fn restore_share(&self, share: Shard, label: &str) -> Result<u64> {
        let scratch = self.scratch()?;
        let prepared = self.prepare(&scratch, BucketUse::FillShare(share), QueueTarget::Empty).await?;
        Ok(self.write(prepared, label).await?.objects_copied)
    }

    /// Moves a queue on a volume aside, restores the missing objects, and rebuilds the queue. With `follows_shares`, it uses the
    /// receipts of [`Self::restore_share`].
    ///
    /// # Errors
    /// The archive, the bucket or the queue has failed.
    #[boxed(?Send)]
    pub(super) async fn restore_data(&self, label: &str, follows_shares: bool) -> Result<Written> {
        let scratch = self.scratch()?;
        let moved = self.move_queue_aside(label).await?;

        // Filling reads every object without a proof or a receipt; checking leaves out old ones that never had a proof.
        let checked = if follows_shares { None } else { self.prepare_checked(&scratch).await };
        let (prepared, of_member) = match checked {
            Some(checked) => checked,
            None => {
                let prepared = self.prepare(&scratch, BucketUse::Fill, self.real_queue()).await?;
                let of_member = self.prepare_member(&scratch, None, Replay::of(&prepared)).await?.plan().clone();
                (prepared, of_member)
            }
        };
        let metadata = Restored { digest: of_member.restored_digest.blake3, ..identify(prepared.plan()) };
        let replay = Replay::of(&prepared);
        let report = self.write(prepared, label).await?;

        let kept_objects = replaced::find(&open_bucket(&self.worker.config)?, label).await?;
        Ok(Written {
            metadata: Some(metadata),
            replay: replay.as_ref().map(Replay::pack).transpose()?,
            objects_copied: report.objects_copied,
            moved: name_paths(&moved),
            kept_objects,
            lost: report.summarize_losses(),
            warnings: report.warnings.lines(),
        })
    }

    /// Replaces the data directory of the one member that `cluster` writes. `replay` is that of [`Self::restore_data`].
    ///
    /// # Errors
    /// The archive or the directory has failed.
    #[boxed(?Send)]
    pub(super) async fn restore_member(
        &self,
        mut cluster: ClusterTarget,
        replay: Option<Replay>,
        label: &str,
    ) -> Result<Written> {
        let [member] = &mut cluster.write[..] else {
            return Err(Error::new(ErrorKind::Internal, "a worker restores exactly one member"));
        };
        let staging = Staging::begin(&member.data_dir)?;
        member.data_dir = staging.path();

        let scratch = self.scratch()?;
        let prepared = self.prepare_member(&scratch, Some(cluster), replay).await?;
        let metadata = Some(identify(prepared.plan()));
        drop(prepared.without_copies().run(&self.worker.reporter).await?);

        Ok(Written { metadata, moved: name_paths(&staging.install(label)?), ..Written::default() })
    }

    /// The metadata as a snapshot of etcd. `replay` is that of [`Self::restore_data`].
    ///
    /// # Errors
    /// The archive or a temporary file has failed.
    #[boxed(?Send)]
    pub(super) async fn restore_snapshot(&self, replay: Option<Replay>) -> Result<Snapshot> {
        let scratch = self.scratch()?;
        let prepared = self.prepare_member(&scratch, None, replay).await?;
        let metadata = identify(prepared.plan());
        let (_, file) = prepared.without_copies().run_to_unnamed(&self.worker.reporter).await?;
        let content = std::fs::read(nameless(&file)).map_err(|cause| temporary_fault(scratch.path(), &cause))?;
        Ok(Snapshot::new(metadata, &content))
    }

    /// Keeps the objects that a restore replaces, and runs it. A lease holds its point in time against retention.
    async fn write(&self, prepared: PreparedRestore, label: &str) -> Result<RestoreReport> {
        let milvus = open_bucket(&self.worker.config)?;
        let points = [(prepared.plan().timeline, prepared.plan().revision)];
        let work = async {
            replaced::keep(&milvus, label, prepared.replaced_names()).await?;
            prepared.run_to_unnamed(&self.worker.reporter).await.map(|(report, _)| report)
        };
        self.open_archive()?.holding(&points, &self.worker.reporter, work).await
    }

    /// The restore that copies nothing, if the bucket has all objects and members get the same keys; with their plan.
    async fn prepare_checked(&self, scratch: &Scratch) -> Option<(PreparedRestore, RestorePlan)> {
        let checked = self.prepare(scratch, BucketUse::Check, self.real_queue()).await.ok()?;
        let of_member = self.prepare_member(scratch, None, Replay::of(&checked)).await.ok()?.plan().clone();
        let plan = checked.plan();
        let is_equal = plan.revision == of_member.revision && plan.restored_digest == of_member.restored_digest;
        is_equal.then_some((checked, of_member))
    }

    /// The restore of a member, which needs neither the queue nor the bucket. Without `cluster`, that of a snapshot.
    async fn prepare_member(
        &self,
        scratch: &Scratch,
        cluster: Option<ClusterTarget>,
        replay: Option<Replay>,
    ) -> Result<PreparedRestore> {
        let mut request = self.request(scratch, BucketUse::Ignore, self.unwritten_queue(scratch))?;
        request.metadata = cluster.map(MetadataTarget::Members).or(request.metadata);
        if let Some(Replay { revision, .. }) = replay {
            request.point.when = When::Named(PointInTime::Revision(revision));
        }
        if let Some(changes) = &mut request.changes {
            (changes.old_queue, changes.replay_keys) = (None, replay.map(|replay| replay.keys));
        }
        prepare(&self.open_archive()?, request, Clearance::Recovery, &self.worker.reporter).await
    }

    /// A restore that leaves Milvus's queue alone, with its temporary folder.
    async fn prepare_privately(&self, bucket_use: BucketUse) -> Result<(PreparedRestore, Scratch)> {
        let scratch = self.scratch()?;
        Ok((self.prepare(&scratch, bucket_use, self.private_queue(&scratch)).await?, scratch))
    }

    async fn prepare(&self, scratch: &Scratch, bucket_use: BucketUse, queue: QueueTarget) -> Result<PreparedRestore> {
        prepare(
            &self.open_archive()?,
            self.request(scratch, bucket_use, queue)?,
            Clearance::Recovery,
            &self.worker.reporter,
        )
        .await
    }

    pub(super) fn open_archive(&self) -> Result<Archive> {
        let archive =
            Archive::open(&self.worker.config, &self.worker.identities)?.with_row_cache(self.row_cache.clone());
        Ok(archive.reporting_to(self.worker.reporter.clone()).for_view())
    }

    /// The metadata goes to a temporary file.
    fn request(&self, scratch: &Scratch, bucket_use: BucketUse, queue: QueueTarget) -> Result<Request> {
        let is_checked = self.choice.is_in_bucket && bucket_use != BucketUse::Skip;
        let bucket_use = if is_checked { BucketUse::Check } else { bucket_use };
        let milvus = open_bucket(&self.worker.config)?;
        let old_queue = if self.choice.is_beside { None } else { self.queue() };
        let old_queue = old_queue.map(|config| OldQueue { config, bucket: Some(milvus.with_root()) });
        // a queue on a volume was moved aside before
        let queue_use = match &queue {
            _ if self.choice.keeps_queue => OldQueueUse::Keep,
            QueueTarget::Named(QueueConfig::Woodpecker) => OldQueueUse::MoveAside,
            _ => OldQueueUse::Untouched,
        };

        let bucket = if bucket_use == BucketUse::Ignore { Bucket::memory() } else { milvus.bucket };
        let root = Some(milvus.objects_at);
        let shard = if let BucketUse::FillShare(share) = bucket_use { Some(share) } else { None };
        let into_existing = bucket_use == BucketUse::Fill || shard.is_some();
        let target = ObjectsTarget { bucket, at: root.clone(), from: root, into_existing };

        Ok(Request {
            point: self.point,
            metadata: Some(MetadataTarget::Snapshot(scratch.path().join(SNAPSHOT))),
            objects: match bucket_use {
                BucketUse::Skip => ObjectMode::Skip,
                BucketUse::Check => ObjectMode::Check(target),
                _ => ObjectMode::Restore(target),
            },
            changes: Some(Changes {
                queue_use,
                old_queue,
                beside_source: self.choice.is_beside,
                queue,
                ..Changes::default()
            }),
            bump_revision: BUMP_REVISION,
            partial: self.choice.is_partial && bucket_use != BucketUse::Check,
            scratch: scratch.path().to_owned(),
            disable_auth: false,
            shard,
            invocation: self.invocation.clone(),
        })
    }

    /// Whether a recovery can give Milvus a new queue without a deletion.
    pub(super) fn can_replace_queue(&self) -> bool {
        self.queue().is_some_and(|queue| !queue.kind().is_broker())
    }

    /// Milvus's queue, if it can be rebuilt.
    pub(super) fn queue(&self) -> Option<QueueConfig> {
        let configured = self.worker.config.milvus.as_ref().and_then(|section| section.queue.clone());
        let external = configured.filter(|queue| queue.kind() != QueueKind::RocksMq);
        self.choice.rocksmq.as_ref().map(|path| QueueConfig::RocksMq { path: path.into() }).or(external)
    }

    fn real_queue(&self) -> QueueTarget {
        match self.queue() {
            None => QueueTarget::Empty,
            Some(queue) if self.choice.keeps_queue => QueueTarget::Configured(queue),
            Some(queue) => QueueTarget::Named(queue),
        }
    }

    /// A queue that gives the same rows as the real one, and leaves it alone.
    fn private_queue(&self, scratch: &Scratch) -> QueueTarget {
        let is_rebuilt = self.queue().is_some() && !self.choice.keeps_queue;
        if is_rebuilt { QueueTarget::Private(scratch.path().join("queue")) } else { QueueTarget::Empty }
    }

    /// A queue that gives the same keys as the real one. A broker's topics are only compared once they are filled.
    fn unwritten_queue(&self, scratch: &Scratch) -> QueueTarget {
        let is_broker = self.queue().is_some_and(|queue| queue.kind().is_broker());
        if is_broker && !self.choice.keeps_queue { self.real_queue() } else { self.private_queue(scratch) }
    }

    /// Returns the folders that this attempt and earlier ones have moved.
    async fn move_queue_aside(&self, label: &str) -> Result<Vec<PathBuf>> {
        if self.choice.keeps_queue {
            return Ok(Vec::new());
        }
        let Some(config) = self.queue() else { return Ok(Vec::new()) };
        let Some(path) = config.folder() else { return Ok(Vec::new()) };
        let folders = [path.parent().unwrap_or(Path::new("/")), path];
        let queue = Queue::new(&config, None)?;
        queue.move_aside(&unused_label(&folders, label)).await?;
        Ok(folders.iter().flat_map(|folder| labelled_in(folder, label).unwrap_or_default()).collect())
    }

    fn scratch(&self) -> Result<Scratch> {
        Scratch::make(&self.worker.config.temp_dir(), "eyrie-recover-")
    }
}

/// The point in time of a choice, as a restore is asked for it.
pub(super) fn parse_point(choice: &StoredPointChoice) -> Result<RequestedPoint> {
    let at = choice.at.as_deref().map(parse_at_or_label).transpose().map_err(|error| invalid(error.to_string()))?;
    Ok(RequestedPoint { when: at.map_or(When::Default, When::Named), timeline: choice.timeline.map(TimelineId) })
}

fn identify(plan: &RestorePlan) -> Restored {
    Restored {
        revision: plan.revision.0,
        time: plan.at_ms.to_string(),
        rows_until: plan.rows.as_ref().map(|rows| rows.until_ms.to_string()),
        is_rows_end_open: plan.rows.as_ref().is_some_and(|rows| rows.is_end_open()),
        final_revision: plan.final_revision.0,
        digest: plan.restored_digest.blake3.clone(),
    }
}

fn name_paths(paths: &[PathBuf]) -> Vec<String> {
    paths.iter().map(|path| path.display().to_string()).collect()
}
