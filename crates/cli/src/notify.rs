//! Status notifications for systemd (`Type=notify`): datagrams to the socket that it names.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::mpsc::{RecvTimeoutError, SyncSender};
use std::time::Duration;

/// How often an extension is requested, and for how long. A faster start requests none.
const EXTEND_INTERVAL: Duration = Duration::from_secs(5);
const EXTENSION: Duration = Duration::from_secs(30);

/// Reports that the server handles all requests.
pub(crate) fn ready() {
    send("READY=1");
}

/// Reports that shutdown has begun.
pub(crate) fn stopping() {
    send("STOPPING=1");
}

/// Requests timeout extensions from systemd until the result is dropped. Log replay, waiting for a quorum and flushing
/// tables may exceed systemd's timeouts; if systemd killed the process, the work would start again from the beginning.
#[must_use]
pub(crate) fn extend_timeout() -> Option<SyncSender<()>> {
    std::env::var_os("NOTIFY_SOCKET")?;
    let (running, ended) = std::sync::mpsc::sync_channel(0);
    let ask = move || {
        while ended.recv_timeout(EXTEND_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            send(&format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros()));
        }
    };
    // Without the thread, systemd's own timeouts apply.
    let _ = std::thread::Builder::new().name("notify".into()).spawn(ask);
    Some(running)
}

/// Errors are ignored: notifications are optional.
fn send(state: &str) {
    let Some(name) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let address = match name.as_bytes() {
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name),
        _ => SocketAddr::from_pathname(&name),
    };
    let _ = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address));
}
