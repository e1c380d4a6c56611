//! Installs a backup agent beside a Milvus.
//!
//! ```text
//! Milvus ─▶ config: eyrie.yaml, secrets ─▶ Site: Kubernetes objects, a Compose service, or a process
//! ```
//! [`config`] and the manifests are pure. A [`Site`] applies them, and runs `eyrie` where the agent runs.

mod compose;
pub mod config;
mod folder;
mod host;
mod kubernetes;
mod locations;
mod manifests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use compose::ComposeSite;
pub use host::HostSite;
pub use kubernetes::KubernetesSite;
pub use locations::Locations;

use crate::settings::{MilvusSettings, Queue, Storage};
use crate::{Error, ErrorKind, Output, Result, Tool};

/// The image that `deploy/store/Dockerfile` is built as.
const IMAGE_DEFAULT: &str = "eyrie:latest";
/// The agent's local state, in its container.
const CONTAINER_STATE: &str = "/var/lib/eyrie";

/// Secrets by the names of their files.
pub type Secrets = BTreeMap<String, String>;

/// What the user has chosen.
#[derive(Debug, Clone, Default)]
pub struct Choices {
    /// The agent's image. Default: that of an installed agent, or else `eyrie:latest`.
    pub image: Option<String>,
    /// Leaves Milvus's message queue alone.
    pub skips_queue: bool,
    /// The archive, if it is a folder.
    pub archive_folder: Option<PathBuf>,
}

/// A Milvus as its agent sees it.
#[derive(Debug, Clone)]
pub struct Milvus {
    /// What the user calls it.
    pub name: String,
    /// Its release, if that is known.
    pub version: Option<String>,
    /// Its settings, with addresses that the agent can reach.
    pub settings: MilvusSettings,
    /// The host of its API.
    pub host: Option<String>,
    /// Why its message queue is not archived; `None` if it is.
    pub queue_obstacle: Option<String>,
}

/// Where the agent finds its files, and where it listens.
#[derive(Debug, Clone)]
pub struct Layout {
    /// `eyrie.yaml`.
    pub config: PathBuf,
    /// The folder of the secrets.
    pub secrets: PathBuf,
    /// The folder for local state.
    pub state: PathBuf,
    /// The address of `/metrics` and `/status`.
    pub listen: &'static str,
    /// Milvus's own configuration, if `eyrie.yaml` can refer to it.
    pub milvus_config: Option<PathBuf>,
}

/// The agent's configuration and its secrets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct AgentFiles {
    /// `eyrie.yaml`; empty if there is none.
    pub config: String,
    /// The files that it refers to.
    pub secrets: Secrets,
}

/// What the platform knows of the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentState {
    /// It is not installed.
    Absent,
    /// It is installed, and nothing tries to start it.
    Stopped,
    /// It does not run yet, for this reason.
    Starting(String),
    /// It cannot start, or has ended, for this reason.
    Failing(String),
    /// Its process runs.
    Running,
}

/// A place where a Milvus runs, and where its agent is installed.
pub trait Site {
    /// The Milvus.
    fn milvus(&self) -> &Milvus;

    /// The agent's paths.
    fn layout(&self) -> &Layout;

    /// Where the agent and its files are, as lines for the user.
    fn describe(&self) -> Vec<String>;

    /// What [`Site::install`] would write, as YAML.
    fn print(&self, files: &AgentFiles) -> String;

    /// The files that are installed.
    ///
    /// # Errors
    /// They cannot be read.
    fn read_files(&self) -> Result<AgentFiles>;

    /// The agent's state.
    ///
    /// # Errors
    /// The platform does not respond.
    fn state(&self) -> Result<AgentState>;

    /// Runs `eyrie` with the network, volumes and user that the agent would have, but without its files.
    ///
    /// # Errors
    /// It cannot be started.
    fn run_temporary(&self, args: &[&str], stdin: &[u8]) -> Result<Output>;

    /// Installs the agent, or replaces its files. They take effect with [`Site::start`].
    ///
    /// # Errors
    /// The platform refuses. With [`ErrorKind::Unsupported`], nothing was changed.
    fn install(&self, files: &AgentFiles) -> Result<()>;

    /// Starts the installed agent. A container that exists is replaced, so that it does not wait for its next attempt.
    ///
    /// # Errors
    /// The platform refuses.
    fn start(&self) -> Result<()>;

    /// `eyrie` where the agent runs.
    fn eyrie(&self) -> Tool;

    /// The end of the agent's log; empty if it cannot be read.
    fn log(&self) -> String;
}

/// Why a queue is not archived. `is_shared` tells whether the agent can read a path of Milvus.
fn find_queue_obstacle(queue: &Queue, choices: &Choices, is_shared: impl Fn(&str) -> bool) -> Option<String> {
    match queue {
        _ if choices.skips_queue => Some("--no-queue was given".to_owned()),
        Queue::Rocksmq { path } | Queue::LocalWoodpecker { path } if !is_shared(path) => {
            Some(format!("{path} is not on a volume that can be shared"))
        }
        _ if !queue.list_files().into_iter().all(&is_shared) => {
            Some("the files of its login are not on a volume that can be shared".to_owned())
        }
        Queue::Rocksmq { .. }
        | Queue::Kafka { .. }
        | Queue::Pulsar(_)
        | Queue::Woodpecker
        | Queue::LocalWoodpecker { .. } => None,
        Queue::Other(kind) => Some(format!("Eyrie does not read {kind}")),
    }
}

impl Milvus {
    /// The folders and files of Milvus that the agent reads.
    fn paths(&self) -> Vec<&str> {
        let mut paths = Vec::new();
        if let Storage::Local { path } = &self.settings.storage {
            paths.push(path.as_str());
        }
        if self.queue_obstacle.is_none() {
            paths.extend(self.settings.queue.folder().into_iter().chain(self.settings.queue.list_files()));
        }
        if let Some(tls) = &self.settings.etcd.tls {
            paths.extend([&tls.ca_file, &tls.cert_file, &tls.key_file].map(String::as_str));
        }
        paths.retain(|path| !path.is_empty());
        paths
    }

    /// Fails unless the agent can read all of [`Milvus::paths`].
    fn check_paths(&self, is_shared: impl Fn(&str) -> bool) -> Result<()> {
        match self.paths().into_iter().find(|path| !is_shared(path)) {
            None => Ok(()),
            Some(path) => {
                let cause =
                    format!("the backup must read Milvus's {path}, which is not on a volume that can be shared");
                Err(Error::new(ErrorKind::Unsupported, cause)
                    .advise("move it to a volume, then run the same command again"))
            }
        }
    }
}

fn to_yaml(value: &impl serde::Serialize) -> String {
    serde_yaml_ng::to_string(value).expect("values with text as keys can be written")
}
