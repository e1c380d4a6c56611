//! The JSON files of the agent and the console in the state directory.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use eyrie_disk::atomic;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::pin::state_folder;
use crate::config::Config;

/// The file for this archive in a folder of the state directory.
pub fn path(config: &Config, folder: &str, archive: &impl Display) -> PathBuf {
    let hash = eyrie_archive::Sha256::of(archive.to_string().as_bytes()).to_string();
    state_folder(config.state.as_deref()).join(folder).join(format!("{}.json", &hash[..16]))
}

/// The content; the default if the file is missing or unreadable.
pub fn read<T: DeserializeOwned + Default>(path: &Path) -> T {
    std::fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// Replaces the file atomically, without a sync: losing a file of the agent only repeats a job or a notice.
///
/// # Errors
/// A message with the path and the cause.
pub fn write(path: &Path, content: &impl Serialize) -> Result<(), String> {
    let replace = || -> std::io::Result<()> {
        if let Some(folder) = path.parent() {
            std::fs::create_dir_all(folder)?;
        }
        let temporary = path.with_extension("new");
        std::fs::write(&temporary, serde_json::to_vec(content)?)?;
        std::fs::rename(&temporary, path)
    };
    replace().map_err(|error| format!("cannot write {}: {error}", path.display()))
}

/// Replaces the file atomically, and waits for the disk.
///
/// # Errors
/// A message with the path and the cause.
pub fn write_durably(path: &Path, content: &impl Serialize) -> Result<(), String> {
    let replace = || {
        atomic::create_dir(atomic::parent_of(path))?;
        atomic::write(path, &serde_json::to_vec(content)?)
    };
    replace().map_err(|error| format!("cannot write {}: {error}", path.display()))
}
