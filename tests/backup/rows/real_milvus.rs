//! A real Milvus is written to without a flush. Everything is then killed and erased, and each restored Milvus is compared
//! with the writer's own journal.
//!
//! The long form (`EYRIE_LONG=1`) has Milvus's default settings, three minutes of writing and twenty random times. The short
//! one lets Milvus write binlogs every few seconds, so that a restore combines them with messages.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, says};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::broker::{BrokerSetup, CHANNEL_VARIABLES, Product, RunningBroker};
use eyrie_tests::clock::now_ms;
use eyrie_tests::load::Rng;
use eyrie_tests::milvus::{Milvus, Storage, queue_setting};
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine, Process};
use serde::Deserialize;
use serde_json::Value;

const ADDRESS: &str = "127.0.0.1:19530";
/// In the long form, which runs alone, every operation that was acknowledged this long before the end is restored.
/// `cargo xtask bench rows` has the same target.
const LOSS_MAX_MS: u64 = 3000;
/// Milvus's clock advances in steps of 50 ms, and later on a busy machine. So an operation can get an earlier time than
/// that of its start.
const CLOCK_STEP_MAX_MS: u64 = 300;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    /// A cluster has Woodpecker instead.
    RocksMq,
    Broker(Product),
}

/// What a restored Milvus has of the journal.
#[derive(Debug, Deserialize)]
struct Found {
    /// When the first missing operation was acknowledged.
    lost_acked_ms: Option<u64>,
    /// When the last present one began.
    last_began_ms: u64,
    operations: u64,
}

/// When everything was lost.
#[derive(Clone, Copy)]
struct Disaster {
    /// Every operation that was acknowledged before this time must be restored.
    safe_ms: u64,
    at_ms: u64,
}

struct Deployment {
    milvus: Option<Milvus>,
    broker: Option<RunningBroker>,
    machine: Machine,
    queue: Queue,
    variables: Vec<String>,
}

#[test]
fn heavy_rocksmq_returns_every_acknowledged_row_after_kills_of_agent_milvus_and_store() -> Result<()> {
    write_lose_and_restore(Queue::RocksMq, true)
}

#[test]
fn heavy_kafka_returns_every_acknowledged_row() -> Result<()> {
    write_lose_and_restore(Queue::Broker(Product::Kafka), false)
}

#[test]
fn heavy_pulsar_returns_every_acknowledged_row() -> Result<()> {
    write_lose_and_restore(Queue::Broker(Product::Pulsar), false)
}

#[test]
#[ignore = "the other combinations run in the short form"]
fn pulsar_returns_every_acknowledged_row_after_kills_of_agent_milvus_and_store() -> Result<()> {
    write_lose_and_restore(Queue::Broker(Product::Pulsar), true)
}

#[test]
#[ignore = "the other combinations run in the short form"]
fn rocksmq_returns_every_acknowledged_row() -> Result<()> {
    write_lose_and_restore(Queue::RocksMq, false)
}

#[test]
#[ignore = "the other combinations run in the short form"]
fn kafka_returns_every_acknowledged_row_after_kills_of_agent_milvus_and_store() -> Result<()> {
    write_lose_and_restore(Queue::Broker(Product::Kafka), true)
}

#[test]
#[ignore = "it waits for a minute and a half"]
fn an_idle_milvus_costs_three_files_a_minute_and_its_next_writes_are_restored() -> Result<()> {
    let mut deployment = Deployment::start(Queue::RocksMq)?;
    let count = |folder: &str| -> Result<usize> {
        let listed = deployment.machine.run(&format!("find /var/lib/archive/{folder} -type f"))?;
        Ok(listed.lines().count())
    };
    std::thread::sleep(Duration::from_secs(35));
    let files = count("")?;
    let segments = count("tail")?;
    std::thread::sleep(Duration::from_secs(60));
    let files = count("")? - files;
    let merges = count("tail")? - segments;
    println!("{files} files in a minute; {}", deployment.check()?);
    // a merge, every ten minutes, has a file and a record
    ensure!(merges <= 1 && (1..=3).contains(&(files - 2 * merges)), "{files} files, {merges} of them in tail/");

    let writer = deployment.start_writer()?;
    std::thread::sleep(Duration::from_secs(6));
    let disaster = deployment.lose_everything(writer)?;
    ensure!(deployment.restore_and_compare(disaster)?.operations > 0);
    Ok(())
}

