//! Serves one client connection, from accepting the socket to the last response.
//!
//! ```text
//! accepted ─▶ pending: first byte ─▶ TLS handshake ─▶ first decrypted byte ─▶ HTTP/1 or HTTP/2
//! ```

use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use eyrie_api::draining_body::drain_until_stopping;
use eyrie_api::sites::Sites;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite};

use crate::grpc::ResponseBudget;
use crate::lifecycle::{Lifecycle, Phase};
use crate::limits::{FIRST_BYTE_TIMEOUT, HANDSHAKE_TIMEOUT, HEAD_BYTES_MAX, HEAD_TIMEOUT, UNFINISHED_MESSAGES_MAX};
use crate::listener::Endpoint;
use crate::listener::authority_fix::AuthorityRewriter;
use crate::listener::pending::PendingConnections;
use crate::listener::write_coalescing::CoalescingWriter;
use crate::log_warn;
use crate::request_body::ConnectionBudget;
use crate::telemetry::rate_limit::LogRateLimiter;
use crate::tls::ClientIdentity;

/// One accepted connection.
pub(super) enum Connection {
    /// Over TCP.
    Tcp(TcpStream),
    /// Over a unix socket.
    Unix(UnixStream),
}

/// HTTP/2 settings of a connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Http2Settings {
    pub(super) max_concurrent_streams: u32,
    pub(super) keepalive_interval: Duration,
    pub(super) keepalive_timeout: Duration,
}

/// Counters and limits shared by the connections of all client I/O threads.
pub(super) struct ConnectionLimits {
    pub(super) http2: Http2Settings,
    /// Maximum size of a gRPC message.
    pub(super) message_bytes_max: usize,
    pub(super) sites: Sites,
    /// The number of open connections.
    pub(super) open: AtomicUsize,
    pub(super) open_max: usize,
    pub(super) rejections: LogRateLimiter,
}

/// The shared objects that a connection needs.
pub(super) struct ConnectionContext {
    pub(super) endpoint: Arc<Endpoint>,
    pub(super) limits: Arc<ConnectionLimits>,
    pub(super) pending: Arc<PendingConnections>,
    pub(super) lifecycle: Lifecycle,
}

impl Drop for ConnectionContext {
    fn drop(&mut self) {
        self.limits.open.fetch_sub(1, Ordering::Relaxed);
    }
}

pub(super) async fn connected(connection: Connection, context: ConnectionContext) {
    match connection {
        Connection::Tcp(stream) => {
            let _ = stream.set_nodelay(true);
            let from = stream.peer_addr().map(|address| address.to_string()).unwrap_or_default();
            if let Ok(stream) = tokio::net::TcpStream::from_std(stream) {
                serve(stream, &from, context).await;
            }
        }
        Connection::Unix(stream) => {
            if let Ok(stream) = tokio::net::UnixStream::from_std(stream) {
                serve(stream, "unix", context).await;
            }
        }
    }
}

/// A socket that can wait for data without reading it.
trait PollReadable: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    /// Returns when there is data to read, or the client has disconnected.
    fn wait_readable(&self) -> impl Future<Output = std::io::Result<()>> + Send;

    /// Whether the data begins with a TLS handshake. Only a TCP port is shared with clients without TLS.
    fn begins_with_tls(&self) -> impl Future<Output = bool> + Send {
        std::future::ready(true)
    }
}

impl PollReadable for tokio::net::TcpStream {
    async fn begins_with_tls(&self) -> bool {
        /// The type of a handshake record.
        const HANDSHAKE: u8 = 22;
        let mut first = [0];
        matches!(tokio::time::timeout(FIRST_BYTE_TIMEOUT, self.peek(&mut first)).await, Ok(Ok(1)))
            && first == [HANDSHAKE]
    }

    fn wait_readable(&self) -> impl Future<Output = std::io::Result<()>> + Send {
        self.readable()
    }
}

impl PollReadable for tokio::net::UnixStream {
    fn wait_readable(&self) -> impl Future<Output = std::io::Result<()>> + Send {
        self.readable()
    }
}

/// A connection on which the client has sent its first byte.
struct AcceptedStream {
    /// Boxed, so that HTTP is compiled once for all kinds of sockets.
    stream: Box<dyn eyrie_api::connection::Connection>,
    identity: Option<ClientIdentity>,
}

