//! The two stores to compare: starts, stops, queries and measures them. Both get the same arguments.

use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use eyrie_test_support::distance::Relay;
use eyrie_test_support::ports::free_address;
use rustix::process::{Pid, Signal, kill_process};

use super::turns::Turns;
use super::{load, usage, wire};
use crate::peers::Peers;

/// Name of another build of Eyrie.
pub(crate) const OTHER_BUILD: &str = "other build";

/// The most that upstream recommends.
const QUOTA_BYTES: u64 = 8 << 30;
/// Time for a server to respond after its start.
const START_MAX: Duration = Duration::from_secs(120);
/// Time for a server to exit after SIGTERM.
const STOP_MAX: Duration = Duration::from_secs(60);
/// Poll interval while a server starts.
const START_POLL: Duration = Duration::from_millis(2);
/// Time for a follower to finish its last sync. If it were suspended in it, it would take its disk for a slow one.
const LAST_SYNC: Duration = Duration::from_millis(2);

/// One of the two stores.
#[derive(Clone)]
pub(crate) struct Side {
    /// Name in the result tables.
    pub(crate) name: &'static str,
    server: PathBuf,
    utl: PathBuf,
    /// Upstream's etcdctl, used for both sides.
    ctl: PathBuf,
    quota_bytes: u64,
    turns: Option<Turns>,
    /// Process ids of the running members.
    members: Arc<Mutex<Vec<u32>>>,
}

impl Side {
    /// Upstream etcd.
    pub(crate) fn upstream(peers: &Peers) -> Self {
        Self {
            name: "etcd",
            server: peers.etcd.clone(),
            utl: peers.etcdutl.clone(),
            ctl: peers.etcdctl.clone(),
            quota_bytes: QUOTA_BYTES,
            turns: None,
            members: Arc::default(),
        }
    }

    /// Eyrie, or the binary named by `EYRIE_BIN`. If an `etcdutl` lies next to the binary, it is an upstream release.
    pub(crate) fn eyrie(peers: &Peers, binary: PathBuf) -> Self {
        let beside = binary.with_file_name("etcdutl");
        let utl = if beside.exists() { beside } else { binary.clone() };
        Self { name: "eyrie", server: binary, utl, ..Self::upstream(peers) }
    }

    /// Another build of Eyrie, in upstream's place.
    pub(crate) fn other_build(peers: &Peers, binary: PathBuf) -> Self {
        Self { name: OTHER_BUILD, ..Self::eyrie(peers, binary) }
    }

    /// This side with a quota that is never reached.
    pub(crate) fn without_quota(self) -> Self {
        Self { quota_bytes: 1 << 40, ..self }
    }

    /// This side, sharing the machine with another.
    pub(crate) fn in_turns(&self, turns: Turns) -> Self {
        Self { turns: Some(turns), ..self.clone() }
    }

    /// This side, keeping the machine for as long as it is used.
    pub(crate) fn without_turns(&self) -> Self {
        Self { turns: None, ..self.clone() }
    }

    /// Whether this side shares the machine with another.
    pub(crate) fn takes_turns(&self) -> bool {
        self.turns.is_some()
    }

    /// See [`Turns::meet`].
    pub(crate) fn meet(&self) {
        self.turns.iter().for_each(Turns::meet);
    }

    /// Leaves the machine idle for this long. Sides that take turns share the pause.
    pub(crate) fn rest(&self, time: Duration) {
        let begin = Instant::now();
        self.meet();
        std::thread::sleep(time.saturating_sub(begin.elapsed()));
    }

    /// Gives the other side a turn. If the members are suspended meanwhile, their background work stays in their own turns.
    ///
    /// # Errors
    /// If a member has exited.
    pub(crate) fn pass(&self, suspend: bool) -> Result<()> {
        let suspended = if suspend { self.members().clone() } else { Vec::new() };
        std::thread::sleep(LAST_SYNC);
        suspended.iter().try_for_each(|member| signal(*member, Signal::STOP))?;
        self.turns.iter().for_each(Turns::pass);
        suspended.iter().try_for_each(|member| signal(*member, Signal::CONT))
    }

