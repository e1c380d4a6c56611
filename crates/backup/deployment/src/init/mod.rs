//! Installs a backup agent beside a Milvus.
//!
//! ```text
//! Milvus ─▶ config: eyrie.yaml, secrets ─▶ Site: Kubernetes objects, a Compose service, or a process
//! ```
//! [`config`] and the manifests are pure. A [`Site`] applies them, and runs `eyrie` where the agent runs.

mod compose;
pub mod config;
mod edits;
mod folder;
mod host;
mod kubernetes;
mod locations;
mod manifests;
mod milvus;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use compose::ComposeSite;
pub use edits::{Edits, carry_over};
pub use folder::AgentFolder;
pub use host::HostSite;
pub use kubernetes::KubernetesSite;
pub use locations::{Difference, Locations};
pub use milvus::Milvus;
pub use record::Record;

use crate::compose::Origin;
use crate::{Output, Result, Tool};
use eyrie_milvus_settings::Overrides;

/// The agent's local state, in its container.
const CONTAINER_STATE: &str = "/var/lib/eyrie";

/// Secrets by the names of their files.
pub type Secrets = BTreeMap<String, String>;

/// What the user has chosen.
#[derive(Debug, Clone, Default)]
pub struct Choices {
    /// The agent's image. Default: that of an installed agent, or else `own_image`.
    pub image: Option<String>,
    /// The image of this build.
    pub own_image: String,
    /// The values of `--set`. They change those of earlier runs.
    pub overrides: Overrides,
    /// Leaves Milvus's message queue alone.
    pub skips_queue: bool,
    /// Whether an earlier run's choice to skip the queue ends.
    pub replaces: bool,
    /// The archive, if it is a folder.
    pub archive_folder: Option<PathBuf>,
    /// The number of workers that copy the objects before the agent starts, if there are several.
    pub workers: Option<u32>,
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
    pub listen: String,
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
    /// The agent is not installed.
    Absent,
    /// The agent is installed, and nothing tries to start it.
    Stopped,
    /// The agent does not run yet, for this reason.
    Starting(String),
    /// The agent cannot start, or has ended, for this reason.
    Failing(String),
    /// The agent's process runs.
    Running,
}

/// A place where a Milvus runs, and where its agent is installed.
pub trait Site {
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

    /// The ID of the agent's process, if the agent runs without a container.
    fn find_process(&self) -> Option<u32> {
        None
    }

    /// Runs `eyrie` with the network, volumes and user that the agent would have, but without its files.
    ///
    /// # Errors
    /// It cannot be started.
    fn run_temporary(&self, args: &[&str], stdin: &[u8]) -> Result<Output>;

    /// Installs the agent, or replaces its files. They take effect with [`Site::start`].
    ///
    /// # Errors
    /// The platform refuses. With [`ErrorKind::Unsupported`](crate::ErrorKind::Unsupported), nothing was changed.
    fn install(&self, files: &AgentFiles) -> Result<()>;

    /// Replaces the record among the secrets of an installed agent, which goes on running.
    ///
    /// # Errors
    /// The platform refuses.
    fn write_record(&self, record: &Record) -> Result<()>;

    /// How the Compose project was started, if this is one.
    fn origin(&self) -> Option<&Origin> {
        None
    }

    /// The agent's Compose file without the user's changes, and these; empty elsewhere.
    fn describe_service(&self) -> (String, Edits) {
        Default::default()
    }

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

/// The content of an `eyrie.yaml`; null if it cannot be read within the limits of all files.
pub fn parse_config(text: &str) -> yaml_serde::Value {
    let checked = eyrie_text::yaml::parse_data::<serde::de::IgnoredAny>(text).ok();
    checked.and_then(|_| yaml_serde::from_str(text).ok()).unwrap_or_default()
}

fn to_yaml(value: &impl serde::Serialize) -> String {
    yaml_serde::to_string(value).expect("values with text as keys can be written")
}
