//! Clients of one name never get two stores, nor the data of a member that is not a part of theirs.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::store::{Setup, Store};

use crate::store::etcd_format::save;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn old_volumes_do_not_serve_beside_a_restored_store_also_after_its_restart() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    cluster.etcdctl_ok(0, &["put", "collection", "1"])?;
    let snapshot = save(&cluster.members[0], dir.path())?;
    cluster.etcdctl_ok(0, &["put", "only", "in the old store"])?;
    cluster.members.iter_mut().try_for_each(|member| member.stop().map(drop))?;

    let first = cluster.members[0].setup.clone();
    let alone = Setup { data: dir.path().join("restored"), initial_cluster: format!("m0={}", first.peer_url), ..first };
    alone.restore(snapshot.as_ref())?;
    let mut restored = alone.start()?;
    for member in &mut cluster.members[1..] {
        member.spawn_again()?;
        member.wait_for_log("another store runs at an address of this cluster", LIMIT)?;
    }

    // they have a leader meanwhile
    retry(LIMIT, || {
        (cluster.members[1].caller()?.status()?.leader != 0).then_some(()).ok_or_else(|| anyhow::anyhow!("no leader"))
    })?;
    let old = &cluster.members[1];
    ensure!(old.caller()?.put("a", b"1").is_err() && old.caller()?.get("only").is_err());
    ensure!(old.setup.place.get(&format!("http://{}/readyz", old.endpoint())).is_none_or(|page| page != "ok\n"));
    ensure!(old.caller()?.get_local("only")?.is_some(), "the operator cannot look at its data");

    let report = run_doctor(old)?;
    ensure!(report.contains("rival-store") && report.contains(&alone.peer_url), "{report}");

    restored.stop()?;
    retry(LIMIT, || old.caller()?.put("a", b"1"))?;

    restored.spawn_again()?;
    retry(LIMIT, || {
        ensure!(old.caller()?.put("a", b"2").is_err(), "the old store still serves");
        restored.caller()?.put("a", b"2")
    })
}

#[test]
fn old_volumes_that_start_first_after_a_power_cut_yield_to_the_restored_store() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    cluster.etcdctl_ok(0, &["put", "collection", "1"])?;
    let snapshot = save(&cluster.members[0], dir.path())?;
    cluster.members.iter_mut().try_for_each(|member| member.stop().map(drop))?;

    let first = cluster.members[0].setup.clone();
    let alone = Setup { data: dir.path().join("restored"), initial_cluster: format!("m0={}", first.peer_url), ..first };
    alone.restore(snapshot.as_ref())?;
    let mut restored = alone.start()?;
    let old = &mut cluster.members[1..];

    restored.caller()?.put("later", b"1")?;
    restored.stop()?;
    old.iter_mut().try_for_each(Store::spawn_again)?;
    old.iter().try_for_each(|member| retry(LIMIT, || member.caller()?.put("a", b"1")))?;

    restored.spawn_again()?;
    retry(LIMIT, || {
        for member in old.iter() {
            ensure!(member.caller()?.put("a", b"2").is_err(), "the old store still serves");
        }
        restored.caller()?.put("a", b"2")
    })
}

#[test]
fn a_member_on_an_old_copy_of_its_volume_is_replaced() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    cluster.move_leader_to(0)?;
    let data = cluster.members[2].setup.data.clone();
    let copy = dir.path().join("copy");
    let id = cluster.id(2)?;
    cluster.members[2].stop()?;
    ensure!(Command::new("cp").arg("-a").arg(&data).arg(&copy).status()?.success());
    cluster.members[2].restart()?;
    cluster.etcdctl_ok(2, &["put", "later", "1"])?;

    cluster.members[2].stop()?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&copy, &data)?;
    cluster.members[2].spawn_again()?;
    cluster.members[2].wait_for_log("its data directory is an old copy", LIMIT)?;
    retry(2 * LIMIT, || {
        ensure!(cluster.members[2].caller()?.get("later")?.is_some() && cluster.id(2)? != id);
        Ok(())
    })?;
    ensure!(!cluster.members[2].log_tail(usize::MAX).contains("panicked"));
    Ok(())
}

