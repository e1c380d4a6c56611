//! Physical backup of etcd and Milvus objects: snapshots, change log, object copies, verification, retention, restore.
//!
//! Reads etcd through its public API only, and deletes nothing without a plan from `archive`.

pub mod agent;
pub mod archive_reader;
pub mod catalog;
pub mod change;
pub mod config;
pub mod download;
pub mod drill;
mod error;
pub mod expire;
pub mod history;
pub mod limits;
pub mod objects;
pub mod open;
pub mod pin;
pub mod point_in_time;
mod ports;
pub mod progress;
pub mod restore;
mod scratch;
pub mod snapshot;
pub mod source;
pub mod tail;
pub mod upload;
pub mod verify;

pub use error::{Error, ErrorKind, Result};
