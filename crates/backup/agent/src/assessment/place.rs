//! Finds an archive that would be lost together with Milvus. That is a standing risk.

use std::fmt;
use std::net::{IpAddr, ToSocketAddrs};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use eyrie_archive::config::{Config, MilvusSection, QueueConfig};
use eyrie_object_storage::bucket::{Bucket, BucketConfig, BucketUrl};

/// What an archive shares with Milvus. Formats as the rest of a sentence that begins with "the archive is".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SharedPlace {
    /// The file system of Milvus's bucket or queue.
    Disk,
    /// Perhaps the machine: the archive is a folder.
    Folder,
    /// The server of Milvus's bucket.
    Server,
    /// The machine: the archive's server has a loopback address.
    Machine,
}

impl SharedPlace {
    /// What the archive shares with Milvus, unless a replica is elsewhere. Resolves the names of the servers.
    pub fn of_all_copies(config: &Config) -> Option<Self> {
        let milvus = config.milvus.as_ref()?;
        let has_other_place = config.replicas.iter().any(|replica| Self::find(milvus, &replica.archive).is_none());
        if has_other_place { None } else { Self::find(milvus, &config.archive) }
    }

    /// What one copy shares with Milvus.
    pub fn find(milvus: &MilvusSection, copy: &BucketConfig) -> Option<Self> {
        if let Some(folder) = folder_of(copy) {
            let queue = milvus.queue.as_ref().and_then(QueueConfig::folder);
            let mut of_milvus = folder_of(&milvus.bucket).into_iter().chain(queue);
            return Some(if of_milvus.any(|path| device(path) == device(folder)) { Self::Disk } else { Self::Folder });
        }

        let archive = Bucket::open(copy).ok()?;
        if Bucket::open(&milvus.bucket).is_ok_and(|objects| is_same_server(&archive, &objects)) {
            return Some(Self::Server);
        }
        resolve(&archive.server()).iter().any(IpAddr::is_loopback).then_some(Self::Machine)
    }
}

impl fmt::Display for SharedPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Disk => "on the same disk as Milvus's data. If that disk is lost, the backup is lost too",
            Self::Folder => {
                "a folder. Unless the folder is mounted from another server, the backup would be lost with this machine"
            }
            Self::Server => "on the same host as Milvus's objects. If that host is lost, the backup is lost too",
            Self::Machine => "on this machine. If this machine is lost, the backup is lost too",
        })
    }
}

/// Whether two buckets are folders, or have the same server under any name.
pub fn is_same_server(one: &Bucket, other: &Bucket) -> bool {
    if one.server() == other.server() {
        return true;
    }
    let addresses = resolve(&other.server());
    resolve(&one.server()).iter().any(|address| addresses.contains(address))
}

fn folder_of(bucket: &BucketConfig) -> Option<&Path> {
    match &bucket.url {
        BucketUrl::File(path) => Some(path),
        _ => None,
    }
}

/// The addresses of the host in a URL.
fn resolve(url: &str) -> Vec<IpAddr> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest).split('/').next().unwrap_or_default();
    let found = authority.to_socket_addrs().or_else(|_| format!("{authority}:0").to_socket_addrs());
    found.into_iter().flatten().map(|address| address.ip()).collect()
}

/// The file system of a path that need not exist yet.
fn device(path: &Path) -> Option<u64> {
    path.ancestors().find_map(|path| path.metadata().ok()).map(|metadata| metadata.dev())
}
