//! The metrics `etcd_disk_*`.

use prometheus::{Histogram, IntGauge};

use crate::telemetry::metrics::register::{bounds, gauge, histogram, metric_group};

metric_group! {
    /// `etcd_disk_*`.
    pub struct Disk {
        /// Duration of each WAL sync in seconds.
        pub(crate) wal_fsync: Histogram = histogram(
            "etcd_disk_wal_fsync_duration_seconds",
            "The latency distributions of fsync called by WAL.",
            bounds(0.001, 14),
        );
        /// Duration of each write to the WAL in seconds, without its sync.
        pub(crate) wal_write: Histogram = histogram(
            "etcd_disk_wal_write_duration_seconds",
            "Duration of writes to the WAL, without their sync.",
            bounds(0.001, 14),
        );
        /// Bytes written to the WAL.
        pub(crate) wal_write_bytes: IntGauge =
            gauge("etcd_disk_wal_write_bytes_total", "Total number of bytes written in WAL.");
        /// Duration of each commit of the tables in seconds.
        pub(crate) backend_commit: Histogram = histogram(
            "etcd_disk_backend_commit_duration_seconds",
            "The latency distributions of commit called by backend.",
            bounds(0.001, 14),
        );
        /// Duration of each defragmentation in seconds.
        pub(crate) backend_defrag: Histogram = histogram(
            "etcd_disk_backend_defrag_duration_seconds",
            "The latency distribution of backend defragmentation.",
            bounds(0.1, 13),
        );
        /// Duration of each snapshot sent, in seconds.
        pub(crate) backend_snapshot: Histogram = histogram(
            "etcd_disk_backend_snapshot_duration_seconds",
            "The latency distribution of backend snapshots.",
            bounds(0.01, 17),
        );
        /// 1 while a defragmentation runs.
        pub(crate) defrag_inflight: IntGauge = gauge(
            "etcd_disk_defrag_inflight",
            "Whether or not defrag is active on the member. 1 means active, 0 means not.",
        );
    }
}
