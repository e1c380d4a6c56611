//! `cargo xtask bench size`: the size of the archive and of a whole restore, after a real Milvus was loaded in batches.
//!
//! Milvus writes each row several times: when it flushes, sorts and merges segments. The agent archives every version.
//! restic stores the same objects afterwards, and keeps equal chunks once.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::agent::Agent;
use super::milvus::Milvus;
use super::sides::Side;
use super::usage;
use super::verdict::{self, Limit, Verdict};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench size [options]
  --rows N       rows of 256 floats and a key, inserted in eight batches (120000)
  --random-keys  keys in random order, so that Milvus reorders the rows when it sorts and merges them
  --keep         keep Milvus's objects, the archive and the restore
  --dir DIR      the data lies in its folder `size` (<target>/bench)
restic must be on the PATH. EYRIE_MILVUS_HOME names the folder of a Milvus 2.6 or later, with bin/milvus and configs; without it,
Milvus 2.3 runs, which does not sort its segments. EYRIE_BIN names another binary.";

const VECTOR_BYTES: u64 = 256 * 4;
/// Arguments: address, rows, `random` or `ascending`. Prints the time just before its last write, and the IDs of the
/// segments that serve the rows in the end.
const LOAD: &str = "\
import sys, time
import numpy as np
from pymilvus import Collection, CollectionSchema, DataType, FieldSchema, connections, utility
host, port = sys.argv[1].split(':')
rows, random = int(sys.argv[2]), np.random.default_rng(1)
connections.connect('default', host=host, port=port, timeout=60)
fields = [FieldSchema('id', DataType.INT64, is_primary=True), FieldSchema('vector', DataType.FLOAT_VECTOR, dim=256)]
collection = Collection('bench', CollectionSchema(fields), shards_num=1)
collection.create_index('vector', {'index_type': 'FLAT', 'metric_type': 'L2', 'params': {}})
collection.load()
keys = random.permutation(rows) if sys.argv[3] == 'random' else np.arange(rows)
for batch in np.array_split(keys, 8):
    for part in np.array_split(batch, len(batch) // 5000 + 1):
        collection.insert([part.tolist(), random.random((len(part), 256), dtype=np.float32)])
    collection.flush(timeout=600)
    time.sleep(10)
last_write = time.time()
collection.delete(f'id in {list(range(rows // 7))}')
collection.flush(timeout=600)
def settle():
    seen, since = None, time.time()
    while time.time() < since + 20:
        segments = sorted(segment.segmentID for segment in utility.get_query_segment_info('bench'))
        if segments != seen:
            seen, since = segments, time.time()
        time.sleep(1)
    return seen
for _ in range(2):
    collection.compact()
    collection.wait_for_compaction_completed(timeout=600)
    segments = settle()
print(last_write, *segments)
";

struct Options {
    rows: u64,
    has_random_keys: bool,
    keeps_data: bool,
    dir: PathBuf,
}

/// `cargo xtask bench size`.
///
/// # Errors
/// If a side can't be run. A missed target is not an error.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    shell::output("restic", &["version"]).with_context(|| format!("restic is needed\n\n{USAGE}"))?;
    let eyrie = std::path::absolute(super::eyrie_binary()?)?;
    let dir = std::path::absolute(options.dir.join("size"))?;
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(dir.join("objects"))?;

    let served = load(&options, &eyrie, &dir)?;
    let run = |program: &Path, words: &str| {
        let mut command = Command::new(program);
        command.args(words.split(' ')).current_dir(&dir).env("RESTIC_PASSWORD", "bench");
        usage::of(&mut command, &dir.join("command.log"))
    };
    let targets = "--data-dir restored-store --to-bucket ./restored --empty-queue";
    run(&eyrie, &format!("backup restore --archive ./archive --identity identity {targets}"))?;
    run(Path::new("restic"), "--no-cache --repo restic init")?;
    run(Path::new("restic"), "--no-cache --repo restic backup objects --exclude objects/cache")?;

    print_results(&options, &dir, &served)?;
    if !options.keeps_data {
        fs::remove_dir_all(&dir)?;
    }
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let dir = shell::target_dir().join("bench");
    let mut options = Options { rows: 120_000, has_random_keys: false, keeps_data: false, dir };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench size: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rows" => options.rows = value()?.parse().context("--rows takes a number")?,
            "--random-keys" => options.has_random_keys = true,
            "--keep" => options.keeps_data = true,
            "--dir" => options.dir = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench size: unknown argument {other}\n\n{USAGE}"),
        }
    }
    Ok(Some(options))
}

/// Loads a Milvus beside its agent, and stops both. Returns the IDs of the segments that Milvus has served last.
fn load(options: &Options, eyrie: &Path, dir: &Path) -> Result<Vec<String>> {
    let etcd = Side::upstream(&Peers::find()?).start(&dir.join("etcd"))?;
    let milvus = Milvus::start(dir, etcd.address, &[])?;
    let queue = format!("type: rocksmq, path: '{}/rocksmq'", dir.display());
    let agent = Agent::start(eyrie, dir, &etcd.address.to_string(), &queue)?;

    let order = if options.has_random_keys { "random" } else { "ascending" };
    let printed = milvus.python(LOAD, &[options.rows.to_string(), order.to_owned()])?;
    let mut words = printed.split_whitespace();
    agent.await_marks(words.next().context("the time of the last write")?.parse()?)?;
    Ok(words.map(str::to_owned).collect())
}

fn print_results(options: &Options, dir: &Path, served: &[String]) -> Result<()> {
    let of_segments = |path: &Path| !path.components().any(|part| part.as_os_str() == "cache");
    let is_served = |path: &Path| path.iter().any(|part| served.iter().any(|segment| part == segment.as_str()));
    let all = |folder: &str| sum_files(&dir.join(folder), &|_| true);

    let vectors = options.rows * VECTOR_BYTES;
    let needed = sum_files(&dir.join("objects"), &|path| of_segments(path) && is_served(path))?;
    let restored = all("restored")?;
    let rows = [
        ("inserted vectors", vectors),
        ("objects that Milvus has written", sum_files(&dir.join("objects"), &of_segments)?),
        ("objects of the segments that Milvus serves", needed),
        ("archive", all("archive")?),
        ("… its objects", all("archive/objects")?),
        ("… its row log", all("archive/rows")?),
        ("restic's repository of the objects", all("restic")?),
        ("objects that a whole restore copies", restored),
    ];

    let order = if options.has_random_keys { "random" } else { "ascending" };
    println!(
        "{} rows with {order} keys in eight batches; a seventh is deleted, and the rest compacted.\n",
        options.rows
    );
    println!("| | size | relative to the vectors |\n|---|---|---|");
    for (what, bytes) in rows {
        println!("| {what} | {:.0} MB | {:.2} |", bytes as f64 / 1e6, bytes as f64 / vectors as f64);
    }
    let ratio = restored as f64 / needed as f64;
    verdict::print_table(&[Verdict::relative(
        "bytes of a whole restore",
        "served segments",
        ratio,
        Limit::AtMost(1.1),
    )]);
    Ok(())
}

/// The bytes of the files below a folder for whose paths `counts` holds.
fn sum_files(folder: &Path, counts: &dyn Fn(&Path) -> bool) -> Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            bytes += sum_files(&entry.path(), counts)?;
        } else if counts(&entry.path()) {
            bytes += entry.metadata()?.len();
        }
    }
    Ok(bytes)
}
