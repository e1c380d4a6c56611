//! Executes one task of `recover`.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::findings::{Loss, Warning};
use eyrie_archive::readers::{RENEW_EVERY, hold_for_recovery, release_for_recovery, renew_for_recovery};
use eyrie_archive::{Archive, Error, ErrorKind, Result};
use eyrie_catalog::{Revision, TimelineId};
use eyrie_deployment::recover::task::{
    Failure, Member, Order, StoreFormat, StoredPointChoice, Task, Verified, Written,
};
use eyrie_milvus_client::search::Searched;
use eyrie_milvus_formats::ids::CollectionId;
use eyrie_milvus_formats::row_bounds::Counting;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::whole::{ClusterTarget, RestorePlan, Shard, probe_bucket};
use eyrie_text::{ArchiveFlags, plural, printable};
use serde_json::{Value, json};

use super::data_dir::has_store;
use super::first_backup::take_share;
use super::live::{
    LiveStore, check_bucket, find_writer, find_wrong_rows, heal_bucket, open_bucket, prepare_heal, read_catalog,
};
use super::replay::Replay;
use super::secrets::check_secrets;
use super::stopped::prove_stopped;
use super::topics::{Topics, find_archived_end};
use super::verify::{Expected, archive_rows, await_backup, await_store, check_collections, compare_store};
use crate::error::AgentError;

/// What all tasks need.
pub struct Worker {
    /// The agent's configuration.
    pub config: Config,
    /// The private keys.
    pub identities: Identities,
    /// The task, and what is known of Milvus.
    pub order: Order,
    /// Receives the progress.
    pub reporter: Reporter,
    /// Whether the recovery stops Milvus, and so need not see in the store whether Milvus runs.
    pub can_stop_milvus: bool,
}

/// Computes the IDs of a member, from the list of all members, the cluster's token and the kind of store.
pub type MemberTargets = fn(&Member, &str, &str, StoreFormat) -> Result<ClusterTarget>;

impl Worker {
    /// Executes the order, and returns the reply.
    ///
    /// # Errors
    /// The task has failed.
    #[boxed(?Send)]
    pub async fn execute(&self, cluster_target: MemberTargets) -> Result<Value> {
        tokio::select! {
            biased;
            reply = self.execute_task(cluster_target) => reply,
            never = self.renew_hold() => match never {},
        }
    }

    /// A copy may take longer than the hold of [`Task::Hold`] lasts.
    async fn renew_hold(&self) -> Infallible {
        loop {
            tokio::time::sleep(RENEW_EVERY).await;
            if let Ok(archive) = Archive::open(&self.config, &Identities::default()) {
                renew_for_recovery(&archive).await;
            }
        }
    }

    #[boxed(?Send)]
    async fn execute_task(&self, cluster_target: MemberTargets) -> Result<Value> {
        prove_stopped(&self.config, &self.order.stopped).await?;
        Ok(match &self.order.task {
            Task::Examine(point) => {
                check_secrets(&self.config, &self.identities, false).await?;
                json!(self.examine(point).await?)
            }
            Task::ProbeBucket => {
                let milvus = open_bucket(&self.config)?;
                probe_bucket(&milvus.bucket, &milvus.objects_at.prefix()).await?;
                Value::Null
            }
            Task::InspectMember { data_dir } => json!(has_store(Path::new(data_dir))),
            Task::WatchArchive => json!(find_writer(&self.config).await?),
            Task::Hold { timeline, revision } => {
                let archive = Archive::open(&self.config, &self.identities)?;
                hold_for_recovery(&archive, (TimelineId(*timeline), Revision(*revision)), &self.reporter).await?;
                Value::Null
            }
            Task::Release { timeline, revision } => {
                let archive = Archive::open(&self.config, &self.identities)?;
                release_for_recovery(&archive, (TimelineId(*timeline), Revision(*revision))).await;
                Value::Null
            }
            Task::ArchiveRows => {
                let archived = archive_rows(&self.config, &self.order.root, self.timeout()).await;
                json!(archived.err().map(|why| why.to_string()))
            }
            Task::Heal { label } => json!(self.heal(label).await?),
            Task::CopyShare { point, label, number, count } => {
                let share = parse_shard(*number, *count)?;
                let objects_copied = match point {
                    Some(point) => self.point(point)?.restore_share(share, label).await?,
                    None => {
                        let heal = prepare_heal(&self.config, &self.identities, label, Some(share), &self.reporter);
                        heal.await?.copy_only(|path| share.has_key(path.as_bytes()), &self.reporter).await?
                    }
                };
                self.reporter.info(format!("copied {}", plural(objects_copied, "object")));
                json!(Written { objects_copied, ..Written::default() })
            }
            Task::TakeShare { number, count } => {
                json!(take_share(&self.config, parse_shard(*number, *count)?, &self.reporter).await?)
            }
            Task::ClearQueue { point, topic_prefix } => json!(self.clear_queue(point, topic_prefix).await?),
            Task::RestoreData { point, label, follows_shares } => {
                json!(self.point(point)?.restore_data(label, *follows_shares).await?)
            }
            Task::RestoreMember { point, label, member, cluster, format, replay } => {
                let target = cluster_target(member, cluster, label, *format)?;
                let replay = parse_replay(replay.as_ref())?;
                json!(self.point(point)?.restore_member(target, replay, label).await?)
            }
            Task::WriteSnapshot { point, replay } => {
                json!(self.point(point)?.restore_snapshot(parse_replay(replay.as_ref())?).await?)
            }
            Task::AwaitStore { revision, digest } => {
                let served = await_store(&self.config, Revision(*revision), self.timeout()).await;
                served.map_err(|why| invalid(why.to_string()).caused_by(why))?;
                if let Some(digest) = digest {
                    compare_store(&self.config, &self.order.root, Revision(*revision), digest).await?;
                }
                Value::Null
            }
            Task::Verify(point) => json!(self.verify(point.as_ref()).await?),
        })
    }

