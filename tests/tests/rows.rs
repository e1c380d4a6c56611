//! The row log: Milvus's message queue in the archive, and restores to a second.

mod busy_milvus;
mod collections;
mod format;
mod real_milvus;
mod recorded;
mod scenes;
mod small_queue;
mod woodpecker;
mod woodpecker_peer;
