//! Writes the physical backup, and maintains its archive. It does not know how to restore.
//!
//! ```text
//! etcd             ─▶ snapshot ──────────────────▶ full snapshot ─┐
//! etcd             ─▶ watch ─▶ tail ─────────────▶ change log ────┤
//! Milvus's bucket  ─▶ objects: tracker ─▶ copy ──▶ objects, index ┼─▶ tail ─▶ records of the catalog
//! Milvus's queue   ─▶ rows ──────────────────────▶ row log ───────┘
//! ```
//! [`snapshot::BackupJob`] opens source and archive, and [`tail`] runs the backup. It owns the catalog's writer: other work
//! sends its records there. Nothing is deleted without a plan from `eyrie_catalog`.
//!
//! Modules that these pages hide are public for the tests of `agent`.
//!
//! Each line uses only those below it:
//!
//! ```text
//! take                                         one backup, also beside a running one
//! flush                                        makes Milvus flush
//! tail  snapshot  shard  rows  write_checks    the running backup
//! maintenance                                  verification, repair, retention, replicas
//! objects                                      which objects are needed, and their copies
//! watch                                        every revision of etcd, once and in order
//! ```

pub mod flush;
pub mod limits;
pub mod maintenance;
pub mod objects;
mod rows;
mod shard;
pub mod snapshot;
pub mod tail;
pub mod take;
#[doc(hidden)]
pub mod watch;
mod write_checks;

pub use self::rows::QueueRetention;
