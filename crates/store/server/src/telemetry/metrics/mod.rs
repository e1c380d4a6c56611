//! The metrics of a member, with etcd's names, so that dashboards and alerts for etcd can be used unchanged.
//!
//! ```text
//! threads and services ─ update handles ─▶ server, disk, mvcc, lease, network ─┐
//! scrape hook: values that are known elsewhere ────────────────────────────────┼─▶ render ─▶ /metrics
//! every gRPC call ─▶ grpc (atomics per method) ────────────────────────────────┤
//! /proc/self ─▶ process ───────────────────────────────────────────────────────┘
//! ```
//!
//! Handles are plain atomics; requests need no lookup of labels. Names, types, help texts and buckets are etcd's. Some
//! names that end in `_total` are gauges, as in etcd: existing `rate()` rules depend on it.

mod disk;
mod durations;
pub mod grpc;
mod lease;
mod mvcc;
mod network;
pub mod process;
mod register;
mod requests;
mod server;
mod watch;

use parking_lot::Mutex;
use prometheus::{IntCounter, Registry, TextEncoder};

pub use self::disk::Disk;
pub(crate) use self::grpc::RunningCall;
pub use self::grpc::{GrpcCounted, GrpcStats};
pub use self::lease::Lease;
pub use self::mvcc::Mvcc;
pub use self::network::Network;
pub(crate) use self::network::PeerTraffic;
pub use self::requests::{RequestKind, Requests};
pub use self::server::Server;
pub use self::watch::WatchTimes;

/// All metrics of one member.
pub struct Metrics {
    registry: Registry,
    hooks: Mutex<Vec<Hook>>,
    /// `etcd_server_*`, `etcd_cluster_version`.
    pub server: Server,
    /// `etcd_server_*_duration_seconds` of requests.
    pub requests: Requests,
    /// `etcd_debugging_server_watch_send_loop_*`.
    pub watch: WatchTimes,
    /// `etcd_disk_*`.
    pub disk: Disk,
    /// `etcd_mvcc_*`, `etcd_debugging_mvcc_*`.
    pub mvcc: Mvcc,
    /// `etcd_debugging_lease_*`.
    pub lease: Lease,
    /// `etcd_network_*` between members.
    pub network: Network,
    /// `grpc_server_*`, `etcd_network_client_grpc_*`.
    pub grpc: std::sync::Arc<GrpcStats>,
}

type Hook = Box<dyn Fn(&Metrics) + Send>;

impl Metrics {
    /// Creates all metrics with the value zero. `extensive` adds histograms of request durations (`--metrics
    /// extensive`).
    ///
    /// # Panics
    /// Never: names and buckets are constants, and a test creates them.
    pub fn new(extensive: bool) -> Self {
        let registry = Registry::new();
        Self {
            server: Server::new(&registry),
            requests: Requests::new(&registry),
            watch: WatchTimes::new(&registry),
            disk: Disk::register(&registry),
            mvcc: Mvcc::register(&registry),
            lease: Lease::register(&registry),
            network: Network::new(&registry),
            grpc: std::sync::Arc::new(GrpcStats::new(&registry, extensive)),
            hooks: Mutex::default(),
            registry,
        }
    }

    /// Runs `hook` before each scrape, for values that are known elsewhere (sizes, revisions).
    pub fn on_scrape(&self, hook: impl Fn(&Metrics) + Send + 'static) {
        self.hooks.lock().push(Box::new(hook));
    }

    /// All metrics in Prometheus text format 0.0.4.
    ///
    /// # Errors
    /// A metric could not be encoded; the next scrape may succeed.
    pub fn render(&self) -> Result<String, prometheus::Error> {
        for hook in self.hooks.lock().iter() {
            hook(self);
        }
        let mut text = String::with_capacity(128 * 1024);
        TextEncoder::new().encode_utf8(&self.registry.gather(), &mut text)?;
        self.grpc.write(&mut text);
        process::write(&process::read(), &mut text);
        Ok(text)
    }
}

/// Increases a counter to a total that is counted elsewhere. A smaller total is ignored.
pub fn catch_up(counter: &IntCounter, total: u64) {
    counter.inc_by(total.saturating_sub(counter.get()));
}

#[cfg(test)]
mod tests;
