//! A store with the keys of a small Milvus 2.6, its objects in a folder, and a backup configuration for both.

use crate::backup::ALL_RISKS;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
pub use eyrie_test_support::milvus_keys::{DROPPED, FLUSHED, GROWING, collection};
use eyrie_test_support::milvus_keys::{SegmentPath, encode_log, encode_logs, name_shard};
pub use eyrie_test_support::protobuf::Message;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::backup::Backup;
use crate::binaries::Program;
use crate::place::{Place, wait_until};
use crate::store::{Setup, Store, bounded};

/// The fault that holds a system call until [`Traced::resume`].
pub const PAUSE: &str = "delay_enter=600s";

const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
/// The only field that has logs.
const FIELD: u64 = 100;

/// The installation. Its folder has `bucket/`, `archive/` and `eyrie.yaml`.
pub struct SmallMilvus {
    /// Its store.
    pub store: Store,
    /// The program.
    pub eyrie: Backup,
    /// Milvus's `etcd.rootPath`.
    pub root: String,
    dir: TempDir,
}

/// Exit code and output of a command.
#[derive(Debug)]
pub struct Outcome {
    /// The exit code; -1 after a signal.
    pub code: i32,
    /// Standard output.
    pub stdout: String,
    /// Standard output, then standard error.
    pub text: String,
}

/// A command whose system calls on one path are delayed or fail. Killed on drop.
pub struct Traced {
    command: Child,
    /// The log of `strace`, and the command's output.
    logs: TempDir,
}

