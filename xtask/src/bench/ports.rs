//! Finds ports for servers that start later.

use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};
use std::sync::Mutex;

use anyhow::{Context, Result};

/// A free address on the loopback interface. None is returned twice: its server may not be listening yet.
pub(super) fn free_address() -> Result<SocketAddr> {
    static RETURNED: Mutex<BTreeSet<SocketAddr>> = Mutex::new(BTreeSet::new());
    let mut used = Vec::new();
    loop {
        let listener = TcpListener::bind("127.0.0.1:0").context("find a free port")?;
        let address = listener.local_addr()?;
        if RETURNED.lock().expect("nothing panics with this lock").insert(address) {
            return Ok(address);
        }
        used.push(listener);
    }
}
