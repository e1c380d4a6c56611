//! Child processes of a drill: the store and the user's commands. They end with the drill, or with the next one if it
//! is killed.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use eyrie_archive::config::SourceConfig;
use eyrie_archive::scratch::Scratch;
use eyrie_restore::limits::RESTORED_QUOTA;
use eyrie_restore::open::MEMBER_NAME;
use eyrie_restore::ports::free_ports;
use eyrie_restore::whole::ClusterTarget;
use eyrie_source::etcd::Source;
use rustix::process::{Pid, Signal, kill_process_group};

use super::CommandReport;
use crate::error::AgentError;
use crate::limits::{DRILL_OUTPUT_LEN_MAX, DRILL_START_LIMIT, DRILL_STOP_LIMIT};

/// Interval between checks of a process.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running store; killed on drop.
pub(super) struct Store {
    pub(super) process: Group,
    pub(super) source: Source,
    pub(super) address: SocketAddr,
}

impl Store {
    /// Starts `program serve` on a data directory, on a free loopback port that only this user can use, and waits until it responds to a read.
    pub(super) async fn open(program: &Path, data: &Path, scratch: &Scratch) -> Result<Self, AgentError> {
        let failed =
            |error: std::io::Error| AgentError::other(error).context(format!("cannot start {}", program.display()));
        let (mut process, address) = Self::start(program, data, scratch).map_err(failed)?;
        let config = SourceConfig { endpoints: vec![format!("http://{address}")], ..SourceConfig::default() };
        let source = Source::connect(&config).await?;

        let since = Instant::now();
        let problem = loop {
            if let Some(status) = process.ended() {
                break format!("the temporary metadata store exited during startup ({status})");
            }
            if source.read_any().await.is_ok() {
                return Ok(Self { process, source, address });
            }
            if since.elapsed() > DRILL_START_LIMIT {
                break format!("the temporary metadata store did not respond within {} s", DRILL_START_LIMIT.as_secs());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };
        Err(AgentError::Unfinished(format!("{problem}:\n{}", tail_of(&process.log))))
    }

    fn start(program: &Path, data: &Path, scratch: &Scratch) -> std::io::Result<(Group, SocketAddr)> {
        let [address] = free_ports()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let client = format!("http://{address}");
        let mut command = command_for(program);
        command
            .args(["serve", "--own-user-only"])
            .args(["--name", MEMBER_NAME, "--quota-backend-bytes", &RESTORED_QUOTA.to_string(), "--data-dir"])
            .arg(data)
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--initial-advertise-peer-urls", ClusterTarget::PEER_URL])
            .args(["--initial-cluster", &format!("{MEMBER_NAME}={}", ClusterTarget::PEER_URL)]);
        Ok((Group::spawn("store", &mut command, scratch)?, address))
    }
}

/// A child process with all processes that it started; ended on drop.
pub(super) struct Group {
    child: Child,
    log: PathBuf,
}

impl Group {
    /// Passes a command of the user to `sh -c`. Its files in `scratch` begin with `name`.
    pub(super) fn start(
        name: &str,
        command: &str,
        variables: &[(String, String)],
        scratch: &Scratch,
    ) -> std::io::Result<Self> {
        Self::spawn(name, Command::new("sh").args(["-c", command]).envs(variables.iter().cloned()), scratch)
    }

    fn spawn(name: &str, command: &mut Command, scratch: &Scratch) -> std::io::Result<Self> {
        let log = scratch.path().join(name).with_extension("log");
        let file = File::create(&log)?;
        let child = command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).process_group(0).spawn()?;
        let group = Self { child, log };
        scratch.record_child(name, group.child.id())?;
        Ok(group)
    }

    pub(super) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    /// Waits for its end; kills it at the time limit.
    pub(super) async fn finish(mut self, limit: Duration) -> CommandReport {
        let since = Instant::now();
        while self.ended().is_none() && since.elapsed() < limit {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let code = self.ended().and_then(|status| status.code());
        CommandReport { code, took_ms: super::millis(since.elapsed()), output: tail_of(&self.log) }
    }

    /// Asks it to end before it is killed, so that it can remove a container.
    pub(super) async fn stop(self) {
        self.signal(Signal::TERM);
        self.finish(DRILL_STOP_LIMIT).await;
    }

    /// The end of its output, short enough for a message.
    pub(super) fn last_lines(&self) -> String {
        let output = tail_of(&self.log);
        let lines: Vec<String> = output.lines().map(|line| format!("    {line:.300}")).collect();
        lines[lines.len().saturating_sub(8)..].join("\n")
    }

    fn signal(&self, signal: Signal) {
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            let _ = kill_process_group(pid, signal);
        }
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        let _ = self.child.wait();
    }
}

/// A command that runs `program`, also if that is this process's own file, and an upgrade has replaced it.
fn command_for(program: &Path) -> Command {
    let is_replaced = !program.exists() && std::env::current_exe().is_ok_and(|own| own == program);
    if !is_replaced {
        return Command::new(program);
    }
    let mut command = Command::new("/proc/self/exe");
    command.arg0("eyrie");
    command
}

fn tail_of(log: &Path) -> String {
    let mut text = Vec::new();
    let _ = File::open(log).and_then(|mut file| {
        let len = file.metadata()?.len();
        file.seek(SeekFrom::Start(len.saturating_sub(DRILL_OUTPUT_LEN_MAX as u64)))?;
        file.read_to_end(&mut text)
    });
    String::from_utf8_lossy(&text).into_owned()
}
