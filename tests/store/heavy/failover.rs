//! How long a cluster is without a leader when one dies, what a handover costs, and how soon a lost member is whole again.
//! Leases, locks and elections are held throughout: none may end early or have two holders.
//!
//! `EYRIE_LONG=1`: 100 kills, 100 handovers, 1 GiB. The figures are printed; `cargo xtask bench failover` judges the speed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::history::holders::Holders;
use eyrie_tests::load::{Rng, Wire};
use eyrie_tests::place::wait_until;
use eyrie_tests::verdict::Verdict;

/// Upstream's defaults.
const PACE: [&str; 4] = ["--heartbeat-interval", "100", "--election-timeout", "1000"];
const ELECTION: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The shortest TTL that this election timeout allows.
const LEASE_TTL_SECS: i64 = 2;
/// Leaders killed in the short and in the long form.
const KILLS: [u64; 2] = [5, 100];
/// Handovers.
const MOVES: [u64; 2] = [8, 100];
/// What a member has lost, in MiB.
const LOST_MIB: [u64; 2] = [48, 1024];
/// The tables give each of these values a place of twice its size: with the quota that is the default nobody could write.
const ROOMY: [&str; 2] = ["--quota-backend-bytes", "8589934592"];
/// Only ends a rebuild that hangs.
const REBUILD_LIMIT: Duration = Duration::from_secs(300);

fn form() -> usize {
    usize::from(std::env::var_os("EYRIE_LONG").is_some())
}

/// Writers that never stop; they note when each write was acknowledged, and what failed twice. Holders of leases run beside
/// them.
struct Writers {
    over: Arc<AtomicBool>,
    acknowledged: Arc<Mutex<Vec<Instant>>>,
    /// Failed, and failed again.
    failed_twice: Arc<AtomicU64>,
    retried: Arc<AtomicU64>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
    holders: Holders,
    runtime: tokio::runtime::Runtime,
}

impl Writers {
    fn start(cluster: &Cluster, per_member: usize) -> Result<Writers> {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let holders = Holders::start(cluster.endpoints(), &runtime, LEASE_TTL_SECS);
        holders.wait_for_progress()?;
        let mut writers = Writers {
            over: Arc::default(),
            acknowledged: Arc::default(),
            failed_twice: Arc::default(),
            retried: Arc::default(),
            tasks: vec![],
            holders,
            runtime,
        };
        for (at, member) in cluster.members.iter().enumerate() {
            for writer in 0..per_member {
                let endpoint = member.endpoint();
                let over = writers.over.clone();
                let acknowledged = writers.acknowledged.clone();
                let failed = writers.failed_twice.clone();
                let retried = writers.retried.clone();
                writers.tasks.push(writers.runtime.spawn(async move {
                    let Ok(wire) = Wire::new(&endpoint) else { return };
                    for n in 0_u64.. {
                        if over.load(Ordering::Relaxed) {
                            return;
                        }
                        // A put of one value may be said twice.
                        let key = format!("w/{at}/{writer}/{}", n % 100);
                        let mut done = wire.put(key.as_bytes(), n.to_string().as_bytes(), 0).await.is_ok();
                        if !done {
                            retried.fetch_add(1, Ordering::Relaxed);
                            tokio::time::sleep(Duration::from_millis(10)).await;
                            done = wire.put(key.as_bytes(), n.to_string().as_bytes(), 0).await.is_ok();
                        }
                        if done {
                            acknowledged.lock().expect("no panic while it is held").push(Instant::now());
                        } else {
                            failed.fetch_add(1, Ordering::Relaxed);
                        }
                        tokio::time::sleep(Duration::from_millis(2)).await;
                    }
                }));
            }
        }
        Ok(writers)
    }

    fn count(&self) -> usize {
        self.acknowledged.lock().expect("no panic while it is held").len()
    }

    /// Waits until writes are acknowledged again after a moment.
    fn go_on(&self, after: Instant) -> Result<Duration> {
        let first = || {
            let all = self.acknowledged.lock().expect("no panic while it is held");
            all.iter().rev().take_while(|at| **at > after).last().copied()
        };
        let mut gap = None;
        wait_until(WAIT_MAX, || {
            gap = first();
            gap.is_some()
        });
        Ok(gap.context("no write is acknowledged any more")? - after)
    }

    fn end(mut self) -> Result<(usize, u64, u64)> {
        self.over.store(true, Ordering::Relaxed);
        for task in self.tasks {
            let _ = self.runtime.block_on(task);
        }
        let count = self.acknowledged.lock().expect("no panic while it is held").len();
        println!("{:?}", self.holders.finish(&self.runtime)?.check()?);
        Ok((count, self.retried.load(Ordering::Relaxed), self.failed_twice.load(Ordering::Relaxed)))
    }
}

#[test]
fn writes_continue_after_a_leader_is_killed() -> Verdict {
    Ok(kill_leaders()?)
}

