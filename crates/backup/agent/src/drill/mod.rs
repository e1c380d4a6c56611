//! Restore drill: restores into a temporary directory, starts a store on the result, and measures RPO and RTO.
//!
//! ```text
//! restore (temporary) ─▶ start store ─▶ compare digest ─▶ check every object ─▶ the user's command ─▶ DrillReport
//! ```
//! The RTO is the time until the store responds, and an estimate for the objects from the rate at which a sample was read.
//!
//! With a command that starts Milvus, the point in time is opened instead of restored, and every collection is searched.
//! After a successful restore, the archive is compared with the running Milvus ([`compare`]).
//!
//! Changes nothing outside the temporary directory, but holds its point with a lease. Problems of the backup are in the report; an error means that the
//! drill itself could not run.

mod milvus;
mod objects;
mod report;
mod scheduled;
mod store;

use eyrie_object_storage::ids;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use async_recursion::async_recursion as boxed;
use eyrie_archive::config::Config;
use eyrie_archive::findings::Remedy;
use eyrie_archive::findings::Warning;
use eyrie_archive::running_backup::is_backup_running;
use eyrie_archive::scratch::Scratch;
use eyrie_archive::{Archive, RequestedPoint, Result};
use eyrie_capture::maintenance::requests;
use eyrie_capture::maintenance::verify::accepted;
use eyrie_catalog::assessment::{Evidence, Finding, Judge, Limits, assess};
use eyrie_catalog::record::{DrillCheck, DrillScope};
use eyrie_catalog::{
    Catalog, Damage, EndBound, PointInTime, Reading, RestoreRequest, Revision, Scope, Seq, UnixMillis,
};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter;
use eyrie_restore::collection::compare::advise_on_unresolved;
use eyrie_restore::collection::{self, compare};
use eyrie_restore::limits::BUMP_REVISION;
use eyrie_restore::open::{self, MEMBER_NAME, OpenRequest, OpenedDirectory};
use eyrie_restore::render::{Operation, Renderer};
use eyrie_restore::whole::{
    self, Changes, ClusterTarget, Digest, InstanceSelection, Invocation, MetadataTarget, ObjectMode, ObjectsTarget,
    PreparedRestore, QueueTarget, Request, RestoreReport, Rpo,
};
use eyrie_text::Remedial;

pub use self::milvus::{MilvusCommand, MilvusReport};
pub(crate) use self::milvus::{check_answers, count_given_rows};
use self::objects::NeededObjects;
pub use self::report::{CommandReport, DrillReport};
use self::store::{Group, Store};
use crate::assessment::{Advisor, describe};
use crate::error::AgentError;
use crate::limits::{DRILL_CACHE_LEN, DRILL_COMMAND_LIMIT};

/// The folder of the rebuilt message queue.
const QUEUE: &str = "rocksmq";

/// Options of a drill.
#[derive(Debug, Clone)]
pub struct DrillRequest {
    /// The point in time.
    pub point: RequestedPoint,
    /// Whether the point stands for the newest point in time, although it may name a revision.
    pub is_of_newest: bool,
    /// The limits by which a drill of the newest point in time also assesses the backup.
    pub limits: Limits,
    /// The server program, normally this executable. It is called with `serve` and etcd's flags.
    pub program: PathBuf,
    /// Directory for the store and temporary files, with space for three times the metadata.
    pub scratch: PathBuf,
    /// Read every byte of every object; otherwise check that each exists, and read a sample.
    pub read_data: bool,
    /// Where to restore objects for a command that needs them; `None` checks them in the archive.
    pub objects_to: Option<ObjectsTarget>,
    /// The user's check, passed to `sh -c`. `drill --help` lists its environment variables.
    pub command: Option<String>,
    /// Starts a Milvus on the point in time, without a copy of its objects. Excludes `objects_to`.
    pub milvus: Option<MilvusCommand>,
    /// Whether the private key is another file than the agent's.
    pub has_own_key: bool,
    /// The configuration whose running Milvus is compared with the newest state of the archive.
    pub compare_with: Option<Config>,
    /// Time limit of the command, of the start of Milvus, and of each collection in it.
    pub command_limit: Duration,
    /// The command and the configuration behind the drill.
    pub invocation: Invocation,
}

