//! The life of a real Milvus, from a seed: calls of its client, mistakes, and the loss of its parts. `tests/python/life` draws
//! and judges them. This file gives each seed a machine, and starts and kills the programs that the script asks for.
//!
//! `EYRIE_SEED` names the first seed, and `EYRIE_SEEDS` their number. `docs/dev/testing.md` has the other variables.

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::broker::{BrokerSetup, CHANNEL_VARIABLES, RunningBroker};
use eyrie_tests::milvus::{Milvus, SESSION_TTL_SECS, Storage, has_woodpecker, is_cluster};
use eyrie_tests::minio::{self, Minio};
use eyrie_tests::peers;
use eyrie_tests::runbook::{ENDPOINT, Machine, Process};
use serde::Deserialize;
use serde_json::{Value, json};

/// The seeds that run at a time.
const LANES: usize = 3;
/// A script that has asked for nothing in this time hangs.
const SILENCE_MAX: Duration = Duration::from_mins(20);
const BUCKET: &str = "a-bucket";

/// What the script asks for, as a line of JSON.
#[derive(Deserialize)]
#[serde(tag = "request", rename_all = "snake_case")]
enum Request {
    Describe,
    StartStore { command: String },
    KillStore,
    EnsureAgent,
    KillAgent,
    StartMilvus { variables: Vec<String> },
    KillMilvus,
    StartMinio,
    Upload { file: String, key: String },
    StartBroker { name: String },
    RestartBroker { node: usize },
    ReplaceBroker,
    UnloadTopics,
    DeleteTopics { topics: Vec<String> },
    Pass,
}

/// The programs of one seed.
struct Host {
    milvus: Option<Milvus>,
    broker: Option<RunningBroker>,
    minio: Option<Minio>,
    machine: Machine,
    has_passed: bool,
}

#[test]
fn the_first_advice_after_any_mistake_or_disaster_loses_nothing_that_was_left() -> Result<()> {
    run_seeds("life", if std::env::var_os("EYRIE_LONG").is_some() { 40 } else { 2 })
}

#[test]
fn collections_with_drawn_and_altered_schemas_come_back_after_their_drop() -> Result<()> {
    run_seeds("drops", if std::env::var_os("EYRIE_LONG").is_some() { 10 } else { 1 })
}

#[test]
fn a_rollback_deletes_the_topics_only_once_it_is_planned() -> Result<()> {
    run_script("rollback", 1)
}

fn run_seeds(scenario: &str, count: u64) -> Result<()> {
    let count = std::env::var("EYRIE_SEEDS").map_or(Ok(count), |count| count.parse())?;
    let first = std::env::var("EYRIE_SEED").map_or(Ok(1), |seed| seed.parse())?;

    let next = AtomicU64::new(first);
    let run_lane = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        seeds.take_while(|seed| *seed < first + count).filter(|seed| !passes(scenario, *seed)).collect::<Vec<_>>()
    };
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let lanes: Vec<_> = (0..LANES).map(|_| scope.spawn(run_lane)).collect();
        lanes.into_iter().flat_map(|lane| lane.join().unwrap()).collect()
    });
    ensure!(failed.is_empty(), "these values of EYRIE_SEED fail: {failed:?}");
    Ok(())
}

fn passes(scenario: &str, seed: u64) -> bool {
    let result = run_script(scenario, seed);
    match &result {
        Ok(()) => println!("seed {seed} passed"),
        Err(error) => println!("seed {seed} FAILED: {error:?}"),
    }
    result.is_ok()
}

fn run_script(scenario: &str, seed: u64) -> Result<()> {
    let mut machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
    machine.environment.push(("PYTHONPATH".into(), source_dir().join("python").display().to_string()));
    let listener = UnixListener::bind(machine.path("host.socket"))?;
    let python = peers::newer_milvus_python()?;
    let command = format!("'{}' -B -u -W ignore -m life {scenario} {seed}", python.display());
    let mut script = machine.start("life.log", &command)?;

    let mut host = Host { milvus: None, broker: None, minio: None, machine, has_passed: false };
    let served = host.serve(&listener, &mut script);
    println!("{}", std::fs::read_to_string(host.machine.path("life.log"))?);
    served.with_context(|| host.keep_files(seed))
}