impl SmallMilvus {
    /// Starts an empty store, and writes the configuration.
    pub fn start() -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
        let milvus = Self { store, eyrie: Backup::new(dir.path(), &Place::Host), root: "by-dev".into(), dir };
        std::fs::create_dir(milvus.path("bucket"))?;
        milvus.configure("")?;
        Ok(milvus)
    }

    /// A path in the installation's folder.
    pub fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes `eyrie.yaml` with these further lines.
    pub fn configure(&self, more: &str) -> Result<()> {
        let root = self.dir.path().display();
        let endpoint = self.store.endpoint();
        let text = format!(
            "source: {{ endpoints: [{endpoint}] }}\nmilvus: {{ bucket: {root}/bucket }}\narchive: {root}/archive\n{more}\n"
        );
        Ok(std::fs::write(self.path("eyrie.yaml"), text)?)
    }

    /// The same with these settings of the archive, in place of the folder.
    pub fn configure_archive(&self, archive: &str, more: &str) -> Result<()> {
        self.configure(more)?;
        self.move_archive(archive)
    }

    /// Replaces the folder `archive` in `eyrie.yaml` by these settings.
    pub fn move_archive(&self, archive: &str) -> Result<()> {
        let file = self.path("eyrie.yaml");
        let folder = format!("\narchive: {}\n", self.path("archive").display());
        let text = std::fs::read_to_string(&file)?.replace(&folder, &format!("\narchive: {archive}\n"));
        Ok(std::fs::write(file, text)?)
    }

    /// `eyrie backup` with the configuration, in the installation's folder. Words are separated by spaces.
    pub fn backup_command(&self, line: &str) -> Result<Command> {
        let words: Vec<&str> = line.split_whitespace().chain(["--config", "eyrie.yaml"]).collect();
        let mut command = self.eyrie.command(&words)?;
        command.current_dir(self.dir.path()).stdout(Stdio::piped()).stderr(Stdio::piped());
        Ok(command)
    }

    /// Runs such a command.
    pub fn backup(&self, line: &str) -> Result<Outcome> {
        let output = bounded(&mut self.backup_command(line)?, COMMAND_TIMEOUT)?;

        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        let text = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
        Ok(Outcome { code: output.status.code().unwrap_or(-1), stdout, text })
    }

    /// The same for a command that must succeed; returns its output.
    pub fn backup_ok(&self, line: &str) -> Result<String> {
        let outcome = self.backup(line)?;
        ensure!(outcome.code == 0, "`{line}` ended with {}:\n{}", outcome.code, outcome.text);
        Ok(outcome.text)
    }

    /// The same for a restore that must admit that rows may be missing.
    pub fn restore_in_part(&self, line: &str) -> Result<String> {
        let Outcome { code, text, .. } = self.backup(line)?;
        ensure!(code == 4 && text.contains("Restored IN PART"), "`{line}` ended with {code}:\n{text}");
        Ok(text)
    }

    /// Tests a restore, and accepts the standing risks of this setup. Only then can `status` and `/healthz` pass.
    pub fn complete_setup(&self) -> Result<()> {
        self.backup_ok(if self.path("key").exists() { "drill --identity key" } else { "drill" })?;
        self.backup_ok(&format!("acknowledge --risk {ALL_RISKS}")).map(drop)
    }

    /// Starts such a command under `strace`. Each system call `call` on the file or folder `path` gets the `fault`,
    /// such as `error=EIO` or [`PAUSE`].
    pub fn backup_traced(&self, line: &str, call: &str, path: &str, fault: &str) -> Result<Traced> {
        eyrie_test_support::tiers::Tier::All.require("strace")?;
        let words: Vec<&str> = line.split_whitespace().chain(["--config", "eyrie.yaml"]).collect();
        let eyrie = self.eyrie.command(&words)?;
        let logs = tempfile::tempdir()?;
        let output = std::fs::File::create(logs.path().join("output"))?;

        // with -D, the child is the command itself
        let mut strace = Command::new("strace");
        strace.args(["-D", "-f", "-e", &format!("trace={call}"), "-e", &format!("inject={call}:{fault}")]);
        strace.arg("-P").arg(self.path(path)).arg("-o").arg(logs.path().join("calls"));
        strace.arg(eyrie.get_program()).args(eyrie.get_args()).current_dir(self.dir.path());
        for (name, value) in eyrie.get_envs() {
            match value {
                Some(value) => strace.env(name, value),
                None => strace.env_remove(name),
            };
        }
        let command = strace.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn()?;
        Ok(Traced { command, logs })
    }

    /// Writes the two objects of a segment of the collection `birds`, then its keys.
    pub fn flush(&self, segment: u64) -> Result<()> {
        for log in [1000, 1001] {
            self.write_object(&log_name(segment, log), format!("rows of {segment}, log {log}\n").repeat(20))?;
        }
        self.put_segment(segment, FLUSHED)
    }

    /// The same with `count` objects.
    pub fn flush_many(&self, segment: u64, count: u64) -> Result<()> {
        for log in 1000..1000 + count {
            self.write_object(&log_name(segment, log), format!("rows of {segment}, log {log}"))?;
        }
        self.put_segment_with(segment, FLUSHED, count)
    }

    /// Writes only the keys of a segment with two objects.
    pub fn put_segment(&self, segment: u64, state: u64) -> Result<()> {
        self.put_segment_with(segment, state, 2)
    }

    fn put_segment_with(&self, segment: u64, state: u64, count: u64) -> Result<()> {
        let path = locate_segment(segment);
        self.put(&[
            ("session/version".into(), b"2.6.22".to_vec()),
            collection(path.collection, "birds"),
            (path.info_key(), path.encode_info(&name_shard(path.collection), 10, state).0),
            (path.logs_key(FIELD), encode_logs(FIELD, (1000..1000 + count).map(encode_log))),
        ])
    }

    /// Deletes the keys of a segment, as Milvus does some time after it has dropped it.
    pub fn collect_segment(&self, segment: u64) -> Result<()> {
        let path = locate_segment(segment);
        for key in [path.info_key(), path.logs_key(FIELD)] {
            self.store.etcdctl_ok(&["del", &format!("{}/meta/{key}", self.root)])?;
        }
        Ok(())
    }

    /// Writes a file of the bucket.
    pub fn write_object(&self, name: &str, content: impl AsRef<[u8]>) -> Result<()> {
        let file = self.path("bucket").join(name);
        std::fs::create_dir_all(file.parent().context("the folder of an object")?)?;
        Ok(std::fs::write(file, content)?)
    }

    /// Writes keys below Milvus's `meta/` in one revision.
    pub fn put(&self, pairs: &[(String, Vec<u8>)]) -> Result<()> {
        let pairs = pairs.iter().map(|(key, value)| (format!("{}/meta/{key}", self.root), value.clone()));
        self.put_keys(&pairs.collect::<Vec<_>>())
    }

    /// Writes any keys in one revision.
    pub fn put_keys(&self, pairs: &[(String, Vec<u8>)]) -> Result<()> {
        let put = |(key, value): &(String, Vec<u8>)| {
            let key = STANDARD.encode(key);
            json!({ "requestPut": { "key": key, "value": STANDARD.encode(value) } })
        };
        let body = json!({ "success": pairs.iter().map(put).collect::<Value>() });

        let url = format!("http://{}/v3/kv/txn", self.store.endpoint());
        let mut curl = self.store.setup.place.command("curl");
        curl.args(["-sf", "-m", "20", "--data-binary", "@-", &url]).stdin(Stdio::piped()).stdout(Stdio::null());
        let mut curl = curl.spawn()?;
        curl.stdin.take().context("stdin of curl")?.write_all(body.to_string().as_bytes())?;
        ensure!(curl.wait()?.success(), "the store rejected {body}");
        Ok(())
    }

    /// Writes one more revision, and compacts all earlier ones.
    pub fn compact(&self) -> Result<()> {
        self.store.etcdctl_ok(&["put", "other", "1"])?;
        self.store.etcdctl_ok(&["compact", &self.store.revision()?.to_string()]).map(drop)
    }

    /// Kills the store, and moves its data directory to `lost-data`.
    pub fn lose_store(&mut self) -> Result<()> {
        self.store.kill9()?;
        let lost = self.path("lost-data");
        let _ = std::fs::remove_dir_all(&lost);
        Ok(std::fs::rename(&self.store.setup.data, lost)?)
    }

    /// Stops the store, and starts it on another data directory of the installation's folder.
    pub fn start_store_on(&mut self, data_dir: &str) -> Result<()> {
        self.store.kill9()?;
        self.store.setup.data = self.path(data_dir);
        self.store.restart()
    }
}

