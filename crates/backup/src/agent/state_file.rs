//! The agent's JSON files in the state directory. Losing one repeats a job or a notice, so they are not synced.

use std::path::{Path, PathBuf};

use eyrie_object_storage::bucket::Bucket;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::Config;
use crate::repository::pin::state_folder;

/// The file for this archive in a folder of the state directory.
pub(super) fn path(config: &Config, folder: &str, archive: &Bucket) -> PathBuf {
    let hash = eyrie_archive::Sha256::of(archive.to_string().as_bytes()).to_string();
    state_folder(config.state.as_deref()).join(folder).join(format!("{}.json", &hash[..16]))
}

/// The content; the default if the file is missing or unreadable.
pub(super) fn read<T: DeserializeOwned + Default>(path: &Path) -> T {
    std::fs::read(path).ok().and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
}

/// Replaces the file atomically.
///
/// # Errors
/// A message with the path and the cause.
pub(super) fn write(path: &Path, content: &impl Serialize) -> Result<(), String> {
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
