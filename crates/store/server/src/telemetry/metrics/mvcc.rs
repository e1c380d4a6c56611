//! The metrics `etcd_mvcc_*` and `etcd_debugging_mvcc_*`.

use prometheus::{Histogram, IntCounter, IntGauge};

use crate::telemetry::metrics::register::{bounds, counter, gauge, histogram, metric_group};

const PHYSICAL: &str = "Total size of the underlying database physically allocated in bytes.";
const RANGES: &str = "Total number of ranges seen by this member.";

metric_group! {
    /// `etcd_mvcc_*`, `etcd_debugging_mvcc_*`.
    pub struct Mvcc {
        /// Size of the tables on disk in bytes.
        pub(crate) db_total_size: IntGauge = gauge("etcd_mvcc_db_total_size_in_bytes", PHYSICAL);
        /// The same with its old name.
        pub(crate) debugging_db_total_size: IntGauge = gauge("etcd_debugging_mvcc_db_total_size_in_bytes", PHYSICAL);
        /// Bytes in use by the tables.
        pub(crate) db_in_use_size: IntGauge = gauge(
            "etcd_mvcc_db_total_size_in_use_in_bytes",
            "Total size of the underlying database logically in use in bytes.",
        );
        /// Puts.
        pub(crate) puts: IntCounter = counter("etcd_mvcc_put_total", "Total number of puts seen by this member.");
        /// Deletes.
        pub(crate) deletes: IntCounter = counter("etcd_mvcc_delete_total", "Total number of deletes seen by this member.");
        /// Ranges.
        pub(crate) ranges: IntCounter = counter("etcd_mvcc_range_total", RANGES);
        /// The same with its old name.
        pub(crate) debugging_ranges: IntCounter = counter("etcd_debugging_mvcc_range_total", RANGES);
        /// Transactions.
        pub(crate) txns: IntCounter = counter("etcd_mvcc_txn_total", "Total number of txns seen by this member.");
        /// Duration of each complete hash in seconds.
        pub(crate) hash: Histogram = histogram(
            "etcd_mvcc_hash_duration_seconds",
            "The latency distribution of storage hash operation.",
            bounds(0.01, 15),
        );
        /// Duration of each hash at a revision in seconds.
        pub(crate) hash_rev: Histogram = histogram(
            "etcd_mvcc_hash_rev_duration_seconds",
            "The latency distribution of storage hash by revision operation.",
            bounds(0.01, 15),
        );
        /// Number of keys.
        pub(crate) keys: IntGauge = gauge("etcd_debugging_mvcc_keys_total", "Total number of keys.");
        /// The current revision.
        pub(crate) current_revision: IntGauge =
            gauge("etcd_debugging_mvcc_current_revision", "The current revision of store.");
        /// The revision of the last compaction.
        pub(crate) compact_revision: IntGauge =
            gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction in store.");
        /// Records removed by compaction.
        pub(crate) compaction_keys: IntCounter =
            counter("etcd_debugging_mvcc_db_compaction_keys_total", "Total number of db keys compacted.");
        /// Unix time of the last compaction, in seconds.
        pub(crate) compaction_last: IntGauge = gauge(
            "etcd_debugging_mvcc_db_compaction_last",
            "The unix time of the last db compaction. Resets to 0 on start.",
        );
        /// Duration of each compaction step in milliseconds.
        pub(crate) compaction_pause: Histogram = histogram(
            "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
            "Bucketed histogram of db compaction pause duration.",
            bounds(1.0, 13),
        );
        /// Duration of each compaction in milliseconds.
        pub(crate) compaction_total: Histogram = histogram(
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            "Bucketed histogram of db compaction total duration.",
            bounds(100.0, 14),
        );
        /// How long a compaction step locked the key index, in milliseconds.
        pub(crate) index_compaction_pause: Histogram = histogram(
            "etcd_debugging_mvcc_index_compaction_pause_duration_milliseconds",
            "Bucketed histogram of index compaction pause duration.",
            bounds(0.5, 14),
        );
        /// Events sent to watchers.
        pub(crate) events: IntCounter =
            counter("etcd_debugging_mvcc_events_total", "Total number of events sent by this member.");
        /// Events waiting to be sent.
        pub(crate) pending_events: IntGauge =
            gauge("etcd_debugging_mvcc_pending_events_total", "Total number of pending events to be sent.");
        /// Watchers that are not synced.
        pub(crate) slow_watchers: IntGauge =
            gauge("etcd_debugging_mvcc_slow_watcher_total", "Total number of unsynced slow watchers.");
        /// Open watch streams.
        pub(crate) watch_streams: IntGauge = gauge("etcd_debugging_mvcc_watch_stream_total", "Total number of watch streams.");
        /// Active watchers.
        pub(crate) watchers: IntGauge = gauge("etcd_debugging_mvcc_watcher_total", "Total number of watchers.");
    }
}
