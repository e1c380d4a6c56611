//! Starts the agent as a process of this machine.

use std::cell::RefCell;
use std::ffi::OsStr;
use std::fs::File;
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use eyrie_text::shell_word;

use super::folder::{self, FOLDER};
use super::milvus::MilvusFiles;
use super::{AgentFiles, AgentFolder, AgentState, Choices, Layout, Milvus, Record, Site, parse_config};
use crate::limits::{AGENT_LOG_LINES, AGENT_STOP_LIMIT};
use crate::recover::wait_until;
use crate::{Error, Output, Result, Tool};
use eyrie_milvus_settings::{Mode, read_layers};

const LOG: &str = "agent.log";
/// The agent's default port, and those for further agents of one machine.
const PORTS: std::ops::Range<u16> = 9180..9280;

/// A Milvus whose configuration and files this machine can read. The agent's files are in the working directory.
pub struct HostSite {
    program: PathBuf,
    folder: AgentFolder,
    milvus: Milvus,
    layout: Layout,
    /// The agent that this process has started.
    started: RefCell<Option<Child>>,
}

impl HostSite {
    /// Reads Milvus's configuration. `program` is `eyrie`.
    ///
    /// # Errors
    /// The file cannot be read, or has paths that depend on Milvus's working directory.
    pub fn find(config: &Path, program: PathBuf, choices: &Choices) -> Result<Self> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(|error| folder::failed("find", path, error));
        let config = absolute(config)?;
        let folder = AgentFolder(absolute(Path::new(FOLDER))?);
        let installed_files = folder.read_files()?;
        let listen = choose_address(&installed_files, |address| TcpListener::bind(address).is_ok());
        let installed = installed_files.secrets;
        let overrides = Record::of(&installed).overrides.with(&choices.overrides);
        let mut layers = read_layers(&config)?;
        layers.add_overrides(&overrides);

        let layout = Layout {
            config: folder.config(),
            secrets: folder.secrets(),
            state: folder.state(),
            listen,
            // with overrides, the file no longer says what Milvus uses
            milvus_config: overrides.is_empty().then(|| config.clone()),
        };
        // Milvus finds its own certificate from the folder above its configuration, if it is started as usual
        let home = config.ancestors().nth(2).unwrap_or(Path::new("/"));
        let files = MilvusFiles {
            working_dir: PathBuf::new(),
            is_shared: &|_| true,
            read: &|path| std::fs::read_to_string(home.join(path)).ok(),
            installed: &installed,
            secrets: &layout.secrets,
        };
        let mut settings = layers.resolve(Mode::Standalone)?;
        if let Some(tls) = &mut settings.tls {
            for path in std::iter::once(&mut tls.cert_file).chain(&mut tls.key_file) {
                *path = home.join(&path).display().to_string();
            }
        }

