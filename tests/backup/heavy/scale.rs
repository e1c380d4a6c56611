//! The backup of a Milvus with many objects needs little memory and few requests. `EYRIE_OBJECTS` sets their number; the
//! test prints what each command took. Use a release build for millions.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use eyrie_test_support::process::Process;
use eyrie_test_support::says;
use eyrie_tests::backup::Backup;
use eyrie_tests::binaries::Program;
use eyrie_tests::file_traffic::{Amount, FileTraffic};
use eyrie_tests::large_milvus::LargeMilvus;
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::ports;
use eyrie_tests::store::Setup;
use eyrie_tests::verdict::Verdict;
use serde_json::Value;

/// Enough for several packs, and for an index file with parts.
const OBJECTS_DEFAULT: u64 = 10_000;
const MEGABYTES_MAX: u64 = 400;
const TOKEN: &str = "token-of-the-test";
/// The folders of the archive, but for the snapshots of the metadata, whose size is that of the store.
const COUNTED_FOLDERS: [&str; 5] = ["catalog", "index", "packs", "objects", "tail"];
/// What a start may read of them: the records since a checkpoint, and some parts of the index.
const START_READS_MAX: Amount = Amount { files: 600, bytes: 40_000_000 };
/// What the 50 objects of a flush may add to them, with a checkpoint.
const FLUSH_WRITES_MAX: Amount = Amount { files: 70, bytes: 300_000 };
/// What a daily check may request of Milvus's bucket, beyond one listing of it.
const REQUESTS_BESIDE_LISTING: u64 = 200;

#[test]
fn memory_and_requests_are_bounded_at_any_number_of_objects() -> Verdict {
    let objects = std::env::var("EYRIE_OBJECTS").ok().and_then(|count| count.parse().ok()).unwrap_or(OBJECTS_DEFAULT);
    let dir = tempfile::tempdir()?;
    let store = Setup::new(&Program::under_test()?, dir.path())?.start()?;
    let milvus = LargeMilvus::start(&store, objects)?;
    let mut scene = Scene::new(dir.path(), &store.endpoint(), &milvus)?;

    scene.measure("take")?;
    assert!(std::fs::read_dir(dir.path().join("archive/packs"))?.count() > 0);
    milvus.flush(&store)?;
    let again = scene.measure("take")?;
    scene.limit("writes of the second take", again.written, FLUSH_WRITES_MAX);
    let list = scene.measure("list")?;
    scene.limit("reads of list", list.read, START_READS_MAX);
    scene.measure_open()?;
    scene.measure_agent()?;

    for command in ["verify", "verify --read-data", "expire"] {
        scene.measure(command)?;
    }
    scene.measure("restore --data-dir restored --to-bucket s3://restored")?;
    assert_eq!(milvus.restored(), milvus.objects());

    assert!(scene.excesses.is_empty(), "beyond their limits: {:#?}", scene.excesses);
    Ok(())
}

struct Scene<'a> {
    dir: &'a Path,
    eyrie: Backup,
    milvus: &'a LargeMilvus,
    agent_port: u16,
    console_port: u16,
    excesses: Vec<String>,
}

/// The counters when a step began.
struct Began {
    at: Instant,
    requests: u64,
    archive: FileTraffic,
}

/// What a step did with the archive, and how many requests it sent to Milvus's bucket.
struct Cost {
    read: Amount,
    written: Amount,
    requests: u64,
}

/// A process that is killed on drop.
struct Running(Process);

impl Running {
    fn peak_megabytes(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id())).ok()?;
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
        Some(line.trim_end_matches("kB").trim().parse::<u64>().ok()? * 1024 / 1_000_000)
    }
}

