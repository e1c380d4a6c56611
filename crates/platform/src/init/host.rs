//! Starts the agent as a process of this machine.

use std::ffi::OsStr;
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use eyrie_text::shell_word;

use super::folder::{self, CONFIG, FOLDER, SECRETS};
use super::{AgentFiles, AgentState, Choices, Layout, Milvus, Site, find_queue_obstacle, to_yaml};
use crate::limits::AGENT_LOG_LINES;
use crate::settings::read_settings;
use crate::{Error, ErrorKind, Output, Result, Tool};

const LOG: &str = "agent.log";
const UNIT: &str = "eyrie-agent.service";

/// A Milvus whose configuration and files this machine can read. The agent's files are in the working directory.
pub struct HostSite {
    program: PathBuf,
    folder: PathBuf,
    milvus: Milvus,
    layout: Layout,
}

impl HostSite {
    /// Reads Milvus's configuration. `program` is `eyrie`.
    ///
    /// # Errors
    /// The file cannot be read, or has paths that depend on Milvus's working directory.
    pub fn find(config: &Path, program: PathBuf, choices: &Choices) -> Result<Self> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(|error| folder::failed("find", path, &error));
        let (config, folder) = (absolute(config)?, absolute(Path::new(FOLDER))?);
        let settings = read_settings(&config)?;
        let milvus = Milvus {
            name: config.display().to_string(),
            version: None,
            host: None,
            queue_obstacle: find_queue_obstacle(&settings.queue, choices, |_| true),
            settings,
        };
        if let Some(path) = milvus.paths().into_iter().find(|path| Path::new(path).is_relative()) {
            let cause =
                format!("Milvus's configuration has the relative path {path}, and its working directory is unknown");
            return Err(Error::new(ErrorKind::Unsupported, cause).advise("write the absolute path there"));
        }

        let layout = Layout {
            config: folder.join(CONFIG),
            secrets: folder.join(SECRETS),
            state: folder.join("state"),
            listen: "127.0.0.1:9180",
            milvus_config: Some(config),
        };
        Ok(Self { program, folder, milvus, layout })
    }

    /// The ID of the agent's process, whoever has started it.
    fn find_process(&self) -> Option<u32> {
        find_agent(&self.layout.config)
    }

    fn unit(&self, user: u32) -> String {
        let quote = |path: &Path| {
            let escaped = path.display().to_string().replace('\\', "\\\\").replace('"', "\\\"");
            format!("\"{}\"", escaped.replace('%', "%%").replace('$', "$$"))
        };
        format!(
            "[Unit]\nDescription=Eyrie backup agent\nAfter=network-online.target\nWants=network-online.target\n\n\
             [Service]\nUser={user}\nExecStart={} agent --config {} --standby\nRestart=on-failure\nRestartSec=30\n\
             TimeoutStopSec=90\n\n[Install]\nWantedBy=multi-user.target\n",
            quote(&self.program),
            quote(&self.layout.config)
        )
    }
}

impl Site for HostSite {
    fn milvus(&self) -> &Milvus {
        &self.milvus
    }

    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn describe(&self) -> Vec<String> {
        let process = self.find_process().map(|id| format!("is the process {id}, and ")).unwrap_or_default();
        let unit = shell_word(self.folder.join(UNIT).as_os_str().as_bytes());
        let config = shell_word(self.layout.config.as_os_str().as_bytes());
        vec![
            format!("The agent {process}has its files in {}.", self.folder.display()),
            format!("It starts after a reboot only if you enable it: sudo systemctl enable {unit}"),
            format!("SIGTERM stops it. To start it again: eyrie agent --config {config}"),
        ]
    }

    fn print(&self, files: &AgentFiles) -> String {
        let (config, secrets) = (&files.config, to_yaml(&files.secrets));
        format!("# {FOLDER}/{CONFIG}\n{config}---\n# The files in {FOLDER}/{SECRETS}/\n{secrets}")
    }

    fn read_files(&self) -> Result<AgentFiles> {
        folder::read_files(&self.folder)
    }

