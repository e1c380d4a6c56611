//! etcd snapshot files: export from Eyrie's tables, verification and restore.
//!
//! ```text
//! Snapshot of the tables -> export -> bbolt database + SHA-256      file -> check hash, structure, content -> restore
//! ```
//! A restore gives the tables their name only after the file is completely verified.

mod export;
mod file;
mod hash;
mod hashkv;
mod install;
mod restore;
mod source;

pub use export::Export;
pub use file::{SnapshotFile, Status, UnverifiedSnapshot, is_bump};
pub(crate) use file::{check_row, not_etcds};
pub use hash::hash_all;
pub use hashkv::HashKv;
pub(crate) use hashkv::compact_revision;
pub use install::{Content, Visitor};
pub(crate) use install::{Edits, finish, finish_with_entries, load_tables};
pub use restore::{RestoreTarget, Restored, restore, restore_content, restore_unverified};
pub use source::Source;

/// Length in bytes of the SHA-256 at the end of a snapshot file.
pub const HASH_LEN: usize = 32;
