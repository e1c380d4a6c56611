//! A machine on which `eyrie init --from` starts an agent.

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Result, ensure};
use eyrie_tests::binaries::Program;
use eyrie_tests::installed_agent;
use eyrie_tests::milvus::{Milvus, Storage};
use eyrie_tests::place::Place;
use eyrie_tests::store::bounded;
use rustix::process::Pid;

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

    pub(crate) fn agents(&self) -> Vec<Pid> {
        installed_agent::list(self.dir.path())
    }

    pub(crate) fn end_agent(&self) -> Result<()> {
        installed_agent::end(self.dir.path())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        installed_agent::kill(self.dir.path());
    }
}
