//! Object storage on local folders, S3, GCS and Azure, with retries, rate limits, encryption and mirroring.
//!
//! Knows nothing of Milvus, and of etcd only what its client shares: TLS settings and retry pauses.

mod backends;
pub mod bucket;
mod buffer_pool;
mod config;
mod credentials;
pub mod crypto;
mod error;
pub mod ids;
mod key;
pub mod limits;
pub mod mirror;
mod object_store;
pub mod owner;
pub mod progress;
mod secret;
mod store_error;
#[cfg(any(test, feature = "test-util"))]
pub mod testing;
mod url;
mod write_settings;

pub use error::{Error, ErrorKind, Operation, Result};
