//! A real Milvus 2.5 or later gets inserts, upserts, deletes, imports, drops, added fields, compactions and restarts.
//! Everything is then erased, and a restore of each of many seconds is compared with the writer's own journal.
//!
//! These tests need `EYRIE_MILVUS_HOME`. The long form (`EYRIE_LONG=1`) writes for three minutes and restores twenty
//! seconds. With half of the seeds, Milvus writes binlogs every few seconds, so that a restore combines them with messages.

use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::{phrase, says};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::clock::now_ms;
use eyrie_tests::load::Rng;
use eyrie_tests::milvus::{Milvus, Storage, has_woodpecker, is_cluster};
use eyrie_tests::minio::{self, Minio};
use eyrie_tests::peers;
use eyrie_tests::place::Place;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine};
use serde::Deserialize;
use serde_json::Value;

const BUCKET: &str = "a-bucket";
/// 99 % of the rows are archived within this time.
const DELAY_MAX_MS: u64 = 3000;
/// Milvus's clock advances in steps, and later on a busy machine. So a write can get an earlier time than its start.
const CLOCK_STEP_MAX_MS: u64 = 300;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    RocksMq,
    Woodpecker,
    LocalWoodpecker,
}

/// What a restored Milvus has of the journal.
#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Found {
    /// When the first incomplete operation was acknowledged.
    lost_acked_ms: Option<u64>,
    /// When the last one with any effect began.
    last_began_ms: u64,
}

/// What the first answer of a Milvus has shown.
#[derive(Deserialize)]
#[serde(untagged)]
enum Comparison {
    /// It begins with the name of the collection.
    Different {
        difference: String,
    },
    Equal(Found),
}

/// One reading of the agent's status.
struct Reading {
    at_ms: u64,
    /// Rows that were acknowledged before this time are archived.
    safe_ms: u64,
}

struct Deployment {
    milvus: Option<Milvus>,
    minio: Option<Minio>,
    machine: Machine,
    variables: Vec<&'static str>,
}

#[test]
#[ignore = "it needs EYRIE_MILVUS_HOME"]
fn every_second_is_restored_on_rocksmq_with_milvus_home() -> Result<()> {
    ensure!(!is_cluster(), "a cluster cannot use rocksmq");
    write_lose_and_restore(Queue::RocksMq)
}

#[test]
#[ignore = "it needs EYRIE_MILVUS_HOME"]
fn every_second_is_restored_on_woodpecker_in_the_bucket_with_milvus_home() -> Result<()> {
    write_lose_and_restore(Queue::Woodpecker)
}

#[test]
#[ignore = "it needs EYRIE_MILVUS_HOME"]
fn every_second_is_restored_on_woodpecker_with_local_storage_with_milvus_home() -> Result<()> {
    write_lose_and_restore(Queue::LocalWoodpecker)
}

fn write_lose_and_restore(queue: Queue) -> Result<()> {
    ensure!(peers::milvus_home().is_some(), "set EYRIE_MILVUS_HOME to the folder of a Milvus 2.5 or later");
    let (writing_ms, count) = if std::env::var_os("EYRIE_LONG").is_some() { (180_000, 20) } else { (60_000, 3) };
    let mut random = Rng::from_env();
    let mut deployment = Deployment::start(queue, random.below(2) == 0)?;

    let writer = deployment.machine.start("writer.log", &deployment.writer_command(random.below(1 << 30))?)?;
    deployment.machine.poll("the first writes", || Ok(deployment.acknowledged()?.len() > 10))?;
    let began_ms = now_ms()?;
    let (stop, stopped) = mpsc::sync_channel(1);
    let place = deployment.machine.place.clone();
    let watcher = std::thread::spawn(move || watch_status(&place, &stopped));
    for part in 1..=3 {
        std::thread::sleep(Duration::from_millis(writing_ms / 3));
        if part < 3 {
            deployment.restart_milvus()?;
        }
    }
    let ended_ms = now_ms()?;
    println!("{}", writer.output());
    drop(writer);
    std::thread::sleep(Duration::from_millis(2 * DELAY_MAX_MS));
    stop.send(())?;
    let readings = watcher.join().ok().context("the watcher of the status has panicked")??;
    let history = deployment.check_history();
    deployment.machine.backup = None;

    let acknowledged = deployment.acknowledged()?;
    let share = share_in_time(&acknowledged, &readings);
    println!("{} operations; {:.2} % of their rows were archived in time", acknowledged.len(), 100.0 * share);

    // Seconds are drawn by operation, so that few fall into the pauses of the restarts.
    let times: Vec<u64> =
        acknowledged.iter().map(|(at_ms, _)| *at_ms).filter(|at_ms| *at_ms > began_ms + 1000).collect();
    for part in times.chunks(times.len().div_ceil(count)) {
        let at_ms = part[usize::try_from(random.below(part.len() as u64))?] / 1000 * 1000;
        println!("{} s of {}", (at_ms - began_ms) / 1000, (ended_ms - began_ms) / 1000);
        deployment.restore_and_compare(at_ms)?;
    }
    ensure!(share >= 0.99, "only {share} of the rows were archived within {DELAY_MAX_MS} ms");
    history
}

