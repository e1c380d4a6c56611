//! Persistent storage: the data directory, the write-ahead log, the tables, and etcd's file formats.
//!
//! Synchronous, without network access or an async runtime. Stores data and detects corruption; the meaning of the data
//! is defined in `eyrie_state`.

pub mod atomic;
pub mod bbolt;
pub mod datadir;
mod error;
pub mod etcd;
pub mod lock;
mod priority;
mod reclaim;
pub mod rescue;
pub mod snapshot;
pub mod storage_version;
pub mod tables;
pub mod transfer;
pub mod wal;

pub use error::{Error, ErrorKind};
pub use priority::lower_thread_priority;

/// The space that the disk of `dir` has for this user, if it is known.
fn free_bytes(dir: &std::path::Path) -> Option<u64> {
    rustix::fs::statvfs(dir).ok().map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize))
}
