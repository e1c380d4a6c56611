//! `recover-worker`: executes one task of `recover`, in a container like the agent's.

use std::path::{Path, PathBuf};
use std::time::Duration;

use eyrie_archive::{Revision, TimelineId};
use eyrie_backup::config::Config;
use eyrie_backup::recovery::{self, BucketState, Expected, LiveStore, RecoveredPoint, Replaced};
use eyrie_backup::repository::point_in_time::parse_at_or_label;
use eyrie_backup::repository::{RequestedPoint, When};
use eyrie_backup::restore::{ClusterTarget, CommandLine, Invocation, MemberTarget, Shard};
use eyrie_backup::{Error, ErrorKind, Result};
use eyrie_disk::datadir::DataDirFormat;
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_platform::limits::WORKER_START_LIMIT;
use eyrie_platform::recover::task::{
    Failure, Member, Order, PROTOCOL, Point, RECEIVED, Reply, Restored, StoreFormat, Task, Verified, Written,
};
use eyrie_text::{plural, printable};
use serde_json::{Value, json};

use crate::backup::settings::{Settings, or_found};
use crate::backup::{DONE, Output, invalid};
use crate::progress::{self, Progress};
use crate::utl::cluster::Bootstrap;

#[derive(clap::Args)]
pub(in crate::backup) struct RecoverWorker {
    #[command(flatten)]
    settings: Settings,
}

/// What all tasks need.
pub(super) struct Worker {
    pub(super) config: Config,
    pub(super) identities: Identities,
    pub(super) order: Order,
    pub(super) reporter: Reporter,
    /// Otherwise a store that rejects the login may hide a running Milvus.
    pub(super) can_stop_milvus: bool,
}

impl RecoverWorker {
    /// The exit code is 0 whenever there is a reply.
    pub(in crate::backup) async fn run(self) -> i32 {
        let result = async { self.open()?.execute().await }.await;
        progress::json(&Reply { eyrie_recover: result.map_err(|error| failure(&error)) });
        DONE
    }

    fn open(&self) -> Result<Worker> {
        let order = read_order()?;
        eprintln!("{RECEIVED}");

        let mut config = self.settings.config()?;
        let text = self.settings.config_file().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default();
        order
            .locations
            .check(&text)
            .map_err(|error| invalid(error.cause().to_owned()).advise(error.next_step().to_owned()))?;
        if let Some(section) = &mut config.milvus {
            section.address = section.address.take().or_else(|| order.address.clone());
        }
        let given = if order.keys.is_empty() { Identities::default() } else { Identities::parse(&order.keys)? };
        let identities = or_found(given, &config);
        Ok(Worker {
            config,
            identities,
            order,
            can_stop_milvus: true,
            reporter: Progress::new("recover", Output::Text).reporter(),
        })
    }
}

impl Worker {
    async fn execute(&self) -> Result<Value> {
        Ok(match &self.order.task {
            Task::Examine(point) => json!(self.examine(point).await?),
            Task::InspectMember { data_dir } => json!(recovery::has_store(Path::new(data_dir))),
            Task::WatchArchive => json!(recovery::find_writer(&self.config).await?),
            Task::ArchiveRows => {
                json!(recovery::archive_rows(&self.config, &self.order.root, self.timeout()).await.err())
            }
            Task::Heal { label } => json!(self.heal(label).await?),
            Task::CopyShare { point, label, number, count } => {
                let share: Shard = format!("{number}/{count}").parse().map_err(|cause: String| invalid(cause))?;
                let objects_copied = match point {
                    Some(point) => self.point(point)?.restore_share(share, label).await?,
                    None => recovery::heal_share(&self.config, &self.identities, label, share, &self.reporter).await?,
                };
                eprintln!("copied {}", plural(objects_copied, "object"));
                json!(Written { objects_copied, ..Written::default() })
            }
            Task::RestoreData { point, label, follows_shares } => {
                json!(written(self.point(point)?.restore_data(label, *follows_shares).await?))
            }
            Task::RestoreMember { point, label, member, cluster, format, replay } => {
                let replay = replay.clone().map(serde_json::from_value).transpose();
                let replay = replay
                    .map_err(|cause| invalid(format!("the journal is damaged: {cause}")).advise("add --start-over"))?;
                let target = cluster_target(member, cluster, label, *format)?;
                json!(written(self.point(point)?.restore_member(target, replay, label).await?))
            }
            Task::AwaitStore { revision } => {
                let awaited = recovery::await_store(&self.config, Revision(*revision), self.timeout()).await;
                awaited.map_err(|why| invalid(format!("the store does not serve the restored data: {why}")))?;
                Value::Null
            }
            Task::Verify(point) => json!(self.verify(point.as_ref()).await?),
        })
    }