/// Reads the agent's status until it is stopped.
fn watch_status(place: &Place, stopped: &Receiver<()>) -> Result<Vec<Reading>> {
    let mut readings = Vec::new();
    while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
        let status = place.get("http://127.0.0.1:9180/status").context("the agent's status")?;
        let status: Value = serde_json::from_str(&status)?;
        let safe_ms = status["protection"]["row_log"]["until_ms"].as_u64().unwrap_or(0);
        readings.push(Reading { at_ms: now_ms()?, safe_ms });
    }
    Ok(readings)
}

/// The share of the rows that the agent has shown as safe within [`DELAY_MAX_MS`].
fn share_in_time(acknowledged: &[(u64, u64)], readings: &[Reading]) -> f64 {
    let delay_ms = |acked_ms: u64| {
        let safe = readings.iter().find(|reading| reading.safe_ms >= acked_ms)?;
        Some(safe.at_ms.saturating_sub(acked_ms))
    };
    let is_in_time = |(acked_ms, _): &&(u64, u64)| delay_ms(*acked_ms).is_some_and(|delay| delay <= DELAY_MAX_MS);
    let in_time: u64 = acknowledged.iter().filter(is_in_time).map(|(_, rows)| rows).sum();
    in_time as f64 / acknowledged.iter().map(|(_, rows)| rows).sum::<u64>() as f64
}

