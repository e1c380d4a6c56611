//! Status of the agent, updated from events and exposed as metrics, health and JSON.
//!
//! Lag and health are based on what can be restored, objects included.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};

use eyrie_archive::Reading;
use eyrie_archive::record::Drilled;
use eyrie_object_storage::time::TimeMs;
use serde::Serialize;

use super::job_history::{JobResult, JobState};
use super::jobs::Job;
use super::metrics::Metrics;
use crate::history::WithoutMilvus;
use crate::limits::REVISIONS_REMEMBERED;
use crate::maintenance::expire::ExpiryResult;
use crate::maintenance::verify::Report;
use crate::progress::Event;

/// The agent's status.
#[derive(Debug)]
pub struct Status {
    state: Mutex<State>,
    metrics: Metrics,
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
    /// Revisions that can't be restored yet: the last one of each message, and when it was received.
    #[serde(skip)]
    behind: VecDeque<(i64, u64)>,
    /// Full snapshots taken, and failures since the last success.
    #[serde(skip)]
    fulls: (u64, u64),
    /// Counters of the current run, to compute increments.
    #[serde(skip)]
    copied: (u64, u64, u64),
    /// Damaged files found by the last verification.
    #[serde(skip)]
    damaged: u64,
}

/// A restore drill and when it was recorded.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LastDrill {
    /// Time by the writer's clock.
    pub at_ms: u64,
    /// The recorded result.
    #[serde(flatten)]
    pub drilled: Drilled,
}

impl Default for Status {
    fn default() -> Self {
        let jobs = Job::ALL.map(|job| (job.name(), JobState::default())).into();
        Self { state: Mutex::new(State { jobs, ..State::default() }), metrics: Metrics::new() }
    }
}

impl Status {
    /// Updates the status from an event.
    pub fn update(&self, event: &Event, now: TimeMs) {
        let (mut state, metrics) = (self.state(), &self.metrics);
        match event {
            Event::Begun { revision } => {
                (state.running, state.trouble, state.copied) = (true, None, (0, 0, 0));
                state.archived_revision = revision.0;
                metrics.up.set(1);
            }
            Event::Behind { revision, recoverable, since } => {
                (state.archived_revision, state.recoverable_revision) = (revision.0, recoverable.0);
                state.behind = since.iter().map(|since| (revision.0, since.0)).collect();
            }
            Event::Silent { why } => state.trouble = Some(format!("the source does not respond: {why}")),
            Event::Received { revision } => {
                (state.responded_at_ms, state.trouble) = (now.0, None);
                state.source_revision = state.source_revision.max(revision.0);
                if revision.0 > state.recoverable_revision && state.behind.len() < REVISIONS_REMEMBERED {
                    state.behind.push_back((revision.0, now.0));
                }
            }
            Event::UpToDate { revision, .. } => {
                (state.responded_at_ms, state.trouble) = (now.0, None);
                // lower than before if the source was restored
                state.source_revision = revision.0;
            }
            Event::TailCut { last, stored_len, without_milvus, .. } => {
                state.without_milvus = without_milvus.map(|new| new.after(state.without_milvus));
                state.archived_revision = state.archived_revision.max(last.0);
                metrics.bytes.with_label_values(&["tail"]).inc_by(*stored_len);
            }
            Event::FullTaken { revision, stored_len, .. } => {
                state.archived_revision = state.archived_revision.max(revision.0);
                state.fulls = (state.fulls.0 + 1, 0);
                metrics.bytes.with_label_values(&["full"]).inc_by(*stored_len);
            }
            Event::Recoverable { revision } => state.recoverable_to(revision.0, now),
            Event::Objects(count) => {
                let (objects, bytes, holes) = state.copied;
                metrics.objects.inc_by(count.objects.saturating_sub(objects));
                metrics.bytes.with_label_values(&["objects"]).inc_by(count.bytes.saturating_sub(bytes));
                metrics.holes.inc_by(count.holes.saturating_sub(holes));
                (state.copied, state.objects_open) = ((count.objects, count.bytes, count.holes), count.open);
            }
            Event::Failed { what, .. } => {
                state.fulls.1 += u64::from(*what == "full");
                metrics.failures.with_label_values(&[what]).inc();
            }
            Event::Progress(_)
            | Event::Protection(_)
            | Event::FullReading { .. }
            | Event::FullStoring { .. }
            | Event::Verifying { .. }
            | Event::Deleting { .. } => {}
        }
    }

    /// Records why the tail ended.
    pub(super) fn tail_failed(&self, why: String) {
        let mut state = self.state();
        (state.running, state.trouble) = (false, Some(why));
        self.metrics.up.set(0);
        self.metrics.failures.with_label_values(&["tail"]).inc();
    }

    /// Records a completed run of a job. Returns `true` for the first success after a failure.
    pub(super) fn ended(&self, job: Job, ended: &JobState) -> bool {
        self.metrics.ran(job, ended.result);
        let failed = self.state().failures.contains_key(job.name());
        self.set_job(job, ended.clone());
        failed && ended.result == JobResult::Ok
    }