impl Host {
    /// Answers requests until the script ends.
    fn serve(&mut self, listener: &UnixListener, script: &mut Process) -> Result<()> {
        listener.set_nonblocking(true)?;
        let mut accepted = None;
        self.machine.poll("the script connects", || {
            accepted = listener.accept().ok();
            Ok(accepted.is_some() || !script.is_running())
        })?;
        let (stream, _) = accepted.context("the script has not started")?;
        stream.set_read_timeout(Some(SILENCE_MAX))?;

        for line in BufReader::new(&stream).lines() {
            let response = self.execute(serde_json::from_str(&line.context("the script hangs")?)?)?;
            writeln!(&stream, "{response}")?;
        }
        ensure!(self.has_passed, "the script has failed");
        Ok(())
    }

    fn execute(&mut self, request: Request) -> Result<Value> {
        let machine = &mut self.machine;
        match (request, &mut self.broker) {
            (Request::Describe, _) => return Ok(describe()),
            (Request::StartStore { command }, _) => machine.start_store(&command)?,
            (Request::KillStore, _) => machine.store = None,
            (Request::EnsureAgent, _) => {
                if !machine.backup.as_mut().is_some_and(Process::is_running) {
                    machine.run("cat backup.log >> earlier-backups.log || true")?;
                    machine.backup = Some(machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
                }
            }
            (Request::KillAgent, _) => machine.backup = None,
            (Request::StartMilvus { variables }, _) => self.start_milvus(&variables)?,
            (Request::KillMilvus, _) => self.milvus = None,
            (Request::StartMinio, _) => {
                let minio = self.minio.insert(Minio::start(&machine.path(""), &machine.place)?);
                machine.environment.extend(minio.environment());
                return Ok(json!(minio.environment()));
            }
            (Request::Upload { file, key }, _) => {
                self.minio.as_ref().context("no MinIO")?.request("PUT", &format!("{BUCKET}/{key}"), &["-T", &file])?;
            }
            (Request::Pass, _) => self.has_passed = true,

            (Request::StartBroker { name }, broker) => {
                let broker = broker.insert(RunningBroker::start(machine, BrokerSetup::parse(&name)?)?);
                machine.environment.extend(RunningBroker::list_secrets());
                return Ok(json!({"setting": broker.queue_setting(machine), "variables": broker.list_variables()}));
            }
            (Request::RestartBroker { node }, Some(broker)) => broker.restart(machine, node)?,
            (Request::ReplaceBroker, Some(broker)) => broker.replace(machine)?,
            (Request::UnloadTopics, Some(broker)) => return Ok(broker.unload_topics(machine)?.into()),
            (Request::DeleteTopics { topics }, Some(broker)) => {
                broker.delete_topics(machine, &Vec::from_iter(topics.iter().map(String::as_str)))?;
            }
            (_, None) => bail!("no broker runs"),
        }
        Ok(Value::Null)
    }

    fn start_milvus(&mut self, variables: &[String]) -> Result<()> {
        let storage = if self.minio.is_some() { Storage::At(minio::PORT, BUCKET) } else { Storage::Folder };
        let variables = Vec::from_iter(CHANNEL_VARIABLES.into_iter().chain(variables.iter().map(String::as_str)));
        let dir = self.machine.path("milvus");
        self.milvus = Some(Milvus::start_tuned(&dir, &self.machine.place, ENDPOINT, storage, &variables)?);
        Ok(())
    }

    /// Copies the logs and the data, because a seed does not repeat the timing. Returns where they are.
    fn keep_files(&mut self, seed: u64) -> String {
        self.milvus = None;
        self.machine.backup = None;

        let kept = std::env::temp_dir().join(format!("eyrie-life-{seed}-{}", std::process::id()));
        match self.machine.run(&format!("cp -a . '{}'", kept.display())) {
            Ok(_) => format!("its files are in {}", kept.display()),
            Err(error) => format!("some of its files are in {}: {error}", kept.display()),
        }
    }
}

fn describe() -> Value {
    json!({
        "bucket": BUCKET,
        "has_storage_version_3": peers::has_storage_version_3(),
        "has_woodpecker": has_woodpecker(),
        "is_cluster": is_cluster(),
        "secrets": RunningBroker::list_secrets(),
        "session_ttl_secs": SESSION_TTL_SECS,
    })
}
