//! `cargo xtask bench mirror`: compares Eyrie with `rclone sync` when copying a folder to an S3 server, with the same
//! parallelism.
//!
//! Rounds alternate, each with its own prefix. After the first copy, 1% of the objects are new and the copy is
//! repeated, as in a daily backup.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use anyhow::{Context, Result, bail};
use eyrie_test_support::object_servers::start_moto;
use eyrie_test_support::ports;
use eyrie_test_support::process::Process;

use super::report::median;
use super::verdict::{self, Limit, Verdict};
use crate::shell;

const USAGE: &str = "\
cargo xtask bench mirror [options]
  --rounds N      alternating rounds (3)
  --objects N     objects of 100 kB in the folder (10000)
  --parallel N    copies at once, for both (16)
  --dir DIR       where the folder lies (<target>/bench/mirror)
rclone must be installed (Debian: apt-get install rclone); the S3 server is moto of <target>/peers. EYRIE_BIN names another
binary; without it, `cargo build --profile shipped -p eyrie` makes it.";

const OBJECT_BYTES: usize = 100_000;

struct Options {
    rounds: usize,
    objects: usize,
    parallel: usize,
    dir: PathBuf,
}

/// `cargo xtask bench mirror`.
///
/// # Errors
/// If a side can't be run. Missed targets are not errors.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let Some(options) = parse(args)? else {
        println!("{USAGE}");
        return Ok(());
    };
    let eyrie = super::eyrie_binary()?;
    shell::output("rclone", &["version"]).context("rclone is needed (Debian: apt-get install rclone)")?;
    let folder = options.dir.join("folder");
    let _ = fs::remove_dir_all(&folder);
    fill(&folder, 0, options.objects)?;
    let mut first = [Vec::new(), Vec::new()];
    let mut second = [Vec::new(), Vec::new()];
    let mut objects = options.objects;
    let mut moved = Vec::new();
    for round in 1..=options.rounds {
        // Each round has its own server and each side its own prefix, because the server keeps all data in memory.
        let server = Server::start(&options.dir)?;
        let prefixes = ["rclone", "eyrie"];
        // Returns the duration in seconds and the bytes that Eyrie reports as transferred.
        let run = |side: usize| -> Result<(f64, Option<u64>)> {
            let began = Instant::now();
            let moved = match side {
                0 => rclone(&server, &folder, prefixes[0], options.parallel).map(|()| None)?,
                _ => Some(mirror(&server, &eyrie, &folder, prefixes[1], options.parallel)?),
            };
            Ok((began.elapsed().as_secs_f64(), moved))
        };
        // Alternate the order: the first side has the emptier server.
        let order = if round % 2 == 1 { [0, 1] } else { [1, 0] };
        for side in order {
            first[side].push(run(side)?.0);
        }
        fill(&folder, objects, objects + options.objects / 100)?;
        objects += options.objects / 100;
        for side in order {
            let (seconds, bytes) = run(side)?;
            second[side].push(seconds);
            let all = (objects * OBJECT_BYTES) as f64;
            moved.extend(bytes.map(|bytes| bytes as f64 / all * 100.0));
        }
        eprintln!(
            "round {round} of {}: rclone {:.1} s, eyrie {:.1} s",
            options.rounds,
            last(&first[0]),
            last(&first[1])
        );
    }
    let _ = fs::remove_dir_all(&folder);

    print_results(&options, &first, &second, median(&moved));
    Ok(())
}

/// `first` and `second` have the seconds of rclone's rounds and of Eyrie's.
fn print_results(options: &Options, first: &[Vec<f64>; 2], second: &[Vec<f64>; 2], moved_percent: f64) {
    let [rclone_first, eyrie_first] = first.each_ref().map(|rounds| median(rounds));
    let [rclone_second, eyrie_second] = second.each_ref().map(|rounds| median(rounds));
    let rounds = super::describe_rounds(options.rounds);
    let objects = options.objects;
    let parallel = options.parallel;
    println!("{rounds} with {objects} objects of 100 kB, and {parallel} parallel copies.\n");
    println!("| | `rclone sync` | `eyrie mirror` |\n|---|---|---|");
    println!("| first run | {rclone_first:.2} s | {eyrie_first:.2} s |");
    println!("| second run, after 1 % new objects | {rclone_second:.2} s | {eyrie_second:.2} s |");

    let share = eyrie_second / eyrie_first * 100.0;
    verdict::print_table(&[
        Verdict::relative("time of the first run", "`rclone sync`", eyrie_first / rclone_first, Limit::AtMost(1.0)),
        Verdict::absolute("time of the second run, as a share of the first", share, "%", Limit::AtMost(5.0)),
        Verdict::absolute("bytes of the second run, as a share of all bytes", moved_percent, "%", Limit::AtMost(1.2)),
    ]);
}

