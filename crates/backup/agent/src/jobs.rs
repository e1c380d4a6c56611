//! The agent's scheduled jobs. One runs at a time; `verify-data` does so in slices.

use std::time::{Duration, Instant};

use eyrie_archive::config::{AgentSection, Config, When};
use eyrie_archive::leases::finish_releases;
use eyrie_archive::{Archive, progress, state_file, threads};
use eyrie_basics::UnixMillis;
use eyrie_capture::maintenance::expire::{CHOOSE_POLICY, ExpiryResult, SettledExpiry, Survey, describe_kept_policy};
use eyrie_capture::maintenance::locks;
use eyrie_capture::maintenance::repair_from::repair_pack_contents;
use eyrie_capture::maintenance::verify::slices::{Pass, Slice};
use eyrie_capture::maintenance::verify::{self, CheckDepth, Report};
use eyrie_capture::snapshot::BackupJob;
use eyrie_capture::tail::commands::TailHandle;
use eyrie_catalog::record::Drilled;
use eyrie_catalog::{Policy, names};
use eyrie_milvus_logical::scheduled::{self, ScheduledRun};
use eyrie_object_storage::crypto::Identities;
use eyrie_object_storage::progress::Reporter;
use eyrie_text::{ArchiveFlags, command, plural};

use crate::AgentHandle;
use crate::bucket::{self, BucketOutcome};
use crate::drill::{self, DrillRequest};
use crate::error::AgentError;
use crate::job_history::JobResult;
use crate::limits::VERIFY_SLICE;
use crate::status::{Status, drill_result};

/// A full snapshot waits this long for a source that does not respond; then the other jobs go first.
const POSTPONE_AFTER: Duration = Duration::from_secs(10);

/// A scheduled job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Job {
    /// Takes a full snapshot.
    Full,
    /// Checks that all files exist, copies missing objects again if the source still has them, and extends locks.
    Reconcile,
    /// Reads a sample of the objects.
    Verify,
    /// Reads every byte.
    VerifyData,
    /// Applies the retention policy.
    Expire,
    /// Tests a restore, and compares the archive with the running Milvus.
    Drill,
    /// Takes a logical backup and deletes old ones.
    Logical,
    /// Checks Milvus's bucket against its metadata, and heals it if that is allowed.
    Bucket,
}

impl Job {
    /// All jobs, in the order in which they run when they are due at the same time.
    pub const ALL: [Self; 8] = [
        Self::Full,
        Self::Reconcile,
        Self::Verify,
        Self::VerifyData,
        Self::Expire,
        Self::Drill,
        Self::Logical,
        Self::Bucket,
    ];

    /// Name used in configuration, metrics and state files.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether the job can be stopped while it runs. Retention must complete the deletions that it has recorded.
    pub fn can_be_cancelled(self) -> bool {
        self != Self::Expire
    }

    /// Whether the job's failure is an alarm. That needs a way to end: the next scheduled run, or a drill by hand.
    pub(crate) fn raises_alarm(self, is_scheduled: bool) -> bool {
        is_scheduled || self == Self::Drill
    }

    /// The job's schedule.
    pub fn when(self, section: &AgentSection) -> &When {
        match self {
            Self::Full => &section.full,
            Self::Reconcile => &section.reconcile,
            Self::Verify => &section.verify,
            Self::VerifyData => &section.verify_data,
            Self::Expire => &section.expire,
            Self::Drill => &section.drill,
            Self::Logical => &section.logical,
            Self::Bucket => &section.bucket,
        }
    }
}

/// What a run of a job leaves for the next one.
pub(crate) struct JobMemory {
    pub(crate) pass: Pass,
    pub(crate) expiry: Option<SettledExpiry>,
}

impl JobMemory {
    pub(crate) fn new(config: &Config, address: &str) -> Self {
        Self { pass: Pass::new(state_file::path(config, "verify", &address)), expiry: None }
    }

