//! `cargo xtask bench recover`: the time from a lost etcd until Milvus is protected again, with many collections.
//!
//! An invented Milvus 2.6 has its objects and its Woodpecker on a MinIO, and so has the encrypted archive. Both are
//! behind one relay. Each build gets a new MinIO and takes its own backup.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use eyrie_test_support::distance::{Relay, Traffic};
use eyrie_test_support::invented_milvus::{self, BUCKET, CHANNELS, InventedMilvus};
use eyrie_test_support::object_servers::{ObjectServer, Product};
use eyrie_test_support::ports::free_address;
use eyrie_test_support::process::Process;

use super::sides::{Side, end_with_us};
use super::verdict::{self, Limit, Verdict};
use super::{load, usage, wire};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench recover [options]
  --collections N collections, each with one small object (10000)
  --round-trip MS distance of Milvus's bucket and of the archive, as milliseconds of a round trip (50)
  --beside BINARY also measure another build of eyrie
  --limit SECS    a step that takes longer is ended, and reported as unfinished (600)
  --dir DIR       the data lies in its folder `recover` (<target>/bench)
EYRIE_MINIO names another minio. EYRIE_BIN names another binary; without it,
`cargo build --profile shipped -p eyrie` makes it.";

/// The most seconds for `recover` with the default options.
const TARGET_SECS: f64 = 60.0;
const COLLECTIONS: u64 = 10_000;
const ROUND_TRIP_MS: u64 = 50;
const PUTS_PER_TXN: usize = 100;
/// Pause between two looks at a running command.
const POLL: Duration = Duration::from_millis(20);
/// Pause between two runs of `check`, which takes CPU time from the agent.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

struct Options {
    collections: u64,
    round_trip_ms: u64,
    beside: Option<PathBuf>,
    limit: Duration,
    dir: PathBuf,
}

/// One build with its servers.
struct Scene {
    eyrie: PathBuf,
    dir: PathBuf,
    minio: ObjectServer,
    relay: Relay,
    recipient: String,
}

/// What one step has used.
struct Measured {
    seconds: f64,
    is_finished: bool,
    round_trips: u64,
    traffic: Traffic,
}

/// `cargo xtask bench recover`.
///
/// # Errors
/// If a command fails. A missed target is not an error.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let Options { collections, round_trip_ms, .. } = options;
    let mut builds = vec![("this build", super::eyrie_binary()?)];
    builds.extend(options.beside.clone().map(|binary| ("other build", binary)));

    let mut table = String::new();
    let mut verdicts = Vec::new();
    for (number, (name, binary)) in builds.into_iter().enumerate() {
        let steps = measure(&options, &std::path::absolute(binary)?)?;
        for (step, title) in steps.iter().zip(["`recover --yes`", "the agent, until `check` succeeds"]) {
            table += &format!("| {name} | {title} | {} |\n", step.describe());
        }

        let has_target = number == 0 && (collections, round_trip_ms) == (COLLECTIONS, ROUND_TRIP_MS);
        // A recovery that --limit has ended before the target's time has neither met nor missed it.
        let Measured { seconds, is_finished, .. } = steps[0];
        if has_target && (is_finished || seconds > TARGET_SECS) {
            let what = if is_finished { "`recover --yes`: time" } else { "`recover --yes`: time until it was stopped" };
            verdicts.push(Verdict::absolute(what, seconds, "s", Limit::AtMost(TARGET_SECS)));
        }
    }

    println!("{collections} collections on {CHANNELS} channels. A round trip to MinIO takes {round_trip_ms} ms.\n");
    println!("| build | step | seconds | requests | sequential round trips | MB transferred |");
    print!("|---|---|---|---|---|---|\n{table}");
    verdict::print_table(&verdicts);
    Ok(())
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let mut options = Options {
        collections: COLLECTIONS,
        round_trip_ms: ROUND_TRIP_MS,
        beside: None,
        limit: Duration::from_secs(600),
        dir: shell::target_dir().join("bench"),
    };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench recover: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--collections" => options.collections = value()?.parse().context("--collections takes a number")?,
            "--round-trip" => options.round_trip_ms = value()?.parse().context("--round-trip takes a number")?,
            "--beside" => options.beside = Some(PathBuf::from(value()?)),
            "--limit" => options.limit = Duration::from_secs(value()?.parse().context("--limit takes a number")?),
            "--dir" => options.dir = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench recover: unknown argument {other}\n\n{USAGE}"),
        }
    }
    ensure!(options.collections >= CHANNELS, "bench recover: at least {CHANNELS} collections");
    Ok(Some(options))
}

/// The recovery; and, if that has finished, the start of the backup.
fn measure(options: &Options, eyrie: &Path) -> Result<Vec<Measured>> {
    let dir = std::path::absolute(options.dir.join("recover"))?;
    let _ = fs::remove_dir_all(&dir);
    let scene = Scene::start(eyrie, &dir, Duration::from_millis(options.round_trip_ms))?;
    let side = Side::eyrie(&Peers::find()?, eyrie.to_owned());

    eprintln!("{}: taking the backup", eyrie.display());
    let store = side.start(&dir.join("lost"))?;
    let milvus = InventedMilvus::new(options.collections, options.collections);
    put_keys(store.address, &milvus.keys)?;
    milvus.write_files(&dir.join("objects"))?;
    scene.upload("objects")?;
    scene.configure(store.address)?;
    scene.run("backup take --config eyrie.yaml")?;
    store.stop()?;
    fs::remove_dir_all(dir.join("lost"))?;

    eprintln!("{}: recovering", eyrie.display());
    let mut steps = vec![scene.recover(options.limit)?];
    if steps[0].is_finished {
        let store = side.start(&dir.join("restored"))?;
        scene.configure(store.address)?;
        scene.start_milvus(store.address)?;
        steps.push(scene.await_backup(options.limit)?);
        store.stop()?;
    }
    drop(scene);
    // otherwise the logs say why
    if steps.iter().all(|step| step.is_finished) {
        fs::remove_dir_all(&dir)?;
    }
    Ok(steps)
}

