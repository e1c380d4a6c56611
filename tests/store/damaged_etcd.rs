//! `utl migrate` on the data directory of an etcd that no longer starts.

use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::store::{Setup, bounded};

#[test]
fn advice_for_an_unusable_log_restores_the_database() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut etcd = Setup::new(&Program::upstream()?, dir.path())?.start()?;
    for number in 0..5 {
        etcd.etcdctl_ok(&["put", &format!("key/{number}"), &format!("value-{number}")])?;
    }
    etcd.stop()?;
    let wal_dir = dir.path().join("data/member/wal");
    let segment = wal_dir.join("0000000000000000-0000000000000000.wal");
    let migrate = || {
        let out = run_utl(dir.path(), "migrate --from data --data-dir NEW")?;
        ensure!(!out.status.success() && !dir.path().join("NEW").exists(), "{out:?}");
        Ok(String::from_utf8(out.stderr)?)
    };

    let mut bytes = std::fs::read(&segment)?;
    let at = bytes.windows(7).position(|window| window == b"value-2").context("a value in the log")?;
    bytes[at] ^= 0x20;
    std::fs::write(&segment, bytes)?;
    let damaged = migrate()?;
    std::fs::remove_file(&segment)?;
    let emptied = migrate()?;
    std::fs::remove_dir_all(&wal_dir)?;
    for error in [&damaged, &emptied, &migrate()?] {
        let has_all =
            ["--from-wal-dir", "has revision 6; later writes are lost"].iter().all(|part| error.contains(part));
        ensure!(has_all, "{error}");
    }

    let advice = damaged.rsplit_once("eyrie utl ").context("a command")?.1.trim().trim_end_matches('.');
    let out = run_utl(dir.path(), advice)?;
    ensure!(out.status.success(), "{advice}: {out:?}");
    let store = Setup { data: dir.path().join("NEW"), ..Setup::new(&Program::under_test()?, dir.path())? }.start()?;
    let keys = store.etcdctl_ok(&["get", "key/", "--prefix", "--keys-only"])?;
    ensure!(keys.split_whitespace().count() == 5, "{keys}");

    // A damaged database is not offered.
    std::fs::write(dir.path().join("data/member/snap/db"), vec![1; 1 << 16])?;
    let error = String::from_utf8(run_utl(dir.path(), "migrate --from data --data-dir OTHER")?.stderr)?;
    ensure!(error.contains("Error") && !error.contains("--skip-hash-check"), "{error}");
    Ok(())
}

fn run_utl(dir: &Path, line: &str) -> Result<Output> {
    let utl = Program::under_test()?.utl;
    let mut command = Command::new(&utl[0]);
    command.args(&utl[1..]).args(line.split_whitespace()).current_dir(dir);
    bounded(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), Duration::from_secs(60))
}
