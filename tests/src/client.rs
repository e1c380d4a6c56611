//! Clients as processes of their own, and upstream's `etcdctl` in particular: short calls, and long ones whose lines are kept.

use std::io::{BufRead, Write};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use rustix::process::{Pid, Signal, kill_process};

use crate::binaries::Program;
use crate::place::{Place, wait_until};
use crate::store::bounded;

/// How long a short call may take.
const CALL_LIMIT: Duration = Duration::from_secs(15);

/// What a client printed, line by line.
pub type Lines = Arc<Mutex<Vec<String>>>;

/// A client that runs, and what it prints. Killed when dropped.
pub struct Client {
    process: Process,
    /// Its output so far.
    pub lines: Lines,
    reader: Option<std::thread::JoinHandle<()>>,
}

impl Client {
    /// Starts it; its errors go where the test's go.
    pub fn start(mut command: Command) -> Result<Client> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit());
        let mut process = Process::spawn(&mut command)?;
        let out = process.stdout.take().context("its stdout")?;
        let lines = Lines::default();
        let to = lines.clone();
        let reader = std::thread::spawn(move || {
            for line in std::io::BufReader::new(out).lines().map_while(Result::ok) {
                to.lock().expect("no panic while it is held").push(line);
            }
        });
        Ok(Client { process, lines, reader: Some(reader) })
    }

    /// Its process ID.
    pub fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Whether it still runs.
    pub fn is_running(&mut self) -> bool {
        matches!(self.process.try_wait(), Ok(None))
    }

    /// How many lines begin so.
    pub fn count(&self, begin: &str) -> usize {
        count(&self.lines, begin)
    }

    /// Waits until more than `before` lines begin so.
    pub fn wait_for(&mut self, begin: &str, before: usize, limit: Duration) -> Result<()> {
        // The last lines of a client that has ended may not have been read yet.
        let is_read = || self.reader.as_ref().is_none_or(std::thread::JoinHandle::is_finished);
        let printed = wait_until(limit, || self.count(begin) > before || is_read());
        ensure!(
            printed && self.count(begin) > before,
            "no further line `{begin}…` within {limit:?}; it runs: {}; its last lines:\n{}",
            self.is_running(),
            tail(&self.lines)
        );
        Ok(())
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        let pid = Pid::from_raw(self.process.id() as i32).context("pid")?;
        Ok(kill_process(pid, signal)?)
    }

    /// Writes a line to its stdin.
    pub fn tell(&mut self, line: &str) -> Result<()> {
        Ok(writeln!(self.process.stdin.as_mut().context("its stdin is closed")?, "{line}")?)
    }

    /// Closes its stdin, and waits until it has ended well.
    pub fn end(&mut self, limit: Duration) -> Result<()> {
        drop(self.process.stdin.take());
        let mut ended = None;
        wait_until(limit, || {
            ended = self.process.try_wait().ok().flatten();
            ended.is_some()
        });
        let status = ended.with_context(|| format!("it does not end: {}", tail(&self.lines)))?;
        ensure!(status.success(), "{status}: {}", tail(&self.lines));
        if let Some(reader) = self.reader.take() {
            let _ = reader.join();
        }
        Ok(())
    }
}

/// How many lines begin so.
pub fn count(lines: &Lines, begin: &str) -> usize {
    lines.lock().expect("no panic while it is held").iter().filter(|line| line.starts_with(begin)).count()
}

/// The last lines.
pub fn tail(lines: &Lines) -> String {
    let lines = lines.lock().expect("no panic while it is held");
    lines[lines.len().saturating_sub(15)..].join("\n")
}

/// Upstream's `etcdctl` with the same flags for each call.
#[derive(Clone)]
pub struct Etcdctl {
    place: Place,
    words: Vec<String>,
}

impl Etcdctl {
    /// With these global flags, in this place.
    pub fn new(place: &Place, flags: &[&str]) -> Result<Etcdctl> {
        let program = Program::upstream()?.ctl;
        let words = program.iter().map(|word| word.to_string_lossy().into_owned());
        Ok(Etcdctl { place: place.clone(), words: words.chain(flags.iter().map(|flag| (*flag).to_owned())).collect() })
    }

    /// The command of one call; the words of `line` stand between single spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.place.command(&self.words[0]);
        command.args(&self.words[1..]).args(line.split(' '));
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Starts a call that goes on.
    pub fn start(&self, line: &str) -> Result<Client> {
        Client::start(self.command(line))
    }

    /// What a call that succeeded printed.
    pub fn call(&self, line: &str) -> Result<String> {
        let out = bounded(&mut self.command(line), CALL_LIMIT)?;
        let said = String::from_utf8_lossy(&out.stdout);
        let wrong = String::from_utf8_lossy(&out.stderr);
        ensure!(out.status.success(), "`{line}`: {}: {wrong}", out.status);
        Ok(said.into_owned())
    }

    /// The same of a call with `-w json`.
    pub fn json(&self, line: &str) -> Result<serde_json::Value> {
        let said = self.call(line)?;
        serde_json::from_str(&said).context(said)
    }
}

/// What one event of `etcdctl watch` was.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Seen {
    /// The revision that it belongs to.
    pub revision: i64,
    /// Its key.
    pub key: String,
    /// `None`: deleted.
    pub value: Option<String>,
}

/// The events that `etcdctl watch -w json` printed.
pub fn events(lines: &Lines) -> Result<Vec<Seen>> {
    let mut all = Vec::new();
    for line in lines.lock().expect("no panic while it is held").iter() {
        let answer: serde_json::Value = serde_json::from_str(line).with_context(|| line.clone())?;
        for event in answer["Events"].as_array().into_iter().flatten() {
            let pair = &event["kv"];
            let value = event["type"].is_null().then(|| plain(&pair["value"]));
            let revision = pair["mod_revision"].as_i64().context("a revision")?;
            all.push(Seen { revision, key: plain(&pair["key"]), value });
        }
    }
    Ok(all)
}

/// Text that JSON has as base64.
pub fn plain(encoded: &serde_json::Value) -> String {
    use base64::Engine;
    let bytes = base64::engine::general_purpose::STANDARD.decode(encoded.as_str().unwrap_or_default());
    String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
}
