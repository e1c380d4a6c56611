//! Runs the program in the folder of a history, and records what an operator would have typed.

use std::cell::{Cell, RefCell};
use std::ffi::OsString;
use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Result;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::violation::{require, violate};
use crate::binaries::Program;
use crate::machine::Machine;

/// The console's admin token.
pub(super) const CONSOLE_TOKEN: &str = "token-of-the-test";
/// Longest pause between two checks of a condition. Dozens of histories wait at once.
const POLL_PAUSE_MAX: Duration = Duration::from_millis(100);
/// Lines of a process's output that a failure shows.
const LINES_SHOWN: usize = 12;

/// The program under test, in one folder.
pub(super) struct Shell {
    pub(super) dir: PathBuf,
    /// Time limit of a command, and of everything that the program must do eventually.
    pub(super) timeout: Duration,
    binary: OsString,
    machine: Machine,
    transcript: RefCell<Vec<String>>,
    processes: Cell<usize>,
}

/// A running command; it is killed when dropped.
pub(super) struct Process {
    /// The shell variable with its process ID, in the transcript.
    pub(super) name: String,
    child: Child,
    stdout: PathBuf,
    stderr: PathBuf,
}

/// How a command ended.
pub(super) struct Outcome {
    pub(super) code: i32,
    pub(super) stdout: String,
    /// The command, its exit code and the end of its output.
    pub(super) summary: String,
}

impl Shell {
    pub(super) fn new(dir: &Path, timeout: Duration) -> Result<Self> {
        std::fs::create_dir(dir.join("output"))?;
        let binary = std::fs::canonicalize(&Program::under_test()?.serve[0])?.into_os_string();
        let machine = Machine::new(dir)?;
        Ok(Self { dir: dir.into(), timeout, binary, machine, transcript: RefCell::default(), processes: Cell::new(0) })
    }

    /// Adds a line to the transcript.
    pub(super) fn record(&self, line: impl Into<String>) {
        self.transcript.borrow_mut().push(line.into());
    }

    pub(super) fn transcript(&self) -> String {
        self.transcript.borrow().join("\n").replace(&*self.dir.to_string_lossy(), "$PWD")
    }

    /// Sets the wall clock of all commands, running ones included. The store keeps its own.
    pub(super) fn set_clock(&self, offset_secs: i64) -> Result<()> {
        self.record(format!("# from here on, the clock of the backup host is off by {offset_secs} seconds"));
        self.machine.clock_is_off(offset_secs)
    }

    /// Runs a command of a step. Words are separated by spaces.
    pub(super) fn run(&self, line: &str) -> Result<Outcome> {
        self.record(format!("eyrie {line}"));
        self.run_unrecorded(line)
    }

    /// Runs a command of a check, which changes nothing.
    pub(super) fn run_unrecorded(&self, line: &str) -> Result<Outcome> {
        let mut process = self.spawn(line)?;
        let Some(code) = process.wait(self.timeout)? else {
            violate!(
                "a command hangs",
                "`eyrie {line}` still runs after {:?}:\n{}",
                self.timeout,
                process.output_end()
            );
        };

        let output = process.output_end();
        let summary = format!("`eyrie {line}` ended with {code}:\n{output}");
        // The oracle judges a restore in part by its report and its content.
        let code = if code == 4 { 0 } else { code };
        require!((0..=2).contains(&code), "a command crashes", "{summary}");
        Ok(Outcome { code, stdout: std::fs::read_to_string(&process.stdout)?, summary })
    }

    /// Starts a command of a step in the background.
    pub(super) fn start(&self, line: &str) -> Result<Process> {
        let process = self.spawn(line)?;
        self.record(format!("eyrie {line} & {}=$!", process.name));
        Ok(process)
    }

    pub(super) fn signal(&self, process: &Process, signal: Signal, name: &str) -> Result<()> {
        self.record(format!("kill -{name} ${}", process.name));
        Ok(kill_process(Pid::from_child(&process.child), signal)?)
    }

    fn spawn(&self, line: &str) -> Result<Process> {
        let number = self.processes.replace(self.processes.get() + 1);
        let stdout = self.dir.join(format!("output/{number}.out"));
        let stderr = self.dir.join(format!("output/{number}.err"));
        std::fs::write(self.dir.join(format!("output/{number}.command")), line)?;

        let mut words = self.machine.wrapper()?;
        words.push(self.binary.clone());
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(line.split_whitespace()).current_dir(&self.dir).env("TMPDIR", &self.dir);
        command.stdin(Stdio::null()).stdout(File::create(&stdout)?).stderr(File::create(&stderr)?);
        Ok(Process { name: format!("pid{number}"), child: command.spawn()?, stdout, stderr })
    }
}

impl Process {
    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// The exit code, -1 after a signal; `None` if it still runs after `limit`.
    pub(super) fn wait(&mut self, limit: Duration) -> Result<Option<i32>> {
        poll(limit, || Ok(self.child.try_wait()?.map(|status| status.code().unwrap_or(-1))))
    }

    /// The last lines of standard output and of standard error.
    pub(super) fn output_end(&self) -> String {
        let mut shown = String::new();
        for path in [&self.stdout, &self.stderr] {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            let lines: Vec<&str> = text.lines().filter(|line| !line.contains("\"up_to_date\"")).collect();
            for line in &lines[lines.len().saturating_sub(LINES_SHOWN)..] {
                shown += &format!("  | {line:.700}\n");
            }
        }
        shown
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Outcome {
    /// The last line of JSON with this `event`; null if there is none.
    pub(super) fn event(&self, name: &str) -> Value {
        let events = self.stdout.lines().rev().map(|line| serde_json::from_str(line).unwrap_or_default());
        events.into_iter().find(|event: &Value| event["event"] == name).unwrap_or_default()
    }
}

/// Calls `attempt` until it returns a value, at least once; `None` after `limit`.
pub(super) fn poll<T>(limit: Duration, mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<Option<T>> {
    let start = Instant::now();
    loop {
        let value = attempt()?;
        if value.is_some() || start.elapsed() >= limit {
            return Ok(value);
        }
        std::thread::sleep((start.elapsed() / 4).clamp(Duration::from_millis(10), POLL_PAUSE_MAX));
    }
}

/// Status and body of a request to a port of the loopback interface; `None` without a response.
pub(super) fn http(method: &str, port: u16, path: &str) -> Option<(u16, String)> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
    stream.set_read_timeout(Some(Duration::from_secs(20))).ok()?;
    let headers = format!("Host: 127.0.0.1:{port}\r\nAuthorization: Bearer {CONSOLE_TOKEN}\r\nContent-Length: 0");
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n").as_bytes()).ok()?;

    let mut response = String::new();
    stream.read_to_string(&mut response).ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
}
