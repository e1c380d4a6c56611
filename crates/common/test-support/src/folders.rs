//! The folders in which cargo has built the running test, and in which its peers are.

use std::io::{Error, Result};
use std::path::{Path, PathBuf};

/// The folder of the peers: `EYRIE_PEERS`, or `target/peers`.
pub fn peers_dir() -> Result<PathBuf> {
    let dir = match std::env::var_os("EYRIE_PEERS") {
        Some(dir) => dir.into(),
        None => target_dir()?.join("peers"),
    };
    std::fs::create_dir_all(&dir)?;
    Ok(dir)
}

/// The folder `tests` of the source tree.
pub(crate) fn tests_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests")
}

/// `target/<profile>`, where cargo put this very test.
pub fn profile_dir() -> Result<PathBuf> {
    let dir = parent(&std::env::current_exe()?)?;
    if dir.ends_with("deps") { parent(&dir) } else { Ok(dir) }
}

/// The target folder, whatever its name.
pub fn target_dir() -> Result<PathBuf> {
    parent(&profile_dir()?)
}

fn parent(path: &Path) -> Result<PathBuf> {
    path.parent().map(Path::to_path_buf).ok_or_else(|| Error::other("the test is not in a target folder"))
}
