//! The peer port: gRPC between members, and a few HTTP pages for tools.
//!
//! ```text
//! accepted ─▶ TLS handshake, where the URL says https ─▶ first request within a time limit ─▶ responses
//! ```
//! Connections that exceed the time limit are closed: their number is limited, and members need them.

mod greeting;
mod pages;
mod service;

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use eyrie_api::connection::Connection;
use eyrie_api::draining_body::drain_when_dropped;
use eyrie_api::peer::peer_server::PeerServer;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::sync::watch;
use tonic::body::Body;
use tower::Service;

use self::service::PeerService;
use crate::config::Config;
use crate::errors::Fatal;
use crate::limits::{
    ACCEPT_PAUSE, PEER_CONNECTIONS_MAX, PEER_MESSAGE_BYTES_MAX, PEER_REQUEST_BYTES_MAX, PEER_UNFINISHED_REQUESTS_MAX,
    REJECTIONS_LOGGED_INTERVAL, REJECTIONS_LOGGED_MAX,
};
use crate::log_warn;
use crate::node::{MemberState, run_iterations};
use crate::request_body::{ConnectionBudget, RequestBody};
use crate::socket::Listener;
use crate::store::Store;
use crate::telemetry::rate_limit::LogRateLimiter;
use crate::tls::PeerTls;

/// The thread that serves and connects to peers.
pub(crate) struct PeerThread {
    thread: JoinHandle<()>,
    stop: watch::Sender<bool>,
}

impl PeerThread {
    /// Closes all connections and waits for the thread.
    pub(crate) fn stop(self) {
        let _ = self.stop.send(true);
        let _ = self.thread.join();
    }
}

