//! Status of the agent, updated from events and by the monitor, and exposed as metrics, health and JSON.
//!
//! Lag and health are based on what can be restored, objects included.

mod observed;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use eyrie_archive::config::{AgentSection, Config};
use eyrie_archive::progress::{Count, Event};
use eyrie_archive::without_milvus::WithoutMilvus;
use eyrie_basics::UnixMillis;
use eyrie_catalog::assessment::Check;
use eyrie_catalog::record::Drilled;
use eyrie_catalog::{Completeness, Protection, Revision, Seq};
use serde::Serialize;

use self::observed::Observed;
use crate::alarms::{Phase, ReplicaFacts};
use crate::assessment::MilvusReleases;
use crate::clock::Now;
use crate::job_history::{JobResult, JobState};
use crate::jobs::Job;
use crate::limits::{BUSY_SOURCE_AFTER_MS, REVISIONS_REMEMBERED};
use crate::metrics::Metrics;
use crate::time_left::Backlog;

/// The agent's status.
#[derive(Debug)]
pub struct Status {
    section: AgentSection,
    /// The start of the process, by the steady clock.
    began_ms: u64,
    state: Mutex<State>,
    observed: Mutex<Observed>,
    pub(crate) metrics: Metrics,
}

/// The current state; also the response of `/status`.
#[derive(Debug, Clone, Default, Serialize)]
pub struct State {
    /// Whether the tail is running.
    pub running: bool,
    /// Why the tail is not running or the source does not respond.
    pub trouble: Option<String>,
    /// Newest known revision of the source.
    pub source_revision: i64,
    /// Newest archived revision.
    pub archived_revision: i64,
    /// Newest revision that can be restored with all objects.
    pub recoverable_revision: i64,
    /// When the source last responded.
    #[serde(rename = "heard_at_ms")]
    pub responded_at_ms: u64,
    /// Objects waiting to be copied.
    pub objects_open: u64,
    /// Objects copied since the tail last began.
    pub objects_copied: u64,
    /// The estimated time for the waiting objects, once their number has been falling for a while.
    pub objects_left_ms: Option<u64>,
    /// Whether the copies of shards are being checked. Nothing is copied meanwhile.
    pub checking_shards: bool,
    /// Whether this agent has stored its findings in the archive.
    pub has_reported: bool,
    /// Per job: its last success.
    pub succeeded_at_ms: BTreeMap<&'static str, u64>,
    /// Per job whose last run did not succeed: what it found, or why it failed.
    pub failures: BTreeMap<&'static str, String>,
    /// Per job: result and time of its last run.
    pub jobs: BTreeMap<&'static str, JobState>,
    /// The last restore drill recorded in the catalog.
    pub last_drill: Option<LastDrill>,
    /// The newest archived revisions, as far back as no Milvus appears in them.
    #[serde(skip)]
    pub without_milvus: Option<WithoutMilvus>,
    /// The releases that Milvus runs.
    #[serde(skip)]
    pub milvus_releases: MilvusReleases,
    /// The last releases that were found to need a drill, once it could run.
    #[serde(skip)]
    pub(crate) untested_releases: BTreeSet<String>,
    #[serde(skip)]
    phase: Phase,
    /// When the phase began. This and the following times are of the steady clock.
    #[serde(skip)]
    phase_began_ms: u64,
    /// When the source last responded.
    #[serde(skip)]
    responded_steady_ms: Option<u64>,
    /// The last attempt to reach the source failed.
    #[serde(skip)]
    is_disconnected: bool,
    /// This run has no verdict yet on what the source had when it began.
    #[serde(skip)]
    is_catching_up: bool,
    /// The source's revision at about that time, once it is known.
    #[serde(skip)]
    catch_up_to: Option<i64>,
    /// The verdict of the running writer.
    #[serde(skip)]
    protection: Option<Protection>,
    /// Revisions that can't be restored yet: the last one of each message, and when it was received.
    #[serde(skip)]
    behind: VecDeque<(i64, u64)>,
    /// Full snapshots taken since the agent started.
    #[serde(skip)]
    pub(crate) fulls: u64,
    /// Failed full snapshots since the last success.
    #[serde(skip)]
    pub(crate) full_failures: u64,
    /// Counters of the current run, to compute increments.
    #[serde(skip)]
    copied: (u64, u64, u64),
    #[serde(skip)]
    backlog: Backlog,
}

