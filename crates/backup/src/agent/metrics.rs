//! Prometheus metrics of the agent. Dashboards and alerts depend on the names.

use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};

use super::job_history::{JobResult, JobState};
use super::jobs::Job;

/// One field per metric, documented in `docs/agent.md`.
#[derive(Debug)]
pub(super) struct Metrics {
    registry: Registry,
    pub(super) up: IntGauge,
    last_success: IntGaugeVec,
    runs: IntCounterVec,
    pub(super) failures: IntCounterVec,
    pub(super) lag_secs: Gauge,
    pub(super) lag_revisions: IntGauge,
    pub(super) revision: IntGaugeVec,
    pub(super) bytes: IntCounterVec,
    pub(super) objects: IntCounter,
    pub(super) objects_open: IntGauge,
    pub(super) holes: IntCounter,
    pub(super) damaged: IntGauge,
    pub(super) verified_bytes: IntCounter,
    pub(super) expired_files: IntCounter,
    pub(super) locked_files: IntGauge,
    pub(super) drill_ok: IntGauge,
    pub(super) drill_secs: GaugeVec,
    pub(super) notices_failed: IntCounter,
}

impl Metrics {
    pub(super) fn new() -> Self {
        // Long because it is a table with one entry per metric.
        let registry = Registry::new();
        let keep = |metric: Box<dyn prometheus::core::Collector>| {
            registry.register(metric).expect("every metric is registered once");
        };
        macro_rules! metric {
            ($kind:ident, $name:literal, $help:literal) => {{
                let metric = $kind::with_opts(Opts::new(concat!("eyrie_backup_", $name), $help)).expect("valid name");
                keep(Box::new(metric.clone()));
                metric
            }};
            ($kind:ident, $name:literal, $help:literal, $($label:literal),+) => {{
                let options = Opts::new(concat!("eyrie_backup_", $name), $help);
                let metric = $kind::new(options, &[$($label),+]).expect("valid name");
                keep(Box::new(metric.clone()));
                metric
            }};
        }
        let up = metric!(IntGauge, "up", "1 while continuous backup is running");
        // the label is `task` because Prometheus reserves `job` and would rename it to `exported_job`
        let last_success = metric!(
            IntGaugeVec,
            "last_success_timestamp_seconds",
            "Time of a job's last success, 0: never",
            "job",
            "task"
        );
        let runs = metric!(IntCounterVec, "job_runs_total", "Finished runs of a job", "job", "task", "result");
        let failures = metric!(IntCounterVec, "failures_total", "Failed operations that are retried", "what");
        let lag_secs =
            metric!(Gauge, "lag_seconds", "How far the restorable state, objects included, is behind the source");
        let lag_revisions = metric!(IntGauge, "lag_revisions", "Revisions of the source that cannot be restored yet");
        let revision = metric!(IntGaugeVec, "revision", "Newest revision: source, archived, recoverable", "of");
        let bytes = metric!(
            IntCounterVec,
            "stored_bytes_total",
            "Bytes backed up: full snapshots and change log as stored, objects as read",
            "what"
        );
        let objects = metric!(IntCounter, "objects_copied_total", "Objects copied");
        let objects_open = metric!(IntGauge, "objects_open", "Objects waiting to be copied");
        let holes = metric!(IntCounter, "holes_total", "Revision ranges found with missing objects");
        let damaged = metric!(IntGauge, "damaged_files", "Archive files known to be damaged");
        let verified_bytes = metric!(IntCounter, "verified_bytes_total", "Bytes read by verifications");
        let expired_files = metric!(IntCounter, "expired_files_total", "Files deleted by retention");
        let locked_files =
            metric!(IntGauge, "locked_files", "Files that the object store refused to delete in the last run");
        let drill_ok = metric!(IntGauge, "drill_ok", "1: the last drill succeeded, 0: it failed, -1: none yet");
        let drill_secs = metric!(GaugeVec, "drill_seconds", "RPO and RTO of the last drill", "of");
        let notices_failed = metric!(IntCounter, "notices_failed_total", "Notifications that could not be delivered");
        let metrics = Self {
            registry,
            up,
            last_success,
            runs,
            failures,
            lag_secs,
            lag_revisions,
            revision,
            bytes,
            objects,
            objects_open,
            holes,
            damaged,
            verified_bytes,
            expired_files,
            locked_files,
            drill_ok,
            drill_secs,
            notices_failed,
        };
        metrics.set_initial_values();
        metrics
    }

    /// Records a completed run of a job.
    pub(super) fn ran(&self, job: Job, result: JobResult) {
        self.runs.with_label_values(&[job.name(), job.name(), result.word()]).inc();
    }

    /// Records the last success of a job.
    pub(super) fn succeeded(&self, job: Job, state: &JobState) {
        let at = state.last_success_ms.map_or(0, |ms| i64::try_from(ms / 1000).unwrap_or(i64::MAX));
        self.last_success.with_label_values(&[job.name(), job.name()]).set(at);
    }

    /// Encodes the metrics in Prometheus text format.
    pub(super) fn text(&self) -> String {
        TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default()
    }

    /// Makes every label visible before its first event, so that rates and alerts see the first change.
    fn set_initial_values(&self) {
        self.drill_ok.set(-1);
        for job in Job::ALL {
            self.last_success.with_label_values(&[job.name(), job.name()]).set(0);
            for result in [JobResult::Ok, JobResult::Damaged, JobResult::Failed] {
                self.runs.with_label_values(&[job.name(), job.name(), result.word()]);
            }
        }
        for what in ["tail", "full", "history", "copy"] {
            self.failures.with_label_values(&[what]);
        }
        for of in ["source", "archived", "recoverable"] {
            self.revision.with_label_values(&[of]);
        }
        for what in ["full", "tail", "objects"] {
            self.bytes.with_label_values(&[what]);
        }
        for of in ["rpo", "rto"] {
            self.drill_secs.with_label_values(&[of]);
        }
    }
}
