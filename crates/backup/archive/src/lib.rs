//! The archive of a physical backup in its bucket, and all else that the crates `capture` and `restore` share.
//!
//! ```text
//! config ─▶ Archive: bucket, private keys, pin, leases of readers
//! write:    content ─▶ upload: hash, compress, encrypt ─▶ file ─▶ catalog::Writer ─▶ record
//! read:     catalog ─▶ Archive::choose ─▶ ChosenPoint ─▶ HeldPoint: download, decrypt, verify ─▶ keys, objects, rows
//! ```
//! A file is durable before its record is written. What the records mean is decided in the pure crate `eyrie_catalog`.
//!
//! Only `capture` depends on this crate. All others get the part of it that `eyrie-guards` lists, in which no reader can forget
//! the pin or the hold.
//!
//! Each line uses only those below it:
//!
//! ```text
//! queue  receipt    reads Milvus's message queue; the key that a restore leaves for the next backup
//! milvus_bucket     Milvus's own bucket: where its objects are, and proofs of their contents
//! archive           the archive's files: catalog, snapshots, change log, object index, packs, row log
//! source            etcd, through its public API only
//! config            eyrie.yaml
//! ```
//! All use [`Error`], and the warnings, losses and remedies of [`findings`].

pub mod archive;
pub mod change;
pub mod config;
mod error;
pub mod findings;
pub mod limits;
pub mod milvus_bucket;
mod point;
pub mod progress;
pub mod queue;
pub mod receipt;
pub mod scratch;
pub mod source;
pub mod threads;
pub mod without_milvus;
pub mod wording;
pub mod write_checks;

pub use self::archive::held::{ChosenPoint, HeldFiles, HeldPoint};
pub use self::archive::opened::Archive;
pub use self::archive::unguarded::Unguarded;
pub use self::error::{Error, ErrorKind, Result};
pub use self::point::{Point, RequestedPoint, When, WritesEnd};
