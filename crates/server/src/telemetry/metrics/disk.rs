//! The metrics `etcd_disk_*` and `etcd_snap_*`.

use prometheus::{Histogram, IntGauge, Registry};

use crate::telemetry::metrics::register::{bounds, gauge, histogram};

/// `etcd_disk_*`.
pub struct Disk {
    /// Duration of each WAL sync in seconds.
    pub wal_fsync: Histogram,
    /// Duration of each write to the WAL in seconds, without its sync.
    pub wal_write: Histogram,
    /// Bytes written to the WAL.
    pub wal_write_bytes: IntGauge,
    /// Duration of each commit of the tables in seconds.
    pub backend_commit: Histogram,
    /// Duration of each defragmentation in seconds.
    pub backend_defrag: Histogram,
    /// Duration of each snapshot sent, in seconds.
    pub backend_snapshot: Histogram,
    /// 1 while a defragmentation runs.
    pub defrag_inflight: IntGauge,
}

impl Disk {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            wal_fsync: histogram(
                registry,
                "etcd_disk_wal_fsync_duration_seconds",
                "The latency distributions of fsync called by WAL.",
                bounds(0.001, 14),
            ),
            wal_write: histogram(
                registry,
                "etcd_disk_wal_write_duration_seconds",
                "Duration of writes to the WAL, without their sync.",
                bounds(0.001, 14),
            ),
            wal_write_bytes: gauge(
                registry,
                "etcd_disk_wal_write_bytes_total",
                "Total number of bytes written in WAL.",
            ),
            backend_commit: histogram(
                registry,
                "etcd_disk_backend_commit_duration_seconds",
                "The latency distributions of commit called by backend.",
                bounds(0.001, 14),
            ),
            backend_defrag: histogram(
                registry,
                "etcd_disk_backend_defrag_duration_seconds",
                "The latency distribution of backend defragmentation.",
                bounds(0.1, 13),
            ),
            backend_snapshot: histogram(
                registry,
                "etcd_disk_backend_snapshot_duration_seconds",
                "The latency distribution of backend snapshots.",
                bounds(0.01, 17),
            ),
            defrag_inflight: gauge(
                registry,
                "etcd_disk_defrag_inflight",
                "Whether or not defrag is active on the member. 1 means active, 0 means not.",
            ),
        }
    }
}

/// `etcd_snap_*`: snapshots sent between members.
pub struct Snap {
    /// Duration of each sync of a received snapshot in seconds.
    pub db_fsync: Histogram,
    /// Duration of receiving each snapshot in seconds.
    pub db_save_total: Histogram,
    /// Duration of each sync of a Raft snapshot in seconds.
    pub fsync: Histogram,
}

impl Snap {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            db_fsync: histogram(
                registry,
                "etcd_snap_db_fsync_duration_seconds",
                "The latency distributions of fsyncing .snap.db file",
                bounds(0.001, 14),
            ),
            db_save_total: histogram(
                registry,
                "etcd_snap_db_save_total_duration_seconds",
                "The total latency distributions of v3 snapshot save",
                bounds(0.1, 10),
            ),
            fsync: histogram(
                registry,
                "etcd_snap_fsync_duration_seconds",
                "The latency distributions of fsync called by snap.",
                bounds(0.001, 14),
            ),
        }
    }
}
