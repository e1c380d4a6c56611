//! `eyrie backup` and `milvus-backup` as a person runs them. What the first must remember itself lies in the test's own
//! folder: a person's pins name archives of the same address, and an archive that a test made is gone when the next one
//! begins.

use std::io::{BufRead, BufReader};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::process::Process;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::binaries::Program;
use crate::place::Place;
use crate::store::bounded;

/// The value of `acknowledge --risk` for a setup on one machine.
pub const ALL_RISKS: &str = "metadata-only,unflushed-rows,shared-place,local-key,no-address,no-receiver";

/// How long news of a tail are waited for.
const PATIENCE: Duration = Duration::from_secs(90);

/// The program, where it runs, and what it finds in its environment.
#[derive(Clone)]
pub struct Backup {
    place: Place,
    state: PathBuf,
    environment: Vec<(String, String)>,
}

impl Backup {
    /// Runs in this place, and remembers in `dir`.
    pub fn new(dir: &Path, place: &Place) -> Backup {
        Backup { place: place.clone(), state: dir.join("state"), environment: Vec::new() }
    }

    /// More of the environment: the settings of an S3 server.
    pub fn environment(&mut self, more: Vec<(String, String)>) {
        self.environment.extend(more);
    }

    /// `eyrie backup` with these arguments.
    pub fn command(&self, args: &[&str]) -> Result<Command> {
        self.program("backup", args)
    }

    /// `eyrie agent` with these arguments.
    pub fn agent(&self, args: &[&str]) -> Result<Command> {
        self.program("agent", args)
    }

    /// Any command of the program.
    pub fn program(&self, what: &str, args: &[&str]) -> Result<Command> {
        let mut command = self.place.command(&Program::under_test()?.serve[0]);
        command.arg(what).args(args).stdin(Stdio::null());
        command.env_remove("STATE_DIRECTORY").env("XDG_STATE_HOME", &self.state);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        Ok(command)
    }

    /// Runs it, however it ends.
    pub fn output(&self, args: &[&str]) -> Result<Output> {
        Ok(self.command(args)?.output()?)
    }

    /// Runs it, and returns what it says on standard output; it has to end well.
    pub fn run(&self, args: &[&str]) -> Result<String> {
        let out = self.output(args)?;
        let said = String::from_utf8(out.stdout)?;
        ensure!(out.status.success(), "{args:?}: {}\n{said}\n{}", out.status, String::from_utf8_lossy(&out.stderr));
        Ok(said)
    }

    /// Starts it, for a command that follows its source and tells news in JSON.
    pub fn tail(&self, args: &[&str]) -> Result<Tail> {
        let mut process = Process::spawn(self.command(args)?.args(["--output", "json"]).stdout(Stdio::piped()))?;
        let said = BufReader::new(process.stdout.take().context("its output")?);
        Ok(Tail { process, said, recoverable: Value::Null })
    }
}

/// A running `backup tail` and what it says.
pub struct Tail {
    process: Process,
    said: BufReader<ChildStdout>,
    /// The newest news of that kind: what was said before is not said again.
    recoverable: Value,
}

impl Tail {
    /// Waits for news of this kind.
    pub fn wait(&mut self, event: &str, wanted: impl Fn(&Value) -> bool) -> Result<()> {
        if event == "recoverable" && wanted(&self.recoverable) {
            return Ok(());
        }
        let since = Instant::now();
        let mut line = String::new();
        while since.elapsed() < PATIENCE {
            line.clear();
            if self.said.read_line(&mut line)? == 0 {
                bail!("the tail ended before it said {event}");
            }
            let news: Value = serde_json::from_str(&line)?;
            if news["event"] == "recoverable" {
                self.recoverable = news.clone();
            }
            if news["event"] == event && wanted(&news) {
                return Ok(());
            }
        }
        bail!("the tail did not say {event}")
    }

