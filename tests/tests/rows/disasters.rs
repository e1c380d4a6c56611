//! A real Milvus is written to while its parts die in a drawn order. The operator then does only what Eyrie prints first.
//! After a flush and a restart, Milvus must have every write that the archive or a surviving queue held.
//!
//! `EYRIE_SEED` names the first seed, and `EYRIE_SEEDS` their number. The long form (`EYRIE_LONG=1`) runs forty instead of three, or twenty on the Milvus
//! in `EYRIE_MILVUS_HOME`. `EYRIE_BIN` may be release 0.2.0, whose operator begins with `restore`. With `EYRIE_QUEUE`, the
//! queue is a real broker, which is also restarted or unloads its topics: `kafka`, `pulsar`, `kafka-tls`, `pulsar-tls` or
//! `kafka-cluster`. The long form then runs twenty.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::source_dir;
use eyrie_tests::broker::{BrokerSetup, Product, RunningBroker};
use eyrie_tests::load::Rng;
use eyrie_tests::milvus::{Milvus, SESSION_TTL_SECS, Storage, queue_setting};
use eyrie_tests::peers;
use eyrie_tests::runbook::{DATA_DIR, ENDPOINT, Machine, Process, find_store_command};
use regex::Regex;
use serde_json::Value;

use super::small_queue::now_ms;

/// The seeds that the long form runs at a time.
const LONG_LANES: usize = 3;
/// The refusals whose first command the operator follows.
const REFUSALS_MAX: usize = 4;
/// How long Milvus is written to after its store has died, at least. Its clock stands still after three seconds.
const WITHOUT_STORE: Duration = Duration::from_secs(5);
/// The collection with one shard, whose writes are archived in their order.
const COUNTED: &str = "texts";

/// What can die.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    /// It stays away.
    Store,
    /// It comes back empty.
    StoreData,
    Bucket,
    Queue,
    Agent,
    /// Everything but the archive and its key.
    Machine,
}

/// What has happened before.
#[derive(Debug, Clone, Copy)]
enum Past {
    Nothing,
    Flush,
    /// Most collections were dropped.
    CleanUp,
    Restore,
}

struct Deployment {
    milvus: Option<Milvus>,
    broker: Option<RunningBroker>,
    machine: Machine,
    random: Rng,
    /// The data directory of the store.
    data_dir: String,
    variables: Vec<String>,
}

#[test]
fn the_first_advice_after_any_disaster_loses_nothing_that_was_left() -> Result<()> {
    let (count, lanes) = match (std::env::var_os("EYRIE_LONG"), peers::milvus_home(), BrokerSetup::choose()?) {
        (None, ..) => (3, 1),
        (Some(_), None, None) => (40, LONG_LANES),
        (Some(_), ..) => (20, LONG_LANES),
    };
    let count = std::env::var("EYRIE_SEEDS").map_or(Ok(count), |count| count.parse())?;
    let first = std::env::var("EYRIE_SEED").map_or(Ok(1), |seed| seed.parse())?;

    let next = AtomicU64::new(first);
    let run_lane = || {
        let seeds = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        seeds.take_while(|seed| *seed < first + count).filter(|seed| !passes(*seed)).collect::<Vec<_>>()
    };
    let failed: Vec<u64> = std::thread::scope(|scope| {
        let lanes: Vec<_> = (0..lanes).map(|_| scope.spawn(run_lane)).collect();
        lanes.into_iter().flat_map(|lane| lane.join().unwrap()).collect()
    });
    ensure!(failed.is_empty(), "these values of EYRIE_SEED fail: {failed:?}");
    Ok(())
}

#[test]
fn a_rollback_deletes_the_topics_only_once_it_is_planned() -> Result<()> {
    let broker = BrokerSetup::choose()?.unwrap_or(BrokerSetup::Open(Product::Kafka));
    let mut deployment = Deployment::start(Rng::new(1), Some(broker), &[])?;
    drop(deployment.start_writer()?);
    // topics with writes after the last time tick would stay
    deployment.wait_until_protected()?;
    deployment.milvus = None;
    std::thread::sleep(Duration::from_secs(SESSION_TTL_SECS.unsigned_abs() + 5));

    let (rollback, deletion) = ("eyrie backup recover --at latest --yes", Regex::new(r"deleted \d+ topic")?);
    let (is_done, said) = deployment.machine.try_run(&format!("{rollback} --data-dir {DATA_DIR}"))?;
    ensure!(!is_done && said.contains("already holds a store") && !deletion.is_match(&said), "{said}");

    let said = deployment.recover(rollback.to_owned())?;
    ensure!(deletion.is_match(&said), "{said}");
    deployment.restart_milvus(&[])?;
    let found: Value = serde_json::from_str(&deployment.script(&["compare", "--keep"])?)?;
    ensure!(found["lost_acked_ms"].is_null(), "{found}\n{said}");
    Ok(())
}

