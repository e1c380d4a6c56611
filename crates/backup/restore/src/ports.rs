//! Free ports for child processes.

use std::net::{Ipv4Addr, TcpListener};

/// Keeps all ports bound until all are known, so that they differ.
///
/// # Errors
/// No port can be bound.
pub fn free_ports<const N: usize>() -> std::io::Result<[u16; N]> {
    let mut ports = [0; N];
    let mut bound = Vec::new();
    for port in &mut ports {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        *port = socket.local_addr()?.port();
        bound.push(socket);
    }
    Ok(ports)
}
