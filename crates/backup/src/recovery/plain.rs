//! Decides how a Milvus is recovered that runs as plain processes, or no longer anywhere.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_archive::{SourceLoss, TimelineId, UnixMillis};
use eyrie_object_storage::progress::Reporter;
use eyrie_platform::init::Locations;
use eyrie_platform::recover::task::{Order, PROTOCOL, Point, Preview, Rehearsed, Task};
use eyrie_platform::recover::{Diagnosis, Options, diagnose_plain};

use super::live::{ArchiveState, open_bucket};
use super::old_topics::OldTopics;
use super::worker::{Worker, invalid};
use crate::Result;
use crate::config::{Config, QueueConfig};
use crate::findings::Warning;
use crate::limits::BUMP_REVISION;
use crate::objects::milvus::MilvusBucket;
use crate::repository::point_in_time::parse_at_or_label;
use crate::repository::{Archive, RequestedPoint, When};
use crate::restore::{
    Changes, ClusterTarget, Invocation, MetadataTarget, ObjectMode, ObjectsTarget, OldQueue, OldQueueUse, QueueTarget,
    Request,
};

/// Milvus's default `etcd.rootPath`.
const DEFAULT_ROOT: &str = "by-dev";

/// What such a Milvus needs.
#[derive(Debug)]
pub enum PlainRecovery {
    /// Nothing: it serves so many collections.
    Intact(usize),
    /// Objects, which these lines describe.
    Heal(Vec<String>),
    /// A restore of all of it.
    Restore(Box<NeededRestore>),
}

/// A restore to where Milvus had its objects and its queue.
#[derive(Debug)]
pub struct NeededRestore {
    /// Why it is needed.
    pub reason: String,
    /// Whether the old store still runs.
    pub does_store_respond: bool,
    /// The topics that must be deleted between the plan and the restore, if the archive has all their writes.
    pub old_topics: Option<OldTopics>,
    point: RequestedPoint,
    queue_use: OldQueueUse,
    is_in_bucket: bool,
    is_partial: bool,
    warnings: Vec<Warning>,
}

/// Completes the configuration of an empty machine: the archive says where Milvus had its data.
///
/// # Errors
/// The archive cannot be read, or does not say that.
#[boxed(?Send)]
pub async fn complete_config(config: Config, archive: &Archive, timeline: Option<TimelineId>) -> Result<Config> {
    if config.milvus.is_some() {
        return Ok(config);
    }
    let timeline = timeline.unwrap_or(ArchiveState::read(&config).await?.last_used);
    let catalog = archive.read_catalog().await?.catalog;
    match archive.read_setup(&catalog, timeline, UnixMillis(i64::MAX)).await? {
        Some(setup) => setup.config_for_restore(&config.archive),
        None => Err(invalid("neither a configuration nor the archive says where Milvus had its data").advise(
            "name the targets yourself: `eyrie backup restore --data-dir NEW --to-bucket ADDRESS`, with the same --archive",
        )),
    }
}

/// Examines the store, the bucket, the queue and the archive. Changes nothing.
///
/// # Errors
/// One of them cannot be read, or the user must decide.
#[boxed(?Send)]
pub async fn examine_plain(config: &Config, archive: &Archive, options: &Options) -> Result<PlainRecovery> {
    let state = ArchiveState::read(config).await?;
    let root = config.milvus_root().or(state.root.as_deref()).unwrap_or(DEFAULT_ROOT);
    let point = Point {
        at: options.absolute_at.clone(),
        timeline: options.choice.timeline,
        is_partial: options.choice.is_partial,
        keeps_queue: options.choice.keeps_queue,
        rocksmq: rocksmq_of(config),
        ..Point::default()
    };
    let findings =
        create_worker(config, archive, root, (&options.flags, options.timeout), &point).examine(&point).await?;

    let (diagnosis, warnings) = diagnose_plain(&findings, root, options)?;
    Ok(match diagnosis {
        Diagnosis::Intact => PlainRecovery::Intact(findings.live.map_or(0, |live| live.collections.len())),
        Diagnosis::Objects(lines) => PlainRecovery::Heal(lines),
        Diagnosis::Restore(reason, preview) => PlainRecovery::Restore(Box::new(NeededRestore {
            reason: reason.to_string(),
            does_store_respond: findings.live.is_ok(),
            old_topics: OldTopics::find(config, &findings, &point, &preview).await,
            point: choose_point(&point, &preview, state.loss.as_ref())?,
            queue_use: match (point.keeps_queue, preview.can_replace_queue) {
                (true, _) => OldQueueUse::Keep,
                (false, true) => OldQueueUse::MoveAside,
                (false, false) => OldQueueUse::Automatic,
            },
            is_in_bucket: preview.is_in_bucket,
            is_partial: point.is_partial,
            warnings: warnings.into_iter().map(Warning::Reported).collect(),
        })),
    })
}