#[test]
fn a_member_with_writes_that_its_leader_has_lost_stops_and_keeps_them() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    let data = cluster.members[1].setup.data.clone();
    let copy = dir.path().join("copy");
    cluster.members[1..].iter_mut().try_for_each(Store::kill9)?;
    ensure!(Command::new("cp").arg("-a").arg(&data).arg(&copy).status()?.success());
    cluster.members[1].restart()?;
    (0..10).try_for_each(|number| {
        retry(LIMIT, || cluster.members[0].caller()?.put(&format!("acknowledged{number}"), b"1"))
    })?;

    // the old copy and the member that was away elect a leader
    let old_term = cluster.members[0].caller()?.status()?.raft_term;
    cluster.members[..2].iter_mut().try_for_each(|member| member.stop().map(drop))?;
    std::fs::remove_dir_all(&data)?;
    std::fs::rename(&copy, &data)?;
    cluster.members[1..].iter_mut().try_for_each(Store::spawn_again)?;
    retry(LIMIT, || cluster.members[1].caller()?.get("acknowledged9"))?;

    // with a term as high as theirs, the member could win the next election instead
    let ids = [cluster.id(1)?, cluster.id(2)?];
    retry(LIMIT, || {
        let status = cluster.members[1].caller()?.status()?;
        if status.raft_term > old_term + 2 {
            return cluster.members[1].caller()?.put("new", b"1");
        }
        let leader = usize::from(status.leader == ids[1]);
        cluster.members[1 + leader].caller()?.move_leader(ids[1 - leader])?;
        anyhow::bail!("their term is {}", status.raft_term)
    })?;

    let setup = cluster.members[0].setup.clone();
    let (status, log) = setup.run_to_end(LIMIT)?;
    ensure!(!status.success() && log.contains("acknowledged writes that are missing on the leader"), "{log}");
    cluster.members[1..].iter_mut().try_for_each(Store::kill9)?;
    ensure!(setup.flags(&["--force-new-cluster"]).start()?.caller()?.get("acknowledged9")?.is_some());
    Ok(())
}

#[test]
fn a_restored_store_does_not_serve_at_the_address_of_a_member_of_a_running_one() -> Result<()> {
    let dir = tempfile::tempdir()?;
    for (name, program) in [("eyrie", Program::under_test()?), ("etcd", Program::upstream()?)] {
        let mut cluster = Cluster::start(&program, &dir.path().join(name), 3, &[])?;
        cluster.etcdctl_ok(0, &["put", "collection", "1"])?;
        let snapshot = save(&cluster.members[0], &dir.path().join(name))?;
        cluster.members[0].stop()?;

        // it does not list the others, which call it
        let first = cluster.members[0].setup.clone();
        let data = dir.path().join(name).join("restored");
        let initial_cluster = format!("m0={}", first.peer_url);
        let alone = Setup { data, initial_cluster, program: Program::under_test()?, ..first };
        alone.restore(snapshot.as_ref())?;
        let restored = alone.spawn()?;
        restored.wait_for_log("another store runs at an address of this cluster", LIMIT)?;
        ensure!(restored.caller()?.put("a", b"1").is_err());
        retry(LIMIT, || cluster.members[1].caller()?.put("a", b"1"))?;
    }
    Ok(())
}

#[test]
fn an_empty_store_yields_to_an_etcd_only_at_the_address_of_a_present_member() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let etcd = Cluster::start(&Program::upstream()?, &dir.path().join("etcd"), 1, &[])?;
    let url = &etcd.members[0].setup.peer_url;
    let mut own = Cluster::start(&Program::under_test()?, &dir.path().join("own"), 1, &[])?.members.remove(0);
    own.stop()?;
    own.setup.initial_cluster += &format!(",stale={url}");
    own.restart()?;

    let added = own.etcdctl_ok(&["member", "add", "stale", "--learner", "--peer-urls", url])?;
    own.stop()?;
    own.spawn_again()?;
    own.wait_for_log("another store runs at an address of this cluster", LIMIT)?;
    ensure!(own.caller()?.put("a", b"1").is_err());

    let id = added.split_whitespace().nth(1).context("an ID")?;
    retry(LIMIT, || own.etcdctl_ok(&["member", "list"]))?;
    retry(LIMIT, || own.etcdctl_ok(&["member", "remove", id]))?;
    retry(LIMIT, || own.caller()?.put("a", b"1"))
}

