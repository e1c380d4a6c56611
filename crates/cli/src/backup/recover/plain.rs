//! `recover` for a Milvus that runs as plain processes, and for an empty machine. It ends with the commands that start
//! what it has restored.

use std::path::{Path, PathBuf};

use eyrie_archive::{TimelineId, UnixMillis};
use eyrie_backup::capture::snapshot::MilvusBucket;
use eyrie_backup::config::Config;
use eyrie_backup::limits::BUMP_REVISION;
use eyrie_backup::recovery::{self, ArchiveState};
use eyrie_backup::repository::Archive;
use eyrie_backup::repository::point_in_time::parse_at_or_label;
use eyrie_backup::repository::{RequestedPoint, When};
use eyrie_backup::restore::{
    Changes, ClusterTarget, MetadataTarget, ObjectMode, ObjectsTarget, OldQueue, OldQueueUse, QueueTarget, Request,
    RestorePlan,
};
use eyrie_backup::{Error, ErrorKind, Result};
use eyrie_disk::datadir::DataDirFormat;
use eyrie_platform::init::Locations;
use eyrie_platform::recover::task::{Order, PROTOCOL, Point, Preview, StoreFormat, Task};
use eyrie_platform::recover::{Diagnosis, Options, diagnose_plain};
use serde_json::json;

use super::Recover;
use super::worker::Worker;
use crate::backup::restore::{new_token, single_member};
use crate::backup::settings::{identities, open_archive};
use crate::backup::{DONE, FAILED, Output, invalid, whole};
use crate::progress::Progress;

/// The new data directory, unless the user names one.
const DATA_DIR: &str = "restored-etcd";

impl Recover {
    /// An error means that this command has changed nothing.
    pub(super) async fn recover_plain(&self) -> Result<i32> {
        let options = self.options().map_err(convert)?;
        let (config, archive) = self.settings.archive_with(&identities(&self.identity)?)?;
        let state = ArchiveState::read(&config).await?;
        let config = self.complete(config, &archive, state.last_used).await?;
        let archive = open_archive(&config, &archive.identities)?;

        let root = config.milvus_root().map(str::to_owned).or(state.root).unwrap_or_else(|| "by-dev".to_owned());
        let point = Point {
            at: options.absolute_at.clone(),
            timeline: self.timeline,
            is_partial: self.partial,
            keeps_queue: self.keep_queue,
            rocksmq: rocksmq_of(&config),
            ..Point::default()
        };
        let worker = self.start_worker(config, &archive, &root, &options, &point);
        let findings = worker.examine(&point).await?;

        let (diagnosis, warnings) = diagnose_plain(&findings, &root, &options).map_err(convert)?;
        match diagnosis {
            Diagnosis::Intact => Ok(self.report_intact(findings.live.map_or(0, |live| live.collections.len()))),
            Diagnosis::Objects(lines) => self.heal(&worker, &lines).await,
            Diagnosis::Restore(reason, preview) => {
                let mut request = self.request(&worker.config, &archive, &options, &preview).await?;
                request.invocation.warnings = warnings;
                // the restore then goes back by itself, and says so
                if point.at.is_none() && self.timeline.is_none() && state.loss.is_some_and(|loss| loss.is_lost_store())
                {
                    request.point = RequestedPoint::default();
                }
                let mut context = format!("A restore is needed, because {reason}.\n");
                context += match findings.live {
                    Ok(_) => "Stop that store before you start the restored one.\n\n",
                    Err(_) => "If it only needs to be started, do that instead.\n\n",
                };
                self.print_text(&context);

                let confirm = |plan: &RestorePlan| {
                    if !self.yes {
                        self.print_text(&format!("{}\n", whole::describe(plan)));
                    }
                    self.confirm().map_err(convert)
                };
                Ok(whole::run(&archive, request, if self.dry_run { None } else { Some(&confirm) }, self.output).await)
            }
        }
    }

    /// On an empty machine, the archive says where Milvus had its data.
    async fn complete(&self, config: Config, archive: &Archive, timeline: TimelineId) -> Result<Config> {
        if config.milvus.is_some() {
            return Ok(config);
        }
        let catalog = archive.read_catalog().await?.catalog;
        let timeline = self.timeline.map_or(timeline, TimelineId);
        match archive.read_setup(&catalog, timeline, UnixMillis(i64::MAX)).await? {
            Some(setup) => setup.config_for_restore(&config.archive),
            None => Err(invalid("neither a configuration nor the archive says where Milvus had its data").advise(
                "name the targets yourself: `eyrie backup restore --data-dir NEW --to-bucket ADDRESS`, with the same --archive",
            )),
        }
    }

