//! Reads and writes the files of an archive in its bucket.

mod archive;
pub mod archive_reader;
pub(crate) mod blocks;
pub mod catalog;
mod copies;
pub(crate) mod cut_files;
pub(crate) mod detour;
pub mod download;
pub mod index;
pub mod installation;
pub mod key_rings;
pub(crate) mod neighbors;
pub(crate) mod open_tasks;
pub mod pack;
pub mod pin;
pub mod point_in_time;
pub mod point_objects;
pub mod probe;
pub mod readers;
pub(crate) mod relocation;
mod restore_marker;
pub(crate) mod rows;
pub mod secrets;
pub mod segment;
pub mod setup;
pub mod state_file;
pub mod traces;
pub mod typed_time;
pub mod upload;
pub(crate) mod zeroed_logs;

use eyrie_archive::UnixMillis;
use eyrie_object_storage::bucket::Stat;

pub use self::archive::Archive;
pub use crate::point::{Point, RequestedPoint, When, WritesEnd};

pub(crate) fn modified_at(stat: &Stat) -> Option<UnixMillis> {
    let since_epoch = stat.modified?.duration_since(std::time::UNIX_EPOCH).ok()?;
    Some(UnixMillis(since_epoch.as_millis().try_into().ok()?))
}
