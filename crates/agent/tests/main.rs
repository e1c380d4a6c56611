//! The integration tests of this package, as one program: each further one would be compiled and linked by itself.

mod common;
mod crash_recovery;
mod history;
mod keeping;
mod milvus_3;
mod milvus_3_files;
mod milvus_snapshots;
mod restore;
mod restore_requests;
mod storage_3;
