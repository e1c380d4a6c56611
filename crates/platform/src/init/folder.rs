//! The agent's files in a folder of this machine.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use super::{AgentFiles, Record};
use crate::file::write_atomically;
use crate::{Error, Result};

/// The name of the folder.
pub(super) const FOLDER: &str = "eyrie-backup";
/// The configuration in it.
pub(super) const CONFIG: &str = "eyrie.yaml";
/// The folder of the secrets in it.
pub(super) const SECRETS: &str = "secrets";

pub(super) fn read_files(folder: &Path) -> Result<AgentFiles> {
    let read = |path: &Path| std::fs::read_to_string(path).map_err(|error| failed("read", path, error));
    let (config, secrets) = (folder.join(CONFIG), folder.join(SECRETS));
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

/// The record of the agent whose folder is in this one; the default if there is none, or if it cannot be read.
pub(crate) fn read_record(parent: &Path) -> Record {
    Record::of(&read_files(&parent.join(FOLDER)).unwrap_or_default().secrets)
}

pub(super) fn write_record(folder: &Path, record: &Record) -> Result<()> {
    create(&folder.join(SECRETS))?;
    write(&folder.join(SECRETS).join(Record::NAME), &record.to_text())
}

/// Writes the configuration last, so that its secrets exist whenever it does.
pub(super) fn write_files(folder: &Path, files: &AgentFiles) -> Result<()> {
    create(&folder.join(SECRETS))?;
    write(&folder.join(".gitignore"), "secrets/\nstate/\n*.log\n")?;
    for (name, secret) in &files.secrets {
        write(&folder.join(SECRETS).join(name), secret)?;
    }
    write(&folder.join(CONFIG), &files.config)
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
