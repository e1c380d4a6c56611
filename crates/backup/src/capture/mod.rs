//! Writes the backup: full snapshots, and the change log between them.

pub mod snapshot;
pub mod tail;
