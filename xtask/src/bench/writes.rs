//! `cargo xtask bench writes`: the bytes that a member writes to its disk for a put, over minutes.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::cases::puts;
use super::load::Pace;
use super::sides::Side;
use super::verdict::{self, Limit, Verdict};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench writes [--seconds N]   (600)
A member of each side gets each rate of puts, all at the same time: the bytes do not depend on the speed of the machine.
They are those that the kernel has counted for the process.";

const RATES: [u64; 4] = [1, 10, 100, 1000];
/// The puts go to this many keys in turn.
const KEYS: u64 = 10_000;
/// Target: Eyrie's bytes divided by upstream's.
const RATIO_MAX: f64 = 2.0;

pub(super) fn main(args: &[String]) -> Result<()> {
    let seconds = match args {
        [] => 600,
        [flag, seconds] if flag == "--seconds" => seconds.parse().context("bench: --seconds takes a number")?,
        [flag] if flag == "--help" => {
            println!("{USAGE}");
            return Ok(());
        }
        _ => bail!("{USAGE}"),
    };
    let peers = Peers::find()?;
    let binary = super::eyrie_binary()?;
    let parent = shell::target_dir().join("bench");
    std::fs::create_dir_all(&parent)?;
    let dir = tempfile::tempdir_in(parent)?;

    let bytes: Vec<f64> = std::thread::scope(|scope| {
        let mut runs = Vec::new();
        for rate in RATES {
            for side in [Side::upstream(&peers), Side::eyrie(&peers, binary.clone())] {
                let data_dir = dir.path().join(format!("{}-{rate}", side.name));
                runs.push(scope.spawn(move || measure(&side, &data_dir, rate, Duration::from_secs(seconds))));
            }
        }
        runs.into_iter().map(|run| run.join().expect("a measurement panicked")).collect::<Result<_>>()
    })?;

    let peer = Side::upstream(&peers).version()?;
    println!("Bytes written for each put of 256 bytes, over {seconds} s.\n");
    println!("| puts a second | {peer} | Eyrie | Eyrie ÷ etcd | target | result |\n|---|---|---|---|---|---|");
    let mut verdicts = Vec::new();
    for (rate, pair) in RATES.iter().zip(bytes.chunks(2)) {
        let what = format!("bytes per put at {rate} puts/s");
        let verdict = Verdict::relative(&what, &peer, pair[1] / pair[0], Limit::AtMost(RATIO_MAX));
        let ratio = verdict.describe_value();
        let target = verdict.describe_target();
        let result = verdict.describe_result();
        println!("| {rate} | {:.0} | {:.0} | {ratio} | {target} | {result} |", pair[0], pair[1]);
        verdicts.push(verdict);
    }
    verdict::print_comments(&verdicts);
    Ok(())
}

/// Bytes per put, from the member's first answer on.
fn measure(side: &Side, data_dir: &Path, rate: u64, time: Duration) -> Result<f64> {
    let member = side.start(data_dir)?;
    let before = read_written_bytes(member.id())?;
    let outcome = puts(&member, Pace::Open(rate), u64::MAX, time, KEYS)?;
    let written = read_written_bytes(member.id())? - before;
    member.check("k/", outcome.done.min(KEYS), outcome.done, outcome.failed)?;
    member.stop()?;
    Ok(written as f64 / outcome.done as f64)
}

fn read_written_bytes(process: u32) -> Result<u64> {
    let counters = std::fs::read_to_string(format!("/proc/{process}/io"))?;
    Ok(counters.lines().find_map(|line| line.strip_prefix("write_bytes: ")).context("no write_bytes")?.parse()?)
}
