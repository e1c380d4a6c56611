//! The agent: a tail that is restarted after failures, with scheduled jobs alongside.
//!
//! ```text
//! tail (the only writer) ◀── TailHandle ── jobs: full, reconcile, verify, expire, drill, logical  (one at a time)
//!      └── Event ─▶ Status ─▶ /metrics, /healthz, /status        └── Notifications ─▶ webhook, command
//! ```
//! A failed tail is restarted after a pause, without a limit on attempts; secrets are read again each time.
//! `tail/retry_policy.rs` decides which failures end the agent.

mod control;
mod http;
mod job_history;
mod jobs;
mod metrics;
mod notify;
mod status;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_backup::scheduled::ScheduledRun;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::ids;
use eyrie_object_storage::time::TimeMs;
use tokio::net::TcpListener;
use tokio::sync::watch;

pub use self::control::{JobControl, Jobs, LogLine, RunningJob};
use self::http::Pages;
use self::job_history::JobHistory;
pub use self::job_history::{JobResult, JobState};
pub use self::jobs::Job;
use self::jobs::JobReport;
use self::notify::Notifications;
pub use self::notify::{Notice, Severity};
pub use self::status::{LastDrill, State, Status};
use crate::capture::snapshot::BackupJob;
use crate::capture::tail::commands::{self, TailHandle};
use crate::capture::tail::retry_policy::RetryPolicy;
use crate::capture::tail::run::Until;
use crate::config::Config;
use crate::limits::{SCHEDULE_TICK, STANDBY_EVERY};
use crate::progress::{Event, Reporter};
use crate::repository::catalog::{self, OpenOptions};
use crate::{Error, ErrorKind, Result};

/// Options of [`Agent::start`].
#[derive(Debug, Clone, Copy, Default)]
pub struct StartOptions {
    /// If another agent is active, wait until it stops.
    pub standby: bool,
    /// Take over the archive even if another writer appears to be active.
    pub take_over: bool,
    /// Continue even if the catalog is damaged.
    pub accept_damage: bool,
}

/// An agent that is ready to run.
pub struct Agent {
    config: Config,
    options: StartOptions,
    archive: Bucket,
    listener: TcpListener,
    handle: AgentHandle,
}

/// What a console sees and controls of an agent.
#[derive(Debug, Clone, Default)]
pub struct AgentHandle {
    /// The state of the backup, and the results of jobs.
    pub status: Arc<Status>,
    /// The jobs.
    pub jobs: JobControl,
}

impl std::fmt::Debug for Agent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Agent").field("archive", &self.archive.to_string()).finish_non_exhaustive()
    }
}

impl Agent {
    /// Checks the settings, and binds the address for metrics and health checks.
    ///
    /// # Errors
    /// The settings are invalid, or the address can't be used. Nothing was done.
    #[boxed]
    pub async fn start(mut config: Config, options: StartOptions) -> Result<Self> {
        config.check()?;
        let archive = Bucket::open(&config.archive)?;
        // the agent's own schedule replaces this setting
        config.tail.full_every_hours = 0;
        let listen = config.agent.listen;
        let listener = TcpListener::bind(listen).await.map_err(|error| {
            Error::new(ErrorKind::Config, error.to_string())
                .context(format!("cannot listen on {listen}"))
                .advise("set another address in `agent.listen`")
        })?;
        Ok(Self { config, options, archive, listener, handle: AgentHandle::default() })
    }

    /// Its handle.
    pub fn handle(&self) -> AgentHandle {
        self.handle.clone()
    }

    /// Runs until `stop` completes. Calls `ready` when the source is watched for the first time.
    ///
    /// # Errors
    /// [`ErrorKind::WriterActive`] if another writer was active from the start: nothing was done. Otherwise another
    /// writer took over the archive, or an operator must resolve the error; everything that was recorded is durable.
    pub async fn run(
        self,
        ready: impl Fn() + Send + Sync + 'static,
        reporter: Reporter,
        stop: impl Future<Output = ()> + Send + 'static,
    ) -> Result<()> {
        self.run_until(Box::new(ready), reporter, Stopped::when(stop)).await
    }

    #[boxed(?Send)]
    async fn run_until(self, ready: Box<dyn Fn() + Send + Sync>, reporter: Reporter, stopped: Stopped) -> Result<()> {
        let Self { config, options, archive, listener, handle } = self;
        let status = &handle.status;
        let pages = Pages { status: status.clone(), healthy_lag: Duration::from_secs(config.agent.healthy_lag_secs) };
        let server = tokio::spawn(http::serve_pages(listener, pages, stopped.clone().wait()));
        let (notices, delivered) = Notifications::begin(config.agent.notify.clone(), status.clone());
        let dispatcher = EventDispatcher { notices, archive: archive.to_string(), agent: handle };
        let reporter = dispatching(&reporter, &dispatcher, ready);
        let outcome = Supervisor { config, options, archive, reporter, dispatcher, stopped }.run().await;
        server.abort();
        // deliver pending notifications, but don't delay the exit for long
        let _ = tokio::time::timeout(Duration::from_secs(5), delivered).await;
        outcome
    }
}

