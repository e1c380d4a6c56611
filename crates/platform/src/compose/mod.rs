//! A Milvus in a Compose project, also one container with an embedded etcd.

mod discover;
mod mounts;
mod site;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;

pub use discover::{discover, project_of};
use serde_json::Value;
pub use site::ComposeSite;

use crate::Tool;
use crate::json::{fields, innermost_mount, items, text};
use crate::settings::MilvusSettings;

/// The file with the agent's service, beside the user's Compose file.
pub const AGENT_FILE: &str = "eyrie-compose.yaml";

/// Calls `docker compose` for one project.
#[derive(Debug, Clone)]
pub struct Compose {
    tool: Tool,
    files: Vec<PathBuf>,
}

impl Compose {
    /// The project of these files, and of [`AGENT_FILE`] beside the first one if that exists.
    pub fn new(files: &[PathBuf]) -> Self {
        let mut files = files.to_vec();
        let agent_file = files.first().map(|first| first.with_file_name(AGENT_FILE));
        let is_listed = files.iter().any(|file| file.ends_with(AGENT_FILE));
        files.extend(agent_file.filter(|file| !is_listed && file.exists()));

        let flags = files.iter().flat_map(|file| [PathBuf::from("--file"), file.clone()]);
        Self { tool: Tool::new("docker").with(["compose"]).with(flags), files }
    }

    /// `docker compose` with the flags for the files.
    pub fn tool(&self) -> &Tool {
        &self.tool
    }

    /// The files of the project.
    pub fn files(&self) -> &[PathBuf] {
        &self.files
    }
}

/// A Milvus with its store and its backup.
#[derive(Debug, Clone)]
pub struct Project {
    /// The project's name.
    pub name: String,
    /// Milvus's settings.
    pub settings: MilvusSettings,
    /// Milvus's release, if the tag of its image names one.
    pub version: Option<String>,
    /// Milvus's services. The first one serves clients.
    pub milvus: Vec<Service>,
    /// The services behind `etcd.endpoints`; none if etcd is embedded or external.
    pub store: Vec<Service>,
    /// The backup agent, if it is installed.
    pub agent: Option<Service>,
}

/// A service of a project.
#[derive(Debug, Clone)]
pub struct Service {
    /// Its name.
    pub name: String,
    /// Its entry in the output of `docker compose config`.
    pub definition: Value,
}

impl Service {
    /// The entry of `volumes` that contains this path.
    pub fn mount_of(&self, path: &str) -> Option<&Value> {
        innermost_mount(&self.definition["volumes"], "target", path)
    }

    /// The words of its entry point and its command.
    pub fn command(&self) -> Vec<String> {
        let words = |value: &Value| match value.as_str() {
            Some(line) => line.split_whitespace().map(unescape).collect::<Vec<_>>(),
            None => items(value).iter().map(|word| unescape(text(word))).collect(),
        };
        [words(&self.definition["entrypoint"]), words(&self.definition["command"])].concat()
    }

    /// Its environment.
    pub fn variables(&self) -> BTreeMap<String, String> {
        let entries = fields(&self.definition["environment"]);
        entries.filter_map(|(name, value)| Some((name.clone(), unescape(value.as_str()?)))).collect()
    }
}

/// Compose prints each `$` twice, so that its output is a valid input.
fn unescape(text: &str) -> String {
    text.replace("$$", "$")
}
