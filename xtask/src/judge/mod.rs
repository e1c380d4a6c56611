//! Runs etcd's own tests on Eyrie. They are a dependency of the Go module in `tests/judges`.

mod expected;
mod run;

use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context, Result, bail, ensure};

use self::expected::Expected;
use self::run::{Outcome, Runner, Test};
use crate::shell;

const USAGE: &str = "\
cargo xtask judge [common|e2e|robustness]… [--only TEXT] [--runs N]

Runs etcd's suites on Eyrie; all three by default. It needs Go, the network once, and network namespaces.
  --only TEXT   only the tests whose name contains it
  --runs N      histories that `robustness` checks [default: 30]
tests/judges/expected.txt lists the tests that fail or do not apply. EYRIE_BIN names another binary.";

const SUITES: [&str; 3] = ["common", "e2e", "robustness"];
/// These run alone: they measure delays, or allow a third of a second for each of many passwords.
const TIMED_TESTS: [&str; 3] = ["WatchDelay", "AuthFromKeyPerm", "WithConcurrentOperation"];
const ETCD_TESTS: &str = "go.etcd.io/etcd/tests/v3";

struct Options {
    suites: Vec<&'static str>,
    only: String,
    runs: usize,
}

pub(crate) fn main(args: &[String]) -> Result<()> {
    if args.iter().any(|arg| arg == "--help") {
        println!("{USAGE}");
        return Ok(());
    }
    let options = parse(args)?;
    let expected = Expected::parse(&std::fs::read_to_string(module_dir().join("expected.txt"))?)?;
    let dir = shell::target_dir().join("judges");
    let runner = prepare(&dir)?;

    let mut problems = Vec::new();
    let mut tests_run = 0;
    for suite in &options.suites {
        let mut tests = list_tests(suite, &build_suite(suite, &dir)?, options.runs)?;
        problems.extend(expected.find_unused(suite, &tests));
        tests.retain(|test| test.label.contains(&options.only));
        let (left_out, tests): (Vec<_>, Vec<_>) = tests.into_iter().partition(|test| expected.leaves_out(test));

        // histories keep the processors busy, and the other tests mostly wait
        let (timed, others): (Vec<_>, Vec<_>) =
            tests.into_iter().partition(|test| TIMED_TESTS.iter().any(|name| test.name.contains(name)));
        let threads = std::thread::available_parallelism()?.get() * if *suite == "robustness" { 1 } else { 3 };
        let mut outcomes = run_all(&runner, &others, threads)?;
        outcomes.extend(run_all(&runner, &timed, 1)?);

        let count = |wanted: fn(&Outcome) -> bool| outcomes.iter().filter(|(_, outcome)| wanted(outcome)).count();
        println!(
            "{suite}: {} passed, {} failed, {} skipped themselves, {} do not apply",
            count(|outcome| *outcome == Outcome::Passed),
            count(|outcome| matches!(outcome, Outcome::Failed(_))),
            count(|outcome| *outcome == Outcome::Skipped),
            left_out.len(),
        );
        tests_run += outcomes.len();
        problems.extend(outcomes.iter().flat_map(|(test, outcome)| expected.compare(test, outcome)));
    }

    ensure!(tests_run > 0 && options.runs > 0, "--only and --runs have left nothing to check");
    ensure!(problems.is_empty(), "{}\nThe output of each test is in {}", problems.join("\n"), runner.logs.display());
    println!("every failure is in tests/judges/expected.txt");
    Ok(())
}

fn parse(args: &[String]) -> Result<Options> {
    let mut options = Options { suites: Vec::new(), only: String::new(), runs: 30 };
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        let mut value = || args.next().with_context(|| format!("{arg} needs a value\n\n{USAGE}"));
        match (arg.as_str(), SUITES.iter().find(|suite| *suite == arg)) {
            (_, Some(suite)) => options.suites.push(suite),
            ("--only", _) => options.only.clone_from(value()?),
            ("--runs", _) => options.runs = value()?.parse().context("--runs needs a number")?,
            _ => bail!("unknown argument {arg}\n\n{USAGE}"),
        }
    }
    if options.suites.is_empty() {
        options.suites = SUITES.into();
    }
    Ok(options)
}

/// Gives the program the names of etcd's three.
fn prepare(dir: &Path) -> Result<Runner> {
    let program = match std::env::var_os("EYRIE_BIN") {
        Some(program) => std::path::absolute(program)?,
        None => {
            shell::run("cargo", &["build", "--locked", "--workspace", "--bins"], &[])?;
            shell::target_dir().join("debug/eyrie")
        }
    };
    let programs = dir.join("bin");
    let logs = dir.join("logs");
    let _ = std::fs::remove_dir_all(&programs);
    [&programs, &logs].into_iter().try_for_each(std::fs::create_dir_all)?;
    for name in ["etcd", "etcdctl", "etcdutl"] {
        std::os::unix::fs::symlink(&program, programs.join(name))?;
    }

    go(&["vet", "."])?;
    let source = go(&["list", "-m", "-f", "{{.Dir}}", ETCD_TESTS])?;
    Ok(Runner { programs, logs, fixtures: Path::new(source.trim()).join("fixtures") })
}

fn build_suite(suite: &str, dir: &Path) -> Result<PathBuf> {
    let package = if suite == "robustness" { ".".to_owned() } else { format!("{ETCD_TESTS}/{suite}") };
    let program = dir.join(format!("{suite}.test"));
    go(&["test", "-c", "-tags", "e2e", "-o", &program.display().to_string(), &package])?;
    Ok(program)
}

fn list_tests(suite: &'static str, program: &Path, runs: usize) -> Result<Vec<Test>> {
    let test = |name: &str| Test { suite, program: program.into(), name: name.into(), label: name.into(), flag: None };
    if suite != "robustness" {
        let names = shell::output(&program.display().to_string(), &["-test.list", "^Test"])?;
        return Ok(names.lines().map(test).collect());
    }
    let history = |number| Test {
        label: format!("TestHistoryIsCorrect-{number}"),
        flag: Some(format!("-number={number}")),
        ..test("TestHistoryIsCorrect")
    };
    Ok((0..runs).map(history).chain([test("TestPlantedStaleReadIsFound")]).collect())
}

fn run_all<'a>(runner: &Runner, tests: &'a [Test], threads: usize) -> Result<Vec<(&'a Test, Outcome)>> {
    let started = AtomicUsize::new(0);
    let outcomes = Mutex::new(Vec::new());
    let next = || tests.get(started.fetch_add(1, Ordering::Relaxed));
    let work = || {
        while let Some(test) = next() {
            let outcome = runner.run(test)?;
            eprintln!("{} {}: {outcome}", test.suite, test.label);
            outcomes.lock().expect("no panic under the lock").push((test, outcome));
        }
        anyhow::Ok(())
    };

    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().expect("a worker panicked"))
    })?;
    Ok(outcomes.into_inner().expect("no panic under the lock"))
}

fn go(args: &[&str]) -> Result<String> {
    let dir = module_dir().display().to_string();
    shell::output("env", &[&["GOTOOLCHAIN=auto", "go", "-C", &dir], args].concat())
}

fn module_dir() -> PathBuf {
    shell::root().join("tests/judges")
}