    /// A point in time that the user has confirmed.
    pub(super) fn point(&self, point: &Point) -> Result<RecoveredPoint<'_>> {
        let at = point.at.as_deref().map(parse_at_or_label).transpose().map_err(invalid)?;
        let typed = point.at.iter().flat_map(|at| ["--at".to_owned(), at.clone()]);
        let command_line = CommandLine::new("recover", self.order.flags.iter().cloned().chain(typed));
        Ok(RecoveredPoint {
            config: &self.config,
            identities: &self.identities,
            point: RequestedPoint {
                when: at.map_or(When::Default, When::Named),
                timeline: point.timeline.map(TimelineId),
            },
            is_partial: point.is_partial,
            keeps_queue: point.keeps_queue,
            rocksmq: point.rocksmq.as_ref().map(PathBuf::from),
            is_beside: point.is_beside,
            is_in_bucket: point.is_in_bucket,
            invocation: Invocation { accepts_loss: true, ..Invocation::new(&self.config, command_line) },
            reporter: &self.reporter,
        })
    }

    async fn heal(&self, label: &str) -> Result<Written> {
        let (report, kept_objects) =
            recovery::heal_bucket(&self.config, &self.identities, label, &self.reporter).await?;
        if !report.healed {
            let cause = format!("the archive cannot repair Milvus's bucket: {}", report.lines().join(" "));
            return Err(Error::new(ErrorKind::ObjectsMissing, cause)
                .advise("to go back to the newest complete point in time, add --start-over --at latest"));
        }
        Ok(Written { objects_copied: report.files_copied, kept_objects, ..Written::default() })
    }

    async fn verify(&self, point: Option<&Point>) -> Result<Verified> {
        // An embedded store starts with Milvus.
        let _ = recovery::await_store(&self.config, Revision(0), self.timeout()).await;

        let mut verified = Verified::default();
        let mut collections = match point {
            Some(point) => {
                let plan = self.point(point)?.plan_afterwards().await?;
                verified.failed.extend(
                    plan.not_restored.iter().filter(|line| point.is_partial && line.contains(" lacks ")).cloned(),
                );
                Expected::of_plan(&plan)
            }
            None => LiveStore::read(&self.config, &self.order.root).await?.collections(),
        };
        verified.failed.extend(self.find_damage().await);

        // Those that lack objects never load.
        let lacks_objects = |line: &String, one: &Expected| {
            [" lacks ", " cannot load"].iter().any(|words| line.starts_with(&format!("{}{words}", one.name)))
        };
        collections.retain(|one| !verified.failed.iter().any(|line| lacks_objects(line, one)));

        match recovery::check_collections(&self.config, &collections, self.timeout(), &self.reporter).await {
            Ok(results) => {
                for (collection, result) in collections.iter().zip(results) {
                    let name = printable(collection.name.to_string());
                    match result {
                        Ok(searched) => verified.passed.push(format!("{name}: {}", describe(collection, &searched))),
                        Err(why) => verified.failed.push(format!("{name}: {why}")),
                    }
                }
            }
            Err(why) => {
                verified.failed.push(why);
                return Ok(verified);
            }
        }

        if point.is_some_and(|point| point.is_beside) {
            return Ok(verified);
        }
        let revision = LiveStore::read(&self.config, &self.order.root).await?.revision();
        match recovery::await_backup(&self.config, revision, true, self.timeout()).await {
            Ok(()) => verified.passed.push(format!("the backup continues, and has revision {revision}")),
            Err(why) => verified.failed.push(format!("the backup does not continue: {why}")),
        }
        Ok(verified)
    }

    /// Milvus counts the rows of a collection that is not loaded without looking at its files.
    async fn find_damage(&self) -> Vec<String> {
        match BucketState::read(&self.config).await {
            Ok(BucketState::Checked(report)) => report.damaged.iter().map(ToString::to_string).collect(),
            Ok(BucketState::Missing) => vec!["Milvus's bucket does not exist".to_owned()],
            Err(error) => vec![format!("Milvus's bucket cannot be checked: {}", error.what())],
        }
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(self.order.timeout_secs)
    }
}

