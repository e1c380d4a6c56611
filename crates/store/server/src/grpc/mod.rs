//! The gRPC services: each converts a request to a call of the [`crate::store::Store`], and the result to a response.
//!
//! Plain `Range`, `Put`, `DeleteRange` and `Txn` calls take `kv_fast_path`; the listener's `dispatch` decides that.
//!
//! # Adding a call
//!
//! 1. Define it in `proto/` of the crate `api`, and run `EYRIE_BLESS=1 cargo test -p eyrie-api generated::`. A new file must also
//!    be listed in that test and in the `lib.rs` of `api`.
//! 2. Implement it here, with its validation in `convert.rs`.
//! 3. In `listener/dispatch.rs`, add a new service to `Services` and to the match on service names, and a server stream to
//!    `stream_ends`. A call that learners may serve goes to `is_served_by_learners` in `listener/restrictions.rs`.
//! 4. Add its required role and its access to keys to `method_policy.rs`, and its JSON path to `http/gateway/routes.rs`.
//! 5. A write that no command expresses needs a new kind of `Command` in the crate `state`. The compiler names most other places.
//!    It does not ask for the decoder in `codec.rs`, a response in `response.rs`, the fuzzer's case, the parser of the test
//!    scripts, or the number in docs/dev/format/command.md. Older members stop at an unknown kind, so it must not be
//!    proposed before every member runs the new release.
//! 6. Add a row to `tests/src/auth/rows.rs` (who may call), and lines to a script in `tests/conversation/` (the same responses as
//!    etcd).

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
