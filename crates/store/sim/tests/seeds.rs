//! Runs the simulation with many seeds. No guarantee may be violated, and the same seed must give a byte-identical run.
//!
//! `EYRIE_LONG=1` runs 10,000 seeds in place of 50; `EYRIE_SEEDS=…` that many; `EYRIE_SEED=…` a single one.

// The simulation itself uses neither files nor settings, but this test does.
#![allow(clippy::disallowed_methods)]

use eyrie_raft::driver;
use eyrie_sim::Flaw;

/// Number of seeds by default and with `EYRIE_LONG`.
const SEEDS: [u64; 2] = [50, 10_000];
/// Number of seeds within which a flaw must be detected.
const FLAWED_SEEDS: u64 = 25;
/// Number of tests that share the seeds and run in parallel.
const PARTS: u64 = 2;
/// Folder of the scripts.
const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts");
/// Number of seeds per script.
const SEEDS_PER_SCRIPT: u64 = 3;

#[test]
fn no_guarantee_is_violated_with_even_seeds() {
    run_seeds(0);
}

#[test]
fn no_guarantee_is_violated_with_odd_seeds() {
    run_seeds(1);
}

#[test]
fn automatic_membership_founds_once_and_reaches_its_list() {
    let mut counts = eyrie_sim::AutoMembershipCounts::default();
    for seed in 1..=500 {
        eyrie_sim::run_auto_membership(seed, &mut counts).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
    let eyrie_sim::AutoMembershipCounts { replaced, removed, moved_aside, converged } = counts;
    assert!([replaced, removed, moved_aside, converged].iter().all(|count| *count > 50), "{counts:?}");
}

#[test]
fn the_data_wins_against_rival_stores() {
    let seeds = std::env::var("EYRIE_SEEDS").map_or(100, |seeds| seeds.parse().unwrap());
    let mut counts = eyrie_sim::RivalCounts::default();
    for seed in 1..=seeds {
        eyrie_sim::run_rivals(seed, &mut counts).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    }
    let eyrie_sim::RivalCounts { replaced, blocked_accidents, restarted_accidents } = counts;
    assert!([replaced, blocked_accidents, restarted_accidents].iter().all(|count| *count >= seeds / 10), "{counts:?}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 14, 15] {
        let first = eyrie_sim::run_traced(seed).unwrap();
        let second = eyrie_sim::run_traced(seed).unwrap();
        assert!(first.trace.len() > 50_000, "a short trace: {}", first.trace.len());
        assert_eq!(first, second, "seed {seed}");
    }
    assert_ne!(eyrie_sim::run(3).unwrap().trace, eyrie_sim::run(14).unwrap().trace);
}

/// Each check detects the flaws that it exists for, in deliberately broken members.
#[test]
fn every_flaw_is_detected() {
    for (flaw, check) in [
        (Flaw::OmitsEvents, "watch"),
        (Flaw::StaleReads, "replay"),
        (Flaw::StaleReads, "linearizability"),
        (Flaw::LosesWrites, "replay"),
        (Flaw::StoresOtherValues, "at the end"),
    ] {
        let violation = (1..=FLAWED_SEEDS).find_map(|seed| {
            let results = eyrie_sim::check_history_with_flaw(seed, flaw)?;
            let (_, result) = results.into_iter().find(|(name, _)| *name == check)?;
            Some((seed, result.err()?))
        });
        let (seed, error) = violation.unwrap_or_else(|| panic!("the check `{check}` does not detect {flaw:?}"));
        println!("{flaw:?}: detected with seed {seed} by `{check}`: {error:#}");
    }
    // These flaws violate invariants long before the end of a run.
    for flaw in [driver::Flaw::SendsBeforeWrite, driver::Flaw::RepeatsForwarded].map(Flaw::Driver) {
        let violation = (1..=FLAWED_SEEDS).find_map(|seed| eyrie_sim::run_with_flaw(seed, flaw));
        println!("{flaw:?}: {}", violation.unwrap_or_else(|| panic!("no seed detects {flaw:?} in the driver")));
    }
}

/// Scripts are regression tests. Each runs with several seeds.
#[test]
fn scripted_faults_violate_no_guarantee() {
    let mut failures = Vec::new();
    for (name, script) in scripts() {
        let failure = (1..=SEEDS_PER_SCRIPT).find_map(|seed| eyrie_sim::run_script(seed, &script).err());
        failures.extend(failure.map(|failure| format!("{}{name}: {failure}", failure.trace)));
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// With a planted flaw, a script fails for the reason that it names.
#[test]
fn scripts_detect_their_flaws() {
    let mut undetected = Vec::new();
    let mut detected = Vec::new();
    for (name, script) in scripts() {
        for (flaw, text) in eyrie_sim::flaws_of_script(&script).unwrap() {
            let run = |seed| eyrie_sim::run_script_with_flaw(seed, &script, flaw).unwrap();
            match (1..=FLAWED_SEEDS).filter_map(run).find(|violation| violation.contains(&text)) {
                Some(violation) => println!("{}: {violation:.150}", flaw.name()),
                None => undetected.push(format!("{name} does not detect {}: {:.300?}", flaw.name(), run(1))),
            }
            detected.push(flaw);
        }
    }
    assert!(undetected.is_empty(), "{}", undetected.join("\n"));

    let without_script: Vec<String> =
        Flaw::ALL.into_iter().filter(|flaw| !detected.contains(flaw)).map(Flaw::name).collect();
    assert_eq!(without_script, ["StaleReads", "LosesWrites", "OmitsEvents", "StoresOtherValues", "RepeatsForwarded"]);
}

/// The names and texts of all scripts.
fn scripts() -> Vec<(String, String)> {
    let paths = std::fs::read_dir(SCRIPTS).unwrap().map(|file| file.unwrap().path());
    paths.map(|path| (path.display().to_string(), std::fs::read_to_string(&path).unwrap())).collect()
}

/// Runs one part of the seeds, also after a failure. Lists all failed seeds, with the trace of the first.
fn run_seeds(part: u64) {
    if let Some(seed) = std::env::var("EYRIE_SEED").ok().and_then(|seed| seed.parse().ok()) {
        let report = eyrie_sim::run_traced(seed).unwrap_or_else(|failure| panic!("{}{failure}", failure.trace));
        println!("{:?} {:?} {} starts", report.checked, report.invariants, report.starts);
        return;
    }
    let count = std::env::var("EYRIE_SEEDS").ok().and_then(|count| count.parse().ok());
    let count = count.unwrap_or(SEEDS[usize::from(std::env::var_os("EYRIE_LONG").is_some())]);
    let mut entries = 0;
    let mut starts = 0;
    let mut unknown = 0;
    let mut promises = 0;
    let mut failed = Vec::new();
    for seed in (1..=count).filter(|seed| seed % PARTS == part) {
        match eyrie_sim::run(seed) {
            Ok(report) => {
                entries += report.invariants.committed as u64;
                starts += report.starts;
                promises += report.invariants.promises as u64;
                unknown += report.checked.unknown.1;
            }
            Err(failure) => {
                if failed.is_empty() {
                    println!("{}", failure.trace);
                }
                println!("{failure}");
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "{} seeds failed: {failed:?}. The trace above is that of the first", failed.len());
    let runs = count / PARTS;
    println!(
        "{runs} runs: {entries} committed entries, {starts} starts, {unknown} executed writes without a response, {promises} promises of leases"
    );
    assert!(entries > runs * 150 && starts > runs * 6 && promises > runs * 20, "too little happened");
}
