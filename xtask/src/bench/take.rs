//! `cargo xtask bench take`: compares this build with another one when backing up a Milvus with many objects.
//!
//! Rounds alternate, each with its own archive: a full backup, then one after some objects are new.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, bail};
use eyrie_test_support::milvus_keys::{FLUSHED, SegmentPath, collection_key, default_partition, encode_logs};
use eyrie_test_support::protobuf::Message;

use super::report::median;
use super::sides::Side;
use super::usage::{self, Usage};
use super::{load, wire};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench take --beside BINARY [options]
  --beside BINARY another build of eyrie
  --rounds N      alternating rounds (3)
  --objects N     objects of the Milvus (100000)
  --dir DIR       where objects and archives lie (<target>/bench/take)
Upstream's etcd, which holds the metadata, comes from `cargo xtask peers` or ETCD_PEERS_DIR. EYRIE_BIN names another binary in
place of this build; without it, `cargo build --profile shipped -p eyrie` makes it.";

const SIDES: [&str; 2] = ["beside", "eyrie"];
const COLLECTION: u64 = 1001;
const PARTITION: u64 = 1002;
const CHANNEL: &str = "by-dev-rootcoord-dml_0_1001v0";
/// Fields of a segment, with [`LOGS`] logs each.
const FIELDS: [u64; 5] = [0, 1, 100, 101, 102];
const LOGS: u64 = 100;
const SEGMENT: u64 = FIELDS.len() as u64 * LOGS;
const OBJECT_BYTES: usize = 300;

struct Options {
    rounds: usize,
    objects: u64,
    dir: PathBuf,
    beside: PathBuf,
}

/// `cargo xtask bench take`.
///
/// # Errors
/// If a side can't be run. A slower side is not an error.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let binaries = [options.beside.clone(), super::eyrie_binary()?];
    let _ = fs::remove_dir_all(&options.dir);
    fs::create_dir_all(&options.dir)?;
    let store = Side::upstream(&Peers::find()?).start(&options.dir.join("etcd"))?;
    let milvus = Installation { store: store.address, folder: options.dir.join("objects") };
    milvus.begin()?;
    let mut segments = options.objects / SEGMENT;
    milvus.fill(0..segments)?;
    let (mut first, mut again): ([Vec<Usage>; 2], [Vec<Usage>; 2]) = Default::default();
    for round in 1..=options.rounds {
        let order = if round % 2 == 1 { [0, 1] } else { [1, 0] };
        for side in order {
            first[side].push(milvus.take(&binaries[side], &options.dir, SIDES[side])?);
        }
        let new = (segments / 100).max(1);
        milvus.fill(segments..segments + new)?;
        segments += new;
        for side in order {
            again[side].push(milvus.take(&binaries[side], &options.dir, SIDES[side])?);
            fs::remove_dir_all(options.dir.join(SIDES[side]))?;
        }
        let [beside, eyrie] = first.each_ref().map(|all| all[round - 1].seconds);
        eprintln!("round {round} of {}: other build {beside:.1} s, this build {eyrie:.1} s", options.rounds);
    }
    store.stop()?;
    fs::remove_dir_all(&options.dir)?;
    println!("{} with {} objects of {OBJECT_BYTES} bytes:", super::describe_rounds(options.rounds), options.objects);
    row("first backup", &first, options.objects);
    row("1 % new", &again, options.objects);
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let mut rounds = 3;
    let mut objects = 100_000;
    let mut beside = None;
    let mut dir = shell::target_dir().join("bench/take");
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench take: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => rounds = value()?.parse().context("--rounds takes a number")?,
            "--objects" => objects = value()?.parse().context("--objects takes a number")?,
            "--beside" => beside = Some(PathBuf::from(value()?)),
            "--dir" => dir = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench take: unknown argument {other}\n\n{USAGE}"),
        }
    }
    if rounds == 0 || objects < SEGMENT {
        bail!("bench take: at least 1 round and {SEGMENT} objects");
    }
    let beside = beside.with_context(|| format!("bench take: --beside is missing\n\n{USAGE}"))?;
    Ok(Some(Options { rounds, objects, dir, beside }))
}

/// A stopped Milvus 2.3: its metadata in etcd and its objects in a folder.
struct Installation {
    store: SocketAddr,
    folder: PathBuf,
}

