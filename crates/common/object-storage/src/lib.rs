//! Object storage on local folders, S3, GCS and Azure, with retries, rate limits, encryption and mirroring.
//!
//! ```text
//! BucketConfig ─▶ credentials ─▶ backend: one attempt of a call ─▶ Bucket: retries, rate limit, hashes, counts of requests
//! ```
//! Knows neither etcd nor Milvus. A file whose content changes is written with `Bucket::update`, and a large bucket is listed with
//! `Bucket::list_ahead`. Long operations report to a [`progress::Reporter`].
//!
//! # Adding a kind of bucket
//!
//! 1. Add its address to `BucketUrl` in `url.rs`, and open it in `Bucket::open` in `config.rs`. `BucketUrl::overlaps` must compare
//!    two such addresses: it keeps a restore out of the archive. The compiler names further matches.
//! 2. Implement `ObjectStore` in `backends/`, with one attempt per call. If `opendal` supports the store, enable its feature and
//!    extend `backends/remote.rs` and `backends/remote_names.rs` instead.
//! 3. In the crate `logical`, add it to `Provider` in `config/storage.rs`, to `commands/salvage/source.rs`, and by name to `cloud`
//!    in `repository/external.rs`.
//! 4. Describe it in docs/buckets.md, in the error text of `url.rs`, and in the help of `eyrie mirror`.
//! 5. Add a server to `object_servers.rs` in `test-support`. `tests/peers/heavy_foreign.rs` runs the conformance suite on it, and
//!    the black-box test `foreign_stores` the life of an archive.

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
pub mod lock;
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