fn passes(seed: u64) -> bool {
    let result = survive(seed);
    match &result {
        Ok(()) => println!("seed {seed} passed"),
        Err(error) => println!("seed {seed} FAILED: {error:?}"),
    }
    result.is_ok()
}

fn survive(seed: u64) -> Result<()> {
    let mut random = Rng::new(seed);
    let past = draw(&mut random, &[Past::Nothing, Past::Flush, Past::CleanUp, Past::Restore])?;
    let parts = draw_parts(&mut random)?;
    println!("seed {seed}: after {past:?}, these die: {parts:?}");

    let first_parts = if matches!(past, Past::Restore) { &[Part::Store] } else { &parts[..] };
    let mut deployment = Deployment::start(random, BrokerSetup::choose()?, first_parts)?;
    let survived = deployment.live_through(past, &parts).and_then(|()| deployment.lose_and_recover(&parts, &[]));
    survived.with_context(|| deployment.keep_files(seed))
}

fn draw<T: Copy>(random: &mut Rng, choices: &[T]) -> Result<T> {
    Ok(choices[usize::try_from(random.below(choices.len() as u64))?])
}

/// One to three parts, of which the last has data.
fn draw_parts(random: &mut Rng) -> Result<Vec<Part>> {
    let mut parts = Vec::new();
    for _ in 0..random.below(3) {
        parts.push(draw(random, &[Part::Agent, Part::Agent, Part::Store, Part::Bucket, Part::Queue])?);
    }
    parts.push(draw(random, &[Part::Store, Part::StoreData, Part::Bucket, Part::Queue, Part::Machine])?);
    Ok(parts)
}

/// A killed writer may leave half a line.
fn parse_lines(text: &str) -> Vec<Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

