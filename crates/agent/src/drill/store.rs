//! Child processes of a drill: the store and the user's commands. They end with the drill, or with the next one if it
//! is killed.

use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use eyrie_repository::scratch::Scratch;
use eyrie_repository::source::{Source, SourceConfig};
use eyrie_restore::limits::RESTORED_QUOTA;
use eyrie_restore::open::MEMBER_NAME;
use eyrie_restore::ports::free_ports;
use eyrie_restore::whole::ClusterTarget;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::CommandReport;
use crate::limits::{DRILL_OUTPUT_LEN_MAX, DRILL_START_LIMIT, DRILL_STOP_LIMIT};

/// Interval between checks of a process.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running store; killed on drop.
pub(super) struct Store {
    child: Child,
    log: PathBuf,
    pub(super) source: Source,
    pub(super) address: SocketAddr,
}

impl Store {
    /// Starts `program serve` on a data directory, on free loopback ports.
    pub(super) async fn open(program: &Path, data: &Path, scratch: &Scratch) -> Result<Self, String> {
        let started = Self::start(program, data, scratch);
        let (child, log, address) = started.map_err(|error| format!("cannot start {}: {error}", program.display()))?;
        let config = SourceConfig { endpoints: vec![format!("http://{address}")], ..SourceConfig::default() };
        let mut child = Some(child);
        match Source::connect(&config).await {
            Ok(source) => Ok(Self { child: child.take().ok_or("the store has exited")?, log, source, address }),
            Err(error) => {
                child.iter_mut().for_each(|child| drop(child.kill().and_then(|()| child.wait())));
                Err(error.to_string())
            }
        }
    }

    fn start(program: &Path, data: &Path, scratch: &Scratch) -> std::io::Result<(Child, PathBuf, SocketAddr)> {
        let addresses = free_ports()?.map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let [client, peer] = addresses.map(|address| format!("http://{address}"));
        let log = scratch.path().join("store.log");
        let file = File::create(&log)?;
        let child = command_for(program)
            .arg("serve")
            .args(["--name", MEMBER_NAME, "--quota-backend-bytes", &RESTORED_QUOTA.to_string(), "--data-dir"])
            .arg(data)
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", ClusterTarget::PEER_URL])
            .args(["--initial-cluster", &format!("{MEMBER_NAME}={}", ClusterTarget::PEER_URL)])
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .process_group(0)
            .spawn()?;
        scratch.record_child("store", child.id())?;
        Ok((child, log, addresses[0]))
    }

    /// Waits until the store responds to a read.
    pub(super) async fn wait_until_it_serves(&mut self) -> Result<(), String> {
        let since = Instant::now();
        loop {
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(format!("the store exited during startup ({status}):\n{}", tail_of(&self.log)));
            }
            if self.source.read_any().await.is_ok() {
                return Ok(());
            }
            if since.elapsed() > DRILL_START_LIMIT {
                return Err(format!(
                    "the store did not respond within {} s:\n{}",
                    DRILL_START_LIMIT.as_secs(),
                    tail_of(&self.log)
                ));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Terminates the store and waits for its exit.
    pub(super) async fn stop(mut self) {
        if let Some(pid) = pid(&self.child) {
            let _ = kill_process(pid, Signal::TERM);
        }
        let since = Instant::now();
        while matches!(self.child.try_wait(), Ok(None)) && since.elapsed() < DRILL_STOP_LIMIT {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A command of the user with all processes that it started; ended on drop.
pub(super) struct Group {
    child: Child,
    log: PathBuf,
}

impl Group {
    /// Passes a command to `sh -c`. Its files in `scratch` begin with `name`.
    pub(super) fn start(
        name: &str,
        command: &str,
        variables: &[(String, String)],
        scratch: &Scratch,
    ) -> std::io::Result<Self> {
        let log = scratch.path().join(name).with_extension("log");
        let file = File::create(&log)?;
        let mut shell = Command::new("sh");
        shell.args(["-c", command]).envs(variables.iter().cloned());
        let child = shell.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file).process_group(0).spawn()?;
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
        if let Some(pid) = pid(&self.child) {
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

fn pid(child: &Child) -> Option<Pid> {
    Pid::from_raw(i32::try_from(child.id()).ok()?)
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
