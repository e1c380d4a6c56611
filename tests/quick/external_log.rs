//! A log in a `--wal-dir` belongs to one data directory, whatever is copied or moved.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::store::Setup;

use crate::installation::TIMEOUT;

#[test]
fn a_copy_runs_only_on_its_own_copy_of_the_log() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let live = create_live(dir.path())?;
    run(dir.path(), &["cp", "-a", "live", "copy"])?;

    for is_running in [false, true] {
        let _running = is_running.then(|| live.start()).transpose()?;
        for log in [None, Some("live/wal")] {
            let (status, said) = describe(dir.path(), "copy/data", log)?.run_to_end(TIMEOUT)?;
            ensure!(!status.success() && said.contains("belongs to the data directory"), "{said}");
        }
        let rescued = utl(dir.path(), &["rescue", "copy/data", "--dry-run"]).output()?;
        ensure!(String::from_utf8(rescued.stderr)?.contains("--from-wal-dir"));
        ensure!(utl(dir.path(), &["defrag", "--data-dir", "copy/data"]).output()?.status.success());
    }

    describe(dir.path(), "copy/data", Some("copy/wal"))?.start()?.caller()?.put("drill", b"1")?;
    ensure!(describe(dir.path(), "copy/data", None)?.start()?.caller()?.get("drill")?.is_some());
    let live = live.start()?;
    ensure!(live.caller()?.get("collection")?.is_some() && live.caller()?.get("drill")?.is_none());
    Ok(())
}

#[test]
fn a_directory_keeps_its_log_when_either_is_moved() -> Result<()> {
    let dir = tempfile::tempdir()?;
    create_live(dir.path())?;
    let serves = |data, log| -> Result<()> {
        ensure!(describe(dir.path(), data, log)?.start()?.caller()?.get("collection")?.is_some());
        Ok(())
    };

    run(dir.path(), &["mv", "live/data", "data"])?;
    serves("data", None)?;
    run(dir.path(), &["mv", "live/wal", "wal"])?;
    serves("data", Some("wal"))?;

    // an earlier copy of the log would lose the later writes
    run(dir.path(), &["cp", "-a", "wal", "stale"])?;
    let (status, said) = describe(dir.path(), "data", Some("stale"))?.run_to_end(TIMEOUT)?;
    ensure!(!status.success() && said.contains("use the previous --wal-dir"), "{said}");
    serves("data", None)
}

#[test]
fn no_link_and_no_move_gives_a_copy_the_log_of_its_original() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let refuses = |data, log| -> Result<()> {
        let (status, said) = describe(dir.path(), data, log)?.run_to_end(TIMEOUT)?;
        ensure!(!status.success() && said.contains("the data directory"), "{data}: {said}");
        Ok(())
    };
    let shell = |line| run(dir.path(), &["sh", "-c", line]);

    create_live(dir.path())?;
    shell("cp -a live/data copy && cp -al live/wal linked")?;
    refuses("copy", Some("linked"))?;
    shell("mv live/data moved")?;
    refuses("copy", None)?;

    describe(dir.path(), "plain", None)?.start()?.stop()?;
    shell("cp -a plain bare && rm -r bare/wal")?;
    refuses("bare", Some("plain/wal"))?;
    shell("mv plain/wal disk && ln -s ../disk plain/wal")?;
    describe(dir.path(), "plain", None)?.start()?.stop()?;
    shell("cp -a plain with-link")?;
    refuses("with-link", None)
}

/// A stopped store in `live/data` and `live/wal`, with one key.
fn create_live(dir: &Path) -> Result<Setup> {
    let live = describe(dir, "live/data", Some("live/wal"))?;
    let mut store = live.start()?;
    store.caller()?.put("collection", b"1")?;
    store.stop()?;
    Ok(live)
}

fn describe(dir: &Path, data: &str, log: Option<&str>) -> Result<Setup> {
    let flags = log.iter().map(|log| format!("--wal-dir={}", dir.join(log).display())).collect();
    Ok(Setup { data: dir.join(data), flags, ..Setup::new(&Program::under_test()?, dir)? })
}

fn utl(dir: &Path, words: &[&str]) -> Command {
    let program = Program::under_test().expect("the program was built");
    let mut command = Command::new(&program.utl[0]);
    command.args(&program.utl[1..]).args(words).current_dir(dir);
    command
}

fn run(dir: &Path, words: &[&str]) -> Result<()> {
    ensure!(Command::new(words[0]).args(&words[1..]).current_dir(dir).status()?.success());
    Ok(())
}
