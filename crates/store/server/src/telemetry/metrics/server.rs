//! The metrics `etcd_server_*` and `etcd_cluster_version`.

use eyrie_text::build;
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry};

use crate::telemetry::metrics::register::{counter, counters, gauge, gauges, metric_group};

metric_group! {
    /// `etcd_server_*`, `etcd_cluster_version`.
    pub struct Server {
        /// 1 while a leader is known.
        pub(crate) has_leader: IntGauge =
            gauge("etcd_server_has_leader", "Whether or not a leader exists. 1 is existence, 0 is not.");
        /// 1 while this member leads.
        pub(crate) is_leader: IntGauge =
            gauge("etcd_server_is_leader", "Whether or not this member is a leader. 1 if is, 0 otherwise.");
        /// 1 while this member is a learner.
        pub(crate) is_learner: IntGauge =
            gauge("etcd_server_is_learner", "Whether or not this member is a learner. 1 if is, 0 otherwise.");
        /// Leader changes seen.
        pub(crate) leader_changes: IntCounter =
            counter("etcd_server_leader_changes_seen_total", "The number of leader changes seen.");
        /// Index of the last committed entry.
        pub(crate) proposals_committed: IntGauge =
            gauge("etcd_server_proposals_committed_total", "The total number of consensus proposals committed.");
        /// Index of the last applied entry.
        pub(crate) proposals_applied: IntGauge =
            gauge("etcd_server_proposals_applied_total", "The total number of consensus proposals applied.");
        /// Proposals that wait for their response.
        pub(crate) proposals_pending: IntGauge =
            gauge("etcd_server_proposals_pending", "The current number of pending proposals to commit.");
        /// Proposals that were rejected or lost.
        pub(crate) proposals_failed: IntCounter =
            counter("etcd_server_proposals_failed_total", "The total number of failed proposals seen.");
        /// Commands that took longer than `--experimental-warning-apply-duration`.
        pub(crate) slow_apply: IntCounter = counter(
            "etcd_server_slow_apply_total",
            "The total number of slow apply requests (likely overloaded from slow disk).",
        );
        /// 1 while this member refuses all writes.
        pub(crate) refuses_writes: IntGauge = gauge(
            "eyrie_refuses_writes",
            "1 while this member refuses writes: because of an alarm, a full disk, or another store at its address.",
        );
        /// 1 if the member's environment asks for snapshots that nothing takes.
        pub(crate) ignores_disaster_recovery: IntGauge = gauge(
            "eyrie_ignores_disaster_recovery",
            "1 if Bitnami's disasterRecovery is set, which takes no snapshots with this image.",
        );
        /// Members with corrupt data that were replaced.
        pub(crate) members_replaced: IntCounter =
            counter("eyrie_members_replaced_total", "Members with corrupt data that this leader has replaced.");
        /// Comparisons of the members' digests that found no difference.
        pub(crate) digests_compared: IntCounter = counter(
            "eyrie_digests_compared_total",
            "Corruption checks by this leader in which all members had the same digest.",
        );
        /// Slow read index requests.
        pub(crate) slow_read_indexes: IntCounter = counter(
            "etcd_server_slow_read_indexes_total",
            "The total number of pending read indexes not in sync with leader's or timed out read index requests.",
        );
        /// The quota; 0 when there is none.
        pub(crate) quota_backend_bytes: IntGauge =
            gauge("etcd_server_quota_backend_bytes", "Current backend storage quota size in bytes.");
        /// Successful responses of `/health`.
        pub(crate) health_success: IntCounter =
            counter("etcd_server_health_success", "The total number of successful health checks");
        /// Failed responses of `/health`.
        pub(crate) health_failures: IntCounter =
            counter("etcd_server_health_failures", "The total number of failed health checks");
        /// 1 while a snapshot from the leader is being received.
        pub(crate) snapshot_apply_in_progress: IntGauge = gauge(
            "etcd_server_snapshot_apply_in_progress_total",
            "1 if the server is applying the incoming snapshot. 0 if none.",
        );
        /// Learners promoted.
        pub(crate) learner_promote_successes: IntCounter = counter(
            "etcd_server_learner_promote_successes",
            "The total number of successful learner promotions while this member is leader.",
        );
        /// Expired leases.
        pub(crate) lease_expired: IntCounter =
            counter("etcd_debugging_server_lease_expired_total", "The total number of expired leases.");
        healthcheck: IntGaugeVec =
            gauges("etcd_server_healthcheck", "The result of each kind of healthcheck.", &["type", "name"]);
        healthchecks: IntCounterVec = counters(
            "etcd_server_healthchecks_total",
            "The total number of each kind of healthcheck.",
            &["type", "name", "status"],
        );
        id: IntGaugeVec = gauges(
            "etcd_server_id",
            "Server or member ID in hexadecimal format. 1 for 'server_id' label with current ID.",
            &["server_id"],
        );
        version: IntGaugeVec = gauges(
            "etcd_server_version",
            "Which version is running. 1 for 'server_version' label with current version.",
            &["server_version"],
        );
        features: IntGaugeVec = gauges(
            "etcd_server_feature_enabled",
            "Whether or not a feature is enabled. 1 is enabled, 0 is not.",
            &["name", "stage"],
        );
        alarms: IntGaugeVec = gauges(
            "etcd_debugging_server_alarms",
            "Alarms for every member in cluster. 1 for 'server_id' label with current ID. 2 for 'alarm_type' label \
             with type of this alarm",
            &["server_id", "alarm_type"],
        );
        cluster_version: IntGaugeVec = gauges(
            "etcd_cluster_version",
            "Which version is running. 1 for 'cluster_version' label with current cluster version",
            &["cluster_version"],
        );
    }
}

