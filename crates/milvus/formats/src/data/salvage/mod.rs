//! Recovers rows from a bucket whose metadata was lost.
//!
//! ```text
//! primary keys, timestamps, deletes ─▶ KeyScan ─▶ SegmentCounts ─▶ SegmentOrder ─▶ each row is taken from one segment
//! column metadata ─▶ Schema with guesses ─▶ corrected by the user ─▶ checked against the logs
//! ```
//!
//! A row is identified by its primary key and timestamp. Compaction copies the live rows of segments into new ones, and
//! the old segments remain until garbage collection. IDs do not tell which segment is newer, because the output of a
//! compaction may have a lower ID than its inputs. Therefore only the contents of segments are compared. Milvus 3.0
//! changes the timestamps of imported rows in a compaction, so copies are also recognized by their row ID.

mod deletes;
mod key;
mod key_scan;
mod rows;
pub mod schema;
mod segment_order;

pub(crate) use deletes::format_delete;
pub use deletes::{delete, read_deletes};
pub(crate) use key::JsonKey;
pub use key::{KeyChecksum, PrimaryKey};
pub use key_scan::{KeyPartition, KeyScan, SegmentCounts};
pub use rows::Rows;
pub use segment_order::{SegmentOrder, Share};
