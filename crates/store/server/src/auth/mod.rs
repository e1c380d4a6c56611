//! Authentication and authorization.
//!
//! ```text
//! request ─ grpc::authenticate (required role: grpc::method_policy) ─▶ a store handle for this caller ─▶ service
//!              └ credentials: token, or the name in the client's certificate           │
//!                                      eyrie_state authorizes every read and every command ◀┘
//! ```
//! Services do not handle callers: their store handle checks every read, and adds the author to every proposal. Calls
//! that are not about keys (snapshots, members, ...) are authorized before the service, by the table in
//! `grpc::method_policy`.

mod authenticator;
pub(crate) mod claims;
pub(crate) mod credentials;
mod jwt;
pub(crate) mod password;
pub(crate) mod simple;

pub(crate) use authenticator::{Authenticator, Tokens, unix_millis};
pub(crate) use credentials::{Caller, Credentials};
