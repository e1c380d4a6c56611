//! Flushes of a real Milvus with its default settings. Everything is then erased and restored, and the rows are compared
//! with the writer's own record.
//!
//! These tests take minutes: `./scripts/test flush::real_milvus --run-ignored only`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_test_support::{assert_says, phrase};
use eyrie_tests::backup::value;
use eyrie_tests::binaries::source_dir;
use eyrie_tests::clock::now_ms;
use eyrie_tests::milvus::{Milvus, Storage};
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine, Process, RESTORED};
use serde::Deserialize;
use serde_json::Value;

const ADDRESS: &str = "127.0.0.1:19530";
const LOSS_MAX_MS: u64 = 45_000;
/// Three periods of `max-unflushed`, and part of a fourth.
const WRITING_MS: u64 = 110_000;

/// An acknowledged write.
#[derive(Debug, Deserialize)]
struct Operation {
    verb: String,
    name: String,
    id: i64,
    key: u64,
    at_ms: u64,
}

/// What the agent showed at one time.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at_ms: u64,
    revision: u64,
    rows_rpo_ms: u64,
    /// The flushes so far.
    flushes: Option<f64>,
}

struct Deployment {
    milvus: Option<Milvus>,
    machine: Machine,
    ids: BTreeMap<String, i64>,
}

#[test]
#[ignore = "takes minutes"]
fn max_unflushed_of_30_seconds_loses_at_most_45_and_the_rpo_covers_the_loss() -> Result<()> {
    let mut deployment = Deployment::start(&[], "max-unflushed: 30s")?;
    deployment.start_agent()?;
    let idle_flushes = deployment.flushes("idle")?;

    let writer = deployment.start_writer()?;
    let began_ms = now_ms()?;
    let mut samples = Vec::new();
    while now_ms()? < began_ms + WRITING_MS {
        std::thread::sleep(Duration::from_secs(1));
        samples.push(deployment.sample()?);
    }
    ensure!(eyrie_tests::backup::has_only_risks(&deployment.status()?), "{}", deployment.status()?);
    let last = deployment.sample()?;
    drop(writer);
    deployment.erase()?;

    ensure!(deployment.flushes("idle")? == idle_flushes, "the idle collection was flushed");
    ensure!(deployment.flushes("deleted_once")? == idle_flushes + 1, "a single delete needs one flush");
    ensure!(deployment.flushes("mixed")? <= idle_flushes + 4, "more than one flush in 30 s");

    // Besides the end: just before a later flush, and when the first writes must be safe.
    samples.retain(|sample| sample.at_ms > began_ms + LOSS_MAX_MS);
    let worst = samples.windows(2).find(|pair| pair[0].flushes < pair[1].flushes).context("no later flush")?[0];
    let first = samples[0];
    for sample in [last, worst, first] {
        let flags = format!("--timeline 1 --at {}", sample.revision);
        let loss_ms =
            deployment.restore_and_measure(if sample.at_ms == last.at_ms { "" } else { &flags }, sample.at_ms)?;
        println!("after {} ms: {loss_ms} ms lost, {} ms shown", sample.at_ms - began_ms, sample.rows_rpo_ms);
        ensure!(loss_ms <= LOSS_MAX_MS && loss_ms <= sample.rows_rpo_ms, "{loss_ms} ms are lost: {sample:?}");
    }
    Ok(())
}

#[test]
#[ignore = "takes minutes"]
fn take_with_flush_loses_nothing_and_the_advised_privileges_suffice() -> Result<()> {
    let login = "max-unflushed: 10s, user: backup, password: !file /var/lib/password";
    let mut deployment = Deployment::start(&["COMMON_SECURITY_AUTHORIZATIONENABLED=true"], login)?;
    deployment.script("grant")?;
    std::fs::write(deployment.machine.path("password"), "wrong")?;

    deployment.start_agent()?;
    deployment.wait_for_alarm(Some("auth check failure"))?;
    std::fs::write(deployment.machine.path("password"), "hunter2-of-milvus")?;
    deployment.script("grant DescribeCollection Flush")?;
    deployment.wait_for_alarm(Some(&phrase!("privileges_needed", "Query", "GetStatistics", "GetLoadState")))?;
    deployment.script("grant Query GetStatistics Load")?;
    deployment.wait_for_alarm(None)?;
    deployment.machine.backup.take().context("the agent")?.stop()?;
    ensure!(!std::fs::read_to_string(deployment.machine.path("backup.log"))?.contains("hunter2"));

    let idle_flushes = deployment.flushes("idle")?;
    let writer = deployment.start_writer()?;
    deployment.machine.poll("some writes", || Ok(deployment.operations()?.len() > 20))?;
    let began_ms = now_ms()?;
    let output = deployment.machine.run("eyrie backup take --flush --config eyrie.yaml")?;
    assert_says!(output, "has_all_writes");
    println!("after {} ms: {output}", now_ms()? - began_ms);
    drop(writer);
    deployment.erase()?;

    ensure!(deployment.flushes("idle")? == idle_flushes, "the idle collection was flushed");
    let loss_ms = deployment.restore_and_measure("", began_ms)?;
    ensure!(loss_ms == 0, "{loss_ms} ms are lost");
    Ok(())
}

