//! The server: sockets, threads and time around consensus and the state machine. Knows no backups and no object storage.
//!
//! Folders follow a request from top to bottom, and each uses only what stands below it:
//!
//! ```text
//! server        puts the parts together
//! listener      accepts connections, TLS handshake, HTTP/2, dispatch
//! http  grpc    JSON gateway, health, metrics page; gRPC services, authentication
//! maintenance   lease expiry, compaction, periodic checks
//! cluster       membership, replacement of members, corruption check, requests of peers
//! store         the handle that services use
//! node          the threads that run consensus, log and state machine; connections to peers
//! watch  lease  auth      notified of every applied command
//! tls  telemetry          certificates; log, metrics, version
//! convert  ports  socket  errors  config  limits  lifecycle  offload  request_body  request_timeout  types
//! ```

mod auth;
mod cluster;
pub mod config;
mod convert;
mod errors;
mod grpc;
pub mod http;
mod lease;
mod lifecycle;
mod limits;
mod listener;
mod maintenance;
mod node;
mod offload;
mod ports;
mod request_body;
mod request_timeout;
mod server;
mod socket;
mod store;
mod telemetry;
pub mod tls;
mod types;
pub mod watch;

pub use cluster::auto_start::ArchiveCheck;
pub use config::{Config, EtcdRelease};
pub use errors::{Fatal, ServeError, TlsError};
pub use node::bootstrap_ids;
pub use server::Server;
pub use store::Store;
pub use telemetry::version::VERSION;
pub use telemetry::{log, metrics, version};
