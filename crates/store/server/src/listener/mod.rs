//! The client I/O threads, each with a single-threaded runtime.
//!
//! Another thread accepts connections and distributes them in turn. Sharing the port between threads (SO_REUSEPORT) would
//! distribute them unevenly, and would let a second process listen on the same port unnoticed.

mod authority_fix;
mod connection;
mod dispatch;
mod pending;
mod restrictions;
mod write_coalescing;

use eyrie_api::sockets::is_client_of_user;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

use self::connection::{Connection, ConnectionContext, ConnectionLimits, Http2Settings, connected};
pub(crate) use self::dispatch::{Dispatch, Services};
use self::pending::PendingConnections;
use crate::config::Config;
use crate::errors::Fatal;
use crate::lifecycle::{Lifecycle, Phase};
use crate::limits::{
    ACCEPT_PAUSE, CONNECTIONS_ASSIGNED_MAX, CONNECTIONS_MAX, FILES_RESERVED, GRPC_OVERHEAD_BYTES, LAST_RESPONSES,
    PENDING_CONNECTIONS_MAX, PENDING_IDLE_MIN, REJECTIONS_LOGGED_INTERVAL, REJECTIONS_LOGGED_MAX,
    RELEASE_MEMORY_INTERVAL, STREAMS_PER_CONNECTION_MAX,
};
use crate::log_warn;
use crate::node::{MemberState, run_iterations};
use crate::socket::Listener;
use crate::telemetry::rate_limit::LogRateLimiter;
use crate::tls::ServerTls;

/// How often a shutdown checks for open connections.
const DRAIN_POLL: Duration = Duration::from_millis(2);

/// The request handlers of a listener, and its TLS settings.
pub(crate) struct Endpoint {
    /// Handles the requests.
    pub(crate) dispatch: Arc<Dispatch>,
    /// `None`: without TLS.
    pub(crate) tls: Option<ServerTls>,
    /// Whether the endpoint serves clients that do not begin with TLS.
    pub(crate) has_plain: bool,
}

/// An accepted connection with its endpoint.
type Accepted = (Connection, Arc<Endpoint>);

/// All threads that serve clients.
pub(crate) struct ClientWorkers {
    threads: Vec<JoinHandle<()>>,
}

impl ClientWorkers {
    /// Starts serving.
    ///
    /// # Errors
    /// A thread or runtime cannot be started.
    pub(crate) fn serve(
        config: &Config,
        shared: &Arc<MemberState>,
        listeners: Vec<(Listener, Endpoint)>,
    ) -> Result<Self, Fatal> {
        let count = config.client_workers();
        let http2 = Http2Settings {
            max_concurrent_streams: config.max_concurrent_streams.min(STREAMS_PER_CONNECTION_MAX),
            keepalive_interval: config.grpc_keepalive_interval,
            keepalive_timeout: config.grpc_keepalive_timeout,
        };
        let open_max = config.open_files.saturating_sub(FILES_RESERVED).clamp(FILES_RESERVED, CONNECTIONS_MAX);
        // Pending connections get only a part of the limit, so that they cannot exclude active clients.
        let slots = PENDING_CONNECTIONS_MAX.min(open_max / 2 / count);
        let rejections = LogRateLimiter::new(REJECTIONS_LOGGED_MAX, REJECTIONS_LOGGED_INTERVAL);
        let limits = Arc::new(ConnectionLimits {
            http2,
            message_bytes_max: config.max_request_bytes + GRPC_OVERHEAD_BYTES,
            sites: config.sites,
            open: AtomicUsize::new(0),
            open_max,
            rejections,
        });
        let mut threads = Vec::with_capacity(count + 1);
        let mut senders = Vec::new();
        let mut receivers = Vec::new();
        for _ in 0..count {
            let (sender, receiver) = mpsc::channel(CONNECTIONS_ASSIGNED_MAX);
            senders.push(sender);
            receivers.push(receiver);
        }
        let acceptor = Acceptor {
            workers: senders,
            next: AtomicUsize::new(0),
            only_user: config.only_user,
            limits: limits.clone(),
            shared: shared.clone(),
        };
        threads.push(client_thread("accept".into(), accept_all(acceptor, listeners))?);
        for (number, receiver) in receivers.into_iter().enumerate() {
            let shared = shared.clone();
            let lifecycle = shared.lifecycle.clone();
            let completions = shared.completions.clone();
            let read_completions = shared.read_completions.clone();
            let release_memory = config.release_memory;
            let limits = limits.clone();
            let serve = async move {
                tokio::spawn(completions.deliver(number));
                tokio::spawn(read_completions.deliver(number));
                tokio::spawn(run_iterations(shared, number));
                tokio::spawn(release_memory_periodically(release_memory));
                serve_connections(receiver, limits, slots, lifecycle).await;
            };
            threads.push(client_thread(format!("client-{number}"), serve)?);
        }
        Ok(Self { threads })
    }

    /// Waits until all connections have ended, at most for `limit`. They end once the member shuts down.
    pub(crate) fn wait_until_drained(&self, limit: Duration) {
        let end = Instant::now() + limit;
        while Instant::now() < end && !self.threads.iter().all(JoinHandle::is_finished) {
            std::thread::sleep(DRAIN_POLL);
        }
    }

    /// Waits for the threads, which end soon after the member has stopped, whatever their clients do.
    pub(crate) fn join(self) {
        for thread in self.threads {
            let _ = thread.join();
        }
    }
}