fn write_lose_and_restore(queue: Queue, has_kills: bool) -> Result<()> {
    let (writing, times) = if is_long() { (Duration::from_secs(180), 20) } else { (Duration::from_secs(16), 1) };
    let mut deployment = Deployment::start(queue)?;
    let writer = deployment.start_writer()?;
    let began_ms = now_ms()?;
    if has_kills {
        deployment.kill_each_in_turn(writing / 4)?;
    } else {
        std::thread::sleep(writing);
    }
    deployment.machine.poll("the large delete is archived", || deployment.time_before_large_delete().map(|_| true))?;
    let disaster = deployment.lose_everything(writer)?;

    let mut times = random_times(began_ms, disaster.safe_ms, times);
    times.push(deployment.time_before_large_delete()?);
    for at_ms in times {
        let found = deployment.drill(at_ms)?;
        println!("{} ms after the start: {found:?}", at_ms - began_ms);
        ensure!(
            found.lost_acked_ms.is_none_or(|acked_ms| acked_ms >= at_ms),
            "a write before {at_ms} is lost: {found:?}"
        );
        ensure!(found.last_began_ms <= at_ms + CLOCK_STEP_MAX_MS, "a write after {at_ms} is there: {found:?}");
    }

    let restored = deployment.restore_and_compare(disaster)?;
    deployment.start_agent()?;
    deployment.script(&["flush"])?;
    deployment.restart_milvus()?;
    let flushed = deployment.compare()?;
    ensure!(flushed.lost_acked_ms.is_none() && flushed.operations == restored.operations, "{flushed:?}");
    if !has_kills && !is_long() {
        return Ok(());
    }

    // the backup has continued
    let writer = deployment.start_writer()?;
    deployment.wait_for_operations(20)?;
    deployment.wait_until_protected()?;
    std::thread::sleep(writing / 3);
    let disaster = deployment.lose_everything(writer)?;
    ensure!(deployment.restore_and_compare(disaster)?.operations > restored.operations + 10);
    Ok(())
}

impl Deployment {
    /// A store, a Milvus with empty collections, and an agent with an encrypted archive.
    fn start(queue: Queue) -> Result<Self> {
        let machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
        machine.encrypt("identity")?;
        machine.run("cp eyrie.yaml without-queue.yaml")?;

        let mut deployment = Self { milvus: None, broker: None, machine, queue, variables: Vec::new() };
        deployment.provide_queue()?;
        deployment.start_store()?;
        deployment.restart_milvus()?;
        deployment.script(&["prepare"])?;
        deployment.start_agent()?;
        Ok(deployment)
    }

    /// Provides an empty queue, and names it in the settings of Milvus and of the backup.
    fn provide_queue(&mut self) -> Result<()> {
        self.variables = Vec::from_iter((!is_long()).then(|| "DATANODE_SEGMENT_SYNCPERIOD=5".to_owned()));
        let setting = match self.queue {
            Queue::RocksMq => queue_setting(&self.machine.path("milvus")),
            Queue::Broker(product) => {
                let broker = self.broker.insert(RunningBroker::start(&self.machine, BrokerSetup::Open(product))?);
                self.variables.extend(broker.list_variables());
                broker.queue_setting(&self.machine)
            }
        };
        self.machine.run("cp without-queue.yaml eyrie.yaml")?;
        self.machine.add_milvus_settings(&format!("queue: {{{setting}}}"))
    }

