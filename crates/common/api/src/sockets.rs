//! The TCP sockets of this network namespace, as the kernel lists them in `/proc`.

use std::net::{IpAddr, SocketAddr};

const LISTENING: &str = "0A";

/// A socket that a process has open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Socket {
    /// Its own address.
    pub local: SocketAddr,
    /// The address of its peer; `None` if it listens.
    pub remote: Option<SocketAddr>,
    /// The user who has created it.
    pub uid: u32,
    /// The number by which links in `/proc` name it.
    pub inode: u64,
}

/// All sockets. Blocks.
pub fn list_sockets() -> Vec<Socket> {
    let tables =
        ["/proc/self/net/tcp", "/proc/self/net/tcp6"].map(|path| std::fs::read_to_string(path).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(parse_socket).collect()
}

/// Whether the client of a connection is a process of this user or of root, on this machine. Blocks.
pub fn is_client_of_user(client: SocketAddr, server: SocketAddr, user: u32) -> bool {
    find_client_user(client, server).is_some_and(|found| found == user || found == 0)
}

/// `None` if the client's end is closed, or not on this machine.
fn find_client_user(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let [client, server] = [client, server].map(to_canonical);
    let find = || list_sockets().into_iter().find(|one| one.local == client && one.remote == Some(server));
    // The kernel may skip a line of a table that changes while it is read.
    (0..3).find_map(|_| find()).map(|socket| socket.uid)
}

/// A closed socket is still listed for a while, without an inode and as root's.
fn parse_socket(line: &str) -> Option<Socket> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, local, remote, state, _, _, _, uid, _, inode, ..] = fields[..] else { return None };
    Some(Socket {
        local: parse_address(local)?,
        remote: if state == LISTENING { None } else { Some(parse_address(remote)?) },
        uid: uid.parse().ok()?,
        inode: inode.parse().ok().filter(|inode| *inode != 0)?,
    })
}

/// The kernel prints an address in hexadecimal, as words of 32 bits in this machine's byte order.
fn parse_address(text: &str) -> Option<SocketAddr> {
    let (words, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for start in (0..words.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(words.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }

    let address = match <[u8; 4]>::try_from(bytes) {
        Ok(short) => IpAddr::from(short),
        Err(long) => IpAddr::from(<[u8; 16]>::try_from(long).ok()?),
    };
    Some(to_canonical(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?)))
}

fn to_canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn a_client_has_its_user_only_until_it_closes_the_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let (_accepted, client) = listener.accept().unwrap();

        assert_eq!(find_client_user(client, server), Some(std::fs::metadata("/proc/self").unwrap().uid()));
        drop(stream);
        assert_eq!(find_client_user(client, server), None);
    }
}
