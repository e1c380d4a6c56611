//! `cargo xtask bench`: compares Eyrie with upstream etcd, using the same load generator and arguments.
//!
//! Rounds alternate (upstream, eyrie, upstream, …), so that variations of the machine's speed affect both sides.
//! Results are medians over the rounds. This is not a test: a missed target is not a failure.

mod agent;
mod cases;
mod chart;
mod collection;
mod failover;
mod floor;
mod h2lite;
mod histogram;
mod load;
mod logical;
mod milvus;
mod mirror;
mod open;
mod page;
mod record;
mod recover;
mod report;
mod rounds;
mod rows;
mod rpo;
mod scale;
mod sides;
mod size;
mod take;
mod trace;
mod transfer;
mod turns;
mod undo;
mod usage;
mod verdict;
mod wire;
mod words;
mod writes;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use cases::{Bench, FULL, QUICK, Scale};
use report::Results;
use sides::Side;

use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench [options]
  --rounds N      alternating rounds (5)
  --only CASES    some of: put, range, memory, start, snapshot, list, latency, single, watch, cluster, housekeeping (comma between)
  --rate N        puts a second in the case latency (half of what upstream does at full speed)
  --keys N        keys in the cases with many (1000000)
  --value N       size of their values in bytes, at most 256 (256)
  --quick         small amounts, to see that everything works
  --beside BINARY compare with another build of Eyrie instead of upstream; more than 3 % worse counts as missed
  --whole-rounds  with --beside: alternate after each round, as with upstream, instead of every 250 ms
  --dir DIR       where the data dirs lie, the same disk for both (<target>/bench)
  --brief         leave out the rows that only help to assess a run
  --markdown      instead: run every benchmark of docs/benchmarks.json, and write the results there and to the manual;
                  with --resume after it, only those that have no results of this build
  collection --help
                  instead: one collection from the archive into a real Milvus, beside its own import
  undo --help     instead: the undo of a delete in a real Milvus, beside the restore of its collection
  failover --help instead: a killed, unreachable or stopped leader, and the rebuild of a member
  mirror --help   instead: a folder to an S3 server, beside rclone
  logical --help  instead: logical backups of a real Milvus, beside a plain parallel copy
  open --help     instead: a Milvus on an opened point in time, beside a restore
  recover --help  instead: from a lost etcd until a Milvus with many collections is protected again
  rows --help     instead: the lag of the row log, and what the row log costs
  rpo --help      instead: the lag of the metadata backup, and what that backup costs
  scale --help    instead: a member, a backup and a restore with millions of keys
  size --help     instead: the size of the archive and of a restore after a load in batches, beside restic
  take --help     instead: backups of a Milvus with many objects, beside another build
  transfer --help instead: backup and restore of large and small objects on MinIO, beside rclone and restic
  trace --help    instead: every system call and wait of one put
  writes --help   instead: the bytes that a member writes for a put, over ten minutes
Upstream's binaries come from `cargo xtask peers` or ETCD_PEERS_DIR. EYRIE_BIN names another binary to stand in
Eyrie's place; without it, `cargo build --profile shipped -p eyrie` makes it.";

struct Options {
    rounds: usize,
    cases: Vec<String>,
    quick: bool,
    interleaved: bool,
    rate: Option<u64>,
    keys: Option<u64>,
    value_bytes: Option<usize>,
    beside: Option<PathBuf>,
    dir: PathBuf,
    is_brief: bool,
}