fn put_keys(store: SocketAddr, keys: &[(String, Vec<u8>)]) -> Result<()> {
    for portion in keys.chunks(PUTS_PER_TXN) {
        let mut request = Vec::new();
        portion.iter().for_each(|(key, value)| wire::put_in_txn(&mut request, key.as_bytes(), value));
        load::ask(store, wire::TXN, &request, Duration::from_secs(30))?;
    }
    Ok(())
}

impl Scene {
    fn start(eyrie: &Path, dir: &Path, round_trip: Duration) -> Result<Self> {
        let minio = ObjectServer::start(Product::Minio, &dir.join("minio"))?;
        minio.request("PUT", BUCKET, &[])?;
        fs::write(dir.join("bucket.yaml"), invented_milvus::describe_bucket(&minio, minio.address))?;

        let recipient = super::create_key(eyrie, &dir.join("key"))?;
        let relay = Relay::start(minio.address, round_trip)?;
        Ok(Self { eyrie: eyrie.to_owned(), dir: dir.to_owned(), minio, relay, recipient })
    }

    /// With `check.yaml`, the archive is near, so that the requests of `check` do not count.
    fn configure(&self, store: SocketAddr) -> Result<()> {
        let bucket = invented_milvus::describe_bucket(&self.minio, self.relay.address);
        let listen = free_address()?;
        for (file, address) in [("eyrie.yaml", self.relay.address), ("check.yaml", self.minio.address)] {
            let config = format!(
                "source: {{endpoints: ['http://{store}']}}\n\
                 milvus: {{bucket: {bucket}, root-path: files, queue: {{type: woodpecker}}}}\n\
                 archive: {}\nstate: '{}'\nrecipients: [{}]\nagent: {{listen: '{listen}'}}\n",
                self.minio.settings_at(address, "archive"),
                self.dir.join("state").display(),
                self.recipient,
            );
            fs::write(self.dir.join(file), config)?;
        }
        Ok(())
    }

    fn recover(&self, limit: Duration) -> Result<Measured> {
        let words = "backup recover --config eyrie.yaml --identity key --store eyrie --data-dir restored --yes";
        self.measure(words, limit, POLL, Option::is_some)
    }

    /// Does what a backup sees of Milvus's start.
    fn start_milvus(&self, store: SocketAddr) -> Result<()> {
        self.run(&format!("mirror s3://{BUCKET}/files/wp ./logs --source-config bucket.yaml"))?;
        invented_milvus::open_rebuilt_logs(&self.dir.join("logs"), &self.dir.join("ticks"))?;
        self.upload("ticks")?;
        put_keys(store, &[invented_milvus::save_clock()])
    }

    fn await_backup(&self, limit: Duration) -> Result<Measured> {
        let is_protected = |_: &Option<ExitStatus>| self.run("backup check --config check.yaml").is_ok();
        self.measure("agent --config eyrie.yaml", limit, CHECK_PAUSE, is_protected)
    }

    /// Runs a command until `is_done`, which is told whether it has ended.
    fn measure(
        &self,
        words: &str,
        limit: Duration,
        pause: Duration,
        is_done: impl Fn(&Option<ExitStatus>) -> bool,
    ) -> Result<Measured> {
        let path = self.dir.join("measured.log");
        let log = fs::File::create(&path)?;
        let mut command = self.command(words);
        end_with_us(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log));
        self.relay.take_round_trips();
        self.relay.take_traffic();

        let began = Instant::now();
        let mut running = Process::spawn(&mut command)?;
        let mut is_finished = false;
        while !is_finished && began.elapsed() < limit {
            std::thread::sleep(pause);
            let ended = running.try_wait()?;
            ensure!(ended.is_none_or(|status| status.success()), "`{words}` failed:\n{}", fs::read_to_string(&path)?);
            is_finished = is_done(&ended);
        }
        let round_trips = self.relay.take_round_trips();
        let traffic = self.relay.take_traffic();
        Ok(Measured { seconds: began.elapsed().as_secs_f64(), is_finished, round_trips, traffic })
    }

    /// Adds the files of a folder to Milvus's bucket.
    fn upload(&self, folder: &str) -> Result<()> {
        self.run(&format!("mirror ./{folder} s3://{BUCKET} --target-config bucket.yaml"))
    }

    fn run(&self, words: &str) -> Result<()> {
        usage::of(&mut self.command(words), &self.dir.join("command.log")).map(drop)
    }

    /// A command that knows nothing of the user's settings.
    fn command(&self, words: &str) -> Command {
        let mut command = Command::new(&self.eyrie);
        command.args(words.split(' ')).current_dir(&self.dir).env_clear();
        command.env("HOME", &self.dir).env("TMPDIR", &self.dir).env("EYRIE_ALLOW_UNENCRYPTED", "true");
        command.envs([("AWS_REGION", "us-east-1"), ("AWS_EC2_METADATA_DISABLED", "true")]);
        command
    }
}

impl Measured {
    /// Its cells of the table.
    fn describe(&self) -> String {
        let Self { seconds, round_trips, traffic: Traffic { requests, bytes }, .. } = self;
        let state = if self.is_finished { "" } else { "unfinished after " };
        format!("{state}{seconds:.1} | {requests} | {round_trips} | {:.1}", *bytes as f64 / 1e6)
    }
}
