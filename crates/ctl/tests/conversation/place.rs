//! Test environment: an upstream etcd in a temporary directory, and the two clients.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use eyrie_test_support::ports;

use crate::normal;
use crate::script::Step;

/// Timeout for the first response of a server.
const START_MAX: Duration = Duration::from_secs(30);
/// Advertised peer URL of both servers. It is never dialed; ids are derived from it, so both servers have the same ids.
const PEER_URL: &str = "http://127.0.0.1:65530";
/// Timeout of a step.
const STEP_SECS_MAX: u64 = 30;

/// The output of a client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) stdout: String,
    pub(crate) stderr: String,
    pub(crate) end: String,
}

impl std::fmt::Display for Outcome {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for line in self.stdout.lines() {
            writeln!(f, "  1> {line}")?;
        }
        for line in self.stderr.lines() {
            writeln!(f, "  2> {line}")?;
        }
        write!(f, "  {}", self.end)
    }
}

/// The path of an upstream program.
pub(crate) fn peer(name: &str) -> PathBuf {
    let named = std::env::var_os("EYRIE_PEERS").map(PathBuf::from).filter(|dir| dir.join(name).is_file());
    named.unwrap_or_else(|| eyrie_test_support::peers::old_etcd().unwrap()).join(name)
}

/// The path of this project's client, which cargo builds for the tests.
pub(crate) fn ours() -> PathBuf {
    let me = std::env::current_exe().expect("own path");
    let profile = me.parent().and_then(Path::parent).expect("target folder");
    let path = profile.join("examples/etcdctl");
    assert!(path.is_file(), "{} is not there; build it: cargo build -p eyrie-ctl --example etcdctl", path.display());
    path
}

/// A running upstream etcd.
pub(crate) struct Server {
    child: Child,
    dir: tempfile::TempDir,
    endpoint: String,
    encrypted: bool,
    known: Mutex<Known>,
}

/// Ids that later steps use.
#[derive(Clone, Debug, Default)]
struct Known {
    member: String,
    lease: String,
    added: String,
}

impl Server {
    /// Starts a new single-member cluster and waits until it responds.
    pub(crate) fn start(name: &str) -> Server {
        Server::start_with(name, "http", &[])
    }

    /// Like [`Server::start`], with TLS and required client certificates.
    pub(crate) fn start_encrypted() -> Server {
        let [ca, cert, key] = ["ca.pem", "member.pem", "member.key"].map(certificate);
        let flags = ["--client-cert-auth", "--trusted-ca-file", &ca, "--cert-file", &cert, "--key-file", &key];
        Server::start_with("encrypted", "https", &flags)
    }

