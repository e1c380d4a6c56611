//! A store whose revision was raised keeps etcd's hash.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::cluster::Cluster;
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