        let mut milvus = Milvus::new(config.display().to_string(), settings, overrides).reach_files(&files, choices)?;
        milvus.host = Some("127.0.0.1".to_owned());
        if let Some(path) = milvus.paths.iter().find(|path| Path::new(path).is_relative()) {
            let cause = format!(
                "Milvus's configuration has the relative path {path}, and Milvus's working directory is unknown"
            );
            return Err(Error::unsupported(cause)
                .advise("write the absolute path into Milvus's configuration, or pass the absolute path with --set"));
        }
        Ok(Self { program, folder, milvus, layout, started: RefCell::new(None) })
    }

    /// Ends an agent that `init` or the user has started. One of systemd would be started again at any time.
    fn stop_agent(&self) -> Result<()> {
        let Some(id) = self.find_process() else { return Ok(()) };
        let group = std::fs::read_to_string(format!("/proc/{id}/cgroup")).unwrap_or_default();
        let is_service = group.lines().any(|line| line.ends_with(".service") && line.contains("eyrie"));
        if is_service || Tool::new("sh").run(&["-c", "kill \"$0\"", &id.to_string()]).is_err() {
            return Err(Error::unsupported("the agent is running with the old configuration").advise(format!(
                "stop the agent (`kill {id}`, or with systemctl), then run this command again with --continue-archive"
            )));
        }
        wait_until(AGENT_STOP_LIMIT, || {
            Ok(self.find_process().map_or(Ok(()), |id| Err(format!("the agent, process {id}, has not exited"))))
        })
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
        let unit = shell_word(self.folder.unit().as_os_str().as_bytes());
        let config = shell_word(self.layout.config.as_os_str().as_bytes());
        vec![
            format!("The agent {process}runs as: eyrie agent --config {config}"),
            format!("Run this now, so that the agent starts at every boot: sudo systemctl enable {unit}"),
        ]
    }

    fn print(&self, files: &AgentFiles) -> String {
        folder::print(files)
    }

    fn read_files(&self) -> Result<AgentFiles> {
        self.folder.read_files()
    }

    fn state(&self) -> Result<AgentState> {
        Ok(match self.find_process() {
            Some(_) => AgentState::Running,
            None if self.layout.config.exists() => AgentState::Stopped,
            None => AgentState::Absent,
        })
    }

    fn find_process(&self) -> Option<u32> {
        // Linux shows no command line for a process that has only just started, so `find_agent` can miss a new agent.
        let mut started = self.started.borrow_mut();
        let own = started.as_mut().and_then(|agent| matches!(agent.try_wait(), Ok(None)).then(|| agent.id()));
        own.or_else(|| find_agent(&self.layout.config))
    }

    fn run_temporary(&self, args: &[&str], stdin: &[u8]) -> Result<Output> {
        self.eyrie().output(args, stdin)
    }

    fn install(&self, files: &AgentFiles) -> Result<()> {
        self.stop_agent()?;
        self.folder.install(&self.program, files)
    }

    fn write_record(&self, record: &Record) -> Result<()> {
        self.folder.write_record(record)
    }

    fn start(&self) -> Result<()> {
        if self.find_process().is_some() {
            return Ok(());
        }
        let path = self.folder.0.join(LOG);
        let open = || {
            File::options().create(true).append(true).open(&path).map_err(|error| folder::failed("write", &path, error))
        };
        let mut command = Command::new(&self.program);
        command.args(["agent", "--config"]).arg(&self.layout.config).arg("--standby").current_dir(&self.folder.0);
        // in a group of its own, Ctrl-C and a closed terminal do not reach it
        command.stdin(Stdio::null()).stdout(open()?).stderr(open()?).process_group(0);
        let agent = command.spawn().map_err(|error| folder::failed("start", &self.program, error))?;
        self.started.replace(Some(agent));
        Ok(())
    }

    fn eyrie(&self) -> Tool {
        Tool::new(&self.program.to_string_lossy())
    }

    fn log(&self) -> String {
        let log = std::fs::read_to_string(self.folder.0.join(LOG)).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(AGENT_LOG_LINES)..].join("\n")
    }
}

/// A new agent gets the first free port. An installed agent keeps the address that `init` has given it.
fn choose_address(installed: &AgentFiles, is_free: impl Fn(&str) -> bool) -> String {
    let address_of = |port: u16| format!("127.0.0.1:{port}");
    let chosen = if installed.config.is_empty() {
        PORTS.map(address_of).find(|address| is_free(address))
    } else {
        parse_config(&Record::of(&installed.secrets).written)["agent"]["listen"].as_str().map(str::to_owned)
    };
    chosen.unwrap_or_else(|| address_of(PORTS.start))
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

    fn wait_for(what: &str, is_reached: impl Fn() -> bool) {
        wait_until(AGENT_STOP_LIMIT, || Ok(is_reached().then_some(()).ok_or_else(|| what.to_owned()))).unwrap();
    }

    #[test]
    fn only_a_new_agent_avoids_a_port_that_is_in_use() {
        let mut files = AgentFiles::default();
        assert_eq!(choose_address(&files, |_| true), "127.0.0.1:9180");
        assert_eq!(choose_address(&files, |address| address != "127.0.0.1:9180"), "127.0.0.1:9181");

        // The user's own address is carried over as an edit.
        files.config = "agent: {listen: '0.0.0.0:7000'}".into();
        assert_eq!(choose_address(&files, |address| address != "127.0.0.1:9180"), "127.0.0.1:9180");
        let record = Record { written: "agent: {listen: '127.0.0.1:9181'}".into(), ..Record::default() };
        files.secrets.insert(Record::NAME.into(), record.to_text());
        assert_eq!(choose_address(&files, |address| address != "127.0.0.1:9181"), "127.0.0.1:9181");
    }

    #[test]
    fn a_new_agent_counts_as_running_before_its_command_line_is_visible() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("milvus.yaml");
        std::fs::write(&config, "mq: {type: kafka}\nkafka: {brokerList: 127.0.0.1}").unwrap();
        let mut site = HostSite::find(&config, "sh".into(), &Choices::default()).unwrap();
        site.folder = AgentFolder(dir.path().to_owned());
        site.layout.config = site.folder.config();
        std::fs::write(&site.layout.config, "").unwrap();
        // `sh agent` runs this script, which hides its arguments, and ends when its file is removed
        let script = dir.path().join("agent");
        std::fs::write(&script, "exec sh -c 'echo hidden; while [ -e agent ]; do sleep 0.05; done'").unwrap();

        site.start().unwrap();
        wait_for("the script has not started", || site.log() == "hidden");
        assert_eq!(site.state().unwrap(), AgentState::Running);

        std::fs::remove_file(script).unwrap();
        wait_for("the agent still counts as running", || site.state().unwrap() == AgentState::Stopped);
    }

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
