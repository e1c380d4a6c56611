//! Milvus metadata: the etcd keys of a Milvus deployment, the objects that they reference, consistency checks and the
//! changes that a restore makes.
//!
//! ```text
//! etcd keys ─▶ Layout (detected deployment) ─▶ Key (parsed name) ─▶ Value (decoded)
//!                                                                │
//!               References       (objects in use)        ◀───────┤
//!               consistency      (keys without objects)  ◀───────┤
//!               damage, usage    (a bucket's state)      ◀───────┤
//!               Description      (summary for users)     ◀───────┤
//!               history          (events for users)      ◀───────┤
//!               Doubts           (what is not understood) ◀──────┤
//!               downgrade        (older releases)        ◀───────┤
//!               Transform        (changes on restore)    ◀───────┘
//! ```
//!
//! `logical` implements the format of milvus-backup, `binlog` the format of log files, `wal` the messages of the queue,
//! `undo` the decisions and requests that take back a period of writes. `delete_rule` says which rows a delete removes.
//!
//! This crate is pure: it does no I/O, reads no clock and never deletes anything.
//!
//! # Adding a class of keys
//!
//! 1. Add a variant to `Key` in `metadata/key.rs`, and parse it in `metadata/key/parse.rs`. Two defaults apply silently:
//!    `Key::print` puts it below `meta/`, and `generation_of_key` in `metadata/layout.rs` lets Milvus 2.3 read it.
//! 2. If a backup needs the value, add its fields to `proto/meta.proto`, run
//!    `EYRIE_BLESS=1 cargo test -p eyrie-milvus-formats generated::`, and decode it in `metadata/value.rs`.
//! 3. If it names objects, add it to `names_objects` and `read` in `metadata/references/values.rs`, and new kinds of names to
//!    `data/object.rs`. If it decides whether other objects are required, see `metadata/references/need.rs`, and remove in
//!    `forget` what `read` has stored. To show it in `history`, see `metadata/history/item.rs`.
//! 4. Decide what a restore does with it: `why_dropped` in `metadata/transform/mod.rs`, or `metadata/transform/queue.rs` if that
//!    depends on the queue. For an older Milvus, see `metadata/downgrade.rs`. If the value has paths as text, add their fields to
//!    `move_paths`; otherwise a restore to another root keeps the old paths.
//! 5. Give it a line in `known.txt`. If its value describes a collection, add its message there and in `metadata/doubt.rs`.
//! 6. Describe it in docs/dev/format/milvus.md. Copy lines in `tests/golden/v3_0_1.txt`, and run
//!    `EYRIE_BLESS=1 cargo test -p eyrie-milvus-formats golden::`, which writes what a backup sees in these keys.

mod data;
mod error;
pub mod ids;
mod known;
mod limits;
mod metadata;
pub mod release;
pub mod restore_names;

pub use data::documents::SnapshotPart;
pub use data::object::{ObjectClass, ObjectName, ObjectRoot};
pub use data::{
    binlog, comparison, delete_rule, file_ends, local_storage, logical, long_texts, object, row_bounds, salvage, undo,
    wal,
};
pub use error::{Error, ErrorKind};
pub use known::UnknownField;
pub use metadata::catalog::Catalog;
pub use metadata::description::Description;
pub use metadata::doubt::{Doubt, Doubts};
pub use metadata::key::{Key, LogKind, UnknownKey};
pub use metadata::layout::{Generation, Layout, RootFinder, UnsupportedLayout, version_in};
pub use metadata::queue::QueueKind;
pub use metadata::references::{Change, DroppedInUse, LossImpact, ObjectRef, References};
pub use metadata::roots::{Roots, clean_root, find_root};
pub use metadata::transform::{Transform, TransformReport};
pub use metadata::value::{BadValue, Value};
pub use metadata::{
    broadcast, catalog, census, consistency, damage, description, downgrade, grants, history, imports, instance, key,
    layout, queue, readable, rebuild, references, remedy, rollback, roots, segment, snapshot_jobs, transform, usage,
    value,
};
pub use release::{NamedRelease, Release, ReleaseFault};

/// Protobuf messages of metadata values, limited to the fields that a backup reads.
pub mod proto {
    include!("generated/meta.rs");
}
