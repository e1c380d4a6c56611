//! Follows pages of the manual from their text, on a machine with a store and a continuous backup.
//!
//! A shell runs each block of commands as it is written. Only `/var/lib` is replaced, by a temporary folder. The machine
//! is a network namespace, so the store has etcd's usual ports.

use std::fs::File;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use regex::Regex;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;

use crate::binaries::{Program, source_dir};
use crate::examples::find_missing_line;
use crate::place::{Place, wait_until};
use crate::store::{Setup, bounded};
use crate::{peers, recorded_milvus};

/// The store's address within the machine.
pub const ENDPOINT: &str = "127.0.0.1:2379";
/// The store's data directory.
pub const DATA_DIR: &str = "/var/lib/eyrie-store/data";
/// The data directory that the runbooks name.
const DATA_DIR_OF_RUNBOOKS: &str = "/var/lib/etcd";
/// How the report of a restore begins.
pub const RESTORED: &str = "Restored and verified: ";
/// How long a command or a wait may take.
const TIMEOUT: Duration = Duration::from_secs(180);
/// The pause between two runs of a command that is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// One page.
pub struct Runbook {
    path: PathBuf,
    text: String,
}

impl Runbook {
    /// Reads a page, such as `etcd-lost.md`.
    pub fn read(name: &str) -> Result<Runbook> {
        Self::read_page(&format!("runbooks/{name}"))
    }

    /// Reads any page of the manual, such as `upgrade.md`.
    pub fn read_page(name: &str) -> Result<Runbook> {
        let path = source_dir().join("../docs").join(name);
        Ok(Runbook { text: std::fs::read_to_string(&path)?, path })
    }

    /// The first block of commands after these words.
    pub fn block(&self, after: &str) -> Result<String> {
        let (_, lines) = self.list_blocks(after)?.next().with_context(|| format!("no commands follow `{after}`"))?;
        Ok(lines.trim().to_owned())
    }

    /// The language and the lines of each block after these words.
    pub(crate) fn list_blocks(&self, after: &str) -> Result<impl Iterator<Item = (&str, &str)>> {
        let (_, rest) = self.text.split_once(after).with_context(|| format!("the page does not say `{after}`"))?;
        Ok(rest.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap_or((block, ""))))
    }

    /// The first command that begins with these words, and stands in backticks within a sentence.
    pub fn inline(&self, start: &str) -> Result<String> {
        let (_, rest) = self.text.split_once(&format!("`{start}")).with_context(|| format!("no command `{start}`"))?;
        let (rest, _) = rest.split_once('`').context("the closing backtick")?;
        Ok(format!("{start}{rest}"))
    }

    /// Checks that this output has the lines of the first `text` block after these words, in their order.
    ///
    /// Numbers, times and the lengths of spaces may differ, `…` stands for any text, and the output may have more lines.
    pub fn check_sample(&self, after: &str, output: &str, machine: &Machine) -> Result<()> {
        let sample = self.list_blocks(after)?.find(|(language, _)| *language == "text");
        let (_, sample) = sample.with_context(|| format!("no sample follows `{after}`"))?;
        let output = output.replace(&machine.path("").display().to_string(), "/var/lib/");

        match find_missing_line(sample, &output)? {
            Some(line) => bail!("{} shows `{line}`, but the output is:\n{output}", self.path.display()),
            None => Ok(()),
        }
    }

    /// As [`Runbook::block`], with flags added to its last command.
    pub fn block_with(&self, after: &str, flags: &str) -> Result<String> {
        for flag in flags.split_whitespace().filter(|word| word.starts_with("--")) {
            ensure!(self.text.contains(&format!("`{flag}")), "the page does not mention {flag}");
        }
        Ok(format!("{} {flags}", self.block(after)?))
    }
}

/// What the operator decides about the message queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Queue {
    /// Milvus replays it.
    Keep,
    /// Milvus starts on an empty one.
    Empty,
}

/// A machine with `eyrie`, upstream's programs and `eyrie.yaml` in its working folder.
pub struct Machine {
    /// The running `eyrie backup tail`.
    pub backup: Option<Process>,
    /// The running store.
    pub store: Option<Process>,
    /// Its network.
    pub place: Place,
    /// Variables for every command.
    pub environment: Vec<(String, String)>,
    dir: tempfile::TempDir,
}