    /// Asks it to end, as a service manager does.
    pub fn stop(mut self) -> Result<()> {
        self.signal(Signal::TERM)?;
        let status = self.process.wait()?;
        ensure!(status.success(), "the tail ended with {status}");
        Ok(())
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_raw(self.process.id() as i32).context("pid")?, signal)?)
    }

    /// The most memory that it has had resident so far.
    pub fn read_peak_memory_bytes(&self) -> Result<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id()))?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("VmHWM")?;
        Ok(line.trim_end_matches("kB").trim().parse::<u64>()? * 1024)
    }

    /// Ends it as a power cut does.
    pub fn kill(&mut self) {
        self.process.end();
    }
}

/// Runs independent cases that mostly wait, each on its own thread. Returns the error of the first one that failed.
pub fn run_concurrently<T: Send, const N: usize>(cases: [T; N], run: impl Fn(T) -> Result<()> + Sync) -> Result<()> {
    let run = &run;
    std::thread::scope(|scope| {
        let threads = cases.map(|case| scope.spawn(move || run(case)));
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Whether the JSON of a verdict has a finding with this code.
pub fn has_finding(verdict: &Value, code: &str) -> bool {
    verdict["findings"].as_array().is_some_and(|findings| findings.iter().any(|finding| finding["code"] == code))
}

/// Whether the agent's `/status` has no alarm, except about an untested restore and standing risks.
pub fn has_only_risks(status: &Value) -> bool {
    status["alarms"].as_array().is_some_and(|alarms| alarms.iter().all(|alarm| alarm["question"] == "risks"))
}

/// The value of a series of a page of the agent's metrics: of the first one that has these labels, whatever others it has.
pub fn value(page: &str, series: &str) -> Option<f64> {
    let (name, wanted) = name_and_labels(series);
    page.lines().find_map(|line| {
        let (series, value) = line.rsplit_once(' ')?;
        let (found, labels) = name_and_labels(series);
        let same = found == name && wanted.iter().all(|label| labels.contains(label));
        same.then(|| value.parse().ok())?
    })
}

/// No label of the agent's has a comma in its value.
fn name_and_labels(series: &str) -> (&str, Vec<&str>) {
    let (name, labels) = series.split_once('{').unwrap_or((series, ""));
    (name, labels.trim_end_matches('}').split(',').filter(|label| !label.is_empty()).collect())
}

/// `milvus-backup` in `dir` with this configuration.
pub fn milvus_backup_command(place: &Place, dir: &Path, config: &Path, args: &[&str]) -> Result<Command> {
    let mut command = place.command(&Program::under_test()?.serve[0]);
    command.arg("milvus-backup").args(args).arg("--config").arg(config);
    command.current_dir(dir).stdin(Stdio::null());
    Ok(command)
}

/// Runs it; exit code, what it answered and what it said.
pub fn milvus_backup(
    place: &Place,
    dir: &Path,
    config: &Path,
    args: &[&str],
    patience: Duration,
) -> Result<(i32, String, String)> {
    let mut command = milvus_backup_command(place, dir, config, args)?;
    let out = bounded(command.stdout(Stdio::piped()).stderr(Stdio::piped()), patience)?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok((out.status.code().unwrap_or(-1), text(&out.stdout), text(&out.stderr)))
}

/// Writes `eyrie.yaml` and `backup.yaml` for a Milvus in `dir/milvus` with its objects in a folder, on a store with the usual port.
pub fn write_settings(dir: &Path) -> Result<()> {
    let root = dir.display();
    let text = format!(
        "source: {{ endpoints: [127.0.0.1:2379] }}\narchive: {root}/archive\nstate: {root}/state\n\
         milvus: {{ bucket: {root}/milvus/objects }}\n"
    );
    std::fs::write(dir.join("eyrie.yaml"), text)?;
    let text = format!(
        "milvus: {{ address: 127.0.0.1, port: 19530, user: root, password: Milvus }}\nminio: {{ storageType: local, rootPath: \
         {root}/milvus/objects, backupRootPath: {root}/backup }}\nbackup: {{ gcPause: {{ address: 'http://127.0.0.1:19539' }} }}\n"
    );
    Ok(std::fs::write(dir.join("backup.yaml"), text)?)
}
