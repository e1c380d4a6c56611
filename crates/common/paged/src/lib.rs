//! Ordered tables that may be larger than memory: a map, a set and a list.
//!
//! ```text
//! first keys of the pages ─▶ page ─▶ in memory (the most recently used)
//!                                └─▶ compressed in one temporary file without a name
//! ```
//! A table behaves like its counterpart in `std`, so pure code may use it. It returns copies instead of references,
//! since a page can leave memory at any access. Access in the order of the keys, or nearly, is fast. Small tables never
//! touch the disk.
//!
//! If the file can't be written, pages stay in memory and [`trouble`] says why. If a page can't be read back, the thread
//! panics, as it would if its memory failed: no caller could continue with a part of a table.

mod file;
mod limits;
mod list;
mod map;
mod pages;
mod sequence;
mod set;
mod sorter;
#[cfg(test)]
mod tests;

pub use self::file::{set_directory, trouble};
pub use self::list::PagedList;
pub use self::map::{Iter, PagedMap};
pub use self::set::PagedSet;
pub use self::sorter::Sorter;

/// What a table can hold: anything that is the same after it was written as JSON and read again.
pub trait Item: Clone + serde::Serialize + serde::de::DeserializeOwned {}

impl<T: Clone + serde::Serialize + serde::de::DeserializeOwned> Item for T {}
