//! Ends the demo's processes, also the agent that `init` has left in the background, and also if the demo itself is killed.

use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

/// Each process of a demo has this variable, with the demo's folder as its value.
pub(crate) const MARK: &str = "EYRIE_DEMO_FOLDER";

const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// A process that outlives the demo, to kill its processes and to delete its folder. Dropping it starts that, and waits.
pub(crate) struct Cleaner(Child);

impl Cleaner {
    pub(crate) fn start(folder: &Path) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        // In a group of its own, Ctrl-C and a closed terminal do not reach it.
        command.arg("--clean-up").arg(folder).env_remove(MARK).stdin(Stdio::piped()).process_group(0);
        Ok(Self(command.spawn().context("start the process that cleans up")?))
    }

    /// Lets the folder stay.
    pub(crate) fn keep_folder(&mut self) -> Result<()> {
        Ok(self.0.stdin.as_mut().context("the cleaner has no input")?.write_all(b"keep")?)
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        // `wait` closes the input.
        let _ = self.0.wait();
    }
}

/// The work of a [`Cleaner`]. Any input keeps the folder.
pub(crate) fn clean_up_at_end_of_input(folder: &Path) -> Result<()> {
    let keeps_folder = std::io::stdin().read_to_end(&mut Vec::new())? > 0;
    kill_all(folder)?;
    if !keeps_folder {
        std::fs::remove_dir_all(folder).with_context(|| format!("delete {}", folder.display()))?;
    }
    Ok(())
}

/// Kills the processes of the demo in `folder`, and waits until they have closed their files.
pub(crate) fn kill_all(folder: &Path) -> Result<()> {
    let deadline = Instant::now() + KILL_TIMEOUT;
    let mut killed = Vec::new();
    loop {
        for pid in list_marked(folder)? {
            // It may have ended since.
            let _ = kill_process(pid, Signal::KILL);
            killed.push(pid);
        }
        killed.retain(|pid| !has_ended(*pid));
        if killed.is_empty() && list_marked(folder)?.is_empty() {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "these processes do not end: {killed:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn list_marked(folder: &Path) -> Result<Vec<Pid>> {
    let mark = [MARK.as_bytes(), b"=", folder.as_os_str().as_bytes()].concat();
    let marked = std::fs::read_dir("/proc")?.flatten().filter_map(|process| {
        let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
        let variables = std::fs::read(process.path().join("environ")).ok()?;
        variables.split(|byte| *byte == 0).any(|variable| variable == mark).then_some(pid)
    });
    Ok(marked.collect())
}

/// A process keeps its ports and locks until its last thread has ended.
fn has_ended(pid: Pid) -> bool {
    let Ok(status) = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_pid())) else { return true };
    status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n")
}