impl Deployment {
    /// A store and a Milvus with flushed collections. `settings` are those of the section `milvus`.
    fn start(variables: &[&str], settings: &str) -> Result<Self> {
        let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
        let settings = settings.replace("/var/lib/", &machine.path("").display().to_string());
        let config = std::fs::read_to_string(machine.path("eyrie.yaml"))?;
        let config = config.replace("milvus: {", &format!("milvus: {{address: '{ADDRESS}', {settings}, "));
        std::fs::write(machine.path("eyrie.yaml"), config)?;
        machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;

        let mut deployment = Self { milvus: None, machine, ids: BTreeMap::new() };
        deployment.start_milvus(variables)?;
        deployment.ids = serde_json::from_str(&deployment.script("prepare")?)?;
        Ok(deployment)
    }

    fn start_milvus(&mut self, variables: &[&str]) -> Result<()> {
        let dir = self.machine.path("milvus");
        self.milvus = Some(Milvus::start_tuned(&dir, &self.machine.place, ENDPOINT, Storage::Folder, variables)?);
        Ok(())
    }

    fn start_agent(&mut self) -> Result<()> {
        self.machine.backup = Some(self.machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
        self.machine.wait_for_backup()
    }

    fn start_writer(&self) -> Result<Process> {
        let python = peers::milvus_python()?;
        let script = source_dir().join("python/milvus_writer.py");
        let line = format!("'{}' -B -W ignore '{}' {ADDRESS} write", python.display(), script.display());
        let writer = self.machine.start("operations", &line)?;
        self.machine.poll("the first write", || Ok(!self.operations()?.is_empty()))?;
        Ok(writer)
    }

    /// Kills everything, and deletes all data but the archive.
    fn erase(&mut self) -> Result<()> {
        self.machine.backup = None;
        self.milvus = None;
        self.machine.store = None;
        self.machine
            .run(&format!("rm -rf {DATA_DIR} /var/lib/eyrie /var/lib/milvus/objects /var/lib/milvus/rocksmq*"))?;
        Ok(())
    }

    /// The age at `at_ms` of the oldest earlier operation that a restored Milvus lacks.
    fn restore_and_measure(&mut self, flags: &str, at_ms: u64) -> Result<u64> {
        let restore = format!("eyrie restore --config eyrie.yaml --data-dir {DATA_DIR} {flags}");
        self.machine.run_expecting(&restore, RESTORED)?;
        self.machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        self.start_milvus(&[])?;
        let keys: BTreeMap<i64, BTreeSet<u64>> = serde_json::from_str(&self.script("keys")?)?;
        self.erase()?;

        let mut loss_ms: BTreeMap<(String, String), u64> = BTreeMap::new();
        for operation in self.operations()? {
            let keys = keys.get(&operation.id).with_context(|| format!("no collection for {operation:?}"))?;
            if operation.at_ms < at_ms && keys.contains(&operation.key) != (operation.verb == "insert") {
                loss_ms.entry((operation.name, operation.verb)).or_insert(at_ms - operation.at_ms);
            }
        }
        println!("lost: {loss_ms:?}");
        Ok(loss_ms.into_values().max().unwrap_or(0))
    }

    /// Fails if the writer has printed an error.
    fn operations(&self) -> Result<Vec<Operation>> {
        let text = std::fs::read_to_string(self.machine.path("operations"))?;
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        complete.map(|line| serde_json::from_str(line).with_context(|| text.clone())).collect()
    }

    /// How often Milvus was asked to flush a collection, by its log.
    fn flushes(&self, name: &str) -> Result<usize> {
        let log = std::fs::read(self.machine.path("milvus/log"))?;
        let id = format!("[collectionID={}]", self.ids[name]);
        let is_flush = |line: &&str| line.contains("receive flush request") && line.contains(&id);
        Ok(String::from_utf8_lossy(&log).lines().filter(is_flush).count())
    }

    fn status(&self) -> Result<Value> {
        Ok(serde_json::from_str(&self.page("status")?)?)
    }

    fn page(&self, name: &str) -> Result<String> {
        self.machine.place.get(&format!("http://127.0.0.1:9180/{name}")).context("the agent does not respond")
    }

    fn sample(&self) -> Result<Sample> {
        let at_ms = now_ms()?;
        let status = self.status()?;
        let number = |value: &Value| value.as_u64().with_context(|| status.to_string());
        Ok(Sample {
            at_ms,
            revision: number(&status["protection"]["restorable"]["revision"])?,
            rows_rpo_ms: number(&status["rows_rpo_ms"])?,
            flushes: value(&self.page("metrics")?, "eyrie_backup_flushes_total"),
        })
    }

    /// Waits until the alarm about flushes has this advice, or is absent.
    fn wait_for_alarm(&self, words: Option<&str>) -> Result<()> {
        self.machine.poll(&format!("the alarm says {words:?}"), || {
            let status = self.status()?;
            let alarm =
                status["alarms"].as_array().into_iter().flatten().find(|alarm| alarm["state"] == "flush_failed");
            let is_expected = match (alarm, words) {
                (Some(alarm), Some(words)) => alarm["advice"].to_string().contains(words),
                (alarm, words) => alarm.is_none() && words.is_none(),
            };
            ensure!(is_expected, "{alarm:?}");
            println!("{alarm:?}");
            Ok(true)
        })
    }

    fn script(&self, words: &str) -> Result<String> {
        let milvus = self.milvus.as_ref().context("Milvus is stopped")?;
        milvus.python("milvus_writer.py", &words.split(' ').collect::<Vec<_>>())
    }
}
