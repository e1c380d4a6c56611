//! Restarts the tail after failures, and runs the scheduled jobs beside it.

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use eyrie_archive::config::Config;
use eyrie_archive::progress::Reporter;
use eyrie_archive::wording::plural;
use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_basics::UnixMillis;
use eyrie_capture::snapshot::BackupJob;
use eyrie_capture::tail::commands::{self, TailHandle};
use eyrie_capture::tail::retry_policy::RetryPolicy;
use eyrie_capture::tail::run::Until;
use eyrie_milvus_logical::scheduled::ScheduledRun;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::alarms::Phase;
use crate::assessment::name_releases;
use crate::error::AgentError;
use crate::flushes::Flushes;
use crate::job_history::{JobHistory, JobResult, JobState};
use crate::jobs::{self, Job, JobMemory, JobReport};
use crate::limits::{SCHEDULE_TICK, SNAPSHOT_WAIT_MAX, STANDBY_EVERY};
use crate::notify::{Notifications, Severity};
use crate::run::Stopped;
use crate::{AgentHandle, StartOptions, lost_records, report_keeper};

/// The agent's main task.
pub(crate) struct Supervisor {
    pub(crate) config: Config,
    pub(crate) options: StartOptions,
    pub(crate) reporter: Reporter,
    pub(crate) agent: AgentHandle,
    pub(crate) notices: Notifications,
    pub(crate) stopped: Stopped,
    pub(crate) lost_records: lost_records::LostRecords,
}

impl Supervisor {
    pub(crate) async fn run(self, mut history: JobHistory) -> Result<()> {
        let mut retry = RetryPolicy::default();
        let mut flushes = Flushes::new(&self.config, self.agent.status.clone());
        let mut lost_records = None;
        loop {
            let Err(error) = self.follow(&mut history, flushes.as_mut(), &retry, lost_records.take()).await else {
                return Ok(());
            };
            if self.stopped.clone().now_or_never().is_some() {
                return Ok(());
            }

            let message = error.to_string();
            let is_standby = error.kind == ErrorKind::WriterActive && self.options.standby;
            self.agent.status.tail_failed(message.clone(), if is_standby { Phase::Standby } else { Phase::Failed });
            self.agent.monitor.refresh();
            self.agent.jobs.ended("interrupted");
            if is_standby {
                self.pause(STANDBY_EVERY).await;
                continue;
            }

            if error.kind == ErrorKind::CatalogDamaged {
                lost_records = self.lost_records.find_acceptable(&self.config).await;
            }
            if lost_records.is_some() {
                continue;
            }

            let Some(pause) = retry.after(&error) else {
                return Err(self.ended(error, retry.has_worked()));
            };
            self.reporter.warn(format!("continuous backup failed; restarting in {} s: {message}", pause.as_secs()));
            self.pause(pause).await;
        }
    }

    /// The error with which the agent ends. `has_worked`: it was the archive's writer before.
    fn ended(&self, error: Error, has_worked: bool) -> Error {
        let error = match error.kind {
            ErrorKind::WriterActive if !has_worked => return error,
            ErrorKind::WriterActive => Error::new(ErrorKind::TakenOver, error.what()).caused_by(error),
            _ => error,
        };
        // a successor that runs already would never send the end
        let send = if error.kind == ErrorKind::TakenOver { Notifications::send } else { Notifications::send_stop };
        send(&self.notices, "agent-ended", Severity::Critical, error.to_string());
        error
    }

