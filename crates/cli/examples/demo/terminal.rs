//! Runs commands in the demo's folder, and prints them with their output, as a terminal would show them.

use std::fs::File;
use std::io::{IsTerminal, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::processes::{self, Cleaner};

/// The limit of each command and each wait. Most take seconds.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_PAUSE: Duration = Duration::from_millis(100);
/// The file with the complete output of the printed commands.
const TRANSCRIPT: &str = "commands.log";
/// The ports to choose from. Linux uses higher ones for outgoing connections, which could take the port of a killed server.
const PORTS: std::ops::Range<u16> = 10_000..19_000;

/// The user has pressed Ctrl-C.
#[derive(Debug, thiserror::Error)]
#[error("interrupted")]
pub(crate) struct Interrupted;

/// The demo's folder and processes. Dropping it removes both.
pub(crate) struct Terminal {
    folder: PathBuf,
    /// The folder with `eyrie`.
    programs: PathBuf,
    servers: Vec<Server>,
    next_port: u16,
    is_interrupted: Arc<AtomicBool>,
    cleaner: Cleaner,
}

/// A command that runs in the background.
struct Server {
    log: String,
    process: Child,
}

impl Terminal {
    /// Creates the folder.
    pub(crate) fn open() -> Result<Self> {
        let is_interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM, SIGHUP] {
            signal_hook::flag::register(signal, Arc::clone(&is_interrupted))?;
        }

        let programs = std::env::current_exe()?.ancestors().nth(2).context("the build folder")?.to_owned();
        let folder = tempfile::Builder::new().prefix("eyrie-demo-").tempdir().context("create the demo's folder")?;
        let folder = folder.keep().canonicalize()?;
        let cleaner = Cleaner::start(&folder)?;
        // The demos of two checkouts begin at different ports.
        let next_port = PORTS.start + (std::process::id() % 400) as u16 * 20;
        let terminal = Self { folder, programs, servers: Vec::new(), next_port, is_interrupted, cleaner };
        terminal.prompt(&format!("cd {}", terminal.folder.display()))?;
        Ok(terminal)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// A port that no process listens on, and that was not returned before.
    pub(crate) fn choose_port(&mut self) -> Result<u16> {
        let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
        let port = (self.next_port..PORTS.end).find(is_free).context("no port is free")?;
        self.next_port = port + 1;
        Ok(port)
    }

    /// Prints the title of the next part.
    pub(crate) fn heading(&self, title: &str) -> Result<()> {
        print("")?;
        print_styled("1;36", &format!("# {title}"))
    }

    /// Prints what the demo has done or seen, apart from commands.
    pub(crate) fn remark(&self, text: &str) -> Result<()> {
        print_styled("36", &format!("# {text}"))
    }

    /// Prints and runs a command that must succeed, and returns its output. Only the lines that begin with one of
    /// `beginnings` are printed, and all warnings.
    pub(crate) fn show(&mut self, line: &str, beginnings: &[&str]) -> Result<String> {
        self.prompt(line)?;
        let (status, output) = self.run_quietly(line)?;
        write!(self.append_to(TRANSCRIPT)?, "$ {line}\n{output}")?;

        ensure!(status.success(), "`{line}` has ended with {status}:\n{output}");
        select_lines(&output, beginnings).into_iter().try_for_each(print)?;
        Ok(output)
    }

    /// Runs a command without printing it. The result has its standard output and its standard error.
    pub(crate) fn run_quietly(&mut self, line: &str) -> Result<(ExitStatus, String)> {
        let output = tempfile::NamedTempFile::new_in(&self.folder)?;
        let mut process = spawn(&mut self.command(line)?, output.as_file())?;
        let status =
            self.wait_for(&format!("the end of `{line}`"), |_| process.try_wait()?.context("it still runs"))?;
        Ok((status, std::fs::read_to_string(output.path())?))
    }

    /// Prints a command, and starts it in the background with these further variables. Returns its process ID.
    pub(crate) fn start(&mut self, line: &str, log: &str, variables: &[(&str, String)]) -> Result<u32> {
        self.prompt(&format!("{line} &>> {log} &"))?;
        let mut command = self.command(line)?;
        let process = spawn(command.envs(variables.iter().cloned()), &self.append_to(log)?)?;
        let id = process.id();
        self.servers.push(Server { log: log.to_owned(), process });
        Ok(id)
    }

    /// Kills all processes of the demo with SIGKILL, and deletes these folders.
    pub(crate) fn destroy(&mut self, folders: &[&str]) -> Result<()> {
        let servers = std::mem::take(&mut self.servers);
        processes::kill_all(&self.folder)?;
        for mut server in servers {
            server.process.wait()?;
        }
        self.show(&format!("rm -r {}", folders.join(" ")), &[]).map(drop)
    }

    /// Repeats `attempt` until it succeeds. Fails at once if a server ends, and at the time limit with the last error.
    pub(crate) fn wait_for<T>(&mut self, what: &str, mut attempt: impl FnMut(&mut Self) -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            self.check_running()?;
            match attempt(self) {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() >= deadline => {
                    return Err(error.context(format!("waited {} seconds for {what}", TIMEOUT.as_secs())));
                }
                Err(_) => std::thread::sleep(POLL_PAUSE),
            }
        }
    }

    /// Says where the console is, and waits for Ctrl-C.
    pub(crate) fn run_until_interrupted(&mut self) -> Result<()> {
        let console = self.wait_for("the console", |terminal| find_console(&terminal.path(crate::story::AGENT_LOG)))?;
        let folder = self.folder.display();
        let programs = self.programs.display();
        print(&format!("\nEverything is still running. {console}"))?;
        print(&format!(
            "To type commands in another terminal: cd {folder}; unset EYRIE_CONFIG; PATH={programs}:$PATH"
        ))?;
        print(&format!("{TRANSCRIPT} there has the complete output. Ctrl-C stops the demo, and deletes its folder."))?;

        loop {
            match self.check_running() {
                Ok(()) => std::thread::sleep(POLL_PAUSE),
                Err(error) if error.is::<Interrupted>() => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Lets the folder stay after a failure, and says so in the error.
    pub(crate) fn keep_logs_of(&mut self, error: anyhow::Error) -> anyhow::Error {
        let is_unread =
            error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe);
        if is_unread || self.is_interrupted.load(Ordering::Relaxed) {
            return Interrupted.into();
        }
        match self.cleaner.keep_folder() {
            Ok(()) => {
                anyhow::anyhow!("{error:#}\nThe logs are in {}. You can delete that folder.", self.folder.display())
            }
            Err(_) => error,
        }
    }

    fn check_running(&mut self) -> Result<()> {
        ensure!(!self.is_interrupted.load(Ordering::Relaxed), Interrupted);
        for Server { log, process } in &mut self.servers {
            if let Some(status) = process.try_wait()? {
                let text = std::fs::read(self.folder.join(&log))?;
                let text = String::from_utf8_lossy(&text);
                bail!(
                    "a server has ended with {status}. {log} ends with:\n{}",
                    text.lines().last().unwrap_or_default()
                );
            }
        }
        Ok(())
    }

    /// Words are separated by spaces. The command gets none of the user's settings: `EYRIE_CONFIG` could name a real Milvus.
    fn command(&self, line: &str) -> Result<Command> {
        let mut words = line.split_whitespace();
        let mut command = Command::new(words.next().context("an empty command")?);
        command.args(words).current_dir(&self.folder).env_clear();

        let inherited = std::env::var_os("PATH").unwrap_or_default();
        let own = [self.programs.clone(), self.path("bin")];
        command.env("PATH", std::env::join_paths(own.into_iter().chain(std::env::split_paths(&inherited)))?);
        for name in ["HOME", "TMPDIR", processes::MARK] {
            command.env(name, &self.folder);
        }
        Ok(command)
    }

    fn append_to(&self, name: &str) -> Result<File> {
        Ok(File::options().create(true).append(true).open(self.path(name))?)
    }

    fn prompt(&self, line: &str) -> Result<()> {
        print_styled("1", &format!("$ {line}"))
    }
}

fn spawn(command: &mut Command, output: &File) -> Result<Child> {
    // Ctrl-C reaches only the demo, which then ends everything.
    command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output.try_clone()?).process_group(0);
    command.spawn().with_context(|| format!("start {}", command.get_program().display()))
}

/// The lines to print, with `…` at the end if others are left out. If the wording has changed and no line fits, all are printed.
fn select_lines<'a>(output: &'a str, beginnings: &[&str]) -> Vec<&'a str> {
    let all: Vec<&str> = output.lines().filter(|line| !line.is_empty()).collect();
    let is_asked_for = |line: &&str| beginnings.iter().any(|beginning| line.starts_with(beginning));
    if !all.iter().any(is_asked_for) {
        return all;
    }

    let mut selected = Vec::new();
    for line in &all {
        if is_asked_for(line) || line.to_lowercase().starts_with("warning") {
            selected.push(*line);
        } else if selected.last() != Some(&"…") {
            selected.push("…");
        }
    }
    selected
}

/// The agent's sentences on its console.
fn find_console(log: &Path) -> Result<String> {
    let log = std::fs::read_to_string(log)?;
    let line = log.lines().rfind(|line| line.contains("console")).context("the agent has not started its console")?;
    Ok(line.rsplit('\t').next().unwrap_or(line).to_owned())
}

fn print_styled(style: &str, text: &str) -> Result<()> {
    if std::io::stdout().is_terminal() { print(&format!("\x1b[{style}m{text}\x1b[0m")) } else { print(text) }
}

/// Unlike `println!`, this does not panic if the reader has closed the pipe.
fn print(line: &str) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "{line}")?)
}
