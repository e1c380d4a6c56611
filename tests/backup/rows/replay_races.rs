//! Races at the start of a real Milvus can make it store replayed rows twice (2.3), or not at all (2.6). `check` must notice.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::assert_says;
use eyrie_tests::binaries::source_dir;
use eyrie_tests::broker::{BrokerSetup, RunningBroker};
use eyrie_tests::clock::now_ms;
use eyrie_tests::milvus::{Milvus, SESSION_TTL_SECS, Storage, has_woodpecker, queue_setting};
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine, list_advice};
use serde_json::Value;

const PROXY_PORT: u16 = 2479;
/// Milvus flushes rows of this age. Those of a replay are older, as they are after an outage of ten minutes by default.
const SYNC_PERIOD: Duration = Duration::from_secs(6);
/// The rounds of the long test, of each kind.
const ROUNDS: u64 = 100;
/// What Milvus 2.3 logs when it starts a channel for the second time.
const RESTARTED_CHANNEL: &str = "failed to compare version and swap, release flowgraph";

struct Deployment {
    milvus: Option<Milvus>,
    broker: Option<RunningBroker>,
    machine: Machine,
    /// How many rows were inserted.
    rows: u64,
}

#[test]
fn heavy_check_notices_what_a_real_milvus_stores_wrongly_at_its_start_and_its_advice_mends_it() -> Result<()> {
    let mut deployment = Deployment::start()?;
    deployment.insert_and_kill()?;
    deployment.restore("eyrie recover --at latest")?;

    let script = source_dir().join("python/faulty_store.py");
    let kind = if has_woodpecker() { "skipped" } else { "doubled" };
    let _proxy = deployment
        .machine
        .start("proxy.log", &format!("python3 -B '{}' {PROXY_PORT} 2379 {kind}", script.display()))?;
    deployment.start_milvus(&format!("127.0.0.1:{PROXY_PORT}"))?;
    deployment.machine.poll("the fault is noticed", || Ok(deployment.check()?["segment_faults"][0]["kind"] == kind))?;
    let (is_ok, checked) = deployment.machine.try_run("eyrie backup check")?;
    ensure!(!is_ok, "{checked}");
    assert_says!(checked, "collection_is_named", "batches");
    let (is_intact, refused) = deployment.machine.try_run("eyrie recover --dry-run")?;
    ensure!(!is_intact, "{refused}");
    assert_says!(refused, "collection_is_named", "batches");

    deployment.kill_milvus();
    deployment.start_milvus(ENDPOINT)?;
    ensure!(deployment.run_script("count")? != deployment.rows, "it was a false alarm: {checked}");

    deployment.kill_milvus();
    let advice = list_advice(&checked).find(|command| command.contains(" recover ")).context("a command")?;
    let report = deployment.restore(advice)?;
    deployment.start_milvus(ENDPOINT)?;
    ensure!(deployment.run_script("count")? == deployment.rows, "{checked}\n{report}");
    deployment.wait_until_archived()?;
    deployment.machine.run("eyrie backup check").map(drop)
}

#[test]
#[ignore = "it takes half an hour; run it on a busy machine, with EYRIE_QUEUE=kafka"]
fn check_agrees_with_the_rows_after_a_hundred_restores() -> Result<()> {
    repeat("restores", |deployment| deployment.restore("eyrie recover --at latest").map(drop))
}

#[test]
#[ignore = "the control of the test before"]
fn check_agrees_with_the_rows_after_a_hundred_crashes() -> Result<()> {
    repeat("crashes", |_| Ok(()))
}

