//! Writes the backup: full snapshots, the change log between them, and the row log.

pub(crate) mod receipt;
pub(crate) mod rows;
mod shard;
pub mod snapshot;
pub mod tail;
mod write_checks;

pub use self::receipt::{UnfollowedRestore, find_unfollowed_restore};
pub use self::rows::{QueueRetention, apply_queue_switch};
