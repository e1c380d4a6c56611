//! The agent's files in a folder of this machine, with its unit for systemd.

use std::fs::DirBuilder;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use super::{AgentFiles, Record, to_yaml};
use crate::file::write_atomically;
use crate::{Error, Result};

/// The name of the folder.
pub(super) const FOLDER: &str = "eyrie-backup";
/// The configuration in it.
const CONFIG: &str = "eyrie.yaml";
/// The folder of the secrets in it.
pub(super) const SECRETS: &str = "secrets";

/// The folder with the files of an agent that is not in Kubernetes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentFolder(pub PathBuf);

impl AgentFolder {
    /// The name under which commands find it in their working directory.
    pub const NAME: &str = FOLDER;

    /// `eyrie.yaml`.
    pub fn config(&self) -> PathBuf {
        self.0.join(CONFIG)
    }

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
        create(&self.state())?;
        let user = self.0.metadata().map_err(|error| failed("read", &self.0, error))?.uid();
        write(&self.unit(), &self.format_unit(program, user))?;
        self.write_files(files)
    }

    /// The agent's folder inside this folder.
    pub(crate) fn inside(parent: &Path) -> Self {
        Self(parent.join(FOLDER))
    }

    /// The default if there is none, or if it cannot be read.
    pub(crate) fn read_record(&self) -> Record {
        Record::of(&self.read_files().unwrap_or_default().secrets)
    }

    pub(super) fn read_files(&self) -> Result<AgentFiles> {
        let read = |path: &Path| std::fs::read_to_string(path).map_err(|error| failed("read", path, error));
        let config = self.config();
        let secrets = self.secrets();
        let mut files = AgentFiles::default();
        if config.try_exists().map_err(|error| failed("read", &config, error))? {
            files.config = read(&config)?;
        }
        if secrets.exists() {
            for entry in std::fs::read_dir(&secrets).map_err(|error| failed("list", &secrets, error))? {
                let entry = entry.map_err(|error| failed("list", &secrets, error))?;
                files.secrets.insert(entry.file_name().to_string_lossy().into_owned(), read(&entry.path())?);
            }
        }
        Ok(files)
    }

    pub(super) fn write_record(&self, record: &Record) -> Result<()> {
        create(&self.secrets())?;
        write(&self.secrets().join(Record::NAME), &record.to_text())
    }

    /// Writes the configuration last, so that its secrets exist whenever it does.
    pub(super) fn write_files(&self, files: &AgentFiles) -> Result<()> {
        create(&self.secrets())?;
        write(&self.0.join(".gitignore"), "secrets/\nstate/\n*.log\n")?;
        for (name, secret) in &files.secrets {
            write(&self.secrets().join(name), secret)?;
        }
        write(&self.config(), &files.config)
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

/// The files as one YAML text, with their paths as comments.
pub(super) fn print(files: &AgentFiles) -> String {
    let config = &files.config;
    let secrets = to_yaml(&files.secrets);
    format!("# {FOLDER}/{CONFIG}\n{config}---\n# The files in {FOLDER}/{SECRETS}/\n{secrets}")
}

/// Creates a folder and its parents, with access for the owner only.
pub(super) fn create(folder: &Path) -> Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(|error| failed("create", folder, error))
}

pub(super) fn write(path: &Path, text: &str) -> Result<()> {
    write_atomically(path, text.as_bytes()).map_err(|error| failed("write", path, error))
}

pub(super) fn failed(verb: &str, path: &Path, error: std::io::Error) -> Error {
    Error::of_file(verb, path, error).advise("fix the cause, then run the same command again")
}
