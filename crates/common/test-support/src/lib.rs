//! What the tests of all crates share. The program does not contain it.

pub mod brokers;
pub mod distance;
pub mod folders;
pub mod invented_milvus;
pub mod milvus_keys;
pub mod milvus_server;
pub mod object_servers;
pub mod peers;
pub mod ports;
pub mod process;
pub mod protobuf;
pub mod tiers;
pub mod waiting;
pub mod wording;
