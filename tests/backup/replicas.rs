//! Replicas of an archive, with real processes: `backup copy`, the agent, and the loss of the first site.

mod kills;

use std::fs;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_test_support::{assert_says, says};
use eyrie_tests::backup::value;
use eyrie_tests::files::files;
use eyrie_tests::place::wait_until;
use eyrie_tests::ports;
use eyrie_tests::small_milvus::{SmallMilvus, log_name};
use serde_json::Value;

const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn the_backup_continues_on_the_replica_after_the_first_site_is_lost() -> Result<()> {
    let mut milvus = SmallMilvus::start()?;
    let recipient = keygen(&milvus)?;
    let replica = milvus.path("replica").display().to_string();
    milvus.configure(&format!("recipients: [{recipient}]\nreplicas: [{{name: far, archive: {replica}}}]"))?;
    for segment in [1, 2] {
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
        milvus.backup_ok("copy")?;
    }
    let copied = milvus.store.revision()?;
    fs::rename(milvus.path("archive"), milvus.path("lost"))?;
    fs::remove_dir_all(milvus.path("bucket"))?;

    let before = files(&milvus.path("replica"))?;
    assert_eq!(milvus.backup("copy")?.code, 2);
    for line in ["verify --read-data", "check --max-age 1h", "list", "drill --identity key"] {
        milvus.backup_ok(&format!("{line} --replica far"))?;
    }
    milvus.backup_ok("restore --replica far --identity key --at latest --data-dir restored --to-bucket bucket")?;
    let checked = milvus.backup("check --max-age 1h --replica far -w json")?.text;
    ensure!(checked.contains(r#""archive_only":true"#), "a replica cannot know of that restore: {checked}");
    assert!(files(&milvus.path("replica"))? == before, "the replica was changed");

    milvus.start_store_on("restored")?;
    milvus.flush(3)?;
    assert_says!(milvus.backup("take --replica far")?.text, "needs_own_archive");
    milvus.backup_ok("take --archive ./replica")?;
    milvus.backup_ok("verify --read-data --replica far")?;
    restore(&milvus, "--replica far --identity key --at latest", &[1, 2, 3])?;
    restore(&milvus, &format!("--replica far --identity key --timeline 1 --at {copied}"), &[1, 2])?;

    // the settings of that timeline describe the lost archive
    milvus.store.kill9()?;
    let flags = format!("--timeline 1 --at {copied} --data-dir again/data --to-bucket again/bucket");
    milvus.backup_ok(&format!("restore --archive ./replica --identity key {flags}"))?;
    let written = files(&milvus.path("again"))?;
    let (_, config) = written.iter().find(|(name, _)| name.ends_with("eyrie.yaml")).context("no configuration")?;
    ensure!(!String::from_utf8_lossy(config).contains("name: far"), "the archive is its own replica");

    // the first site comes back
    fs::rename(milvus.path("lost"), milvus.path("archive"))?;
    let refused = milvus.backup("copy")?;
    assert!(refused.code == 2, "{refused:?}");
    assert_says!(refused.text, "replica_was_continued");
    Ok(())
}

#[test]
fn the_same_source_is_backed_up_to_the_replica_without_a_gap() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    for segment in [1, 2] {
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
    }
    milvus.backup_ok("copy --to ./replica")?;
    milvus.flush(3)?;
    let between = milvus.store.revision()?;
    milvus.flush(4)?;

    milvus.backup_ok("take --archive ./replica")?;
    restore(&milvus, &format!("--archive ./replica --timeline 1 --at {between}"), &[1, 2, 3])
}

#[test]
fn verify_repairs_the_archive_from_its_replica() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    let recipient = keygen(&milvus)?;
    milvus.configure(&format!("recipients: [{recipient}]"))?;
    for segment in [1, 2] {
        milvus.flush(segment)?;
        milvus.backup_ok("take")?;
    }
    milvus.backup_ok("copy --to ./replica")?;
    fs::rename(milvus.path("bucket"), milvus.path("away"))?;
    for folder in ["full", "tail", "objects"] {
        fs::remove_dir_all(milvus.path("archive").join(folder))?;
    }
    assert_eq!(milvus.backup("verify")?.code, 1);

    let repaired = milvus.backup_ok("verify --repair --from ./replica")?;
    assert_says!(repaired, "repaired");
    assert_says!(repaired, "no_damage");
    fs::rename(milvus.path("away"), milvus.path("bucket"))?;
    restore(&milvus, "--identity key --at latest", &[1, 2])
}