/// Keeps the connection pending until the client has sent its first byte, then serves it.
async fn serve<S: PollReadable>(socket: S, from: &str, context: ConnectionContext) {
    let slot = context.pending.enter().await;
    let handshake_result = tokio::select! {
        handshake_result = handshake(socket, &context.endpoint) => handshake_result,
        () = slot.evicted() => Ok(None),
        () = context.lifecycle.reached(Phase::Draining) => Ok(None),
    };
    drop(slot);
    match handshake_result {
        Ok(Some(handshaken)) => serve_http(handshaken, &context).await,
        Ok(None) => {}
        Err(error) => {
            if context.limits.rejections.allow() {
                let error = error.to_string();
                log_warn!("rejected connection", "remote-addr" = from, "error" = &error);
            }
        }
    }
}

/// Waits for the first byte, and does the TLS handshake if the endpoint requires it. `None`: the client sent nothing,
/// and the connection is closed.
async fn handshake<S: PollReadable>(socket: S, endpoint: &Endpoint) -> std::io::Result<Option<AcceptedStream>> {
    // Before the first byte, no memory is allocated for the handshake.
    match tokio::time::timeout(FIRST_BYTE_TIMEOUT, socket.wait_readable()).await {
        Ok(readable) => readable?,
        Err(_) => return Ok(None),
    }
    let tls = match &endpoint.tls {
        Some(tls) if !endpoint.has_plain || socket.begins_with_tls().await => tls,
        _ => return Ok(Some(AcceptedStream { stream: Box::new(socket), identity: None })),
    };
    let timed_out =
        || std::io::Error::new(std::io::ErrorKind::TimedOut, format!("no handshake within {HANDSHAKE_TIMEOUT:?}"));
    let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(socket)).await;
    let (stream, identity) = accepted.unwrap_or_else(|_| Err(timed_out()))?;
    let mut stream = Box::new(stream);
    match tokio::time::timeout(FIRST_BYTE_TIMEOUT, stream.fill_buf()).await {
        Ok(Ok([])) | Err(_) => Ok(None),
        // Clients that only inspect the certificate disconnect here, which is not an error.
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(None),
        Ok(Err(error)) => Err(error),
        Ok(Ok(_)) => Ok(Some(AcceptedStream { stream, identity })),
    }
}

async fn serve_http(AcceptedStream { stream, identity }: AcceptedStream, context: &ConnectionContext) {
    let io = TokioIo::new(AuthorityRewriter::new(stream));
    let http2 = context.limits.http2;
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(http2.max_concurrent_streams)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .keep_alive_interval(http2.keepalive_interval)
        .keep_alive_timeout(http2.keepalive_timeout)
        // etcd sends no such header, and every response would be larger.
        .auto_date_header(false);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .writev(true)
        .keep_alive(true);
    let dispatch = context.endpoint.dispatch.clone();
    let responses = Arc::<ResponseBudget>::default();
    let requests = ConnectionBudget::new(UNFINISHED_MESSAGES_MAX, context.limits.message_bytes_max);
    let sites = context.limits.sites;
    let (stop, is_stopping) = tokio::sync::watch::channel(false);
    // A WebSocket takes the connection over, and keeps a sender for as long as it is open.
    let (upgrade_guard, mut upgrades) = tokio::sync::mpsc::channel::<()>(1);
    let service = service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        if request.version() == http::Version::HTTP_11 && request.headers().contains_key(http::header::UPGRADE) {
            request.extensions_mut().insert(upgrade_guard.clone());
        }
        if let Some(identity) = &identity {
            request.extensions_mut().insert(identity.clone());
        }
        dispatch.call(requests.admit(drain_until_stopping(request, &is_stopping)), sites, responses.clone())
    });
    let mut serving = Box::pin(builder.serve_connection_with_upgrades(CoalescingWriter::new(io), service));
    tokio::select! {
        // Errors of one connection concern only its client.
        _ = &mut serving => {}
        () = context.lifecycle.reached(Phase::Draining) => {
            stop.send_replace(true);
            serving.as_mut().graceful_shutdown();
            let _ = (&mut serving).await;
        }
    }
    drop(serving);
    tokio::select! {
        _ = upgrades.recv() => {}
        () = context.lifecycle.reached(Phase::Draining) => {}
    }
}