impl Installation {
    /// Writes the common Milvus metadata and one collection.
    fn begin(&self) -> Result<()> {
        self.put("kv/gid/timestamp", &now_ns().to_be_bytes())?;
        self.put_meta("session/id", "7")?;
        self.put_meta("root-coord/database/db-info/1", Message::default().bytes(2, "default").number(3, 1))?;

        let info = Message::default().number(1, COLLECTION).bytes(2, Message::default().bytes(1, "birds"));
        let info = info.number(3, now()).bytes(7, CHANNEL).bytes(8, "by-dev-rootcoord-dml_0");
        self.put_meta(&collection_key(COLLECTION), info.number(10, 1).number(15, 1))?;
        let (key, info) = default_partition(COLLECTION, PARTITION, now());
        self.put_meta(&key, info)?;
        for field in FIELDS {
            let schema = Message::default().number(1, field).bytes(2, format!("f{field}"));
            let schema = schema.number(3, u64::from(field == 100)).number(5, 5);
            self.put_meta(&format!("root-coord/fields/{COLLECTION}/{field}"), schema)?;
        }

        self.put_meta(&format!("datacoord-meta/channel-cp/{CHANNEL}"), position())?;
        self.put_meta(&format!("datacoord-meta/channel-removal/{CHANNEL}"), "non-removed")
    }

    /// Adds segments with their logs.
    fn fill(&self, segments: std::ops::Range<u64>) -> Result<()> {
        for segment in segments.map(|number| 10_000 + number) {
            let path = SegmentPath { collection: COLLECTION, partition: PARTITION, segment };
            for field in FIELDS {
                let folder = self.folder.join(path.logs_folder(field));
                fs::create_dir_all(&folder)?;
                let mut logs = Vec::new();
                for number in 0..LOGS {
                    let log = (segment * 1_000 + field) * 1_000 + number;
                    let entry = Message::default().number(1, 10).number(2, now()).number(3, now());
                    logs.push(entry.number(5, OBJECT_BYTES as u64).number(6, log));
                    let mut content = log.to_le_bytes().repeat(OBJECT_BYTES / 8 + 1);
                    content.truncate(OBJECT_BYTES);
                    fs::write(folder.join(log.to_string()), content)?;
                }
                self.put_meta(&path.logs_key(field), encode_logs(field, logs))?;
            }
            let info = path.encode_info(CHANNEL, 10 * LOGS, FLUSHED).bytes(9, position()).bytes(10, position());
            self.put_meta(&path.info_key(), info)?;
        }
        Ok(())
    }

    fn put_meta(&self, key: &str, value: impl Into<Vec<u8>>) -> Result<()> {
        self.put(&format!("meta/{key}"), &value.into())
    }

    fn put(&self, key: &str, value: &[u8]) -> Result<()> {
        let mut message = Vec::new();
        wire::put(&mut message, format!("by-dev/{key}").as_bytes(), value);
        load::ask(self.store, wire::PUT, &message, Duration::from_secs(30)).map(drop)
    }

    /// Takes a backup with the given build into the archive `name`.
    fn take(&self, eyrie: &Path, dir: &Path, name: &str) -> Result<Usage> {
        let place = dir.join(name);
        fs::create_dir_all(&place)?;
        let config = format!(
            "source: {{ endpoints: [\"{}\"] }}\nmilvus: {{ bucket: {} }}\narchive: {{ url: {} }}\nstate: {}\n",
            self.store,
            self.folder.display(),
            place.join("archive").display(),
            place.join("state").display()
        );
        fs::write(place.join("eyrie.yaml"), config)?;
        usage::of(
            Command::new(eyrie).args(["backup", "take", "--config"]).arg(place.join("eyrie.yaml")),
            &place.join("log"),
        )
    }
}

/// Encodes a message queue position.
fn position() -> Message {
    Message::default().bytes(1, CHANNEL).bytes(2, [8, 0, 16, 0]).number(4, now())
}

fn now_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |now| now.as_nanos() as u64)
}

/// A Milvus timestamp of one minute ago.
fn now() -> u64 {
    (now_ns() / 1_000_000 - 60_000) << 18
}

fn row(name: &str, sides: &[Vec<Usage>; 2], objects: u64) {
    let of = |side: usize, part: fn(&Usage) -> f64| median(&sides[side].iter().map(part).collect::<Vec<_>>());
    let [beside, eyrie] = [0, 1].map(|side| of(side, |taken| taken.seconds));
    let more = (of(1, |taken| taken.memory) - of(0, |taken| taken.memory)) / objects as f64;
    println!(
        "{name:13} other build {beside:7.2} s   this build {eyrie:7.2} s   speedup {:.2}   memory {more:+.0} bytes per object",
        beside / eyrie
    );
}
