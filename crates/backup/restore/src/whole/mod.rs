//! Restores a point in time: metadata to data directories or a snapshot file, and objects to a bucket.
//!
//! ```text
//! plan      resolve the recovery point ─▶ read full snapshot + change log ─▶ choose keys and objects ─▶ Plan
//! execute   copy objects (each atomically) ─▶ rebuild the queue ─▶ write data directories or a snapshot file, read back
//! report    what was done, and the next steps
//! ```
//! [`prepare`] makes the plan. It changes nothing and detects all foreseeable errors, including wrong keys.
//! [`PreparedRestore::run`] executes it, and can be interrupted at any point; the same request completes the rest. It
//! succeeds only after the result was verified.
//!
//! A *target* is where data goes; what is restored is a `RecoveryPoint` of the crate `catalog`.

mod agent;
mod clearance;
mod copy_settings;
mod execute;
mod free_space;
mod invocation;
mod live_keys;
mod next_steps;
mod object_findings;
mod owners;
mod plan;
mod report;
mod request;
mod rows;
mod settings;
mod shards;
mod summary;
mod system_buckets;
mod targets;
mod users;
mod write_probe;

pub use eyrie_milvus_formats::{NamedRelease, ObjectRoot};

pub use self::agent::AgentRequest;
pub use self::clearance::Clearance;
pub(crate) use self::execute::{copy_object, replace_object};
pub use self::free_space::FreeSpace;
pub use self::invocation::Invocation;
pub use self::live_keys::{Digest, Digester};
pub use self::next_steps::NextStep;
pub(crate) use self::plan::is_only_instance;
pub use self::plan::{
    KeyOwners, LeftOut, Notes, ObjectsPlan, PreparedRestore, RestorePlan, Rpo, UnflushedCollection, prepare,
};
pub use self::report::RestoreReport;
pub use self::request::{Changes, InstanceSelection, ObjectMode, ObjectsTarget, Request};
pub(crate) use self::rows::{ArchivedRows, LogFile, LogReader, RowSource, decode_all, list_left_out, step_back};
pub use self::rows::{OldQueue, OldQueueUse, QueueTarget, ReplayKeys, ReplayedCollection, RowsPlan};
pub use self::settings::{RestoredSettings, can_create_in};
pub use self::shards::Shard;
pub use self::summary::CollectionRows;
pub use self::targets::{ClusterTarget, MemberTarget, MetadataTarget, beside};
pub use self::write_probe::probe_bucket;
