//! A recording of Milvus in a folder, with a running store and the configuration of a backup.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use eyrie_tests::backup::{Backup, Tail};
use eyrie_tests::binaries::{Program, source_dir};
use eyrie_tests::files::{files, unpack};
use eyrie_tests::place::Place;
use eyrie_tests::recorded_milvus::SegmentInfo;
use eyrie_tests::revisions::{FIRST_COLLECTION, put_revisions};
use eyrie_tests::store::{Setup, Store, bounded};
use prost::Message;
use serde_json::{Value, json};

/// The recording with a wrong delete and a wrong upsert. It also has the archive and the store of that time.
pub(crate) const MISTAKE: &str = "2.3.5-mistake";
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Installation {
    pub(crate) store: Store,
    /// The content of `eyrie.yaml`, which is written for each command.
    pub(crate) config: Value,
    dir: tempfile::TempDir,
}

impl Installation {
    /// Unpacks a recording into `milvus/`. Unless the recording has a store, the store is empty.
    pub(crate) fn unpack(name: &str) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let milvus = dir.path().join("milvus");
        let file = source_dir().join(format!("recorded/{name}.tar.zst"));
        unpack(&file, if name == MISTAKE { dir.path() } else { &milvus })?;

        let setup =
            Setup { data: dir.path().join("eyrie-store/data"), ..Setup::new(&Program::under_test()?, dir.path())? };
        let bucket = milvus.join(if name.ends_with("rocksmq") { "bucket/files" } else { "objects" });
        let queue = if name.ends_with("local") {
            json!({"type": "woodpecker", "path": milvus.join("objects/wp/files/wp")})
        } else {
            json!({"type": "rocksmq", "path": milvus.join("rocksmq")})
        };
        let config = json!({
            "source": {"endpoints": [setup.endpoint()]},
            "milvus": {"bucket": bucket, "queue": queue},
            "archive": dir.path().join("archive"),
        });
        Ok(Self { store: setup.start()?, config, dir })
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Repeats the life of Milvus, with a backup before its first collection and one at its end.
    pub(crate) fn replay_with_backups(&self) -> Result<()> {
        let lines = std::fs::read_to_string(self.path("milvus/revisions.jsonl"))?;
        for side in ["before", "from"] {
            put_revisions(&self.store.caller()?, &lines, side, FIRST_COLLECTION)?;
            self.backup("take")?;
        }
        Ok(())
    }

    /// Kills the store, and moves its data and Milvus's into `lost/`.
    pub(crate) fn lose_all(&mut self) -> Result<()> {
        self.store.kill9()?;
        std::fs::create_dir(self.path("lost"))?;
        for name in ["milvus", "eyrie-store"] {
            std::fs::rename(self.path(name), self.path("lost").join(name))?;
            std::fs::create_dir(self.path(name))?;
        }
        Ok(())
    }

    /// The ID of each segment in the store, and whether it is dropped.
    pub(crate) fn read_segments(&self) -> Result<BTreeMap<i64, bool>> {
        let output = self.store.ctl(&["get", "--prefix", "by-dev/meta/datacoord-meta/s/", "-w", "json"])?;
        let response: Value = serde_json::from_slice(&output.stdout)?;
        let read = |pair: &Value| {
            let segment = SegmentInfo::decode(&*STANDARD.decode(pair["value"].as_str().context("a value")?)?)?;
            Ok((segment.id, segment.is_dropped()))
        };
        response["kvs"].as_array().context("no segments")?.iter().map(read).collect()
    }

    /// After a restore, the store has all segments of `lost` that were not dropped, and the bucket has the lost files with the
    /// rows of exactly the store's segments.
    pub(crate) fn compare_row_files(&self, lost: &BTreeMap<i64, bool>) -> Result<()> {
        let restored = self.read_segments()?;
        let lacking = lost.iter().find(|(id, is_dropped)| !**is_dropped && !restored.contains_key(id));
        ensure!(lacking.is_none(), "the store lacks the segment {lacking:?}");

        let mut expected = read_row_files(&self.path("lost/milvus"))?;
        expected.retain(|path, _| {
            path.split('/').nth(2).is_some_and(|id| restored.keys().any(|own| own.to_string() == id))
        });
        ensure!(
            !expected.is_empty() && read_row_files(&self.path("milvus"))? == expected,
            "the files with the rows differ"
        );
        Ok(())
    }

    /// Restores to the places of the lost data, and starts the store. Returns the report.
    pub(crate) fn restore(&mut self, flags: &str) -> Result<Value> {
        let report = self.event(&format!("restore --data-dir eyrie-store/data {flags}"), "done")?;
        self.store.restart()?;
        Ok(report)
    }

    /// Runs `eyrie backup`, which must succeed, and returns its output. Words are separated by spaces.
    pub(crate) fn backup(&self, line: &str) -> Result<String> {
        let (code, output) = self.try_backup(line)?;
        ensure!(code == 0, "`{line}` has ended with {code}:\n{output}");
        Ok(output)
    }

    /// The content of an event in the JSON output of a command that must succeed.
    pub(crate) fn event(&self, line: &str, name: &str) -> Result<Value> {
        let output = self.backup(&format!("{line} --output json"))?;
        let mut events = output.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let mut event =
            events.find(|event| event["event"] == name).with_context(|| format!("no `{name}` in {output}"))?;
        Ok(event[name].take())
    }

    /// The exit code and the output of `eyrie backup`.
    pub(crate) fn try_backup(&self, line: &str) -> Result<(i32, String)> {
        let mut command = self.command(line)?;
        let output = bounded(command.stdout(Stdio::piped()).stderr(Stdio::piped()), TIMEOUT)?;
        Ok((output.status.code().unwrap_or(-1), String::from_utf8([output.stdout, output.stderr].concat())?))
    }

    pub(crate) fn command(&self, line: &str) -> Result<std::process::Command> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let mut command = self.program()?.command(&words)?;
        command.current_dir(self.dir.path());
        Ok(command)
    }

    /// Starts a continuous backup.
    pub(crate) fn tail(&self) -> Result<Tail> {
        self.program()?.tail(&["tail"])
    }

    /// Makes a key pair in this file, and returns the public key.
    pub(crate) fn generate_key(&self, file: &str) -> Result<String> {
        Ok(self.backup(&format!("keygen {file}"))?.lines().next().context("a public key")?.to_owned())
    }

    pub(crate) fn program(&self) -> Result<Backup> {
        let file = self.path("eyrie.yaml");
        std::fs::write(&file, yaml_serde::to_string(&self.config)?)?;
        let mut program = Backup::new(self.dir.path(), &Place::Host);
        program.environment(vec![("EYRIE_CONFIG".into(), file.display().to_string())]);
        Ok(program)
    }
}

/// The files with rows, by their path from `insert_log` on. Milvus 3.0.0 expects them in a subfolder of its local storage.
fn read_row_files(folder: &Path) -> Result<BTreeMap<String, Vec<u8>>> {
    let all = files(folder)?.into_iter();
    Ok(all.filter_map(|(path, content)| Some((path.split_once("insert_log/")?.1.to_owned(), content))).collect())
}