    /// Runs one tail, the scheduled jobs and the flushes. Opens the source and the buckets again, so that rotated
    /// secrets take effect. `lost_records` is the damage of the catalog that this run accepts.
    async fn follow(
        &self,
        history: &mut JobHistory,
        flushes: Option<&mut Flushes>,
        retry: &RetryPolicy,
        lost_records: Option<String>,
    ) -> Result<()> {
        let accepts_damage = lost_records.is_some();
        let reporter = lost_records::announce(lost_records, retry.observe(&self.reporter), &self.agent);
        let backup = BackupJob::open(self.config.clone(), reporter).await?;
        let mut options = backup.archive.writer_options();
        options.must_exist = retry.has_worked();
        // these apply only once: a writer that took over since must not be displaced
        options.take_over = self.options.take_over && !options.must_exist;
        options.accept_damage = accepts_damage || self.options.accept_damage && !options.must_exist;

        let (handle, mut commands) = commands::channel();
        let mut stop = self.stop_after_report(handle.clone());
        // no report may follow the last one
        let keep_report = async {
            futures::future::select(
                self.stopped.clone(),
                pin!(report_keeper::keep(&self.config, &self.agent, &handle)),
            )
            .await;
            std::future::pending::<Infallible>().await
        };
        let tail = backup.run_with(Until::Stopped, &options, Some(&mut commands), &mut stop);
        tokio::select! {
            ended = tail => ended.map(drop),
            damage = self.lost_records.wait_for_acceptable(&self.config, &self.agent) => {
                Err(Error::new(ErrorKind::CatalogDamaged, damage))
            }
            never = self.run_jobs(&backup, &handle, history) => match never {},
            never = Flushes::run(flushes, &handle) => match never {},
            never = keep_report => match never {},
        }
    }

