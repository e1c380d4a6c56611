//! The commands: each reads its arguments, sends requests, and passes the response to a printer.
//!
//! Flag parsing and output formats are implemented in `cli` and `print`.

pub(crate) mod auth;
pub(crate) mod check;
pub(crate) mod concurrency;
pub(crate) mod elect;
pub(crate) mod endpoint;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod maintenance;
pub(crate) mod member;
pub(crate) mod mirror;
pub(crate) mod password;
pub(crate) mod program;
pub(crate) mod range;
pub(crate) mod role;
pub(crate) mod snapshot;
mod snapshot_source;
pub(crate) mod txn;
pub(crate) mod txn_input;
pub(crate) mod user;
pub(crate) mod watch;
pub(crate) mod watch_args;
