//! Object storage on local folders, S3, GCS and Azure, with retries, rate limits, encryption and mirroring.
//!
//! Knows nothing of Milvus, and of etcd only what its client shares: TLS settings and retry pauses.

pub mod bucket;
mod buffer_pool;
pub mod crypto;
mod error;
pub mod ids;
pub mod limits;
pub mod mirror;
pub mod progress;
pub mod time;

pub use error::{Error, ErrorKind, Operation, Result};
