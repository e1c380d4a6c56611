//! An S3 server for one bucket: read-only objects that are fetched on demand, and a local overlay for all changes.
//!
//! ```text
//! server ─▶ api (S3 calls) ─▶ LayeredBucket ─▶ overlay: all names; written objects and deletions, on local disk
//!                                           └▶ cache ─▶ Origin: the content of the read-only objects
//! ```
//! Guarantees:
//! - A change is durable before it is acknowledged.
//! - A response with data from the origin is complete only if the origin verified the complete object.
//! - Listings and `HEAD` requests never use the origin.
//!
//! This crate knows neither archives nor Milvus.

mod api;
mod bucket;
mod cache;
mod limits;
mod overlay;
mod server;
mod streams;
#[cfg(test)]
mod tests;

pub use self::bucket::{LayeredBucket, Origin, PendingExport};
pub use self::overlay::{Object, OriginObject};
pub use self::server::{Access, serve};
pub use self::streams::ByteStream;
