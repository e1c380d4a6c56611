//! Logical backups of Milvus collections through Milvus's own API, in the format of milvus-backup.
//!
//! ```text
//! create    Milvus: describe, flush, list segments ─▶ copy binlogs ─▶ metadata files, the marker last
//!           Milvus 3.0: snapshot of each collection ─▶ exported by Milvus ─▶ the same metadata files
//! restore   metadata files ─▶ plan ─▶ Milvus: databases, collections, indexes ─▶ imports, row counts ─▶ load
//! secondary metadata files ─▶ replicate stream with the source's ids: DDL, imports, flush ─▶ regular replication
//! archived  Milvus's keys at one revision ─▶ the same metadata ─▶ a backup, or `restore::staged` into a running Milvus
//! salvage   binlogs only ─▶ state of each segment ─▶ user's schema ─▶ Milvus: new collection, each row once, verified
//! ```
//!
//! A backup is complete once `meta/backup_meta.json` exists, which is written last. Success is reported only after row
//! counts were compared: Milvus reports an import without any rows as completed.
//!
//! `commands` has the operations, `repository` the stored files with their locks and encryption, and `config` reads both
//! generations of `backup.yaml`.

mod clients;
mod commands;
pub mod config;
pub mod limits;
mod repository;
pub mod server;

pub use clients::Clients;
pub use commands::{archived, check, copy, create, restore, salvage, scheduled, secondary, verify};
pub use eyrie_milvus_client::{Error, ErrorKind, Result};
pub use repository::{object_roots, store};

/// Locks a mutex, also after a thread has panicked with it.
fn locked<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
