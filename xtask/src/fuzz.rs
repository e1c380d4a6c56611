//! `cargo xtask fuzz`: builds the targets in `fuzz/` with coverage counters, and runs them under libFuzzer.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};

use crate::shell;

const USAGE: &str = "\
cargo xtask fuzz TARGET|all [--seconds N] [--seed S]   feeds invalid input to one decoder, or to each in turn
cargo xtask fuzz TARGET --replay FILE                  feeds one saved input
cargo xtask fuzz --list                                the targets

It needs a C++ compiler. Inputs that reach new code are kept in target/fuzz/corpus, for the next run.";

const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=3 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";
/// Seconds for one input.
const TIMEOUT: &str = "-timeout=10";
/// The store's exit code for tables that are too damaged to continue, which is no finding.
const EXIT_DAMAGED: i32 = 74;

/// # Errors
/// If a target finds a bug or does not build.
pub(crate) fn main(args: &[String]) -> Result<()> {
    let mut names = Vec::new();
    let mut seconds = 5;
    let mut seed = 1;
    let mut replay = None;
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("fuzz: {arg} needs a value\n\n{USAGE}"));
        match arg.as_str() {
            "--seconds" => seconds = value()?.parse().context("fuzz: --seconds takes a number")?,
            "--seed" => seed = value()?.parse().context("fuzz: --seed takes a number")?,
            "--replay" => replay = Some(std::path::absolute(value()?)?),
            "--list" => return shell::run(&build()?, &[], &[]),
            "--help" => {
                println!("{USAGE}");
                return Ok(());
            }
            flag if flag.starts_with('-') => bail!("fuzz: unknown argument {flag}\n\n{USAGE}"),
            name => names.push(name.to_owned()),
        }
    }
    ensure!(!names.is_empty(), "fuzz: name a target\n\n{USAGE}");
    let runner = build()?;
    if let Some(file) = replay {
        return shell::run(&runner, &[TIMEOUT, &file.to_string_lossy()], &[("EYRIE_FUZZ_TARGET", &names[0])]);
    }
    if names == ["all"] {
        names =
            shell::output(&runner, &[])?.lines().filter_map(|line| line.split(' ').next()).map(String::from).collect();
    }
    names.retain(|name| fuzz(&runner, name, seconds, seed).inspect_err(|error| eprintln!("{error:#}")).is_err());
    ensure!(names.is_empty(), "these targets failed: {}", names.join(", "));
    Ok(())
}

fn dir() -> PathBuf {
    shell::target_dir().join("fuzz")
}

/// Returns the path of the runner.
fn build() -> Result<String> {
    // With a named target, build scripts are compiled without the flags.
    let host = shell::output("rustc", &["--print", "host-tuple"])?;
    let features = "--features=runner,libfuzzer-sys/link_libfuzzer";
    shell::run(
        "cargo",
        &["build", "--locked", "-p", "eyrie-fuzz", features, "--target", host.trim()],
        &[("RUSTFLAGS", COVERAGE), ("CARGO_TARGET_DIR", &dir().to_string_lossy())],
    )?;
    Ok(dir().join(host.trim()).join("debug/fuzz-runner").to_string_lossy().into_owned())
}

fn fuzz(runner: &str, name: &str, seconds: u64, mut seed: u32) -> Result<()> {
    let corpus = dir().join("corpus").join(name);
    fs::create_dir_all(&corpus).with_context(|| format!("create {}", corpus.display()))?;
    // In memory if possible, since some decoders sync their files.
    let memory = Some(Path::new("/dev/shm")).filter(|memory| memory.is_dir());
    let scratch = memory.map_or_else(dir, PathBuf::from).join(format!("eyrie-fuzz-{}", std::process::id()));
    let until = Instant::now() + Duration::from_secs(seconds);
    loop {
        let left = until.saturating_duration_since(Instant::now()).as_secs();
        fs::create_dir_all(&scratch).with_context(|| format!("create {}", scratch.display()))?;
        let output = Command::new(runner)
            .env("EYRIE_FUZZ_TARGET", name)
            .envs([("EYRIE_FUZZ_CORPUS", &corpus), ("TMPDIR", &scratch)])
            .args([TIMEOUT, "-max_len=4194304", "-len_control=100"])
            .args([format!("-seed={seed}"), format!("-max_total_time={}", left.max(1))])
            .arg(format!("-artifact_prefix={}-", dir().join(name).display()))
            .arg(&corpus)
            .output();
        let _ = fs::remove_dir_all(&scratch);
        let output = output.context("start the fuzzer")?;
        let log = String::from_utf8_lossy(&output.stderr);
        let (progress, rest): (Vec<_>, Vec<_>) = log.lines().partition(|line| line.starts_with('#'));
        match output.status.code() {
            Some(EXIT_DAMAGED) if left > 0 => seed = seed.wrapping_add(1),
            Some(0 | EXIT_DAMAGED) => {
                println!(
                    "{name:16} no findings  {}",
                    progress.iter().rfind(|line| line.contains("cov:")).unwrap_or(&"")
                );
                return Ok(());
            }
            _ => {
                let saved = rest.iter().rev().find_map(|line| line.split_once("Test unit written to "));
                let next = saved.map(|(_, path)| format!("\nNext: cargo xtask fuzz {name} --replay {path}"));
                bail!("{}\n{name} failed ({}).{}", rest.join("\n"), output.status, next.unwrap_or_default());
            }
        }
    }
}
