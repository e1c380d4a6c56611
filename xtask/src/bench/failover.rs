//! `cargo xtask bench failover`: how long a cluster takes no write after its leader is killed.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use super::sides::Side;
use super::{load, wire};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench failover [--kills N]   (20)
The leader of a new cluster of three is killed, on each side in turn. A client repeats a put through another member.";

/// The default of both sides.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// A put that went to the dead leader gets no answer.
const ATTEMPT: Duration = Duration::from_millis(100);
const GAP_MAX: Duration = Duration::from_secs(60);
/// Percentiles, and their targets in election timeouts.
const TARGETS: [(usize, u32); 3] = [(50, 2), (99, 2), (100, 5)];

pub(super) fn main(args: &[String]) -> Result<()> {
    let kills: usize = match args {
        [] => 20,
        [flag, kills] if flag == "--kills" => {
            kills.parse().ok().filter(|kills| *kills > 0).context("bench: --kills takes a number above 0")?
        }
        [flag] if flag == "--help" => {
            println!("{USAGE}");
            return Ok(());
        }
        _ => bail!("{USAGE}"),
    };
    let peers = Peers::find()?;
    let sides = [Side::upstream(&peers), Side::eyrie(&peers, super::eyrie_binary()?)];
    let parent = shell::target_dir().join("bench");
    std::fs::create_dir_all(&parent)?;

    let mut gaps = [Vec::new(), Vec::new()];
    for _ in 0..kills {
        for (side, gaps) in sides.iter().zip(&mut gaps) {
            gaps.push(measure_gap(side, tempfile::tempdir_in(&parent)?.path())?);
        }
    }
    gaps.iter_mut().for_each(|gaps| gaps.sort());

    let version = sides[0].version()?.replace("Version: ", "");
    println!("Time without writes after {kills} kills of a leader, beside upstream {version}.\n");
    println!("| percentile | upstream | eyrie | ratio | target | |\n|---|---|---|---|---|---|");
    for (percentile, timeouts) in TARGETS {
        let [upstream, eyrie] = gaps.each_ref().map(|gaps| gaps[(kills - 1) * percentile / 100]);
        let (ratio, target) = (eyrie.div_duration_f64(upstream), ELECTION_TIMEOUT * timeouts);
        let verdict = if eyrie <= target { "met" } else { "MISSED" };
        println!("| {percentile} | {upstream:.2?} | {eyrie:.2?} | {ratio:.2} × | ≤ {target:?} | {verdict} |");
    }
    Ok(())
}

fn measure_gap(side: &Side, dir: &Path) -> Result<Duration> {
    let mut members = side.start_three(dir)?;
    let mut put = Vec::new();
    wire::put(&mut put, b"key", b"value");
    load::ask(members[1].address, wire::PUT, &put, GAP_MAX)?;

    drop(members.remove(0));
    let killed = Instant::now();
    while let Err(error) = load::ask(members[0].address, wire::PUT, &put, ATTEMPT) {
        ensure!(killed.elapsed() < GAP_MAX, "{} takes no write after the kill: {error:#}", side.name);
        std::thread::sleep(ATTEMPT / 10);
    }
    Ok(killed.elapsed())
}
