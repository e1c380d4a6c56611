//! `etcd_network_*` between members.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::{GaugeVec, HistogramVec, IntCounterVec, IntGaugeVec, Opts, Registry};

use crate::telemetry::metrics::register::{CONSTANT, bounds, counters, gauges, histograms, register};

/// The metrics for each peer.
pub struct Network {
    /// Round-trip times by peer.
    round_trip: HistogramVec,
    active: IntGaugeVec,
    known: IntGaugeVec,
    other_stores: IntGaugeVec,
    disconnected: IntCounterVec,
    clock_ahead: GaugeVec,
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    sent_failures: IntCounterVec,
    /// The peers at the last update: id, whether connected, and the last recorded round-trip time.
    previous: Mutex<Vec<(u64, bool, Duration)>>,
}

/// The traffic with one peer. Counting it needs no search for a label.
#[derive(Debug, Default)]
pub(crate) struct PeerTraffic {
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    sent_failures: AtomicU64,
}

impl PeerTraffic {
    pub(crate) fn count_sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(crate) fn count_failure(&self) {
        self.sent_failures.fetch_add(1, Ordering::Relaxed);
    }
}

impl Network {
    pub(super) fn new(registry: &Registry) -> Self {
        let by_peer = |name: &str, help: &str, label: &str| counters(registry, name, help, &[label]);
        let by_pair = |name: &str, help: &str| gauges(registry, name, help, &["Local", "Remote"]);
        let clock_ahead =
            Opts::new("eyrie_peer_clock_ahead_seconds", "How far another member's clock is ahead of this one's.");
        Self {
            sent_bytes: by_peer("etcd_network_peer_sent_bytes_total", "Bytes of messages sent to a peer.", "To"),
            received_bytes: by_peer(
                "etcd_network_peer_received_bytes_total",
                "Bytes of messages received from a peer.",
                "From",
            ),
            sent_failures: by_peer(
                "etcd_network_peer_sent_failures_total",
                "Messages that could not be sent to a peer.",
                "To",
            ),
            round_trip: histograms(
                registry,
                "etcd_network_peer_round_trip_time_seconds",
                "Round-Trip-Time histogram between peers",
                bounds(0.0001, 16),
                &["To"],
            ),
            active: by_pair("etcd_network_active_peers", "The current number of active peer connections."),
            known: by_pair("etcd_network_known_peers", "The current number of known peers."),
            disconnected: counters(
                registry,
                "etcd_network_disconnected_peers_total",
                "The total number of disconnected peers.",
                &["Local", "Remote"],
            ),
            clock_ahead: register(registry, GaugeVec::new(clock_ahead, &["To"]).expect(CONSTANT)),
            other_stores: gauges(
                registry,
                "eyrie_other_store",
                "1 for each member of another store that shares an address with this cluster.",
                &["peer_url"],
            ),
            previous: Mutex::default(),
        }
    }

    /// Sets all members of the cluster, including this one.
    pub(crate) fn set_members(&self, own: u64, members: impl Iterator<Item = u64>) {
        let local = format!("{own:x}");
        self.known.reset();
        for member in members {
            self.known.with_label_values(&[&local, &format!("{member:x}")]).set(1);
        }
    }

    /// Sets the peer URLs at which other stores run.
    pub(crate) fn set_other_stores<'a>(&self, urls: impl Iterator<Item = &'a str>) {
        self.other_stores.reset();
        for url in urls {
            self.other_stores.with_label_values(&[url]).set(1);
        }
    }

    /// Adds what a peer's counters have gathered since the last call.
    pub(crate) fn take_traffic(&self, member: u64, traffic: &PeerTraffic) {
        let remote = format!("{member:x}");
        for (family, gathered) in [
            (&self.sent_bytes, &traffic.sent_bytes),
            (&self.received_bytes, &traffic.received_bytes),
            (&self.sent_failures, &traffic.sent_failures),
        ] {
            family.with_label_values(&[&remote]).inc_by(gathered.swap(0, Ordering::Relaxed));
        }
    }

    /// Updates the metrics of all peers: id, last round-trip time if connected, and clock difference in nanoseconds.
    pub(crate) fn update(&self, own: u64, members: impl Iterator<Item = (u64, Option<Duration>, i64)>) {
        let local = format!("{own:x}");
        let mut previous = self.previous.lock();
        let mut now = Vec::new();
        for (member, round_trip, clock_ahead_nanos) in members {
            let remote = format!("{member:x}");
            let (was_up, last) = previous
                .iter()
                .find(|(id, ..)| *id == member)
                .map_or((false, Duration::ZERO), |(_, up, last)| (*up, *last));
            self.active.with_label_values(&[&local, &remote]).set(i64::from(round_trip.is_some()));
            if was_up && round_trip.is_none() {
                self.disconnected.with_label_values(&[&local, &remote]).inc();
            }
            if let Some(time) = round_trip.filter(|time| !time.is_zero()) {
                if time != last {
                    self.round_trip.with_label_values(&[&remote]).observe(time.as_secs_f64());
                }
                self.clock_ahead.with_label_values(&[&remote]).set(clock_ahead_nanos as f64 / 1e9);
            }
            now.push((member, round_trip.is_some(), round_trip.unwrap_or_default()));
        }
        *previous = now;
    }
}
