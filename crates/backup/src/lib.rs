//! Physical backup of etcd and Milvus objects: snapshots, change log, object copies, verification, retention, restore.
//!
//! Reads etcd through its public API only, and deletes nothing without a plan from `archive`.
//!
//! Each folder uses only those below it:
//!
//! ```text
//! agent  recovery
//! collection  drill  open  heal
//! restore  history  live
//! flush
//! capture
//! maintenance
//! objects
//! render
//! repository
//! source
//! config
//! ```

pub mod agent;
pub mod capture;
pub mod change;
pub mod collection;
pub mod config;
pub mod drill;
mod error;
pub mod findings;
pub mod flush;
pub mod heal;
pub mod history;
pub mod limits;
pub mod live;
pub mod maintenance;
pub mod objects;
pub mod open;
mod point;
mod ports;
pub mod progress;
pub mod recovery;
pub mod render;
pub mod repository;
pub mod restore;
mod scratch;
pub mod source;
pub mod time_left;
mod without_milvus;
pub mod wording;

pub use error::{Error, ErrorKind, Result};
