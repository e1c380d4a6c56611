//! Configures a real Milvus: 2.3.5, or the one in `EYRIE_MILVUS_HOME`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::peers;

/// The program of a Milvus, and the variables with which it finds its libraries and its settings.
pub struct MilvusProgram {
    pub path: PathBuf,
    pub variables: [(&'static str, PathBuf); 2],
}

impl MilvusProgram {
    /// Writes the folder `configs` in `dir`. Releases after 2.3 get `newer_settings` in addition to `settings`.
    pub fn configure(dir: &Path, settings: &str, newer_settings: &str) -> Result<Self> {
        let configs = dir.join("configs");
        fs::create_dir_all(&configs)?;
        let (path, libraries) = match peers::milvus_home() {
            Some(home) => {
                let copied = Command::new("cp").arg("-rT").arg(home.join("configs")).arg(&configs).status()?;
                ensure!(copied.success(), "EYRIE_MILVUS_HOME must name a folder with bin/milvus and configs");
                fs::write(configs.join("user.yaml"), [settings, newer_settings].concat())?;
                (home.join("bin/milvus"), home.join("lib"))
            }
            None => {
                let peer = peers::milvus()?;
                fs::write(configs.join("milvus.yaml"), settings)?;
                fs::copy(find_glog_config(&peer)?, configs.join("glog.conf"))?;
                (peer.join("dist/bin/milvus"), peer.join("dist/bin"))
            }
        };
        Ok(Self { path, variables: [("LD_LIBRARY_PATH", libraries), ("MILVUSCONF", configs)] })
    }
}

/// The logging configuration in the Python package of 2.3.5, without which that server crashes at its start.
fn find_glog_config(peer: &Path) -> Result<PathBuf> {
    let versions = fs::read_dir(peer.join("lib"))?.flatten();
    let mut files = versions.map(|version| version.path().join("site-packages/milvus/data/glog.conf"));
    files.find(|file| file.is_file()).with_context(|| format!("no glog.conf in {}", peer.display()))
}