/// Prints how often the race occurs. A deployment with wrong rows is replaced.
fn repeat(name: &str, while_stopped: fn(&mut Deployment) -> Result<()>) -> Result<()> {
    let rounds = std::env::var("EYRIE_SEEDS").map_or(Ok(ROUNDS), |count| count.parse())?;
    let mut deployment = Deployment::start()?;
    let mut restarted = 0;
    let mut wrong = 0;
    for round in 1..=rounds {
        deployment.insert_and_kill()?;
        while_stopped(&mut deployment)?;
        deployment.machine.run("rm milvus/log")?;
        deployment.start_milvus(ENDPOINT)?;

        let counted = deployment.run_script("count");
        let has_restarted = deployment.machine.try_run(&format!("grep -q '{RESTARTED_CHANNEL}' milvus/log"))?.0;
        deployment.wait_until_archived()?;
        let is_noticed = deployment.check()?["segment_faults"].is_array();
        // a channel that was started only the first time waits for minutes, and has no rows meanwhile
        let is_stuck = counted.is_err() && has_restarted;
        ensure!(is_stuck || is_noticed == (counted? != deployment.rows), "round {round}: {}", deployment.check()?);

        (restarted, wrong) = (restarted + u64::from(has_restarted), wrong + u64::from(is_noticed));
        println!("{name}: {round} rounds, {restarted} with the race, {wrong} with wrong rows");
        if is_noticed || is_stuck {
            deployment = Deployment::start()?;
        }
    }
    Ok(())
}

impl Deployment {
    fn start() -> Result<Self> {
        let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
        let broker = BrokerSetup::choose()?.map(|setup| RunningBroker::start(&machine, setup)).transpose()?;
        let queue =
            broker.as_ref().map_or_else(|| queue_setting(&machine.path("milvus")), |one| one.queue_setting(&machine));
        machine.add_milvus_settings(&format!("address: '127.0.0.1:19530', queue: {{{queue}}}"))?;
        machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;

        let mut deployment = Self { milvus: None, broker, machine, rows: 0 };
        deployment.start_milvus(ENDPOINT)?;
        deployment.start_agent()?;
        Ok(deployment)
    }

    fn start_agent(&mut self) -> Result<()> {
        self.machine.backup = Some(self.machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
        Ok(())
    }

    fn start_milvus(&mut self, endpoint: &str) -> Result<()> {
        let mut variables = vec![format!("DATANODE_SEGMENT_SYNCPERIOD={}", SYNC_PERIOD.as_secs())];
        variables.extend(self.broker.iter().flat_map(RunningBroker::list_variables));
        let dir = self.machine.path("milvus");
        let variables = Vec::from_iter(variables.iter().map(String::as_str));
        self.milvus = Some(Milvus::start_tuned(&dir, &self.machine.place, endpoint, Storage::Folder, &variables)?);
        Ok(())
    }

    /// Returns when its sessions have ended.
    fn kill_milvus(&mut self) {
        self.milvus = None;
        std::thread::sleep(SYNC_PERIOD.max(Duration::from_secs(SESSION_TTL_SECS.unsigned_abs() + 2)));
    }

    /// The new rows are only in the queue, and in the archive.
    fn insert_and_kill(&mut self) -> Result<()> {
        self.rows += self.run_script("insert")?;
        self.wait_until_archived()?;
        self.kill_milvus();
        Ok(())
    }

    /// Runs a `recover` for a new store, starts that, and waits until the backup follows it. Returns the report.
    fn restore(&mut self, command: &str) -> Result<String> {
        // beside a running agent, `recover` would watch the archive for a minute
        self.machine.stop()?;
        self.machine.run(&format!("rm -rf {DATA_DIR}"))?;
        if let Some(broker) = &self.broker {
            let topics = [0, 1, 2, 3].map(|number| format!("by-dev-rootcoord-dml_{number}"));
            broker.delete_topics(&self.machine, &topics.each_ref().map(String::as_str))?;
        }

        let timelines = self.machine.timelines()?.len();
        let report = self.machine.run(&format!("{command} --data-dir {DATA_DIR} --store eyrie --yes"))?;
        self.machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        self.start_agent()?;
        self.machine.wait_for_timeline(timelines + 1)?;
        Ok(report)
    }

    fn wait_until_archived(&self) -> Result<()> {
        let until_ms = now_ms()?;
        self.machine
            .poll("the row log is current", || Ok(self.check()?["row_log"]["until_ms"].as_u64() > Some(until_ms)))
    }

    fn check(&self) -> Result<Value> {
        self.machine.run_json("eyrie backup check -w json")
    }

    fn run_script(&self, command: &str) -> Result<u64> {
        Ok(self.milvus.as_ref().context("Milvus is stopped")?.python("milvus_batch.py", &[command])?.parse()?)
    }
}
