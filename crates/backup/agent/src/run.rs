//! The agent: a tail that is restarted after failures, with scheduled jobs alongside.
//!
//! ```text
//! tail (the only writer) ◀── TailHandle ── jobs, one at a time: full, verify, expire, drill, bucket and others
//!      │                            └── flushes ─▶ Milvus
//!      └── Event ─▶ Status ─▶ alarms ─▶ /metrics, /healthz, /status, console
//! archive, cluster ─▶ Monitor ─┘   ├──▶ alarm_watch ─▶ Notifications ─▶ webhook, command
//!                                  └──▶ report_keeper ─▶ tail ─▶ archive
//! ```
//! A failed tail is restarted after a pause, without a limit on attempts; secrets are read again each time.
//! The tail's `retry_policy.rs` decides which failures end the agent.

use std::future::Future;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_api::listener::Listener;
use eyrie_archive::config::{Config, When};
use eyrie_archive::progress::{Event, Reporter};
use eyrie_archive::{Error, ErrorKind, Result, state_file};
use eyrie_basics::UnixMillis;
use eyrie_object_storage::bucket::Bucket;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};

use crate::alarms::Phase;
use crate::backup_id::identify_backup;
use crate::clock::Now;
use crate::connections::serve_http;
use crate::control::JobControl;
use crate::http::{self, Pages};
use crate::job_history::JobHistory;
use crate::jobs::Job;
use crate::monitor::{Monitor, SourceCheck};
use crate::notify::{Notifications, Severity, heartbeat};
use crate::status::Status;
use crate::supervisor::Supervisor;
use crate::{alarm_watch, backlog, grant_keeper, lock_keeper, milvus_watch, release_watch, replicas};

/// Time for pending notifications when the agent ends.
const LAST_NOTICES_LIMIT: Duration = Duration::from_secs(5);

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
    listener: Listener,
    history: JobHistory,
    handle: AgentHandle,
}

/// What a console sees and controls of an agent.
#[derive(Debug, Clone)]
pub struct AgentHandle {
    /// The state of the backup, and the results of jobs.
    pub status: Arc<Status>,
    pub jobs: JobControl,
    /// Observes the archive and the source for `status`.
    pub monitor: Monitor,
}

impl Agent {
    /// Checks the settings, binds the address for metrics and health checks, and starts the monitor. `file` is the
    /// configuration file that advice names.
    ///
    /// # Errors
    /// The settings are invalid, or the address can't be used. Nothing was done.
    #[boxed]
    pub async fn start(mut config: Config, file: &Path, options: StartOptions, check: SourceCheck) -> Result<Self> {
        config.check()?;
        let archive = Bucket::open(&config.archive)?;
        // the agent's own schedule replaces this setting
        config.tail.full_every_hours = 0;
        if config.milvus.is_none() {
            config.agent.bucket = When::never();
        }
        let listener = Listener::bind(config.agent.listen, None).await.map_err(|cause| {
            Error::new(ErrorKind::Config, cause.to_string())
                .advise("set another address in `agent.listen`")
                .caused_by(cause)
        })?;

        let history = JobHistory::open(state_file::path(&config, "agent", &archive), UnixMillis::now());
        let status = Status::new(&config, file, Phase::Starting);
        Job::ALL.into_iter().for_each(|job| status.set_job(job, history.state(job)));
        status.note(|facts| facts.inherited_runs = Job::ALL.map(|job| (job, history.state(job).last_run_ms)).into());
        status.locked(history.locked_files());

        let monitor = Monitor::start(&config, status, check)?;
        let handle = AgentHandle { status: monitor.status.clone(), jobs: JobControl::default(), monitor };
        Ok(Self { config, options, archive, listener, history, handle })
    }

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
        self.run_until(Box::new(ready), reporter, tokio::spawn(stop).map(drop).boxed().shared()).await
    }

    #[boxed(?Send)]
    async fn run_until(self, ready: Box<dyn Fn() + Send + Sync>, reporter: Reporter, stopped: Stopped) -> Result<()> {
        let Self { config, options, archive, listener, history, handle: agent } = self;
        replicas::start(&config, &agent.status, &reporter, &stopped)?;
        let backup_id = identify_backup(&config);
        let pages = Pages { status: agent.status.clone(), backup_id };
        let server = tokio::spawn(serve_http(listener, http::router(pages)));

        let reporter = observing(reporter, agent.clone(), ready);
        let outbox = state_file::path(&config, "alarms", &archive);
        let notices = Notifications::open(
            &config.agent.notify,
            outbox,
            archive.to_string(),
            agent.status.clone(),
            reporter.clone(),
        );
        let delivery = tokio::spawn(notices.clone().deliver());
        let reporter = notifying(reporter, notices.clone());
        let supervisor = Supervisor {
            config: config.clone(),
            options,
            reporter: reporter.clone(),
            agent: agent.clone(),
            notices: notices.clone(),
            stopped,
            lost_records: Default::default(),
        };
        let outcome = tokio::select! {
            outcome = supervisor.run(history) => outcome,
            never = alarm_watch::watch(&config, &agent, &notices, &reporter) => match never {},
            never = heartbeat::keep(&config.agent, &agent.status, &reporter) => match never {},
            never = milvus_watch::watch(&config, &agent.status, &reporter) => match never {},
            never = backlog::keep_note(&config, &agent.status) => match never {},
            never = lock_keeper::keep_locks(&config, &agent.status, &reporter) => match never {},
            never = release_watch::watch(&config, &agent.monitor, &reporter) => match never {},
            never = grant_keeper::keep_grants(&config, &agent.monitor, &notices, &reporter) => match never {},
        };
        if outcome.is_ok() && agent.status.keeps_replicas() {
            let text = "The agent was stopped. Nothing is backed up until it is started again.";
            notices.send_stop("agent-stopped", Severity::Warning, text.into());
        }

        server.abort();
        let _ = tokio::time::timeout(LAST_NOTICES_LIMIT, notices.wait_until_delivered()).await;
        delivery.abort();
        outcome
    }
}

/// Passes events to the status and the jobs' log before `reporter` gets them.
fn observing(reporter: Reporter, agent: AgentHandle, ready: impl Fn() + Send + Sync + 'static) -> Reporter {
    let once = std::sync::Once::new();
    Reporter::new(move |event| {
        agent.status.update(&event, Now::read());
        agent.jobs.observe(&event);
        if let Event::Begun { .. } = event {
            agent.monitor.refresh_for_new_writer();
            once.call_once(&ready);
        }
        reporter.report(event);
    })
}

/// Sends a notification when the history breaks, or a restore ends it. That is an event: the backup continues at once.
fn notifying(reporter: Reporter, notices: Notifications) -> Reporter {
    Reporter::new(move |event| {
        if let Event::Failed { what: "history", message } = &event {
            notices.send("history-broke", Severity::Critical, message.clone());
        } else if let Event::Restored { message } = &event {
            notices.send("source-restored", Severity::Info, message.clone());
        }
        reporter.report(event);
    })
}

/// Shutdown signal that several tasks can await.
pub(crate) type Stopped = Shared<BoxFuture<'static, ()>>;
