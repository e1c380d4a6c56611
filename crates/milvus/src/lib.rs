//! Milvus metadata: the etcd keys of a Milvus deployment, the objects that they reference, consistency checks and the
//! changes that a restore makes.
//!
//! ```text
//! etcd keys ─▶ Layout (detected deployment) ─▶ Key (parsed name) ─▶ Value (decoded)
//!                                                                │
//!               References       (objects in use)        ◀───────┤
//!               ConsistencyCheck (metadata vs. objects)  ◀───────┤
//!               damage, usage    (a bucket's state)      ◀───────┤
//!               Description      (summary for users)     ◀───────┤
//!               history          (events for users)      ◀───────┤
//!               downgrade        (older releases)        ◀───────┤
//!               Transform        (changes on restore)    ◀───────┘
//! ```
//!
//! `logical` implements the format of milvus-backup, `binlog` the format of log files, `wal` the messages of the queue.
//!
//! This crate is pure: it does no I/O, reads no clock and never deletes anything.

pub mod binlog;
pub mod catalog;
pub mod census;
pub mod consistency;
pub mod damage;
pub mod description;
mod documents;
pub mod downgrade;
mod error;
pub mod history;
pub mod ids;
pub mod instance;
pub mod key;
pub mod layout;
mod limits;
pub mod logical;
pub mod object;
pub mod queue;
pub mod readable;
pub mod references;
pub mod release;
pub mod remedy;
pub mod restore_names;
pub mod roots;
pub mod salvage;
pub mod segment;
pub mod time;
pub mod transform;
pub mod usage;
pub mod value;
pub mod wal;
mod wire;

pub use catalog::Catalog;
pub use consistency::{ConsistencyCheck, Verdict};
pub use description::Description;
pub use documents::SnapshotPart;
pub use error::{Error, ErrorKind};
pub use key::{Key, LogKind, UnknownKey};
pub use layout::{Generation, Layout, RootFinder, UnsupportedLayout};
pub use object::{ObjectClass, ObjectName, ObjectRoot};
pub use queue::QueueKind;
pub use references::{Change, LossImpact, ObjectRef, References};
pub use release::Release;
pub use roots::{Roots, clean_root, find_root};
pub use transform::{Transform, TransformReport};
pub use value::{BadValue, Value};

/// Protobuf messages of metadata values, limited to the fields that a backup reads.
#[allow(missing_docs, reason = "generated; proto/meta.proto says what they are")]
pub mod proto {
    include!("generated/meta.rs");
}