#[test]
fn a_forgotten_etcd_without_a_quorum_is_named_and_stops_nothing() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut etcd = Cluster::start(&Program::upstream()?, dir.path(), 3, &[])?;
    etcd.members[..2].iter_mut().try_for_each(Store::kill9)?;

    let first = etcd.members[0].setup.clone();
    let initial_cluster = format!("m0={}", first.peer_url);
    let own =
        Setup { data: dir.path().join("own"), initial_cluster, program: Program::under_test()?, ..first }.start()?;
    own.wait_for_log("a member of another store shares an address", LIMIT)?;
    own.caller()?.put("a", b"1")?;

    retry(LIMIT, || {
        let report = run_doctor(&own)?;
        ensure!(report.contains("other-store") && report.contains(&etcd.members[2].setup.peer_url), "{report}");
        Ok(())
    })
}

#[test]
fn forgotten_etcds_with_a_quorum_do_not_stop_their_successor_at_its_restart() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut etcd = Cluster::start(&Program::upstream()?, dir.path(), 3, &[])?;
    etcd.members.iter_mut().try_for_each(Store::kill9)?;

    let first = etcd.members[0].setup.clone();
    let initial_cluster = format!("m0={}", first.peer_url);
    let mut own =
        Setup { data: dir.path().join("own"), initial_cluster, program: Program::under_test()?, ..first }.start()?;
    own.caller()?.put("collection", b"1")?;
    own.stop()?;
    etcd.members[1..].iter_mut().try_for_each(Store::spawn_again)?;
    retry(LIMIT, || etcd.members[1].caller()?.put("a", b"1"))?;

    own.restart()?;
    own.wait_for_log("a member of another store shares an address", LIMIT)?;
    own.caller()?.put("a", b"1")
}

#[test]
fn a_member_that_has_founded_an_empty_store_stays_blocked_although_it_restarts_first() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    cluster.etcdctl_ok(0, &["put", "collection", "1"])?;
    cluster.members[2].kill9()?;
    let lost = cluster.members[2].setup.clone();
    let alone = Setup { data: dir.path().join("empty"), initial_cluster: format!("m2={}", lost.peer_url), ..lost };
    let mut empty = alone.spawn()?;
    retry(LIMIT, || {
        std::fs::read_to_string(alone.data.join("peers"))?.contains("yields_to").then_some(()).context("no rival")
    })?;

    cluster.members[..2].iter_mut().try_for_each(Store::kill9)?;
    empty.kill9()?;
    empty.spawn_again()?;
    retry(LIMIT, || empty.caller()?.status())?;
    ensure!(empty.caller()?.get("collection").is_err());

    cluster.members[..2].iter_mut().try_for_each(Store::spawn_again)?;
    cluster.members[..2].iter().try_for_each(|member| retry(LIMIT, || member.caller()?.put("a", b"1")))?;
    ensure!(empty.caller()?.get("collection").is_err());
    Ok(())
}

#[test]
fn a_store_that_was_restored_from_other_data_stops_no_member_and_is_reported() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let program = Program::under_test()?;
    let mut cluster = Cluster::start(&program, &dir.path().join("own"), 3, &[])?;
    cluster.etcdctl_ok(0, &["put", "collection", "1"])?;
    cluster.members.iter_mut().try_for_each(|member| member.stop().map(drop))?;
    let unrelated = Cluster::start(&program, &dir.path().join("unrelated"), 1, &[])?;
    unrelated.etcdctl_ok(0, &["put", "other", "1"])?;
    let snapshot = save(&unrelated.members[0], dir.path())?;

    let first = cluster.members[0].setup.clone();
    let alone = Setup { data: dir.path().join("restored"), initial_cluster: format!("m0={}", first.peer_url), ..first };
    alone.restore(snapshot.as_ref())?;
    let _restored = alone.start()?;
    cluster.members[1..].iter_mut().try_for_each(Store::spawn_again)?;
    for member in &cluster.members[1..] {
        member.wait_for_log("a member of another store shares an address", LIMIT)?;
        retry(LIMIT, || member.caller()?.put("a", b"1"))?;
    }
    Ok(())
}