impl DrillRequest {
    /// A drill of the latest point in time with default options.
    pub fn new(program: PathBuf, scratch: PathBuf) -> Self {
        Self {
            point: RequestedPoint::default(),
            is_of_newest: true,
            limits: Limits::default(),
            program,
            scratch,
            read_data: false,
            objects_to: None,
            command: None,
            milvus: None,
            has_own_key: false,
            compare_with: None,
            command_limit: DRILL_COMMAND_LIMIT,
            invocation: Invocation { renderer: Renderer::untyped(Operation::Drill, &[]), ..Invocation::default() },
        }
    }
}

/// Runs a drill.
///
/// # Errors
/// The archive can't be read, or the temporary directory failed. Problems of the backup are in the report.
#[boxed(?Send)]
pub async fn drill(archive: &Archive, request: &DrillRequest, reporter: &Reporter) -> Result<DrillReport> {
    let began = Instant::now();
    let archive = &archive.as_it_is();
    let Reading { catalog, damage, .. } = archive.read_catalog().await?;
    let damage = accepted::leave_out(archive, &catalog, damage).await?;
    let scratch = Scratch::make(&request.scratch, "eyrie-drill-")?.with_cleaner();

    let drill = Drill { archive, request, reporter, catalog: &catalog, scratch: &scratch, began };
    let mut report = DrillReport::default();
    let ended = match &request.milvus {
        Some(command) => drill.run_with_milvus(command, &mut report).await,
        None => drill.run(&mut report).await,
    };

    if let Err(problem) = ended {
        let (what, remedy) = problem.split();
        report.wrong.push(what);
        report.remedy = remedy;
    }
    if report.full.is_none() {
        drill.name_attempt(&mut report);
    }
    drill.compare_with_milvus(&mut report).await;
    archive.release_holds().await;
    report.has_passed = report.wrong.is_empty();
    if report.find_unresolved().is_some() {
        report.remedy = Some(advise_on_unresolved().into());
    }
    report.next = report.remedy.as_ref().and_then(Remedial::to_advice).map(|advice| advice.on(&archive.flags));
    report.scope = Some(drill.describe_scope(&report));
    drill.add_open_findings(&damage, &mut report);
    report.took_ms = millis(began.elapsed());
    Ok(report)
}

/// A drill under way.
struct Drill<'a> {
    archive: &'a Archive,
    request: &'a DrillRequest,
    reporter: &'a Reporter,
    catalog: &'a Catalog,
    scratch: &'a Scratch,
    began: Instant,
}

