//! The folders in which cargo has built the running test, and in which its peers are.

use std::io::{Error, Result};
use std::path::{Path, PathBuf};

/// The release of etcd that tests and benchmarks compare with.
pub const NEWEST_ETCD: &str = "3.7.4";

/// The folder with the programs of that release.
pub fn newest_etcd_dir() -> Result<PathBuf> {
    Ok(target_dir()?.join(format!("peers/etcd-{NEWEST_ETCD}")))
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
