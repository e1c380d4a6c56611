//! The metrics `etcd_mvcc_*` and `etcd_debugging_mvcc_*`.

use prometheus::{Histogram, IntCounter, IntGauge, Registry};

use crate::telemetry::metrics::register::{bounds, counter, gauge, histogram};

/// `etcd_mvcc_*`, `etcd_debugging_mvcc_*`.
pub struct Mvcc {
    /// Size of the tables on disk in bytes.
    pub db_total_size: IntGauge,
    /// The same with its old name.
    pub debugging_db_total_size: IntGauge,
    /// Bytes in use by the tables.
    pub db_in_use_size: IntGauge,
    /// Open read transactions.
    pub db_open_read_transactions: IntGauge,
    /// Puts.
    pub puts: IntCounter,
    /// Deletes.
    pub deletes: IntCounter,
    /// Ranges.
    pub ranges: IntCounter,
    /// The same with its old name.
    pub debugging_ranges: IntCounter,
    /// Transactions.
    pub txns: IntCounter,
    /// Duration of each complete hash in seconds.
    pub hash: Histogram,
    /// Duration of each hash at a revision in seconds.
    pub hash_rev: Histogram,
    /// Number of keys.
    pub keys: IntGauge,
    /// The current revision.
    pub current_revision: IntGauge,
    /// The revision of the last compaction.
    pub compact_revision: IntGauge,
    /// Records removed by compaction.
    pub compaction_keys: IntCounter,
    /// Unix time of the last compaction, in seconds.
    pub compaction_last: IntGauge,
    /// Duration of each compaction step in milliseconds.
    pub compaction_pause: Histogram,
    /// Duration of each compaction in milliseconds.
    pub compaction_total: Histogram,
    /// How long a compaction step locked the key index, in milliseconds.
    pub index_compaction_pause: Histogram,
    /// Events sent to watchers.
    pub events: IntCounter,
    /// Events waiting to be sent.
    pub pending_events: IntGauge,
    /// Watchers that are not synced.
    pub slow_watchers: IntGauge,
    /// Total size of all puts in bytes.
    pub put_bytes: IntGauge,
    /// Open watch streams.
    pub watch_streams: IntGauge,
    /// Active watchers.
    pub watchers: IntGauge,
}

impl Mvcc {
    pub(super) fn new(registry: &Registry) -> Self {
        // Long because it is a table of names and help texts.
        let physical = "Total size of the underlying database physically allocated in bytes.";
        let ranges = "Total number of ranges seen by this member.";
        Self {
            db_total_size: gauge(registry, "etcd_mvcc_db_total_size_in_bytes", physical),
            debugging_db_total_size: gauge(registry, "etcd_debugging_mvcc_db_total_size_in_bytes", physical),
            db_in_use_size: gauge(
                registry,
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Total size of the underlying database logically in use in bytes.",
            ),
            db_open_read_transactions: gauge(
                registry,
                "etcd_mvcc_db_open_read_transactions",
                "The number of currently open read transactions",
            ),
            puts: counter(registry, "etcd_mvcc_put_total", "Total number of puts seen by this member."),
            deletes: counter(registry, "etcd_mvcc_delete_total", "Total number of deletes seen by this member."),
            ranges: counter(registry, "etcd_mvcc_range_total", ranges),
            debugging_ranges: counter(registry, "etcd_debugging_mvcc_range_total", ranges),
            txns: counter(registry, "etcd_mvcc_txn_total", "Total number of txns seen by this member."),
            hash: histogram(
                registry,
                "etcd_mvcc_hash_duration_seconds",
                "The latency distribution of storage hash operation.",
                bounds(0.01, 15),
            ),
            hash_rev: histogram(
                registry,
                "etcd_mvcc_hash_rev_duration_seconds",
                "The latency distribution of storage hash by revision operation.",
                bounds(0.01, 15),
            ),
            keys: gauge(registry, "etcd_debugging_mvcc_keys_total", "Total number of keys."),
            current_revision: gauge(registry, "etcd_debugging_mvcc_current_revision", "The current revision of store."),
            compact_revision: gauge(
                registry,
                "etcd_debugging_mvcc_compact_revision",
                "The revision of the last compaction in store.",
            ),
            compaction_keys: counter(
                registry,
                "etcd_debugging_mvcc_db_compaction_keys_total",
                "Total number of db keys compacted.",
            ),
            compaction_last: gauge(
                registry,
                "etcd_debugging_mvcc_db_compaction_last",
                "The unix time of the last db compaction. Resets to 0 on start.",
            ),
            compaction_pause: histogram(
                registry,
                "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
                "Bucketed histogram of db compaction pause duration.",
                bounds(1.0, 13),
            ),
            compaction_total: histogram(
                registry,
                "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
                "Bucketed histogram of db compaction total duration.",
                bounds(100.0, 14),
            ),
            index_compaction_pause: histogram(
                registry,
                "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
                "Bucketed histogram of index compaction pause duration.",
                bounds(0.5, 14),
            ),
            events: counter(
                registry,
                "etcd_debugging_mvcc_events_total",
                "Total number of events sent by this member.",
            ),
            pending_events: gauge(
                registry,
                "etcd_debugging_mvcc_pending_events_total",
                "Total number of pending events to be sent.",
            ),
            slow_watchers: gauge(
                registry,
                "etcd_debugging_mvcc_slow_watcher_total",
                "Total number of unsynced slow watchers.",
            ),
            put_bytes: gauge(
                registry,
                "etcd_debugging_mvcc_total_put_size_in_bytes",
                "The total size of put kv pairs seen by this member.",
            ),
            watch_streams: gauge(registry, "etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams."),
            watchers: gauge(registry, "etcd_debugging_mvcc_watcher_total", "Total number of watchers."),
        }
    }
}
