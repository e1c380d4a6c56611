//! Finds the store's process on this machine by its port, and its data directory by its open files. So it does not matter
//! whether flags, variables or a file have configured the store.

use std::net::{ToSocketAddrs, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use eyrie_api::client::Address;
use serde::{Deserialize, Serialize};

/// The state of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";
/// The file that each server keeps open, below its data directory.
const DATABASES: [(&str, StoreKind); 2] = [("tables.redb", StoreKind::Eyrie), ("member/snap/db", StoreKind::Etcd)];

/// The program that serves Milvus's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StoreKind {
    /// Eyrie.
    Eyrie,
    /// The etcd inside Milvus.
    Embedded,
    /// etcd, or a program that this release does not know.
    #[serde(other)]
    Etcd,
}

/// A store on the machine of the backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalStore {
    /// Its program.
    pub kind: StoreKind,
    /// The absolute path of its data directory.
    pub data_dir: PathBuf,
}

/// `None` for a store on another machine, in a container, or of a user whose processes this one may not inspect. Blocks.
pub(crate) fn find_store(endpoints: &[String]) -> Option<LocalStore> {
    let sockets = list_listeners(endpoints);
    if sockets.is_empty() {
        return None;
    }
    std::fs::read_dir("/proc").ok()?.flatten().find_map(|process| inspect_process(&process.path(), &sockets))
}

/// The sockets of this machine that listen at these endpoints, as links in `/proc` name them. Blocks.
pub fn list_listeners(endpoints: &[String]) -> Vec<PathBuf> {
    let ports = endpoints.iter().filter_map(|endpoint| find_local_port(endpoint));
    let endings: Vec<String> = ports.map(|port| format!(":{port:04X}")).collect();
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| std::fs::read_to_string(path).unwrap_or_default());

    let mut sockets = Vec::new();
    for line in tables.iter().flat_map(|table| table.lines()) {
        let fields: Vec<&str> = line.split_whitespace().collect();
        if let [_, address, _, LISTENING, _, _, _, _, _, inode, ..] = fields[..]
            && endings.iter().any(|ending| address.ends_with(ending.as_str()))
        {
            sockets.push(PathBuf::from(format!("socket:[{inode}]")));
        }
    }
    sockets
}

/// Only an address of this machine can be bound.
fn find_local_port(endpoint: &str) -> Option<u16> {
    let address = Address::new(endpoint);
    let (host, port) = address.host_port().ok()?;
    let mut resolved = (host.trim_matches(['[', ']']), 0).to_socket_addrs().ok()?;
    resolved.any(|address| UdpSocket::bind(address).is_ok()).then_some(port)
}

fn inspect_process(process: &Path, sockets: &[PathBuf]) -> Option<LocalStore> {
    let links = std::fs::read_dir(process.join("fd")).ok()?.flatten().map(|entry| entry.path());
    let open: Vec<(PathBuf, PathBuf)> = links.filter_map(|link| Some((link.read_link().ok()?, link))).collect();
    if !open.iter().any(|(target, _)| sockets.contains(target)) {
        return None;
    }

    let is_milvus = std::fs::read_to_string(process.join("comm")).is_ok_and(|name| name.trim() == "milvus");
    let identify = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    open.iter().find_map(|(target, link)| {
        let (name, kind) = DATABASES.into_iter().find(|(name, _)| target.ends_with(name))?;
        let data_dir = target.ancestors().nth(Path::new(name).components().count())?.to_str()?.into();
        // the path of a container means another file here, or none
        let is_visible = identify(target)? == identify(link)?;
        is_visible.then_some(LocalStore { kind: if is_milvus { StoreKind::Embedded } else { kind }, data_dir })
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn the_process_with_the_socket_shows_its_kind_and_its_directory() {
        for (program, database, kind) in [
            ("etcd", "tables.redb", StoreKind::Eyrie),
            ("etcd", "member/snap/db", StoreKind::Etcd),
            ("milvus", "member/snap/db", StoreKind::Embedded),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let process = dir.path();
            let data_dir = process.join("data");
            std::fs::create_dir_all(data_dir.join("member/snap")).unwrap();
            std::fs::create_dir(process.join("fd")).unwrap();
            std::fs::write(data_dir.join(database), "").unwrap();
            std::fs::write(process.join("comm"), program).unwrap();
            symlink("socket:[7]", process.join("fd/3")).unwrap();
            symlink(data_dir.join(database), process.join("fd/4")).unwrap();

            assert_eq!(inspect_process(process, &["socket:[8]".into()]), None);
            assert_eq!(inspect_process(process, &["socket:[7]".into()]), Some(LocalStore { kind, data_dir }));
        }
    }
}