/// Serves peers on these listeners (those with `true` over TLS) and connects to them, until stopped.
///
/// # Errors
/// The thread cannot be started.
pub(crate) fn serve(
    shared: &Arc<MemberState>,
    store: &Store,
    listeners: Vec<(Listener, bool)>,
    config: &Config,
) -> Result<PeerThread, Fatal> {
    let failed = |error: std::io::Error| Fatal::Other(format!("cannot start the peer thread: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let (stop, mut stopped) = watch::channel(false);
    let service = PeerService {
        shared: shared.clone(),
        store: store.clone(),
        arrivals: Arc::default(),
        unchecked_source: None,
        auto_membership: config.auto_membership,
    };
    // The I/O threads of the clients come first.
    let thread_number = config.client_workers();
    let shared = shared.clone();
    let body = move || {
        runtime.block_on(async move {
            tokio::spawn(run_iterations(shared.clone(), thread_number));
            shared.peers.run_on(tokio::runtime::Handle::current(), shared.clone());
            let slots = Arc::new(tokio::sync::Semaphore::new(PEER_CONNECTIONS_MAX));
            let rejections = Arc::new(LogRateLimiter::new(REJECTIONS_LOGGED_MAX, REJECTIONS_LOGGED_INTERVAL));
            for (listener, secure) in listeners {
                let tls = shared.peers.tls().filter(|_| secure);
                let endpoint =
                    Endpoint { service: service.clone(), tls, slots: slots.clone(), rejections: rejections.clone() };
                tokio::spawn(accept(listener, endpoint));
            }
            let _ = stopped.wait_for(|stop| *stop).await;
        });
        // Drops running calls with their connections.
        runtime.shutdown_background();
    };
    let thread = std::thread::Builder::new().name("peer".into()).spawn(body).map_err(failed)?;
    Ok(PeerThread { thread, stop })
}

/// A listener.
#[derive(Clone)]
struct Endpoint {
    service: PeerService,
    /// `None`: without TLS.
    tls: Option<PeerTls>,
    slots: Arc<tokio::sync::Semaphore>,
    rejections: Arc<LogRateLimiter>,
}

async fn accept(listener: Listener, endpoint: Endpoint) {
    match listener {
        Listener::Tcp(listener) => {
            let Ok(listener) = tokio::net::TcpListener::from_std(listener) else { return };
            loop {
                let Ok(slot) = endpoint.slots.clone().acquire_owned().await else { return };
                match listener.accept().await {
                    Ok((stream, from)) => {
                        let _ = stream.set_nodelay(true);
                        let endpoint = endpoint.clone();
                        tokio::spawn(async move { endpoint.serve(Box::new(stream), Some(from.ip()), slot).await });
                    }
                    Err(error) => pause_after_error(&error).await,
                }
            }
        }
        Listener::Unix(listener) => {
            let Ok(listener) = tokio::net::UnixListener::from_std(listener) else { return };
            loop {
                let Ok(slot) = endpoint.slots.clone().acquire_owned().await else { return };
                match listener.accept().await {
                    Ok((stream, _)) => {
                        let endpoint = endpoint.clone();
                        tokio::spawn(async move { endpoint.serve(Box::new(stream), None, slot).await });
                    }
                    Err(error) => pause_after_error(&error).await,
                }
            }
        }
    }
}

impl Endpoint {
    async fn serve(self, stream: Box<dyn Connection>, from: Option<IpAddr>, _slot: tokio::sync::OwnedSemaphorePermit) {
        let Some(tls) = &self.tls else { return connected(stream, self.service).await };
        match tls.accept(stream, from, &self.service.shared.peers.hosts()).await {
            Ok((stream, unchecked_source)) => {
                connected(Box::new(stream), PeerService { unchecked_source, ..self.service }).await
            }
            Err(error) => {
                if self.rejections.allow() {
                    let from = from.map_or("unix".into(), |from| from.to_string());
                    let error = error.to_string();
                    log_warn!("rejected connection from a peer", "remote-addr" = &from, "error" = &error);
                }
            }
        }
    }
}

async fn pause_after_error(error: &std::io::Error) {
    let error = error.to_string();
    log_warn!("failed to accept a peer connection; will retry", "error" = &error);
    tokio::time::sleep(ACCEPT_PAUSE).await;
}

async fn connected(stream: Box<dyn Connection>, service: PeerService) {
    let timeout = service.shared.peers.dialer.timeouts.connection;
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .keep_alive_interval(timeout)
        .keep_alive_timeout(timeout);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(timeout);
    let got_request = Arc::new(AtomicBool::new(false));
    let requested = got_request.clone();
    let budget = ConnectionBudget::new(PEER_UNFINISHED_REQUESTS_MAX, PEER_REQUEST_BYTES_MAX);
    let handler = service_fn(move |request: Request<Incoming>| {
        requested.store(true, Ordering::Relaxed);
        let service = service.clone();
        let request = budget.admit(drain_when_dropped(request));
        async move { Ok::<_, Infallible>(respond(service, request).await) }
    });
    let first_request_timeout = async {
        tokio::time::sleep(timeout).await;
        if got_request.load(Ordering::Relaxed) {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        // Connection errors are ignored: the peer reconnects.
        _ = builder.serve_connection(TokioIo::new(stream), handler) => {}
        () = first_request_timeout => {}
    }
}

/// HTTP/2 flow-control window.
const WINDOW_BYTES: u32 = 4 << 20;

async fn respond(service: PeerService, request: Request<RequestBody>) -> Response<Body> {
    // Only the message stream announces the host name that a wildcard stands for.
    if let Some(source) =
        service.unchecked_source.as_ref().filter(|_| request.uri().path() != "/eyrie.peer.v1.Peer/Talk")
        && let Err(error) = source.check(&service.shared.peers.hosts()).await
    {
        let mut response = tonic::Status::unauthenticated(error.to_string()).into_http();
        if !request.uri().path().starts_with("/eyrie.peer.v1.Peer/") {
            *response.status_mut() = http::StatusCode::FORBIDDEN;
        }
        return response;
    }
    if request.uri().path().starts_with("/eyrie.peer.v1.Peer/") {
        // These streams end after their first message unless it identifies a member.
        let carries_data = matches!(request.uri().path(), "/eyrie.peer.v1.Peer/Talk" | "/eyrie.peer.v1.Peer/Snapshot");
        let bytes_max = if carries_data { PEER_MESSAGE_BYTES_MAX } else { PEER_REQUEST_BYTES_MAX };
        let request = request.map(|body| body.with_first_message_max(PEER_REQUEST_BYTES_MAX));

        let mut server = PeerServer::new(service).max_decoding_message_size(bytes_max);
        let Ok(response) = server.call(request).await;
        return response;
    }
    pages::respond(&service, &request)
}
