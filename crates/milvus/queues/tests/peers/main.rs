//! The tests that need Python and the libraries of Milvus, or a real broker.

mod broker;
#[path = "../common.rs"]
mod common;
#[path = "../conformance.rs"]
mod conformance;
mod heavy;
mod rocksdb;
mod scripts;
mod woodpecker;
