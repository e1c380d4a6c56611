//! The tests of `archive`, `source`, `capture`, `restore` and `agent` that need a real etcd.

#[path = "../common/mod.rs"]
mod common;
mod crash_recovery;
mod history;
mod milvus_3;
mod milvus_3_files;
mod milvus_snapshots;
mod outages;
mod recipients;
mod requests;
mod restore;
mod restore_requests;
mod running_expiry;
mod storage_3;
mod unconditional;
mod unit_file;
