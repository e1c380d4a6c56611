//! The metrics of watching.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// Counters and gauges. Each is exact, but they are not updated atomically together.
#[derive(Debug, Default)]
pub struct WatchStats {
    /// Watchers (`etcd_debugging_mvcc_watcher_total`).
    pub watchers: AtomicU64,
    /// Streams (`etcd_debugging_mvcc_watch_stream_total`).
    pub streams: AtomicU64,
    /// Watchers that are reading history (`etcd_debugging_mvcc_slow_watcher_total`).
    pub slow_watchers: AtomicU64,
    /// Events sent since start (`etcd_debugging_mvcc_events_total`).
    pub events: AtomicU64,
    /// Events in buffers that some watcher may not have received yet (`etcd_debugging_mvcc_pending_events_total`).
    pub pending_events: AtomicUsize,
    /// Bytes in event buffers.
    pub pending_bytes: AtomicUsize,
    /// Revisions in event buffers.
    pub pending_revisions: AtomicUsize,
}

impl WatchStats {
    pub(super) fn add(gauge: &AtomicU64, n: u64) {
        gauge.fetch_add(n, Ordering::Relaxed);
    }

    pub(super) fn sub(gauge: &AtomicU64, n: u64) {
        gauge.fetch_sub(n, Ordering::Relaxed);
    }
}
