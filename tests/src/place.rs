//! Where a process runs: beside us on the host, or in a network namespace that has nothing but its loopback.
//!
//! Milvus listens on all interfaces whatever it is told, so it lives in a [`Place::Namespace`]; so do the programs that talk to it.

use std::ffi::OsStr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use eyrie_test_support::process::Process;
pub use eyrie_test_support::waiting::wait_until;

/// `ip link set lo up` in Python, for a machine without iproute2. The request is `SIOCSIFFLAGS`.
const RAISE_LOOPBACK: &str =
    "import fcntl, socket, struct; fcntl.ioctl(socket.socket(), 0x8914, struct.pack('16sH22x', b'lo', 1))";

/// A network to run in. Cheap to clone; the namespace ends with the last clone.
#[derive(Clone, Default)]
pub enum Place {
    /// The host's own network.
    #[default]
    Host,
    /// A namespace of its own, held open by a sleeping process.
    Namespace(Arc<Namespace>),
}

/// The process that holds a network namespace open.
pub struct Namespace {
    holder: Process,
    by_root: bool,
}

impl Place {
    /// Makes a new network with only `lo`, up.
    pub fn apart() -> Result<Place> {
        let by_root = rustix::process::geteuid().is_root();
        let mut unshare = Command::new("unshare");
        unshare.arg(if by_root { "-n" } else { "-rn" });
        // The marker on stdout says that the loopback is up; the holder then sleeps until it is killed.
        // Outgoing connections get ports above all that tests listen on, so that they can't take one of those.
        let script = "echo 40000 64999 > /proc/sys/net/ipv4/ip_local_port_range
                      { ip link set lo up 2> /dev/null || python3 -c \"$0\"; } && echo up && exec sleep 86400";
        unshare.args(["sh", "-c", script, RAISE_LOOPBACK]);
        unshare.stdin(Stdio::null()).stdout(Stdio::piped());
        let mut holder =
            Process::spawn(&mut unshare).context("start `unshare` (Debian package util-linux is needed)")?;
        let mut said = String::new();
        let out = holder.stdout.take().context("stdout of unshare")?;
        std::io::BufRead::read_line(&mut std::io::BufReader::new(out), &mut said)?;
        if said.trim() != "up" {
            bail!("could not make a network namespace: run as root, or allow unprivileged user namespaces");
        }
        Ok(Place::Namespace(Arc::new(Namespace { holder, by_root })))
    }

    /// A command that runs in this place. Its pid is the pid of the program itself.
    ///
    /// It does not get the user's settings for etcd and Eyrie, which could name a real data directory or archive.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = self.enter_with(program);
        for (name, _) in std::env::vars_os() {
            if name == "EYRIE_CONFIG" || name.to_string_lossy().starts_with("ETCD") {
                command.env_remove(name);
            }
        }
        command
    }

    fn enter_with(&self, program: impl AsRef<OsStr>) -> Command {
        match self {
            Place::Host => Command::new(program),
            Place::Namespace(ns) => {
                let mut c = Command::new("nsenter");
                if !ns.by_root {
                    c.args(["-U", "--preserve-credentials"]);
                }
                c.arg("-n").arg("-t").arg(ns.holder.id().to_string()).arg("--").arg(program);
                c
            }
        }
    }

    /// Moves the calling thread into this place, for good: its sockets are made there. Other threads stay where they are.
    ///
    /// # Errors
    /// Without the right to do so: run as root.
    pub fn enter(&self) -> Result<()> {
        let Place::Namespace(ns) = self else { return Ok(()) };
        let file = std::fs::File::open(format!("/proc/{}/ns/net", ns.holder.id()))?;
        nix::sched::setns(file, nix::sched::CloneFlags::CLONE_NEWNET).context("enter a network namespace: run as root")
    }

    /// A runtime whose tasks have their sockets in this place.
    pub fn runtime(&self) -> Result<tokio::runtime::Runtime> {
        let place = self.clone();
        let enter = move || place.enter().expect("this process has entered that place before");
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        // Fails here, where it can be reported, and not on the runtime's threads.
        let trial = self.clone();
        std::thread::spawn(move || trial.enter()).join().map_err(|_| anyhow::anyhow!("enter a place"))??;
        Ok(builder.worker_threads(2).enable_all().on_thread_start(enter).build()?)
    }

    /// The body of a GET, when the answer is 2xx.
    pub fn get(&self, url: &str) -> Option<String> {
        if let Place::Host = self {
            let client = ureq::Agent::config_builder().proxy(None).timeout_global(Some(Duration::from_secs(5)));
            return client.build().new_agent().get(url).call().ok()?.body_mut().read_to_string().ok();
        }
        let out = self.command("curl").args(["-sf", "-m", "5", url]).stdin(Stdio::null()).output().ok()?;
        out.status.success().then(|| String::from_utf8_lossy(&out.stdout).into_owned())
    }
}