    fn state(&self) -> Result<AgentState> {
        Ok(match self.find_process() {
            Some(_) => AgentState::Running,
            None if self.layout.config.exists() => AgentState::Stopped,
            None => AgentState::Absent,
        })
    }

    fn run_temporary(&self, args: &[&str], stdin: &[u8]) -> Result<Output> {
        self.eyrie().output(args, stdin)
    }

    fn install(&self, files: &AgentFiles) -> Result<()> {
        if let Some(id) = self.find_process() {
            return Err(Error::new(ErrorKind::Unsupported, "the agent is running with the old configuration").advise(
                format!("stop it (`kill {id}`, or with systemctl), then repeat this with --continue-archive"),
            ));
        }
        folder::create(&self.layout.state)?;
        let owner = self.folder.metadata().map_err(|error| folder::failed("read", &self.folder, &error))?.uid();
        folder::write(&self.folder.join(UNIT), &self.unit(owner))?;
        folder::write_files(&self.folder, files)
    }

    fn start(&self) -> Result<()> {
        if self.find_process().is_some() {
            return Ok(());
        }
        let path = self.folder.join(LOG);
        let open = || {
            File::options()
                .create(true)
                .append(true)
                .open(&path)
                .map_err(|error| folder::failed("write", &path, &error))
        };
        let mut command = Command::new(&self.program);
        command.args(["agent", "--config"]).arg(&self.layout.config).arg("--standby").current_dir(&self.folder);
        // in a group of its own, Ctrl-C and a closed terminal do not reach it
        command.stdin(Stdio::null()).stdout(open()?).stderr(open()?).process_group(0);
        command.spawn().map(drop).map_err(|error| folder::failed("start", &self.program, &error))
    }

    fn eyrie(&self) -> Tool {
        Tool::new(&self.program.to_string_lossy())
    }

    fn log(&self) -> String {
        let log = std::fs::read_to_string(self.folder.join(LOG)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(AGENT_LOG_LINES)..].join("\n")
    }
}

/// The ID of a process that runs an agent with this configuration file, by whatever path it names the file.
fn find_agent(config: &Path) -> Option<u32> {
    let identify = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    let wanted = identify(config);

    std::fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let id = process.file_name().to_str()?.parse().ok()?;
        let command = std::fs::read(process.path().join("cmdline")).ok()?;
        let named = config_of_agent(&command)?;
        let is_same_file = wanted.is_some() && identify(&process.path().join("cwd").join(named)) == wanted;
        (named == config || is_same_file).then_some(id)
    })
}

/// The value of `--config` in the command line of an agent, whose arguments are separated by zero bytes.
fn config_of_agent(command: &[u8]) -> Option<&Path> {
    let mut arguments = command.split(|byte| *byte == 0).skip_while(|argument| *argument != b"agent");
    while let Some(argument) = arguments.next() {
        let value = if argument == b"--config" { arguments.next() } else { argument.strip_prefix(b"--config=") };
        if let Some(value) = value {
            return Some(Path::new(OsStr::from_bytes(value)));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn an_agent_is_found_however_it_names_its_configuration() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("eyrie.yaml");
        std::fs::write(&config, "").unwrap();
        std::fs::write(dir.path().join("other.yaml"), "").unwrap();
        std::os::unix::fs::symlink(&config, dir.path().join("link.yaml")).unwrap();

        for (arguments, is_found) in [
            (&["agent", "--config", config.to_str().unwrap()][..], true),
            (&["agent", "--config", "eyrie.yaml"], true),
            (&["agent", "--standby", "--config=./link.yaml"], true),
            (&["agent", "--config", "other.yaml"], false),
            (&["console", "--config", "eyrie.yaml"], false),
        ] {
            // a shell that runs until its input ends
            let mut command = Command::new("sh");
            command.args(["-c", "echo; read line", "eyrie"]).args(arguments).current_dir(dir.path());
            let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            process.stdout.take().unwrap().read_exact(&mut [0]).unwrap();

            let found = find_agent(&config);
            process.wait().unwrap();
            assert_eq!(found, is_found.then_some(process.id()), "{arguments:?}");
        }
    }
}
