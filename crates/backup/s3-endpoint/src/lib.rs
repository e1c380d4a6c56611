//! An S3 server for one bucket: read-only objects that are fetched on demand, and a local overlay for all changes.
//!
//! ```text
//! server ─▶ api (S3 calls) ─▶ LayeredBucket ─▶ overlay: written objects and deletions, on local disk
//!                                           └▶ cache ─▶ Origin: names and content of the read-only objects
//! ```
//! Guarantees:
//! - A change is durable before it is acknowledged.
//! - No byte from the origin is sent before the origin has verified it.
//! - Listings and `HEAD` requests never read content from the origin.
//!
//! This crate knows neither archives nor Milvus.

mod api;
mod bucket;
mod cache;
mod limits;
mod origin;
mod overlay;
mod server;
mod streams;
#[cfg(test)]
mod tests;

pub use self::bucket::{LayeredBucket, PendingExport};
pub use self::origin::{Origin, OriginObject, Selection, Verification};
pub use self::overlay::Object;
pub use self::server::{Access, serve};
pub use self::streams::ByteStream;
