//! A service of a project, with its container.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::container::{Container, docker};
use crate::json::{fields, innermost_mount, text, words};
use crate::{Error, MILVUS_HOME, Result};

const LOOPBACK: &str = "127.0.0.1";

/// A service of a project.
#[derive(Debug, Clone)]
pub(crate) struct Service {
    pub(crate) name: String,
    /// The service's entry in the output of `docker compose config`. For Milvus and its store, the container's process
    /// counts.
    pub(crate) definition: Value,
    pub(super) container: Option<Container>,
    /// Whether another container reaches it only through the ports that it publishes.
    pub(super) is_behind_ports: bool,
}

impl Service {
    /// The entry of `volumes` that contains this path.
    pub(crate) fn mount_of(&self, path: &str) -> Option<&Value> {
        innermost_mount(&self.definition["volumes"], "target", path)
    }

    /// Like `mount_of`, but if another container can have it too. An anonymous volume and a `tmpfs` have no source.
    pub(crate) fn shared_mount(&self, path: &str) -> Option<&Value> {
        self.mount_of(path).filter(|mount| mount["source"].is_string())
    }

    /// The words of its entry point and its command.
    pub(crate) fn command(&self) -> Vec<String> {
        ["entrypoint", "command"].into_iter().flat_map(|field| words(&self.definition[field])).map(unescape).collect()
    }

    /// The service's environment.
    pub(crate) fn variables(&self) -> BTreeMap<String, String> {
        let entries = fields(&self.definition["environment"]);
        entries.filter_map(|(name, value)| Some((name.clone(), unescape(value.as_str()?)))).collect()
    }

    /// The folder in which it runs, if it is a Milvus.
    pub(crate) fn working_dir(&self) -> &str {
        self.definition["working_dir"].as_str().unwrap_or(MILVUS_HOME)
    }

    pub(crate) fn has_own_network(&self) -> bool {
        self.definition["network_mode"].is_null()
    }

    /// The host and the port at which a container in its networks reaches one of its ports.
    pub(crate) fn reach(&self, port: u16) -> Result<(String, u16)> {
        if !self.is_behind_ports {
            return Ok((if self.has_own_network() { &self.name } else { LOOPBACK }.to_owned(), port));
        }
        self.container.as_ref().and_then(|container| container.find_published(port)).ok_or_else(|| {
            let name = eyrie_text::shell_word(&self.name);
            Error::unsupported(format!("no other container can reach the port {port} of {name}")).advise(format!(
                "connect the container to a network: `docker network create milvus; docker network connect milvus \
                 {name}`"
            ))
        })
    }

    /// Like `reach`, for a URL at which it reaches itself.
    pub(crate) fn reach_url(&self, url: &str) -> Result<String> {
        let (scheme, address) = url.split_once("://").unwrap_or(("http", url));
        match address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?))) {
            Some(("localhost" | LOOPBACK | "0.0.0.0", port)) => {
                self.reach(port).map(|(host, port)| format!("{scheme}://{host}:{port}"))
            }
            _ => Ok(url.to_owned()),
        }
    }

    /// Where a path of its container is on the host, if it is in a mounted folder.
    pub(super) fn find_on_host(&self, path: &str) -> Option<PathBuf> {
        let mount = self.mount_of(path).filter(|mount| mount["type"] == "bind")?;
        let inner = Path::new(path).strip_prefix(text(&mount["target"])).ok()?;
        Some(Path::new(&unescape(text(&mount["source"]))).join(inner).components().collect())
    }

    /// A file of its container, if that can be read now.
    pub(crate) fn read_file(&self, path: &str) -> Option<String> {
        let of_container = || docker().run(&["exec", self.container.as_ref()?.id(), "cat", path]).ok();
        self.find_on_host(path).and_then(|path| std::fs::read_to_string(path).ok()).or_else(of_container)
    }
}

/// Compose prints each `$` twice, so that its output is a valid input.
pub(super) fn unescape(text: &str) -> String {
    text.replace("$$", "$")
}
