//! `cargo xtask bench failover`: how long a cluster takes no write after its leader is killed, unreachable or stopped,
//! and how soon a lost member is rebuilt.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::ports::free_address;

use super::sides::{Member, Side, end_with_us};
use super::verdict::{self, Limit, Verdict};
use super::{load, wire};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench failover [--kills N]   (20)
The leader of a new cluster of three is killed, on each side in turn. A client repeats a put through another member.
As many times, the leader's peer port drops all traffic, while a second client waits for the response to each put.
Then, for Eyrie alone, a leader is stopped, and a member with 1 GiB is replaced.";

/// The default of both sides.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// A put that went to the dead leader gets no answer.
const ATTEMPT: Duration = Duration::from_millis(100);
const GAP_MAX: Duration = Duration::from_secs(60);
/// Percentiles, and their targets in election timeouts.
const TARGETS: [(usize, u32); 3] = [(50, 2), (99, 2), (100, 5)];
const HANDOVER_TARGET: Duration = Duration::from_millis(400);
const REBUILD_TARGET: Duration = Duration::from_secs(60);
const REBUILD_MAX: Duration = Duration::from_secs(600);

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
    let binary = super::eyrie_binary()?;
    let sides = [Side::upstream(&peers), Side::eyrie(&peers, binary.clone())];
    let parent = shell::target_dir().join("bench");
    std::fs::create_dir_all(&parent)?;

    let mut gaps = [Vec::new(), Vec::new()];
    for _ in 0..kills {
        for (side, gaps) in sides.iter().zip(&mut gaps) {
            gaps.push(measure_gap(side, tempfile::tempdir_in(&parent)?.path())?);
        }
    }
    gaps.iter_mut().for_each(|gaps| gaps.sort());

    let at_most = |what: &str, took: Duration, target: Duration| {
        Verdict::absolute(what, took.as_secs_f64(), "s", Limit::AtMost(target.as_secs_f64()))
    };
    let peer = sides[0].version()?;
    println!("Time without writes, over {kills} failures of each kind.\n");
    println!("| | {peer} | Eyrie |\n|---|---|---|");
    let mut verdicts = Vec::new();
    for (percentile, timeouts) in TARGETS {
        let [upstream, eyrie] = gaps.each_ref().map(|gaps| gaps[(kills - 1) * percentile / 100]);
        let what = format!("killed leader: p{percentile}");
        println!("| {what} | {upstream:.2?} | {eyrie:.2?} |");
        verdicts.push(at_most(&what, eyrie, ELECTION_TIMEOUT * timeouts));
    }
    verdicts.extend(compare_dropped_traffic(&sides, &peer, &parent, kills)?);

    let handover = measure_handover(&sides[1], tempfile::tempdir_in(&parent)?.path())?;
    let rebuild = measure_rebuild(&sides[1], &binary, tempfile::tempdir_in(&parent)?.path())?;
    verdicts.push(at_most("slowest put while the leader stops", handover, HANDOVER_TARGET));
    verdicts.push(at_most("rebuild of 1 GiB under writes", rebuild, REBUILD_TARGET));
    verdict::print_table(&verdicts);
    Ok(())
}

fn measure_gap(side: &Side, dir: &Path) -> Result<Duration> {
    let mut members = side.start_three(dir)?;
    time_put(&members[1], "key", b"value")?;

    drop(members.remove(0));
    repeat_put(&members[0], ATTEMPT)
}

/// Prints the median times without writes after a leader's peer port has begun to drop all traffic.
fn compare_dropped_traffic(sides: &[Side; 2], peer: &str, parent: &Path, runs: usize) -> Result<Vec<Verdict>> {
    let mut gaps = [Vec::new(), Vec::new()];
    for _ in 0..runs {
        for (side, gaps) in sides.iter().zip(&mut gaps) {
            gaps.push(measure_dropped_traffic(side, tempfile::tempdir_in(parent)?.path())?);
        }
    }

    let mut verdicts = Vec::new();
    for (client, name) in ["client that retries", "client that waits"].into_iter().enumerate() {
        let [upstream, eyrie] = gaps.each_mut().map(|gaps| {
            gaps.sort_by_key(|gap| gap[client]);
            gaps[runs / 2][client]
        });
        let what = format!("unreachable leader, {name}: p50");
        println!("| {what} | {upstream:.2?} | {eyrie:.2?} |");
        verdicts.push(Verdict::relative(&what, peer, eyrie.div_duration_f64(upstream), Limit::AtMost(1.0)));
    }
    Ok(verdicts)
}

