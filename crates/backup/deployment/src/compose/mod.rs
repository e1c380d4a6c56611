//! A Milvus in a Compose project, or in a single container.
//!
//! A container that exists says more than the files: they may have changed, or depend on variables that are not set now.

mod container;
mod discover;
mod inner_store;
mod mounts;
mod origin;
mod relay;
mod service;
mod site;
#[cfg(test)]
mod tests;

pub(crate) use discover::discover;
#[cfg(test)]
pub(crate) use discover::project_of;
pub use origin::{Compose, Origin};
pub use relay::CommandContainer;
use serde_json::Value;
pub(crate) use service::Service;
pub use site::ComposeSite;

use crate::init::Record;
use eyrie_milvus_settings::MilvusSettings;

/// The file with the agent's service, beside the user's Compose file.
pub(crate) const AGENT_FILE: &str = "eyrie-compose.yaml";

/// A Milvus with its store and its backup.
#[derive(Debug, Clone)]
pub(crate) struct Project {
    /// The name of the project, or of the single container.
    pub(crate) name: String,
    pub(crate) settings: MilvusSettings,
    /// Milvus's release, if the tag of its image names one.
    pub(crate) version: Option<String>,
    /// Milvus's services. The first one serves clients.
    pub(crate) milvus: Vec<Service>,
    /// The services behind `etcd.endpoints`; none if etcd is embedded or external.
    pub(crate) store: Vec<Service>,
    /// A service that Milvus's bucket needs, and that does not work without that store.
    pub(crate) bucket_on_store: Option<String>,
    /// The backup agent, if it is installed.
    pub(crate) agent: Option<Service>,
    /// The networks and volumes of a single container, as a Compose file declares them.
    pub(crate) declarations: Value,
    /// What `init` remembers, with the overrides that `settings` include.
    pub(crate) record: Record,
}
