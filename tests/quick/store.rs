//! The store, through `eyrie ctl` and `eyrie utl`.

use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::backup::Backup;
use eyrie_tests::binaries::Program;
use eyrie_tests::caller::retry;
use eyrie_tests::client::Client;
use eyrie_tests::cluster::Cluster;
use eyrie_tests::place::Place;
use eyrie_tests::ports;
use eyrie_tests::store::{Setup, Store};

use crate::installation::TIMEOUT;

#[test]
fn a_snapshot_restores_keys_and_their_history() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let snapshot = dir.path().join("snapshot.db");
    for line in ["put a 1", "put b 2", "put a 3", "del b", &format!("snapshot save {}", snapshot.display()), "put c 4"]
    {
        ctl(&store, line)?;
    }

    let setup = Setup { data: dir.path().join("restored"), ..store.setup.clone() };
    drop(store);
    setup.restore(&snapshot)?;
    let store = setup.start()?;
    assert_eq!(ctl(&store, "get a z")?, "a\n3\n");
    assert_eq!(ctl(&store, "get a z --rev 3")?, "a\n1\nb\n2\n");
    Ok(())
}

#[test]
fn a_starting_member_logs_the_term_of_its_last_entry() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    ctl(&store, "put a 1")?;
    let term = store.caller()?.status()?.raft_term;

    store.kill9()?;
    store.restart()?;
    store.wait_for_log(&format!("\"log-last-term\":{term},"), TIMEOUT)
}

#[test]
fn three_members_lose_no_write_when_each_is_killed_in_turn() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut cluster = Cluster::start(&Program::under_test()?, dir.path(), 3, &[])?;
    for killed in 0..3 {
        cluster.members[killed].kill9()?;
        let survivor = cluster.members[(killed + 1) % 3].caller()?;
        retry(TIMEOUT, || survivor.put(&format!("key/{killed}"), b"written"))?;
        cluster.members[killed].restart()?;
    }

    for member in &cluster.members {
        assert_eq!(retry(TIMEOUT, || ctl(member, "get --prefix key/ --print-value-only"))?, "written\n".repeat(3));
    }
    Ok(())
}

#[test]
fn a_member_that_only_the_log_has_cannot_start_on_the_directory_of_another() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut first = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let peer_url = format!("http://127.0.0.1:{}", ports::free()?);
    ctl(&first, &format!("member add second --learner --peer-urls {peer_url}"))?;
    first.kill9()?;

    let initial_cluster = format!("{},second={peer_url}", first.setup.initial_cluster);
    let second = Setup { name: "second".into(), peer_url, initial_cluster, ..first.setup.clone() };
    let (_, log) = second.flags(&["--initial-cluster-state=existing"]).run_to_end(Duration::from_secs(30))?;
    ensure!(log.contains("contains the store of another member"), "{log}");
    Ok(())
}

#[test]
fn up_and_its_console_say_that_no_milvus_is_protected() -> Result<()> {
    let dir = tempfile::tempdir()?;
    std::fs::create_dir(dir.path().join("eyrie-data"))?;
    let ports = [ports::free()?, ports::free()?].map(|port| port.to_string());
    let mut command =
        Backup::new(dir.path(), &Place::Host).program("up", &["--port", &ports[0], "--console-port", &ports[1]])?;
    command.current_dir(dir.path());
    let mut up = Client::start(command)?;
    up.wait_for("No Milvus is protected", 0, TIMEOUT)?;

    let banner = retry(TIMEOUT, || {
        let overview = Place::Host.get(&format!("http://127.0.0.1:{}/api/v1/overview", ports[1])).unwrap_or_default();
        let banner = serde_json::from_str::<serde_json::Value>(&overview)?["protection"].take();
        ensure!(banner["level"] == "ok", "{banner}");
        Ok(banner)
    })?;
    assert_says!(banner["sentence"], "no_milvus_is_protected");
    Ok(())
}

/// The output of a command that must succeed.
fn ctl(store: &Store, line: &str) -> Result<String> {
    let output = store.ctl(&line.split(' ').collect::<Vec<_>>())?;
    ensure!(output.status.success(), "`{line}`: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}