    /// CPU time that the running members have used.
    ///
    /// # Errors
    /// If a member has exited.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        self.members().iter().map(|member| cpu_of(*member)).sum()
    }

    fn members(&self) -> MutexGuard<'_, Vec<u32>> {
        self.members.lock().expect("nothing panics with this lock")
    }

    /// The name and the version in the first line of `--version`, such as `etcd 3.7.4`.
    ///
    /// # Errors
    /// If the binary does not run.
    pub(crate) fn version(&self) -> Result<String> {
        let output = Command::new(&self.server).arg0("etcd").arg("--version").output();
        let output = output.with_context(|| format!("start {}", self.server.display()))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let line = text.lines().next().with_context(|| format!("{} --version prints nothing", self.name))?;
        Ok(line.replace("Version: ", ""))
    }

    /// Starts a member on this data dir and waits until a linearizable read succeeds.
    ///
    /// # Errors
    /// If it exits or does not respond within [`START_MAX`]. The message includes the end of its log.
    pub(crate) fn start(&self, data_dir: &Path) -> Result<Member> {
        let peer = PeerPort::open_direct()?;
        let cluster = format!("bench={}", peer.url());
        self.meet();
        let begin = Instant::now();
        let mut member = self.spawn("bench", data_dir, peer, &cluster)?;
        member.await_answer(begin)?;
        Ok(member)
    }

    /// Starts a cluster of three members in this folder and waits until each is ready. The first one is the leader.
    ///
    /// # Errors
    /// See [`Side::start`].
    pub(crate) fn start_three(&self, dir: &Path) -> Result<Vec<Member>> {
        self.start_three_on(dir, PeerPort::open_direct)
    }

    /// As [`Side::start_three`], with a relay in front of each peer port.
    pub(crate) fn start_three_behind_relays(&self, dir: &Path) -> Result<Vec<Member>> {
        self.start_three_on(dir, PeerPort::open_relayed)
    }

    fn start_three_on(&self, dir: &Path, open_port: fn() -> Result<PeerPort>) -> Result<Vec<Member>> {
        std::fs::create_dir_all(dir).with_context(|| format!("create {}", dir.display()))?;
        let names = ["a", "b", "c"];
        let peers = [open_port()?, open_port()?, open_port()?];
        let all: Vec<String> = names.iter().zip(&peers).map(|(name, peer)| format!("{name}={}", peer.url())).collect();
        let mut members = Vec::new();
        for (name, peer) in names.iter().zip(peers) {
            members.push(self.spawn(name, &dir.join(name), peer, &all.join(","))?);
        }
        let begin = Instant::now();
        members.iter_mut().try_for_each(|member| member.await_answer(begin))?;
        let leads = |member: &Member| -> Result<bool> {
            let status = member.ctl(&["endpoint", "status", "-w", "fields"])?;
            let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name).map(str::to_owned));
            Ok(field("\"MemberID\"").is_some() && field("\"MemberID\"") == field("\"Leader\""))
        };
        let place = members.iter().map(leads).collect::<Result<Vec<_>>>()?.iter().position(|leads| *leads);
        members.swap(0, place.context("no member of the cluster leads")?);
        Ok(members)
    }

    fn spawn(&self, name: &str, data_dir: &Path, peer: PeerPort, cluster: &str) -> Result<Member> {
        let address = free_address()?;
        let client_url = format!("http://{address}");
        let log_path = data_dir.with_extension("log");
        let log = std::fs::File::create(&log_path).with_context(|| format!("create {}", log_path.display()))?;
        let mut command = Command::new(&self.server);
        // Under this name Eyrie accepts etcd's arguments.
        command.arg0("etcd").arg(format!("--name={name}")).arg(format!("--data-dir={}", data_dir.display()));
        command.arg(format!("--listen-client-urls={client_url}"));
        command.arg(format!("--advertise-client-urls={client_url}"));
        command.arg(format!("--listen-peer-urls=http://{}", peer.address));
        command.arg(format!("--initial-advertise-peer-urls={}", peer.url()));
        command.arg(format!("--initial-cluster={cluster}"));
        command.arg(format!("--quota-backend-bytes={}", self.quota_bytes)).arg("--log-level=warn");
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        end_with_us(&mut command);
        let child = command.spawn().with_context(|| format!("start {}", self.server.display()))?;
        self.members().push(child.id());
        Ok(Member { child, address, started_after: Duration::ZERO, side: self.clone(), relay: peer.relay, log_path })
    }

    /// Restores a snapshot into a new data dir with this side's etcdutl.
    ///
    /// # Errors
    /// If the restore fails. The message includes its output.
    pub(crate) fn restore(&self, snapshot: &Path, data_dir: &Path) -> Result<Duration> {
        let begin = Instant::now();
        let output = Command::new(&self.utl)
            .arg0("etcdutl")
            .args(["snapshot", "restore"])
            .arg(snapshot)
            .arg("--data-dir")
            .arg(data_dir)
            .output()
            .with_context(|| format!("start {}", self.utl.display()))?;
        succeed(&format!("{}: restore", self.name), &output)?;
        Ok(begin.elapsed())
    }
}

