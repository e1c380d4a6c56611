//! After an upgrade of Milvus, the agent tests a restore once, and `status` says whether that has happened.

use std::fs::File;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_tests::place::wait_until;
use eyrie_tests::ports;
use eyrie_tests::small_milvus::SmallMilvus;
use serde_json::{Value, json};

use crate::installation::TIMEOUT;

/// Longer than the agent needs to read the release, and to start a job.
const NOTICED_WITHIN: Duration = Duration::from_secs(14);

#[test]
fn an_upgrade_without_a_running_agent_gets_one_drill_when_all_processes_have_the_new_release() -> Result<()> {
    let milvus = protect()?;
    milvus.backup_ok("drill")?;
    assert_eq!(read_releases(&milvus), json!([["2.6.22"], true]));

    milvus.put(&[("session/version".into(), b"3.0.8".to_vec()), session("2.6.22")])?;
    let agent = start_agent(&milvus)?;
    std::thread::sleep(NOTICED_WITHIN);
    assert_eq!(read_releases(&milvus), json!([["2.6.22", "3.0.8"], false]));
    drop(agent);

    milvus.put(&[session("3.0.8")])?;
    let text = milvus.backup("status")?.text;
    ensure!(text.contains("NOT with Milvus 3.0.8") && text.contains("from Milvus 2.6.22 to Milvus 3.0.8"), "{text}");

    let agent = start_agent(&milvus)?;
    wait_for_drill(&milvus)?;
    let tested_at = read_status(&milvus)["tested_at_ms"].take();
    drop(agent);

    // The record in the archive is enough.
    std::fs::remove_dir_all(milvus.path("state/agent"))?;
    let _agent = start_agent(&milvus)?;
    std::thread::sleep(NOTICED_WITHIN);
    assert_eq!(read_status(&milvus)["tested_at_ms"], tested_at);
    Ok(())
}

#[test]
fn without_any_earlier_drill_only_a_change_of_the_release_causes_one() -> Result<()> {
    let milvus = protect()?;
    let _agent = start_agent(&milvus)?;
    ensure!(wait_until(TIMEOUT, || milvus.path("state/releases").exists()), "the agent does not read the release");
    assert_eq!(read_releases(&milvus), json!([["2.6.22"], false]));

    milvus.put(&[("session/version".into(), b"3.0.8".to_vec())])?;
    wait_for_drill(&milvus)?;
    let log = std::fs::read_to_string(milvus.path("agent.log"))?;
    assert_eq!(log.matches("restore drill of revision").count(), 1, "{log}");
    Ok(())
}

/// A backup of Milvus 2.6.22, with no schedule for drills.
fn protect() -> Result<SmallMilvus> {
    let milvus = SmallMilvus::start()?;
    let (port, state) = (ports::free()?, milvus.path("state"));
    milvus.configure(&format!(
        "state: {}\nagent: {{listen: '127.0.0.1:{port}'}}\nconsole: {{enabled: false}}\ntail: {{segment-age-ms: 100}}",
        state.display()
    ))?;
    milvus.flush(1)?;
    milvus.backup_ok("take")?;
    Ok(milvus)
}

fn session(release: &str) -> (String, Vec<u8>) {
    ("session/datanode-1".into(), json!({ "Version": release }).to_string().into_bytes())
}

fn start_agent(milvus: &SmallMilvus) -> Result<Process> {
    let mut command = milvus.eyrie.agent(&["--config", "eyrie.yaml"])?;
    let log = File::create(milvus.path("agent.log"))?;
    Ok(command.current_dir(milvus.path("")).stdout(Stdio::null()).stderr(log).spawn()?.into())
}

fn wait_for_drill(milvus: &SmallMilvus) -> Result<()> {
    let is_tested = wait_until(TIMEOUT, || read_releases(milvus) == json!([["3.0.8"], true]));
    ensure!(is_tested, "{}\n{}", read_status(milvus), std::fs::read_to_string(milvus.path("agent.log"))?);
    Ok(())
}

/// The running releases, and whether they are tested.
fn read_releases(milvus: &SmallMilvus) -> Value {
    let status = read_status(milvus);
    json!([status["milvus_releases"], status["release_tested"]])
}

fn read_status(milvus: &SmallMilvus) -> Value {
    let output = milvus.backup("status --output json").map(|outcome| outcome.stdout).unwrap_or_default();
    serde_json::from_str(&output).unwrap_or_default()
}
