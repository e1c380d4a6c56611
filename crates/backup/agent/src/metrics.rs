//! Prometheus metrics of the agent. Dashboards and alerts depend on the names.

use eyrie_basics::UnixMillis;
use eyrie_catalog::Completeness;
use eyrie_catalog::assessment::{AlarmKind, Answer, Judge};
use eyrie_catalog::record::Drilled;
use eyrie_text::build;
use prometheus::{Gauge, GaugeVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};
use strum::VariantArray;

use crate::alarms::{Facts, Health, ReplicaStatus};
use crate::job_history::{JobResult, JobState};
use crate::jobs::Job;

/// The verdicts on the newest point in time, with their labels.
const VERDICTS: [(Completeness, &str); 5] = [
    (Completeness::Complete, "complete"),
    (Completeness::MetadataOnly, "metadata_only"),
    (Completeness::ObjectsPending, "objects_pending"),
    (Completeness::ObjectsMissing, "objects_missing"),
    (Completeness::Lost, "lost"),
];

/// One field per metric, listed in `docs/reference/metrics.md`.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) up: IntGauge,
    healthy: IntGauge,
    answers: IntGaugeVec,
    alarms: IntGaugeVec,
    rpo_secs: GaugeVec,
    rows_safe_until: Gauge,
    newest_point: IntGaugeVec,
    last_success: IntGaugeVec,
    pub(crate) runs: IntCounterVec,
    pub(crate) failures: IntCounterVec,
    pub(crate) flushes: IntCounter,
    pub(crate) lag_secs: Gauge,
    pub(crate) lag_revisions: IntGauge,
    pub(crate) revision: IntGaugeVec,
    pub(crate) bytes: IntCounterVec,
    pub(crate) objects: IntCounter,
    pub(crate) objects_open: IntGauge,
    pub(crate) holes: IntCounter,
    damaged: IntGauge,
    bucket_damaged: GaugeVec,
    pub(crate) healed_files: IntCounter,
    pub(crate) verified_bytes: IntCounter,
    pub(crate) expired_files: IntCounter,
    pub(crate) locked_files: IntGauge,
    drill_ok: IntGauge,
    drill_secs: GaugeVec,
    pub(crate) notices_failed: IntCounter,
    replica_lag_secs: GaugeVec,
    replica_rpo_secs: GaugeVec,
    replica_damaged: GaugeVec,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        // Long because it is a table.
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
        metric!(IntGaugeVec, "build_info", "1 for the version and commit of Eyrie", "version", "commit")
            .with_label_values(&[build::VERSION, build::commit()])
            .set(1);
        metric!(IntGauge, "start_timestamp_seconds", "When the agent started").set(UnixMillis::now().0 / 1000);
        let metrics = Self {
            up: metric!(IntGauge, "up", "1 while continuous backup is running"),
            healthy: metric!(IntGauge, "healthy", "1 while /healthz succeeds"),
            answers: metric!(IntGaugeVec, "answer", "1 for the present answer to a question", "question", "answer"),
            alarms: metric!(IntGaugeVec, "alarm", "1 while the alarm is active", "alarm", "level"),
            rpo_secs: metric!(GaugeVec, "rpo_seconds", "Period that a restore would lose, NaN: unknown", "of"),
            rows_safe_until: metric!(
                Gauge,
                "rows_safe_until_timestamp_seconds",
                "Later inserts and deletes may be only in Milvus's message queue, NaN: unknown"
            ),
            newest_point: metric!(
                IntGaugeVec,
                "newest_point",
                "1 for the state of the newest point in time",
                "verdict"
            ),
            // the label is `task` because Prometheus reserves `job` and would rename it to `exported_job`
            last_success: metric!(
                IntGaugeVec,
                "last_success_timestamp_seconds",
                "Time of a job's last success, 0: never",
                "job",
                "task"
            ),
            runs: metric!(IntCounterVec, "job_runs_total", "Finished runs of a job", "job", "task", "result"),
            failures: metric!(IntCounterVec, "failures_total", "Failed operations that are retried", "what"),
            flushes: metric!(IntCounter, "flushes_total", "Flushes of a collection that Milvus has accepted"),
            lag_secs: metric!(Gauge, "lag_seconds", "How far the restorable state is behind the source"),
            lag_revisions: metric!(IntGauge, "lag_revisions", "Revisions of the source that cannot be restored yet"),
            revision: metric!(IntGaugeVec, "revision", "Newest revision: source, archived, recoverable", "of"),
            bytes: metric!(
                IntCounterVec,
                "stored_bytes_total",
                "Bytes backed up: full snapshots and change log as stored, objects as read",
                "what"
            ),
            objects: metric!(IntCounter, "objects_copied_total", "Objects copied"),
            objects_open: metric!(IntGauge, "objects_open", "Objects waiting to be copied"),
            holes: metric!(IntCounter, "holes_total", "Revision ranges found with missing objects"),
            damaged: metric!(IntGauge, "damaged_files", "Archive files known to be damaged"),
            bucket_damaged: metric!(GaugeVec, "bucket_damaged", "Damage in Milvus's bucket, NaN: unknown", "what"),
            healed_files: metric!(IntCounter, "healed_files_total", "Files copied back to Milvus's bucket"),
            verified_bytes: metric!(IntCounter, "verified_bytes_total", "Bytes read by verifications"),
            expired_files: metric!(IntCounter, "expired_files_total", "Files deleted by retention"),
            locked_files: metric!(IntGauge, "locked_files", "Files that retention could not delete in its last run"),
            drill_ok: metric!(
                IntGauge,
                "drill_ok",
                "1: the last drill succeeded, 0: it failed or has a doubt, -1: none yet"
            ),
            drill_secs: metric!(GaugeVec, "drill_seconds", "RPO and RTO of the last drill, NaN: none yet", "of"),
            notices_failed: metric!(IntCounter, "notices_failed_total", "Notifications that could not be delivered"),
            replica_lag_secs: metric!(
                GaugeVec,
                "replica_lag_seconds",
                "Lag behind the archive, NaN: unknown",
                "replica"
            ),
            replica_rpo_secs: metric!(GaugeVec, "replica_rpo_seconds", "The RPO of a replica", "replica", "of"),
            replica_damaged: metric!(GaugeVec, "replica_damaged_files", "Files known to be damaged", "replica"),
            registry,
        };
        metrics.set_initial_values();
        metrics
    }

    /// Sets the alarms and the verdict.
    pub(crate) fn set_alarms(&self, facts: &Facts) {
        let health = Health::of(facts);
        self.healthy.set(health.is_healthy.into());
        self.damaged.set(i64::try_from(health.damaged_files).unwrap_or(i64::MAX));
        for question in Judge::Status.questions() {
            let present = health.answers.get(*question);
            for answer in [Answer::Yes, Answer::Unknown, Answer::No] {
                self.answers.with_label_values(&[question.into(), answer.name()]).set((answer == present).into());
            }
        }
        for &kind in AlarmKind::VARIANTS {
            let is_active = health.alarms.iter().any(|alarm| alarm.kind == kind);
            self.alarms.with_label_values(&[kind.name(), kind.level().name()]).set(is_active.into());
        }

        for (of, millis) in [("rows", health.rows_rpo_ms), ("metadata", health.metadata_rpo_ms)] {
            self.rpo_secs.with_label_values(&[of]).set(secs(millis));
        }
        health.replicas.iter().for_each(|replica| self.set_replica(replica));
        let until = health.protection.as_ref().and_then(|known| known.rows_until_ms);
        self.rows_safe_until.set(until.map_or(f64::NAN, |until| until.0 as f64 / 1000.0));
        let newest = health.protection.as_ref().and_then(|known| known.newest.as_ref()).map(|newest| newest.state);
        for (state, label) in VERDICTS {
            self.newest_point.with_label_values(&[label]).set((newest == Some(state)).into());
        }
    }

    fn set_replica(&self, replica: &ReplicaStatus) {
        let name = replica.name.as_str();
        self.replica_lag_secs.with_label_values(&[name]).set(secs(replica.behind_ms));
        self.replica_damaged.with_label_values(&[name]).set(replica.damaged_files as f64);
        for (of, millis) in [("rows", replica.rows_rpo_ms), ("metadata", replica.metadata_rpo_ms)] {
            self.replica_rpo_secs.with_label_values(&[name, of]).set(secs(millis));
        }
    }

    /// Sets the result of a drill.
    pub(crate) fn set_drill(&self, drilled: &Drilled) {
        self.drill_ok.set(i64::from(drilled.ok && !drilled.has_doubt()));
        self.drill_secs.with_label_values(&["rpo"]).set(secs(drilled.measured_rpo_ms()));
        self.drill_secs.with_label_values(&["rto"]).set(secs(drilled.measured_rto_ms()));
    }

    /// Records the last success of a job, and what it has found.
    pub(crate) fn succeeded(&self, job: Job, state: &JobState) {
        let at = state.last_success_ms.map_or(0, |ms| i64::try_from(ms / 1000).unwrap_or(i64::MAX));
        self.last_success.with_label_values(&[job.name(), job.name()]).set(at);
        if job == Job::Bucket {
            let none = if state.result == JobResult::Ok { 0.0 } else { f64::NAN };
            let damage = state.bucket_damage.as_ref();
            let counts =
                [("files", damage.map(|found| found.files)), ("collections", damage.map(|found| found.collections))];
            for (what, count) in counts {
                self.bucket_damaged.with_label_values(&[what]).set(count.map_or(none, |count| count as f64));
            }
        }
    }

    /// Encodes the metrics in Prometheus text format.
    pub(crate) fn text(&self) -> String {
        TextEncoder::new().encode_to_string(&self.registry.gather()).unwrap_or_default()
    }

    /// Makes every label visible before its first event, so that rates and alerts see the first change.
    fn set_initial_values(&self) {
        self.drill_ok.set(-1);
        for job in Job::ALL {
            self.succeeded(job, &JobState::default());
            for result in [JobResult::Ok, JobResult::Damaged, JobResult::Failed] {
                self.runs.with_label_values(&[job.name(), job.name(), result.word()]);
            }
        }
        for what in ["tail", "full", "history", "copy", "flush"] {
            self.failures.with_label_values(&[what]);
        }
        for of in ["source", "archived", "recoverable"] {
            self.revision.with_label_values(&[of]);
        }
        for what in ["full", "tail", "objects"] {
            self.bytes.with_label_values(&[what]);
        }
        for of in ["rpo", "rto"] {
            self.drill_secs.with_label_values(&[of]).set(f64::NAN);
        }
    }
}

fn secs(millis: Option<u64>) -> f64 {
    millis.map_or(f64::NAN, |millis| millis as f64 / 1000.0)
}