    /// Applies the retention policy to the archive or a replica through `execute`, unless the last expiry still holds.
    pub(crate) async fn expire(
        &mut self,
        archive: &Archive,
        policy: &Policy,
        execute: impl Future<Output = eyrie_archive::Result<ExpiryResult>>,
    ) -> Result<JobReport, AgentError> {
        if let Some(settled) = self.expiry.take()
            && settled.still_holds(archive, policy).await?
        {
            self.expiry = Some(settled);
            return Ok(JobReport::Nothing);
        }

        let outcome = execute.await?;
        self.expiry = SettledExpiry::of(&outcome);
        match &outcome.unfinished {
            Some(why) => Err(AgentError::Unfinished(why.clone())),
            None => Ok(JobReport::Expired(Box::new(outcome))),
        }
    }
}

/// Outcome of a job that ran to completion.
#[derive(Debug)]
pub(crate) enum JobReport {
    Nothing,
    /// The job needs the source, which does not respond. It stays due.
    Postponed,
    /// A slice of `verify-data` that is not the last, with its findings if it has any. The job stays due.
    Slice {
        report: Option<Box<Report>>,
        files_left: u64,
    },
    Verified(Box<Report>),
    Expired(Box<ExpiryResult>),
    Drilled(Box<Drilled>),
    Logical(Box<ScheduledRun>),
    Bucket(BucketOutcome),
}

impl JobReport {
    /// The result, and a description of what is wrong.
    pub(crate) fn result(&self) -> (JobResult, Option<String>) {
        match self {
            Self::Verified(report) | Self::Slice { report: Some(report), .. } if report.is_damaged() => {
                (JobResult::Damaged, Some(damage(report)))
            }
            Self::Drilled(drilled) => drill_result(drilled),
            Self::Logical(ran) if !ran.failed.is_empty() => (
                JobResult::Damaged,
                Some(format!("logical backup {} is incomplete: {}", ran.name, ran.failed.join("; "))),
            ),
            Self::Bucket(BucketOutcome { damage: Some(damage), .. }) => {
                (JobResult::Damaged, Some(damage.sentence.clone()))
            }
            _ => (JobResult::Ok, None),
        }
    }
}

fn damage(report: &Report) -> String {
    format!(
        "found {} and {}; first: {}. Next: {verify}",
        plural(report.damaged_files, "damaged file"),
        plural(report.catalog.len() as u64, "catalog error"),
        report.describe_first_damage(),
        verify = command!("verify").on(ArchiveFlags::NONE)
    )
}

/// Runs a job alongside the running tail.
///
/// # Errors
/// The reason for the failure.
pub(crate) async fn run(
    job: Job,
    backup: &BackupJob,
    tail: &TailHandle,
    agent: &AgentHandle,
    memory: &mut JobMemory,
) -> Result<JobReport, AgentError> {
    let run = JobRun { backup, tail, status: &agent.status };
    let reporter = agent.jobs.reporter(backup.reporter.clone());
    match job {
        Job::Full => full(tail, &agent.status).await,
        Job::Reconcile => run.reconcile(&reporter).await,
        Job::Verify => run.verify(choose_sample(&backup.config)).await,
        Job::VerifyData => run.verify_data(&mut memory.pass).await,
        Job::Expire => run.expire(memory).await,
        Job::Drill => run.drill(reporter).await,
        Job::Logical => run.take_logical(reporter).await,
        Job::Bucket => run.check_bucket(reporter).await,
    }
}

/// A new sample for the job `verify`.
pub(crate) fn choose_sample(config: &Config) -> CheckDepth {
    CheckDepth::Sample { percent: f64::from(config.agent.sampled_percent()), seed: UnixMillis::now().unsigned() }
}

