//! `cargo xtask bench logical`: compares a backup of a real Milvus with a parallel copy of the same objects, and
//! measures an incremental backup after 1% of the rows are new.
//!
//! Rounds alternate. Both copy from the same folder to the same disk and end durably: the copy is followed by `sync`,
//! because a backup syncs what it writes.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use super::milvus::Milvus;
use super::report::median;
use super::sides::Side;
use super::verdict::{self, Limit, Verdict};
use crate::peers::Peers;
use crate::shell;

const USAGE: &str = "\
cargo xtask bench logical [options]
  --rounds N      alternating rounds (5)
  --rows N        rows of 128 floats and a number (2000000)
  --parallel N    copies at once, for both (16)
  --dir DIR       where Milvus's objects and the copies lie (<target>/bench/logical)
Milvus and upstream's etcd come from <target>/peers. EYRIE_BIN names another binary.";

/// Pause before each measurement.
const PAUSE: Duration = Duration::from_secs(1);
struct Options {
    rounds: usize,
    rows: u64,
    parallel: usize,
    dir: PathBuf,
}

/// `cargo xtask bench logical`.
///
/// # Errors
/// If a side can't be run. Missed targets are not errors.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let eyrie = super::eyrie_binary()?;
    let _ = fs::remove_dir_all(&options.dir);
    fs::create_dir_all(&options.dir)?;
    let etcd = Side::upstream(&Peers::find()?).start(&options.dir.join("etcd"))?;
    let milvus = Milvus::start(&options.dir, etcd.address, &[])?;
    milvus.fill(0, options.rows)?;
    let bench = Bench { options: &options, eyrie, milvus };
    let mut plain = Vec::new();
    let mut whole = Vec::new();
    let mut skipped = Vec::new();
    let mut more = Vec::new();
    let mut bytes = 0;
    for round in 1..=options.rounds {
        // Alternate which side runs first.
        for mine in if round % 2 == 0 { [true, false] } else { [false, true] } {
            match mine {
                false => plain.push(bench.copy()?),
                true => skipped.push(bench.create("skipped", &["--strategy", "skip_flush"])?.0),
            }
        }
        let (time, value) = bench.create("whole", &[])?;
        whole.push(time);
        bytes = value["bytes_copied"].as_u64().unwrap_or(bytes);
        eprintln!(
            "round {round} of {}: plain {:.2} s, create {:.2} s, with its flush {:.2} s",
            options.rounds,
            plain[round - 1],
            skipped[round - 1],
            whole[round - 1]
        );
    }
    bench.take("base", &[])?;
    for round in 1..=options.rounds {
        let new = options.rows / 100;
        bench.milvus.fill(options.rows + (round as u64 - 1) * new, new)?;
        let (time, value) = bench.take(&format!("more_{round}"), &["--incremental"])?;
        more.push(time);
        eprintln!(
            "incremental {round}: {time:.2} s, {} objects copied, {} reused",
            value["objects_copied"], value["objects_held"]
        );
    }
    drop((bench, etcd));
    let _ = fs::remove_dir_all(&options.dir);

    print_results(&options, bytes, [plain, whole, skipped, more].map(|seconds| median(&seconds)));
    Ok(())
}