impl Deployment {
    /// A store, a Milvus without collections, and an agent.
    fn start(queue: Queue, syncs_often: bool) -> Result<Self> {
        let is_local = queue == Queue::LocalWoodpecker;
        let bucket = if is_local { "/var/lib/milvus/objects".to_owned() } else { format!("s3://{BUCKET}") };
        let machine = Machine::new(&bucket, "/var/lib/archive")?;
        let volume = machine.path("milvus").display().to_string();
        let setting = match queue {
            Queue::RocksMq => format!("type: rocksmq, path: {volume}/rocksmq"),
            Queue::Woodpecker => "type: woodpecker".to_owned(),
            Queue::LocalWoodpecker => format!("type: woodpecker, path: {volume}/objects/wp/files/wp"),
        };
        machine.add_milvus_settings(&format!("queue: {{{setting}}}"))?;

        let mut variables = Vec::from_iter((queue != Queue::RocksMq).then_some("MQ_TYPE=woodpecker"));
        variables.extend(syncs_often.then_some("DATANODE_SEGMENT_SYNCPERIOD=8"));
        let minio = (!is_local).then(|| Minio::start(&machine.path(""), &machine.place)).transpose()?;
        let mut deployment = Self { milvus: None, minio, machine, variables };
        deployment.machine.environment = deployment.minio.iter().flat_map(Minio::environment).collect();

        deployment.start_store_and_milvus()?;
        let machine = &mut deployment.machine;
        machine.backup = Some(machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
        machine.wait_for_backup()?;
        Ok(deployment)
    }

    fn start_store_and_milvus(&mut self) -> Result<()> {
        self.machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        self.restart_milvus()
    }

    fn restart_milvus(&mut self) -> Result<()> {
        self.milvus = None;
        let storage = if self.minio.is_some() { Storage::At(minio::PORT, BUCKET) } else { Storage::Folder };
        let dir = self.machine.path("milvus");
        let place = &self.machine.place;
        self.milvus = Some(Milvus::start_tuned(&dir, place, ENDPOINT, storage, &self.variables)?);
        Ok(())
    }

    fn writer_command(&self, seed: u64) -> Result<String> {
        let imports = match &self.minio {
            Some(minio) => format!("{}/{BUCKET}", minio.endpoint()),
            None => self.machine.path("").display().to_string(),
        };
        let python = peers::milvus_python()?;
        let script = source_dir().join("python/milvus_busy.py");
        let python = python.display();
        let script = script.display();
        Ok(format!("'{python}' -B -W ignore '{script}' 127.0.0.1:19530 write journal {seed} '{imports}'"))
    }

    /// The time and the number of rows of each acknowledged operation.
    fn acknowledged(&self) -> Result<Vec<(u64, u64)>> {
        let journal = std::fs::read_to_string(self.machine.path("journal"))?;
        let operations = journal.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let read = |one: Value| Some((one["acked_ms"].as_u64()?, one["keys"].as_array()?.len() as u64));
        Ok(operations.filter_map(read).collect())
    }

    /// Only the collection that is dropped and imports that Milvus has revoked have lost rows, and the archive has no gap.
    fn check_history(&self) -> Result<()> {
        let history = self.machine.run("eyrie history --config eyrie.yaml --kind rows.dropped -v")?;
        let revoked = std::fs::read_to_string(self.machine.path("journal"))?.matches("is_revoked").count();
        let dropped = history.lines().filter(|line| says!(line, "rows_dropped") && !line.contains("brief"));
        ensure!(dropped.count() <= revoked, "{history}");
        let list = self.machine.run("eyrie backup list --config eyrie.yaml")?;
        ensure!(!says!(list, "gap_label"), "{list}");
        Ok(())
    }

    /// Erases everything but the archive, and restores a time.
    fn restore_and_compare(&mut self, at_ms: u64) -> Result<()> {
        (self.milvus, self.machine.store) = (None, None);
        self.machine.run(&format!("rm -rf {DATA_DIR} /var/lib/milvus/objects /var/lib/milvus/rocksmq*"))?;
        self.minio.iter().try_for_each(|minio| minio.delete_bucket(BUCKET))?;

        let at = format!("$(date -u -d @{} +%FT%TZ)", at_ms / 1000);
        let report = self.machine.run(&format!("eyrie restore --config eyrie.yaml --data-dir {DATA_DIR} --at {at}"))?;
        self.start_store_and_milvus()?;
        let warned = report
            .split_once(&phrase!("deleted_rows_may_be_served_of"))
            .and_then(|(_, rest)| rest.split(':').next())
            .unwrap_or_default();
        let found = self.compare_or_reload(at_ms, |name| warned.contains(name)).with_context(|| report.clone())?;
        ensure!(found.lost_acked_ms.is_none_or(|acked_ms| acked_ms >= at_ms), "before {at_ms}: {found:?}\n{report}");
        ensure!(found.last_began_ms <= at_ms + CLOCK_STEP_MAX_MS, "after {at_ms}: {found:?}\n{report}");

        println!("  equal; warned of hidden deletes: [{warned}]");
        self.script("flush", &[])?;
        self.restart_milvus()?;
        // Milvus 2.6.3 can ignore deletes after any restart, if it compacts them while it loads.
        let again = self.compare_or_reload(at_ms, |_| has_woodpecker());
        let again = again.with_context(|| format!("after a flush and a restart\n{report}"))?;
        ensure!(again == found, "{found:?}, but after a flush and a restart {again:?}\n{report}");
        Ok(())
    }

    /// If a collection that may hide deletes differs, this does what a restore advises against it, and compares again.
    fn compare_or_reload(&self, at_ms: u64, may_hide_deletes: impl Fn(&str) -> bool) -> Result<Found> {
        let mut comparison = self.compare(at_ms)?;
        if let Comparison::Different { difference } = &comparison
            && difference.split(' ').next().is_some_and(may_hide_deletes)
        {
            println!("loading again, because {difference}");
            self.script("reload", &[])?;
            comparison = self.compare(at_ms)?;
        }

        match comparison {
            Comparison::Different { difference } => bail!(difference),
            Comparison::Equal(found) => Ok(found),
        }
    }

    fn compare(&self, at_ms: u64) -> Result<Comparison> {
        Ok(serde_json::from_str(&self.script("compare", &[&at_ms.to_string()])?)?)
    }

    fn script(&self, verb: &str, arguments: &[&str]) -> Result<String> {
        let journal = self.machine.path("journal").display().to_string();
        let arguments = [&[verb, &journal], arguments].concat();
        self.milvus.as_ref().context("Milvus is stopped")?.python("milvus_busy.py", &arguments)
    }
}
