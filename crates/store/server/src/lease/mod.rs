//! Expiry of leases. The state machine knows which leases exist and their keys; `eyrie_cluster::leases` decides when
//! they expire.
//!
//! An expired lease is *proposed* for revocation, and ends when that is applied.

mod lessor;

pub(crate) use lessor::Lessor;