/// Requests a full snapshot and waits until it is in the archive.
pub(crate) async fn full(tail: &TailHandle, status: &Status) -> Result<JobReport, AgentError> {
    let before = status.now();
    tail.full().await;
    let mut followed_at = Instant::now();
    loop {
        tokio::time::sleep(Duration::from_millis(200)).await;
        let state = status.now();
        if state.fulls > before.fulls {
            return Ok(JobReport::Nothing);
        }
        if state.is_following() {
            followed_at = Instant::now();
        } else if followed_at.elapsed() > POSTPONE_AFTER {
            tail.cancel_full().await;
            return Ok(JobReport::Postponed);
        }
        if state.full_failures > before.full_failures {
            return Err(AgentError::Unfinished(
                state.trouble.unwrap_or_else(|| "the full snapshot failed; will retry".into()),
            ));
        }
        if !state.running {
            return Err(AgentError::Unfinished(
                state.trouble.unwrap_or_else(|| "continuous backup has stopped".into()),
            ));
        }
    }
}

/// Reads the next slice of the archive or a replica, and commits it once `record` has stored its findings.
pub(crate) async fn verify_slice(
    archive: &Archive,
    pass: &mut Pass,
    reporter: &progress::Reporter,
    record: impl AsyncFnOnce(&Slice) -> Result<(), AgentError>,
) -> Result<JobReport, AgentError> {
    let slice = pass.read_slice(archive, VERIFY_SLICE, reporter).await?;
    record(&slice).await?;
    if let Some(why) = &slice.failure {
        return Err(AgentError::Unfinished(why.clone()));
    }
    let is_last = slice.is_last;
    let files_left = slice.files_left;
    Ok(match pass.commit(archive, slice).await.map(Box::new) {
        Some(report) if is_last => JobReport::Verified(report),
        report => JobReport::Slice { report, files_left },
    })
}

/// What the jobs on the archive work with.
struct JobRun<'a> {
    backup: &'a BackupJob,
    tail: &'a TailHandle,
    status: &'a Status,
}

