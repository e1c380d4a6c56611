//! A lease never ends before the time that its last renewal promised.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_api::pb;
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::{Caller, delete_op, put_op, retry};
use eyrie_tests::cluster::Cluster;
use eyrie_tests::etcd_files::Database;
use eyrie_tests::history::holders::Holders;
use eyrie_tests::place::Place;
use eyrie_tests::store::Setup;
use eyrie_tests::verdict::Verdict;

/// For what takes a moment on an idle machine.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The shortest TTL that the default election timeout allows.
const SHORT_TTL_SECS: i64 = 2;
/// The TTL of the leases with a checkpoint, and the remaining time that it records.
const LONG_TTL_SECS: i64 = 610;
const CHECKPOINT_SECS: i64 = 309;
/// Keys that one transaction creates, and the transactions before each change of leader.
const KEYS_PER_TXN: usize = 5_000;
const TXNS_PER_CHANGE: usize = 8;

/// Followers see no renewals. A new leader that still applies earlier entries must not act on its old deadlines.
#[test]
fn a_busy_new_leader_revokes_no_live_lease() -> Verdict {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &["--max-txn-ops=5000"])?;
    let runtime = Place::Host.runtime()?;
    let mut holders = Holders::start(cluster.endpoints(), &runtime, SHORT_TTL_SECS);
    holders.wait_for_progress()?;

    for _ in 0..4 {
        let leader = cluster.leader()?;
        let caller = cluster.members[leader].caller()?;
        let successor = cluster.id((leader + 1) % 3)?;
        create_many_keys(&caller);
        // Until the successor's own deadlines have passed.
        std::thread::sleep(Duration::from_secs(SHORT_TTL_SECS as u64));

        // Either call can fail if the other wins, which is harmless here.
        std::thread::scope(|scope| {
            let delete = pb::TxnRequest { success: vec![delete_op("bulk/", "bulk0")], ..Default::default() };
            scope.spawn(|| caller.txn(delete));
            std::thread::sleep(Duration::from_millis(10));
            let _ = caller.move_leader(successor);
        });
        holders.wait_for_progress()?;
    }

    println!("{:?}", holders.finish(&runtime)?.check()?);
    Ok(())
}

#[test]
fn a_renewal_outlasts_an_older_checkpoint_across_a_change_of_leader_and_a_restart() -> Verdict {
    let dir = tempfile::tempdir()?;
    let program = Program::under_test()?;
    // The first checkpoint is taken after five minutes, so the store begins with a snapshot that has one.
    let snapshot = dir.path().join("snapshot.db");
    std::fs::write(&snapshot, snapshot_with_checkpoints(&[1, 2]))?;
    let setups = Cluster::setups(&program, dir.path(), 3, &[])?;
    setups.iter().try_for_each(|setup| setup.restore(&snapshot))?;
    let mut cluster = Cluster::of(&program, &setups)?;

    cluster.move_leader_to(0)?;
    renew_checkpointed_lease(&cluster, 1, 1)?;
    cluster.move_leader_to(2)?;
    expect_renewed_ttl(&cluster, 1).context("after a change of leader")?;

    renew_checkpointed_lease(&cluster, 2, 2)?;
    cluster.members.iter_mut().try_for_each(|member| member.kill9())?;
    let cluster = Cluster::of(&program, &setups)?;
    expect_renewed_ttl(&cluster, 2).context("after a crash of all members")?;
    Ok(())
}

/// A test of the holders themselves: another client does what a faulty store would do.
#[test]
fn holders_notice_a_second_holder_and_an_early_expiry() -> Verdict {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let runtime = Place::Host.runtime()?;
    let holders = Holders::start(vec![store.endpoint()], &runtime, LONG_TTL_SECS);
    let expect_failure = |message: &str| {
        let outcome = holders.recorded().check();
        ensure!(outcome.as_ref().is_err_and(|error| error.to_string().contains(message)), "{outcome:?}");
        Ok(())
    };
    let find_holder = || holders.recorded().tenures.into_iter().find(|tenure| tenure.name == "LockThroughout");
    let lease = retry(TIMEOUT, || find_holder().context("the lock has no holder"))?.lease;
    holders.recorded().check()?;

    store.etcdctl_ok(&["del", &format!("h0/LockThroughout/{lease:x}")])?;
    retry(TIMEOUT, || expect_failure("two holders of LockThroughout"))?;

    store.etcdctl_ok(&["lease", "revoke", &format!("{lease:x}")])?;
    retry(TIMEOUT, || expect_failure("early expiry"))?;
    Ok(())
}

fn create_many_keys(caller: &Caller) {
    for txn in 0..TXNS_PER_CHANGE {
        let success = (0..KEYS_PER_TXN).map(|key| put_op(&format!("bulk/{txn}/{key}"), b"")).collect();
        // Fewer keys only make the new leader less busy.
        let _ = caller.txn(pb::TxnRequest { success, ..Default::default() });
    }
}

fn snapshot_with_checkpoints(leases: &[i64]) -> Vec<u8> {
    let mut database = Database::etcd_3_5();
    for id in leases {
        // etcd's record of a lease: ID, TTL and remaining TTL.
        let mut record = Vec::new();
        for (tag, value) in [(1, *id), (2, LONG_TTL_SECS), (3, CHECKPOINT_SECS)] {
            prost::encoding::int64::encode(tag, &value, &mut record);
        }
        database.set("lease", &id.to_be_bytes(), &record);
    }
    database.snapshot()
}

fn renew_checkpointed_lease(cluster: &Cluster, member: usize, lease: i64) -> Result<()> {
    let before = retry(TIMEOUT, || cluster.members[member].caller()?.remaining_ttl_secs(lease))?;
    ensure!((1..CHECKPOINT_SECS + 30).contains(&before), "the checkpoint is not in effect: {before} s remain");

    let renewed = cluster.etcdctl_ok(member, &["lease", "keep-alive", "--once", &format!("{lease:x}")])?;
    ensure!(renewed.contains(&format!("TTL({LONG_TTL_SECS})")), "{renewed}");
    Ok(())
}

fn expect_renewed_ttl(cluster: &Cluster, lease: i64) -> Result<()> {
    let remaining = retry(TIMEOUT, || cluster.members[0].caller()?.remaining_ttl_secs(lease))?;
    ensure!(remaining > LONG_TTL_SECS - 120, "{remaining} s remain of a renewal for {LONG_TTL_SECS} s");
    Ok(())
}