#[test]
fn old_members_stop_for_a_member_that_has_continued_alone() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    cluster.etcdctl_ok(0, &["put", "collection", "1"])?;
    cluster.members.iter_mut().try_for_each(|member| member.stop().map(drop))?;

    let alone = cluster.members[0].setup.clone().flags(&["--force-new-cluster"]).start()?;
    cluster.members[1..].iter_mut().try_for_each(Store::spawn_again)?;
    for member in &mut cluster.members[1..] {
        retry(LIMIT, || {
            let is_blocked = member.log_tail(usize::MAX).contains("restored to replace this cluster");
            (is_blocked || !member.is_running()).then_some(()).context("it serves")
        })?;
    }
    alone.caller()?.put("a", b"1")
}

#[test]
fn a_leader_that_holds_back_still_lets_leases_expire() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let program = Program::under_test()?;
    let mut old = Cluster::start(&program, &dir.path().join("old"), 3, &[])?;
    old.etcdctl_ok(0, &["put", "collection", "1"])?;
    old.members[0].stop()?;

    // only the first member of the new cluster has an address of the old one
    let mut setups = Cluster::setups(&program, &dir.path().join("own"), 3, &[])?;
    let free_url = setups[0].peer_url.clone();
    let taken = &old.members[0].setup;
    (setups[0].peer_url, setups[0].peer_port) = (taken.peer_url.clone(), taken.peer_port);
    setups
        .iter_mut()
        .for_each(|setup| setup.initial_cluster = setup.initial_cluster.replace(&free_url, &taken.peer_url));
    let mut cluster = Cluster::of(&program, &setups[1..])?;
    cluster.members.insert(0, setups[0].spawn()?);
    cluster.members[0].wait_for_log("another store runs at an address of this cluster", LIMIT)?;
    let id = format!("{:x}", cluster.id(0)?);
    retry(LIMIT, || {
        let _ = cluster.etcdctl_all(&[1, 2], &["move-leader", &id]);
        (format!("{:x}", cluster.members[1].caller()?.status()?.leader) == id).then_some(()).context("another leader")
    })?;

    // The lease can expire before it has its key.
    retry(LIMIT, || {
        let lease = cluster.etcdctl_ok(1, &["lease", "grant", "3"])?;
        cluster.etcdctl_ok(1, &["put", "session", "1", "--lease", lease.split_whitespace().nth(1).context("an ID")?])
    })?;
    retry(LIMIT, || cluster.members[1].caller()?.get("session")?.is_none().then_some(()).context("it lives"))
}

#[test]
fn a_joining_member_answers_nothing_from_its_empty_store() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let cluster = Cluster::start(&Program::under_test()?, dir.path(), 1, &[])?;
    cluster.etcdctl_ok(0, &["put", "a", "1"])?;
    let mut joiner = cluster.newcomer(dir.path(), "new", &[])?;
    joiner.initial_cluster = format!("{},new={}", cluster.members[0].setup.initial_cluster, joiner.peer_url);
    cluster.etcdctl_ok(0, &["member", "add", "new", "--learner", "--peer-urls", &joiner.peer_url])?;

    // the leader cannot reach it
    joiner.peer_port = eyrie_tests::ports::free()?;
    let joiner = joiner.spawn()?;
    let caller = joiner.caller()?;
    retry(LIMIT, || caller.status())?;
    let answer = caller.get_local("a");
    ensure!(answer.is_err(), "{answer:?}");
    Ok(())
}

/// The findings of `eyrie doctor` about a member, as JSON.
fn run_doctor(member: &Store) -> Result<String> {
    let mut doctor = Command::new(&member.setup.program.serve[0]);
    doctor.args(["doctor", "--output", "json", "--endpoints", &member.endpoint()]);
    Ok(String::from_utf8(doctor.output()?.stdout)?)
}
