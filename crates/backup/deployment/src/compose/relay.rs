//! Runs a command of Eyrie where the agent runs, so that it has the agent's configuration, secrets and network.

use std::hash::{BuildHasher, DefaultHasher, Hash, Hasher, RandomState};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use super::container::docker;
use super::site::{derive_service, milvus_mounts};
use super::{Compose, discover};
use crate::file::write_atomically;
use crate::init::AgentFolder;
use crate::relay::{COMMAND_FOLDER, Needs};
use crate::tool::Attached;
use crate::{AGENT_NAME, Error, ErrorKind, Result, Tool};
use eyrie_milvus_settings::{Overrides, Storage};

/// The service that runs a command. Only a file in the agent's folder defines it.
const COMMAND_SERVICE: &str = "eyrie-command";

/// Where a command will run: in the agent's container, or in a container of its own.
pub struct CommandContainer {
    /// Runs its further arguments there.
    compose: Tool,
    /// The name of a container of its own.
    name: Option<String>,
    has_terminal: bool,
}

impl CommandContainer {
    /// Runs a program with its arguments on this process's input and output, and returns its exit code. `take_signal`
    /// returns true once for each signal that must be passed on.
    ///
    /// # Errors
    /// Docker cannot be started.
    pub fn run(self, words: &[String], take_signal: &dyn Fn() -> bool) -> Result<i32> {
        let signal = |name: &str| docker().run(&["kill", "--signal=INT", name]).is_ok();
        let pass_on = || self.name.as_deref().is_some_and(signal);
        let ended = Attached::start(&self.compose.with(words), self.has_terminal, None)?.wait(take_signal, &pass_on);

        // `run --rm` would do this, but then exits with 0 on Podman, whatever the command's exit code is.
        if let Some(name) = &self.name {
            let _ = docker().run(&["rm", "--force", name]);
        }
        let ended = ended?;
        Ok(ended.code().unwrap_or_else(|| 128 + ended.signal().unwrap_or_default()))
    }
}

impl Compose {
    /// The place for a command. `None` if the project has no containers, as on a new machine.
    ///
    /// # Errors
    /// Docker does not respond, or the project has no agent.
    pub fn prepare_command(mut self, needs: &Needs) -> Result<Option<CommandContainer>> {
        if self.containers.is_empty() {
            return Ok(None);
        }
        let has_terminal = needs.has_terminal;
        let no_terminal = (!has_terminal).then_some("-T");
        if needs.asks_agent && !self.tool().run(&["ps", "--quiet", "--", AGENT_NAME])?.trim().is_empty() {
            let compose = self.tool().with(["exec"]).with(no_terminal).with([AGENT_NAME]);
            return Ok(Some(CommandContainer { compose, name: None, has_terminal }));
        }

        // Unlike `exec`, a container of its own can have further mounts, and gets Ctrl-C also without a terminal.
        let file = self.write_service(needs)?;
        let name = format!("{COMMAND_SERVICE}-{:016x}", RandomState::new().hash_one(&file));
        let run = self.tool().with([Path::new("--file"), &file]).with(["run", "--no-deps", &format!("--name={name}")]);
        Ok(Some(CommandContainer {
            compose: run.with(no_terminal).with([COMMAND_SERVICE]),
            name: Some(name),
            has_terminal,
        }))
    }

    /// Returns the path of the file. Commands with the same needs share it.
    fn write_service(&mut self, needs: &Needs) -> Result<PathBuf> {
        let project = discover(self, &Overrides::default())?;
        let agent =
            project.agent.as_ref().ok_or_else(|| Error::new(ErrorKind::NotFound, "the project has no agent"))?;

        let writes_volume = needs.writes_objects && matches!(project.settings.storage, Storage::Local { .. });
        let mut mounts = if writes_volume { milvus_mounts(&project) } else { Vec::new() };
        mounts.iter_mut().for_each(|mount| mount["read_only"] = false.into());
        mounts.extend(needs.read_files.iter().map(|file| bind(file, file, true)));
        mounts.extend(needs.written_files.iter().filter_map(|file| file.parent()).map(|dir| bind(dir, dir, false)));
        if let Some(key) = &needs.found_key {
            mounts.push(bind(key, &Path::new(COMMAND_FOLDER).join(key.file_name().unwrap_or_default()), true));
        }

        let mut service = derive_service(agent, &mounts, writes_volume);
        // The first process of a container ignores the signals that it does not handle, so the command gets a parent. A
        // terminal signals both processes; without one, `timeout` passes the signal on.
        service["entrypoint"] = match needs.has_terminal {
            true => json!(["sh", "-c", "trap : INT; \"$$@\"; exit $$?", "sh"]),
            false => json!(["timeout", "--foreground", "0"]),
        };
        // With the agent's host name, the command would take its own processes for successors of the agent.
        if service["network_mode"].is_null() || service["network_mode"] == "host" {
            service["hostname"] = COMMAND_SERVICE.into();
        }
        if needs.found_key.is_some() {
            service["working_dir"] = COMMAND_FOLDER.into();
        }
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

fn bind(source: &Path, target: &Path, is_read_only: bool) -> Value {
    let [source, target] = [source, target].map(|path| path.display().to_string().replace('$', "$$"));
    json!({"type": "bind", "source": source, "target": target, "read_only": is_read_only})
}
