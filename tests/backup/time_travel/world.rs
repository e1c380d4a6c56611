//! A store in a network of its own, and the program in a folder with `eyrie.yaml`.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::backup::Backup;
use eyrie_tests::binaries::Program;
use eyrie_tests::client::{Client, tail};
use eyrie_tests::moto::Moto;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::store::{Setup, Store, bounded};
use rustix::process::Signal;
use serde_json::Value;

pub(crate) const PATIENCE: Duration = Duration::from_secs(240);
/// The secret access key of every opened bucket.
pub(crate) const SECRET: &str = "a secret of the test";

pub(crate) struct World {
    pub(crate) store: Store,
    pub(crate) place: Place,
    pub(crate) backup: Backup,
    dir: tempfile::TempDir,
}

/// A command that runs, and prints lines of JSON.
pub(crate) struct Running(pub(crate) Client);

impl World {
    /// `settings` are further lines of `eyrie.yaml`; `{dir}` in them is its folder.
    pub(crate) fn new(settings: &str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let place = Place::apart()?;
        let store = Setup { place: place.clone(), ..Setup::new(&Program::under_test()?, dir.path())? };
        let store = Setup { client_port: 3379, peer_port: 3380, ..store }.start()?;
        let mut backup = Backup::new(dir.path(), &place);
        let folder = dir.path().display().to_string();
        backup.environment(vec![("EYRIE_SECRET_KEY".into(), SECRET.into()), ("TMPDIR".into(), folder.clone())]);
        let config = format!("source: {{endpoints: ['{}']}}\narchive: {{dir}}/archive\n{settings}\n", store.endpoint());
        std::fs::write(dir.path().join("eyrie.yaml"), config.replace("{dir}", &folder))?;
        Ok(Self { store, place, backup, dir })
    }

    /// Starts an S3 server with these buckets, which all later commands use.
    pub(crate) fn s3(&mut self, buckets: &[&str]) -> Result<Moto> {
        let moto = Moto::start(self.dir.path(), &self.place, 9900)?;
        buckets.iter().try_for_each(|name| moto.bucket(name))?;
        self.backup.environment(moto.environment());
        Ok(moto)
    }

    /// Writes a private key to the file `key`, and returns the public one.
    pub(crate) fn keygen(&self) -> Result<String> {
        Ok(self.run("eyrie backup keygen key")?.lines().next().context("a public key")?.to_owned())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A complete command line, or the words between `eyrie backup` and `--config eyrie.yaml`.
    pub(crate) fn command(&self, line: &str) -> Result<Command> {
        let line =
            line.strip_prefix("eyrie ").map_or_else(|| format!("backup {line} --config eyrie.yaml"), str::to_owned);
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut command = self.backup.program(words[0], &words[1..])?;
        command.current_dir(self.dir.path());
        Ok(command)
    }

    /// The standard output of a command that must succeed.
    pub(crate) fn run(&self, line: &str) -> Result<String> {
        Ok(output(&mut self.command(line)?, 0)?.0)
    }

    /// The error of a command that must do nothing.
    pub(crate) fn refusal(&self, line: &str) -> Result<String> {
        Ok(output(&mut self.command(line)?, 2)?.1)
    }

    /// Checks that a command does nothing, and names this flag or setting.
    pub(crate) fn refuses(&self, line: &str, why: &str) -> Result<()> {
        let error = self.refusal(line)?;
        ensure!(error.contains(why), "{line}: {error}");
        Ok(())
    }

    pub(crate) fn json(&self, line: &str) -> Result<Vec<Value>> {
        self.run(&format!("{line} -w json"))?.lines().map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    pub(crate) fn start(&self, line: &str) -> Result<Running> {
        Client::start(self.command(&format!("{line} -w json"))?).map(Running)
    }

    /// Starts `open`, at the usual ports, and waits until it serves.
    pub(crate) fn open(&self, flags: &str) -> Result<Running> {
        let mut running =
            self.start(&format!("open --listen-etcd 127.0.0.1:2379 --listen-s3 127.0.0.1:9000 {flags}"))?;
        running.event("opened")?;
        Ok(running)
    }
}

impl Running {
    /// Waits for the first such line.
    pub(crate) fn line(&mut self, wanted: impl Fn(&Value) -> bool) -> Result<Value> {
        let lines = self.0.lines.clone();
        let find = || lines.lock().ok()?.iter().filter_map(|line| serde_json::from_str(line).ok()).find(&wanted);
        wait_until(PATIENCE, || find().is_some() || !self.0.is_running());
        find().with_context(|| format!("the line did not come:\n{}", tail(&lines)))
    }

    pub(crate) fn event(&mut self, name: &str) -> Result<Value> {
        self.line(|line| line["event"] == name).context(name.to_owned())
    }

    /// Ends it by Ctrl-C; it must succeed.
    pub(crate) fn stop(&mut self) -> Result<()> {
        self.0.signal(Signal::INT)?;
        self.0.end(PATIENCE)
    }
}

/// Standard output and error of a command that must end with this code.
pub(crate) fn output(command: &mut Command, code: i32) -> Result<(String, String)> {
    let out = bounded(command.stdout(Stdio::piped()).stderr(Stdio::piped()), PATIENCE)?;
    let said = String::from_utf8(out.stdout)?;
    let error = String::from_utf8(out.stderr)?;
    ensure!(out.status.code() == Some(code), "{command:?}: {}\n{said}\n{error}", out.status);
    Ok((said, error))
}

/// Checks that a text has all these parts.
pub(crate) fn has_all(text: &str, parts: &[&str]) -> Result<()> {
    let missing: Vec<_> = parts.iter().filter(|part| !text.contains(**part)).collect();
    ensure!(missing.is_empty(), "{missing:?} not in:\n{text}");
    Ok(())
}
