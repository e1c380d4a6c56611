//! Locates the upstream etcd binaries for benchmarks.

use std::path::PathBuf;

use anyhow::{Result, bail};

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
    /// Finds the binaries in `ETCD_PEERS_DIR`, or fetches those of the newest release.
    ///
    /// # Errors
    /// If one is missing.
    pub(crate) fn find() -> Result<Self> {
        let dir = match std::env::var_os("ETCD_PEERS_DIR") {
            Some(dir) => PathBuf::from(dir),
            None => eyrie_test_support::peers::etcd()?,
        };
        let peers = Self { etcd: dir.join("etcd"), etcdctl: dir.join("etcdctl"), etcdutl: dir.join("etcdutl") };
        for binary in [&peers.etcd, &peers.etcdctl, &peers.etcdutl] {
            if !binary.is_file() {
                bail!(
                    "upstream's binary {} is missing.\n  Next: set \
                     ETCD_PEERS_DIR to a folder that has etcd, etcdctl and etcdutl.",
                    binary.display()
                );
            }
        }
        Ok(peers)
    }
}
