//! Finds, stops and starts a Milvus: in Kubernetes, in a Compose project, or from its configuration files.
//!
//! ```text
//! kubectl, docker compose, files ─▶ layers of settings ─▶ MilvusSettings: etcd, storage, queue
//! ```
//! The user's own `kubectl` and `docker` do the work, so that their logins apply. Names are always passed as arguments,
//! never as shell text. All calls block. The crate knows no archive formats.

pub mod compose;
mod error;
mod file;
pub mod init;
mod json;
pub mod kubernetes;
pub mod limits;
pub mod recover;
mod relay;
pub mod settings;
mod tool;

pub use error::{Error, ErrorKind, Result};
pub use relay::Needs;
pub use tool::{Output, Tool};

/// The name of the backup agent's service in a Compose project.
const AGENT_NAME: &str = "eyrie-agent";
/// The label of the agent's workload in Kubernetes. Its value is the name of Milvus's release.
const AGENT_LABEL: &str = "eyrie.io/backup-of";
/// The working directory of Milvus's image.
const MILVUS_HOME: &str = "/milvus";
/// The agent's configuration file, in its container.
pub const AGENT_CONFIG: &str = "/etc/eyrie/eyrie.yaml";
