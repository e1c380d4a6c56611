//! Logical backups in the format of Zilliz's milvus-backup.
//!
//! ```text
//! <root>/<name>/meta/full_meta.json         the complete tree, preferred by readers       ┐
//!                   {collection,partition,segment}_meta.json   the same tree by level     ├ meta_files
//!                   backup_meta.json        marks the backup as complete                  ┘
//! <root>/<name>/binlogs/insert_log/...      copies of Milvus's logs                         layout
//! <root>/<name>/bundle/...                  alternatively, an export by Milvus              bundle
//! <root>/<name>/eyrie/manifest.json         Eyrie's own: sizes, checksums, failures         manifest
//! ```
//!
//! docs/dev/format/milvus-backup.md describes the format. This module does no I/O.

pub mod bm25;
pub mod bundle;
mod completeness;
mod default_value;
mod dynamic_id;
pub(crate) mod elements;
pub mod folders;
pub mod layout;
mod live_rows;
pub mod manifest;
pub mod meta;
pub mod meta_files;
pub mod names;
mod repeated_keys;
mod schedule;
mod schema_wire;
mod stored_fields;
pub mod stored_segments;

pub use self::schedule::LogicalSection;
pub use bundle::Bundle;
pub(crate) use completeness::hidden_dynamic_field;
pub use completeness::{IncompleteSegment, check_segment, incomplete_segments, is_vector_type};
pub use dynamic_id::{DynamicIdSearch, find_max_field_id};
pub use elements::ElementType;
pub use layout::{BackupName, Grouping};
pub use live_rows::{Deletes, LiveRows, bound_live_rows};
pub use manifest::Manifest;
pub use meta_files::{MetaFiles, assemble, read_full};
pub use names::{CollectionName, Filter, Rename, Renames};
pub use repeated_keys::RepeatedKeys;

/// The property in which Milvus 3.0 keeps the highest ID that a field of the collection has had.
pub const MAX_FIELD_ID: &str = "max_field_id";

/// Whether a collection or partition with this `load_state` is meant to be loaded. After a start of Milvus, loaded ones
/// are `Loading` for a while.
pub fn is_load_wanted(load_state: &str) -> bool {
    matches!(load_state, "Loaded" | "Loading")
}
