//! Connects the HTTP pages to the store, and updates metrics that are only computed for a scrape.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ::http::{Request, Response};
use eyrie_disk::storage_version::StorageVersion;
use eyrie_state::{AlarmKind, Range};
use tonic::body::Body;

use crate::config::{Config, EtcdRelease};
use crate::errors::ServeError;
use crate::http::{BoxError, BoxFuture, Context, HealthSource, grpc_service};
use crate::store::{Store, WriteTrouble};
use crate::telemetry::metrics::Metrics;

/// The context for the pages of one member.
pub(crate) fn context<S>(store: &Store, services: S, config: &Config) -> Context
where
    S: tower::Service<Request<Body>, Response = Response<Body>> + Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
{
    let metrics = store.metrics().clone();
    metrics.server.set_id(store.identity().member.0);
    metrics.server.set_version(store.release().version());
    metrics.server.ignores_disaster_recovery.set(config.ignores_disaster_recovery.into());
    for (name, stage, enabled) in features(config) {
        metrics.server.set_feature(name, stage, enabled);
    }
    let source = store.weak();
    metrics.on_scrape(move |metrics| {
        if let Some(store) = source() {
            update_gauges(&store, metrics);
        }
    });
    Context {
        gateway: config.enable_grpc_gateway.then(|| grpc_service(services)),
        // Only reads one key, and does not return its value.
        health: Arc::new(Health(store.as_system())),
        metrics,
        cors: config.cors.clone().into(),
        host_whitelist: config.host_whitelist.clone().into(),
        request_bytes_max: config.max_request_bytes,
    }
}

/// etcd's feature gates with their stages, and whether this member does what they enable.
fn features(config: &Config) -> [(&'static str, &'static str, bool); 9] {
    [
        ("CompactHashCheck", "ALPHA", false),
        ("FastLeaseKeepAlive", "BETA", false),
        ("InitialCorruptCheck", "ALPHA", config.initial_corrupt_check),
        ("LeaseCheckpoint", "ALPHA", true),
        ("LeaseCheckpointPersist", "ALPHA", true),
        ("PriorityRequest", "ALPHA", false),
        ("SetMemberLocalAddr", "ALPHA", false),
        ("StopGRPCServiceOnDefrag", "ALPHA", false),
        ("TxnModeWriteWithSharedBuffer", "BETA", true),
    ]
}

struct Health(Store);

impl HealthSource for Health {
    fn alarms(&self) -> Vec<&'static str> {
        self.0.read(|state| state.alarms().map(|alarm| alarm_name(alarm.kind)).collect())
    }

    fn has_leader(&self) -> bool {
        self.0.raft_status().leader != 0
    }

    fn is_learner(&self) -> bool {
        self.0.is_learner()
    }

    fn is_full_follower(&self) -> bool {
        self.0.is_full_follower()
    }

    fn read(&self, linearizable: bool) -> BoxFuture<'_, Result<(), ServeError>> {
        Box::pin(async move {
            if linearizable && self.0.shared().rival.is_seen() {
                return Err(ServeError::Rival);
            }
            if linearizable {
                self.0.linearize().await?;
            }
            let one = Range { limit: 1, keys_only: true, ..Range::one("health") };
            self.0.range(&one).map(drop)
        })
    }

    fn write_trouble(&self) -> BoxFuture<'_, Option<(&'static str, String)>> {
        Box::pin(async move {
            Some(match self.0.write_trouble().await? {
                WriteTrouble::DiskFull => ("NOSPACE", "DISK FULL: free space on the disk of this member".into()),
                WriteTrouble::Corrupt => ("CORRUPT", "DATA CORRUPT: see the log of this member".into()),
                WriteTrouble::Failed(error) => {
                    ("WRITE", format!("WRITE ERROR:{}", tonic::Status::from(error).message()))
                }
            })
        })
    }

    fn release(&self) -> EtcdRelease {
        self.0.release()
    }

    fn cluster_version(&self) -> Option<String> {
        self.0.read(|state| state.cluster_version().map(str::to_owned))
    }

    fn raft_status(&self) -> serde_json::Value {
        let raft_status = self.0.raft_status();
        serde_json::json!({
            "id": format!("{:x}", self.0.identity().member.0),
            "term": raft_status.term,
            "commit": raft_status.commit,
            "applied": self.0.applied(),
            "lead": format!("{:x}", raft_status.leader),
            "raftState": if raft_status.is_leader { "StateLeader" } else { "StateFollower" },
        })
    }
}

