//! The metrics `etcd_debugging_lease_*` and `etcd_debugging_auth_revision`.

use prometheus::{Histogram, IntCounter, IntGauge};

use crate::telemetry::metrics::register::{bounds, counter, gauge, histogram, metric_group};

metric_group! {
    /// `etcd_debugging_lease_*`, `etcd_debugging_auth_revision`.
    pub struct Lease {
        /// Leases granted.
        pub(crate) granted: IntCounter = counter("etcd_debugging_lease_granted_total", "The total number of granted leases.");
        /// Leases renewed.
        pub(crate) renewed: IntCounter =
            counter("etcd_debugging_lease_renewed_total", "The number of renewed leases seen by the leader.");
        /// Leases revoked.
        pub(crate) revoked: IntCounter = counter("etcd_debugging_lease_revoked_total", "The total number of revoked leases.");
        /// TTL of each granted lease in seconds.
        pub(crate) ttl: Histogram =
            histogram("etcd_debugging_lease_ttl_total", "Bucketed histogram of lease TTLs.", bounds(1.0, 24));
        /// The auth revision.
        pub(crate) auth_revision: IntGauge = gauge("etcd_debugging_auth_revision", "The current revision of auth store.");
    }
}
