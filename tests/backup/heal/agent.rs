//! The agent's job `bucket`: its alarm, metrics and notices, and `agent.heal`.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_test_support::{assert_says, phrase};
use eyrie_tests::backup::value;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::ports;
use eyrie_tests::small_milvus::{SmallMilvus, log_name};

use super::{archived_birds, remove};

const ALARM: &str = "eyrie_backup_alarm{alarm=\"bucket_damaged\"}";
const DAMAGED_FILES: &str = "eyrie_backup_bucket_damaged{what=\"files\"}";

struct Agent<'m> {
    milvus: &'m SmallMilvus,
    _process: Process,
    port: u16,
}

#[test]
fn the_alarm_lasts_through_failed_checks_and_restarts_until_the_agent_may_heal() -> Result<()> {
    let milvus = archived_birds()?;
    let agent = Agent::start(&milvus, false)?;
    agent.wait_for(DAMAGED_FILES, 0.0)?;

    let content = remove(&milvus, &log_name(3, 1000))?;
    let notices = agent.wait_for_notice(&phrase!("archive_has_the_file", "default.birds", 1, 3));
    assert_says!(notices, "archive_has_the_file", "default.birds", 1, 3);
    agent.wait_for(DAMAGED_FILES, 1.0)?;
    agent.wait_for("eyrie_backup_healthy", 0.0)?;

    std::fs::rename(milvus.path("bucket"), milvus.path("unmounted"))?;
    let failed_checks = "eyrie_backup_job_runs_total{task=\"bucket\",result=\"failed\"}";
    agent.wait("no check fails", || value(&agent.metrics(), failed_checks) >= Some(1.0))?;
    agent.wait_for(ALARM, 1.0)?;
    drop(agent);
    let agent = Agent::start(&milvus, false)?;
    agent.wait_for(ALARM, 1.0)?;
    drop(agent);
    std::fs::rename(milvus.path("unmounted"), milvus.path("bucket"))?;
    ensure!(!milvus.path("bucket").join(log_name(3, 1000)).exists(), "healed without permission");

    let agent = Agent::start(&milvus, true)?;
    let notices = agent.wait_for_notice("bucket-healed");
    ensure!(notices.contains("bucket-healed"), "{notices}");
    agent.wait_for("eyrie_backup_healed_files_total", 1.0)?;
    agent.wait_for(ALARM, 0.0)?;
    ensure!(std::fs::read(milvus.path("bucket").join(log_name(3, 1000)))? == content);
    milvus.complete_setup()?;
    agent.wait_for("eyrie_backup_healthy", 1.0)
}

#[test]
fn the_alarm_outlasts_a_store_that_has_lost_its_keys() -> Result<()> {
    const CHECKS: &str = "eyrie_backup_job_runs_total{task=\"bucket\",result=\"ok\"}";
    let milvus = archived_birds()?;
    remove(&milvus, &log_name(3, 1000))?;
    let agent = Agent::start(&milvus, false)?;
    agent.wait_for(ALARM, 1.0)?;

    // the second check from now on has begun after the deletion
    milvus.store.etcdctl_ok(&["del", "--prefix", "by-dev/"])?;
    let checks = || value(&agent.metrics(), CHECKS);
    let before = checks().with_context(|| format!("the agent has no {CHECKS}"))?;
    agent.wait("the bucket is not checked", || checks().is_some_and(|now| now >= before + 2.0))?;
    ensure!(value(&agent.metrics(), ALARM) == Some(1.0), "a store without Milvus has ended the alarm");

    milvus.flush(3)?;
    agent.wait_for(ALARM, 0.0)
}

#[test]
fn the_agent_does_not_fill_an_empty_bucket() -> Result<()> {
    let milvus = archived_birds()?;
    std::fs::remove_dir_all(milvus.path("bucket/insert_log"))?;

    let agent = Agent::start(&milvus, true)?;
    let notices = agent.wait_for_notice(&phrase!("wrong_bucket"));
    assert_says!(notices, "wrong_bucket");
    agent.wait_for(DAMAGED_FILES, 4.0)?;
    ensure!(!milvus.path("bucket/insert_log").exists());
    Ok(())
}

impl<'m> Agent<'m> {
    fn start(milvus: &'m SmallMilvus, may_heal: bool) -> Result<Self> {
        let port = ports::free()?;
        let notices = milvus.path("notices");
        milvus.configure(&format!(
            "console: {{enabled: false}}\nagent: {{listen: '127.0.0.1:{port}', bucket: '* * * * * *', heal: {may_heal}, \
             notify: [{{command: [sh, -c, 'cat >> {}']}}]}}",
            notices.display()
        ))?;
        let mut command = milvus.eyrie.agent(&["--config", "eyrie.yaml", "--take-over"])?;
        let log = std::fs::File::create(milvus.path("agent.log"))?;
        let process = Process::spawn(command.current_dir(milvus.path("")).stdout(Stdio::null()).stderr(log))?;
        Ok(Self { milvus, _process: process, port })
    }

    fn metrics(&self) -> String {
        Place::Host.get(&format!("http://127.0.0.1:{}/metrics", self.port)).unwrap_or_default()
    }

    fn wait_for(&self, series: &str, expected: f64) -> Result<()> {
        self.wait(&format!("{series} is not {expected}"), || value(&self.metrics(), series) == Some(expected))
    }

    /// Waits for a notice with these words, and returns all notices, also if none has them.
    fn wait_for_notice(&self, words: &str) -> String {
        if let Err(error) = self.wait(&format!("no notice says `{words}`"), || self.read("notices").contains(words)) {
            eprintln!("{error}");
        }
        self.read("notices")
    }

    fn wait(&self, failure: &str, is_met: impl Fn() -> bool) -> Result<()> {
        let is_met = wait_until(Duration::from_secs(90), || {
            std::thread::sleep(Duration::from_millis(200));
            is_met()
        });
        ensure!(is_met, "{failure}:\n{}", self.read("agent.log"));
        Ok(())
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.milvus.path(name)).unwrap_or_default()
    }
}