    fn start_with(name: &str, scheme: &str, flags: &[&str]) -> Server {
        let dir = tempfile::Builder::new().prefix(&format!("etcdctl-{name}-")).tempdir().expect("scratch directory");
        let (client, peer_port) = (free_port(), free_port());
        let (client_url, listen_peer) =
            (format!("{scheme}://127.0.0.1:{client}"), format!("http://127.0.0.1:{peer_port}"));
        let log = std::fs::File::create(dir.path().join("etcd.log")).expect("log file");
        let child = Command::new(peer("etcd"))
            .args(["--name", "m1", "--data-dir"])
            .arg(dir.path().join("data"))
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &listen_peer, "--initial-advertise-peer-urls", PEER_URL])
            .args(["--initial-cluster", &format!("m1={PEER_URL}"), "--bcrypt-cost", "4"])
            .args(flags)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("start etcd");
        let endpoint = format!("127.0.0.1:{client}");
        let server = Server { child, dir, endpoint, encrypted: scheme == "https", known: Mutex::default() };
        server.wait();
        server
    }

    fn wait(&self) {
        let began = Instant::now();
        let ctl = peer("etcdctl");
        let mut words = vec!["--endpoints".to_owned(), self.endpoint.clone(), "member".into(), "list".into()];
        if self.encrypted {
            words.extend(credentials());
        }
        loop {
            let step = Step::raw(words.iter().cloned());
            let told = call(&ctl, &step, &[], self.dir.path());
            if told.end == "exit 0" {
                let member = told.stdout.split(',').next().unwrap_or_default().to_owned();
                self.known.lock().expect("ids").member = member;
                return;
            }
            let log = self.dir.path().join("etcd.log");
            assert!(began.elapsed() < START_MAX, "upstream etcd did not start; its log is {}", log.display());
        }
    }

    /// Runs one step against this server.
    pub(crate) fn run(&self, ctl: &Path, step: &Step) -> Outcome {
        let known = self.known.lock().expect("ids").clone();
        let dir = self.dir.path().display().to_string();
        let names = [
            ("{E}", self.endpoint.as_str()),
            ("{PEER}", PEER_URL),
            ("{M}", &known.member),
            ("{LEASE}", &known.lease),
            ("{ADDED}", &known.added),
            ("{DIR}", &dir),
        ];
        let mut step = step.clone();
        if !step.raw {
            step.words.splice(0..0, ["--endpoints".to_owned(), self.endpoint.clone()]);
        }
        let outcome = call(ctl, &step, &names, self.dir.path());
        let mut known = self.known.lock().expect("ids");
        if let Some(lease) = outcome.stdout.strip_prefix("lease ").filter(|text| text.contains("granted")) {
            known.lease = lease[..16].to_owned();
        }
        if let Some(member) = outcome.stdout.strip_prefix("Member ").filter(|text| text.contains("added")) {
            known.added = member[..16].trim().to_owned();
        }
        outcome
    }

    /// The output, with the server's ids, ports and paths replaced.
    pub(crate) fn told(&self, step: &Step, outcome: Outcome) -> Outcome {
        let clean = |text: &str| {
            let text = text.replace(&self.endpoint, "ENDPOINT").replace(&self.dir.path().display().to_string(), "DIR");
            normal::text(&text, step.loose)
        };
        Outcome { stdout: clean(&outcome.stdout), stderr: clean(&outcome.stderr), end: outcome.end }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The path of a test certificate.
fn certificate(name: &str) -> String {
    format!("{}/tests/conversation/certs/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Flags for a client that connects to a TLS server with a client certificate.
pub(crate) fn credentials() -> Vec<String> {
    let flags = [("cacert", "ca.pem"), ("cert", "member.pem"), ("key", "member.key")];
    flags.map(|(flag, name)| format!("--{flag}={}", certificate(name))).to_vec()
}

/// Runs a client once.
pub(crate) fn call(ctl: &Path, step: &Step, names: &[(&str, &str)], dir: &Path) -> Outcome {
    let fill = |text: &str| names.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value));
    let mut command = Command::new("timeout");
    command.args([
        "--signal=INT",
        "--preserve-status",
        "--kill-after=5",
        &step.timeout_secs.unwrap_or(STEP_SECS_MAX).to_string(),
    ]);
    command.arg(ctl).args(step.words.iter().map(|word| fill(word))).current_dir(dir);
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.envs(step.env.iter().map(|(name, value)| (name, fill(value))));
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program `timeout` of coreutils");
    // A client that does not read its input closes the pipe, which is not an error.
    let _ = child.stdin.take().expect("a pipe").write_all(step.stdin.as_bytes());
    let output = child.wait_with_output().expect("wait for the client");
    let end = match output.status.code() {
        Some(code) => format!("exit {code}"),
        None => output.status.to_string(),
    };
    Outcome { stdout: shown(&output.stdout), stderr: shown(&output.stderr), end }
}

/// Converts bytes to text; invalid UTF-8 is shown as hexadecimal values.
fn shown(bytes: &[u8]) -> String {
    bytes.utf8_chunks().fold(String::new(), |text, chunk| {
        let invalid: String = chunk.invalid().iter().map(|byte| format!("<{byte:02x}>")).collect();
        text + chunk.valid() + &invalid
    })
}

fn free_port() -> u16 {
    ports::free().expect("a free port")
}
