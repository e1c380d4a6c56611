//! Runs a command of Eyrie where the agent runs, so that it has the agent's configuration, secrets and network.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::site::{derive_service, milvus_mounts};
use super::{Compose, discover};
use crate::file::write_atomically;
use crate::init::AgentFolder;
use crate::settings::{Overrides, Storage};
use crate::{AGENT_NAME, Error, ErrorKind, Result, Tool};

/// The service that runs a command. Only a file in the agent's folder defines it.
const COMMAND_SERVICE: &str = "eyrie-command";

/// What a command needs beside the agent's configuration.
#[derive(Debug, Clone, Default)]
pub struct Needs {
    /// It asks the agent at the agent's own address.
    pub asks_agent: bool,
    /// It writes to Milvus's objects, which the agent can only read if they are on a volume.
    pub writes_objects: bool,
    /// The absolute paths of files of this machine that it reads.
    pub read_files: Vec<PathBuf>,
    /// The absolute paths of folders of this machine in which it creates files.
    pub written_folders: Vec<PathBuf>,
    /// The value of `TZ` that gives it this machine's local time.
    pub time_zone: Option<String>,
    /// Whether its input and output are a terminal.
    pub has_terminal: bool,
}

impl Compose {
    /// `eyrie` beside the agent. `None` if the project has no containers, as on a new machine.
    ///
    /// # Errors
    /// Docker does not respond, or the project has no agent.
    pub fn find_eyrie(mut self, needs: &Needs) -> Result<Option<Tool>> {
        if self.containers.is_empty() {
            return Ok(None);
        }
        let no_terminal = (!needs.has_terminal).then_some("-T");
        if needs.asks_agent && !self.tool().run(&["ps", "--quiet", "--", AGENT_NAME])?.trim().is_empty() {
            return Ok(Some(self.tool().with(["exec"]).with(no_terminal).with([AGENT_NAME, "eyrie"])));
        }

        // Unlike `exec`, a container of its own can have further mounts, and gets Ctrl-C also without a terminal.
        let file = self.write_service(needs)?;
        let run = self.tool().with([Path::new("--file"), &file]).with(["run", "--rm", "--no-deps"]);
        Ok(Some(run.with(no_terminal).with([COMMAND_SERVICE])))
    }

    /// Returns the path of the file. Commands with the same needs share it.
    fn write_service(&mut self, needs: &Needs) -> Result<PathBuf> {
        let project = discover(self, &Overrides::default())?;
        let agent =
            project.agent.as_ref().ok_or_else(|| Error::new(ErrorKind::NotFound, "the project has no agent"))?;

        let writes_volume = needs.writes_objects && matches!(project.settings.storage, Storage::Local { .. });
        let mut mounts = if writes_volume { milvus_mounts(&project) } else { Vec::new() };
        mounts.iter_mut().for_each(|mount| mount["read_only"] = false.into());
        mounts.extend(needs.read_files.iter().map(|file| bind(file, true)));
        mounts.extend(needs.written_folders.iter().map(|folder| bind(folder, false)));

        let mut service = derive_service(agent, &mounts, writes_volume);
        service["entrypoint"] = json!(["eyrie"]);
        if let Some(zone) = &needs.time_zone {
            service["environment"]["TZ"] = zone.replace('$', "$$").into();
        }

        let content = json!({"services": {COMMAND_SERVICE: service}}).to_string();
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let folder = AgentFolder::inside(&self.folder).state();
        let file = folder.join(format!("command-{:016x}.json", hasher.finish()));
        let written = std::fs::create_dir_all(&folder).and_then(|()| write_atomically(&file, content.as_bytes()));
        written.map_err(|error| Error::of_file("write", &file, error))?;
        Ok(file)
    }
}

/// Mounts a path of this machine at the same path.
fn bind(path: &Path, is_read_only: bool) -> Value {
    let path = path.display().to_string().replace('$', "$$");
    json!({"type": "bind", "source": path, "target": path, "read_only": is_read_only})
}
