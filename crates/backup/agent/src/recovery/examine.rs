//! The first task of a worker: collects the findings, from which `recover` decides what is lost.

use std::path::Path;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::QueueConfig;
use eyrie_archive::point_in_time::format_at;
use eyrie_archive::{Error, ErrorKind, RequestedPoint, Result, WritesEnd};
use eyrie_catalog::{PointInTime, SourceLoss};
use eyrie_deployment::limits::ARCHIVED_WITHIN;
use eyrie_deployment::recover::task::{Archive, Collection, Damage, Findings, Live, Loss, Preview, StoredPointChoice};
use eyrie_deployment::recover::{SignsOfLife, parse_release};
use eyrie_milvus_formats::damage::advise_on_snapshots;
use eyrie_milvus_formats::{ObjectClass, QueueKind};
use eyrie_object_storage::bucket::BucketUrl;
use eyrie_restore::collection::narrow_row_counts;
use eyrie_restore::live::BucketVerdict;
use eyrie_restore::whole::{FreeSpace, RestorePlan};
use futures::TryStreamExt;

use super::live::{
    ArchiveState, LiveStore, check_bucket, find_wrong_rows, has_rows, is_missing, open_bucket, read_catalog,
};
use super::point::{CheckedPlan, RecoveredPoint};
use super::signs_of_life::{find_follower, find_listener};
use super::verify::{Expected, await_backup, await_revision, check_collections};
use super::worker::{Worker, invalid, to_failure};
use crate::error::AgentError;

impl Worker {
    #[boxed(?Send)]
    pub(super) async fn examine(&self, point: &StoredPointChoice) -> Result<Findings> {
        self.examine_with(&ArchiveState::read(&self.config).await?, point).await
    }

    /// The store is read after `state`, so one that is behind the archive has gone back.
    #[boxed(?Send)]
    pub(super) async fn examine_with(&self, state: &ArchiveState, point: &StoredPointChoice) -> Result<Findings> {
        let store = match LiveStore::read(&self.config, &self.order.root).await {
            // A store that rejects the agent may be intact.
            Err(error) if error.kind != ErrorKind::SourceUnavailable && point.at.is_none() => return Err(error),
            store => store,
        };
        let signs_of_life = self.find_signs_of_life(store.as_ref().ok(), state, point).await?;
        if let (Err(error), false) = (&store, self.can_stop_milvus) {
            refuse_rejecting_store(error, &signs_of_life)?;
        }

        let setback = if point.is_beside { None } else { find_setback(store.as_ref().ok(), state) };
        let revision = store.as_ref().map(LiveStore::revision).unwrap_or_default();
        let mut live = match store {
            Ok(store) => Ok(self.examine_live(&store, state, point).await?),
            Err(error) => Err(format!("{}: {}", self.config.source.endpoints.join(","), error.cause)),
        };
        if let Ok(live) = &mut live {
            let is_followed = setback.as_ref().is_none_or(|loss| loss.timeline != state.current.0);
            live.is_archived &= is_followed;
            live.would_lose_other_keys = !live.other_keys.is_empty()
                && !point.is_rehearsal
                && (point.is_beside || !is_followed || !await_revision(&self.config, revision, ARCHIVED_WITHIN).await);
        }

        let is_needed =
            point.at.is_some() || !live.as_ref().is_ok_and(|live| !live.collections.is_empty() && !live.lacks_queue);
        let preview =
            if is_needed { Some(self.preview(point, state).await.map_err(|error| to_failure(&error))) } else { None };
        let is_bucket_used = point.is_beside && has_rows(&self.config).await?;
        Ok(Findings { live, archive: self.describe_archive(state, setback), preview, is_bucket_used, signs_of_life })
    }

    /// A copy and a rehearsal leave the archived Milvus alone, so that Milvus may run.
    async fn find_signs_of_life(
        &self,
        store: Option<&LiveStore>,
        state: &ArchiveState,
        point: &StoredPointChoice,
    ) -> Result<SignsOfLife> {
        if point.is_beside || point.is_rehearsal || store.is_some_and(|store| state.is_archive_of(store)) {
            return Ok(SignsOfLife::default());
        }
        let listener = if store.is_none() { find_listener(&self.config).await } else { None };
        Ok(SignsOfLife {
            listener,
            follower: find_follower(&self.config, state, &self.reporter).await?,
            data_dir: None,
        })
    }

