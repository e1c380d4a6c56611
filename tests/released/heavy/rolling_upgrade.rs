//! Members of the newest release and of the present program in one cluster, and the way back, under the load of the fault tests.
//!
//! That release is built once from this repository's history; `EYRIE_EARLIER` names another program for it.

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::history::record::{Recorder, Workload};
use eyrie_tests::load::Rng;
use eyrie_tests::place::Place;
use eyrie_tests::verdict::Verdict;

/// Shorter than the test, so that leases outlive their TTL under leaders of both releases. It leaves time for a restart of
/// the earlier release, whose build is not optimized.
const LEASE_TTL_SECS: i64 = 15;

#[test]
fn an_upgrade_and_its_rollback_lose_no_write_and_no_lease() -> Verdict {
    let earlier = Program::earlier()?;
    let new = Program::under_test()?;
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&earlier, dir.path(), 3, &[])?;

    let seed = Rng::from_env().below(u64::MAX);
    let workload = Workload { seed, asks_progress: true, lease_ttl_secs: LEASE_TTL_SECS };
    let recorder = Recorder::start(cluster.endpoints(), Place::Host.runtime()?, workload);
    recorder.holders().wait_for_progress()?;

    // One member is taken back before the upgrade is complete, and all of them after it.
    let upgrade = [(0, &new), (1, &new), (1, &earlier), (1, &new), (2, &new)];
    let rollback = [(0, &earlier), (1, &earlier), (2, &earlier)];
    for (step, (member, program)) in upgrade.into_iter().chain(rollback).enumerate() {
        replace_program(&mut cluster, member, program)
            // So each release leads the other, and the next step often stops the leader.
            .and_then(|()| serve_under_leader(&mut cluster, &recorder, member))
            .and_then(|()| serve_under_leader(&mut cluster, &recorder, (member + 1) % 3))
            .with_context(|| format!("step {step}\n{}", cluster.logs()))?;
    }

    let (history, _) = recorder.finish(cluster.endpoints())?;
    let checked = history.check().with_context(|| cluster.logs())?;
    println!("{checked:?}");
    assert_eq!(checked.sessions.lost, 0, "leases that were renewed have expired");
    Ok(())
}

fn replace_program(cluster: &mut Cluster, member: usize, program: &Program) -> Result<()> {
    let store = &mut cluster.members[member];
    store.stop()?;
    store.setup.program = program.clone();
    store.restart()
}

/// Makes a member the leader, and waits until every member serves writes and renewals, and locks change hands.
fn serve_under_leader(cluster: &mut Cluster, recorder: &Recorder, leader: usize) -> Result<()> {
    cluster.move_leader_to(leader)?;

    for member in 0..3 {
        // A lease without keys changes no revision, so the recorded history stays complete.
        let granted = cluster.etcdctl_ok(member, &["lease", "grant", "600"])?;
        let lease = granted.split_whitespace().nth(1).context("a lease ID")?;
        let renewed = cluster.etcdctl_ok(member, &["lease", "keep-alive", "--once", lease])?;
        ensure!(renewed.contains("TTL(600)"), "member {member}: {renewed}");
    }
    recorder.holders().wait_for_progress()
}
