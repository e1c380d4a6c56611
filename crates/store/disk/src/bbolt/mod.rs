//! bbolt files: the format of etcd's database and of its snapshots.
//!
//! Contains a reader that validates everything, a writer that creates a complete file in one pass, and an edit that
//! appends pages to an existing file. This isn't a general database engine.

mod cursor;
mod edit;
pub(crate) mod format;
pub(crate) mod page;
mod reader;
mod writer;

pub use cursor::Cursor;
pub use reader::{Database, PageSource};
pub use writer::{BucketPlan, Extent, Image, Sink};
