//! A log whose disk is slow: heartbeats go on, nobody is elected without need, and a leader whose disk hangs gives way. A single
//! member goes on with everything but writes.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::Setup;
use eyrie_tests::verdict::Verdict;
use rustix::process::{Pid, Signal, kill_process};

/// Each sync of the log takes this long: more than one election timeout, and less than two.
const SLOW: Duration = Duration::from_secs(7);
/// Longer than any client waits, so a write that succeeds has not needed that disk.
const HANGING: Duration = Duration::from_secs(600);
/// A member takes a thread for blocked once it has been in one call for half a second.
const STALLED_AFTER: Duration = Duration::from_millis(600);
/// A busy machine alone causes no election.
const PACE: [&str; 4] = ["--heartbeat-interval", "100", "--election-timeout", "5000"];
const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn a_leader_with_a_slow_disk_stays_the_leader() -> Verdict {
    Ok(slow(SLOW, true)?)
}

#[test]
fn a_leader_with_a_stalled_disk_transfers_leadership() -> Verdict {
    Ok(slow(HANGING, false)?)
}

#[test]
fn a_single_member_whose_disk_hangs_answers_readers() -> Verdict {
    Ok(hanging()?)
}

/// Every `fdatasync` of a running member takes so long, until this is dropped.
struct Slowed(Child);

impl Slowed {
    fn new(pid: u32, by: Duration) -> Result<Slowed> {
        let inject = format!("inject=fdatasync:delay_exit={}", by.as_micros());
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync", "-e", &inject, "-p", &pid.to_string()]);
        let child = strace.stdin(Stdio::null()).stderr(Stdio::null()).spawn().context("start strace")?;
        // It is attached when every thread of the member says that it is traced.
        let traced = || {
            let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
            threads.all(|thread| {
                let status = std::fs::read_to_string(thread.path().join("status")).unwrap_or_default();
                status.lines().any(|line| line.starts_with("TracerPid:") && !line.ends_with("\t0"))
            })
        };
        ensure!(wait_until(LIMIT, traced), "strace does not attach");
        Ok(Slowed(child))
    }
}

impl Drop for Slowed {
    fn drop(&mut self) {
        if let Some(pid) = Pid::from_raw(self.0.id() as i32) {
            let _ = kill_process(pid, Signal::TERM);
        }
        let _ = self.0.wait();
    }
}

fn slow(by: Duration, leads_on: bool) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut three = Cluster::start(&Program::under_test()?, dir.path(), 3, &PACE)?;
    three.etcdctl_ok(0, &["put", "before", "value"])?;
    let leader = three.leader()?;
    let other = (leader + 1) % 3;
    let third = (leader + 2) % 3;
    // A follower with a slow disk costs the others nothing.
    let slowed = Slowed::new(three.members[third].pid(), HANGING)?;
    for number in 0..5 {
        three.etcdctl_ok(other, &["put", &format!("beside/{number}"), "value"])?;
    }
    drop(slowed);

    let before = three.status(other)?["raftTerm"].as_u64();
    let slowed = Slowed::new(three.members[leader].pid(), by)?;
    let begun = Instant::now();
    if leads_on {
        let mut writes = 0;
        while writes < 3 || begun.elapsed() < 3 * SLOW {
            three.etcdctl_ok(other, &["put", "through the slow one", &writes.to_string()])?;
            writes += 1;
        }
        ensure!(three.status(other)?["raftTerm"].as_u64() == before, "there was an election");
        ensure!(three.leader()? == leader, "the leader has changed");
    } else {
        let own = three.status(leader)?["header"]["member_id"].clone();
        let gave_way = wait_until(LIMIT, || {
            let _ = three.etcdctl(other, &["put", "goes", "on", "--command-timeout=1s"]);
            three.status(other).is_ok_and(|status| status["leader"] != own && status["leader"].as_u64() > Some(0))
        });
        ensure!(gave_way, "it still leads after {:?}", begun.elapsed());
        println!("another one leads after {:?}", begun.elapsed());
        for number in 0..5 {
            three.etcdctl_ok(other, &["put", &format!("after/{number}"), "value"])?;
        }
        three.members[leader].wait_for_log("does not respond", LIMIT)?;
    }
    drop(slowed);
    three.agree(&[0, 1, 2])?;
    Ok(())
}

/// The write blocks one of the threads that serve clients. New connections must not go to that thread.
fn hanging() -> Result<()> {
    ensure!(std::thread::available_parallelism()?.get() >= 2, "this test needs two cores, for two client threads");
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    store.etcdctl_ok(&["put", "before", "value"])?;
    let slowed = Slowed::new(store.pid(), HANGING)?;
    std::thread::scope(|threads| -> Result<()> {
        let writing = threads.spawn(|| store.etcdctl_ok(&["put", "during", "value", "--command-timeout=60s"]));
        ensure!(wait_until(LIMIT, || is_syncing_log(store.pid())), "the write does not reach the disk");
        std::thread::sleep(STALLED_AFTER);
        for number in 0..6 {
            let read = store.etcdctl_ok(&["get", "before", "--print-value-only", "--command-timeout=30s"])?;
            ensure!(read.trim() == "value", "read {number}: {read}");
        }
        ensure!(!writing.is_finished(), "the disk did not hang");
        drop(slowed);
        writing.join().map_err(|_| anyhow::anyhow!("the writer panicked"))??;
        Ok(())
    })?;
    ensure!(store.etcdctl_ok(&["get", "during", "--print-value-only"])?.trim() == "value");
    Ok(())
}

/// Whether a thread of the process is inside `fdatasync` of a file of the log.
fn is_syncing_log(pid: u32) -> bool {
    let fdatasync = if cfg!(target_arch = "x86_64") { "75 0x" } else { "83 0x" };
    let synced_file = |thread: std::fs::DirEntry| {
        let call = std::fs::read_to_string(thread.path().join("syscall")).ok()?;
        let descriptor = u32::from_str_radix(call.strip_prefix(fdatasync)?.split(' ').next()?, 16).ok()?;
        std::fs::read_link(format!("/proc/{pid}/fd/{descriptor}")).ok()
    };
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    threads.filter_map(synced_file).any(|file| file.extension().is_some_and(|extension| extension == "wal"))
}