impl Drill<'_> {
    /// Restores, starts a store and checks it. Returns a problem that ends the drill; adds all others to the report.
    async fn run(&self, report: &mut DrillReport) -> Result<(), AgentError> {
        let data_dir = self.scratch.path().join("store");
        let request = self.restore_request(data_dir.clone());
        let prepared = whole::prepare(self.archive, request, whole::Clearance::PrivateTargets, self.reporter).await?;
        let objects = self.begin(&prepared, report).await;
        let prepared = if self.request.objects_to.is_some() { prepared } else { prepared.without_copies() };
        let restored = prepared.run_without_lease(self.reporter).await?;
        let store = self.start_store(data_dir, &restored, report).await?;
        self.check_objects(objects, report).await;
        let queue = report.rows.as_ref().map(|_| self.scratch.path().join(QUEUE).display().to_string());
        self.run_command(&store, restored.revision, vec![("EYRIE_QUEUE".into(), queue.unwrap_or_default())], report)
            .await?;
        store.process.stop().await;
        Ok(())
    }

    /// Like `run`, but on an opened point in time, with a Milvus.
    async fn run_with_milvus(&self, command: &MilvusCommand, report: &mut DrillReport) -> Result<(), AgentError> {
        let mut archive = self.archive.clone();
        self.scratch.path().clone_into(&mut archive.scratch);
        let directory = OpenedDirectory::kept(&self.scratch.path().join("opened"))?;
        let request = OpenRequest {
            point: self.request.point,
            which: InstanceSelection::Archived,
            objects_from: None,
            same_queue_type: false,
            partial: false,
            checks_later: false,
            disable_auth: true,
            invocation: self.request.invocation.clone(),
        };
        let prepared = request.prepare(&archive, &directory, self.reporter).await?;
        let objects = self.begin(&prepared.restore, report).await;
        let no_milvus = || AgentError::Mismatch("this point in time has no Milvus metadata".into());
        let expected = prepared.restore.plan().milvus.first().cloned().ok_or_else(no_milvus)?;
        self.reporter.step("counting the rows in the archive");
        let counts = collection::count_restored_rows(&archive, prepared.restore.plan()).await?;
        let restored = prepared.write(&directory, self.reporter).await?;
        let opened = open::Opened::resume(directory, &archive, DRILL_CACHE_LEN).await?;
        let store = self.start_store(opened.store(), &restored, report).await?;
        self.reporter.step("starting Milvus");
        report.failed_checks.insert(DrillCheck::Milvus);
        let (mut running, listener, access) = self.start_milvus(command, &opened, &store).await?;
        let checks = async {
            let replayed = report.rows.as_ref().map(|rows| &rows.collections[..]).unwrap_or_default();
            let searched = report.milvus.insert(MilvusReport::default());
            self.search_all(command, &mut running, (&expected, replayed, &counts), searched).await?;
            report.failed_checks.remove(&DrillCheck::Milvus);
            self.run_command(&store, restored.revision, running.variables.clone(), report).await
        };
        let checked = tokio::select! {
            checked = checks => checked,
            never = opened.serve(listener, access, self.reporter.clone()) => match never {},
        };
        tokio::join!(running.process.stop(), self.check_objects(objects, report));
        store.process.stop().await;
        checked
    }

    /// What a later drill must repeat after a failure, or what this one has repeated.
    fn describe_scope(&self, report: &DrillReport) -> DrillScope {
        let request = self.request;
        let made = [
            (DrillCheck::ReadData, request.read_data),
            (DrillCheck::Command, request.command.is_some()),
            (DrillCheck::Milvus, request.milvus.is_some()),
        ];
        let made = made.into_iter().filter_map(|(check, is_made)| is_made.then_some(check));
        let is_failure = !report.has_passed || report.find_unresolved().is_some();
        let timeline = self.catalog.resolve(self.asked()).map(|point| point.timeline);
        let current = self.catalog.current();
        let timeline = report.timeline.or(timeline.ok()).unwrap_or(current.id);
        let names_newest = timeline == current.id && report.revision == current.newest_revision();
        let agent_host = self.catalog.agent_report().and_then(|report| ids::host_and_pid(&report.agent));
        DrillScope {
            timeline,
            // a difference from the running Milvus is about the newest point in time, whichever one was restored
            is_newest: request.is_of_newest || is_failure && (report.has_passed || names_newest),
            checks: made.filter(|check| !is_failure || report.failed_checks.contains(check)).collect(),
            archive_bytes: self.catalog.totals().bytes,
            milvus_releases: report.milvus_releases.clone(),
            has_doubt: report.has_doubt(),
            is_uncompared: report.is_uncompared(),
            is_without_milvus: request.compare_with.is_none(),
            recipients: Some(self.catalog.sealed_to().to_vec()),
            is_elsewhere: request.has_own_key && agent_host.is_some_and(|(host, _)| host != ids::host()),
            is_copied: false,
            advice: report
                .remedy
                .as_ref()
                .filter(|one| !matches!(one, Remedy::Worded(_)))
                .and_then(Remedial::to_advice),
        }
    }

    /// A restore that passes its test does not show that the backup is OK: it may have stopped short of lost data.
    fn add_open_findings(&self, damage: &[Damage], report: &mut DrillReport) {
        if !report.has_passed {
            return;
        }
        let Some(drilled) = report.record() else { return };
        let catalog = self.catalog.clone().with_drill(&drilled);
        let start = catalog.checkpoint().map_or(Seq::FIRST, |link| link.seq);
        let damage: Vec<Damage> = damage.iter().filter(|one| one.is_read_from(start)).cloned().collect();
        let assessment = assess(&Evidence::of_catalog(&catalog, &damage), &self.request.limits, UnixMillis::now());

        let advisor = Advisor {
            flags: &self.archive.flags,
            has_source: self.request.invocation.has_source,
            is_backup_running: is_backup_running(&catalog),
            is_replica: catalog.replica().is_some(),
        };
        if self.request.is_of_newest {
            // The drill reports its own doubt.
            for finding in
                assessment.findings_for(Judge::Backup).filter(|one| !matches!(one, Finding::NotUnderstood(_)))
            {
                report.wrong.push(format!("{}. Next: {}", describe(finding), advisor.advise(finding)));
            }
        }
        report.ok = report.wrong.is_empty() && !report.has_doubt() && !report.is_uncompared();
    }

    /// Compares the collections whose turn it is. A drill that does not passes the turn on unchanged.
    async fn compare_with_milvus(&self, report: &mut DrillReport) {
        report.turn = compare::read_turn(self.catalog);
        let (Some(config), true) = (&self.request.compare_with, report.wrong.is_empty()) else { return };

        let mut archive = self.archive.clone();
        self.scratch.path().clone_into(&mut archive.scratch);
        let comparison =
            compare::compare(config, &archive, report.turn.take().unwrap_or_default(), self.reporter).await;

        report.wrong = comparison.list_problems();
        report.remedy = comparison.advice().map(Remedy::Step);
        report.turn = Some(comparison.turn.clone());
        report.comparison = Some(comparison);
    }

    /// Holds the planned point, adds what the plan says to the report, and returns the objects to check.
    async fn begin(&self, prepared: &PreparedRestore, report: &mut DrillReport) -> NeededObjects {
        let plan = prepared.plan();
        self.archive.hold_all(&[(plan.timeline, plan.revision)], self.reporter).await;

        (report.revision, report.at_ms, report.full) = (Some(plan.revision), Some(plan.at_ms), Some(prepared.full()));
        report.timeline = Some(plan.timeline);
        report.milvus_releases = plan.milvus.iter().flat_map(|milvus| milvus.versions.clone()).collect();
        report.metadata_bytes = plan.read_bytes;
        report.warnings.clone_from(&plan.warnings);
        report.rows.clone_from(&plan.rows);

        let has_objects = self.catalog.timeline(plan.timeline).is_some_and(|line| line.source.objects);
        let rpo = Rpo { rows_ms: plan.rpo.rows_ms.filter(|_| has_objects), ..plan.rpo.clone() };
        if plan.rpo.rows_ms.is_some() && !has_objects {
            report.warnings.push(Warning::OnlyMetadata);
        }
        report.rpo_ms = Some(rpo.metadata_ms);
        report.rows_rpo_ms = rpo.rows_ms;
        report.rpo = Some(rpo);
        NeededObjects::of(prepared)
    }

    /// Names the point in time of a drill that has failed without a plan, so that the failure can be recorded. A point
    /// that was never archived, or a forgotten private key, says nothing about the backup.
    fn name_attempt(&self, report: &mut DrillReport) {
        let is_latest = self.request.point.at() == PointInTime::Latest && self.request.point.timeline.is_none();
        let attempt = match self.catalog.resolve(self.asked()) {
            Ok(point) => match point.stop {
                EndBound::Revision(revision) | EndBound::Time { first: revision, .. } => {
                    Some((point.full.seq, revision))
                }
            },
            Err(_) if is_latest => self.catalog.fulls().last().map(|(_, full)| (full.seq, full.taken.revision)),
            Err(_) => None,
        };
        report.lacks_key = self.archive.identities.is_empty() && !self.catalog.sealed_to().is_empty();
        if let Some((full, revision)) = attempt
            && !report.lacks_key
        {
            report.full = Some(full);
            report.revision = Some(revision);
        }
    }

    /// The request for the metadata of the point in time.
    fn asked(&self) -> RestoreRequest {
        self.request.point.with_scope(Scope::MetadataOnly)
    }

    /// Starts a store, and compares its keys with the restored ones.
    async fn start_store(
        &self,
        data_dir: PathBuf,
        restored: &RestoreReport,
        report: &mut DrillReport,
    ) -> Result<Store, AgentError> {
        report.restore_ms = Some(millis(self.began.elapsed()));
        self.reporter.step("starting a temporary metadata store on the restored data");
        let store = Store::open(&self.request.program, &data_dir, self.scratch).await?;
        report.store_ms = Some(millis(self.began.elapsed()));
        report.rto_ms = report.store_ms;
        self.reporter.step("checking the restored keys");
        let served = Digest::read(&store.source, restored.final_revision).await?;
        if served.as_ref() != Some(&restored.restored_digest) {
            let found = served.as_ref().map_or("nothing".into(), ToString::to_string);
            report
                .wrong
                .push(format!("the restored metadata store has {found}, but should have {}", restored.restored_digest));
        }
        report.digest = served;
        Ok(store)
    }

    /// Runs the user's check, if there is one, with these further variables.
    async fn run_command(
        &self,
        store: &Store,
        revision: Revision,
        mut variables: Vec<(String, String)>,
        report: &mut DrillReport,
    ) -> Result<(), AgentError> {
        let Some(command) = &self.request.command else { return Ok(()) };
        self.reporter.step("running the command");
        let endpoint = format!("http://{}", store.address);
        let own = [
            ("EYRIE_ENDPOINT", endpoint.clone()),
            ("ETCDCTL_ENDPOINTS", endpoint),
            ("ETCDCTL_API", "3".into()),
            ("EYRIE_REVISION", revision.to_string()),
            ("EYRIE_BUCKET", self.request.objects_to.as_ref().map(|to| to.bucket.to_string()).unwrap_or_default()),
        ];
        variables.extend(own.map(|(name, value)| (name.to_owned(), value)));
        let started = Group::start("command", command, &variables, self.scratch);
        let started = started.map_err(|error| AgentError::other(error).context("cannot start the command"))?;
        let ran = started.finish(self.request.command_limit).await;
        if ran.code != Some(0) {
            let how = ran.code.map_or("was killed at its time limit".into(), |code| format!("exited with code {code}"));
            report.wrong.push(format!("the command {how}"));
            report.failed_checks.insert(DrillCheck::Command);
        }
        report.command = Some(ran);
        Ok(())
    }

    /// A restore to one member, with all objects if the archive has objects.
    fn restore_request(&self, data_dir: PathBuf) -> Request {
        let request = self.request;
        let catalog = self.catalog;
        let timeline = catalog.resolve(self.asked()).ok().and_then(|point| catalog.timeline(point.timeline));
        let timeline = timeline.unwrap_or_else(|| catalog.current());
        let nowhere = || ObjectsTarget { bucket: Bucket::memory(), at: None, from: None, into_existing: false };
        let objects = match timeline.source.objects {
            true => ObjectMode::Restore(request.objects_to.clone().unwrap_or_else(nowhere)),
            false => ObjectMode::Skip,
        };
        Request {
            point: request.point,
            metadata: Some(MetadataTarget::Members(ClusterTarget::single(MEMBER_NAME, data_dir))),
            objects,
            shard: None,
            changes: Some(Changes {
                queue: QueueTarget::Private(self.scratch.path().join(QUEUE)),
                ..Changes::default()
            }),
            bump_revision: BUMP_REVISION,
            partial: false,
            scratch: self.scratch.path().to_owned(),
            disable_auth: true,
            invocation: request.invocation.clone(),
        }
    }
}

/// Records the result of a drill in the catalog, through the running backup if there is one. A replica is left
/// unchanged.
///
/// # Errors
/// The archive can't be written, or its catalog is damaged.
#[boxed]
pub async fn record(archive: &Archive, report: &DrillReport) -> Result<()> {
    let records = report.records();
    // a record could take the place of a lost one
    if records.is_empty() || archive.read_catalog().await?.whole_but_checkpoints()?.replica().is_some() {
        return Ok(());
    }
    requests::record_without_pinning(archive, records).await
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
