//! An agent for benchmarks, beside a Milvus on local storage.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};
use eyrie_test_support::ports::free_address;
use eyrie_test_support::process::Process;
use serde_json::Value;

/// Time for the agent to start, or to archive the last insert.
const PATIENCE: Duration = Duration::from_secs(120);

/// Killed on drop.
pub(super) struct Agent {
    pub(super) process: Process,
    catalog: PathBuf,
}

impl Agent {
    /// With an encrypted archive, and otherwise with the defaults.
    pub(super) fn start(eyrie: &Path, dir: &Path, etcd: &str, queue: &str) -> Result<Self> {
        let recipient = super::create_key(eyrie, &dir.join("identity"))?;

        let at = dir.display();
        let listen = free_address()?;
        let config = format!(
            "source: {{endpoints: ['{etcd}']}}\narchive: '{at}/archive'\nstate: '{at}/state'\nrecipients: [{recipient}]\n\
             milvus: {{bucket: '{at}/objects', queue: {{{queue}}}}}\n\
             agent: {{listen: '{listen}'}}\n"
        );
        fs::write(dir.join("eyrie.yaml"), config)?;
        let mut command = Command::new(eyrie);
        command.args(["agent", "--config", "eyrie.yaml"]).current_dir(dir);
        let process = Process::spawn_with_log(&mut command, &dir.join("agent.log"))?;
        Ok(Self { process, catalog: dir.join("archive/catalog") })
    }

    /// Waits until the writes up to a time are safe. Returns each mark, and when it was recorded.
    pub(super) fn await_marks(&self, until: f64) -> Result<Vec<(f64, f64)>> {
        let began = Instant::now();
        let mut marks = Vec::new();
        let mut seq = 1;
        while marks.last().is_none_or(|(marked, _)| *marked <= until) {
            let path = self.catalog.join(format!("{seq:012}.json"));
            let Ok(text) = fs::read_to_string(&path) else {
                if began.elapsed() > PATIENCE {
                    bail!("the row log does not grow; see agent.log beside {}", self.catalog.display());
                }
                std::thread::sleep(Duration::from_millis(100));
                continue;
            };

            let record: Value = serde_json::from_str(&text)?;
            if let Some(until_ms) = record["record"]["what"]["rows_cut"]["mark"]["until_ms"].as_f64() {
                marks.push((until_ms / 1000.0, unix_secs(fs::metadata(path)?.modified()?)?));
            }
            seq += 1;
        }
        Ok(marks)
    }
}

pub(super) fn unix_secs(time: SystemTime) -> Result<f64> {
    Ok(time.duration_since(UNIX_EPOCH)?.as_secs_f64())
}
