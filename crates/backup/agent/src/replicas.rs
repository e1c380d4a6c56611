//! Keeps the replicas: each on a thread of its own, so that a slow one delays nothing else.
//!
//! A replica is copied at its interval. Beside that, it is verified and expired on the archive's schedules.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use eyrie_archive::config::{Config, ReplicaSection};
use eyrie_archive::progress::Reporter;
use eyrie_archive::wording::plural;
use eyrie_archive::{Archive, Error, ErrorKind, Result, state_file, threads};
use eyrie_capture::maintenance::locks;
use eyrie_capture::maintenance::repair_from::repair_pack_contents;
use eyrie_capture::maintenance::replica::{Copier, CopyReport};
use eyrie_capture::maintenance::verify::slices::{Pass, Slice};
use eyrie_capture::maintenance::verify::{self, CheckDepth, Report};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::progress::Reporter as CopyReporter;
use tokio::sync::Mutex;

use crate::alarms::{ReplicaFacts, ReplicaFailure};
use crate::clock::Now;
use crate::error::AgentError;
use crate::jobs::{Job, JobMemory, choose_sample, verify_slice};
use crate::run::Stopped;
use crate::status::Status;
use crate::time_left::CopyLog;

/// The jobs that also run on replicas, in their order.
const JOBS: [Job; 4] = [Job::Reconcile, Job::Verify, Job::VerifyData, Job::Expire];
/// Interval at which the schedules are checked, and whether the agent is the archive's writer.
const TICK: Duration = Duration::from_secs(1);
/// Pause after a failed job.
const JOB_RETRY_MS: u64 = 300_000;

/// Starts a thread for each replica. They end when the agent is stopped.
///
/// # Errors
/// No thread can be started.
pub(crate) fn start(config: &Config, status: &Arc<Status>, reporter: &Reporter, stopped: &Stopped) -> Result<()> {
    for (position, section) in config.replicas.iter().enumerate() {
        let keeper = ReplicaKeeper {
            config: config.clone(),
            section: section.clone(),
            position,
            status: status.clone(),
            reporter: reporter.clone(),
        };
        let stopped = stopped.clone();

        let no_thread = |cause: std::io::Error| Error::new(ErrorKind::Internal, cause.to_string()).caused_by(cause);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(no_thread)?;
        let run = move || {
            runtime.block_on(async {
                tokio::select! {
                    () = stopped => {}
                    never = keeper.run() => match never {},
                }
            });
        };
        threads::configure("replica").spawn(run).map_err(no_thread)?;
    }
    Ok(())
}

/// The work for one replica.
struct ReplicaKeeper {
    config: Config,
    section: ReplicaSection,
    /// The replica's place in the configuration and in the status.
    position: usize,
    status: Arc<Status>,
    reporter: Reporter,
}

impl ReplicaKeeper {
    async fn run(&self) -> Infallible {
        let (copier, replica) = loop {
            match self.create_copier() {
                Ok(created) => break created,
                Err(error) => self.note_failure(&error),
            }
            tokio::time::sleep(self.interval()).await;
        };
        let path = state_file::path(&self.config, "replicas", &replica);
        let memory = JobMemory::new(&self.config, &replica.to_string());
        let copier = Mutex::new(copier);

        tokio::select! {
            never = self.copy_regularly(&copier) => never,
            never = self.run_jobs(&copier, path, memory) => never,
        }
    }

    fn open(&self) -> Result<(Bucket, Bucket)> {
        Ok((Bucket::open(&self.config.archive)?, Bucket::open(&self.section.archive)?))
    }

