//! A rocksmq, written and read by the real RocksDB of Milvus's package.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;

use crate::binaries::source_dir;
use crate::peers;
use crate::small_milvus::Message;

/// The type of a message that inserts rows.
pub const INSERT: u64 = 400;
/// The type of a message that deletes rows.
pub const DELETE: u64 = 401;
/// The type of a time tick.
pub const TICK: u64 = 1200;
/// The beginning of a message of the streaming service, in hex. Here, only the tick that ends a rebuilt queue is one.
const STREAMING_PREFIX: &str = "fffefdfc";

/// An open database; killed on drop.
pub struct RocksDb {
    process: Process,
    answers: BufReader<ChildStdout>,
}

impl RocksDb {
    /// Opens or creates the database in a folder.
    pub fn open(folder: &Path) -> Result<Self> {
        let library = peers::milvus()?.join("dist/bin/librocksdb.so.6");
        let mut python = Command::new("python3");
        python.arg("-B").arg(source_dir().join("python/rocksdb_shell.py")).arg(&library).arg(folder);
        python.env("LD_LIBRARY_PATH", library.parent().context("its folder")?);
        let mut process = Process::spawn(python.stdin(Stdio::piped()).stdout(Stdio::piped()))?;

        let mut database = Self { answers: BufReader::new(process.stdout.take().context("its output")?), process };
        database.read_answer()?;
        Ok(database)
    }

    /// Writes a message. Returns its payload in hex.
    pub fn append(&mut self, channel: &str, id: u64, message: &[u8]) -> Result<String> {
        let payload = encode_hex(message);
        self.ask(&format!("set {channel}/{id} {payload}"))?;
        Ok(payload)
    }

    /// The payloads of a channel's inserts and deletes, in hex.
    pub fn read_writes(&mut self, channel: &str) -> Result<Vec<String>> {
        let payloads: Vec<String> = serde_json::from_str(&self.ask(&format!("values {channel}/"))?)?;
        let tick = encode_hex(&Message::default().number(1, TICK).0);
        let is_tick = |payload: &String| payload[4..].starts_with(&tick) || payload.starts_with(STREAMING_PREFIX);
        Ok(payloads.into_iter().filter(|payload| !is_tick(payload)).collect())
    }

    /// Runs a command of `python/rocksdb_shell.py`, and returns its output.
    pub fn ask(&mut self, command: &str) -> Result<String> {
        writeln!(self.process.stdin.as_ref().context("its input")?, "{command}")?;
        self.read_answer()
    }

    fn read_answer(&mut self) -> Result<String> {
        let mut line = String::new();
        ensure!(self.answers.read_line(&mut line)? > 0, "RocksDB has ended");
        Ok(line)
    }
}

fn encode_hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}