#[test]
fn a_silent_replica_raises_an_alarm_and_delays_no_other() -> Result<()> {
    let milvus = SmallMilvus::start()?;
    // accepts connections, and never responds
    let silent = TcpListener::bind("127.0.0.1:0")?;
    fs::write(milvus.path("secret"), "secret")?;
    let secret = milvus.path("secret").display().to_string();
    let settings =
        format!("endpoint: 'http://{}', access-key: !file {secret}, secret-key: !file {secret}", silent.local_addr()?);
    let port = configure_agent(
        &milvus,
        &format!("{{name: silent, every: 1s, max-lag: 2s, archive: {{url: 's3://far', {settings}}}}}, "),
    )?;
    let _agent = Agent::start(&milvus)?;

    milvus.flush(1)?;
    let revision = milvus.store.revision()?;
    let is_copied = || status(port)["replicas"][1]["recoverable_revision"] == revision;
    ensure!(wait_until(TIMEOUT, is_copied), "{}", status(port));
    ensure!(wait_until(TIMEOUT, || status(port)["replicas"][1]["verified_at_ms"].is_i64()), "{}", status(port));
    let log = || fs::read_to_string(milvus.path("agent.log")).unwrap_or_default();
    wait_until(TIMEOUT, || says!(log(), "alarm_began", "replica_behind", "silent"));
    assert_says!(log(), "alarm_began", "replica_behind", "silent");

    let state = status(port);
    assert_eq!([&state["replicas"][0]["has_alarm"], &state["replicas"][1]["has_alarm"]], [true, false], "{state}");
    let metrics = get(port, "metrics");
    assert!(value(&metrics, "eyrie_backup_replica_lag_seconds{replica=\"near\"}").is_some_and(|lag| lag < 60.0));
    assert!(value(&metrics, "eyrie_backup_replica_lag_seconds{replica=\"silent\"}").is_some_and(f64::is_nan));
    restore(&milvus, "--replica near --at latest", &[1])
}

/// An agent; killed on drop.
pub(crate) struct Agent {
    _process: Process,
}

impl Agent {
    pub(crate) fn start(milvus: &SmallMilvus) -> Result<Self> {
        let log = fs::File::create(milvus.path("agent.log"))?;
        let mut command = milvus.eyrie.agent(&["--config", "eyrie.yaml"])?;
        Ok(Self { _process: command.current_dir(milvus.path("")).stdout(Stdio::null()).stderr(log).spawn()?.into() })
    }

    /// Starts it, and waits until it has become the archive's writer.
    pub(crate) fn start_writing(milvus: &SmallMilvus) -> Result<Self> {
        // A record that is being written has a temporary name.
        let records = files(&milvus.path("archive/catalog"))?.keys().filter(|name| !name.starts_with('.')).count();
        let next_record = milvus.path(format!("archive/catalog/{:012}.json", records + 1));

        let agent = Self::start(milvus)?;
        ensure!(wait_until(Duration::from_secs(90), || next_record.exists()), "the agent writes no record");
        Ok(agent)
    }
}

/// Configures these replicas, and the folder `replica` as `near`. Returns the agent's port.
fn configure_agent(milvus: &SmallMilvus, others: &str) -> Result<u16> {
    let (port, agent) = agent_settings()?;
    let near = format!("{{name: near, every: 1s, archive: {}}}", milvus.path("replica").display());
    milvus.configure(&format!("replicas: [{others}{near}]\n{agent}\ntail: {{segment-age-ms: 100}}"))?;
    Ok(port)
}

/// A free port, and the settings of an agent that listens on it.
pub(crate) fn agent_settings() -> Result<(u16, String)> {
    let port = ports::free()?;
    Ok((port, format!("agent: {{listen: '127.0.0.1:{port}'}}\nconsole: {{enabled: false}}")))
}

fn get(port: u16, page: &str) -> String {
    let output = Command::new("curl").args(["-s", "-m", "10", &format!("http://127.0.0.1:{port}/{page}")]).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

pub(crate) fn status(port: u16) -> Value {
    serde_json::from_str(&get(port, "status")).unwrap_or_default()
}

/// Writes the file `key`, and returns its recipient.
pub(crate) fn keygen(milvus: &SmallMilvus) -> Result<String> {
    let output = milvus.eyrie.run(&["keygen", &milvus.path("key").display().to_string()])?;
    Ok(output.lines().next().context("a recipient")?.to_owned())
}

/// Restores with these flags; the result must have exactly the objects of these segments.
pub(crate) fn restore(milvus: &SmallMilvus, flags: &str, segments: &[u64]) -> Result<()> {
    restore_by(SmallMilvus::backup_ok, milvus, flags, segments)
}

/// The same through this function, which checks the exit code.
pub(crate) fn restore_by(
    run: fn(&SmallMilvus, &str) -> Result<String>,
    milvus: &SmallMilvus,
    flags: &str,
    segments: &[u64],
) -> Result<()> {
    let target = tempfile::tempdir()?;
    let dir = target.path().display();
    run(milvus, &format!("restore {flags} --data-dir {dir}/data --to-bucket {dir}/bucket"))?;

    let mut restored = files(&target.path().join("bucket"))?;
    restored.retain(|name, _| name.starts_with("insert_log/"));
    let mut expected = files(&milvus.path("bucket"))?;
    let names: Vec<String> = segments.iter().flat_map(|id| [1000, 1001].map(|log| log_name(*id, log))).collect();
    expected.retain(|name, _| names.contains(name));
    ensure!(restored == expected && restored.len() == names.len(), "`{flags}` gave {:?}", restored.keys());
    Ok(())
}