/// Plans a restore of the newest point in time, and changes nothing.
///
/// # Errors
/// No such restore would be possible.
#[boxed(?Send)]
pub async fn rehearse_plain(config: &Config, archive: &Archive) -> Result<Rehearsed> {
    let point =
        Point { at: Some("latest".to_owned()), is_rehearsal: true, rocksmq: rocksmq_of(config), ..Point::default() };
    let root = config.milvus_root().unwrap_or(DEFAULT_ROOT);
    let findings = create_worker(config, archive, root, (&[], Duration::ZERO), &point).examine(&point).await?;
    if let Some(Err(failure)) = findings.preview.clone() {
        return Err(invalid(failure.what).advise(failure.next));
    }
    Ok(findings.into())
}

impl NeededRestore {
    /// The request, with the metadata in this cluster.
    ///
    /// # Errors
    /// The settings of Milvus's bucket are missing or invalid.
    pub fn into_request(self, config: &Config, cluster: ClusterTarget, invocation: Invocation) -> Result<Request> {
        let MilvusBucket { bucket, objects_at, .. } = open_bucket(config)?;
        let target =
            ObjectsTarget { bucket, at: Some(objects_at.clone()), from: Some(objects_at), into_existing: true };
        let changes = Changes {
            queue: invocation.queue.clone().map_or(QueueTarget::Unspecified, QueueTarget::Configured),
            queue_use: if self.old_topics.is_some() { OldQueueUse::Delete } else { self.queue_use },
            old_queue: OldQueue::of(config)?,
            ..Changes::default()
        };

        Ok(Request {
            point: self.point,
            metadata: Some(MetadataTarget::Members(cluster)),
            objects: if self.is_in_bucket { ObjectMode::Check(target) } else { ObjectMode::Restore(target) },
            shard: None,
            changes: Some(changes),
            bump_revision: BUMP_REVISION,
            partial: self.is_partial,
            scratch: config.temp_dir(),
            disable_auth: false,
            invocation: Invocation { warnings: self.warnings, ..invocation },
        })
    }
}

/// The previewed point. After a lost store, the restore goes back by itself, and says so.
fn choose_point(asked: &Point, preview: &Preview, loss: Option<&SourceLoss>) -> Result<RequestedPoint> {
    if asked.at.is_none() && asked.timeline.is_none() && loss.is_some_and(SourceLoss::is_lost_store) {
        return Ok(RequestedPoint::default());
    }
    let at = preview.fixed_at.as_deref().or(asked.at.as_deref()).map(parse_at_or_label);
    let when = at.transpose().map_err(invalid)?.map_or(When::Default, When::Named);
    Ok(RequestedPoint { when, timeline: Some(TimelineId(preview.timeline)) })
}

fn create_worker(
    config: &Config,
    archive: &Archive,
    root: &str,
    (flags, timeout): (&[String], Duration),
    point: &Point,
) -> Worker {
    let order = Order {
        protocol: PROTOCOL,
        keys: String::new(),
        flags: flags.to_vec(),
        root: root.to_owned(),
        locations: Locations::default(),
        address: None,
        timeout_secs: timeout.as_secs(),
        stopped: Vec::new(),
        task: Task::Examine(point.clone()),
    };
    let identities = archive.identities.clone();
    Worker { config: config.clone(), identities, order, reporter: Reporter::none(), can_stop_milvus: false }
}

fn rocksmq_of(config: &Config) -> Option<String> {
    match config.milvus.as_ref()?.queue.as_ref()? {
        QueueConfig::RocksMq { path } => Some(path.display().to_string()),
        _ => None,
    }
}