    async fn examine_live(&self, store: &LiveStore, state: &ArchiveState, point: &StoredPointChoice) -> Result<Live> {
        let collections = store.collections();
        let has_other_collections = !collections.is_empty() && !state.is_served_by(store);
        let row_log = state.reading.catalog.protection().row_log;
        let mut live = Live {
            collections: collections.iter().map(collection).collect(),
            roots: store.roots.clone(),
            other_keys: store.count_other_keys(&self.order.root),
            is_running: store.is_milvus_running(),
            has_other_collections,
            has_row_log: row_log.is_some_and(|log| log.gap.is_none() && log.until_ms.is_some()),
            ..Live::default()
        };

        let checked = match live.is_running {
            true => check_collections(&self.config, &collections, Duration::ZERO, &self.reporter).await,
            false => Err(AgentError::Mismatch("no process of Milvus is running".into())),
        };
        live.problem = checked.as_ref().err().map(ToString::to_string);
        for (collection, result) in live.collections.iter_mut().zip(checked.unwrap_or_default()) {
            match result {
                Ok(searched) if searched.loaded => (collection.rows, collection.deletes) = (searched.rows, 0),
                Ok(_) => {}
                Err(why) => live.problem = Some(format!("{}: {why}", collection.name)),
            }
        }
        if collections.is_empty() || point.is_beside {
            return Ok(live);
        }

        if point.at.is_none() || point.is_rehearsal {
            self.examine_bucket(&mut live).await;
            if let Some(queue) = self.point(point)?.queue()
                && !point.is_rehearsal
            {
                match store.has_queue(&self.config, &queue).await {
                    Ok(has_queue) => live.lacks_queue = !has_queue,
                    Err(error) if error.kind == ErrorKind::SourceUnusable => live.queue_damage = Some(error.cause),
                    Err(error) => live.unchecked.push(format!(
                        "the message queue cannot be read (to replace it, see docs/runbooks/queue-corrupt.md): {}",
                        error.what()
                    )),
                }
            }
        }
        if live.damage.is_none() || live.lacks_queue {
            self.examine_backup(store, &mut live).await;
        }
        live.wrong_rows = find_wrong_rows(&self.config, &read_catalog(&self.config).await?);
        Ok(live)
    }

    /// Only a running backup notices a queue that was replaced.
    async fn examine_backup(&self, store: &LiveStore, live: &mut Live) {
        let mut archived = await_backup(&self.config, store.revision(), false, ARCHIVED_WITHIN).await;
        live.is_archived = archived.is_ok() && !live.has_other_collections;
        if archived.is_ok() {
            archived = await_backup(&self.config, store.revision(), true, Duration::ZERO).await;
        }
        live.unchecked.extend(archived.err().map(|why| format!("the backup is not up to date: {why}")));
    }

    async fn examine_bucket(&self, live: &mut Live) {
        match check_bucket(&self.config).await {
            Ok(None) => {
                live.damage =
                    Some(Damage { lines: vec!["Milvus's bucket does not exist.".into()], lacks_copies: false });
            }
            Ok(Some(report)) if report.verdict == BucketVerdict::Damaged => {
                let lacks_copies = report.files().any(|file| file.archived == Some(false));
                let mut lines: Vec<String> = report.damaged.iter().map(ToString::to_string).collect();
                if report.files().any(|file| file.class == ObjectClass::Document) {
                    lines.push("Files that only a lost manifest or snapshot lists are not counted".into());
                }
                lines.extend(advise_on_snapshots(report.files().filter(|file| file.archived == Some(false))));
                live.damage = Some(Damage { lines, lacks_copies });
            }
            Ok(Some(report)) => live.unchecked.extend(report.unchecked),
            Err(error) => live.unchecked.push(format!("Milvus's bucket cannot be read: {}", error.what())),
        }
    }