    /// Returns why the topics were not deleted, if they were not.
    async fn clear_queue(&self, point: &StoredPointChoice, prefix: &str) -> Result<Option<String>> {
        let Some(config) = self.point(point)?.queue() else {
            return Ok(Some("no queue is set in the agent's configuration".to_owned()));
        };
        let catalog = read_catalog(&self.config).await?;
        // with --partial, the row log may be damaged
        let timeline = if point.is_partial { None } else { point.timeline.map(TimelineId) };
        let archived = timeline.and_then(|timeline| find_archived_end(&catalog, timeline));
        Ok(Topics { config: &config, prefix, archived, is_newest: point.is_newest }
            .clear(self.timeout(), &self.reporter)
            .await)
    }

    async fn heal(&self, label: &str) -> Result<Written> {
        let (report, kept_objects) = heal_bucket(&self.config, &self.identities, label, &self.reporter).await?;
        if !report.healed {
            let cause = format!("the archive cannot repair Milvus's bucket: {}", report.lines().join(" "));
            return Err(Error::new(ErrorKind::ObjectsMissing, cause)
                .advise("to roll back to the newest complete point in time, pass --start-over --at latest"));
        }
        Ok(Written { objects_copied: report.files_copied, kept_objects, ..Written::default() })
    }

    async fn verify(&self, point: Option<&StoredPointChoice>) -> Result<Verified> {
        // An embedded store starts with Milvus.
        let _ = await_store(&self.config, Revision(0), self.timeout()).await;

        let mut verified = Verified::default();
        let plan = match point {
            Some(point) => Some(self.point(point)?.plan_afterwards().await?),
            None => None,
        };
        let mut collections = match point.zip(plan.as_ref()) {
            Some((point, plan)) => {
                let mut collections = Expected::of_plan(plan);
                let mut doubts = plan.warnings.clone();
                doubts.retain(Warning::is_doubt);
                verified.failed.extend(doubts.lines());
                if point.is_partial {
                    for loss in plan.not_restored.iter() {
                        let Loss::Objects(incomplete) = loss else { continue };
                        collections.retain(|collection| collection.name.to_string() != incomplete.name);
                        verified.failed.push(incomplete.to_string());
                    }
                }
                collections
            }
            None => {
                let store = LiveStore::read(&self.config, &self.order.root).await?;
                let (collections, doubts) = store.collections_and_doubts();
                let mut warnings = eyrie_restore::render::Findings::default();
                warnings.extend(doubts);
                verified.failed.extend(warnings.lines());
                collections
            }
        };
        verified.failed.extend(self.find_damage(&mut collections).await);

        match self.check_rows(&mut collections, point.zip(plan.as_ref())).await {
            Ok(results) => {
                for (collection, result) in collections.iter().zip(results) {
                    let name = printable(collection.name.to_string());
                    match result {
                        Ok(searched) => {
                            verified.passed.push(format!("{name}: {}", describe(collection, &searched)));
                            verified.not_done.extend(searched.not_done.iter().map(|check| format!("{name}: {check}")));
                        }
                        Err(why) => verified.failed.push(format!("{name}: {why}")),
                    }
                }
            }
            Err(why) => {
                verified.failed.push(why.to_string());
                return Ok(verified);
            }
        }

        if point.is_some_and(|point| point.is_beside) {
            return Ok(verified);
        }
        let revision = LiveStore::read(&self.config, &self.order.root).await?.revision();
        match await_backup(&self.config, revision, true, self.timeout()).await {
            Ok(()) => verified.passed.push(format!("the backup is running, and has archived revision {revision}")),
            Err(why) => verified.failed.push(format!("the backup has not resumed: {why}")),
        }
        let wrong = find_wrong_rows(&self.config, &read_catalog(&self.config).await?);
        verified.failed.extend(wrong.map(|wrong| format!("{}. {}", wrong.what, wrong.next)));
        Ok(verified)
    }