/// Leaves out advice for a flag that only `restore` has.
pub(super) fn own_warnings(warnings: &[String]) -> Vec<String> {
    warnings.iter().map(|warning| warning.split(". To try it, run").next().unwrap_or_default().to_owned()).collect()
}

pub(super) fn failure(error: &Error) -> Failure {
    Failure { what: error.what(), next: error.next_step().to_owned() }
}

/// Reads the order. A worker whose command was killed before it sent one must end by itself.
fn read_order() -> Result<Order> {
    let (sender, receiver) = std::sync::mpsc::sync_channel(1);
    std::thread::spawn(move || sender.send(std::io::stdin().lines().next()));
    let Ok(Some(Ok(line))) = receiver.recv_timeout(WORKER_START_LIMIT) else {
        return Err(invalid("the worker has got no order").advise("run `eyrie backup recover` again"));
    };

    // The parser's error could quote the key.
    serde_json::from_str::<Order>(&line).ok().filter(|order| order.protocol == PROTOCOL).ok_or_else(|| {
        invalid(format!("the agent's image has eyrie {}, which cannot read this order", env!("CARGO_PKG_VERSION")))
            .advise("use the same release of eyrie here and in the agent's image")
    })
}

fn cluster_target(member: &Member, cluster: &str, token: &str, format: StoreFormat) -> Result<ClusterTarget> {
    let bootstrap = Bootstrap::new(&member.name, cluster, &member.peer_urls, token).map_err(invalid)?;
    let target = MemberTarget {
        name: member.name.clone(),
        member: bootstrap.me,
        data_dir: (&member.data_dir).into(),
        wal_dir: None,
    };
    Ok(ClusterTarget {
        cluster: bootstrap.cluster,
        initial_members: bootstrap.members,
        write: vec![target],
        folder: None,
        format: if format == StoreFormat::Etcd { DataDirFormat::Etcd } else { DataDirFormat::Eyrie },
    })
}

fn written(replaced: Replaced) -> Written {
    let Replaced { plan, replay, objects_copied, moved, kept_objects, lost, warnings } = replaced;
    Written {
        metadata: Some(Restored {
            revision: plan.revision.0,
            time: plan.at_ms.to_string(),
            rows_until: plan.rows.as_ref().map(|rows| rows.until_ms.to_string()),
            final_revision: plan.final_revision.0,
            digest: plan.restored_digest.blake3,
        }),
        replay: replay.map(|replay| json!(replay)),
        objects_copied,
        moved: moved.iter().map(|path| path.display().to_string()).collect(),
        kept_objects,
        lost,
        warnings: own_warnings(&warnings),
    }
}

fn describe(expected: &Expected, searched: &eyrie_milvus_backup::client::search::Searched) -> String {
    let known = match expected.deletes {
        0 => expected.rows.to_string(),
        deletes => format!("{} to {}", expected.rows.saturating_sub(deletes), expected.rows),
    };
    let is_known = (expected.rows.saturating_sub(expected.deletes)..=expected.rows).contains(&searched.rows);
    let newer = if is_known { "" } else { ", and unflushed or later writes" };
    let search = match searched.results {
        Some(count) => format!("a search has {}", plural(count as u64, "result")),
        None if searched.loaded => "it has no dense vectors to search".to_owned(),
        None => "it is not loaded, so only flushed rows were counted".to_owned(),
    };
    format!("{} (expected: {known}{newer}); {search}", plural(searched.rows, "row"))
}