/// Forwards events to the reporter and the status, and sends notifications for the important ones.
fn dispatching(
    reporter: &Reporter,
    dispatcher: &EventDispatcher,
    ready: impl Fn() + Send + Sync + 'static,
) -> Reporter {
    let (reporter, dispatcher, once) = (reporter.clone(), dispatcher.clone(), std::sync::Once::new());
    Reporter::new(move |event| {
        dispatcher.agent.status.update(&event, TimeMs::now());
        dispatcher.agent.jobs.observe(&event);
        match &event {
            Event::Begun { .. } => once.call_once(&ready),
            Event::Failed { what: "history", message } => {
                dispatcher.notify("history-broke", Severity::Critical, message.clone());
            }
            _ => {}
        }
        reporter.report(event);
    })
}

/// Restarts the tail after failures, and runs the scheduled jobs.
struct Supervisor {
    config: Config,
    options: StartOptions,
    archive: Bucket,
    reporter: Reporter,
    dispatcher: EventDispatcher,
    stopped: Stopped,
}

impl Supervisor {
    async fn run(self) -> Result<()> {
        let mut retry = RetryPolicy::default();
        let mut failing = false;
        let mut history = JobHistory::open(jobs::history_path(&self.config, &self.archive), TimeMs::now());
        for job in Job::ALL {
            self.dispatcher.agent.status.set_job(job, history.state(job));
        }
        self.dispatcher.agent.status.locked(history.locked_files());
        loop {
            let error = match self.follow(&mut history, &retry).await {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            if self.stopped.is() {
                return Ok(());
            }
            let message = error.to_string();
            self.dispatcher.agent.status.tail_failed(message.clone());
            self.dispatcher.agent.jobs.ended("interrupted");
            if error.kind == ErrorKind::WriterActive && self.options.standby {
                self.pause(STANDBY_EVERY).await;
                continue;
            }
            let Some((pause, first)) = retry.after(&error) else {
                return Err(self.ended(error, retry.has_worked()));
            };
            if first || !failing {
                self.dispatcher.notify("tail-broke", Severity::Warning, message.clone());
            }
            failing = true;
            self.reporter.warn(format!("continuous backup failed; restarting in {} s: {message}", pause.as_secs()));
            self.pause(pause).await;
        }
    }

    /// The error with which the agent ends. `has_worked`: it was the archive's writer before.
    fn ended(&self, error: Error, has_worked: bool) -> Error {
        let error = match error.kind {
            ErrorKind::WriterActive if !has_worked => return error,
            ErrorKind::WriterActive => Error::new(ErrorKind::TakenOver, error.what()),
            _ => error,
        };
        self.dispatcher.notify("agent-ended", Severity::Critical, error.to_string());
        error
    }

    /// Runs one tail and the scheduled jobs. Opens the source and the buckets again, so that rotated secrets take
    /// effect.
    async fn follow(&self, history: &mut JobHistory, retry: &RetryPolicy) -> Result<()> {
        let backup = BackupJob::open(self.config.clone(), retry.observe(&self.reporter)).await?;
        let (pin, must_exist) = (Some(self.config.pin(&backup.archive)), retry.has_worked());
        // applies only once: a writer that took over since must not be displaced
        let StartOptions { take_over, accept_damage, .. } =
            if must_exist { StartOptions::default() } else { self.options };
        let options = OpenOptions { take_over, accept_damage, must_exist, pin };
        let (handle, mut commands) = commands::channel();
        let stop = self.stopped.clone().wait();
        let tail = backup.run_with(Until::Stopped, &options, Some(&mut commands), stop);
        tokio::select! {
            ended = tail => ended.map(drop),
            never = self.run_jobs(&backup, &handle, history) => match never {},
        }
    }

    async fn run_jobs(
        &self,
        backup: &BackupJob,
        handle: &TailHandle,
        history: &mut JobHistory,
    ) -> std::convert::Infallible {
        let agent @ AgentHandle { status, jobs: control } = &self.dispatcher.agent;
        self.read_catalog(backup).await;
        loop {
            tokio::time::sleep(SCHEDULE_TICK).await;
            let began = TimeMs::now();
            let next = control.next(history.schedule(&self.config.agent, began), began);
            let Some(job) = next.filter(|_| status.now().running) else { continue };
            let Some(outcome) = control.run(job, jobs::run(job, backup, handle, agent)).await else {
                if job == Job::Full {
                    handle.cancel_full().await;
                }
                history.ended(job, began, status.job(job));
                control.ended("cancelled");
                continue;
            };
            let (result, detail) = match &outcome {
                Ok(report) => report.result(),
                Err(why) => (JobResult::Failed, Some(why.clone())),
            };
            let state = status.job(job).after(result, detail, TimeMs::now());
            match &outcome {
                Ok(report) => {
                    if let JobReport::Expired(outcome) = report {
                        history.locked(outcome.left.len() as u64);
                    }
                    history.ended(job, began, state.clone());
                    self.report_job(job, report);
                }
                Err(why) => {
                    history.failed(job, TimeMs::now(), state.clone());
                    self.reporter.warn(format!("{} failed; will retry: {why}", job.name()));
                    self.dispatcher.notify("job-failed", Severity::Warning, format!("{}: {why}", job.name()));
                }
            }
            if status.ended(job, &state) {
                let message = format!("{} succeeds again", job.name());
                self.dispatcher.notify("job-recovered", Severity::Info, message);
            }
            control.ended(result.word());
            self.read_catalog(backup).await;
        }
    }

    /// Reads known damage and the last drill from the catalog; other processes may have recorded them.
    async fn read_catalog(&self, backup: &BackupJob) {
        if let Ok(reading) = catalog::read(&backup.archive, None).await {
            self.dispatcher.agent.status.read(&reading);
        }
    }

    /// Reports a problem as a warning and as a notification.
    fn warn(&self, event: &'static str, severity: Severity, message: String) {
        self.reporter.warn(message.clone());
        self.dispatcher.notify(event, severity, message);
    }

    fn report_job(&self, job: Job, report: &JobReport) {
        let status = &self.dispatcher.agent.status;
        match report {
            JobReport::Nothing => {}
            JobReport::Verified(verified) => {
                status.verified(verified);
                if let (JobResult::Damaged, Some(found)) = report.result() {
                    self.warn("archive-damaged", Severity::Critical, format!("{} {found}", job.name()));
                }
            }
            JobReport::Drilled(drilled) => {
                status.drilled(drilled);
                let (rpo, rto) = (drilled.rpo_ms as f64 / 1000.0, drilled.rto_ms as f64 / 1000.0);
                let drill = format!("restore drill of revision {}", drilled.revision);
                if drilled.ok {
                    self.reporter.info(format!("{drill} succeeded: RPO {rpo:.1} s, RTO {rto:.1} s"));
                } else {
                    let message = format!("{drill} failed: {}", drilled.detail);
                    self.warn("drill-failed", Severity::Critical, message);
                }
            }
            JobReport::Logical(run) => self.report_logical(run),
            JobReport::Expired(outcome) => {
                status.expired(outcome);
                if outcome.deleted > 0 {
                    self.reporter.info(format!("retention deleted {} files", outcome.deleted));
                }
                if let Some(left) = outcome.left.first() {
                    self.reporter.warn(format!(
                        "{} files are locked and were not deleted; first: {}: {}",
                        outcome.left.len(),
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
            self.warn("logical-incomplete", Severity::Warning, message);
        }
    }

    /// Pauses, or returns at once when the agent is stopped.
    async fn pause(&self, pause: Duration) {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = self.stopped.clone().wait() => {}
        }
    }
}

/// Sends notifications about events.
#[derive(Debug, Clone)]
struct EventDispatcher {
    notices: Notifications,
    archive: String,
    agent: AgentHandle,
}

impl EventDispatcher {
    fn notify(&self, event: &'static str, severity: Severity, text: String) {
        let (archive, host, at_ms) = (self.archive.clone(), ids::host().to_owned(), TimeMs::now().0);
        self.notices.send(Notice { event, severity, text, archive, host, at_ms });
    }
}

/// Shutdown signal that several tasks can await.
#[derive(Debug, Clone)]
struct Stopped(watch::Receiver<bool>);

impl Stopped {
    fn when(stop: impl Future<Output = ()> + Send + 'static) -> Self {
        let (sender, receiver) = watch::channel(false);
        tokio::spawn(async move {
            stop.await;
            let _ = sender.send(true);
            // keep the sender alive for tasks that subscribe later
            std::future::pending::<()>().await;
        });
        Self(receiver)
    }

    fn is(&self) -> bool {
        *self.0.borrow()
    }

    async fn wait(mut self) {
        let _ = self.0.wait_for(|stopped| *stopped).await;
    }
}
