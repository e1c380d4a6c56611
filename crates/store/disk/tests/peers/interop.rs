//! Shared helpers of the interoperability tests: etcd's programs and in-memory tables.
#![allow(dead_code, unreachable_pub)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use eyrie_disk::bbolt::Extent;
use eyrie_disk::snapshot::Source;
use eyrie_state::record::position_key;
use eyrie_state::{Bucket, LogIndex, Position, TableFault, Term};
use eyrie_test_support::ports;
use prost::encoding;

/// The path of one of etcd's programs.
pub fn peer(name: &str) -> PathBuf {
    eyrie_test_support::peers::etcd().unwrap().join(name)
}

/// Runs one of etcd's programs to completion.
pub fn run(name: &str, args: &[&str]) -> Output {
    Command::new("timeout").arg("60").arg(peer(name)).args(args).output().expect("timeout(1) exists")
}

/// Runs a program and returns its standard output; panics if it fails.
pub fn ok(name: &str, args: &[&str]) -> String {
    let output = run(name, args);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} {args:?} failed: {stderr}");
    String::from_utf8(output.stdout).expect("upstream prints UTF-8")
}

/// An etcd server that is killed when the test ends.
pub struct Etcd {
    child: Child,
    pub client: String,
    pub peer: String,
    pub dir: PathBuf,
}

impl Etcd {
    pub fn start(dir: &Path) -> Self {
        Self::start_with(dir, &[])
    }

    /// Starts etcd on free ports and waits until it responds.
    pub fn start_with(dir: &Path, more: &[&str]) -> Self {
        let client = format!("http://127.0.0.1:{}", ports::free().unwrap());
        let peer_url = format!("http://127.0.0.1:{}", ports::free().unwrap());
        let log = std::fs::File::create(dir.with_extension("log")).unwrap();
        let child = Command::new(peer("etcd"))
            .args(["--data-dir", dir.to_str().unwrap(), "--listen-client-urls", &client])
            .args(["--advertise-client-urls", &client, "--listen-peer-urls", &peer_url])
            .args(["--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            .args(more)
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .unwrap();
        let etcd = Self { child, client, peer: peer_url, dir: dir.to_owned() };
        let deadline = Instant::now() + Duration::from_secs(30);
        while !etcd.try_ctl(&["endpoint", "health"]).status.success() {
            let log = std::fs::read_to_string(dir.with_extension("log")).unwrap_or_default();
            assert!(Instant::now() < deadline, "upstream etcd does not start: {log}");
            std::thread::sleep(Duration::from_millis(100));
        }
        etcd
    }

    fn try_ctl(&self, args: &[&str]) -> Output {
        let mut all = vec!["--endpoints", self.client.as_str()];
        all.extend_from_slice(args);
        run("etcdctl", &all)
    }

    /// Runs etcdctl against the server and returns its output.
    pub fn ctl(&self, args: &[&str]) -> String {
        let mut all = vec!["--endpoints", self.client.as_str()];
        all.extend_from_slice(args);
        ok("etcdctl", &all)
    }

    /// The server's HashKV: hash and compact revision.
    pub fn hash_kv(&self) -> (u32, i64) {
        let text = self.ctl(&["endpoint", "hashkv", "-w", "json"]);
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        let answer = &json[0]["HashKV"];
        (answer["hash"].as_u64().unwrap() as u32, answer["compact_revision"].as_i64().unwrap_or(0))
    }

    /// Runs a transaction, given as etcdctl's standard input.
    pub fn txn(&self, text: &str) {
        use std::io::Write;
        let mut child = Command::new(peer("etcdctl"))
            .args(["--endpoints", &self.client, "txn"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
        assert!(child.wait().unwrap().success(), "txn {text:?}");
    }

    /// Kills the server, so that unwritten data is lost.
    pub fn kill(mut self) {
        self.child.kill().unwrap();
        let _ = self.child.wait();
    }

    /// Terminates the server gracefully and waits for it.
    pub fn stop(mut self) {
        self.terminate();
    }

    fn terminate(&mut self) {
        if matches!(self.child.try_wait(), Ok(Some(_))) {
            return;
        }
        let _ = Command::new("kill").arg(self.child.id().to_string()).status();
        let _ = self.child.wait();
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        self.terminate();
    }
}

/// In-memory tables with only what an export needs.
#[derive(Default, Clone)]
pub struct MemView {
    pub history: BTreeMap<(Position, bool), Vec<u8>>,
    pub small: BTreeMap<Bucket, BTreeMap<Vec<u8>, Vec<u8>>>,
    pub applied: (LogIndex, Term),
}

impl MemView {
    pub fn put_small(&mut self, bucket: Bucket, key: &[u8], value: &[u8]) {
        self.small.entry(bucket).or_default().insert(key.to_vec(), value.to_vec());
    }

    pub fn put(&mut self, main: i64, sub: u32, record: Vec<u8>) {
        self.history.insert((Position { main, sub }, false), record);
    }
}

impl Source for MemView {
    fn history_extent(&self) -> Result<Extent, TableFault> {
        let bytes = |((at, t), r): (&(Position, bool), &Vec<u8>)| position_key(*at, *t).1 + r.len();
        Ok(Extent {
            records: self.history.len() as u64,
            bytes: self.history.iter().map(bytes).sum::<usize>() as u64,
            key_len_max: 18,
        })
    }

    fn history(&self, visit: &mut dyn FnMut(Position, bool, &[u8]) -> bool) -> Result<(), TableFault> {
        for ((at, tombstone), record) in &self.history {
            if !visit(*at, *tombstone, record) {
                break;
            }
        }
        Ok(())
    }

    fn small(&self, bucket: Bucket, visit: &mut dyn FnMut(&[u8], &[u8])) -> Result<(), TableFault> {
        for (key, value) in self.small.get(&bucket).into_iter().flatten() {
            visit(key, value);
        }
        Ok(())
    }

    fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }
}

/// A record of history, encoded as etcd does.
pub fn record(key: &[u8], value: &[u8], create: i64, modified: i64, version: i64, lease: i64) -> Vec<u8> {
    let mut out = Vec::new();
    if !key.is_empty() {
        encoding::bytes::encode(1, &key.to_vec(), &mut out);
    }
    for (field, number) in [(2, create), (3, modified), (4, version)] {
        if number != 0 {
            encoding::int64::encode(field, &number, &mut out);
        }
    }
    if !value.is_empty() {
        encoding::bytes::encode(5, &value.to_vec(), &mut out);
    }
    if lease != 0 {
        encoding::int64::encode(6, &lease, &mut out);
    }
    out
}
