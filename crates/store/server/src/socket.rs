//! Binds the listeners of a member.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs};
use std::os::unix::net::{UnixListener, UnixStream};

use socket2::{Domain, Protocol, Socket, Type};

use crate::config::{Address, Url};
use crate::errors::Fatal;
use crate::limits::ACCEPT_BACKLOG;

/// A bound listener that is not served yet.
pub(crate) enum Listener {
    /// A TCP port.
    Tcp(TcpListener),
    /// A unix socket.
    Unix(UnixListener),
}

/// Binds a URL.
///
/// # Errors
/// The address, and what to do.
pub(crate) fn bind(url: &Url) -> Result<Listener, Fatal> {
    let failed = |error: std::io::Error| {
        let hint = match error.kind() {
            std::io::ErrorKind::AddrInUse => {
                ": another process uses this address. Stop that process (find it with ss -ltnp), or choose another port with --listen-client-urls"
            }
            std::io::ErrorKind::PermissionDenied => ": ports below 1024 require root",
            std::io::ErrorKind::AddrNotAvailable => ": this machine does not have this address",
            _ => "",
        };
        Fatal::Other(format!("cannot listen on {url}: {error}{hint}"))
    };
    match &url.address {
        Address::Tcp(host, port) => bind_tcp(host, *port).map(Listener::Tcp).map_err(failed),
        Address::Unix(path) => {
            // No process accepts connections on this socket: it is a leftover.
            if UnixStream::connect(path).is_err() && path.exists() {
                std::fs::remove_file(path).map_err(failed)?;
            }
            let listener = UnixListener::bind(path).map_err(failed)?;
            listener.set_nonblocking(true).map_err(failed)?;
            Ok(Listener::Unix(listener))
        }
    }
}

fn bind_tcp(host: &str, port: u16) -> std::io::Result<TcpListener> {
    let mut addresses: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    // A name may resolve to several addresses; like etcd, prefer the first IPv4 address.
    addresses.sort_by_key(SocketAddr::is_ipv6);
    let address = *addresses.first().ok_or_else(|| std::io::Error::other("the host name has no address"))?;
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(ACCEPT_BACKLOG)?;
    Ok(socket.into())
}