/// A restore drill and when it was recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LastDrill {
    /// Time by the writer's clock.
    pub at_ms: u64,
    /// The record of the restored full snapshot.
    pub full: Seq,
    /// The restored revision.
    pub revision: Revision,
    /// Whether the drill succeeded.
    pub ok: bool,
    /// The RPO of the metadata; `None` if the drill failed before it was known.
    pub rpo_ms: Option<u64>,
    /// The RTO; `None` if the drill failed before it was measured.
    pub rto_ms: Option<u64>,
    /// What was checked, or what went wrong.
    pub detail: String,
}

impl LastDrill {
    fn of(drilled: &Drilled, at_ms: u64) -> Self {
        let Drilled { full, revision, ok, detail, .. } = drilled.clone();
        Self { at_ms, full, revision, ok, rpo_ms: drilled.measured_rpo_ms(), rto_ms: drilled.measured_rto_ms(), detail }
    }
}

impl Default for Status {
    fn default() -> Self {
        let jobs = Job::ALL.map(|job| (job.name(), JobState::default())).into();
        let state = State { jobs, phase_began_ms: Now::read().steady_ms, ..State::default() };
        Self {
            section: AgentSection::default(),
            began_ms: state.phase_began_ms,
            state: Mutex::new(state),
            observed: Mutex::default(),
            metrics: Metrics::new(),
        }
    }
}

impl Status {
    /// `file` is the configuration file that advice names.
    pub(crate) fn new(config: &Config, file: &Path, phase: Phase) -> Self {
        let status = Self { section: config.agent.clone(), ..Self::default() };
        status.state().phase = phase;
        let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
        status.note(|facts| {
            facts.limits = crate::assessment::limits_without_age(config);
            facts.flags = [("--config", file.display().to_string())].into_iter().collect();
            facts.risks = crate::assessment::find_risks(config);
            facts.unused_checks = list_unused_checks(config);
            facts.has_receiver = !config.agent.notify.is_empty() || config.agent.heartbeat_target().is_some();
            facts.max_unflushed = config.milvus.as_ref().and_then(|milvus| milvus.max_unflushed);
            facts.replicas = config.replicas.iter().map(ReplicaFacts::new).collect();
        });
        status
    }

    pub(crate) fn note_reported(&self) {
        self.state().has_reported = true;
    }

