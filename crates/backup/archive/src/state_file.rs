//! The JSON files of the agent and the console in the state directory.

use std::fmt::Display;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use eyrie_disk::atomic;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::pin::state_folder;
use crate::config::Config;

/// A file cannot be written. Its source has the kind.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {}: {source}", .path.display())]
pub struct WriteError {
    path: PathBuf,
    source: io::Error,
}

/// The file for this archive in a folder of the state directory.
pub fn path(config: &Config, folder: &str, archive: &impl Display) -> PathBuf {
    let hash = eyrie_catalog::Sha256::of(archive.to_string().as_bytes()).to_string();
    state_folder(config.state.as_deref()).join(folder).join(format!("{}.json", &hash[..16]))
}

/// The content; the default if the file is missing or unreadable.
pub fn read<T: DeserializeOwned + Default>(path: &Path) -> T {
    std::fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// Replaces the file atomically, without a sync: losing a file of the agent only repeats a job or a notice.
///
/// # Errors
/// The file or its folder can't be written.
pub fn write(path: &Path, content: &impl Serialize) -> Result<(), WriteError> {
    replace(path, content, |_| Ok(())).map_err(|source| WriteError { path: path.to_owned(), source })
}

/// Replaces the file atomically, with access for the owner only, and waits for the disk.
///
/// # Errors
/// As [`write()`].
pub fn write_durably(path: &Path, content: &impl Serialize) -> Result<(), WriteError> {
    let replace = || {
        atomic::create_dir(atomic::parent_of(path))?;
        atomic::write(path, &serde_json::to_vec(content)?)
    };
    replace().map_err(|source| WriteError { path: path.to_owned(), source })
}

/// Replaces a file that commands of other users read, and that several processes may write at once. [`atomic::write`] allows
/// neither. `sync` gets the new file before it has its name.
pub(crate) fn replace(path: &Path, content: &impl Serialize, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
    std::fs::create_dir_all(atomic::parent_of(path))?;
    let temporary = path.with_extension(format!("{}.new", std::process::id()));
    let mut file = File::create(&temporary)?;
    let written = file.write_all(&serde_json::to_vec(content)?).and_then(|()| sync(&file));
    written.and_then(|()| std::fs::rename(&temporary, path)).inspect_err(|_| drop(std::fs::remove_file(&temporary)))
}