impl Traced {
    /// Waits until the command has begun the system call.
    pub fn await_call(&self) -> Result<()> {
        let has_begun = || self.read("calls").contains('(');
        ensure!(wait_until(COMMAND_TIMEOUT, has_begun), "the call was not made:\n{}", self.read("output"));
        Ok(())
    }

    /// Ends `strace`, so that the command continues.
    pub fn resume(&self) -> Result<()> {
        Ok(kill_process(self.tracer().context("the command is not traced")?, Signal::KILL)?)
    }

    /// Waits for the end of the command. Both of its outputs are in `text`.
    pub fn finish(mut self) -> Result<Outcome> {
        let has_ended = wait_until(COMMAND_TIMEOUT, || matches!(self.command.try_wait(), Ok(Some(_))));
        ensure!(has_ended, "the command does not end:\n{}", self.read("output"));
        let code = self.command.wait()?.code().unwrap_or(-1);
        Ok(Outcome { code, stdout: String::new(), text: self.read("output") })
    }

    fn tracer(&self) -> Option<Pid> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.command.id())).ok()?;
        Pid::from_raw(status.lines().find_map(|line| line.strip_prefix("TracerPid:"))?.trim().parse().ok()?)
    }

    fn read(&self, log: &str) -> String {
        std::fs::read_to_string(self.logs.path().join(log)).unwrap_or_default()
    }
}

impl Drop for Traced {
    fn drop(&mut self) {
        if matches!(self.command.try_wait(), Ok(None)) {
            let tracer = self.tracer();
            let _ = self.command.kill();
            let _ = tracer.map(|tracer| kill_process(tracer, Signal::KILL));
            let _ = self.command.wait();
        }
    }
}

/// The name of an object that [`SmallMilvus::flush`] writes; `log` is 1000 or 1001.
pub fn log_name(segment: u64, log: u64) -> String {
    locate_segment(segment).log_name(FIELD, log)
}

/// All segments belong to one partition of the collection `birds`.
fn locate_segment(segment: u64) -> SegmentPath {
    SegmentPath { collection: 1, partition: 2, segment }
}
