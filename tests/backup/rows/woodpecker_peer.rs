//! Woodpecker's own Go module, in the bucket or on a volume, with its keys in a store.

use std::io::{BufRead, BufReader, Write};
use std::process::{ChildStdout, Stdio};

use anyhow::{Context, Result, bail};
use eyrie_test_support::process::Process;
use eyrie_tests::peers;
use eyrie_tests::runbook::{ENDPOINT, Machine};
use serde_json::{Value, json};

/// A process that has opened one log for writing. It is killed on drop.
pub(super) struct WoodpeckerPeer {
    process: Process,
    output: BufReader<ChildStdout>,
}

impl WoodpeckerPeer {
    /// Uses the machine's MinIO, or its folder `milvus/wp`. Segments are short, and are compacted within seconds.
    pub(super) fn start(machine: &Machine, release: &str, is_local: bool, log: &str) -> Result<Self> {
        let storage = if is_local { "local" } else { "minio" };
        let config = json!({
            "woodpecker": {
                "client": {"segmentRollingPolicy": {"maxBlocks": 3}, "auditor": {"maxInterval": 1}},
                "storage": {"type": storage, "rootPath": machine.path("milvus/wp")},
            },
            "minio": {"address": "127.0.0.1", "bucketName": "a-bucket", "rootPath": "files/wp", "createBucket": true},
            "log": {"level": "error"},
        });
        std::fs::write(machine.path("woodpecker.yaml"), config.to_string())?;

        let mut command = machine.place.command(peers::woodpecker(release)?);
        command.arg(machine.path("woodpecker.yaml")).args([ENDPOINT, log]).current_dir(machine.path(""));
        let mut process = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let mut peer = Self { output: BufReader::new(process.stdout.take().context("its output")?), process };
        peer.read_answer()?;
        Ok(peer)
    }

    /// Appends a message with `properties` and `payload`. Returns its segment and entry.
    pub(super) fn append(&mut self, message: &Value) -> Result<(u64, u64)> {
        let id = self.ask(&json!({"append": message}))?;
        id["segment"].as_u64().zip(id["entry"].as_u64()).context("an ID")
    }

    /// Waits for the first messages of the log.
    pub(super) fn read(&mut self, count: usize) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.ask(&json!({"read": count}))?)?)
    }

    fn ask(&mut self, command: &Value) -> Result<Value> {
        writeln!(self.process.stdin.as_mut().context("its input")?, "{command}")?;
        self.read_answer()
    }

    fn read_answer(&mut self) -> Result<Value> {
        for line in (&mut self.output).lines() {
            let line = line?;
            match line.strip_prefix("= ") {
                Some(answer) => return Ok(serde_json::from_str(answer)?),
                None => println!("{line}"),
            }
        }
        bail!("Woodpecker has ended")
    }
}