impl Deployment {
    /// A store, a Milvus with empty collections, and an agent with an encrypted archive. The parts die first.
    fn start(mut random: Rng, broker: Option<BrokerSetup>, doomed: &[Part]) -> Result<Self> {
        let machine = Machine::new("/var/lib/milvus/objects", "/var/lib/archive")?;
        let broker = broker.map(|setup| RunningBroker::start(&machine, setup)).transpose()?;
        let queue =
            broker.as_ref().map_or_else(|| queue_setting(&machine.path("milvus")), |one| one.queue_setting(&machine));
        machine.add_milvus_settings(&format!("address: '127.0.0.1:19530', queue: {{{queue}}}"))?;
        machine.encrypt("eyrie-backup.key")?;

        let mut variables = Vec::from_iter((random.below(2) == 0).then(|| "DATANODE_SEGMENT_SYNCPERIOD=5".into()));
        variables.extend(broker.iter().flat_map(RunningBroker::list_variables));
        let mut deployment = Self { milvus: None, broker, machine, random, data_dir: DATA_DIR.into(), variables };
        deployment.machine.start_store(&format!("eyrie serve --data-dir {DATA_DIR}"))?;
        deployment.restart_milvus(doomed)?;
        deployment.script(&["prepare"])?;
        deployment.machine.backup = Some(deployment.machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
        Ok(deployment)
    }

    fn live_through(&mut self, past: Past, doomed: &[Part]) -> Result<()> {
        match past {
            Past::Nothing => Ok(()),
            Past::Flush => {
                let _writer = self.start_writer()?;
                self.script(&["flush"]).map(drop)
            }
            Past::CleanUp => self.script(&["clean-up"]).map(drop),
            Past::Restore => self.lose_and_recover(&[Part::Store], doomed),
        }
    }

    fn lose_and_recover(&mut self, parts: &[Part], doomed_next: &[Part]) -> Result<()> {
        let began_ms = now_ms()?;
        let writer = self.start_writer()?;
        self.disturb_broker()?;
        let protected_ms = now_ms()?;
        self.wait_until_protected()?;
        for (index, part) in parts.iter().enumerate() {
            std::thread::sleep(Duration::from_millis(self.random.below(7000)));
            self.destroy(*part)?;
            // Milvus goes on to segments that the archive does not know
            if index == 0 && *part == Part::Agent {
                self.script(&["flush"])?;
            }
            if *part == Part::Store {
                std::thread::sleep(WITHOUT_STORE);
            }
        }
        std::thread::sleep(Duration::from_millis(self.random.below(4000)));
        drop(writer);
        self.milvus = None;
        std::thread::sleep(Duration::from_secs(SESSION_TTL_SECS.unsigned_abs() + 2));

        let is_machine_lost = parts.contains(&Part::Machine);
        let has_queue = !is_machine_lost && !parts.contains(&Part::Queue);
        let kept_ms = if has_queue { u64::MAX } else { self.find_last_archived_write(began_ms)?.max(protected_ms) };
        let said = self.recover(self.choose_first_command(is_machine_lost)?)?;

        self.restart_milvus(&[]).with_context(|| said.clone())?;
        self.script(&["flush"]).with_context(|| said.clone())?;
        self.restart_milvus(doomed_next)?;
        let found: Value = serde_json::from_str(&self.script(&["compare", "--keep"]).with_context(|| said.clone())?)?;
        let lost_ms = found["lost_acked_ms"].as_u64();
        ensure!(lost_ms.is_none_or(|lost_ms| lost_ms >= kept_ms), "writes up to {kept_ms} were left: {found}\n{said}");
        self.wait_until_protected().context(said)
    }

    fn disturb_broker(&mut self) -> Result<()> {
        let Some(broker) = &mut self.broker else { return Ok(()) };
        if self.random.below(2) == 0 && broker.unload_topics(&self.machine)? {
            return Ok(());
        }
        broker.restart(&self.machine, usize::try_from(self.random.below(3))?)
    }

    fn destroy(&mut self, part: Part) -> Result<()> {
        if matches!(part, Part::Queue | Part::Machine) {
            self.milvus = None;
        }
        if matches!(part, Part::Agent | Part::Machine) {
            self.machine.backup = None;
        }
        if matches!(part, Part::Store | Part::StoreData | Part::Machine) {
            self.machine.store = None;
            self.machine.run(&format!("rm -rf {}", self.data_dir))?;
        }

        if let (Part::Queue | Part::Machine, Some(broker)) = (part, &mut self.broker) {
            broker.replace(&self.machine)?;
        }

        // a running Milvus writes to the folders that are being removed
        match part {
            Part::Store | Part::Agent => Ok(()),
            Part::StoreData => self.machine.start_store(&format!("eyrie serve --data-dir {}", self.data_dir)),
            Part::Bucket => {
                self.machine.run("rm -rf milvus/objects/*_log milvus/objects/index_files || true").map(drop)
            }
            Part::Queue => self.machine.run("rm -rf milvus/rocksmq* milvus/objects/wp").map(drop),
            Part::Machine => self.machine.run("rm -rf milvus/* eyrie eyrie.yaml state *-settings-*").map(drop),
        }
    }

    /// When the client began the last archived write since `since_ms`. Rows are counted, because Milvus's clock stands still
    /// without its store.
    fn find_last_archived_write(&self, since_ms: u64) -> Result<u64> {
        let history =
            "eyrie backup history --archive ./archive --identity eyrie-backup.key --kind rows.inserted -w json";
        let mut events = parse_lines(&self.machine.run(&format!("{history} 2>/dev/null"))?);
        events.retain(|event| event["name"] == COUNTED && event["at_ms"].as_u64() >= Some(since_ms));
        let timeline = &events.last().context("an archived write")?["timeline"];
        let of_timeline = events.iter().filter(|event| event["timeline"] == *timeline);
        let archived: u64 = of_timeline.filter_map(|event| event["rows"].as_u64()).sum();

        let mut writes = parse_lines(&std::fs::read_to_string(self.machine.path("journal"))?);
        writes.retain(|write| write["name"] == COUNTED && write["verb"] != "delete" && write["acked_ms"].is_null());
        writes.retain(|write| write["began_ms"].as_u64() >= Some(since_ms));
        let mut written = 0;
        let last = writes.iter().take_while(|write| {
            written += write["keys"].as_array().map_or(0, Vec::len) as u64;
            written <= archived
        });

        // a write needs the time tick after it
        Ok(last.last().and_then(|write| write["began_ms"].as_u64()).context("a write in the journal")? - 1000)
    }

    /// The command with which the manual begins.
    fn choose_first_command(&self, is_machine_lost: bool) -> Result<String> {
        let archive = if is_machine_lost { "--archive ./archive" } else { "" };
        if self.machine.run("eyrie backup recover --help")?.contains("--data-dir") {
            return Ok(format!("eyrie backup recover --yes {archive}"));
        }
        let archive = if is_machine_lost { archive } else { "--config eyrie.yaml" };
        Ok(format!("eyrie backup restore {archive} --identity eyrie-backup.key --data-dir restored-{}", now_ms()?))
    }

    /// Runs the first command, then the first one that each refusal names, and then the printed steps. Returns the outputs.
    fn recover(&mut self, mut command: String) -> Result<String> {
        let advice = Regex::new("Next: [^`]*`(eyrie backup (recover|restore)[^`]*)`")?;
        let deletion = Regex::new(r"Next: to replace it, stop Milvus, delete only (.*?) \(")?;
        let (mut is_done, mut output) = self.machine.try_run(&command)?;
        let mut said = output.clone();
        for _ in 0..REFUSALS_MAX {
            match (advice.captures(&output), deletion.captures(&output).zip(self.broker.as_ref())) {
                _ if is_done => break,
                (Some(advised), _) => {
                    let confirm = if &advised[2] == "recover" && !advised[1].contains("--yes") { " --yes" } else { "" };
                    command = format!("{}{confirm}", &advised[1]);
                }
                (None, Some((named, broker))) => {
                    broker.delete_topics(&self.machine, &Vec::from_iter(named[1].split(", ")))?
                }
                (None, None) if output.contains("Next: set the variables EYRIE_") => {
                    self.machine.environment.extend(RunningBroker::list_secrets());
                }
                (None, None) => break,
            }
            (is_done, output) = self.machine.try_run(&command)?;
            said += &output;
        }
        // a bucket may have had no file yet
        let is_only_stopped = output.contains("Next: start what is stopped");
        ensure!(is_done || is_only_stopped, "no advice has led to a restore:\n{said}");
        println!("{said}");

        if let Ok(command) = find_store_command(&said) {
            self.machine.store = None;
            self.machine.start_store(&command.replacen("etcd ", "eyrie serve --adopt-data ", 1))?;
            Regex::new(r"--data-dir (\S+)")?.captures(command).context("a directory")?[1]
                .clone_into(&mut self.data_dir);
        }
        if let Some(written) = Regex::new(r"eyrie agent --config (\S+-settings-\S+)")?.captures(&said) {
            std::fs::copy(&written[1], self.machine.path("eyrie.yaml"))?;
        }
        if !self.machine.backup.as_mut().is_some_and(Process::is_running) {
            self.machine.backup = Some(self.machine.start("backup.log", "eyrie agent --config eyrie.yaml")?);
        }
        Ok(said)
    }

    /// A Milvus whose store will die gets its default sessions, with which it goes on for half a minute.
    fn restart_milvus(&mut self, doomed: &[Part]) -> Result<()> {
        self.milvus = None;
        let mut variables = Vec::from_iter(self.variables.iter().map(String::as_str));
        variables.extend(doomed.contains(&Part::Store).then_some("COMMON_SESSION_TTL=30"));

        let (dir, place) = (self.machine.path("milvus"), &self.machine.place);
        self.milvus = Some(Milvus::start_tuned(&dir, place, ENDPOINT, Storage::Folder, &variables)?);
        Ok(())
    }

    /// Copies the logs and the data, because a seed does not repeat the timing. Returns where they are.
    fn keep_files(&self, seed: u64) -> String {
        let kept = std::env::temp_dir().join(format!("eyrie-disaster-{seed}-{}", std::process::id()));
        match self.machine.run(&format!("cp -a . '{}'", kept.display())) {
            Ok(_) => format!("its files are in {}", kept.display()),
            Err(error) => format!("some of its files are in {}: {error}", kept.display()),
        }
    }

    /// Returns when it writes to every collection. A later collection that no backup has seen could not come back.
    fn start_writer(&self) -> Result<Process> {
        let count =
            || Ok::<_, anyhow::Error>(std::fs::read_to_string(self.machine.path("journal"))?.matches("late").count());
        let before = count()?;
        let (python, script) = (peers::milvus_python()?, source_dir().join("python/milvus_journal.py"));
        let line = format!("'{}' -B -W ignore '{}' 127.0.0.1:19530 write journal", python.display(), script.display());
        let writer = self.machine.start("writer.log", &line)?;
        self.machine.poll("the first writes", || Ok(count()? > before + 6))?;
        Ok(writer)
    }

    fn wait_until_protected(&self) -> Result<()> {
        let since_ms = now_ms()?;
        self.machine.poll("the backup is current", || {
            let checked = self.machine.run_json("eyrie backup check --config eyrie.yaml -w json")?;
            // nobody has acknowledged the clean-up, of which release 0.2.0 gives no cause
            let is_clean_up =
                checked["loss"].get("cause").map_or(checked["loss"].is_object(), |cause| cause == "dropped");
            let is_sound = checked["ok"] == true || is_clean_up;
            Ok(is_sound && checked["row_log"]["until_ms"].as_u64() > Some(since_ms))
        })
    }

    fn script(&self, words: &[&str]) -> Result<String> {
        let journal = self.machine.path("journal").display().to_string();
        let arguments = [&words[..1], &[&journal], &words[1..]].concat();
        self.milvus.as_ref().context("Milvus is stopped")?.python("milvus_journal.py", &arguments)
    }
}
