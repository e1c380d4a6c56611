//! Serves HTTP for the agent and the console, so that idle clients can neither use up the backup's file descriptors
//! nor keep a health check waiting.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use eyrie_api::draining_body::drain_when_dropped;
use eyrie_api::listener::Listener;
use eyrie_api::sockets::is_client_of_user;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::sync::oneshot;

/// Open connections of one listener. A further one evicts another.
const CONNECTIONS_MAX: usize = 128;
/// Time until a connection without a request is closed.
const IDLE_LIMIT: Duration = Duration::from_secs(30);

/// A connection, which is closed when this is dropped.
struct OpenConnection {
    keep_open: oneshot::Sender<()>,
    has_requested: Arc<AtomicBool>,
}

/// The addresses of a request's connection; an extension of each request.
#[derive(Debug, Clone, Copy)]
pub struct ConnectionEnds {
    client: SocketAddr,
    server: SocketAddr,
}

impl ConnectionEnds {
    /// Whether the client is a process of this process's user or of root, on this machine. Blocks.
    pub fn is_of_own_user(self) -> bool {
        is_client_of_user(self.client, self.server, rustix::process::geteuid().as_raw())
    }
}

/// Serves the routes until the future is dropped.
pub async fn serve_http(listener: Listener, router: Router) -> Infallible {
    let service = TowerToHyperService::new(router);
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_LIMIT);
    let open = Mutex::new(VecDeque::new());

    let server = listener.address();
    let serve = |stream, client| {
        let (keep_open, evicted) = oneshot::channel();
        let has_requested = Arc::new(AtomicBool::new(false));
        let connection = OpenConnection { keep_open, has_requested: has_requested.clone() };
        admit(&mut open.lock().unwrap_or_else(PoisonError::into_inner), connection);

        let service = service.clone();
        let respond = service_fn(move |mut request: hyper::Request<_>| {
            request.extensions_mut().insert(ConnectionEnds { client, server });
            has_requested.store(true, Ordering::Relaxed);
            service.call(drain_when_dropped(request))
        });
        let served = http.serve_connection(TokioIo::new(stream), respond);
        async move {
            tokio::select! {
                _ = served => {}
                _ = evicted => {}
            }
        }
    };
    // one more, so that the listener accepts the connection that evicts another
    listener.serve(CONNECTIONS_MAX + 1, serve).await
}

/// At the limit, evicts the oldest connection that has sent no request, or else the oldest.
fn admit(open: &mut VecDeque<OpenConnection>, new: OpenConnection) {
    open.retain(|connection| !connection.keep_open.is_closed());
    if open.len() >= CONNECTIONS_MAX {
        let silent = open.iter().position(|connection| !connection.has_requested.load(Ordering::Relaxed));
        open.remove(silent.unwrap_or(0));
    }
    open.push_back(new);
}