    /// Sets the recorded state of a job.
    pub(super) fn set_job(&self, job: Job, known: JobState) {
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
    pub(super) fn job(&self, job: Job) -> JobState {
        self.state().jobs.get(job.name()).cloned().unwrap_or_default()
    }

    /// Reads known damage and the last drill from the catalog.
    pub(super) fn read(&self, reading: &Reading) {
        let damaged = (reading.catalog.damaged().count() + reading.damage.len()) as u64;
        self.metrics.damaged.set(i64::try_from(damaged.max(self.state().damaged)).unwrap_or(i64::MAX));
        let drills = reading.catalog.drills();
        let Some(last) = drills.last() else { return };
        let at = |ms: i64| u64::try_from(ms).unwrap_or_default();
        self.drilled(&last.what);
        self.state().last_drill = Some(LastDrill { at_ms: at(last.at_ms.0), drilled: last.what.clone() });
        let known = self.job(Job::Drill);
        if known.last_run_ms.is_some_and(|ran| ran >= at(last.at_ms.0)) {
            return;
        }
        let good = drills.iter().rev().find(|drill| drill.what.ok).map(|drill| at(drill.at_ms.0));
        let (result, detail) = drill_result(&last.what);
        let last_success_ms = known.last_success_ms.max(good);
        self.set_job(Job::Drill, JobState { result, last_run_ms: Some(at(last.at_ms.0)), last_success_ms, detail });
    }

    pub(super) fn verified(&self, report: &Report) {
        let damaged = report.damaged_files + report.catalog.len() as u64;
        self.state().damaged = damaged;
        self.metrics.damaged.set(i64::try_from(damaged).unwrap_or(i64::MAX));
        self.metrics.verified_bytes.inc_by(report.bytes);
    }

    pub(super) fn expired(&self, outcome: &ExpiryResult) {
        self.metrics.expired_files.inc_by(outcome.deleted);
        self.locked(outcome.left.len() as u64);
    }

    /// Sets the number of files that retention could not delete.
    pub(super) fn locked(&self, files: u64) {
        self.metrics.locked_files.set(i64::try_from(files).unwrap_or(i64::MAX));
    }

    /// Sets the result of a drill.
    pub fn drilled(&self, drilled: &Drilled) {
        self.metrics.drill_ok.set(i64::from(drilled.ok));
        for (of, ms) in [("rpo", drilled.rpo_ms), ("rto", drilled.rto_ms)] {
            self.metrics.drill_secs.with_label_values(&[of]).set(ms as f64 / 1000.0);
        }
    }

    pub(super) fn notice_failed(&self) {
        self.metrics.notices_failed.inc();
    }

    /// Full snapshots taken since the agent started.
    pub(super) fn fulls(&self) -> u64 {
        self.state().fulls.0
    }

    /// Failed full snapshots since the last success.
    pub(super) fn full_failures(&self) -> u64 {
        self.state().fulls.1
    }

    /// A copy of the current state.
    pub fn now(&self) -> State {
        self.state().clone()
    }

    /// Encodes the metrics in Prometheus text format.
    pub fn metrics(&self, now: TimeMs) -> String {
        let state = self.now();
        let metrics = &self.metrics;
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
    pub fn lag_ms(&self, now: TimeMs) -> u64 {
        let since = self.behind.front().map_or(self.responded_at_ms, |(_, at)| *at);
        now.0.saturating_sub(since)
    }

    fn recoverable_to(&mut self, revision: i64, now: TimeMs) {
        self.behind.retain(|(received, _)| *received > revision);
        // damage was found in revisions that were restorable before
        if revision < self.recoverable_revision && self.behind.is_empty() {
            self.behind.push_back((self.recoverable_revision, now.0));
        }
        self.recoverable_revision = revision;
    }

    /// Why the agent is unhealthy; `None` if everything that the source had `healthy_lag_ms` ago can be restored.
    pub fn unhealthy_reason(&self, healthy_lag_ms: u64, now: TimeMs) -> Option<String> {
        if !self.running {
            let why = self.trouble.as_deref().unwrap_or("it is starting");
            return Some(format!("continuous backup is not running: {why}"));
        }
        if self.responded_at_ms == 0 {
            return Some(self.trouble.clone().unwrap_or_else(|| "the source has not responded yet".into()));
        }
        let lag = self.lag_ms(now);
        if lag <= healthy_lag_ms {
            return None;
        }
        let mut text = format!("the archive is {:.1} s behind the source", lag as f64 / 1000.0);
        if self.objects_open > 0 {
            text += &format!("; {} objects are still to be copied", self.objects_open);
        }
        if let Some(trouble) = &self.trouble {
            text += &format!("; {trouble}");
        }
        Some(text)
    }
}

/// The job result of a drill.
pub(super) fn drill_result(drilled: &Drilled) -> (JobResult, Option<String>) {
    if drilled.ok {
        return (JobResult::Ok, None);
    }
    (JobResult::Failed, Some(format!("revision {} could not be restored: {}", drilled.revision, drilled.detail)))
}

#[cfg(test)]
mod tests {
    use eyrie_state::Revision;

    use super::*;

    fn report(status: &Status, event: Event, at: u64) {
        status.update(&event, TimeMs(at));
    }

    fn received(revision: i64) -> Event {
        Event::Received { revision: Revision(revision) }
    }

    fn cut(last: i64) -> Event {
        let (first, last) = (Revision(last), Revision(last));
        Event::TailCut { first, last, events: 1, lag_ms: 0, stored_len: 7, without_milvus: None }
    }

    fn recoverable(revision: i64) -> Event {
        Event::Recoverable { revision: Revision(revision) }
    }

    #[test]
    fn the_lag_is_counted_from_the_first_change_that_cannot_be_restored() {
        let status = Status::default();
        let lag = |at: u64| status.now().lag_ms(TimeMs(at));
        report(&status, Event::Begun { revision: Revision(10) }, 0);
        report(&status, received(11), 1_000);
        report(&status, received(12), 1_500);
        assert_eq!(lag(2_000), 1_000);
        report(&status, cut(11), 2_100);
        assert_eq!(lag(2_100), 1_100, "its objects are still to be copied");
        report(&status, recoverable(11), 2_100);
        assert_eq!(lag(2_100), 600);
        report(&status, cut(12), 2_200);
        report(&status, recoverable(12), 2_200);
        assert_eq!(lag(2_200), 700, "nothing is waiting: since the source responded");
        report(&status, Event::UpToDate { revision: Revision(12), at: TimeMs(2_300) }, 2_300);
        assert_eq!(lag(2_400), 100);
        let page = status.metrics(TimeMs(2_400));
        assert!(
            page.contains("eyrie_backup_lag_revisions 0") && page.contains("eyrie_backup_lag_seconds 0.1"),
            "{page}"
        );
        assert!(page.contains("eyrie_backup_stored_bytes_total{what=\"tail\"} 14"), "{page}");
        assert!(page.contains("eyrie_backup_revision{of=\"archived\"} 12"), "{page}");
    }

    #[test]
    fn objects_that_an_earlier_run_left_count_from_when_they_came() {
        let status = Status::default();
        report(&status, Event::Begun { revision: Revision(10) }, 900_000);
        let (revision, recoverable_to) = (Revision(10), Revision(7));
        report(&status, Event::Behind { revision, recoverable: recoverable_to, since: Some(TimeMs(100_000)) }, 900_000);
        report(&status, Event::UpToDate { revision: Revision(10), at: TimeMs(900_100) }, 900_100);
        let why = status.now().unhealthy_reason(120_000, TimeMs(900_100)).expect("it is not well");
        assert!(why.contains("800.1 s behind"), "{why}");
        report(&status, recoverable(10), 900_200);
        assert_eq!(status.now().unhealthy_reason(120_000, TimeMs(900_200)), None);
    }

    #[test]
    fn an_unresponsive_source_is_reported_until_it_responds() {
        let status = Status::default();
        report(&status, Event::Begun { revision: Revision(10) }, 1_000);
        report(&status, Event::UpToDate { revision: Revision(10), at: TimeMs(1_000) }, 1_000);
        report(&status, Event::Silent { why: "connection refused".into() }, 2_000);
        assert_eq!(status.now().unhealthy_reason(5_000, TimeMs(3_000)), None, "a moment is no illness");
        let why = status.now().unhealthy_reason(5_000, TimeMs(700_000)).unwrap();
        assert!(why.contains("699.0 s behind") && why.contains("connection refused"), "{why}");
        report(&status, received(11), 700_000);
        assert_eq!(status.now().trouble, None);
    }

    #[test]
    fn damage_that_is_found_makes_less_recoverable() {
        let status = Status::default();
        report(&status, received(12), 1_000);
        report(&status, recoverable(12), 1_500);
        report(&status, Event::UpToDate { revision: Revision(12), at: TimeMs(9_000) }, 9_000);
        report(&status, recoverable(5), 9_000);
        assert_eq!((status.now().recoverable_revision, status.now().lag_ms(TimeMs(10_000))), (5, 1_000));
    }

    #[test]
    fn a_job_that_found_damage_has_not_succeeded() {
        let status = Status::default();
        assert_eq!(status.now().jobs["verify"].result, JobResult::Never);
        let good = status.job(Job::Verify).after(JobResult::Ok, None, TimeMs(5_000));
        assert!(!status.ended(Job::Verify, &good), "there was no failure before");
        let bad = status.job(Job::Verify).after(JobResult::Damaged, Some("one file".into()), TimeMs(9_000));
        assert!(!status.ended(Job::Verify, &bad));
        let state = status.now();
        assert_eq!((state.succeeded_at_ms["verify"], state.failures["verify"].as_str()), (5_000, "one file"));
        assert!(!state.succeeded_at_ms.contains_key("drill"));
        let page = status.metrics(TimeMs(9_000));
        let last = r#"eyrie_backup_last_success_timestamp_seconds{job="verify",task="verify"} 5"#;
        assert!(page.contains(last), "{page}");
        let good = status.job(Job::Verify).after(JobResult::Ok, None, TimeMs(12_000));
        assert!(status.ended(Job::Verify, &good), "that is news");
    }
}
