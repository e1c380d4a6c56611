//! `cargo xtask bench scale`: the time and memory of a member, a backup and a restore, for several numbers of keys.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use super::cases::{FULL, at, key, noise};
use super::load::{self, LoadPlan, Pace};
use super::report::median;
use super::sides::{Member, Side, cpu_of};
use super::usage::{self, Usage};
use super::verdict::{self, Limit, Verdict};
use super::wire;
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench scale [options]
  --keys N,...    numbers of keys, multiples of 100 (5000000); each key needs about 800 bytes on the disk
  --rounds N      restarts and restores of each (3)
  --dir DIR       where data dirs and the archive lie (<target>/bench)
  --keep          don't delete them at the end
EYRIE_BIN names another binary in place of this build.";

/// Keys are spread over these, as those of Kubernetes and Milvus have several long prefixes.
const PREFIXES: [&str; 4] = [
    "/registry/pods/kube-system/a-",
    "/registry/pods/production/ab-",
    "/registry/events/production/-",
    "/registry/secrets/default/ab-",
];
const VALUE_BYTES: usize = 100;
const PUTS_PER_TXN: u64 = 100;

/// The rows that have a target at [`KEYS_WITH_TARGETS`], with the most seconds and megabytes.
const TARGETS: [(&str, f64, f64); 2] = [("`serve`, restart", 3.0, 400.0), ("`backup restore`", 15.0, 300.0)];
const KEYS_WITH_TARGETS: u64 = 5_000_000;

struct Options {
    keys: Vec<u64>,
    rounds: usize,
    dir: PathBuf,
    keep: bool,
}

/// `cargo xtask bench scale`.
///
/// # Errors
/// If a command fails or a key is missing.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let binary = super::eyrie_binary()?;
    let dir = options.dir.join("scale");
    println!("{}.\n", super::describe_rounds(options.rounds));
    println!("| keys | step | seconds | memory in MB |\n|---|---|---|---|");
    let mut verdicts = Vec::new();
    for keys in &options.keys {
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir)?;
        verdicts.extend(measure(&binary, &dir, *keys, options.rounds)?);
    }
    verdict::print_table(&verdicts);
    if options.keep { Ok(()) } else { Ok(fs::remove_dir_all(&dir)?) }
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let mut options = Options { keys: vec![5_000_000], rounds: 3, dir: shell::target_dir().join("bench"), keep: false };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench scale: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--keys" => {
                let numbers: Result<_, _> = value()?.split(',').map(str::parse).collect();
                options.keys = numbers.context("--keys takes numbers")?;
            }
            "--rounds" => options.rounds = value()?.parse().context("--rounds takes a number")?,
            "--dir" => options.dir = PathBuf::from(value()?),
            "--keep" => options.keep = true,
            "--help" | "-h" => return Ok(None),
            other => bail!("bench scale: unknown argument {other}\n\n{USAGE}"),
        }
    }
    let are_multiples = options.keys.iter().all(|keys| keys.is_multiple_of(PUTS_PER_TXN));
    ensure!(are_multiples && options.rounds > 0, "bench scale: at least 1 round, and multiples of {PUTS_PER_TXN} keys");
    Ok(Some(options))
}

/// Prints the rows for one number of keys, and returns their verdicts.
fn measure(binary: &Path, dir: &Path, keys: u64, rounds: usize) -> Result<Vec<Verdict>> {
    let side = Side::eyrie(&Peers::find()?, binary.to_owned()).without_quota();
    let data_dir = dir.join("member");
    let restored = dir.join("restored");
    let mut verdicts: Vec<Verdict> = Vec::new();
    let mut row = |what: &str, rounds: &[Usage]| {
        let of = |figure: fn(&Usage) -> f64| median(&rounds.iter().map(figure).collect::<Vec<_>>());
        let seconds = of(|used| used.seconds);
        let megabytes = of(|used| used.memory) / 1e6;
        println!("| {keys} | {what} | {seconds:.1} | {megabytes:.0} |");

        for (name, seconds_max, megabytes_max) in TARGETS {
            if name == what && keys == KEYS_WITH_TARGETS {
                let label = |figure: &str| format!("{what}, {keys} keys: {figure}");
                verdicts.push(Verdict::absolute(&label("time"), seconds, "s", Limit::AtMost(seconds_max)));
                verdicts.push(Verdict::absolute(&label("memory"), megabytes, "MB", Limit::AtMost(megabytes_max)));
            }
        }
    };
    let backup = |args: &[&str]| {
        let mut command = Command::new(binary);
        command.arg("backup").args(args).args(["--archive", "./archive"]).current_dir(dir);
        usage::of(command.env("XDG_STATE_HOME", dir).env("TMPDIR", dir), &dir.join("log"))
    };
    let member = side.start(&data_dir)?;
    row("`serve`, writing the keys", &[at_rest(&member, fill(&member, keys)?)?]);
    row("`backup take`", &[backup(&["take", "--etcd", &format!("http://{}", member.address)])?]);
    member.stop()?;
    let restart = |_| {
        let member = side.start(&data_dir)?;
        let used = at_rest(&member, member.started_after)?;
        member.check("/", keys, keys / PUTS_PER_TXN, 0)?;
        member.stop().map(|()| used)
    };
    row("`serve`, restart", &(0..rounds).map(restart).collect::<Result<Vec<_>>>()?);
    let restore = |_| {
        let _ = fs::remove_dir_all(&restored);
        shell::output("sync", &[])?;
        backup(&["restore", "--metadata-only", "--data-dir", "restored"])
    };
    row("`backup restore`", &(0..rounds).map(restore).collect::<Result<Vec<_>>>()?);
    let member = side.start(&restored)?;
    let (found, _) = member.count("/")?;
    ensure!(found == keys, "{found} of {keys} keys were restored");
    member.stop()?;
    Ok(verdicts)
}

/// The member's memory a while after work that took this long.
fn at_rest(member: &Member, took: Duration) -> Result<Usage> {
    std::thread::sleep(FULL.memory_calm);
    let cpu_seconds = cpu_of(member.id())?.as_secs_f64();
    Ok(Usage { cpu_seconds, seconds: took.as_secs_f64(), memory: usage::memory(member.id(), "VmRSS")? as f64 })
}

/// Writes keys of 47 bytes in random order.
fn fill(member: &Member, keys: u64) -> Result<Duration> {
    let values = noise(super::cases::VALUE_BYTES);
    let mut plan = LoadPlan {
        member,
        path: wire::TXN,
        connections: 8,
        in_flight: 2,
        pace: Pace::Closed,
        calls_max: keys / PUTS_PER_TXN,
        time_max: Duration::MAX,
        stop: None,
        message: &mut |call, message| {
            for number in call * PUTS_PER_TXN..(call + 1) * PUTS_PER_TXN {
                let name = [PREFIXES[number as usize % PREFIXES.len()].as_bytes(), &key(number)].concat();
                wire::put_in_txn(message, &name, &at(&values, number)[..VALUE_BYTES]);
            }
        },
    };
    Ok(load::run(&mut plan, None)?.all_well()?.elapsed)
}
