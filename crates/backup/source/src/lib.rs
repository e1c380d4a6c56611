//! Reads a running Milvus: its etcd, its bucket and its message queue.
//!
//! A backup copies from all three. A restore reads them to see what is left: whether the store still serves, which objects
//! need no copy, and which writes only the old queue has. A restore also leaves a [`receipt`] and proofs of its objects there,
//! by which the next backup recognizes the result.

pub mod etcd;
pub mod limits;
pub mod milvus_bucket;
pub mod queue;
pub mod receipt;