fn alarm_name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

/// Updates the metrics whose values are known elsewhere.
fn update_gauges(store: &Store, metrics: &Metrics) {
    let gauge = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
    let raft_status = store.raft_status();
    metrics.server.has_leader.set(i64::from(raft_status.leader != 0));
    metrics.server.is_leader.set(i64::from(raft_status.is_leader));
    metrics.server.is_learner.set(i64::from(store.is_learner()));
    metrics.server.refuses_writes.set(i64::from(store.refuses_writes()));
    let links = store.shared().peers.links();
    links.iter().for_each(|link| metrics.network.take_traffic(link.member, &link.traffic));
    metrics.network.update(
        store.identity().member.0,
        links.iter().map(|link| {
            let (round_trip, clock_ahead_nanos) = link.last_pulse();
            (link.member, link.connected_for().map(|_| round_trip), clock_ahead_nanos)
        }),
    );
    metrics.server.proposals_committed.set(gauge(raft_status.commit));
    metrics.server.proposals_applied.set(gauge(store.applied()));
    metrics.server.proposals_pending.set(gauge(store.shared().pending.len() as u64));
    metrics.server.quota_backend_bytes.set(gauge(store.quota_bytes().unwrap_or(0)));
    if let Ok(sizes) = store.sizes() {
        metrics.mvcc.db_total_size.set(gauge(sizes.file_bytes));
        metrics.mvcc.debugging_db_total_size.set(gauge(sizes.file_bytes));
        metrics.mvcc.db_in_use_size.set(gauge(sizes.in_use_bytes));
    }
    let (keys, revision, compacted, version) = store.read(|state| {
        let version = state.cluster_version().map(str::to_owned);
        (state.key_count(), state.revision().0, state.compacted().map_or(-1, |at| at.0), version)
    });
    metrics.mvcc.keys.set(gauge(keys as u64));
    metrics.mvcc.current_revision.set(revision);
    metrics.mvcc.compact_revision.set(compacted);
    metrics.lease.auth_revision.set(gauge(store.read(|state| state.auth().revision().0)));
    crate::telemetry::metrics::catch_up(&metrics.mvcc.debugging_ranges, metrics.mvcc.ranges.get());
    if let Some(version) = version.and_then(|version| version.parse::<StorageVersion>().ok()) {
        metrics.server.set_cluster_version(&version.to_string());
    }
    let (members, alarms): (Vec<u64>, Vec<_>) = store.read(|state| {
        let alarms = state.alarms().map(|alarm| (alarm.member.0, alarm_name(alarm.kind)));
        (state.members().map(|member| member.id.0).collect(), alarms.collect())
    });
    metrics.network.set_members(store.identity().member.0, members.into_iter());
    metrics.server.set_alarms(alarms);
    let watch = store.hub().stats();
    metrics.mvcc.watchers.set(gauge(watch.watchers.load(Ordering::Relaxed)));
    metrics.mvcc.watch_streams.set(gauge(watch.streams.load(Ordering::Relaxed)));
    metrics.mvcc.slow_watchers.set(gauge(watch.slow_watchers.load(Ordering::Relaxed)));
    metrics.mvcc.pending_events.set(gauge(watch.pending_events.load(Ordering::Relaxed) as u64));
    crate::telemetry::metrics::catch_up(&metrics.mvcc.events, watch.events.load(Ordering::Relaxed));
}
