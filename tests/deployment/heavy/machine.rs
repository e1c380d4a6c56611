//! A machine on which `eyrie init --from` starts an agent.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::milvus::{Milvus, Storage};
use eyrie_tests::place::{Place, wait_until};
use eyrie_tests::store::bounded;
use rustix::process::{Pid, Signal, kill_process};

/// The time for one command.
pub(crate) const LIMIT: Duration = Duration::from_secs(240);

/// The working directory of `init`. The agent that was started there is killed with it.
pub(crate) struct Machine {
    pub(crate) place: Place,
    pub(crate) dir: tempfile::TempDir,
}

impl Machine {
    /// Starts a Milvus with an embedded etcd and local storage, in the folder `milvus`.
    pub(crate) fn start_milvus(&self) -> Result<Milvus> {
        let data = format!("ETCD_DATA_DIR={}", self.path("milvus/etcd").display());
        let variables = ["ETCD_USE_EMBED=true", data.as_str()];
        Milvus::start_tuned(&self.path("milvus"), &self.place, "127.0.0.1:2379", Storage::Folder, &variables)
    }

    /// Runs `eyrie backup`, which must end with `code`. Returns what it printed.
    pub(crate) fn backup(&self, line: &str, code: i32) -> Result<String> {
        let mut command = self.place.command(&Program::under_test()?.serve[0]);
        command.arg("backup").args(line.split(' ')).current_dir(self.dir.path());
        let output = bounded(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()), LIMIT)?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.code() == Some(code), "{line}: {}\n{printed}", output.status);
        Ok(printed)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The processes whose working directory is the agent's folder.
    pub(crate) fn agents(&self) -> Vec<Pid> {
        let is_agent =
            |process: &Path| process.join("cwd").read_link().is_ok_and(|cwd| cwd == self.path("eyrie-backup"));
        let processes = std::fs::read_dir("/proc").into_iter().flatten().flatten();
        let agents = processes.filter(|process| is_agent(&process.path()));
        agents.filter_map(|process| Pid::from_raw(process.file_name().to_str()?.parse().ok()?)).collect()
    }

    pub(crate) fn end_agent(&self) -> Result<()> {
        let agent = *self.agents().first().context("no agent runs")?;
        ensure!(self.stop_agents(Signal::TERM), "the agent does not end");

        // until its parent has noticed that, it counts as the archive's writer, for a minute at most
        let process = PathBuf::from(format!("/proc/{}", agent.as_raw_nonzero()));
        wait_until(Duration::from_secs(70), || !process.exists());
        Ok(())
    }

    fn stop_agents(&self, signal: Signal) -> bool {
        for agent in self.agents() {
            let _ = kill_process(agent, signal);
        }
        wait_until(LIMIT, || self.agents().is_empty())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.stop_agents(Signal::KILL);
    }
}