impl<'a> Scene<'a> {
    fn new(dir: &'a Path, store: &str, milvus: &'a LargeMilvus) -> Result<Self> {
        let mut eyrie = Backup::new(dir, &Place::Host);
        let settings = [
            ("AWS_ENDPOINT_URL", milvus.endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", "user"),
            ("AWS_SECRET_ACCESS_KEY", "password"),
            ("AWS_REGION", "us-east-1"),
            ("TOKEN", TOKEN),
        ];
        eyrie.environment(settings.map(|(name, value)| (name.into(), value.into())).into());

        let agent_port = ports::free()?;
        let console_port = ports::free()?;
        let folder = dir.display();
        let config = format!(
            "source: {{ endpoints: [{store}] }}
milvus: {{ bucket: \"s3://milvus\" }}
archive: {folder}/archive
agent: {{ listen: \"127.0.0.1:{agent_port}\", reconcile: never, verify: never, verify-data: never, expire: never, bucket: never }}
console: {{ listen: \"127.0.0.1:{console_port}\", admin-token: !env TOKEN }}
"
        );
        std::fs::write(dir.join("eyrie.yaml"), config)?;
        Ok(Self { dir, eyrie, milvus, agent_port, console_port, excesses: Vec::new() })
    }

    /// Runs a command of `eyrie backup` to its end.
    fn measure(&mut self, line: &str) -> Result<Cost> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let began = self.begin()?;
        let mut running = self.spawn(self.eyrie.command(&words)?)?;
        let mut megabytes = 0;
        let mut status = None;
        wait_until(self.time_limit(), || {
            megabytes = running.peak_megabytes().unwrap_or(megabytes);
            status = running.0.try_wait().ok().flatten();
            status.is_some()
        });

        ensure!(status.is_some_and(|status| status.success()), "`{line}` ended with {status:?}:\n{}", self.output());
        self.report(line, &began, megabytes)
    }

    /// Runs `open` until it serves.
    fn measure_open(&mut self) -> Result<()> {
        let addresses = [ports::free()?, ports::free()?].map(|port| format!("127.0.0.1:{port}"));
        let began = self.begin()?;
        let words = ["open", "--listen-etcd", &addresses[0], "--listen-s3", &addresses[1]];
        let running = self.spawn(self.eyrie.command(&words)?)?;
        let has_ended = || running.peak_megabytes().is_none();
        let serves = || std::fs::read_to_string(self.dir.join("output")).is_ok_and(|text| says!(text, "point_is_open"));
        wait_until(self.time_limit(), || has_ended() || serves());

        let megabytes = running.peak_megabytes().filter(|_| serves());
        drop(running);
        let megabytes = megabytes.with_context(|| format!("`open` does not serve:\n{}", self.output()))?;
        let cost = self.print("open", &began, megabytes)?;
        self.limit("reads of open", cost.read, START_READS_MAX);
        Ok(())
    }

    /// Runs the agent through its jobs and the pages of its console. Each figure of memory is its peak so far.
    fn measure_agent(&mut self) -> Result<()> {
        let began = self.begin()?;
        let agent = self.spawn(self.eyrie.agent(&[])?)?;
        let peak = || agent.peak_megabytes().context("the agent has ended");
        self.wait_for_status(|status| status["running"] == true)?;
        let start = self.report("agent: start", &began, peak()?)?;
        self.limit("reads of the agent's start", start.read, START_READS_MAX);

        for job in ["full", "reconcile", "verify", "expire", "bucket"] {
            let began = self.begin()?;
            let last_run = |status: &Value| status["jobs"][job]["last_run_ms"].as_i64();
            let before = last_run(&self.wait_for_status(Value::is_object)?);
            self.request(self.console_port, "POST", &format!("/api/v1/jobs/{job}/run"))?;
            let status = self.wait_for_status(|status| last_run(status) > before)?;

            ensure!(status["jobs"][job]["result"] == "ok", "{job}: {}\n{}", status["jobs"][job], self.output());
            let requests = self.report(&format!("agent: {job}"), &began, peak()?)?.requests;
            if requests > self.milvus.objects() as u64 / 1000 + REQUESTS_BESIDE_LISTING {
                self.excesses.push(format!("{job}: {requests} requests"));
            }
        }
        for page in ["overview", "timeline", "point", "collections"] {
            let began = self.begin()?;
            self.request(self.console_port, "GET", &format!("/api/v1/{page}"))?;
            self.report(&format!("console: {page}"), &began, peak()?)?;
        }
        Ok(())
    }

    fn wait_for_status(&self, is_reached: impl Fn(&Value) -> bool) -> Result<Value> {
        let mut status = Value::Null;
        let has_come = wait_until(self.time_limit(), || {
            std::thread::sleep(Duration::from_millis(200));
            status = self.request(self.agent_port, "GET", "/status").unwrap_or_default();
            is_reached(&status)
        });
        ensure!(has_come, "the agent does not get there: {status}\n{}", self.output());
        Ok(status)
    }

    fn request(&self, port: u16, method: &str, path: &str) -> Result<Value> {
        let mut curl = Command::new("curl");
        curl.args(["-s", "--fail-with-body", "-m", &self.time_limit().as_secs().to_string(), "-X", method]);
        curl.args(["-H", &format!("Authorization: Bearer {TOKEN}"), &format!("http://127.0.0.1:{port}{path}")]);
        let output = curl.output()?;
        ensure!(output.status.success(), "{path}: {}", String::from_utf8_lossy(&output.stdout));
        Ok(serde_json::from_slice(&output.stdout).unwrap_or_default())
    }

    fn spawn(&self, mut command: Command) -> Result<Running> {
        let output = File::create(self.dir.join("output"))?;
        command.args(["--config", "eyrie.yaml"]).current_dir(self.dir).stdout(output.try_clone()?).stderr(output);
        Ok(Running(Process::spawn(&mut command)?))
    }

    /// The last lines of the latest command.
    fn output(&self) -> String {
        let output = std::fs::read_to_string(self.dir.join("output")).unwrap_or_default();
        let lines: Vec<&str> = output.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }

    /// Only ends a command that hangs.
    fn time_limit(&self) -> Duration {
        Duration::from_secs(240) + Duration::from_millis(self.milvus.objects() as u64)
    }

    fn begin(&self) -> Result<Began> {
        let archive = FileTraffic::begin(&self.dir.join("archive"))?;
        Ok(Began { at: Instant::now(), requests: self.milvus.requests(), archive })
    }

    /// Prints what a step took, and notes too much memory.
    fn report(&mut self, what: &str, began: &Began, megabytes: u64) -> Result<Cost> {
        if megabytes > MEGABYTES_MAX {
            self.excesses.push(format!("{what}: {megabytes} MB"));
        }
        self.print(what, began, megabytes)
    }

    fn print(&self, what: &str, began: &Began, megabytes: u64) -> Result<Cost> {
        let objects = self.milvus.objects();
        let seconds = began.at.elapsed().as_secs_f64();
        let requests = self.milvus.requests() - began.requests;
        let (read, written) = began.archive.read_and_written(&COUNTED_FOLDERS)?;
        println!(
            "{objects} objects, {what}: {seconds:.1} s, {megabytes} MB, {requests} requests; read {read}, wrote {written}"
        );
        Ok(Cost { read, written, requests })
    }

    fn limit(&mut self, what: &str, amount: Amount, max: Amount) {
        if amount.files > max.files || amount.bytes > max.bytes {
            self.excesses.push(format!("{what}: {amount}"));
        }
    }
}
