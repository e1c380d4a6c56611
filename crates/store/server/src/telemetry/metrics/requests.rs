//! The durations of requests: `etcd_server_request_duration_seconds`, `etcd_server_range_duration_seconds`.

use std::sync::Arc;
use std::time::Duration;

use prometheus::Registry;

use crate::telemetry::metrics::durations::{DurationFamily, Durations};
use crate::telemetry::metrics::register::CONSTANT;

/// The `type` label of `etcd_server_request_duration_seconds`, in etcd's words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    Range,
    ReadonlyTxn,
    Put,
    DeleteRange,
    Txn,
    Compaction,
    LeaseGrant,
    LeaseRevoke,
    LeaseCheckpoint,
    Alarm,
    Authenticate,
    AuthEnable,
    AuthDisable,
    AuthUserAdd,
    AuthUserDelete,
    AuthUserChangePassword,
    AuthUserGrantRole,
    AuthUserRevokeRole,
    AuthRoleAdd,
    AuthRoleDelete,
    AuthRoleGrantPermission,
    AuthRoleRevokePermission,
    ClusterMemberAttrSet,
    ClusterVersionSet,
}

impl RequestKind {
    const ALL: [Self; 24] = [
        Self::Range,
        Self::ReadonlyTxn,
        Self::Put,
        Self::DeleteRange,
        Self::Txn,
        Self::Compaction,
        Self::LeaseGrant,
        Self::LeaseRevoke,
        Self::LeaseCheckpoint,
        Self::Alarm,
        Self::Authenticate,
        Self::AuthEnable,
        Self::AuthDisable,
        Self::AuthUserAdd,
        Self::AuthUserDelete,
        Self::AuthUserChangePassword,
        Self::AuthUserGrantRole,
        Self::AuthUserRevokeRole,
        Self::AuthRoleAdd,
        Self::AuthRoleDelete,
        Self::AuthRoleGrantPermission,
        Self::AuthRoleRevokePermission,
        Self::ClusterMemberAttrSet,
        Self::ClusterVersionSet,
    ];
}

/// The durations of requests, by success.
pub struct Requests {
    requests: Vec<[Arc<Durations>; 2]>,
    ranges: [Arc<Durations>; 2],
}

impl Requests {
    pub(super) fn new(registry: &Registry) -> Self {
        let pair = |first, bounds| [false, true].map(|_| Arc::new(Durations::new(first, bounds)));
        let requests = RequestKind::ALL.map(|_| pair(Duration::from_millis(1), 14)).to_vec();
        let ranges = pair(Duration::from_micros(100), 20);
        let by_success = |pair: &[Arc<Durations>; 2]| [("false", pair[0].clone()), ("true", pair[1].clone())];
        let rows = RequestKind::ALL.iter().zip(&requests).flat_map(|(kind, pair)| {
            by_success(pair).map(|(success, durations)| {
                (vec![("success", success.to_owned()), ("type", format!("{kind:?}"))], durations)
            })
        });
        let request_family = DurationFamily::new(
            "etcd_server_request_duration_seconds",
            "Response latency distribution in seconds for each type.",
            rows.collect(),
        );
        let rows = by_success(&ranges).map(|(success, durations)| (vec![("success", success.to_owned())], durations));
        let range_family = DurationFamily::new(
            "etcd_server_range_duration_seconds",
            "The latency distributions of txn.Range",
            rows.into(),
        );
        for family in [request_family, range_family] {
            registry.register(Box::new(family)).expect(CONSTANT);
        }
        Self { requests, ranges }
    }

    /// Records a completed request.
    pub(crate) fn completed(&self, kind: RequestKind, success: bool, took: Duration) {
        self.requests[kind as usize][usize::from(success)].observe(took);
    }

    /// Records a range, without the time in which it waited for the log.
    pub(crate) fn range_read(&self, success: bool, took: Duration) {
        self.ranges[usize::from(success)].observe(took);
    }
}
