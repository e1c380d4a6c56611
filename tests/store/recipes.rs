//! The steps of common guides for etcd work as typed, on three members.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::{put_op, retry};
use eyrie_tests::cluster::Cluster;
use eyrie_tests::store::Store;

const LIMIT: Duration = Duration::from_secs(60);

#[test]
fn compaction_defrag_and_disarm_free_a_full_store() -> Result<()> {
    let dir = tempfile::tempdir()?;
    // the compaction takes seconds, as on a large store
    let flags = [
        "--quota-backend-bytes=16777216",
        "--experimental-compaction-batch-limit=100",
        "--experimental-compaction-sleep-interval=20ms",
    ];
    let cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &flags)?;
    let caller = cluster.members[0].caller()?;
    let success = (0..100).map(|number| put_op(&format!("key{number}"), &[7; 2000])).collect();
    let puts = eyrie_api::pb::TxnRequest { success, ..Default::default() };
    retry(LIMIT, || {
        while caller.txn(puts.clone()).is_ok() {}
        ctl(&cluster.members[0], &["alarm", "list"])?.contains("NOSPACE").then_some(()).context("no alarm")
    })?;
    ensure!(read_metrics(&cluster.members[1])?.contains("\neyrie_refuses_writes 1\n"));

    // `jq -r '.[0].Header.revision'` prints null
    ctl(&cluster.members[0], &["compaction", "null"])?;
    ctl(&cluster.members[0], &["defrag", "--command-timeout=60s"])?;
    ctl(&cluster.members[0], &["alarm", "disarm"])?;
    for member in &cluster.members {
        let caller = member.caller()?;
        caller.put("a", b"1")?;
        retry(LIMIT, || (caller.status()?.db_size < 8 << 20).then_some(()).context("the file has not shrunk"))?;
    }
    ensure!(read_metrics(&cluster.members[1])?.contains("\neyrie_refuses_writes 0\n"));
    Ok(())
}

#[test]
fn a_snapshot_of_all_endpoints_is_restored_once_and_copied_to_the_other_members() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    cluster.members[0].kill9()?;
    retry(LIMIT, || cluster.members[1].caller()?.put("collection", b"1"))?;

    let snapshot = dir.path().join("snapshot.db");
    let endpoints = cluster.endpoints();
    let said = save_from(&endpoints, &snapshot)?;
    ensure!(endpoints[1..].iter().any(|endpoint| said.contains(&format!("the snapshot of {endpoint}"))), "{said}");

    cluster.members[1].kill9()?;
    let refusal =
        save_from(&endpoints, &dir.path().join("stale.db")).err().context("a member without a leader was saved")?;
    ensure!(refusal.to_string().contains("no member is healthy"), "{refusal}");

    cluster.members[2].kill9()?;
    cluster.members.iter().try_for_each(|member| std::fs::remove_dir_all(&member.setup.data))?;
    let first = cluster.members[0].setup.clone();
    first.restore(&snapshot)?;
    cluster.members[1..].iter().try_for_each(|member| copy(&first.data, &member.setup.data))?;
    cluster.members.iter_mut().try_for_each(Store::spawn_again)?;
    cluster.wait_ready()?;
    ensure!(cluster.members[2].caller()?.get("collection")?.is_some());
    cluster.members[1].caller()?.put("later", b"1")?;
    cluster.agree(&[0, 1, 2])?;

    // a directory that has run has voted under its ID
    cluster.members[..2].iter_mut().try_for_each(Store::kill9)?;
    let second = cluster.members[1].setup.clone();
    std::fs::remove_dir_all(&second.data)?;
    copy(&first.data, &second.data)?;
    std::fs::remove_file(second.data.join("peers"))?;
    let (status, log) = second.run_to_end(LIMIT)?;
    ensure!(!status.success() && log.contains("the store of another member"), "{log}");
    Ok(())
}

#[test]
fn writes_that_reach_their_deadline_count_as_failed() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    cluster.members[1..].iter_mut().try_for_each(Store::kill9)?;
    let member = &cluster.members[0];

    let require_count = |method: &str| {
        let labels = format!(r#"grpc_code="DeadlineExceeded",grpc_method="{method}""#);
        let is_counted = read_metrics(member)?.lines().any(|line| line.contains(&labels) && !line.ends_with(" 0"));
        is_counted.then_some(()).with_context(|| format!("no {method} has exceeded its deadline"))
    };

    retry(LIMIT, || {
        ensure!(!member.etcdctl(&["put", "a", "1", "--command-timeout=2s"])?.status.success());
        require_count("Put")
    })?;
    retry(LIMIT, || {
        ensure!(!member.ctl(&["del", "a", "--command-timeout=2s"])?.status.success());
        require_count("DeleteRange")
    })
}

fn ctl(member: &Store, words: &[&str]) -> Result<String> {
    let output = member.ctl(words)?;
    ensure!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Returns the messages.
fn save_from(endpoints: &[String], file: &Path) -> Result<String> {
    let program = Program::under_test()?;
    let mut save = Command::new(&program.ctl[0]);
    save.args(&program.ctl[1..])
        .args(["snapshot", "save"])
        .arg(file)
        .arg(format!("--endpoints={}", endpoints.join(",")));
    let output = save.output()?;
    let said = String::from_utf8(output.stderr)?;
    ensure!(output.status.success() && file.exists(), "{said}");
    Ok(said)
}

fn read_metrics(member: &Store) -> Result<String> {
    member.setup.place.get(&format!("http://{}/metrics", member.endpoint())).context("no metrics")
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    ensure!(Command::new("cp").arg("-r").arg(from).arg(to).status()?.success());
    Ok(())
}
