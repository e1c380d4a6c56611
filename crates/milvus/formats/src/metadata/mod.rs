//! What Milvus keeps in etcd: its keys and values, what they reference, and how a restore changes them.

pub mod broadcast;
pub mod catalog;
pub mod census;
pub mod consistency;
pub mod damage;
pub mod description;
pub mod downgrade;
pub mod grants;
pub mod history;
pub mod imports;
pub mod instance;
pub mod key;
pub mod layout;
pub mod queue;
pub mod readable;
pub mod rebuild;
pub mod references;
pub mod remedy;
pub mod rollback;
pub mod roots;
pub mod segment;
pub mod snapshot_jobs;
pub mod transform;
pub mod usage;
pub mod value;
pub(crate) mod wire;
