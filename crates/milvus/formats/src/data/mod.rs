//! What Milvus keeps outside of etcd: the objects in its bucket, the messages in its queue, and its logical backups.

pub mod binlog;
pub mod comparison;
pub mod delete_rule;
pub(crate) mod documents;
pub mod file_ends;
pub mod local_storage;
pub mod logical;
pub mod long_texts;
pub mod object;
pub mod row_bounds;
pub mod salvage;
pub mod undo;
pub mod wal;
