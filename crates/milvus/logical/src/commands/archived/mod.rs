//! Collections of a physical archive, in the form of a logical backup.
//!
//! ```text
//! Milvus's keys at one revision ─▶ metadata: schema, indexes, segments ─┬─▶ export: a backup in a bucket
//!                                                                       └─▶ restore::staged: a running Milvus
//! ```
//!
//! The caller copies the binlogs, since only it can read the archive.

mod export;
mod metadata;

pub use self::export::BackupWriter;
pub use self::metadata::{ArchivedCollection, StoredMetadata};