/// A shell command that runs in the background; killed with its children when dropped.
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Machine {
    /// A machine with these addresses of Milvus's bucket and of the archive. Nothing runs yet.
    pub fn new(bucket: &str, archive: &str) -> Result<Machine> {
        let dir = tempfile::tempdir()?;
        let machine = Machine { backup: None, store: None, place: Place::apart()?, environment: Vec::new(), dir };
        for folder in ["bin", "eyrie-store", "milvus"] {
            std::fs::create_dir(machine.path(folder))?;
        }
        symlink(&Program::under_test()?.serve[0], machine.path("bin/eyrie"))?;
        for program in ["etcd", "etcdctl", "etcdutl"] {
            symlink(peers::etcd()?.join(program), machine.path("bin").join(program))?;
        }

        let config = format!(
            "source: {{endpoints: ['http://{ENDPOINT}']}}\nmilvus: {{bucket: '{bucket}'}}\narchive: '{archive}'\n\
             state: /var/lib/eyrie\n"
        );
        std::fs::write(machine.path("eyrie.yaml"), machine.localize(&config))?;
        Ok(machine)
    }

    /// Adds settings such as `address: HOST` to the section `milvus` of `eyrie.yaml`.
    pub fn add_milvus_settings(&self, settings: &str) -> Result<()> {
        let (file, section) = (self.path("eyrie.yaml"), format!("milvus: {{{settings}, "));
        Ok(std::fs::write(&file, std::fs::read_to_string(&file)?.replace("milvus: {", &section))?)
    }

    /// Makes a key pair in this file, and names it in `eyrie.yaml` as the archive's recipient.
    pub fn encrypt(&self, key_file: &str) -> Result<()> {
        let key = self.run(&format!("eyrie backup keygen {key_file} >/dev/null 2>&1; cat {key_file}"))?;
        let recipient = key.split_whitespace().find(|word| word.starts_with("age1")).context("a public key")?;
        self.run(&format!("echo 'recipients: [{recipient}]' >> eyrie.yaml")).map(drop)
    }

    /// Follows `etcd-lost.md` for one member, until Milvus is to be started. Milvus must be stopped.
    pub fn follow_etcd_lost(&mut self, queue: Queue) -> Result<()> {
        self.recover(if queue == Queue::Keep { "--keep-queue" } else { "" }, queue)
    }

    /// Follows `all-lost.md` with these further flags and an empty queue, until Milvus is to be started.
    ///
    /// The machine still has its configuration, so that page refers to the steps of `etcd-lost.md`.
    pub fn follow_all_lost(&mut self, flags: &str) -> Result<()> {
        Runbook::read("all-lost.md")?.block_with("## 2. Recover", flags)?;
        self.recover(flags, Queue::Empty)
    }

    /// Restores the objects into Milvus's own bucket. Milvus must be stopped.
    pub fn restore_objects(&self) -> Result<()> {
        self.run_expecting("eyrie restore --objects-only --into-existing --dry-run", ") to copy to ")?;
        self.run_expecting("eyrie restore --objects-only --into-existing", "Start Milvus again")?;
        self.run("eyrie backup check").map(drop)
    }

    /// Stops the backup and the store, and moves the data directory aside if it exists, as `etcd-lost.md` says.
    pub fn stop_and_move_aside(&mut self) -> Result<()> {
        self.stop()?;
        if self.path("eyrie-store/data").exists() {
            self.run(&Runbook::read("etcd-lost.md")?.block("move it aside")?.replace(DATA_DIR_OF_RUNBOOKS, DATA_DIR))?;
        }
        Ok(())
    }

    fn recover(&mut self, flags: &str, queue: Queue) -> Result<()> {
        self.stop_and_move_aside()?;
        let recover = Runbook::read("etcd-lost.md")?.block_with("## 2. Recover", "--store eyrie")?;
        let recover = recover.replace(DATA_DIR_OF_RUNBOOKS, DATA_DIR);
        let report = self.run_expecting(&format!("{recover} {flags} --yes"), RESTORED)?;

        self.start_store(find_store_command(&report)?)?;
        if queue == Queue::Empty && self.path("milvus/rocksmq").exists() {
            self.run(r#"mv milvus/rocksmq milvus/rocksmq_meta_kv "$(mktemp -d milvus/old-queue.XXXX)""#)?;
        }
        self.resume_backup()
    }

    /// The last step of a restore: the backup continues, and its check passes.
    pub fn resume_backup(&mut self) -> Result<()> {
        self.start_backup()?;
        self.run("eyrie backup check").map(drop)
    }

    /// Starts a store with this command, and waits until it is healthy.
    pub fn start_store(&mut self, command: &str) -> Result<()> {
        let mut store = self.start("store.log", command)?;
        let url = format!("http://{ENDPOINT}/health");
        let is_healthy = || self.place.get(&url).is_some_and(|body| body.contains("true"));
        wait_until(TIMEOUT, || is_healthy() || !store.is_running());
        ensure!(is_healthy(), "`{command}` is not healthy:\n{}", store.output());
        self.store = Some(store);
        Ok(())
    }

    /// Starts the backup, and waits until it has everything.
    pub fn start_backup(&mut self) -> Result<()> {
        self.backup = Some(self.start("backup.log", "eyrie backup tail --config eyrie.yaml")?);
        self.wait_for_backup()
    }

    /// Waits until the archive has this many timelines, and a revision of the last one.
    pub fn wait_for_timeline(&self, count: usize) -> Result<()> {
        self.poll(&format!("timeline {count} begins"), || {
            Ok(self.timelines()?.get(count - 1).is_some_and(|timeline| timeline["stretches"][0]["span"].is_object()))
        })
    }

    /// Waits until the store's current revision, or a later one, is archived with all its objects.
    pub fn wait_for_backup(&self) -> Result<()> {
        let response: Value = serde_json::from_str(&self.run("etcdctl get none -w json")?)?;
        let revision = response["header"]["revision"].as_i64().context("a revision")?;
        let covers = |span: &Value| span["lacks"].is_null() && span["to"]["revision"].as_i64() >= Some(revision);

        self.poll(&format!("revision {revision} is recoverable"), || {
            let timelines = self.timelines()?;
            let stretches = timelines.last().and_then(|timeline| timeline["stretches"].as_array());
            Ok(stretches.into_iter().flatten().any(|stretch| covers(&stretch["span"])))
        })
    }

    /// The timelines as `backup list` prints them.
    pub fn timelines(&self) -> Result<Vec<Value>> {
        let list = self.run_json("eyrie backup list --config eyrie.yaml -w json")?;
        Ok(list["timelines"].as_array().context("timelines")?.clone())
    }

    /// Repeats a check until it is true. An error counts as false until the time is over.
    pub fn poll(&self, condition: &str, mut check: impl FnMut() -> Result<bool>) -> Result<()> {
        let mut last = Ok(false);
        let is_met = wait_until(TIMEOUT, || {
            std::thread::sleep(POLL_INTERVAL);
            last = check();
            matches!(last, Ok(true))
        });
        let log = self.backup.as_ref().map(Process::output).unwrap_or_default();
        ensure!(is_met, "timed out waiting until {condition}: {last:?}\nthe backup's log:\n{log}");
        Ok(())
    }

    /// Runs commands that must succeed, and returns their output.
    pub fn run(&self, commands: &str) -> Result<String> {
        self.run_expecting(commands, "")
    }

    /// The same for a command that must end with this exit code.
    pub fn run_to_code(&self, command: &str, code: i32) -> Result<String> {
        self.run(&format!("{command} && code=0 || code=$?; test $code = {code}"))
    }

    /// The same for commands that must also print these words.
    pub fn run_expecting(&self, commands: &str, words: &str) -> Result<String> {
        let (is_success, output) = self.try_run(commands)?;
        ensure!(is_success, "this failed: {commands}\n{output}");
        ensure!(output.contains(words), "this did not print `{words}`: {commands}\n{output}");
        Ok(output)
    }

    /// The first line of a command's output as JSON, whatever its exit code.
    pub fn run_json(&self, command: &str) -> Result<Value> {
        let (_, output) = self.try_run(command)?;
        serde_json::from_str(output.lines().next().unwrap_or_default()).with_context(|| format!("{command}\n{output}"))
    }

    /// Runs commands until one fails. Returns whether all succeeded, and their standard output and error.
    pub fn try_run(&self, commands: &str) -> Result<(bool, String)> {
        let output = bounded(self.shell(commands).stdout(Stdio::piped()).stderr(Stdio::piped()), TIMEOUT)?;
        Ok((output.status.success(), String::from_utf8([output.stdout, output.stderr].concat())?))
    }

    /// Starts a command in the background, with its output in the file `log`.
    pub fn start(&self, log: &str, command: &str) -> Result<Process> {
        // A subshell can't replace the shell; any other command does, so that its exit can be awaited.
        let command = if command.starts_with('(') { command.to_owned() } else { format!("exec {command}") };
        let log = self.path(log);
        let file = File::create(&log)?;
        let child = self.shell(&command).process_group(0).stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Process { child, log })
    }

    /// Makes another build the machine's `eyrie`. Running processes keep theirs.
    pub fn replace_eyrie(&self, program: impl AsRef<std::path::Path>) -> Result<()> {
        std::fs::remove_file(self.path("bin/eyrie"))?;
        Ok(symlink(program, self.path("bin/eyrie"))?)
    }

    /// Waits until the sessions of a killed Milvus have expired.
    pub fn wait_for_expired_sessions(&self) -> Result<()> {
        self.poll("Milvus's sessions expire", || Ok(self.run("etcdctl lease list")?.starts_with("found 0 leases")))
    }

    /// Stops the backup and the store, as a service manager does.
    pub fn stop(&mut self) -> Result<()> {
        [self.backup.take(), self.store.take()].into_iter().flatten().try_for_each(Process::stop)
    }

    /// Kills the store, and deletes its data directory.
    pub fn lose_store(&mut self) -> Result<()> {
        self.store = None;
        self.run(&format!("rm -r {DATA_DIR}")).map(drop)
    }

    /// Writes the recorded Milvus to a store of this program and to `objects`, then starts that store.
    pub fn start_store_with_milvus(&mut self, program: &Program) -> Result<()> {
        let setup = Setup::new(program, &self.path("eyrie-store"))?;
        let mut store = Setup { place: self.place.clone(), ..setup }.start()?;
        recorded_milvus::write(&store, &self.path("objects"))?;
        store.stop()?;

        let serve = if program.is_upstream() { "etcd" } else { "eyrie serve" };
        self.start_store(&format!("{serve} --data-dir {DATA_DIR}"))
    }

    /// Installs a shell script as a program of this machine.
    pub fn install(&self, program: &str, script: &str) -> Result<()> {
        let path = self.path("bin").join(program);
        std::fs::write(&path, format!("#!/bin/sh\n{script}\n"))?;
        Ok(std::fs::set_permissions(path, PermissionsExt::from_mode(0o755))?)
    }

    /// A path in the folder that is both `/var/lib` and the working folder.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn shell(&self, commands: &str) -> Command {
        let search_path = format!("{}:{}", self.path("bin").display(), std::env::var("PATH").unwrap_or_default());
        let mut shell = self.place.command("sh");
        shell.args(["-ec", &self.localize(commands)]).current_dir(self.dir.path()).stdin(Stdio::null());
        shell.env("PATH", search_path).env("TMPDIR", self.dir.path()).env("XDG_STATE_HOME", self.path("state"));
        shell.env("EYRIE_CONFIG", self.path("eyrie.yaml"));
        shell.envs(self.environment.iter().cloned());
        shell
    }

    fn localize(&self, text: &str) -> String {
        text.replace("/var/lib/", &format!("{}/", self.dir.path().display()))
    }
}