    /// The signal that ends the tail.
    fn stop_after_report(&self, handle: TailHandle) -> BoxFuture<'static, ()> {
        let config = self.config.clone();
        let agent = self.agent.clone();
        self.stopped.clone().then(async move |()| report_keeper::report_end(&config, &agent, &handle).await).boxed()
    }

    async fn run_jobs(&self, backup: &BackupJob, handle: &TailHandle, history: &mut JobHistory) -> Infallible {
        let control = &self.agent.jobs;
        let mut memory = JobMemory::new(&backup.config, &backup.address());
        history.retry_now();
        if self.config.agent.verify_data.is_never() {
            history.abandon_pass();
        } else if !history.has_pass() && memory.pass.is_unfinished(&backup.archive).await {
            history.continue_pass(UnixMillis::now());
        }
        loop {
            tokio::time::sleep(SCHEDULE_TICK).await;
            let began = UnixMillis::now();
            let Some(job) = self.next_job(history, began) else { continue };
            self.prepare_job(job, backup, &mut memory, history).await;

            let outcome = tokio::select! {
                outcome = control.run(job, jobs::run(job, backup, handle, &self.agent, &mut memory)) => outcome,
                never = self.take_snapshots_beside(job, handle, history) => match never {},
            };
            match outcome {
                Some(Ok(JobReport::Postponed)) => control.ended("postponed, because the source does not respond"),
                Some(Ok(slice @ JobReport::Slice { files_left, .. })) => {
                    self.record_slice(&slice, history);
                    control.ended(&format!("continues; {} left to read", plural(files_left, "file")));
                }
                Some(outcome) => control.ended(self.record_job(job, began, outcome, history).word()),
                None => {
                    if job == Job::Full {
                        handle.cancel_full().await;
                    } else if job == Job::VerifyData {
                        memory.pass.discard(&backup.archive).await;
                    }
                    history.ended(job, began, self.agent.status.job(job));
                    control.ended("cancelled");
                }
            }
            self.agent.monitor.refresh();
        }
    }

    /// A job that an operator has requested relies on no earlier run, unless that is still going on.
    async fn prepare_job(&self, job: Job, backup: &BackupJob, memory: &mut JobMemory, history: &mut JobHistory) {
        let is_requested = self.agent.jobs.now().requested.contains(&job);
        if job == Job::Expire && is_requested {
            memory.expiry = None;
        } else if job == Job::VerifyData && !history.has_pass() {
            if is_requested {
                memory.pass.discard(&backup.archive).await;
            }
            history.continue_pass(UnixMillis::now());
        }
    }

    /// Keeps the schedule of full snapshots while a verification takes long: a large sample, or a slice that hangs.
    async fn take_snapshots_beside(&self, running: Job, handle: &TailHandle, history: &mut JobHistory) -> Infallible {
        if !matches!(running, Job::Reconcile | Job::Verify | Job::VerifyData) {
            return std::future::pending().await;
        }
        tokio::time::sleep(SNAPSHOT_WAIT_MAX).await;
        loop {
            let began = UnixMillis::now();
            self.next_job(history, began);
            let is_due = self.agent.jobs.now().due(began).any(|(job, _)| job == Job::Full);
            if is_due {
                match jobs::full(handle, &self.agent.status).await {
                    Ok(JobReport::Postponed) => {}
                    outcome => _ = self.record_job(Job::Full, began, outcome, history),
                }
            }
            tokio::time::sleep(SCHEDULE_TICK).await;
        }
    }

    /// Updates the schedule, and returns the job to start now.
    fn next_job(&self, history: &mut JobHistory, now: UnixMillis) -> Option<Job> {
        if history.correct_future_times(now) {
            self.reporter.warn("the clock was set back; jobs run at their next scheduled times");
        }
        if let Some(why) = history.take_write_error() {
            self.reporter.warn(format!("{why}; jobs may be repeated after a restart"));
        }

        let state = self.agent.status.now();
        if history.drill_once_for(&state.untested_releases) {
            let milvus = name_releases(&state.untested_releases);
            self.reporter.info(format!("no restore was tested with {milvus} yet, so a drill runs now"));
        }
        let mut schedule = history.schedule(&self.config.agent, now);
        if !state.is_following() {
            // they would hold up the jobs that need only the archive
            schedule.retain(|job, _| !matches!(job, Job::Full | Job::Bucket));
        }
        let next = self.agent.jobs.next(schedule, now);
        if state.running { next } else { None }
    }

    /// Damage becomes the job's result at once. Only the last slice can make it a success.
    fn record_slice(&self, slice: &JobReport, history: &mut JobHistory) {
        let job = Job::VerifyData;
        let now = UnixMillis::now();
        let before = self.agent.status.job(job);
        let state = match slice.result() {
            (JobResult::Ok, _) => JobState { is_retried: false, ..before },
            (result, detail) => before.after(result, detail, now),
        };
        history.slice_ended(now, state.clone());
        self.report_job(job, slice);
        self.agent.status.set_job(job, state);
    }

    fn record_job(
        &self,
        job: Job,
        began: UnixMillis,
        outcome: Result<JobReport, AgentError>,
        history: &mut JobHistory,
    ) -> JobResult {
        let before = self.agent.status.job(job);
        let state = match outcome {
            Ok(report) => {
                let (result, detail) = report.result();
                let mut state = before.after(result, detail, UnixMillis::now());
                if let JobReport::Bucket(outcome) = &report
                    && outcome.has_milvus
                {
                    state.bucket_damage.clone_from(&outcome.damage);
                }
                if let JobReport::Expired(outcome) = &report {
                    history.locked(outcome.left.len() as u64);
                }
                history.ended(job, began, state.clone());
                self.report_job(job, &report);
                state
            }
            Err(why) => {
                self.reporter.warn(format!("{} failed: {why}", job.name()));
                let state = JobState {
                    is_retried: true,
                    ..before.after(JobResult::Failed, Some(why.to_string()), UnixMillis::now())
                };
                if job == Job::VerifyData && self.config.agent.verify_data.is_never() {
                    history.abandon_pass();
                }
                history.failed(job, UnixMillis::now(), state.clone());
                state
            }
        };

        self.notify_without_alarm(job, &before, &state);
        self.agent.status.ended(job, &state);
        state.result
    }

    /// Notifies the results of a job that no alarm reports.
    fn notify_without_alarm(&self, job: Job, before: &JobState, after: &JobState) {
        let has_alarm = job.raises_alarm(!job.when(&self.config.agent).is_never());
        let was_notified = before.result == JobResult::Failed && !has_alarm;
        if after.result == JobResult::Failed && !has_alarm {
            let message = format!("the job {} failed: {}", job.name(), after.detail.as_deref().unwrap_or_default());
            self.notices.send_of_job("job-failed", Severity::Warning, message, job.name());
        } else if after.result == JobResult::Ok && was_notified {
            let message = format!("the job {} succeeds again", job.name());
            self.notices.send_of_job("job-recovered", Severity::Info, message, job.name());
        }
    }

    /// Reports a problem as a warning and as a notification.
    fn warn(&self, event: &'static str, severity: Severity, message: String) {
        self.reporter.warn(message.clone());
        self.notices.send(event, severity, message);
    }

    fn report_job(&self, job: Job, report: &JobReport) {
        let status = &self.agent.status;
        match report {
            JobReport::Nothing | JobReport::Postponed | JobReport::Slice { report: None, .. } => {}
            JobReport::Verified(verified) | JobReport::Slice { report: Some(verified), .. } => {
                status.verified(verified);
                if let (JobResult::Damaged, Some(found)) = report.result() {
                    self.reporter.warn(format!("{} {found}", job.name()));
                }
            }
            JobReport::Drilled(drilled) => {
                status.metrics.set_drill(drilled);
                let rpo = drilled.rpo_ms as f64 / 1000.0;
                let rto = drilled.rto_ms as f64 / 1000.0;
                let drill = format!("restore drill of revision {}", drilled.revision);
                if drilled.ok && drilled.has_doubt() {
                    self.reporter.warn(format!("{drill} has copied everything, but {}", drilled.detail));
                } else if drilled.scope.as_ref().is_some_and(|scope| scope.is_uncompared) {
                    self.reporter.warn(format!("{drill} has compared no rows: {}", drilled.detail));
                } else if drilled.ok {
                    self.reporter.info(format!(
                        "{drill} succeeded: {}; a restore would lose {rpo:.1} s of metadata changes (RPO); it \
                         would take about {rto:.1} s (RTO, an estimate)",
                        drilled.detail
                    ));
                } else {
                    self.reporter.warn(format!("{drill} failed: {}", drilled.detail));
                }
            }
            JobReport::Bucket(outcome) => {
                status.metrics.healed_files.inc_by(outcome.files_healed);
                if let Some(found) = &outcome.healed {
                    let files = plural(outcome.files_healed, "file");
                    let message =
                        format!("copied {files} from the archive back to Milvus's bucket. The damage was: {found}");
                    self.warn("bucket-healed", Severity::Warning, message);
                }
            }
            JobReport::Logical(run) => self.report_logical(run),
            JobReport::Expired(outcome) => {
                status.metrics.expired_files.inc_by(outcome.deleted);
                status.locked(outcome.left.len() as u64);
                if outcome.deleted > 0 {
                    self.reporter.info(format!("retention deleted {}", plural(outcome.deleted, "file")));
                }
                if let Some(left) = outcome.left.first() {
                    self.reporter.warn(format!(
                        "retention could not delete {}; first: {}: {}",
                        plural(outcome.left.len() as u64, "locked file"),
                        left.stored.path,
                        left.why
                    ));
                }
            }
        }
    }

    fn report_logical(&self, run: &ScheduledRun) {
        let deleted: Vec<&str> = run.deleted.iter().map(|name| name.as_str()).collect();
        let deleted = if deleted.is_empty() { String::new() } else { format!("; deleted {}", deleted.join(", ")) };
        self.reporter.info(format!("logical backup {} was created{deleted}", run.name));
        if let Some(why) = &run.kept_for {
            let message = format!("old logical backups could not be deleted: {why}");
            self.warn("logical-retention-failed", Severity::Warning, message);
        }
        if !run.failed.is_empty() {
            let message = format!("logical backup {} is incomplete: {}", run.name, run.failed.join("; "));
            self.reporter.warn(message);
        }
    }

    /// Pauses, or returns at once when the agent is stopped.
    async fn pause(&self, pause: Duration) {
        let _ = tokio::time::timeout(pause, self.stopped.clone()).await;
    }
}