fn parse(args: &[String]) -> Result<Option<Options>> {
    let dir = shell::target_dir().join("bench/mirror");
    let mut options = Options { rounds: 3, objects: 10_000, parallel: 16, dir };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("bench mirror: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--rounds" => options.rounds = value()?.parse().context("--rounds takes a number")?,
            "--objects" => options.objects = value()?.parse().context("--objects takes a number")?,
            "--parallel" => options.parallel = value()?.parse().context("--parallel takes a number")?,
            "--dir" => options.dir = PathBuf::from(value()?),
            "--help" | "-h" => return Ok(None),
            other => bail!("bench mirror: unknown argument {other}\n\n{USAGE}"),
        }
    }
    if options.rounds == 0 || options.objects < 100 || options.parallel == 0 {
        bail!("bench mirror: at least 1 round, 100 objects and 1 copy at once");
    }
    Ok(Some(options))
}

/// Creates the objects `from..to` with distinct contents, in folders of a thousand.
fn fill(folder: &Path, from: usize, to: usize) -> Result<()> {
    let mut body = vec![0_u8; OBJECT_BYTES];
    for number in from..to {
        let dir = folder.join(format!("insert_log/{}", number / 1_000));
        fs::create_dir_all(&dir)?;
        let mut x = number as u64 + 1;
        for word in body.chunks_mut(8) {
            x = x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            word.copy_from_slice(&x.to_le_bytes()[..word.len()]);
        }
        fs::write(dir.join(number.to_string()), &body)?;
    }
    Ok(())
}

fn rclone(server: &Server, folder: &Path, prefix: &str, parallel: usize) -> Result<()> {
    let parallel = parallel.to_string();
    let mut command = Command::new("rclone");
    command.args(["sync", "--transfers", &parallel, "--checkers", &parallel, "--config", "/dev/null"]);
    command.arg(folder).arg(format!("bench:bench/{prefix}"));
    for (name, value) in [("TYPE", "s3"), ("PROVIDER", "Other"), ("ENV_AUTH", "true"), ("ENDPOINT", &server.endpoint)] {
        command.env(format!("RCLONE_CONFIG_BENCH_{name}"), value);
    }
    finish(command, server).map(drop)
}

fn mirror(server: &Server, eyrie: &Path, folder: &Path, prefix: &str, parallel: usize) -> Result<u64> {
    let mut command = Command::new(eyrie);
    command.args(["mirror", "--output", "json", "--parallel", &parallel.to_string()]);
    command.args(["--target-endpoint", &server.endpoint]).arg(folder).arg(format!("s3://bench/{prefix}"));
    let said = finish(command, server)?;
    let done: serde_json::Value = serde_json::from_str(said.lines().last().context("eyrie mirror printed nothing")?)?;
    done["report"]["moved_bytes"].as_u64().with_context(|| format!("no moved_bytes in {said}"))
}

fn finish(mut command: Command, server: &Server) -> Result<String> {
    command.env("AWS_ACCESS_KEY_ID", "bench").env("AWS_SECRET_ACCESS_KEY", "bench").env("AWS_REGION", "us-east-1");
    // rclone's HTTP client does not support this variable.
    command.env_remove("AWS_CA_BUNDLE");
    let output = command.stdin(Stdio::null()).output().with_context(|| format!("start {command:?}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("{command:?}: {}\n{}\nthe server's log is {}", output.status, said.trim_end(), server.log.display());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// A moto S3 server with one bucket, stopped on drop.
struct Server {
    _process: Process,
    endpoint: String,
    log: PathBuf,
}

impl Server {
    fn start(dir: &Path) -> Result<Self> {
        let python = eyrie_test_support::peers::moto()?.join("bin/python");
        let port = ports::free()?;
        let log = dir.join("server.log");
        let is_ready = || TcpStream::connect(("127.0.0.1", port)).is_ok();
        let process = start_moto(&mut Command::new(python), port, &log, is_ready)?;
        let server = Self { _process: process, endpoint: format!("http://127.0.0.1:{port}"), log };
        let url = format!("{}/bench", server.endpoint);
        shell::output("curl", &["-sS", "--fail", "--noproxy", "*", "-X", "PUT", &url])?;
        Ok(server)
    }
}

fn last(values: &[f64]) -> f64 {
    values.last().copied().unwrap_or(f64::NAN)
}
