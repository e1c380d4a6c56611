//! Locates the upstream etcd binaries for benchmarks.

use std::path::PathBuf;

use anyhow::{Result, bail};
use eyrie_test_support::folders::NEWEST_ETCD;

use crate::shell;

/// Paths of the upstream binaries.
pub(crate) struct Peers {
    /// The server.
    pub(crate) etcd: PathBuf,
    /// The client.
    pub(crate) etcdctl: PathBuf,
    /// The file tool.
    pub(crate) etcdutl: PathBuf,
}

impl Peers {
    /// Finds the binaries in `ETCD_PEERS_DIR`, or those of the newest release under the build folder.
    ///
    /// # Errors
    /// If one is missing. The message explains how to download it.
    pub(crate) fn find() -> Result<Self> {
        let dir = match std::env::var_os("ETCD_PEERS_DIR") {
            Some(dir) => PathBuf::from(dir),
            None => shell::target_dir().join(format!("peers/etcd-{NEWEST_ETCD}")),
        };
        let peers = Self { etcd: dir.join("etcd"), etcdctl: dir.join("etcdctl"), etcdutl: dir.join("etcdutl") };
        for binary in [&peers.etcd, &peers.etcdctl, &peers.etcdutl] {
            if !binary.is_file() {
                bail!(
                    "upstream's binary {} is missing.\n  Next: `cargo xtask peers` fetches it there; or set \
                     ETCD_PEERS_DIR to a folder that has etcd, etcdctl and etcdutl.",
                    binary.display()
                );
            }
        }
        Ok(peers)
    }
}
