//! The folder of an agent that runs as a process of this machine, with its unit for systemd.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::AgentFiles;
use super::folder::{self, CONFIG, FOLDER, SECRETS};
use crate::Result;

/// The folder that `init --from` and a recovery write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentFolder(pub PathBuf);

impl AgentFolder {
    /// The name under which commands find it in their working directory.
    pub const NAME: &str = FOLDER;

    /// `eyrie.yaml`.
    pub fn config(&self) -> PathBuf {
        self.0.join(CONFIG)
    }

    /// The folder of the secrets.
    pub fn secrets(&self) -> PathBuf {
        self.0.join(SECRETS)
    }

    /// The folder for local state.
    pub fn state(&self) -> PathBuf {
        self.0.join("state")
    }

    /// The unit for systemd.
    pub fn unit(&self) -> PathBuf {
        self.0.join("eyrie-agent.service")
    }

    /// Writes all files, the configuration last. The unit runs `program` as the owner of the folder.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn install(&self, program: &Path, files: &AgentFiles) -> Result<()> {
        folder::create(&self.state())?;
        let user = self.0.metadata().map_err(|error| folder::failed("read", &self.0, error))?.uid();
        folder::write(&self.unit(), &self.format_unit(program, user))?;
        folder::write_files(&self.0, files)
    }

    fn format_unit(&self, program: &Path, user: u32) -> String {
        let quote = |path: &Path| {
            let escaped = path.display().to_string().replace('\\', "\\\\").replace('"', "\\\"");
            format!("\"{}\"", escaped.replace('%', "%%").replace('$', "$$"))
        };
        format!(
            "[Unit]\nDescription=Eyrie backup agent\nAfter=network-online.target\nWants=network-online.target\n\n\
             [Service]\nUser={user}\nExecStart={} agent --config {} --standby\nRestart=on-failure\nRestartSec=30\n\
             TimeoutStopSec=90\n\n[Install]\nWantedBy=multi-user.target\n",
            quote(program),
            quote(&self.config())
        )
    }
}