/// Where a member listens for its peers.
struct PeerPort {
    address: SocketAddr,
    relay: Option<Relay>,
}

impl PeerPort {
    fn open_direct() -> Result<Self> {
        Ok(Self { address: free_address()?, relay: None })
    }

    fn open_relayed() -> Result<Self> {
        let address = free_address()?;
        Ok(Self { address, relay: Some(Relay::start(address, Duration::ZERO)?) })
    }

    /// The URL that the peers connect to.
    fn url(&self) -> String {
        format!("http://{}", self.relay.as_ref().map_or(self.address, |relay| relay.address))
    }
}

/// A running member.
pub(crate) struct Member {
    child: Child,
    /// Client address.
    pub(crate) address: SocketAddr,
    /// Time from process start to the first response.
    pub(crate) started_after: Duration,
    /// The side that started it.
    pub(crate) side: Side,
    /// The relay in front of its peer port, if it has one.
    pub(crate) relay: Option<Relay>,
    log_path: PathBuf,
}

impl Member {
    fn await_answer(&mut self, begin: Instant) -> Result<()> {
        let mut message = Vec::new();
        wire::range(&mut message, b"bench-start", false);
        loop {
            let asked = load::ask(self.address, wire::RANGE, &message, Duration::from_secs(10));
            if asked.is_ok() {
                self.started_after = begin.elapsed();
                return Ok(());
            }
            if let Some(status) = self.child.try_wait()? {
                bail!("{} ended while starting ({status}); the end of its log:\n{}", self.side.name, self.log_end());
            }
            if begin.elapsed() > START_MAX {
                bail!(
                    "{} did not answer within {} s ({:#}); the end of its log:\n{}",
                    self.side.name,
                    START_MAX.as_secs(),
                    asked.err().context("no answer")?,
                    self.log_end()
                );
            }
            std::thread::sleep(START_POLL);
        }
    }

