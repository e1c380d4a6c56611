//! Tests of the queues through the public interface. Those in `peer_*` need Python and the libraries of Milvus, or Java.

mod broker;
mod common;
mod config;
mod conformance;
mod heavy;
mod peer_rocksdb;
mod peer_woodpecker;
mod rocksmq;
mod woodpecker;
mod woodpecker_uploads;