    /// Updates the status from an event.
    pub(crate) fn update(&self, event: &Event, now: Now) {
        let mut state = self.state();
        let metrics = &self.metrics;
        match event {
            Event::Begun { revision } => {
                state.enter(Phase::Running, None, now);
                state.copied = (0, 0, 0);
                (state.is_catching_up, state.catch_up_to) = (true, None);
                state.archived_revision = revision.0;
                metrics.up.set(1);
            }
            Event::Behind { revision, recoverable, since } => {
                (state.archived_revision, state.recoverable_revision) = (revision.0, recoverable.0);
                state.behind = since
                    .iter()
                    .map(|since| (revision.0, now.steady_ms.saturating_sub(now.wall.0.abs_diff(since.0))))
                    .collect();
            }
            Event::Silent { why } => {
                state.trouble = Some(format!("the source does not respond: {why}"));
                state.is_disconnected = true;
            }
            Event::Protection(protection) => state.protection = Some(Protection::clone(protection)),
            Event::Received { revision } => {
                state.note_response(now);
                state.source_revision = state.source_revision.max(revision.0);
                if now.since(state.phase_began_ms) > BUSY_SOURCE_AFTER_MS {
                    state.catch_up_to.get_or_insert(revision.0);
                }
                if revision.0 > state.recoverable_revision && state.behind.len() < REVISIONS_REMEMBERED {
                    state.behind.push_back((revision.0, now.steady_ms));
                }
            }
            Event::UpToDate { revision, .. } => {
                state.note_response(now);
                // lower than before if the source was restored
                state.source_revision = revision.0;
                state.catch_up_to = Some(state.catch_up_to.unwrap_or(i64::MAX).min(revision.0));
            }
            Event::TailCut { last, stored_len, without_milvus, .. } => {
                state.without_milvus = without_milvus.map(|new| new.after(state.without_milvus));
                state.archived_revision = state.archived_revision.max(last.0);
                metrics.bytes.with_label_values(&["tail"]).inc_by(*stored_len);
            }
            Event::FullTaken { revision, stored_len, .. } => {
                state.archived_revision = state.archived_revision.max(revision.0);
                state.fulls += 1;
                state.full_failures = 0;
                metrics.bytes.with_label_values(&["full"]).inc_by(*stored_len);
            }
            Event::Recoverable { revision } => state.recoverable_to(revision.0, now),
            Event::Objects(count) => {
                let (objects, bytes, holes) = state.copied;
                metrics.objects.inc_by(count.objects.saturating_sub(objects));
                metrics.bytes.with_label_values(&["objects"]).inc_by(count.bytes.saturating_sub(bytes));
                metrics.holes.inc_by(count.holes.saturating_sub(holes));
                state.note_objects(count, now);
            }
            Event::CheckingShards(is_checking) => state.checking_shards = *is_checking,
            Event::Failed { what, .. } => {
                state.full_failures += u64::from(*what == "full");
                metrics.failures.with_label_values(&[what]).inc();
            }
            _ => {}
        }
        state.is_catching_up = state.is_catching_up && !state.has_caught_up();
    }

    /// Records why the tail ended, and what the agent does now.
    pub(crate) fn tail_failed(&self, why: String, phase: Phase) {
        self.state().enter(phase, Some(why), Now::read());
        self.metrics.up.set(0);
        self.metrics.failures.with_label_values(&["tail"]).inc();
    }

    /// Records a completed run of a job.
    pub(crate) fn ended(&self, job: Job, ended: &JobState) {
        self.metrics.runs.with_label_values(&[job.name(), job.name(), ended.result.word()]).inc();
        self.set_job(job, ended.clone());
    }

    /// Sets the recorded state of a job.
    pub(crate) fn set_job(&self, job: Job, known: JobState) {
        self.metrics.succeeded(job, &known);
        let mut state = self.state();
        match known.last_success_ms {
            Some(at) => drop(state.succeeded_at_ms.insert(job.name(), at)),
            None => drop(state.succeeded_at_ms.remove(job.name())),
        }
        match (known.result, &known.detail) {
            (JobResult::Damaged | JobResult::Failed, detail) => {
                state.failures.insert(job.name(), detail.clone().unwrap_or_default());
            }
            _ => drop(state.failures.remove(job.name())),
        }
        state.jobs.insert(job.name(), known);
    }

    /// The recorded state of a job.
    pub(crate) fn job(&self, job: Job) -> JobState {
        self.state().jobs.get(job.name()).cloned().unwrap_or_default()
    }

    /// Sets the number of files that retention could not delete.
    pub(crate) fn locked(&self, files: u64) {
        self.metrics.locked_files.set(i64::try_from(files).unwrap_or(i64::MAX));
    }

    pub(crate) fn set_releases(&self, releases: MilvusReleases) {
        self.state().milvus_releases = releases;
    }

    /// Asks for one drill with these releases.
    pub(crate) fn set_untested_releases(&self, names: BTreeSet<String>) {
        self.state().untested_releases = names;
    }

    /// A copy of the current state.
    pub fn now(&self) -> State {
        self.state().clone()
    }