    /// Sends SIGTERM and waits until the process exits.
    ///
    /// # Errors
    /// If it does not exit within [`STOP_MAX`], or exits with an error.
    pub(crate) fn stop(mut self) -> Result<()> {
        signal(self.id(), Signal::TERM)?;
        let begin = Instant::now();
        loop {
            if self.child.try_wait()?.is_some() {
                return Ok(());
            }
            if begin.elapsed() > STOP_MAX {
                bail!("{} did not end within {} s of SIGTERM", self.side.name, STOP_MAX.as_secs());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// CPU time used so far, in user and system mode.
    ///
    /// # Errors
    /// If the process has exited.
    pub(crate) fn cpu(&self) -> Result<Duration> {
        cpu_of(self.child.id()).with_context(|| format!("has {} ended?", self.side.name))
    }

    /// Anonymous resident memory in bytes.
    ///
    /// # Errors
    /// If the process has exited.
    pub(crate) fn memory(&self) -> Result<u64> {
        usage::memory(self.id(), "RssAnon")
    }

    /// Runs upstream's etcdctl against this member.
    ///
    /// # Errors
    /// If it fails. The message includes its output.
    pub(crate) fn ctl(&self, args: &[&str]) -> Result<String> {
        ctl(&self.side, self.address, args)
    }

    /// Returns a function that runs etcdctl from another thread.
    pub(crate) fn remote(&self) -> impl Fn(&[&str]) -> Result<String> + Send + 'static {
        let side = self.side.clone();
        let address = self.address;
        move |args| ctl(&side, address, args)
    }

    /// The number of keys with a prefix, and the store's revision.
    ///
    /// # Errors
    /// If etcdctl fails.
    pub(crate) fn count(&self, prefix: &str) -> Result<(u64, u64)> {
        let answer = self.ctl(&["get", prefix, "--prefix", "--count-only", "-w", "fields"])?;
        let field = |name: &str| -> Result<u64> {
            let line =
                answer.lines().find_map(|line| line.strip_prefix(name)).context("etcdctl get: a field is missing")?;
            line.trim_start_matches(" : ").parse().context("etcdctl get: not a number")
        };
        Ok((field("\"Count\"")?, field("\"Revision\"")?))
    }

    /// Checks with etcdctl that the store has all acknowledged data: `keys` keys after `changes` changes. Each of the
    /// `unsure` failed calls may or may not have taken effect.
    ///
    /// # Errors
    /// If the number of keys or the revision is wrong, which invalidates the results.
    pub(crate) fn check(&self, prefix: &str, keys: u64, changes: u64, unsure: u64) -> Result<()> {
        let (count, revision) = self.count(prefix)?;
        // An empty store has revision 1.
        let at = changes + 1;
        if !(keys..=keys + unsure).contains(&count) || !(at..=at + unsure).contains(&revision) {
            bail!(
                "{} holds {count} keys at revision {revision} where {keys} keys at revision {at} were acknowledged and \
                 {unsure} calls failed",
                self.side.name
            );
        }
        Ok(())
    }

    /// The process id.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// The last lines of the member's log.
    pub(crate) fn log_end(&self) -> String {
        let log = std::fs::read_to_string(&self.log_path).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(15)..].join("\n")
    }
}

impl Drop for Member {
    /// Stops the server after a failed run.
    fn drop(&mut self) {
        self.side.members().retain(|member| *member != self.id());
        if matches!(self.child.try_wait(), Ok(None)) {
            let _ = self.child.kill();
            let _ = self.child.wait();
        }
    }
}

fn signal(process: u32, signal: Signal) -> Result<()> {
    let pid = Pid::from_raw(process as i32).context("a process without an id")?;
    kill_process(pid, signal).with_context(|| format!("send {signal:?} to process {process}"))
}

/// Makes the child exit with this process, even if this process is killed.
#[allow(unsafe_code)]
pub(super) fn end_with_us(command: &mut Command) {
    let ask = || Ok(rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?);
    // SAFETY: between fork and exec only one system call is made; nothing is allocated and no lock is taken.
    unsafe { command.pre_exec(ask) };
}

/// CPU time that a process has used, in user and system mode.
///
/// # Errors
/// If the process has exited.
pub(crate) fn cpu_of(process: u32) -> Result<Duration> {
    let path = format!("/proc/{process}/stat");
    let stat = std::fs::read_to_string(&path).with_context(|| format!("read {path}"))?;
    let after_name = stat.rsplit_once(')').context("stat: no name")?.1;
    let field = |place: usize| -> Result<u64> {
        let text = after_name.split_whitespace().nth(place).context("stat: too short")?;
        text.parse().context("stat: not a number")
    };
    let ticks = field(11)? + field(12)?;
    Ok(Duration::from_millis(ticks * 1000 / rustix::param::clock_ticks_per_second()))
}

impl Side {
    /// Creates an etcdctl command for a member.
    pub(crate) fn ctl_command(&self, address: SocketAddr) -> Command {
        let mut command = Command::new(&self.ctl);
        command.arg(format!("--endpoints=http://{address}"));
        command
    }
}

fn ctl(side: &Side, address: SocketAddr, args: &[&str]) -> Result<String> {
    let output = side
        .ctl_command(address)
        .args(["--command-timeout=300s", "--dial-timeout=10s"])
        .args(args)
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("start {}", side.ctl.display()))?;
    succeed(&format!("{}: etcdctl {}", side.name, args.join(" ")), &output)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn succeed(what: &str, output: &std::process::Output) -> Result<()> {
    if !output.status.success() {
        bail!(
            "{what} failed ({}):\n{}{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    Ok(())
}
