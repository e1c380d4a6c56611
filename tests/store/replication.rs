//! Replication when disks are slow or full, and when requests are large. Slow networks are in `cluster_faults.rs`.

use std::path::Path;
use std::thread::{scope, sleep};
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use eyrie_api::pb::{self, compare, kv_client::KvClient, maintenance_client::MaintenanceClient};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::{Caller, put_op, range_op, retry};
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::wait_until;
use eyrie_tests::small_disk::SmallDisk;
use eyrie_tests::store::{Setup, Store};
use eyrie_tests::verdict::Verdict;
use tonic::Request;

/// The leader stays while its disk or the machine is slow for seconds.
const PATIENT: &str = "--election-timeout=3000";
/// For what takes a few seconds on an idle machine.
const TIMEOUT: Duration = Duration::from_secs(60);
const MIB: usize = 1 << 20;

#[test]
fn a_restarted_follower_gives_no_client_the_response_to_an_earlier_request() -> Verdict {
    let dir = tempfile::tempdir()?;
    let (mut cluster, machine) = Cluster::start_with_machine(dir.path(), 0, &[PATIENT])?;
    cluster.move_leader_to(0)?;
    // Both processes of the follower forward the same number of requests before the one that counts.
    cluster.members[1].restart()?;
    let leader = cluster.members[0].caller()?;
    let before_restart = cluster.members[1].caller()?;
    let after_restart = cluster.members[1].caller()?;
    // A write that all have applied, so that no earlier one is left for the slow disk.
    leader.put("other", b"")?;
    before_restart.get("other")?;

    // While one write waits for the leader's disk, the next ones wait in its queue. After six seconds it would hand over.
    machine.slow_sync(Duration::from_millis(5_500))?;
    let response = scope(|scope| {
        scope.spawn(|| leader.put("other", b""));
        sleep(Duration::from_millis(300));
        scope.spawn(|| create_lock(&before_restart, "first"));
        sleep(Duration::from_millis(300));

        cluster.members[1].kill9()?;
        cluster.members[1].spawn_again()?;
        retry(TIMEOUT, || after_restart.status())?;
        machine.slow_sync(Duration::ZERO)?;
        anyhow::Ok(create_lock(&after_restart, "second"))
    })?;

    let owner = retry(TIMEOUT, || leader.get("lock"))?;
    println!("the second client got {response:?}");
    // An error promises nothing.
    if let Ok(has_lock) = response {
        assert_eq!(has_lock, owner.as_deref() == Some(b"second"), "the lock is {:?}", owner.map(String::from_utf8));
    }
    Ok(())
}

#[test]
fn a_member_that_is_asked_to_lead_while_it_installs_a_snapshot_keeps_running() -> Verdict {
    let dir = tempfile::tempdir()?;
    let (mut cluster, machine) = Cluster::start_with_machine(dir.path(), 2, &[])?;
    cluster.move_leader_to(0)?;
    let target_id = cluster.id(2)?;
    cluster.members[2].stop()?;
    let leader = cluster.members[0].caller()?;
    // More bytes than the leader keeps for a follower.
    for key in 0..80 {
        retry(TIMEOUT, || leader.put(&format!("key/{key}"), &vec![b'x'; MIB]))?;
    }

    let follower = &mut cluster.members[2];
    follower.spawn_again()?;
    follower.wait_for_log("receiving a snapshot", TIMEOUT)?;
    machine.slow_sync(Duration::from_millis(300))?;
    wait_until(TIMEOUT, || {
        let mut request = Request::new(pb::MoveLeaderRequest { target_id });
        request.set_timeout(Duration::from_millis(100));
        let _ = leader.call(|channel| async { MaintenanceClient::new(channel).move_leader(request).await });
        !follower.is_running() || follower.log_tail(usize::MAX).contains("installed the snapshot")
    });
    machine.slow_sync(Duration::ZERO)?;

    follower.wait_ready()?;
    follower.wait_for_log("installed the snapshot", TIMEOUT)?;
    cluster.move_leader_to(2)?;
    cluster.agree(&[0, 1, 2])?;
    Ok(())
}

#[test]
fn followers_do_not_build_the_response_to_a_transaction() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[PATIENT])?;
    cluster.move_leader_to(0)?;
    let leader = cluster.members[0].caller()?;
    let follower = cluster.members[1].caller()?;
    for part in 0..10 {
        let success: Vec<_> = (0..100).map(|key| put_op(&format!("k/{part}/{key}"), &[b'x'; 10_000])).collect();
        retry(TIMEOUT, || leader.txn(pb::TxnRequest { success: success.clone(), ..Default::default() }))?;
    }
    // Only values in the tables are copied into a response.
    cluster.etcdctl_ok(1, &["defrag", "--command-timeout=60s"])?;
    let before = peak_memory_mib(&cluster.members[1])?;

    // The response has 200 MB. Whether it reaches the client in time does not matter.
    let mut success = vec![range_op("k/", "k0"); 20];
    success.push(put_op("written", b""));
    let response = leader.txn(pb::TxnRequest { success, ..Default::default() }).map(drop);
    retry(TIMEOUT, || follower.get("written")?.with_context(|| format!("not applied: {response:?}")))?;

    let after = peak_memory_mib(&cluster.members[1])?;
    assert!(after < before + 100, "a follower's peak memory rose from {before} to {after} MiB");
    Ok(())
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_catches_up_later() -> Verdict {
    let dir = tempfile::tempdir()?;
    let program = Program::under_test()?;
    let disk = SmallDisk::mount(&dir.path().join("disk"), 400)?;
    let mut setups = Cluster::setups(&program, dir.path(), 3, &[])?;
    setups[0].data = disk.path().join("data");
    let mut cluster = Cluster::of(&program, &setups)?;
    cluster.move_leader_to(0)?;
    let follower = cluster.members[1].caller()?;

    // More than the space that the log has allocated in advance.
    disk.fill()?;
    for _ in 0..70 {
        retry(TIMEOUT, || follower.put("key", &vec![b'x'; MIB])).context("two of three members have space")?;
    }
    assert_ne!(cluster.leader()?, 0, "the member with the full disk leads");

    disk.free()?;
    retry(TIMEOUT, || cluster.members[0].caller()?.put("key", b"small"))?;
    cluster.agree(&[0, 1, 2])?;
    Ok(())
}

