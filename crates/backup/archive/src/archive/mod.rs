//! Reads and writes the files of an archive in its bucket.

pub mod archive_reader;
pub mod blocks;
pub mod catalog;
mod copies;
pub mod cut_files;
pub mod detour;
pub mod download;
pub(crate) mod held;
pub mod index;
pub mod installation;
pub mod key_rings;
pub mod leases;
pub mod neighbors;
pub mod open_tasks;
pub(crate) mod opened;
mod overview;
pub mod pack;
pub mod pin;
pub mod point_in_time;
pub mod point_objects;
mod probe;
pub mod readers;
pub mod relocation;
mod restore_marker;
pub mod rows;
pub mod running_backup;
pub mod secrets;
pub mod segment;
pub mod setup;
pub mod state_file;
pub mod traces;
pub mod typed_time;
pub mod undo_files;
pub(crate) mod unguarded;
pub mod upload;
pub mod zeroed_logs;

use eyrie_catalog::UnixMillis;
use eyrie_object_storage::bucket::Stat;

pub use self::opened::differs_from_pin;
use crate::{Archive, HeldFiles, HeldPoint, Unguarded};

/// When a file was last written, if its bucket says so.
pub fn modified_at(stat: &Stat) -> Option<UnixMillis> {
    let since_epoch = stat.modified?.duration_since(std::time::UNIX_EPOCH).ok()?;
    Some(UnixMillis(since_epoch.as_millis().try_into().ok()?))
}
