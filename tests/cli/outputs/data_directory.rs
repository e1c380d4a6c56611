//! Upstream's etcd does not start on a data directory of Eyrie.

use std::fs;
use std::path::Path;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::small_milvus::SmallMilvus;
use eyrie_tests::store::Setup;
use eyrie_tests::verdict::Verdict;

use super::{TIMEOUT, eyrie, eyrie_ok};

#[test]
fn etcd_refuses_served_restored_and_migrated_directories() -> Verdict {
    let mut milvus = SmallMilvus::start()?;
    let dir = milvus.path("");
    milvus.store.etcdctl_ok(&["put", "bird", "eagle"])?;
    milvus.backup_ok("take")?;
    eyrie_ok(&dir, &format!("ctl --endpoints {} snapshot save s.db", milvus.store.endpoint()))?;
    milvus.store.stop()?;

    milvus.backup_ok("restore --metadata-only --data-dir restored --at latest")?;
    eyrie_ok(&dir, "utl snapshot restore s.db --data-dir from-snapshot")?;

    // The way back to etcd, and from there to Eyrie again.
    let mut etcdutl = std::process::Command::new(&Program::upstream()?.utl[0]);
    let restored = etcdutl.args(["snapshot", "restore", "s.db", "--data-dir", "etcd"]).current_dir(&dir).output()?;
    assert!(restored.status.success(), "{restored:?}");
    let mut etcd = etcd_on(&dir, "etcd")?.start()?;
    assert!(etcd.etcdctl_ok(&["get", "bird"])?.contains("eagle"));
    etcd.stop()?;
    eyrie_ok(&dir, "utl migrate --from etcd --data-dir migrated")?;

    for name in ["data", "restored", "from-snapshot", "migrated"] {
        assert_etcd_refuses(&dir, name)?;
        milvus.start_store_on(name)?;
        assert!(milvus.store.etcdctl_ok(&["get", "bird"])?.contains("eagle"), "{name}");
        milvus.store.stop()?;
    }

    let again = eyrie(&dir, "utl migrate --from migrated --data-dir twice")?;
    assert!(again.code != 0 && again.text.contains("eyrie serve --data-dir migrated"), "{again:?}");
    Ok(())
}

#[test]
fn directory_of_an_earlier_release_is_guarded_at_its_next_start() -> Verdict {
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    let mut store = Setup::new(&Program::under_test()?, dir)?.start()?;
    store.etcdctl_ok(&["put", "bird", "eagle"])?;
    store.stop()?;

    let _ = fs::remove_file(dir.join("data/member"));
    store.restart()?;
    store.stop()?;
    assert_etcd_refuses(dir, "data")?;

    // An etcd has already created its empty store there.
    fs::remove_file(dir.join("data/member"))?;
    let mut etcd = etcd_on(dir, "data")?.start()?;
    store.restart()?;
    store.stop()?;
    assert!(store.log_tail(usize::MAX).contains("an etcd is running on"));
    assert!(dir.join("data/member/snap/db").exists());

    etcd.stop()?;
    store.restart()?;
    assert!(store.etcdctl_ok(&["get", "bird"])?.contains("eagle"));
    assert!(store.log_tail(usize::MAX).contains("member.etcd-1"));
    assert!(dir.join("data/member.etcd-1/snap/db").exists());
    store.stop()?;
    Ok(assert_etcd_refuses(dir, "data")?)
}

fn etcd_on(dir: &Path, name: &str) -> Result<Setup> {
    Ok(Setup { data: dir.join(name), log: dir.join("etcd.log"), ..Setup::new(&Program::upstream()?, dir)? })
}

fn assert_etcd_refuses(dir: &Path, name: &str) -> Result<()> {
    let mut etcd = etcd_on(dir, name)?.spawn()?;
    ensure!(etcd.wait_ready().is_err(), "etcd serves an empty store on {name}");
    ensure!(!etcd.wait_end(TIMEOUT)?.success(), "etcd ended without an error on {name}");
    ensure!(etcd.log_tail(5).contains("not a directory"), "{}", etcd.log_tail(5));
    Ok(())
}
