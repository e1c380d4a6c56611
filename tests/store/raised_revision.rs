//! A store whose revision was raised keeps etcd's hash, and can be backed up beside a release that has another one.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use eyrie_tests::backup::Backup;
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::Place;
use eyrie_tests::store::{Setup, Store};

use crate::store::etcd_format::save;

#[test]
fn a_complete_rescue_keeps_the_hash() -> Result<()> {
    let ours = Program::under_test()?;
    for program in [Program::upstream()?, ours.clone()] {
        let dir = tempfile::tempdir()?;
        let setup = Cluster::setups(&program, dir.path(), 1, &[])?.remove(0);
        restore_raised(&setup, &make_snapshot(dir.path())?)?;
        let mut store = setup.start()?;
        store.etcdctl_ok(&["put", "later", "1"])?;
        let hash = read_hash(&store)?;
        store.stop()?;

        let rescued = Setup::new(&ours, &dir.path().join("m0"))?;
        let rescued = Setup { data: dir.path().join("rescued"), ..rescued };
        let mut rescue = Command::new(&ours.utl[0]);
        let output =
            rescue.args(&ours.utl[1..]).arg("rescue").arg(&setup.data).arg("--to").arg(&rescued.data).output()?;
        ensure!(read_hash(&rescued.start()?)? == hash, "{}: {output:?}", program.name);
    }
    Ok(())
}

#[test]
fn heavy_a_cluster_is_backed_up_while_it_goes_back_to_the_earlier_release() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let ours = Program::under_test()?;
    let snapshot = make_snapshot(dir.path())?;
    let mut setups = Cluster::setups(&ours, dir.path(), 3, &[])?;
    setups.iter().try_for_each(|setup| restore_raised(setup, &snapshot))?;
    setups[1].program = Program::version_0_1()?;
    let mut cluster = Cluster::of(&ours, &setups)?;
    cluster.etcdctl_ok(0, &["put", "later", "1"])?;

    // each of the two leads once, so that each sends the snapshot once
    let endpoints = format!("--etcd={},{}", cluster.members[0].endpoint(), cluster.members[1].endpoint());
    for leader in [0, 1] {
        cluster.move_leader_to(leader)?;
        ensure!(read_hash(&cluster.members[0])? != read_hash(&cluster.members[1])?);
        let archive = format!("--archive=file://{}/archive-{leader}", dir.path().display());
        Backup::new(dir.path(), &Place::Host).run(&["take", &endpoints, &archive])?;
    }
    Ok(())
}

fn make_snapshot(dir: &Path) -> Result<String> {
    let store = Setup::new(&Program::under_test()?, dir)?.start()?;
    store.etcdctl_ok(&["put", "earlier", "1"])?;
    save(&store, dir)
}

fn restore_raised(setup: &Setup, snapshot: &str) -> Result<()> {
    setup.restore_with(snapshot.as_ref(), &["--bump-revision=1000", "--mark-compacted"])
}

fn read_hash(store: &Store) -> Result<serde_json::Value> {
    let answer: serde_json::Value = serde_json::from_str(&store.etcdctl_ok(&["endpoint", "hashkv", "-w", "json"])?)?;
    ensure!(answer[0]["HashKV"]["hash"].is_u64(), "{answer}");
    Ok(answer[0]["HashKV"]["hash"].clone())
}