/// The commands of `eyrie backup` that a text proposes, in backticks or on lines of their own.
pub fn list_advice(text: &str) -> impl Iterator<Item = &str> {
    text.split(['`', '\n']).map(str::trim).filter(|part| strip_program(part).is_some())
}

/// The words of a command of the backup, from its verb on. The main commands are proposed without the word `backup`.
pub fn strip_program(command: &str) -> Option<&str> {
    let is_main = |rest: &&str| {
        let verb = rest.split(' ').next().unwrap_or_default();
        ["init", "status", "history", "undo", "restore", "recover"].contains(&verb)
    };
    command.strip_prefix("eyrie backup ").or_else(|| command.strip_prefix("eyrie ").filter(is_main))
}

/// The command that starts the store, among the steps of a report.
pub fn find_store_command(report: &str) -> Result<&str> {
    let command = Regex::new("(?m)^ +((?:eyrie serve|etcd) --.*)$")?.captures(report).and_then(|parts| parts.get(1));
    Ok(command.with_context(|| format!("no command in:\n{report}"))?.as_str())
}

impl Process {
    /// Sends SIGTERM, as a service manager does, and waits for the exit.
    pub fn stop(mut self) -> Result<()> {
        kill_process_group(Pid::from_child(&self.child), Signal::TERM)?;
        if !wait_until(TIMEOUT, || !self.is_running()) {
            bail!("the process does not stop:\n{}", self.output());
        }
        Ok(())
    }

    /// Whether it still runs.
    pub fn is_running(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// The last lines of its output.
    pub fn output(&self) -> String {
        let log = std::fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running() {
            let _ = kill_process_group(Pid::from_child(&self.child), Signal::KILL);
            let _ = self.child.wait();
        }
    }
}