impl Server {
    pub(super) fn new(registry: &Registry) -> Self {
        let server = Self::register(registry);
        for (kind, name) in [
            ("livez", "serializable_read"),
            ("readyz", "data_corruption"),
            ("readyz", "serializable_read"),
            ("readyz", "linearizable_read"),
            ("readyz", "non_learner"),
        ] {
            server.healthcheck.with_label_values(&[kind, name]).set(0);
        }
        gauges(registry, "eyrie_build_info", "1 for the version and commit of Eyrie.", &["version", "commit"])
            .with_label_values(&[build::VERSION, build::commit()])
            .set(1);
        server
    }

    /// Sets the id of this member.
    pub fn set_id(&self, member: u64) {
        self.id.reset();
        self.id.with_label_values(&[&format!("{member:x}")]).set(1);
    }

    /// Sets the etcd version that this member reports.
    pub fn set_version(&self, version: &str) {
        self.version.reset();
        self.version.with_label_values(&[version]).set(1);
    }

    /// Sets whether a feature gate is enabled. The stage is in capitals.
    pub fn set_feature(&self, name: &str, stage: &str, enabled: bool) {
        self.features.with_label_values(&[name, stage]).set(i64::from(enabled));
    }

    /// Sets the active alarms: member and type.
    pub fn set_alarms(&self, alarms: impl IntoIterator<Item = (u64, &'static str)>) {
        self.alarms.reset();
        for (member, kind) in alarms {
            self.alarms.with_label_values(&[&format!("{member:x}"), kind]).set(1);
        }
    }

    /// Sets the cluster version: major and minor only, like `3.5`.
    pub fn set_cluster_version(&self, version: &str) {
        self.cluster_version.reset();
        self.cluster_version.with_label_values(&[version]).set(1);
    }

    pub(crate) fn health_checked(&self, kind: &str, name: &str, good: bool) {
        let status = if good { "success" } else { "error" };
        self.healthcheck.with_label_values(&[kind, name]).set(i64::from(good));
        self.healthchecks.with_label_values(&[kind, name, status]).inc();
    }
}