    fn start_store(&mut self) -> Result<()> {
        self.machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))
    }

    fn restart_milvus(&mut self) -> Result<()> {
        self.milvus = None;
        let dir = self.machine.path("milvus");
        let variables = Vec::from_iter(self.variables.iter().map(String::as_str));
        self.milvus = Some(Milvus::start_tuned(&dir, &self.machine.place, ENDPOINT, Storage::Folder, &variables)?);
        Ok(())
    }

    fn start_agent(&mut self) -> Result<()> {
        self.machine.backup = Some(self.machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
        self.wait_until_protected()
    }

    fn wait_until_protected(&self) -> Result<()> {
        let since_ms = now_ms()?;
        self.machine
            .poll("the row log is current", || Ok(self.check()?["row_log"]["until_ms"].as_u64() > Some(since_ms)))
    }

    fn start_writer(&self) -> Result<Process> {
        let lines = || Ok::<_, anyhow::Error>(std::fs::read_to_string(self.machine.path("journal"))?.lines().count());
        let before = lines()?;
        let writer = self.machine.start("writer.log", &self.command_line(ADDRESS, "write")?)?;
        self.machine.poll("the first writes", || Ok(lines()? > before + 6))?;
        Ok(writer)
    }

    /// Waits until Milvus has acknowledged so many further operations.
    fn wait_for_operations(&self, count: usize) -> Result<()> {
        let journal = self.machine.path("journal");
        let acknowledged = || std::fs::read_to_string(&journal).map(|text| text.matches("acked_ms").count());
        let goal = acknowledged()? + count;
        self.machine.poll("the operations are acknowledged", || Ok(acknowledged()? >= goal))
    }

    fn kill_each_in_turn(&mut self, pause: Duration) -> Result<()> {
        std::thread::sleep(pause * 2);
        self.machine.backup = None;
        std::thread::sleep(pause);
        self.start_agent()?;

        self.restart_milvus()?;
        self.wait_until_protected()?;
        std::thread::sleep(pause / 2);

        self.machine.store = None;
        self.start_store()?;
        self.wait_until_protected()?;
        std::thread::sleep(pause / 2);
        Ok(())
    }

    /// Kills everything, and deletes all data but the archive.
    fn lose_everything(&mut self, writer: Process) -> Result<Disaster> {
        let awaited_ms = now_ms()?;
        if !is_long() {
            self.wait_until_protected()?;
        }
        let status: Value =
            serde_json::from_str(&self.machine.place.get("http://127.0.0.1:9180/status").unwrap_or_default())?;
        ensure!(eyrie_tests::backup::has_only_risks(&status), "{status}");

        let at_ms = now_ms()?;
        self.machine.backup = None;
        drop(writer);
        (self.milvus, self.machine.store, self.broker) = (None, None, None);
        self.machine.run(&format!("rm -rf {DATA_DIR} eyrie broker milvus/objects milvus/rocksmq*"))?;
        self.provide_queue()?;
        Ok(Disaster { safe_ms: if is_long() { at_ms - LOSS_MAX_MS } else { awaited_ms }, at_ms })
    }

    /// Restores the newest point in time, checks the loss against the shown one, and removes it from the journal.
    fn restore_and_compare(&mut self, disaster: Disaster) -> Result<Found> {
        let Disaster { safe_ms, at_ms: ended_ms } = disaster;
        let shown_ms = self.check()?["rows_until_ms"].as_u64().context("the time up to which rows are safe")?;
        let restore = format!("eyrie restore --config eyrie.yaml --identity identity --data-dir {DATA_DIR}");
        let report = self.machine.run(&restore)?;
        assert_says!(report, "queue_is_rebuilt");
        ensure!(!says!(report, "only_in_queue") && !says!(report, "empty_queue"), "{report}");
        self.start_store()?;
        self.restart_milvus()?;

        let found = self.compare()?;
        let lost_ms = found.lost_acked_ms.unwrap_or(ended_ms);
        println!(
            "lost {} ms, shown {} ms: {found:?}",
            ended_ms.saturating_sub(lost_ms),
            ended_ms.saturating_sub(shown_ms)
        );
        ensure!(lost_ms >= safe_ms, "a write {} ms before the end is lost\n{report}", ended_ms - lost_ms);
        ensure!(shown_ms <= lost_ms, "writes up to {shown_ms} were shown as safe: {found:?}\n{report}");
        Ok(found)
    }

    /// What the history names as the time before the writer's one large delete.
    fn time_before_large_delete(&self) -> Result<u64> {
        let flags = "--config eyrie.yaml --identity identity --kind rows.deleted --min-rows 1000 -w json";
        let entry: Value = serde_json::from_str(&self.machine.run(&format!("eyrie history {flags}"))?)?;
        ensure!(entry["collection"] == "numbers" && entry["rows"].as_u64() >= Some(1200), "{entry}");
        entry["before_ms"].as_u64().context("the time before the delete")
    }

    /// Starts a Milvus on a time of the first timeline, and compares it.
    fn drill(&self, at_ms: u64) -> Result<Found> {
        let names = self.broker.as_ref().map(|_| format!("export {}", CHANNEL_VARIABLES.join(" "))).unwrap_or_default();
        let start = Milvus::standalone_command_line(&self.machine.path("second"))?;
        self.machine.install("second-milvus", &format!("{names}\n{start}"))?;
        self.machine.install("compare", &self.command_line("$EYRIE_MILVUS", "compare")?)?;
        let at = self.machine.run(&format!("date -u -d @{}.{:03} +%FT%T.%3NZ", at_ms / 1000, at_ms % 1000))?;
        let flags = format!("--at {} --milvus second-milvus --command compare --command-limit 100 -w json", at.trim());
        let (is_ok, output) =
            self.machine.try_run(&format!("eyrie backup drill --config eyrie.yaml --identity identity {flags}"))?;
        ensure!(is_ok, "{output}");

        let drilled: Value =
            serde_json::from_str(output.lines().find(|line| line.contains("drilled")).context("a report")?)?;
        let printed = drilled["report"]["command"]["output"].as_str().and_then(|output| output.lines().last());
        serde_json::from_str(printed.unwrap_or_default()).with_context(|| output.clone())
    }

    fn compare(&self) -> Result<Found> {
        Ok(serde_json::from_str(&self.script(&["compare", "--keep"])?)?)
    }

    fn check(&self) -> Result<Value> {
        self.machine.run_json("eyrie backup check --config eyrie.yaml -w json")
    }

    fn script(&self, words: &[&str]) -> Result<String> {
        let journal = self.machine.path("journal").display().to_string();
        let arguments = [&words[..1], &[&journal], &words[1..]].concat();
        self.milvus.as_ref().context("Milvus is stopped")?.python("milvus_journal.py", &arguments)
    }

    fn command_line(&self, address: &str, verb: &str) -> Result<String> {
        let python = peers::milvus_python()?;
        let script = source_dir().join("python/milvus_journal.py");
        let journal = self.machine.path("journal");
        Ok(format!(
            "'{}' -B -W ignore '{}' {address} {verb} '{}'",
            python.display(),
            script.display(),
            journal.display()
        ))
    }
}

/// Whole seconds, one from each of `count` equal parts of a period.
fn random_times(from_ms: u64, to_ms: u64, count: u64) -> Vec<u64> {
    let from_secs = from_ms / 1000 + 1;
    let part_secs = ((to_ms - from_ms) / 1000 / count).max(1);
    let mut rng = Rng::from_env();
    (0..count).map(|part| (from_secs + part * part_secs + rng.below(part_secs)) * 1000).collect()
}

fn is_long() -> bool {
    std::env::var_os("EYRIE_LONG").is_some()
}
