//! Maintains an archive: verification, repair, retention and replicas.

pub mod expire;
pub mod forget;
pub mod migrate;
pub mod readers;
pub mod repair;
pub mod repair_from;
pub mod replica;
pub mod requests;
pub mod verify;
