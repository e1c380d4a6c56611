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
//!               downgrade        (older releases)        ◀───────┤
//!               Transform        (changes on restore)    ◀───────┘
//! ```
//!
//! `logical` implements the format of milvus-backup, `binlog` the format of log files, `wal` the messages of the queue,
//! `undo` the decisions and requests that take back a period of writes.
//!
//! This crate is pure: it does no I/O, reads no clock and never deletes anything.

mod data;
mod error;
pub mod ids;
mod limits;
mod metadata;
pub mod release;
pub mod restore_names;

pub use data::documents::SnapshotPart;
pub use data::object::{ObjectClass, ObjectName, ObjectRoot};
pub use data::{
    binlog, comparison, file_ends, local_storage, logical, long_texts, object, row_bounds, salvage, undo, wal,
};
pub use error::{Error, ErrorKind};
pub use metadata::catalog::Catalog;
pub use metadata::description::Description;
pub use metadata::key::{Key, LogKind, UnknownKey};
pub use metadata::layout::{Generation, Layout, RootFinder, UnsupportedLayout};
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
