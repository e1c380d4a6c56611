//! The worker of a Milvus that runs as plain processes, or no longer anywhere. One restore does all steps that write.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::{Config, QueueConfig};
use eyrie_archive::findings::Warning;
use eyrie_archive::{Archive, Error, RequestedPoint, Result};
use eyrie_catalog::{SourceLoss, TimelineId};
use eyrie_deployment::init::Locations;
use eyrie_deployment::recover::task::{Order, PROTOCOL, Rehearsed, StoredPointChoice, Task};
use eyrie_deployment::recover::{Diagnosis, Host, Options, Step};
use eyrie_object_storage::bucket::Secret;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::limits::BUMP_REVISION;
use eyrie_restore::whole::{
    Changes, ClusterTarget, Invocation, MetadataTarget, ObjectMode, ObjectsTarget, OldQueue, OldQueueUse, QueueTarget,
    Request,
};
use eyrie_source::milvus_bucket::{MilvusBucket, ROOT_DEFAULT};
use eyrie_text::{advice, command};

use super::live::{ArchiveState, open_bucket};
use super::old_topics::OldTopics;
use super::point::parse_point;
use super::signs_of_life::find_data_dir;
use super::stopped::does_milvus_respond;
use super::worker::{Worker, invalid};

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
pub async fn complete_config(
    config: Config,
    archive: &Archive,
    timeline: Option<TimelineId>,
    ask: &dyn Fn(&str) -> Option<Secret>,
) -> Result<Config> {
    if config.milvus.is_some() {
        return Ok(config);
    }
    if let Some(setup) = super::read_last_setup(archive, timeline).await? {
        let described = setup.config_for_restore(&config, ask)?;
        if described.milvus.is_some() {
            return Ok(described);
        }
    }

    let catalog = archive.read_recent_catalog().await?.catalog;
    let has_objects = catalog.timelines().any(|line| line.source.objects);
    Err(refuse_unknown_targets(has_objects))
}

/// The refusal for an archive that does not say where Milvus had its objects.
fn refuse_unknown_targets(has_objects: bool) -> Error {
    if has_objects {
        return invalid("neither a configuration nor the archive says where Milvus had its data").advise(advice!(
            "pass the targets yourself: `{}`",
            command!("restore --data-dir NEW --to-bucket ADDRESS")
        ));
    }
    invalid("this archive contains only keys, and `recover` needs a backup that includes Milvus's objects")
        .advise(advice!("to restore the keys into a new data directory, run `{}`", command!("restore --data-dir NEW")))
}

/// Examines the store, the bucket, the queue and the archive. Changes nothing.
///
/// # Errors
/// One of them cannot be read, or the user must decide.
#[boxed(?Send)]
pub async fn examine_plain(
    config: &Config,
    archive: &Archive,
    options: &Options,
    reporter: &Reporter,
) -> Result<PlainRecovery> {
    let state = ArchiveState::read(config).await?;
    let root = state.choose_root(config);
    let host = Host::new(root, rocksmq_of(config), options);
    let asked = host.requested_point();
    let worker = create_worker(config, archive, root, (&options.flags, options.timeout), &asked);
    let mut findings = Worker { reporter: reporter.clone(), ..worker }.examine_with(&state, &asked).await?;
    if findings.live.is_err() && asked.at.is_none() {
        findings.signs_of_life.data_dir = find_data_dir(&state, archive).await;
    }

    let (reason, preview, journal) =
        match host.plan(&findings, does_milvus_respond(config).await).map_err(super::refuse)? {
            (Diagnosis::Restore(reason, preview), Some(journal)) => (reason, preview, journal),
            (Diagnosis::Objects(lines), _) => return Ok(PlainRecovery::Heal(lines)),
            (Diagnosis::Intact, _) => {
                return Ok(PlainRecovery::Intact(findings.live.map_or(0, |live| live.collections.len())));
            }
            (Diagnosis::Restore(..), None) => return Err(invalid("the restore has no plan")),
        };
    let point = journal.require_point().map_err(super::refuse)?;
    let clears_queue = journal.steps.iter().any(|step| matches!(step, Step::ClearQueue(_)));

    Ok(PlainRecovery::Restore(Box::new(NeededRestore {
        reason,
        does_store_respond: findings.live.is_ok() || findings.signs_of_life.listener.is_some(),
        old_topics: if clears_queue { OldTopics::find(config, &findings, &point, &preview).await } else { None },
        point: choose_point(&asked, &point, state.loss.as_ref())?,
        queue_use: match (point.keeps_queue, preview.can_replace_queue) {
            (true, _) => OldQueueUse::Keep,
            (false, true) => OldQueueUse::MoveAside,
            (false, false) => OldQueueUse::Automatic,
        },
        is_in_bucket: point.is_in_bucket,
        is_partial: point.is_partial,
        warnings: journal.warnings.into_iter().chain(journal.undone).map(Warning::Reported).collect(),
    })))
}

/// Plans a restore of the newest point in time, and changes nothing.
///
/// # Errors
/// No such restore would be possible.
#[boxed(?Send)]
pub async fn rehearse_plain(config: &Config, archive: &Archive) -> Result<Rehearsed> {
    let point = StoredPointChoice {
        at: Some("latest".to_owned()),
        is_rehearsal: true,
        rocksmq: rocksmq_of(config),
        ..StoredPointChoice::default()
    };
    let root = config.milvus_root().unwrap_or(ROOT_DEFAULT);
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
            invocation: Invocation {
                warnings: self.warnings,
                is_old_store_running: self.does_store_respond,
                ..invocation
            },
        })
    }
}

/// The planned point. After a lost store, the restore goes back by itself, and says so.
fn choose_point(
    asked: &StoredPointChoice,
    planned: &StoredPointChoice,
    loss: Option<&SourceLoss>,
) -> Result<RequestedPoint> {
    if asked.at.is_none() && asked.timeline.is_none() && loss.is_some_and(SourceLoss::is_lost_store) {
        return Ok(RequestedPoint::default());
    }
    parse_point(planned)
}

fn create_worker(
    config: &Config,
    archive: &Archive,
    root: &str,
    (flags, timeout): (&[String], Duration),
    point: &StoredPointChoice,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_is_requested_only_for_an_archive_with_objects() {
        for has_objects in [false, true] {
            let next = refuse_unknown_targets(has_objects).next_step(eyrie_text::ArchiveFlags::NONE);
            assert!(next.contains("restore --data-dir NEW"), "{next}");
            assert_eq!(next.contains("--to-bucket"), has_objects, "{next}");
        }
    }
}