    /// Encodes the metrics in Prometheus text format.
    pub fn metrics(&self, wall: UnixMillis) -> String {
        let now = Now { wall, ..Now::read() };
        let state = self.now();
        let metrics = &self.metrics;
        metrics.set_alarms(&self.facts(now));
        metrics.lag_secs.set(state.lag_ms(now) as f64 / 1000.0);
        metrics.lag_revisions.set((state.source_revision - state.recoverable_revision).max(0));
        metrics.objects_open.set(i64::try_from(state.objects_open).unwrap_or(i64::MAX));
        let revisions = [
            ("source", state.source_revision),
            ("archived", state.archived_revision),
            ("recoverable", state.recoverable_revision),
        ];
        for (of, revision) in revisions {
            metrics.revision.with_label_values(&[of]).set(revision);
        }
        metrics.text()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// How far the restorable state lags behind the source, in milliseconds: the age of the oldest change that can't be
    /// restored yet, objects included, or, without such a change, the time since the source last responded.
    pub(crate) fn lag_ms(&self, now: Now) -> u64 {
        now.since(self.behind.front().map(|(_, at)| *at).or(self.responded_steady_ms).unwrap_or(self.phase_began_ms))
    }

    /// Whether the tail is running, and the source responds.
    pub(crate) fn is_following(&self) -> bool {
        self.running && !self.is_disconnected
    }

    /// Whether the revision to catch up with is restorable, or known not to be.
    fn has_caught_up(&self) -> bool {
        let (Some(goal), Some(known)) = (self.catch_up_to, &self.protection) else { return false };
        let judged = known.newest.iter().filter(|newest| newest.state != Completeness::ObjectsPending);
        judged.chain(&known.restorable).any(|point| point.revision.0 >= goal)
    }

    fn enter(&mut self, phase: Phase, trouble: Option<String>, now: Now) {
        if self.phase != phase {
            self.phase_began_ms = now.steady_ms;
        }
        self.phase = phase;
        self.running = phase == Phase::Running;
        self.trouble = trouble;
        if !self.running {
            self.protection = None;
            (self.backlog, self.objects_left_ms, self.checking_shards) = (Backlog::default(), None, false);
        }
    }

    fn note_objects(&mut self, count: &Count, now: Now) {
        self.copied = (count.objects, count.bytes, count.holes);
        (self.objects_copied, self.objects_open, self.checking_shards) = (count.objects, count.open, false);
        self.objects_left_ms = self.backlog.update(count.open, now.steady_ms);
    }

    fn note_response(&mut self, now: Now) {
        self.responded_at_ms = now.wall.unsigned();
        self.responded_steady_ms = Some(now.steady_ms);
        self.is_disconnected = false;
        self.trouble = None;
    }

    fn recoverable_to(&mut self, revision: i64, now: Now) {
        self.behind.retain(|(received, _)| *received > revision);
        // damage was found in revisions that were restorable before
        if revision < self.recoverable_revision && self.behind.is_empty() {
            self.behind.push_back((self.recoverable_revision, now.steady_ms));
        }
        self.recoverable_revision = revision;
    }
}

fn list_unused_checks(config: &Config) -> BTreeSet<Check> {
    let replicas = config.replicas.iter().map(|replica| (Some(replica.name.clone()), &replica.archive));
    let unlocked = replicas.chain([(None, &config.archive)]).filter(|(_, copy)| copy.object_lock.is_none());
    let mut unused: BTreeSet<Check> = unlocked.map(|(name, _)| Check::Lock(name)).collect();
    match &config.milvus {
        None => unused.extend([Check::Locations, Check::Keys, Check::Release, Check::Flushes]),
        Some(milvus) => unused.extend(milvus.max_unflushed.is_none().then_some(Check::Flushes)),
    }
    unused
}

/// The job result of a drill.
pub(crate) fn drill_result(drilled: &Drilled) -> (JobResult, Option<String>) {
    if drilled.ok {
        return (JobResult::Ok, None);
    }
    (JobResult::Failed, Some(format!("the drill of revision {} failed: {}", drilled.revision, drilled.detail)))
}