#[test]
fn a_member_with_a_full_disk_is_unhealthy_but_still_counts_for_reads() -> Verdict {
    let dir = tempfile::tempdir()?;
    let program = Program::under_test()?;
    let disk = SmallDisk::mount(&dir.path().join("disk"), 400)?;
    let mut setups = Cluster::setups(&program, dir.path(), 3, &["--strict-reconfig-check=false"])?;
    setups[0].data = disk.path().join("data");
    let mut cluster = Cluster::of(&program, &setups)?;
    disk.fill()?;
    expect_health(&cluster.members[0], "DISK FULL")?;

    // It cannot store the new member's address, and then has to connect again.
    retry(TIMEOUT, || {
        cluster.etcdctl_ok(1, &["member", "add", "added", "--learner", "--peer-urls=http://127.0.0.1:1"])
    })?;
    cluster.members[2].stop()?;
    cluster.members[2].restart()?;
    cluster.members[1].stop()?;
    retry(TIMEOUT, || cluster.members[2].caller()?.get("key"))?;

    disk.free()?;
    Ok(expect_health(&cluster.members[0], "\"true\"")?)
}

#[test]
fn health_is_false_while_reads_succeed_and_writes_do_not() -> Verdict {
    let dir = tempfile::tempdir()?;
    let (mut cluster, machine) = Cluster::start_with_machine(dir.path(), 1, &[PATIENT])?;
    cluster.move_leader_to(0)?;
    cluster.members[2].kill9()?;
    let leader = cluster.members[0].caller()?;

    machine.slow_sync(Duration::from_secs(20))?;
    scope(|scope| {
        scope.spawn(|| leader.put("key", b""));
        expect_health(&cluster.members[0], "WRITE ERROR")?;
        machine.slow_sync(Duration::ZERO)
    })?;
    Ok(expect_health(&cluster.members[0], "\"true\"")?)
}

#[test]
fn a_value_near_a_raised_request_limit_is_replicated() -> Verdict {
    let dir = tempfile::tempdir()?;
    let flags = [PATIENT, "--max-request-bytes=52428800"];
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &flags)?;
    cluster.move_leader_to(0)?;
    let value = vec![b'x'; 48 * MIB];

    // Through a follower, so that it is forwarded as well as replicated.
    let follower = cluster.members[1].caller()?;
    retry(TIMEOUT, || follower.put("large", &value)).context("the large value")?;

    for member in &cluster.members {
        let caller = member.caller()?;
        retry(TIMEOUT, || caller.put("small", b"")).context("a small value after the large one")?;
        assert!(caller.get_local("large")?.as_ref() == Some(&value), "{} lacks the value", member.setup.name);
    }
    Ok(())
}

#[test]
fn the_log_is_truncated_when_all_entries_are_large() -> Verdict {
    const WRITERS: usize = 20;
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let caller = store.caller()?;

    // 18,000 entries of 20 KiB are 350 MiB.
    let write = || (0..300).try_for_each(|_| retry(TIMEOUT, || caller.put("key", &[b'x'; 20 << 10])));
    for _ in 0..3 {
        scope(|scope| {
            let writers: Vec<_> = (0..WRITERS).map(|_| scope.spawn(write)).collect();
            writers.into_iter().try_for_each(|writer| writer.join().map_err(|_| anyhow!("a writer panicked"))?)
        })?;
        let compaction = pb::CompactionRequest { revision: store.revision()?, physical: true };
        caller.call(|channel| async move { KvClient::new(channel).compact(compaction).await })?;
    }

    // 4,000 of these entries, and two segments.
    let is_truncated = wait_until(TIMEOUT, || log_size_mib(&store.setup.data).is_ok_and(|size| size < 260));
    assert!(is_truncated, "the log has {} MiB", log_size_mib(&store.setup.data)?);
    Ok(())
}

/// Creates the key `lock` if it does not exist, and returns whether it did.
fn create_lock(caller: &Caller, owner: &str) -> Result<bool> {
    let is_absent = pb::Compare {
        result: compare::CompareResult::Equal.into(),
        target: compare::CompareTarget::Create.into(),
        key: "lock".into(),
        target_union: Some(compare::TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let success = vec![put_op("lock", owner.as_bytes())];
    Ok(caller.txn(pb::TxnRequest { compare: vec![is_absent], success, failure: vec![] })?.succeeded)
}

fn peak_memory_mib(store: &Store) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", store.pid()))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).context("VmHWM")?;
    Ok(line.trim_end_matches("kB").trim().parse::<u64>()? / 1024)
}

fn log_size_mib(data: &Path) -> Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(data.join("wal"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "wal") {
            bytes += path.metadata()?.len();
        }
    }
    Ok(bytes >> 20)
}

/// Waits until `/health` contains this text.
fn expect_health(member: &Store, text: &str) -> Result<()> {
    retry(TIMEOUT, || {
        let url = format!("http://{}/health", member.endpoint());
        let page = String::from_utf8(std::process::Command::new("curl").args(["-sm", "20", &url]).output()?.stdout)?;
        if page.contains(text) { Ok(()) } else { Err(anyhow!("/health says {page} instead of {text}")) }
    })
}