    /// Checks each collection. One whose count is in doubt is checked again, with the number of its live rows in the archive.
    async fn check_rows(
        &self,
        collections: &mut [Expected],
        restored: Option<(&StoredPointChoice, &RestorePlan)>,
    ) -> Result<Vec<Result<Searched, AgentError>>, AgentError> {
        for collection in &mut *collections {
            collection.has_second_check = restored.is_some();
        }
        let mut results = check_collections(&self.config, collections, self.timeout(), &self.reporter).await?;
        let Some((point, plan)) = restored else { return Ok(results) };
        let mut live_rows = None;
        for (collection, result) in collections.iter_mut().zip(&mut results) {
            if !result.as_ref().is_ok_and(|searched| collection.is_in_doubt(searched)) {
                continue;
            }
            if live_rows.is_none() {
                self.reporter.step("counting the rows in the archive");
                let counted = self.point(point)?.count_live_rows(plan).await;
                let warn = |error: &Error| {
                    self.reporter.warn(format!("cannot count the rows in the archive: {}", error.what()))
                };
                live_rows = Some(counted.inspect_err(warn).unwrap_or_default());
            }
            collection.given.live = live_rows.as_ref().and_then(|rows| rows.get(&CollectionId(collection.id)).copied());
            collection.has_second_check = false;
            let one = std::slice::from_ref(collection);
            *result = check_collections(&self.config, one, self.timeout(), &self.reporter).await?.remove(0);
        }
        Ok(results)
    }

    /// Milvus counts the rows of a collection that is not loaded without looking at its files. Those that cannot load are
    /// removed from `collections`, so that nothing waits for them.
    async fn find_damage(&self, collections: &mut Vec<Expected>) -> Vec<String> {
        match check_bucket(&self.config).await {
            Ok(Some(report)) => {
                for damaged in report.damaged.iter().filter(|damaged| damaged.cannot_load) {
                    collections.retain(|collection| damaged.id.is_none_or(|id| id.0 != collection.id));
                }
                report.damaged.iter().map(ToString::to_string).collect()
            }
            Ok(None) => vec!["Milvus's bucket does not exist".to_owned()],
            Err(error) => vec![format!("Milvus's bucket cannot be checked: {}", error.what())],
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(self.order.timeout_secs)
    }
}

/// An error in the reply of a worker.
pub fn to_failure(error: &Error) -> Failure {
    Failure { what: error.what(), next: error.next_step(ArchiveFlags::NONE) }
}

pub(super) fn invalid(cause: impl Into<String>) -> Error {
    Error::new(ErrorKind::Request, cause)
}

fn parse_replay(replay: Option<&Value>) -> Result<Option<Replay>> {
    replay.map(Replay::unpack).transpose()
}

fn parse_shard(number: u32, count: u32) -> Result<Shard> {
    format!("{number}/{count}").parse().map_err(|cause: String| invalid(cause))
}

fn describe(expected: &Expected, searched: &Searched) -> String {
    let estimate = expected.given.estimate(Counting { is_query: true, may_lose_rows: false });
    let known = match estimate.clone().into_inner() {
        (least, most) if least == most => most.to_string(),
        (least, most) => format!("{least} to {most}"),
    };
    let newer = match searched.rows {
        rows if rows < *estimate.start() && searched.rows_expire => ", less the expired rows",
        rows if estimate.contains(&rows) => "",
        _ => ", plus unflushed or later writes",
    };
    let search = match searched.results {
        Some(count) => format!("a search returns {}", plural(count as u64, "result")),
        None if !searched.not_done.is_empty() => "it was not searched".to_owned(),
        None if searched.loaded => "it has no dense vectors to search".to_owned(),
        None => "it is not completely loaded, so only flushed rows were counted".to_owned(),
    };
    format!("{} (expected: {known}{newer}); {search}", plural(searched.rows, "row"))
}
