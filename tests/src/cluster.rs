//! Several members of one cluster on this host, started, killed and replaced one by one.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use crate::binaries::Program;
use crate::caller::retry;
use crate::machine::Machine;
use crate::place::wait_until;
use crate::store::{Setup, Store, bounded};

/// How long a cluster may take to come to one mind.
const AGREE_LIMIT: Duration = Duration::from_secs(60);
/// Longer than the store's own time limits. Later flags override these.
const PATIENT: [&str; 2] = ["--dial-timeout=30s", "--command-timeout=30s"];
/// Parts of the errors that a call gets when an election interrupts it.
const ELECTION_ERRORS: [&str; 4] =
    ["etcdserver: leader changed", "etcdserver: no leader", "due to previous leader failure", "due to connection lost"];

/// A running cluster. Its members are killed when dropped.
pub struct Cluster {
    /// The members; one that was killed keeps its place.
    pub members: Vec<Store>,
    program: Program,
}

impl Cluster {
    /// Founds a cluster of `count` members with their data in `dir`, and waits until all serve.
    pub fn start(program: &Program, dir: &Path, count: usize, flags: &[&str]) -> Result<Cluster> {
        Cluster::of(program, &Cluster::setups(program, dir, count, flags)?)
    }

    /// Founds a cluster of three of the program under test. One of them runs on a machine whose disk can be made slow.
    pub fn start_with_machine(dir: &Path, member: usize, flags: &[&str]) -> Result<(Cluster, Machine)> {
        let program = Program::under_test()?;
        let machine = Machine::new(dir)?;
        let mut setups = Cluster::setups(&program, dir, 3, flags)?;
        setups[member].wrapper = machine.wrapper()?;
        Ok((Cluster::of(&program, &setups)?, machine))
    }

    /// Starts these members of one cluster, and waits until all serve.
    pub fn of(program: &Program, setups: &[Setup]) -> Result<Cluster> {
        let members = setups.iter().map(Setup::spawn).collect::<Result<Vec<_>>>()?;
        let mut cluster = Cluster { members, program: program.clone() };
        cluster.wait_ready()?;
        Ok(cluster)
    }

    /// The same members with `https` between them; their certificates are up to the caller's flags.
    pub fn over_tls(setups: Vec<Setup>) -> Vec<Setup> {
        let secure = |mut setup: Setup| {
            setup.peer_url = setup.peer_url.replace("http://", "https://");
            setup.initial_cluster = setup.initial_cluster.replace("http://", "https://");
            let listen = setup.peer_url.clone();
            setup.flags(&["--listen-peer-urls", &listen])
        };
        setups.into_iter().map(secure).collect()
    }

    /// How `count` members of one cluster are started.
    pub fn setups(program: &Program, dir: &Path, count: usize, flags: &[&str]) -> Result<Vec<Setup>> {
        let mut setups = Vec::new();
        for number in 0..count {
            let place = dir.join(format!("m{number}"));
            std::fs::create_dir_all(&place)?;
            let mut setup = Setup::new(program, &place)?.flags(flags);
            setup.name = format!("m{number}");
            setup.peer_url = format!("http://127.0.0.1:{}", setup.peer_port);
            setups.push(setup);
        }
        let all = setups.iter().map(|setup| format!("{}={}", setup.name, setup.peer_url)).collect::<Vec<_>>().join(",");
        for setup in &mut setups {
            setup.initial_cluster = all.clone();
        }
        Ok(setups)
    }

    /// Waits until every member that runs is healthy.
    pub fn wait_ready(&mut self) -> Result<()> {
        for member in &mut self.members {
            if member.is_running() {
                member.wait_ready()?;
            }
        }
        Ok(())
    }

    /// A new member for `member add`, not started.
    pub fn newcomer(&self, dir: &Path, name: &str, flags: &[&str]) -> Result<Setup> {
        let place = dir.join(name);
        std::fs::create_dir_all(&place)?;
        let mut setup = Setup::new(&self.program, &place)?.flags(flags).flags(&["--initial-cluster-state", "existing"]);
        setup.name = name.into();
        setup.peer_url = format!("http://127.0.0.1:{}", setup.peer_port);
        Ok(setup)
    }

    /// Runs upstream's `etcdctl` against one member.
    pub fn etcdctl(&self, member: usize, args: &[&str]) -> Result<Output> {
        self.members[member].etcdctl(args)
    }

    /// As [`Cluster::etcdctl`], for a call that must succeed: its stdout. A put, a get or a grant is repeated if an
    /// election interrupts it.
    pub fn etcdctl_ok(&self, member: usize, args: &[&str]) -> Result<String> {
        call_across_elections(args, |args| self.members[member].etcdctl_ok(args))
    }

