//! Hands the metadata to the user, for a store whose data a recovery cannot replace.

use std::path::{Path, PathBuf};

use base64::Engine;

use super::task::Snapshot;
use crate::file::write_atomically;
use crate::{Error, ErrorKind, Result};

/// Writes a file that only its owner can read, and returns its path.
pub(super) fn save(snapshot: &Snapshot, folder: &Path, began_secs: u64) -> Result<PathBuf> {
    let path = folder.join(format!("eyrie-snapshot-{began_secs}.db"));
    let content = base64::engine::general_purpose::STANDARD.decode(&snapshot.content).map_err(std::io::Error::other);
    content.and_then(|content| write_atomically(&path, &content)).map_err(|error| {
        Error::of_file("write", &path, error).advise("run this command again in a folder that you can write to")
    })?;
    Ok(path)
}

/// The end of a command that waits for the user. `found` says what the store has now.
pub(super) fn hand_over(snapshot: &str, found: &str) -> Error {
    let file = eyrie_text::shell_word(snapshot);
    let cause = format!(
        "the objects and the queue are restored, and the metadata is in {file}, which etcd does not serve yet ({found})"
    );
    Error::new(ErrorKind::Failed, cause).advise(format!(
        "keep Milvus stopped, and restore that file into etcd, which replaces ALL keys in etcd. Other programs lose \
         what they have written since this recovery stopped the agent:\n    \
         1. Stop all members, and rename their data directories.\n    \
         2. On each member, with that member's values: etcdutl snapshot restore {file} --data-dir DIR --name NAME \
         --initial-cluster LIST --initial-advertise-peer-urls URL\n    \
         3. Start all members, and run this command again. Then delete the file, which is not encrypted"
    ))
}
