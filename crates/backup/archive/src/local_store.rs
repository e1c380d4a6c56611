//! Finds the store's process on this machine by its port, and its data directory by its open files. So it does not matter
//! whether flags, variables or a file have configured the store.

use eyrie_api::sockets::{Socket, list_sockets};
use std::net::{SocketAddr, ToSocketAddrs, UdpSocket};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use eyrie_api::client::Address;
use serde::{Deserialize, Serialize};

/// The file that each server keeps open, below its data directory.
const DATABASES: [(&str, StoreKind); 2] = [("tables.redb", StoreKind::Eyrie), ("member/snap/db", StoreKind::Etcd)];

/// The program that serves Milvus's metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StoreKind {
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
    /// The store's program.
    pub kind: StoreKind,
    /// The absolute path of its data directory.
    pub data_dir: PathBuf,
}

/// `None` for a store on another machine, in a container, or of a user whose processes this one may not inspect. Blocks.
pub(crate) fn find_store(endpoints: &[String]) -> Option<LocalStore> {
    let sockets = select_listeners(endpoints, serves);
    if sockets.is_empty() {
        return None;
    }
    std::fs::read_dir("/proc").ok()?.flatten().find_map(|process| inspect_process(&process.path(), &sockets))
}

/// The sockets that listen at the ports of these endpoints, on any address of this machine, as links in `/proc` name them. Blocks.
pub fn list_listeners(endpoints: &[String]) -> Vec<PathBuf> {
    select_listeners(endpoints, |listener, endpoint| listener.port() == endpoint.port())
}

fn select_listeners(endpoints: &[String], matches: fn(SocketAddr, SocketAddr) -> bool) -> Vec<PathBuf> {
    let addresses: Vec<SocketAddr> =
        endpoints.iter().filter_map(|endpoint| resolve_local(endpoint)).flatten().collect();
    let is_wanted =
        |socket: &Socket| socket.remote.is_none() && addresses.iter().any(|address| matches(socket.local, *address));
    list_sockets().into_iter().filter(is_wanted).map(|socket| format!("socket:[{}]", socket.inode).into()).collect()
}

/// Whether a client of one of these endpoints would reach a server that listens at this address. Blocks.
pub fn is_reached_by(listener: SocketAddr, endpoints: &[String]) -> bool {
    endpoints.iter().filter_map(|endpoint| resolve_local(endpoint)).flatten().any(|address| serves(listener, address))
}

/// Whether a connection to the endpoint reaches the listener. Another store may have the same port on another address.
fn serves(listener: SocketAddr, endpoint: SocketAddr) -> bool {
    let listening = listener.ip().to_canonical();
    let wanted = endpoint.ip().to_canonical();
    let serves_all = listening.is_unspecified() && (listening.is_ipv6() || wanted.is_ipv4());
    let has_address = listening == wanted || serves_all || wanted.is_unspecified() && listening.is_loopback();
    has_address && listener.port() == endpoint.port()
}

/// The addresses of an endpoint on this machine. Only those can be bound.
fn resolve_local(endpoint: &str) -> Option<Vec<SocketAddr>> {
    let address = Address::new(endpoint);
    let (host, port) = address.host_port().ok()?;
    let resolved = (host.trim_matches(['[', ']']), port).to_socket_addrs().ok()?;
    Some(resolved.filter(|address| UdpSocket::bind((address.ip(), 0)).is_ok()).collect())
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
    fn a_listener_at_another_address_of_this_machine_is_not_the_store() {
        let other = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
        let port = other.local_addr().unwrap().port();
        let at = |host: &str| [format!("http://{host}:{port}")];

        let sockets = select_listeners(&at("127.0.0.2"), serves);
        assert_eq!(sockets.len(), 1);
        assert!(!select_listeners(&at("127.0.0.1"), serves).contains(&sockets[0]));
        assert!(list_listeners(&at("127.0.0.1")).contains(&sockets[0]));
    }

    #[test]
    fn a_listener_on_all_addresses_serves_each() {
        let listener = "[::]:2379".parse().unwrap();
        assert!(serves(listener, "127.0.0.1:2379".parse().unwrap()));
        assert!(!serves(listener, "127.0.0.1:2380".parse().unwrap()));
    }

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