    /// Also returns the replica's bucket.
    fn create_copier(&self) -> Result<(Copier, Bucket)> {
        let origin = Archive::open_at(&self.config, &self.config.archive)?;
        let replica = Bucket::open(&self.section.archive)?;
        let options = Archive::open_at(&self.config, &self.section.archive)?.writer_options();
        Ok((Copier::new(origin, replica.clone(), options), replica))
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.section.every.millis())
    }

    fn update(&self, change: impl FnOnce(&mut ReplicaFacts)) {
        self.status.note(|facts| change(&mut facts.replicas[self.position]));
    }

    async fn copy_regularly(&self, copier: &Mutex<Copier>) -> Infallible {
        loop {
            while !self.status.keeps_replicas() {
                tokio::time::sleep(TICK).await;
            }
            self.copy(&mut *copier.lock().await, &self.log_round()).await;
            tokio::time::sleep(self.interval()).await;
        }
    }

    /// Logs the warnings of one round, and its progress if it is long.
    fn log_round(&self) -> CopyReporter {
        let reporter = self.reporter.clone();
        let name = self.section.name.clone();
        let log = std::sync::Mutex::new(CopyLog::default());
        CopyReporter::new(move |event| {
            if let Some(line) = log.lock().ok().and_then(|mut log| log.note(&event, Now::read().steady_ms)) {
                reporter.info(format!("replica {name}: copied {line}"));
            }
            if matches!(event, eyrie_object_storage::progress::Event::Warning(_)) {
                reporter.report(event);
            }
        })
    }

    async fn copy(&self, copier: &mut Copier, reporter: &CopyReporter) {
        let began = Now::read();
        match copier.copy(reporter).await {
            Ok(report) => {
                self.log_copy(&report);
                self.update(|facts| {
                    facts.note_copy(began, report.bytes, copier.catalog());
                    facts.lacking = report.lacking;
                });
            }
            Err(error) => {
                self.note_failure(&error);
                // secrets may have been replaced
                if let Ok((origin, replica)) = self.open() {
                    copier.reconnect(origin, replica);
                }
            }
        }
    }

    fn log_copy(&self, report: &CopyReport) {
        let name = &self.section.name;
        if report.repaired > 0 {
            let files = plural(report.repaired, "damaged file");
            self.reporter.warn(format!("replica {name}: repaired {files} from the archive"));
        }
        let logged = self.status.replica(self.position).lacking;
        if let Some(first) = report.unusable.iter().find(|problem| !logged.contains(problem)) {
            let files = plural(report.unusable.len() as u64, "file");
            self.reporter.warn(format!("replica {name}: cannot copy {files}; first: {first}"));
        }
    }

    /// Logs only the first of a series of failures.
    fn note_failure(&self, error: &Error) {
        use ErrorKind::{ArchiveNewer, ArchiveVanished, CatalogDamaged, Request};
        let is_lasting = matches!(error.kind, Request | CatalogDamaged | ArchiveVanished | ArchiveNewer);
        let mut before = None;
        self.update(|facts| before = facts.failure.replace(ReplicaFailure { text: error.to_string(), is_lasting }));
        if before.is_none() {
            self.reporter.warn(format!("replica {}: the copy failed, and will be retried: {error}", self.section.name));
        }
    }

    /// `path` is the file with the time of each job's last success.
    async fn run_jobs(&self, copier: &Mutex<Copier>, path: PathBuf, mut memory: JobMemory) -> Infallible {
        let agent = &self.config.agent;
        let mut succeeded_at: BTreeMap<String, i64> = state_file::read(&path);
        let mut failed_at: BTreeMap<Job, u64> = BTreeMap::new();
        loop {
            tokio::time::sleep(TICK).await;
            for job in JOBS.into_iter().filter(|job| *job != Job::Expire || !self.section.append_only) {
                let now = Now::read();
                let facts = self.status.replica(self.position);
                let has_failed = failed_at.get(&job).is_some_and(|at| now.since(*at) < JOB_RETRY_MS);
                if has_failed || !facts.is_reachable() || !self.status.keeps_replicas() {
                    continue;
                }

                // retention deletes nothing before the first verification
                let is_first = job == Job::Verify && facts.verified_at.is_none() && facts.is_restorable();
                let last = succeeded_at.entry(job.name().into()).or_insert(now.wall.0);
                *last = (*last).min(now.wall.0);
                if job.when(agent).next(*last, agent.time_zone).is_none_or(|due| due > now.wall.0 && !is_first) {
                    continue;
                }

                let outcome = self.run_job(job, copier, &mut memory).await;
                if outcome.is_err() {
                    failed_at.insert(job, Now::read().steady_ms);
                } else if job != Job::VerifyData || !memory.pass.has_slices_left() {
                    *last = now.wall.0;
                }
                self.note_job(job, outcome.err().map(|error| error.to_string()));
                if let Err(why) = state_file::write(&path, &succeeded_at) {
                    self.reporter.warn(format!("{why}; jobs of replicas may be repeated after a restart"));
                }
            }
        }
    }

    fn note_job(&self, job: Job, failure: Option<String>) {
        if let Some(why) = &failure {
            self.reporter.warn(format!("replica {}: {} failed: {why}", self.section.name, job.name()));
        }
        self.update(|facts| _ = facts.jobs.insert(job, failure));
    }

    async fn run_job(&self, job: Job, copier: &Mutex<Copier>, memory: &mut JobMemory) -> Result<(), AgentError> {
        let replica = copier.lock().await.replica(&self.config);
        match job {
            Job::Reconcile => {
                let verified = self.verify(&replica, CheckDepth::Structure, copier).await;
                // the verification may have outlasted the secrets of `replica`
                let replica = copier.lock().await.replica(&self.config);
                let extended =
                    locks::extend_if_due(&replica, self.section.archive.object_lock, &CopyReporter::none()).await;
                verified.and(extended.map_err(AgentError::Operation))
            }
            Job::Verify => self.verify(&replica, choose_sample(&self.config), copier).await,
            Job::VerifyData => self.verify_data(&replica, copier, &mut memory.pass).await,
            _ => {
                let mut copier = copier.lock().await;
                let reading = replica.read_recent_catalog().await?;
                let policy = self.config.of_replica(&self.section).policy_for(&reading.catalog);
                memory.expire(&replica, &policy, copier.expire(&policy)).await.map(drop)
            }
        }
    }

    /// Copies continue while the files are read. The next one repairs the damage that is recorded here.
    async fn verify(&self, replica: &Archive, depth: CheckDepth, copier: &Mutex<Copier>) -> Result<(), AgentError> {
        let report = verify::verify(replica, depth, &Reporter::none()).await?;
        self.record(replica, &report, copier).await?;
        check_complete(&report)
    }

    async fn verify_data(&self, replica: &Archive, copier: &Mutex<Copier>, pass: &mut Pass) -> Result<(), AgentError> {
        let record = async |slice: &Slice| {
            let Some(report) = &slice.report else { return Ok(()) };
            self.record(replica, report, copier).await?;
            if slice.is_last { check_complete(report) } else { Ok(()) }
        };
        verify_slice(replica, pass, &Reporter::none(), record).await.map(drop)
    }

    async fn record(&self, replica: &Archive, report: &Report, copier: &Mutex<Copier>) -> Result<(), AgentError> {
        // the catalog can't record its own damage
        let unrecorded =
            (!report.catalog.is_empty() || !report.notes.is_empty()).then(|| report.describe_first_damage());
        self.update(|facts| facts.unrecorded_damage = unrecorded);

        let mut copier = copier.lock().await;
        copier.record(report.records()).await?;
        self.update(|facts| facts.note_catalog(copier.catalog()));
        repair_pack_contents(replica, report).await?;
        Ok(())
    }
}

fn check_complete(report: &Report) -> Result<(), AgentError> {
    let no_chain = report.verdicts.is_empty().then(|| "no snapshot chain could be checked completely".to_owned());
    report.describe_unseen().or(no_chain).map_or(Ok(()), |why| Err(AgentError::Unfinished(why)))
}