/// Prints the median seconds of each kind of run, for a backup of `bytes`.
fn print_results(options: &Options, bytes: u64, [plain, whole, skipped, more]: [f64; 4]) {
    let rounds = super::describe_rounds(options.rounds);
    let rows = options.rows;
    let parallel = options.parallel;
    println!("{rounds} with {rows} rows in {} MB of binlogs, and {parallel} parallel copies.\n", bytes / 1_000_000);
    println!("| | seconds |\n|---|---|");
    println!("| `cp` and `sync` | {plain:.2} |");
    println!("| `create --strategy skip_flush` | {skipped:.2} |");
    println!("| `create` | {whole:.2} |");
    println!("| `create --incremental`, after 1 % new rows | {more:.2} |");
    let compare =
        |what: &str, seconds: f64| Verdict::relative(what, "`cp` and `sync`", seconds / plain, Limit::AtMost(1.3));
    let share = more / whole * 100.0;
    verdict::print_table(&[
        compare("time of `create --strategy skip_flush`", skipped),
        compare("time of `create`", whole),
        Verdict::absolute("time of `create --incremental`, as a share of `create`", share, "%", Limit::AtMost(10.0)),
    ]);
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let dir = shell::target_dir().join("bench/logical");
    let mut options = Options { rounds: 5, rows: 2_000_000, parallel: 16, dir };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench logical: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => options.rounds = value()?.parse().context("--rounds takes a number")?,
            "--rows" => options.rows = value()?.parse().context("--rows takes a number")?,
            "--parallel" => options.parallel = value()?.parse().context("--parallel takes a number")?,
            "--dir" => options.dir = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench logical: unknown argument {other}\n\n{USAGE}"),
        }
    }
    if options.rounds == 0 || options.rows < 100 || options.parallel == 0 {
        bail!("bench logical: at least 1 round, 100 rows and 1 copy at once");
    }
    Ok(Some(options))
}

struct Bench<'o> {
    options: &'o Options,
    eyrie: PathBuf,
    milvus: Milvus,
}

impl Bench<'_> {
    /// Copies the objects with parallel `cp` processes. Returns the duration in seconds.
    fn copy(&self) -> Result<f64> {
        let target = self.options.dir.join("plain");
        fs::create_dir_all(&target)?;
        // Create the folders first: concurrent `cp --parents` processes fail if they create the same folder.
        let script = format!(
            "cd '{objects}' && logs=$(ls -d insert_log delta_log 2>/dev/null); \
             find $logs -type d | (cd '{target}' && xargs mkdir -p) && \
             find $logs -type f | xargs -P {parallel} -I @ cp @ '{target}'/@ && sync -f '{target}'",
            objects = self.milvus.objects.display(),
            parallel = self.options.parallel,
            target = target.display(),
        );
        self.settle()?;
        let began = Instant::now();
        shell::output("sh", &["-c", &script])?;
        let took = began.elapsed().as_secs_f64();
        fs::remove_dir_all(&target)?;
        Ok(took)
    }

    /// Completes earlier writes and deletions, so that they don't affect the next measurement.
    fn settle(&self) -> Result<()> {
        let dir = self.options.dir.display().to_string();
        shell::output("sync", &["-f", &dir])?;
        std::thread::sleep(PAUSE);
        Ok(())
    }

    /// Takes a backup and deletes it.
    fn create(&self, name: &str, args: &[&str]) -> Result<(f64, serde_json::Value)> {
        let taken = self.take(name, args)?;
        self.tool(&["delete", "-n", name])?;
        Ok(taken)
    }

    /// Takes a backup. Returns the duration in seconds and its JSON output.
    fn take(&self, name: &str, args: &[&str]) -> Result<(f64, serde_json::Value)> {
        self.settle()?;
        let began = Instant::now();
        let said = self.tool(&[&["create", "-n", name, "-w", "json"], args].concat())?;
        let took = began.elapsed().as_secs_f64();
        let last = said.lines().last().context("no answer")?;
        Ok((took, serde_json::from_str(last).with_context(|| last.to_owned())?))
    }

    fn tool(&self, args: &[&str]) -> Result<String> {
        let mut command = Command::new(&self.eyrie);
        command.arg("milvus-backup").args(args).current_dir(&self.options.dir);
        for set in [
            format!("milvus.grpc.port={}", self.milvus.port),
            "milvus.storage.provider=local".into(),
            format!("milvus.storage.rootPath={}", self.milvus.objects.display()),
            format!("backup.storage.rootPath={}", self.options.dir.join("backups").display()),
            format!("transfer.concurrency={}", self.options.parallel),
            "backup.pauseGC=false".into(),
        ] {
            command.args(["--set", &set]);
        }
        let output = command.stdin(Stdio::null()).output().with_context(|| format!("start {command:?}"))?;
        if !output.status.success() {
            bail!("{command:?}: {}\n{}", output.status, String::from_utf8_lossy(&output.stderr).trim_end());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}
