//! Reads and writes the files of an archive in its bucket.

pub mod archive_reader;
pub(crate) mod blocks;
pub mod catalog;
pub mod download;
pub mod index;
pub mod key_rings;
pub(crate) mod neighbors;
pub mod pack;
pub mod pin;
pub mod point_in_time;
pub mod point_objects;
pub(crate) mod relocation;
pub(crate) mod rows;
pub mod segment;
pub mod traces;
pub mod upload;
