//! Writes the backup: full snapshots, the change log between them, and the row log.

pub(crate) mod rows;
mod shard;
pub mod snapshot;
pub mod tail;

pub use self::rows::{QueueRetention, apply_queue_switch};