    fn start_worker(&self, config: Config, archive: &Archive, root: &str, options: &Options, point: &Point) -> Worker {
        let order = Order {
            protocol: PROTOCOL,
            keys: String::new(),
            flags: options.flags.clone(),
            root: root.to_owned(),
            locations: Locations::default(),
            address: None,
            timeout_secs: options.timeout.as_secs(),
            task: Task::Examine(point.clone()),
        };
        if self.output == Output::Text {
            eprintln!("examining the store, the bucket, the queue and the archive");
        }
        let reporter = eyrie_object_storage::progress::Reporter::none();
        Worker { config, identities: archive.identities.clone(), order, reporter, can_stop_milvus: false }
    }

    async fn heal(&self, worker: &Worker, lines: &[String]) -> Result<i32> {
        let text = format!(
            "Lost: objects. The metadata and the message queue stay as they are.\n  {}\n\n",
            lines.join("\n  ")
        );
        self.print(&json!({"event": "plan", "plan": {"summary": lines, "steps": ["heal"]}}), &text);
        if self.dry_run {
            self.print_text("Nothing was changed.\n");
            return Ok(DONE);
        }
        self.confirm().map_err(convert)?;

        let (progress, label) =
            (Progress::new("recover", self.output), format!("before-recover-{}", UnixMillis::now().seconds()));
        let healed = recovery::heal_bucket(&worker.config, &worker.identities, &label, &progress.reporter()).await;
        progress.finish();
        let (report, _) = match healed {
            Ok(healed) => healed,
            Err(error) => return Ok(crate::backup::print_error(self.output, &error, FAILED)),
        };
        let next = match report.healed {
            true => "1. Restart Milvus, so that it loads the files again.",
            false => "1. To go back to the newest complete point in time, stop Milvus and run this with --at latest.",
        };
        self.print(
            &json!({"event": "done", "done": report}),
            &format!("{}\n\nNext:\n{next}\n", report.lines().join("\n")),
        );
        Ok(if report.healed { DONE } else { FAILED })
    }

    /// The restore of the previewed point to where Milvus had its objects and its queue.
    async fn request(
        &self,
        config: &Config,
        archive: &Archive,
        options: &Options,
        preview: &Preview,
    ) -> Result<Request> {
        let at = preview.fixed_at.as_ref().or(options.absolute_at.as_ref()).map(|at| parse_at_or_label(at));
        let when = at.transpose().map_err(invalid)?.map_or(When::Default, When::Named);

        let section = config.milvus.as_ref().ok_or_else(|| invalid("the configuration has no section `milvus`"))?;
        let MilvusBucket { bucket, objects_at, .. } = MilvusBucket::open(section)?;
        let target =
            ObjectsTarget { bucket, at: Some(objects_at.clone()), from: Some(objects_at), into_existing: true };

        // Eyrie can adopt a directory of etcd, so that one serves both.
        let format =
            if options.choice.format == Some(StoreFormat::Eyrie) { DataDirFormat::Eyrie } else { DataDirFormat::Etcd };
        let data_dir = self.data_dir.clone().unwrap_or_else(unused_data_dir);
        let cluster = ClusterTarget { format, ..single_member(&data_dir, &new_token(archive).await?)? };

        let changes = Changes {
            queue: section.queue.clone().map_or(QueueTarget::Unspecified, QueueTarget::Configured),
            queue_use: match (self.keep_queue, preview.can_replace_queue) {
                (true, _) => OldQueueUse::Keep,
                (false, true) => OldQueueUse::MoveAside,
                (false, false) => OldQueueUse::Automatic,
            },
            old_queue: OldQueue::of(config)?,
            ..Changes::default()
        };
        Ok(Request {
            point: RequestedPoint { when, timeline: Some(TimelineId(preview.timeline)) },
            metadata: Some(MetadataTarget::Members(cluster)),
            objects: if preview.is_in_bucket { ObjectMode::Check(target) } else { ObjectMode::Restore(target) },
            shard: None,
            changes: Some(changes),
            bump_revision: BUMP_REVISION,
            partial: self.partial,
            scratch: config.temp_dir(),
            disable_auth: false,
            invocation: whole::invocation(&self.settings, config, "recover"),
        })
    }
}

/// The first name that no finished restore has used.
fn unused_data_dir() -> PathBuf {
    let names = (1..).map(|number| if number == 1 { DATA_DIR.to_owned() } else { format!("{DATA_DIR}-{number}") });
    let is_free = |name: &String| !Path::new(name).exists() || MetadataTarget::is_begun_at(Path::new(name));
    let name = names.into_iter().find(is_free).unwrap_or_default();
    std::path::absolute(&name).unwrap_or_else(|_| name.into())
}

fn rocksmq_of(config: &Config) -> Option<String> {
    match config.milvus.as_ref()?.queue.as_ref()? {
        eyrie_backup::config::QueueConfig::RocksMq { path } => Some(path.display().to_string()),
        _ => None,
    }
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn convert(error: eyrie_platform::Error) -> Error {
    Error::new(ErrorKind::Request, error.cause()).advise(error.next_step().to_owned())
}
