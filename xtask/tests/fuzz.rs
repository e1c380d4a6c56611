//! The fuzzer finds each kind of fault, and its advice repeats it.

use std::process::Command;

fn failure(args: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_xtask")).arg("fuzz").args(args).output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{log}");
    log
}

#[test]
#[ignore = "compiles the server again, with coverage counters"]
fn planted_faults_are_found_and_can_be_replayed() {
    for (target, words) in [
        ("faulty-panic", "too long for me"),
        ("faulty-stall", "timeout after"),
        ("faulty-stack", "deadly signal"),
        ("faulty-memory", "one input makes memory grow"),
    ] {
        let log = failure(&[target, "--seconds", "60"]);
        assert!(log.contains(words), "{log}");
        let (_, path) = log.lines().find_map(|line| line.split_once(" --replay ")).expect("a saved input");
        let log = failure(&[target, "--replay", path]);
        assert!(log.contains(words), "{log}");
    }
}
