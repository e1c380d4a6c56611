//! Test environment: an upstream etcd in a temporary directory, and the two clients.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use eyrie_test_support::ports;
use eyrie_test_support::process::Process;
use rustix::process::{Pid, Signal, kill_process};

use crate::normal;
use crate::script::{Step, Until};

/// Timeout for the first response of a server.
const START_MAX: Duration = Duration::from_secs(30);
/// Advertised peer URL of both servers. It is never dialed; ids are derived from it, so both servers have the same ids.
const PEER_URL: &str = "http://127.0.0.1:65530";
/// Timeout of a step.
const STEP_SECS_MAX: u64 = 60;
/// Time for unexpected output, between the expected output and the interrupt.
const QUIET: Duration = Duration::from_millis(200);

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
    _process: Process,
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
    added: Option<u64>,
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
        let client = free_port();
        let peer_port = free_port();
        let client_url = format!("{scheme}://127.0.0.1:{client}");
        let listen_peer = format!("http://127.0.0.1:{peer_port}");
        let log = std::fs::File::create(dir.path().join("etcd.log")).expect("log file");
        let process = Command::new(peer("etcd"))
            .args(["--name", "m1", "--data-dir"])
            .arg(dir.path().join("data"))
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &listen_peer, "--initial-advertise-peer-urls", PEER_URL])
            .args(["--initial-cluster", &format!("m1={PEER_URL}"), "--bcrypt-cost", "4"])
            .args(flags)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .map(Process::from)
            .expect("start etcd");
        let endpoint = format!("127.0.0.1:{client}");
        let server = Server { _process: process, dir, endpoint, encrypted: scheme == "https", known: Mutex::default() };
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
        let added = format!("{:x}", known.added.unwrap_or_default());
        let names = [
            ("{E}", self.endpoint.as_str()),
            ("{PEER}", PEER_URL),
            ("{M}", &known.member),
            ("{LEASE}", &known.lease),
            ("{ADDED}", &added),
            ("{DIR}", &dir),
        ];
        let mut step = step.clone();
        if !step.raw {
            step.words.splice(0..0, ["--endpoints".to_owned(), self.endpoint.clone()]);
        }
        let dir = self.dir.path();
        let outcome = match &step.until {
            None => call(ctl, &step, &names, dir),
            Some(Until::Printed(text)) => {
                Client::start(ctl, &step, &names, dir).interrupt_when(|stdout| stdout.contains(text.as_str()))
            }
            Some(Until::Watching) => {
                let before = self.watch_streams_opened();
                Client::start(ctl, &step, &names, dir).interrupt_when(|_| self.watch_streams_opened() > before)
            }
        };
        let mut known = self.known.lock().expect("ids");
        if let Some(lease) = outcome.stdout.strip_prefix("lease ").filter(|text| text.contains("granted")) {
            known.lease = lease[..16].to_owned();
        }
        if let Some(member) = outcome.stdout.strip_prefix("Member ").filter(|text| text.contains("added")) {
            known.added = u64::from_str_radix(member[..16].trim(), 16).ok();
        }
        if let Some((_, member)) = outcome.stdout.split_once(r#""member":{"ID":"#) {
            known.added = member.split(',').next().and_then(|id| id.parse().ok());
        }
        outcome
    }

    /// The output, with the server's ids, ports and paths replaced.
    pub(crate) fn told(&self, step: &Step, outcome: Outcome) -> Outcome {
        let known = self.known.lock().expect("ids").clone();
        let clean = |text: &str| {
            let mut text =
                text.replace(&self.endpoint, "ENDPOINT").replace(&self.dir.path().display().to_string(), "DIR");
            if let Some(id) = known.added {
                text = text.replace(&format!("Member {id:16x}"), "Member ID").replace(&format!("{id:x}"), "ID");
            }
            normal::text(&text, step.loose)
        };
        let mut stdout = clean(&outcome.stdout);
        // etcd lists members by ID, and derives the ID of an added member from the time.
        if known.added.is_some_and(|id| id < u64::from_str_radix(&known.member, 16).expect("a member ID")) {
            stdout = normal::with_members_reversed(&stdout);
        }
        Outcome { stdout, stderr: clean(&outcome.stderr), end: outcome.end }
    }

    fn watch_streams_opened(&self) -> u64 {
        let mut stream = TcpStream::connect(&self.endpoint).expect("connect to etcd");
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").expect("request the metrics");
        let mut page = String::new();
        stream.read_to_string(&mut page).expect("read the metrics");
        let line = page.lines().find(|line| line.starts_with(r#"grpc_server_started_total{grpc_method="Watch""#));
        line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("a count of watch streams")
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
    Client::start(ctl, step, names, dir).wait()
}

/// A running client, as a child of `timeout`.
struct Client {
    child: Child,
    stdout: tempfile::NamedTempFile,
}

impl Client {
    fn start(ctl: &Path, step: &Step, names: &[(&str, &str)], dir: &Path) -> Client {
        let fill = |text: &str| names.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value));
        let mut command = Command::new("timeout");
        command.args(["--signal=INT", "--preserve-status", "--kill-after=5", &STEP_SECS_MAX.to_string()]);
        command.arg(ctl).args(step.words.iter().map(|word| fill(word))).current_dir(dir);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default());
        command.envs(step.env.iter().map(|(name, value)| (name, fill(value))));
        let stdout = tempfile::NamedTempFile::new().expect("a file for the output");
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(stdout.reopen().expect("open the output"))
            .stderr(Stdio::piped())
            .spawn()
            .expect("the program `timeout` of coreutils");
        // A client that does not read its input closes the pipe, which is not an error.
        let _ = child.stdin.take().expect("a pipe").write_all(step.stdin.as_bytes());
        Client { child, stdout }
    }

    /// Interrupts the client once `is_done` accepts its standard output, unless it ends before.
    fn interrupt_when(mut self, is_done: impl Fn(&str) -> bool) -> Outcome {
        while self.child.try_wait().expect("the client's status").is_none() {
            if is_done(&read(self.stdout.path())) {
                std::thread::sleep(QUIET);
                // `timeout` takes this signal for the end of its time.
                kill_process(Pid::from_child(&self.child), Signal::ALARM).expect("signal the client");
                break;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        self.wait()
    }

    fn wait(self) -> Outcome {
        let output = self.child.wait_with_output().expect("wait for the client");
        let end = match output.status.code() {
            Some(code) => format!("exit {code}"),
            None => output.status.to_string(),
        };
        Outcome { stdout: read(self.stdout.path()), stderr: shown(&output.stderr), end }
    }
}

fn read(path: &Path) -> String {
    shown(&std::fs::read(path).expect("read the output"))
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
