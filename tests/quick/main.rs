//! The black-box tests of `cargo test`. They run the real program on loopback, with recordings in place of a Milvus.

mod demo;
mod doubts;
mod durability;
mod encryption;
mod external_log;
mod imports;
mod installation;
mod milvus_backup;
mod milvus_upgrade;
mod restore;
mod retention;
mod status;
mod store;
mod undo;