impl JobRun<'_> {
    /// Locks are extended whatever the verification finds, and damage is reported whatever happens to them.
    async fn reconcile(&self, reporter: &Reporter) -> Result<JobReport, AgentError> {
        let verified = self.verify(CheckDepth::Structure).await;
        let extended =
            locks::extend_if_due(&self.backup.archive, self.backup.config.archive.object_lock, reporter).await;
        match (verified?, extended) {
            (report, Err(error)) if report.result().0 == JobResult::Ok => Err(error.into()),
            (report, _) => Ok(report),
        }
    }

    async fn verify(&self, check_depth: CheckDepth) -> Result<JobReport, AgentError> {
        let report = verify::verify(&self.backup.archive, check_depth, &self.backup.reporter).await?;
        self.record_and_repair(&report).await?;
        match report.describe_unseen() {
            Some(why) if !report.is_damaged() => Err(AgentError::Unfinished(why)),
            _ => Ok(JobReport::Verified(Box::new(report))),
        }
    }

    async fn verify_data(&self, pass: &mut Pass) -> Result<JobReport, AgentError> {
        let record = async |slice: &Slice| {
            self.status.metrics.verified_bytes.inc_by(slice.bytes);
            let Some(report) = &slice.report else { return Ok(()) };
            self.record_and_repair(report).await
        };
        verify_slice(&self.backup.archive, pass, &self.backup.reporter, record).await
    }

    async fn record_and_repair(&self, report: &Report) -> Result<(), AgentError> {
        self.tail.record(report.records()).await?;
        if report.is_index_damaged() {
            self.tail.rebuild_index().await;
        }
        if report.has_damaged_key_files {
            eyrie_capture::maintenance::keys::repair(&self.backup.archive).await?;
        }
        let damaged = report.damaged_objects();
        if !damaged.is_empty() {
            self.tail.repair(damaged).await;
        }
        if let Err(error) = repair_pack_contents(&self.backup.archive, report).await {
            self.backup.reporter.warn(format!("cannot repair the table of contents of a pack: {error}"));
        }
        Ok(())
    }

    async fn expire(&self, memory: &mut JobMemory) -> Result<JobReport, AgentError> {
        let reading = self.backup.archive.read_recent_catalog().await?;
        let policy = self.backup.config.policy_for(&reading.catalog);
        if self.backup.config.would_shorten(&reading.catalog) {
            self.backup.reporter.warn(describe_kept_policy().on(&self.backup.archive.flags));
        }
        if policy == Policy::keeping_all() {
            self.backup.reporter.warn(format!(
                "no point in time expires, because no retention policy was chosen. Next: {CHOOSE_POLICY}"
            ));
        }
        let execute = async { self.tail.expire(Survey::read(&self.backup.archive, policy.clone()).await?).await };
        memory.expire(&self.backup.archive, &policy, execute).await
    }

    /// Runs a restore drill and records its result. After a large loss, it tests the point in time before that.
    async fn drill(&self, reporter: Reporter) -> Result<JobReport, AgentError> {
        let section = &self.backup.config.agent;
        let identities = Identities::load(section.drill_identity.as_ref()).map_err(AgentError::other)?;
        let loss = self.status.health().protection.and_then(|known| known.loss);
        let request = DrillRequest::scheduled(&self.backup.config, loss)?;

        // open the bucket again: connections are bound to the runtime that created them
        let config = self.backup.config.clone();
        let report = on_own_thread(Job::Drill, async move || {
            drill::drill(&Archive::open(&config, &identities)?, &request, &reporter).await
        })
        .await?;
        for compared in report.comparison.iter().flat_map(|comparison| &comparison.collections) {
            self.backup.reporter.info(format!("comparison with the running Milvus: {compared}"));
        }

        let drilled = report.record().ok_or_else(|| AgentError::Unfinished(report.wrong.join("; ")))?;
        self.tail.record(report.records()).await?;
        if !report.damaged.is_empty() {
            let sources = report.damaged.iter().filter_map(|file| names::object_source(&file.path));
            self.tail.repair(sources.map(|source| source.as_str().to_owned()).collect()).await;
        }
        Ok(JobReport::Drilled(Box::new(drilled)))
    }

    async fn take_logical(&self, reporter: Reporter) -> Result<JobReport, AgentError> {
        let missing = || AgentError::Config("there is no section `logical` in eyrie.yaml".into());
        let section = self.backup.config.logical.clone().ok_or_else(missing)?;
        let run = async move || scheduled::run(&section, &reporter).await.map_err(AgentError::other);
        Ok(JobReport::Logical(Box::new(on_own_thread(Job::Logical, run).await?)))
    }

    async fn check_bucket(&self, reporter: Reporter) -> Result<JobReport, AgentError> {
        let config = self.backup.config.clone();
        match on_own_thread(Job::Bucket, async move || bucket::run(&config, &reporter).await).await {
            Ok(outcome) => Ok(JobReport::Bucket(outcome)),
            Err(_) if !self.status.now().is_following() => Ok(JobReport::Postponed),
            Err(why) => Err(why),
        }
    }
}

/// Runs work whose computations would block the tail. Dropping the future stops it.
async fn on_own_thread<T: Send + 'static, E: Into<AgentError>>(
    job: Job,
    work: impl AsyncFnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, AgentError> {
    let (mut sender, ended) = tokio::sync::oneshot::channel();
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Err(error) => drop(sender.send(Err(AgentError::other(error)))),
        Ok(runtime) => runtime.block_on(async {
            tokio::select! {
                result = work() => drop(sender.send(result.map_err(Into::into))),
                () = sender.closed() => {}
            }
            finish_releases().await;
        }),
    };
    let thread = threads::configure(job.name()).spawn(run);
    thread.map_err(|error| {
        AgentError::other(error).context(format!("cannot start a thread for the job {}", job.name()))
    })?;
    ended.await.map_err(|_| AgentError::Unfinished(format!("the job {} stopped unexpectedly", job.name())))?
}