    /// Runs an `etcdctl` as old as Milvus's client with all these members as endpoints: its stdout.
    pub fn etcdctl_all(&self, members: &[usize], args: &[&str]) -> Result<String> {
        let endpoints = members.iter().map(|at| self.members[*at].endpoint()).collect::<Vec<_>>().join(",");
        let ctl = Program::old_upstream()?.ctl;
        call_across_elections(args, |args| {
            let mut command = Command::new(&ctl[0]);
            command.args(&ctl[1..]).args(["--endpoints", &endpoints]).args(args);
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
            let out = bounded(&mut command, Duration::from_secs(60))?;
            ensure!(out.status.success(), "etcdctl {args:?}: {}", String::from_utf8_lossy(&out.stderr));
            Ok(String::from_utf8_lossy(&out.stdout).into_owned())
        })
    }

    /// `Status` of one member.
    pub fn status(&self, member: usize) -> Result<Value> {
        let text = self.etcdctl_ok(member, &["endpoint", "status", "-w", "json"])?;
        let all: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
        Ok(all[0]["Status"].clone())
    }

    /// The id of one member.
    pub fn id(&self, member: usize) -> Result<u64> {
        retry(AGREE_LIMIT, || self.status(member))?["header"]["member_id"].as_u64().context("a member id")
    }

    /// The place of the member that leads, as seen by those that run.
    pub fn leader(&mut self) -> Result<usize> {
        let mut found = None;
        let running: Vec<usize> = (0..self.members.len()).filter(|at| self.members[*at].is_running()).collect();
        wait_until(AGREE_LIMIT, || {
            found = running.iter().copied().find(|at| {
                self.status(*at).is_ok_and(|status| {
                    let own = status["header"]["member_id"].as_u64();
                    own.is_some() && own == status["leader"].as_u64()
                })
            });
            found.is_some()
        });
        found.context("no member leads")
    }

    /// Makes this member the leader.
    pub fn move_leader_to(&mut self, member: usize) -> Result<()> {
        let id = self.id(member)?;
        let end = Instant::now() + AGREE_LIMIT;
        loop {
            let leader = self.leader()?;
            if leader == member {
                return Ok(());
            }
            // On a busy machine an election can come in between.
            let moved = self.members[leader].caller()?.move_leader(id);
            ensure!(Instant::now() < end, "member {member} does not become the leader: {moved:?}");
        }
    }

    /// `host:port` of each member, for clients.
    pub fn endpoints(&self) -> Vec<String> {
        self.members.iter().map(Store::endpoint).collect()
    }

    /// The last lines of each member's log.
    pub fn logs(&self) -> String {
        self.members.iter().map(|member| format!("--- {}\n{}\n", member.setup.name, member.log_tail(12))).collect()
    }

    /// Waits until these members have applied the same and hold the same: their common hash.
    pub fn agree(&self, members: &[usize]) -> Result<u64> {
        let end = Instant::now() + AGREE_LIMIT;
        loop {
            // Hashes are computed at low priority, which takes long on a busy machine.
            let text = self.etcdctl_all(members, &["endpoint", "hashkv", "-w", "json", PATIENT[0], PATIENT[1]])?;
            let all: Value = serde_json::from_str(&text).with_context(|| text.clone())?;
            let hashes: Vec<_> = all.as_array().context("a list")?.iter().collect();
            let of = |one: &Value| (one["HashKV"]["hash"].as_u64(), one["HashKV"]["header"]["revision"].as_i64());
            ensure!(hashes.len() == members.len(), "{text}");
            let first = of(hashes[0]);
            if first.0.is_some() && hashes.iter().all(|one| of(one) == first) {
                return Ok(first.0.unwrap_or_default());
            }
            if Instant::now() > end {
                bail!("the members do not come to hold the same: {text}");
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

/// Makes a call of `etcdctl`. One that may be made twice is repeated after an election, and after no other failure.
fn call_across_elections(args: &[&str], call: impl Fn(&[&str]) -> Result<String>) -> Result<String> {
    if !matches!(args, ["put" | "get", ..] | ["lease", "grant", ..]) {
        return call(args);
    }
    let args = [&PATIENT[..], args].concat();
    retry(AGREE_LIMIT, || match call(&args) {
        Err(error) if ELECTION_ERRORS.iter().any(|text| error.to_string().contains(text)) => Err(error),
        outcome => Ok(outcome),
    })?
}