/// `cargo xtask bench`.
///
/// # Errors
/// If a side can't be run or loses acknowledged data. Missed targets are not errors.
pub(crate) fn main(args: &[String]) -> Result<()> {
    if let Some((first, rest)) = args.split_first() {
        match first.as_str() {
            "--markdown" => return page::main(rest),
            "undo" => return undo::main(rest),
            "collection" => return collection::main(rest),
            "failover" => return failover::main(rest),
            "mirror" => return mirror::main(rest),
            "open" => return open::main(rest),
            "recover" => return recover::main(rest),
            "rows" => return rows::main(rest),
            "rpo" => return rpo::main(rest),
            "scale" => return scale::main(rest),
            "size" => return size::main(rest),
            "take" => return take::main(rest),
            "logical" => return logical::main(rest),
            "transfer" => return transfer::main(rest),
            "trace" => return trace::main(rest),
            "writes" => return writes::main(rest),
            _ => {}
        }
    }
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let peers = Peers::find()?;
    let other = match &options.beside {
        Some(binary) => Side::other_build(&peers, binary.clone()),
        None => Side::upstream(&peers),
    };
    let eyrie = Side::eyrie(&peers, eyrie_binary()?);
    let scale = if options.quick { QUICK } else { FULL };
    let mut bench = Bench {
        scale: Scale {
            keys: options.keys.unwrap_or(scale.keys),
            value_bytes: options.value_bytes.unwrap_or(scale.value_bytes),
            // What keeps upstream busy for seconds would take two builds only two turns.
            watched_puts: scale.watched_puts * if options.beside.is_some() { 10 } else { 1 },
            ..scale
        },
        cases: &options.cases,
        dir: options.dir.clone(),
        latency_rate: 0,
        cluster_rate: 0,
    };
    if options.cases.iter().any(|case| case == "cluster") {
        bench.cluster_rate = bench.half_speed_of_three(&other)?;
    }
    if options.cases.iter().any(|case| case == "latency") {
        bench.latency_rate = match options.rate {
            Some(rate) => rate,
            None => bench.half_speed(&other)?,
        };
    }
    let results = rounds::run(&bench, [&other, &eyrie], options.rounds, options.interleaved)?;
    let text = conclusion(&options, &other, &results)?;
    print!("\n{text}{}", results.table(!options.is_brief));
    verdict::print_comments(&results.verdicts(&other.version()?));
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let mut options = Options {
        rounds: 5,
        cases: cases::ALL.map(str::to_string).to_vec(),
        quick: false,
        interleaved: true,
        rate: None,
        keys: None,
        value_bytes: None,
        beside: None,
        dir: shell::target_dir().join("bench"),
        is_brief: false,
    };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => options.rounds = value()?.parse().context("bench: --rounds takes a number")?,
            "--only" => options.cases = value()?.split(',').map(str::to_string).collect(),
            "--rate" => options.rate = Some(value()?.parse().context("bench: --rate takes a number")?),
            "--keys" => options.keys = Some(value()?.parse().context("bench: --keys takes a number")?),
            "--value" => options.value_bytes = Some(value()?.parse().context("bench: --value takes a number")?),
            "--whole-rounds" => options.interleaved = false,
            "--quick" => options.quick = true,
            "--beside" => options.beside = Some(PathBuf::from(value()?)),
            "--dir" => options.dir = PathBuf::from(value()?),
            "--brief" => options.is_brief = true,
            "--help" | "-h" => return Ok(None),
            other => bail!("bench: unknown argument {other}\n\n{USAGE}"),
        }
    }
    if let Some(unknown) = options.cases.iter().find(|case| !cases::ALL.contains(&case.as_str())) {
        bail!("bench: there is no case {unknown}; there are: {}", cases::ALL.join(", "));
    }
    if options.rounds == 0 || options.rate == Some(0) {
        bail!("bench: --rounds and --rate must be at least 1");
    }
    if options.keys == Some(0) || options.value_bytes.is_some_and(|bytes| bytes > cases::VALUE_BYTES) {
        bail!("bench: --keys must be at least 1, and --value at most {}", cases::VALUE_BYTES);
    }
    options.interleaved &= options.beside.is_some();
    Ok(Some(options))
}

fn eyrie_binary() -> Result<PathBuf> {
    if let Some(binary) = std::env::var_os("EYRIE_BIN") {
        return Ok(PathBuf::from(binary));
    }
    shell::run("cargo", &["build", "--profile", "shipped", "--locked", "-p", "eyrie"], &[])?;
    Ok(shell::target_dir().join("shipped/eyrie"))
}

/// Summarizes versions, machine and targets.
fn conclusion(options: &Options, other: &Side, results: &Results) -> Result<String> {
    let (targets, missed) = results.missed();
    let version = other.version()?;
    let peer = if options.beside.is_some() { "another build of Eyrie" } else { version.as_str() };
    let order = if options.interleaved { "interleaved" } else { "alternating" };
    let rounds = match options.rounds {
        1 => "One round".to_owned(),
        count => format!("Medians of {count} {order} rounds, with the lowest and highest"),
    };

    let mut text = String::new();
    writeln!(text, "Machine: {}. The clients and the servers share the cores.", machine()?)?;
    writeln!(
        text,
        "Compared with {peer}. {rounds}.{}",
        if options.quick { " A quick run: small amounts, not for comparison." } else { "" },
    )?;
    let responds_early = (0..5).any(|patch| version.ends_with(&format!(" 3.5.{patch}")));
    if responds_early && options.cases.iter().any(|case| case == "single") {
        writeln!(
            text,
            "A single member of this etcd responds before it syncs. To compare latencies, set ETCD_PEERS_DIR to 3.5.5 or later."
        )?;
    }
    writeln!(text, "{} of {targets} targets met, {missed} missed.\n", targets - missed)?;
    Ok(text)
}

/// The processor, the memory and the kernel.
fn machine() -> Result<String> {
    let cpus = std::fs::read_to_string("/proc/cpuinfo").context("read /proc/cpuinfo")?;
    let models: Vec<&str> = cpus.lines().filter(|line| line.starts_with("model name")).collect();
    let model = models.first().and_then(|line| line.split_once(": ")).map_or("an unknown CPU", |(_, model)| model);
    let memory = std::fs::read_to_string("/proc/meminfo").context("read /proc/meminfo")?;
    let kib: u64 = memory.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).unwrap_or(0);
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").context("read the kernel's release")?;
    Ok(format!("{} cores of {model}, {} GiB, Linux {}", models.len(), kib >> 20, kernel.trim()))
}

/// The beginning of a sentence that says how the figures were obtained.
fn describe_rounds(rounds: usize) -> String {
    if rounds == 1 { "One round".to_owned() } else { format!("Medians of {rounds} rounds") }
}

/// Writes a new private key to `file`, and returns the public key, which age's format has in a comment.
fn create_key(eyrie: &Path, file: &Path) -> Result<String> {
    let output = Command::new(eyrie).args(["backup", "keygen"]).arg(file).output()?;
    ensure!(output.status.success(), "backup keygen failed: {}", String::from_utf8_lossy(&output.stderr));

    let text = std::fs::read_to_string(file)?;
    let public_key = text.split_whitespace().find(|word| word.starts_with("age1"));
    public_key.map(str::to_owned).with_context(|| format!("{} has no public key", file.display()))
}
