//! TLS for clients and peers.
//!
//! ```text
//! files ─▶ read ─▶ rustls configuration ─▶ handshake ─▶ ClientIdentity
//!           ▲               │
//!           └── changed? ◀──┘   checked before each handshake; if new files are invalid, the old ones stay in use
//! ```
//!
//! The complete configuration is rebuilt after a change, so certificate, key, CA certificates and revocation list can
//! be replaced without a restart. Session resumption is disabled, so that each connection is verified with the current
//! files.

mod auto;
mod files;
mod peer;
mod reload;
mod server;
mod suites;
mod verify;

pub use peer::{ClientStream, PeerSource, PeerTls};
pub use server::{ClientIdentity, ServerStream};
pub(crate) use server::{ServerTls, Side};
pub use suites::check_suites;