/// Starts a thread that runs only this.
fn client_thread(name: String, work: impl Future<Output = ()> + Send + 'static) -> Result<JoinHandle<()>, Fatal> {
    let failed = |error: std::io::Error| Fatal::Other(format!("cannot start a client thread: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    std::thread::Builder::new().name(name).spawn(move || runtime.block_on(work)).map_err(failed)
}

async fn release_memory_periodically(memory: fn()) {
    let mut tick = tokio::time::interval(RELEASE_MEMORY_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        memory();
    }
}

async fn serve_connections(
    mut assigned: mpsc::Receiver<Accepted>,
    limits: Arc<ConnectionLimits>,
    slots: usize,
    lifecycle: Lifecycle,
) {
    let pending = Arc::new(PendingConnections::new(slots, PENDING_IDLE_MIN));
    let mut open = tokio::task::JoinSet::new();
    let draining = lifecycle.reached(Phase::Draining);
    tokio::pin!(draining);
    loop {
        tokio::select! {
            connection = assigned.recv() => match connection {
                Some((connection, endpoint)) => {
                    let context = ConnectionContext { endpoint, limits: limits.clone(), pending: pending.clone(), lifecycle: lifecycle.clone() };
                    open.spawn(connected(connection, context));
                }
                None => break,
            },
            Some(_) = open.join_next() => {}
            () = &mut draining => break,
        }
    }
    // Closes the connections that were not taken up yet.
    drop(assigned);
    let drained = async { while open.join_next().await.is_some() {} };
    let timed_out = async {
        lifecycle.reached(Phase::Stopped).await;
        tokio::time::sleep(LAST_RESPONSES).await;
    };
    tokio::select! {
        () = drained => {}
        () = timed_out => {}
    }
}

/// Distributes accepted connections.
struct Acceptor {
    workers: Vec<mpsc::Sender<Accepted>>,
    next: AtomicUsize,
    only_user: Option<u32>,
    limits: Arc<ConnectionLimits>,
    shared: Arc<MemberState>,
}

impl Acceptor {
    async fn assign(&self, connection: Connection, endpoint: &Arc<Endpoint>) {
        if self.only_user.is_some_and(|user| !is_from(&connection, user)) {
            if self.limits.rejections.allow() {
                log_warn!("a connection of another user or machine is rejected");
            }
            return;
        }
        // At the limit, new connections are closed at once instead of waiting.
        if self.limits.open.load(Ordering::Relaxed) >= self.limits.open_max {
            if self.limits.rejections.allow() {
                log_warn!("too many connections: new ones are rejected", "open" = self.limits.open_max);
            }
            return;
        }
        self.limits.open.fetch_add(1, Ordering::Relaxed);
        let mut worker = self.next.fetch_add(1, Ordering::Relaxed) % self.workers.len();
        if self.shared.raft.stalled_io_thread(self.shared.clock.now()) == Some(worker) {
            worker = (worker + 1) % self.workers.len();
        }
        if self.workers[worker].send((connection, endpoint.clone())).await.is_err() {
            self.limits.open.fetch_sub(1, Ordering::Relaxed);
        }
    }

    async fn accept(&self, listener: Listener, endpoint: &Arc<Endpoint>) {
        match listener {
            Listener::Tcp(listener) => {
                let Ok(listener) = tokio::net::TcpListener::from_std(listener) else { return };
                loop {
                    match listener.accept().await.and_then(|(stream, _)| stream.into_std()) {
                        Ok(stream) => self.assign(Connection::Tcp(stream), endpoint).await,
                        Err(error) => pause_after_error(&error).await,
                    }
                }
            }
            Listener::Unix(listener) => {
                let Ok(listener) = tokio::net::UnixListener::from_std(listener) else { return };
                loop {
                    match listener.accept().await.and_then(|(stream, _)| stream.into_std()) {
                        Ok(stream) => self.assign(Connection::Unix(stream), endpoint).await,
                        Err(error) => pause_after_error(&error).await,
                    }
                }
            }
        }
    }
}

/// Whether the client is a process of this user or of root.
fn is_from(connection: &Connection, user: u32) -> bool {
    match connection {
        Connection::Tcp(stream) => {
            let ends = stream.peer_addr().ok().zip(stream.local_addr().ok());
            ends.is_some_and(|(client, server)| is_client_of_user(client, server, user))
        }
        // the permissions of the socket's file decide
        Connection::Unix(_) => true,
    }
}

/// Accepts connections on all listeners until the member drains.
async fn accept_all(acceptor: Acceptor, listeners: Vec<(Listener, Endpoint)>) {
    let draining = acceptor.shared.lifecycle.reached(Phase::Draining);
    let acceptor = Arc::new(acceptor);
    let mut accepting = tokio::task::JoinSet::new();
    for (listener, endpoint) in listeners {
        let endpoint = Arc::new(endpoint);
        let acceptor = acceptor.clone();
        accepting.spawn(async move { acceptor.accept(listener, &endpoint).await });
    }
    // The listeners are closed with the tasks.
    draining.await;
}

async fn pause_after_error(error: &std::io::Error) {
    static LOGGED: AtomicBool = AtomicBool::new(false);
    if !LOGGED.swap(true, Ordering::Relaxed) {
        let error = error.to_string();
        log_warn!("failed to accept a connection; will retry (logged once)", "error" = &error);
    }
    tokio::time::sleep(ACCEPT_PAUSE).await;
}
