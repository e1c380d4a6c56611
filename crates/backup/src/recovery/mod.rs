//! The data work of `eyrie backup recover`, which runs in containers beside Milvus.
//!
//! ```text
//! live      what the store, the bucket, the queue and the archive have now
//! point     one point in time: its preview, its objects and queue, and each member
//! data_dir  replaces the content of a data directory, and keeps the old one
//! replaced  keeps the content of objects that are replaced
//! verify    rows, searches and the backup after the start
//! ```
//! Whoever calls these has stopped what must not run. Each function can be repeated after an interruption.

mod data_dir;
mod live;
mod point;
mod replaced;
mod verify;

pub use self::data_dir::has_store;
pub use self::live::{
    ArchiveState, BucketState, LiveStore, find_queue_loss, find_writer, has_rows, heal_bucket, heal_share,
};
pub use self::point::{RecoveredPoint, Replaced, Replay};
pub use self::verify::{Expected, archive_rows, await_backup, await_store, check_collections};
