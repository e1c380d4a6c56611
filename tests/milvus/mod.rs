//! A real Milvus: on Eyrie, through disasters, and in logical backups.

mod drill_comparison;
mod heavy;
mod on_eyrie;
mod replaced_collections;
mod unflushed_collections;