fn kill_leaders() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut dice = Rng::from_env();
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &PACE)?;
    let writers = Writers::start(&three, 2)?;
    let mut gaps = Vec::new();
    for _ in 0..KILLS[form()] {
        std::thread::sleep(Duration::from_millis(300 + dice.below(500)));
        let leader = three.leader()?;
        three.members[leader].kill9()?;
        gaps.push(writers.go_on(Instant::now())?);
        three.members[leader].restart()?;
    }
    let (count, ..) = writers.end()?;
    three.agree(&[0, 1, 2])?;
    gaps.sort();
    let at = |percent: usize| gaps[(gaps.len() - 1) * percent / 100];
    println!(
        "{} leaders killed under load ({count} writes): writes went on after p50 {:?}, p90 {:?}, p99 {:?}, at most {:?}; \
         election timeout {ELECTION:?}",
        gaps.len(),
        at(50),
        at(90),
        at(99),
        at(100)
    );
    Ok(())
}

#[test]
fn a_handover_of_leadership_fails_no_request_beyond_one_retry() -> Verdict {
    Ok(move_leaders()?)
}

fn move_leaders() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &PACE)?;
    let writers = Writers::start(&three, 3)?;
    let mut took = Vec::new();
    let mut interrupted = 0;
    for _ in 0..MOVES[form()] {
        let leader = three.leader()?;
        let heir = (leader + 1) % 3;
        let begun = Instant::now();
        if let Err(error) = three.members[leader].caller()?.move_leader(three.id(heir)?) {
            // An election can come in between, but not often.
            interrupted += 1;
            ensure!(interrupted <= MOVES[form()] / 8, "{interrupted} handovers have failed: {error:#}");
        }
        took.push(begun.elapsed());
        let before = writers.count();
        ensure!(wait_until(WAIT_MAX, || writers.count() > before + 20), "writes have stopped after a handover");
    }
    let (count, retried, failed) = writers.end()?;
    three.agree(&[0, 1, 2])?;
    took.sort();
    let slowest = took[took.len() - 1];
    println!(
        "{} handovers under load: {count} writes, {retried} said twice, {failed} failed; the slowest took {slowest:?}",
        took.len()
    );
    ensure!(failed == 0, "{failed} writes failed even when they were said twice");
    Ok(())
}

#[test]
fn a_member_that_lost_its_disk_is_whole_again_while_the_others_serve() -> Verdict {
    Ok(rebuild()?)
}

fn rebuild() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let flags = [&PACE[..], &ROOMY[..]].concat();
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &flags)?;
    let mib = LOST_MIB[form()];
    let caller = three.members[0].caller()?;
    for n in 0..mib * 4 {
        retry(WAIT_MAX, || caller.put(&format!("lost/{n:06}"), &vec![n as u8; 256 << 10]))?;
    }
    let lost = (three.leader()? + 1) % 3;
    let stays = (lost + 1) % 3;
    let id = format!("{:x}", three.id(lost)?);
    let writers = Writers::start(&three, 2)?;
    three.members[lost].kill9()?;
    std::fs::remove_dir_all(&three.members[lost].setup.data)?;
    let told = |args: &[&str]| {
        let asked = wait_until(WAIT_MAX, || three.etcdctl(stays, args).is_ok_and(|out| out.status.success()));
        ensure!(asked, "etcdctl {args:?} is refused");
        Ok(())
    };
    told(&["member", "remove", &id])?;
    let mut new = three.newcomer(dir.path(), "fresh", &flags)?;
    told(&["member", "add", "fresh", "--peer-urls", &new.peer_url])?;
    let rest = (0..3).filter(|at| *at != lost).map(|at| &three.members[at].setup);
    new.initial_cluster =
        rest.chain([&new]).map(|s| format!("{}={}", s.name, s.peer_url)).collect::<Vec<_>>().join(",");
    // The new member may ask either of the others for the membership.
    three.etcdctl_ok(3 - lost - stays, &["get", "any"])?;
    let before = writers.count();
    ensure!(wait_until(WAIT_MAX, || writers.count() > before + 20), "writes have stopped without the new member");

    let begun = Instant::now();
    let before = writers.count();
    // It serves once it is whole, so nothing but that is waited for.
    three.members[lost] = new.spawn()?;
    // It is whole when what it has applied is what the others had applied a moment ago.
    let applied = |at: usize| Ok::<_, anyhow::Error>(three.status(at)?["raftAppliedIndex"].as_u64().unwrap_or(0));
    let caught_up = || applied(stays).and_then(|target| Ok(applied(lost)? >= target));
    let whole = wait_until(REBUILD_LIMIT, || caught_up().is_ok_and(|caught_up| caught_up));
    let took = begun.elapsed();
    let served = writers.count() - before;
    let (_, _, failed) = writers.end()?;
    println!("{mib} MiB: whole again after {took:?}, while {served} writes were served, {failed} failed");
    ensure!(whole, "{took:?}\n{}", three.members[lost].log_tail(10));
    ensure!(served > 20, "only {served} writes were served meanwhile");
    three.agree(&[0, 1, 2])?;
    Ok(())
}
