//! Operations on the cluster: membership changes, its version, replacement of corrupt members, comparison of their data, and
//! requests of peers.
//!
//! The decisions are in the pure crate `cluster`. `auto_start` founds, joins or waits before a member starts, and `auto_membership`
//! then adds, promotes and removes members. `peer_server` serves the other members.

mod auto_membership;
pub(crate) mod auto_start;
mod cluster_version;
mod corruption_check;
pub(crate) mod lease_calls;
mod member_replacement;
pub(crate) mod members;
pub(crate) mod peer_server;
