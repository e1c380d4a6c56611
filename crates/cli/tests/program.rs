//! Tests the binary as a process: program names, exit codes, signals, output.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use eyrie_test_support::ports;
use eyrie_test_support::process::Process;
use rustix::process::{Pid, Signal, kill_process};

const EYRIE: &str = env!("CARGO_BIN_EXE_eyrie");
const SIGTERM: i32 = 15;

fn run(program: &str, args: &[&str]) -> (i32, String, String) {
    let Output { status, stdout, stderr } = clean(Command::new(program).args(args)).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    (status.code().unwrap_or(-1), text(stdout), text(stderr))
}

/// Removes environment variables that may be set in the shell.
fn clean(command: &mut Command) -> &mut Command {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ETCD") {
            command.env_remove(name);
        }
    }
    command
}

fn free_port() -> u16 {
    ports::free().unwrap()
}

/// A member on free ports, killed at the end of the test.
struct Member(Process);

impl Member {
    fn start(dir: &Path, port: u16, more: &[&str], variables: &[(&str, &str)]) -> Self {
        let url = format!("http://127.0.0.1:{port}");
        let mut command = Command::new(EYRIE);
        clean(&mut command).arg("serve").arg("--data-dir").arg(dir.join("data"));
        command.args([format!("-listen-client-urls={url}"), format!("-advertise-client-urls={url}")]);
        command.arg(format!("-listen-peer-urls=http://127.0.0.1:{}", free_port())).args(more);
        command.envs(variables.iter().copied()).stdout(Stdio::null()).stderr(Stdio::piped());
        Self(command.spawn().unwrap().into())
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    fn end(mut self) -> (std::process::ExitStatus, String) {
        let mut log = String::new();
        self.0.stderr.take().unwrap().read_to_string(&mut log).unwrap();
        (self.0.wait().unwrap(), log)
    }
}

fn wait_ready(port: u16) {
    let end = Instant::now() + Duration::from_secs(30);
    let endpoint = format!("--endpoints=127.0.0.1:{port}");
    while run(EYRIE, &["ctl", &endpoint, "endpoint", "health"]).0 != 0 {
        assert!(Instant::now() < end, "the member did not become ready");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn it_is_what_it_is_called() {
    let dir = tempfile::tempdir().unwrap();
    let link = |name: &str| {
        let path = dir.path().join(name);
        std::os::unix::fs::symlink(EYRIE, &path).unwrap();
        path.to_str().unwrap().to_string()
    };
    let etcd = link("etcd");
    let (code, version, _) = run(&etcd, &["--version"]);
    assert_eq!((code, version.lines().next()), (0, Some("etcd Version: 3.7.4")));
    assert_eq!(version.lines().count(), 5);
    assert!(version.contains(concat!("\nEyrie Version: ", env!("CARGO_PKG_VERSION"), "\n")), "{version}");
    for (program, command) in [(&etcd[..], "grpc-proxy"), (EYRIE, "grpc-proxy"), (EYRIE, "gateway")] {
        let (code, _, error) = run(program, &[command, "start", "--endpoints=a:1"]);
        assert!(code == 2 && error.starts_with(&format!("Eyrie has no `{command}`. Use ")), "{error}");
        assert!(error.contains("--endpoints=HOST1:2379") && error.contains("HAProxy"), "{error}");
    }
    let (code, version, _) = run(&link("etcdctl"), &["version"]);
    assert!(code == 0 && version.starts_with("etcdctl version: 3.7.4\n"), "{version}");
    let (code, version, _) = run(&link("etcdutl"), &["version"]);
    assert!(code == 0 && version.starts_with("etcdutl version: 3.7.4\n"), "{version}");
    let (code, help, _) = run(EYRIE, &[]);
    assert!(code == 0 && help.contains("eyrie up"));
    let (code, _, error) = run(EYRIE, &["serv"]);
    assert!(code == 2 && error.starts_with("There is no command `serv`. Did you mean `"), "{error}");
    let (code, _, error) = run(EYRIE, &["--name=m1"]);
    assert!(code == 2 && error.contains(" serve --name …`?"), "{error}");
}

#[test]
fn a_wrong_call_ends_as_etcd_ends() {
    let (code, out, error) = run(EYRIE, &["serve", "--foo=1"]);
    assert_eq!((code, out.as_str()), (2, ""));
    assert!(error.starts_with("flag provided but not defined: -foo\nUsage:\n"), "{error}");
    let (code, _, error) = run(EYRIE, &["serve", "extra"]);
    let line: serde_json::Value = serde_json::from_str(&error).unwrap();
    assert_eq!(
        (code, &line["msg"], &line["error"]),
        (1, &"failed to verify flags".into(), &"'extra' is not a valid flag".into())
    );
    let (code, help, _) = run(EYRIE, &["serve", "--help"]);
    assert!(code == 0 && help.contains("--auto-compaction-retention"));
    let (code, _, error) = run(EYRIE, &["serve", "--peer-cert-file=/nowhere"]);
    assert!(code == 1 && error.contains("KeyFile and CertFile must both be present"), "{error}");
}

#[test]
fn a_signal_ends_it_gracefully_and_the_data_stays() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let endpoint = format!("--endpoints=127.0.0.1:{port}");
    let socket = dir.path().join("notify");
    let notified = UnixDatagram::bind(&socket).unwrap();
    notified.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let heard = || {
        let mut buffer = [0; 64];
        let read = notified.recv(&mut buffer).unwrap();
        String::from_utf8_lossy(&buffer[..read]).into_owned()
    };
    let variables =
        [("NOTIFY_SOCKET", socket.to_str().unwrap()), ("ETCD_SERVICE_SECRET", "hunter2"), ("ETCD_ENABLE_V2", "true")];
    let member = Member::start(dir.path(), port, &[], &variables);
    assert_eq!(heard(), "READY=1");
    assert_eq!(run(EYRIE, &["ctl", &endpoint, "put", "foo", "bar"]).1, "OK\n");
    member.signal(Signal::TERM);
    assert_eq!(heard(), "STOPPING=1");
    let (status, log) = member.end();
    assert_eq!(status.signal(), Some(SIGTERM), "{log}");
    for text in [
        "ready to serve client requests",
        "published local member to cluster through raft",
        "became leader",
        "received signal; shutting down",
        "\"environment-variable\":\"ETCD_SERVICE_SECRET\"",
        "\"flag\":\"--enable-v2\"",
    ] {
        assert!(log.contains(text), "{text} is not in\n{log}");
    }
    assert!(!log.contains("hunter2"), "{log}");
    for line in log.lines() {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        assert!(line["ts"].is_string() && line["level"].is_string() && line["caller"].is_string(), "{line}");
    }
    let member = Member::start(dir.path(), port, &["--log-format", "console"], &[]);
    wait_ready(port);
    assert_eq!(run(EYRIE, &["ctl", &endpoint, "get", "foo"]).1, "foo\nbar\n");
    member.signal(Signal::INT);
    assert_eq!(member.end().0.signal(), Some(2));
}

#[test]
fn kubeadms_command_line_starts_a_member() {
    let dir = tempfile::tempdir().unwrap();
    let file = |name: &str| format!("{}/../store/ctl/tests/conversation/certs/{name}", env!("CARGO_MANIFEST_DIR"));
    let ca = file("ca.pem");
    let cert = file("member.pem");
    let key = file("member.key");
    let client = free_port();
    let peer = free_port();
    let metrics = free_port();
    let flags = format!(
        "--advertise-client-urls=https://127.0.0.1:{client} --cert-file={cert} --client-cert-auth=true \
         --feature-gates=InitialCorruptCheck=true --initial-advertise-peer-urls=https://127.0.0.1:{peer} \
         --initial-cluster=node=https://127.0.0.1:{peer} --key-file={key} \
         --listen-client-urls=https://127.0.0.1:{client} --listen-metrics-urls=http://127.0.0.1:{metrics} \
         --listen-peer-urls=https://127.0.0.1:{peer} --name=node --peer-cert-file={cert} --peer-client-cert-auth=true \
         --peer-key-file={key} --peer-trusted-ca-file={ca} --snapshot-count=10000 --trusted-ca-file={ca} \
         --watch-progress-notify-interval=5s"
    );
    let mut command = Command::new(EYRIE);
    clean(&mut command).arg("serve").arg("--data-dir").arg(dir.path().join("etcd")).args(flags.split(' '));
    let member = Member(command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap().into());
    let end = Instant::now() + Duration::from_secs(30);
    while !["/livez", "/readyz"].iter().all(|path| is_ok(metrics, path)) {
        assert!(Instant::now() < end, "the probes of Kubernetes fail");
        std::thread::sleep(Duration::from_millis(50));
    }
    let endpoint = format!("--endpoints=https://127.0.0.1:{client}");
    let files = [format!("--cacert={ca}"), format!("--cert={cert}"), format!("--key={key}")];
    let (code, out, error) = run(EYRIE, &["ctl", &endpoint, &files[0], &files[1], &files[2], "put", "a", "1"]);
    assert_eq!((code, out.as_str()), (0, "OK\n"), "{error}");
    member.signal(Signal::TERM);
    member.end();
}

/// Whether an HTTP page has status 200.
fn is_ok(port: u16, path: &str) -> bool {
    http(port, &format!("GET {path}"), "").is_ok_and(|answer| answer.split(' ').nth(1) == Some("200"))
}

/// Makes an HTTP request; returns the complete response.
fn http(port: u16, request: &str, body: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    let mut answer = String::new();
    write!(stream, "{request} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

#[test]
fn etcdctl_uses_a_given_token_and_limits_sizes() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let _member = Member::start(dir.path(), port, &["--bcrypt-cost=4"], &[]);
    wait_ready(port);
    let endpoint = format!("--endpoints=127.0.0.1:{port}");
    let ctl = |line: &str| run(EYRIE, &[&["ctl", &endpoint], &line.split(' ').collect::<Vec<_>>()[..]].concat());
    for line in ["user add root:pw", "user grant-role root root", "auth enable"] {
        let (code, _, error) = ctl(line);
        assert_eq!(code, 0, "{line}: {error}");
    }
    let answer = http(port, "POST /v3/auth/authenticate", r#"{"name":"root","password":"pw"}"#).unwrap();
    let token = answer.split("\"token\":\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap();
    assert_eq!(ctl("put a 1").0, 1, "a login is needed");
    // The token is used instead of the wrong login, also for the lease of a lock.
    let with_token = |line: &str| ctl(&format!("--auth-jwt-token={token} --user=root:wrong {line}"));
    assert_eq!(with_token("put a 1").1, "OK\n");
    assert_eq!(with_token("lock door echo locked").1, "locked\n");
    assert_eq!(with_token("endpoint health").0, 0);
    assert_eq!(ctl("--auth-jwt-token=wrong get a").0, 1);

    let value = "x".repeat(3000);
    let (code, _, error) = with_token(&format!("--max-request-bytes=2000 put b {value}"));
    assert!(code == 1 && error.contains("trying to send message larger than max (3006 vs. 2000)"), "{error}");
    assert_eq!(with_token(&format!("put b {value}")).0, 0);
    let (code, _, error) = with_token("--max-recv-bytes=2000 get b");
    assert!(code == 1 && error.contains("the limit is: 2000 bytes"), "{error}");
    assert_eq!(with_token("--max-recv-bytes=4000 get b").1, format!("b\n{value}\n"));
}

#[test]
fn offline_commands_wait_until_the_member_has_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let member = Member::start(dir.path(), port, &[], &[]);
    wait_ready(port);
    let data = dir.path().join("data").display().to_string();
    let defrag = ["utl", "defrag", "--data-dir", &data];
    let (code, _, error) = run(EYRIE, &[&defrag[..], &["--timeout=200ms"]].concat());
    assert!(code == 1 && error.contains("is in use by another process"), "{error}");
    let mut waiting = Command::new(EYRIE).args(defrag).stderr(Stdio::piped()).spawn().unwrap();
    let mut log = BufReader::new(waiting.stderr.take().unwrap()).lines().map_while(Result::ok);
    assert!(log.any(|line| line.contains("waiting for another process")), "it does not log that it waits");
    assert!(waiting.try_wait().unwrap().is_none(), "it does not wait");
    member.signal(Signal::TERM);
    member.end();
    let log: Vec<String> = log.collect();
    assert!(waiting.wait().unwrap().success(), "{log:?}");
}

#[test]
fn up_explains_itself() {
    let dir = tempfile::tempdir().unwrap();
    let port = free_port();
    let up = |more: &[&str]| {
        let mut command = Command::new(EYRIE);
        clean(&mut command).current_dir(dir.path()).args(["up", "--port", &port.to_string()]).args(more);
        Member(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap().into())
    };
    let mut first = up(&[]);
    wait_ready(port);
    let (code, _, error) = run(EYRIE, &["up", "--port", &port.to_string()]);
    assert!(code == 1 && error.contains(&format!("Port {port} on 127.0.0.1 is already in use")), "{error}");
    assert!(error.contains("up --port "), "{error}");
    first.signal(Signal::INT);
    let mut said = String::new();
    first.0.stdout.take().unwrap().read_to_string(&mut said).unwrap();
    assert!(
        said.contains("store, new and empty.") && said.contains("Stopped. The data is kept in eyrie-data."),
        "{said}"
    );
    // The command that it suggests works.
    let mut second = up(&[]);
    wait_ready(port);
    let lines: Vec<_> = said.lines().map(str::trim).filter(|line| line.starts_with(&format!("{EYRIE} ctl "))).collect();
    for (line, answer) in lines.iter().zip(["OK\n", "greeting\nhello\n"]) {
        let words: Vec<_> = line.split_whitespace().skip(1).collect();
        assert_eq!(run(EYRIE, &words).1, answer, "{line}");
    }
    second.signal(Signal::TERM);
    let mut said = String::new();
    second.0.stdout.take().unwrap().read_to_string(&mut said).unwrap();
    assert!(said.contains("using the existing data"), "{said}");
}

#[test]
fn a_reader_that_went_away_is_no_crash() {
    for args in [&["--help"][..], &["serve", "--help"], &["utl", "version"], &["utl", "snapshot", "--help"]] {
        let (read, write) = std::io::pipe().unwrap();
        drop(read);
        let output = Command::new(EYRIE).args(args).stdout(write).output().unwrap();
        assert_eq!(
            (output.status.code(), String::from_utf8_lossy(&output.stderr).as_ref()),
            (Some(141), ""),
            "{args:?}"
        );
    }
}
