//! A Milvus in Kubernetes, from its Helm chart or its operator.

mod bitnami;
mod certificates;
mod discover;
mod installation;
mod job;
mod journal;
mod kubectl;
mod layout;
mod neighbors;
mod relay;
mod site;
mod stop;
#[cfg(test)]
pub(crate) mod tests;
mod worker;
mod workload;

use std::str::FromStr;

pub(crate) use discover::{Objects, discover, read_agent_secrets};
pub use installation::Installation;
pub(crate) use job::draft_job;
pub use kubectl::Kubectl;
pub use relay::CommandPod;
pub use site::KubernetesSite;
use workload::has_labels;
pub(crate) use workload::{Mount, Workload, has_ended};

use crate::init::Record;
use crate::limits::NAME_BYTES_MAX;
use crate::{Error, ErrorKind, Result};
use eyrie_milvus_settings::MilvusSettings;

/// A Helm release or a `Milvus` resource, written as `NAMESPACE/NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReleaseName {
    pub namespace: String,
    pub name: String,
}

impl FromStr for ReleaseName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('/') {
            Some((namespace, name)) if is_name(namespace) && is_name(name) => {
                Ok(Self { namespace: namespace.to_owned(), name: name.to_owned() })
            }
            _ => {
                Err("write NAMESPACE/RELEASE, such as milvus/my-release; `helm list --all-namespaces` shows both"
                    .into())
            }
        }
    }
}

impl std::fmt::Display for ReleaseName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// A Milvus with its store and its backup.
#[derive(Debug, Clone)]
pub(crate) struct Release {
    /// The name of the Helm release, or of the `Milvus` resource.
    pub(crate) name: String,
    pub(crate) settings: MilvusSettings,
    /// Milvus's release, if the tag of its image names one.
    pub(crate) version: Option<String>,
    /// Whether Milvus's operator manages it.
    pub(crate) is_operated: bool,
    /// Milvus's workloads. The first one serves clients.
    pub(crate) milvus: Vec<Workload>,
    /// The `StatefulSet` behind `etcd.endpoints`, if it is in this namespace.
    pub(crate) store: Option<Workload>,
    /// The backup agent, if it is installed.
    pub(crate) agent: Option<Workload>,
    /// The Service for Milvus's clients.
    pub(crate) service: Option<String>,
    /// What `init` remembers, with the overrides that `settings` include.
    pub(crate) record: Record,
}

impl Release {
    fn require_agent(&self, namespace: &str) -> Result<&Workload> {
        self.agent.as_ref().ok_or_else(|| {
            let full_name = format!("{namespace}/{}", self.name);
            let cause = format!("{full_name} has no backup agent, so the archive's address is unknown");
            Error::new(ErrorKind::NotFound, cause).advise(eyrie_text::advice!(
                "run `{}` with the existing archive",
                eyrie_text::command!("init --kubernetes {} --archive ADDRESS", full_name)
            ))
        })
    }
}

/// Whether this is a name that cannot be mistaken for a flag, or for a part of a label selector.
fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-.".contains(&byte);
    text.len() <= NAME_BYTES_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(is_allowed)
}
