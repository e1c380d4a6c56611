//! The demo on a machine where Milvus cannot run. `.ci/run` runs the demo with Milvus.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use eyrie_test_support::folders::profile_dir;
use eyrie_tests::client::Client;
use eyrie_tests::place::wait_until;
use eyrie_tests::store::bounded;
use rustix::process::Signal;

use crate::installation::TIMEOUT;

#[test]
fn without_milvus_the_demo_says_why_and_restores_the_store() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let output = bounded(demo(dir.path())?.stdout(Stdio::piped()), TIMEOUT)?;

    let printed = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{}:\n{printed}", output.status);
    ensure!(printed.contains("missing/bin/milvus") && printed.contains("birds/3\nosprey\n"), "{printed}");
    ensure!(has_left_nothing(dir.path()));

    let required = bounded(demo(dir.path())?.arg("--require-milvus").stderr(Stdio::piped()), TIMEOUT)?;
    assert_eq!(required.status.code(), Some(1));
    Ok(())
}

#[test]
fn an_interrupted_or_killed_demo_leaves_nothing() -> Result<()> {
    for signal in [Signal::INT, Signal::KILL] {
        let dir = tempfile::tempdir()?;
        let mut demo = Client::start(demo(dir.path())?)?;
        demo.wait_for("OK", 0, TIMEOUT)?;
        ensure!(!has_left_nothing(dir.path()));

        demo.signal(signal)?;
        ensure!(wait_until(TIMEOUT, || has_left_nothing(dir.path())), "after {signal:?}");
    }
    Ok(())
}

fn demo(temporary: &Path) -> Result<Command> {
    let program = profile_dir()?.join("examples/demo");
    ensure!(program.is_file(), "{} is missing: `cargo build --examples` builds it", program.display());
    let mut command = Command::new(program);
    command.arg("--milvus").arg(temporary.join("missing")).env("TMPDIR", temporary);
    // No command of the demo may use the user's configuration.
    command.env("EYRIE_CONFIG", "/nonexistent").env("ETCDCTL_ENDPOINTS", "127.0.0.1:1");
    Ok(command)
}

/// Whether the folder is empty, and no process works in it.
fn has_left_nothing(temporary: &Path) -> bool {
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut folders = processes.filter_map(|process| process.path().join("cwd").read_link().ok());
    !folders.any(|folder| folder.starts_with(temporary))
        && temporary.read_dir().is_ok_and(|mut all| all.next().is_none())
}
