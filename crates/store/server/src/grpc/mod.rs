//! The gRPC services: each converts a request to a call of the [`crate::store::Store`], and the result to a response.

mod auth;
mod authenticate;
mod cluster;
mod downgrade;
pub(crate) mod election;
pub(crate) mod health;
mod kv;
mod kv_fast_path;
mod lease;
pub(crate) mod lock;
mod maintenance;
mod method_policy;
mod range_stream;
#[cfg(test)]
mod request_field_tests;
pub(crate) mod require_leader;
mod response_budget;
mod txn_size;
pub(crate) mod wait_queue;
#[cfg(test)]
mod wait_queue_tests;
mod watch_source;

pub(crate) use auth::AuthService;
pub(crate) use authenticate::authenticate;
pub(crate) use cluster::ClusterService;
pub(crate) use kv::KvService;
pub(crate) use kv_fast_path::{Call, KvFastPath, ResponseBody};
pub(crate) use lease::LeaseService;
pub(crate) use maintenance::MaintenanceService;
pub(crate) use response_budget::ResponseBudget;
