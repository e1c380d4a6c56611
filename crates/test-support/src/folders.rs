//! The folders in which cargo has built the running test.

use std::io::{Error, Result};
use std::path::{Path, PathBuf};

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