    async fn preview(&self, point: &StoredPointChoice, state: &ArchiveState) -> Result<Preview> {
        // Also a rollback needs the bucket, and must not stop Milvus without it.
        is_missing(&open_bucket(&self.config)?).await.map_err(|error| error.context("cannot check Milvus's bucket"))?;

        let mut recovered = self.choose_point(point, state)?;

        let with_bucket = recovered.plan_with_bucket().await?;
        let has_objects = with_bucket.is_some();
        let is_folder = self.find_object_folder().is_some();
        let planned = self.choose_plan(&mut recovered, with_bucket, point).await;
        recovered.check_kept_queue().await?;

        let mut plan = planned?;
        let mut fixed_at = None;
        if point.at.is_none() && recovered.point.is_fixed() {
            fixed_at = Some(format_at(recovered.point.at()));
        }
        let is_growing = point.is_beside && state.was_just_written && plan.timeline == state.current;
        if is_growing
            && recovered.point.at() == PointInTime::Latest
            && let Some(fixed) = recovered.fix_time(&plan, ARCHIVED_WITHIN).await
            && let PointInTime::Time(time) = recovered.point.at()
        {
            (plan, fixed_at) = (fixed, Some(time.to_string()));
        }

        let keeps_queue = recovered.finds_queue_to_keep().await;
        if plan.rows.is_some() && !keeps_queue && !point.is_rehearsal {
            recovered.check_broker().await?;
        }

        let space_warning = if has_objects || point.is_rehearsal { None } else { self.check_space(&plan).await? };
        let writes_log =
            plan.rows.is_some() && !point.keeps_queue && recovered.queue() == Some(QueueConfig::Woodpecker);

        let counts = narrow_row_counts(&recovered.open_archive()?, &plan).await;
        let with_count = |expected: &Expected| Collection {
            counted: counts.get(&eyrie_milvus_formats::ids::CollectionId(expected.id)).cloned(),
            ..collection(expected)
        };
        let restored_roots = plan.milvus.iter().map(|milvus| milvus.root.clone());
        Ok(Preview {
            timeline: plan.timeline.0,
            revision: plan.revision.0,
            fixed_at,
            time: plan.at_ms.to_string(),
            rows_until: plan.rows.as_ref().map(|rows| rows.until_ms.to_string()),
            is_rows_end_open: plan.rows.as_ref().is_some_and(|rows| rows.is_end_open()),
            collections: Expected::of_plan(&plan).iter().map(with_count).collect(),
            roots: restored_roots.chain(plan.left_out.iter().map(|other| other.root.clone())).collect(),
            object_count: plan.objects.as_ref().map_or(0, |objects| objects.wanted),
            object_bytes: plan.objects.as_ref().map_or(0, |objects| objects.copy_bytes),
            has_objects,
            is_newest: plan.point.writes == WritesEnd::Newest,
            is_in_bucket: recovered.choice.is_in_bucket,
            writes_to_bucket: !is_folder && (!has_objects || writes_log),
            can_replace_queue: recovered.can_replace_queue(),
            has_broker: recovered.queue().is_some_and(|queue| queue.kind().is_broker()),
            topic_prefix: plan.milvus.iter().find_map(|milvus| milvus.channel_prefix()).map(str::to_owned),
            woodpecker_prefix: find_woodpecker_prefix(&plan, recovered.queue().as_ref()),
            version: find_newest_release(&plan),
            keeps_queue,
            warnings: plan.warnings.lines().into_iter().chain(space_warning).collect(),
            lost: plan.summarize_losses(),
        })
    }

    /// The plan with the archive's objects, unless those of the bucket give a later revision. It is made after the
    /// one with the bucket, so that an archive that grows meanwhile does not look as if it lacked objects.
    async fn choose_plan(
        &self,
        recovered: &mut RecoveredPoint<'_>,
        with_bucket: Option<CheckedPlan>,
        point: &StoredPointChoice,
    ) -> Result<RestorePlan> {
        let Some(CheckedPlan { plan, is_in_archive }) = with_bucket else { return recovered.plan().await };
        // Without containers, the restore shows its own plan, so the number and size of the objects are not needed.
        if is_in_archive && !self.can_stop_milvus && !point.is_rehearsal {
            return Ok(plan);
        }

        let archived = recovered.plan().await;
        let is_later = archived.as_ref().ok().is_none_or(|other| other.revision < plan.revision);
        // the workers of the members have no folder of Milvus
        recovered.choice.is_in_bucket = is_later && !point.is_beside && self.find_object_folder().is_none();
        if recovered.choice.is_in_bucket { Ok(plan) } else { archived }
    }