/// The time until a put through a follower succeeds: for a client that soon gives up an attempt, and for one that waits.
fn measure_dropped_traffic(side: &Side, dir: &Path) -> Result<[Duration; 2]> {
    let members = side.start_three_behind_relays(dir)?;
    time_put(&members[1], "key", b"value")?;

    members[0].relay.as_ref().context("the leader has no relay")?.drop_traffic();
    std::thread::scope(|threads| {
        let waiting = threads.spawn(|| repeat_put(&members[1], GAP_MAX));
        Ok([repeat_put(&members[1], ATTEMPT)?, waiting.join().expect("a put does not panic")?])
    })
}

/// Repeats a put until it succeeds, and returns the time of all attempts.
fn repeat_put(member: &Member, attempt_limit: Duration) -> Result<Duration> {
    let mut put = Vec::new();
    wire::put(&mut put, b"key", b"value");

    let begun = Instant::now();
    while let Err(error) = load::ask(member.address, wire::PUT, &put, attempt_limit) {
        ensure!(begun.elapsed() < GAP_MAX, "{} takes no write without its old leader: {error:#}", member.side.name);
        std::thread::sleep(ATTEMPT / 10);
    }
    Ok(begun.elapsed())
}

/// The slowest put through a follower while the leader shuts down.
fn measure_handover(side: &Side, dir: &Path) -> Result<Duration> {
    let mut members = side.start_three(dir)?;
    let leader = members.remove(0);
    let stopping = std::thread::spawn(move || leader.stop());

    let mut slowest = Duration::ZERO;
    while !stopping.is_finished() {
        slowest = slowest.max(time_put(&members[0], "key", b"value")?);
    }
    stopping.join().expect("stopping does not panic")?;
    Ok(slowest.max(time_put(&members[0], "key", b"value")?))
}

/// The time from the start of an empty member to its first linearizable read.
fn measure_rebuild(side: &Side, binary: &Path, dir: &Path) -> Result<Duration> {
    let mut members = side.start_three(dir)?;
    fill(&members[0])?;
    let status = members.remove(2).ctl(&["endpoint", "status"])?;
    change_members(&members[0], &["member", "remove", status.split(", ").nth(1).context("a member ID")?])?;
    let address = free_address()?;
    let peer_url = format!("http://{}", free_address()?);
    let added = change_members(&members[0], &["member", "add", "fresh", "--peer-urls", &peer_url])?;

    let mut command = Command::new(binary);
    let settings = added.lines().filter_map(|line| line.split_once('='));
    command.arg0("etcd").envs(settings.map(|(name, value)| (name, value.trim_matches('"'))));
    command.arg("--data-dir").arg(dir.join("fresh")).arg("--quota-backend-bytes=8589934592");
    command.args(["listen", "advertise"].map(|kind| format!("--{kind}-client-urls=http://{address}")));
    command.args(["--listen-peer-urls", &peer_url, "--log-level=error"]).stdin(Stdio::null());
    end_with_us(&mut command);

    let mut range = Vec::new();
    wire::range(&mut range, b"key", false);
    let started = Instant::now();
    let wait = || -> Result<Duration> {
        while let Err(error) = load::ask(address, wire::RANGE, &range, ATTEMPT) {
            ensure!(started.elapsed() < REBUILD_MAX, "the new member does not serve: {error:#}");
            time_put(&members[0], "key", b"value")?;
            std::thread::sleep(ATTEMPT / 10);
        }
        Ok(started.elapsed())
    };
    let mut fresh = command.spawn()?;
    let took = wait();
    fresh.kill()?;
    fresh.wait()?;
    took
}

/// Writes 1 GiB. A request of the load generator must fit one frame.
fn fill(member: &Member) -> Result<()> {
    let value = [1; 15 << 10];
    let mut plan = load::LoadPlan {
        member,
        path: wire::PUT,
        connections: 8,
        in_flight: 2,
        pace: load::Pace::Closed,
        calls_max: (1_u64 << 30).div_ceil(value.len() as u64),
        time_max: REBUILD_MAX,
        stop: None,
        message: &mut |number, put| wire::put(put, format!("lost/{number}").as_bytes(), &value),
    };
    let outcome = load::run(&mut plan, None)?.all_well()?;
    ensure!(outcome.done == plan.calls_max, "only {} values were written in {REBUILD_MAX:?}", outcome.done);
    Ok(())
}

/// A change is refused until the members have been connected for some seconds.
fn change_members(member: &Member, args: &[&str]) -> Result<String> {
    let begun = Instant::now();
    loop {
        match member.ctl(args) {
            Err(_) if begun.elapsed() < GAP_MAX => std::thread::sleep(ATTEMPT),
            outcome => return outcome,
        }
    }
}

fn time_put(member: &Member, key: &str, value: &[u8]) -> Result<Duration> {
    let mut put = Vec::new();
    wire::put(&mut put, key.as_bytes(), value);
    let begun = Instant::now();
    load::ask(member.address, wire::PUT, &put, GAP_MAX)?;
    Ok(begun.elapsed())
}
