//! The agent that `eyrie init --from` starts in the background. It is not a child of the test.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::place::wait_until;

/// How long an agent may need to end.
const LIMIT: Duration = Duration::from_secs(240);

/// The agents of the folder in which `init` ran: the processes that work in its `eyrie-backup`.
pub fn list(folder: &Path) -> Vec<Pid> {
    let is_agent = |process: &Path| process.join("cwd").read_link().is_ok_and(|cwd| cwd == folder.join("eyrie-backup"));
    let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let agents = processes.filter(|process| is_agent(&process.path()));
    agents.filter_map(|process| Pid::from_raw(process.file_name().to_str()?.parse().ok()?)).collect()
}

/// Ends the agent of this folder, as `kill` does.
pub fn end(folder: &Path) -> Result<()> {
    let agent = *list(folder).first().context("no agent runs")?;
    ensure!(signal_and_wait(folder, Signal::TERM), "the agent does not end");

    // until its parent has noticed that, it counts as the archive's writer, for a minute at most
    let process = PathBuf::from(format!("/proc/{}", agent.as_raw_nonzero()));
    wait_until(Duration::from_secs(70), || !process.exists());
    Ok(())
}

/// Kills all agents of this folder.
pub fn kill(folder: &Path) {
    signal_and_wait(folder, Signal::KILL);
}

fn signal_and_wait(folder: &Path, signal: Signal) -> bool {
    for agent in list(folder) {
        let _ = kill_process(agent, signal);
    }
    wait_until(LIMIT, || list(folder).is_empty())
}