    fn choose_point(&self, point: &StoredPointChoice, state: &ArchiveState) -> Result<RecoveredPoint<'_>> {
        let mut recovered = self.point(point)?;
        recovered.invocation.accepts_loss = state.loss.is_none();
        recovered.invocation.needs_proof_of_loss = point.at.is_none() && !point.is_beside;
        if let Some(loss) = state.loss.as_ref().filter(|loss| loss.is_lost_store() && point.at.is_none()) {
            recovered.point = RequestedPoint::before(loss);
        }
        if matches!(recovered.point.at(), PointInTime::Latest | PointInTime::Revision(_)) {
            recovered.point.timeline = recovered.point.timeline.or(Some(state.last_used));
        }
        Ok(recovered)
    }

    /// `plan` is for an empty folder, so every present file counts as restored. Returns a warning.
    async fn check_space(&self, plan: &RestorePlan) -> Result<Option<String>> {
        let bytes = plan.objects.as_ref().map_or(0, |objects| objects.copy_bytes);
        let Some(space) = self.find_object_folder().and_then(|folder| FreeSpace::find_shortage(folder, bytes)) else {
            return Ok(None);
        };

        let present = open_bucket(&self.config)?.bucket.list_if_any("");
        let missing =
            present.try_fold(bytes, |bytes, entry| std::future::ready(Ok(bytes.saturating_sub(entry.stat.len))));
        // the worker that writes may have more rights than this one
        missing.await.map_or(Ok(None), |bytes| space.check(bytes))
    }

    fn find_object_folder(&self) -> Option<&Path> {
        match &self.config.milvus.as_ref()?.bucket.url {
            BucketUrl::File(folder) => Some(folder.as_path()),
            _ => None,
        }
    }

    fn describe_archive(&self, state: &ArchiveState, setback: Option<Loss>) -> Archive {
        let timeline = state.current.0;
        let is_dropped = state.loss.as_ref().is_some_and(|loss| loss.cause == eyrie_catalog::LossCause::Dropped);
        let describe =
            |loss: &SourceLoss| Loss { what: loss.to_string(), timeline: loss.timeline.0, at: format_at(loss.at()) };
        let queue_loss = state.queue_loss.clone();
        Archive {
            timeline,
            collection_count: state.summary.collections,
            folder: match &self.config.archive.url {
                BucketUrl::File(path) => Some(path.display().to_string()),
                _ => None,
            },
            was_just_written: state.was_just_written,
            loss: state.loss.as_ref().map(describe),
            is_dropped,
            setback,
            queue_loss: queue_loss.map(|(until_ms, what)| Loss { what, timeline, at: until_ms.to_string() }),
        }
    }
}

/// A store that rejects this client may have the sessions of a running Milvus.
fn refuse_rejecting_store(error: &Error, signs: &SignsOfLife) -> Result<()> {
    if error.kind == ErrorKind::SourceUnavailable || signs.listener.is_none() {
        return Ok(());
    }

    // in a rehearsal, the advice below would stop production
    signs.check_no_follower(Some(error.cause.as_str())).map_err(super::refuse)?;
    Err(invalid(format!("etcd is running but cannot be read, so Milvus may be running too: {}", error.what())).advise(
        "correct the user, password or certificates in the section `source` of the configuration, or stop Milvus and \
         that etcd. Then run this command again",
    ))
}

/// Whether the store has other data than it had, such as those of an older snapshot of its volume.
fn find_setback(store: Option<&LiveStore>, state: &ArchiveState) -> Option<Loss> {
    let (timeline, what) = match (store.map(LiveStore::revision), state.newest_revision) {
        (Some(now), Some(archived)) if now < archived => {
            (state.current, format!("etcd is at revision {now}, but the archive has revision {archived}"))
        }
        _ => state.replaced.clone()?,
    };
    Some(Loss { what, timeline: timeline.0, at: "latest".to_owned() })
}

/// The `woodpecker.meta.prefix` that the restored Milvus needs with the queue `target`.
fn find_woodpecker_prefix(plan: &RestorePlan, target: Option<&QueueConfig>) -> Option<String> {
    let mut on_woodpecker = plan.milvus.iter().filter(|milvus| milvus.queue == Some(QueueKind::Woodpecker));
    let archived = on_woodpecker.find_map(|milvus| milvus.woodpecker_prefix.as_deref());
    let rebuilt = plan.rows.as_ref().and_then(|rows| rows.woodpecker_prefix.as_deref());
    choose_prefix(archived, rebuilt, target).map(str::to_owned)
}

/// The messages of any queue can be restored to Woodpecker.
fn choose_prefix<'p>(
    archived: Option<&'p str>,
    rebuilt: Option<&'p str>,
    target: Option<&QueueConfig>,
) -> Option<&'p str> {
    rebuilt.filter(|_| target.is_some_and(|queue| queue.kind() == QueueKind::Woodpecker)).or(archived)
}

/// The release of a running Milvus, or else the oldest that can have written the keys.
fn find_newest_release(plan: &RestorePlan) -> Option<String> {
    let all =
        plan.milvus.iter().flat_map(|milvus| milvus.versions.iter().cloned().chain([milvus.generation.to_string()]));
    all.max_by_key(|release| parse_release(release))
}

fn collection(expected: &Expected) -> Collection {
    Collection {
        id: expected.id,
        name: expected.name.to_string(),
        rows: expected.given.stored.saturating_add(expected.given.replayed),
        deletes: expected.given.deletes,
        counted: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_to_woodpecker_needs_the_prefix_of_the_rebuilt_logs() {
        let rocksmq = QueueConfig::RocksMq { path: "/queue".into() };
        assert_eq!(choose_prefix(None, Some("own"), Some(&QueueConfig::Woodpecker)), Some("own"));
        assert_eq!(choose_prefix(None, Some("own"), Some(&rocksmq)), None);
        assert_eq!(choose_prefix(Some("own"), None, None), Some("own"));
    }
}
