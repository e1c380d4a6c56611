//! Starts and stops a member.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use eyrie_disk::datadir::DataDir;
use tokio::sync::oneshot;

use crate::cluster::auto_start::{self, ArchiveCheck};
use crate::cluster::peer_server::{self, PeerThread};
use crate::config::Config;
use crate::errors::Fatal;
use crate::grpc::{KvFastPath, KvService};
use crate::http::source;
use crate::lifecycle::Phase;
use crate::limits::{GRACE, GRPC_OVERHEAD_BYTES};
use crate::listener::{ClientWorkers, Dispatch, Endpoint, Services};
use crate::node::peer::Dialer;
use crate::node::peer::rival::RivalCheck;
use crate::node::{self, Threads};
use crate::ports::{Port, Ports};
use crate::store::Store;
use crate::telemetry::metrics::GrpcCounted;
use crate::tls::{PeerTls, ServerTls, Side};
use crate::{http, log_info, log_warn, maintenance};

/// Time limit for a single member to become the leader: much longer than it needs.
const LEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a start checks meanwhile whether the member has failed.
const LEAD_POLL: Duration = Duration::from_millis(50);

/// A running member.
pub struct Server {
    store: Store,
    threads: Threads,
    peers: PeerThread,
    client_workers: ClientWorkers,
    maintenance: JoinHandle<()>,
    stop_maintenance: oneshot::Sender<()>,
    _dir: DataDir,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("store", &self.store).finish_non_exhaustive()
    }
}

impl Server {
    /// Does what [`Config::adopt_data`] and [`Config::auto_membership`] ask for before [`Server::start`]. Blocks for as long
    /// as a member without data can neither found nor join; the process may be ended at any time meanwhile.
    ///
    /// # Errors
    /// As for [`Server::start`]. No data was deleted.
    pub fn prepare(config: &Config, archive: Option<&ArchiveCheck>) -> Result<(), Fatal> {
        node::adoption::adopt(config, || Ports::bind(config).and(client_tls(config)).and(peer_tls(config)).map(drop))?;
        if config.auto_membership {
            let dialer = Dialer { tls: peer_tls(config)?, timeouts: config.peer_timeouts() };
            auto_start::prepare(config, &dialer, archive)?;
        }
        Ok(())
    }

    /// Opens or creates the store, binds the listeners, and serves. When this returns, a single-member cluster serves
    /// all requests; a larger one does once there is a quorum: see [`Server::ready`].
    ///
    /// # Errors
    /// [`Fatal`] says what is wrong, which data is safe and what to do. Existing data was not changed.
    pub fn start(config: &Config) -> Result<Self, Fatal> {
        Self::start_after(config, None)
    }

    /// As [`Server::start`], after a run that ended because of [`Server::damage`].
    ///
    /// # Errors
    /// As for [`Server::start`].
    pub fn start_after(config: &Config, damage: Option<&str>) -> Result<Self, Fatal> {
        // Bind first: no store must be created when a port is taken.
        let Ports { clients, pages_only, peers, metrics_only } = Ports::bind(config)?;
        let tls = client_tls(config)?;
        let peer_tls = peer_tls(config)?;
        // On a separate thread: memory that only the start needs is returned to the system when the thread ends.
        let started = std::thread::scope(|scope| {
            let opening = std::thread::Builder::new()
                .name("start".into())
                .spawn_scoped(scope, || node::start(config, peer_tls, damage));
            let opening = opening.map_err(|error| Fatal::Other(format!("cannot start a thread: {error}")))?;
            opening.join().unwrap_or_else(|_| Err(Fatal::panicked("start")))
        });
        let node::Started { shared, threads, dir } = started?;
        let store = Store::new(shared, config);
        let peers = peers.into_iter().zip(config.listen_peer_urls.iter().map(|url| url.tls)).collect();
        let peers = peer_server::serve(store.shared_arc(), &store.as_system(), peers, config)?;
        let (maintenance, stop_maintenance) = run_maintenance(&store, config)?;
        let services = GrpcCounted::new(Services::new(&store, config), store.metrics().grpc.clone());
        let context = source::context(&store, services.clone(), config);
        let pages = http::router(context.clone());
        let pages_on_client_urls = config.listen_client_http_urls.is_empty();
        let message_bytes_max = config.max_request_bytes + GRPC_OVERHEAD_BYTES;
        let fast_path =
            KvFastPath::new(KvService { store: store.clone() }, store.metrics().grpc.clone(), message_bytes_max);
        let client_port = Dispatch {
            services: services.clone(),
            fast_path: Some(fast_path),
            pages: pages_on_client_urls.then(|| pages.clone()),
        };
        let pages_only_port = Dispatch { services: services.clone(), fast_path: None, pages: Some(pages) };
        let metrics = Dispatch { services, fast_path: None, pages: Some(http::metrics_router(context)) };
        let mut serving = Vec::new();
        for (ports, dispatch) in [(clients, client_port), (pages_only, pages_only_port), (metrics_only, metrics)] {
            serving.extend(ports.into_iter().map(|Port { listener, has_tls, has_plain }| {
                let dispatch = Arc::new(dispatch.clone());
                (listener, Endpoint { dispatch, tls: tls.clone().filter(|_| has_tls), has_plain })
            }));
        }
        let client_workers = ClientWorkers::serve(config, store.shared_arc(), serving)?;
        log_client_urls(config);
        Ok(Self { store, threads, peers, client_workers, maintenance, stop_maintenance, _dir: dir })
    }

    /// The store of this member.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns when the member can serve all requests, which needs a quorum.
    pub async fn ready(&self) {
        self.store.shared().lifecycle.reached(Phase::Serving).await;
    }

    /// Waits until the member has to stop because of an error, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut ending = self.store.shared().ending.watch();
        match ending.wait_for(Option::is_some).await {
            Ok(why) => why.clone().unwrap_or_default(),
            Err(_) => std::future::pending().await,
        }
    }

    /// The reason for which the member has to stop, if that is corrupt data that can be restored from the other
    /// members: pass it to [`Server::start_after`] then.
    pub fn damage(&self) -> Option<String> {
        self.store.shared().ending.damage()
    }

    /// Stops gracefully: streams end with a code after which clients try other members, running calls are completed, a
    /// leader transfers its leadership, and all data is flushed.
    ///
    /// # Errors
    /// The reason, if the member had to stop because of an error.
    pub fn stop(self) -> Result<(), Fatal> {
        let started = Instant::now();
        // First, so that no lease expires because it can no longer be renewed.
        let _ = self.stop_maintenance.send(());
        let _ = self.maintenance.join();
        self.store.shared().lifecycle.enter(Phase::Draining);
        self.store.hub().stop();
        self.client_workers.wait_until_drained(GRACE);
        self.store.shared().lifecycle.enter(Phase::Stopped);
        let stopped = self.threads.stop();
        self.client_workers.join();
        self.peers.stop();
        let took = format!("{:?}", started.elapsed());
        match &stopped {
            Ok(()) => log_info!("stopped; all data is durable", "took" = &took),
            Err(error) => {
                let error = error.to_string();
                log_warn!(
                    "stopped; changes that are not in the tables yet are in the log, and the next start replays them",
                    "error" = &error
                );
            }
        }
        stopped
    }
}

/// TLS for clients, if any client URL requires it.
fn client_tls(config: &Config) -> Result<Option<ServerTls>, Fatal> {
    let urls = [&config.listen_client_urls, &config.listen_client_http_urls, &config.listen_metrics_urls];
    if urls.into_iter().flatten().any(|url| url.tls) {
        return ServerTls::open(Side::Clients, config).map(Some);
    }
    Ok(None)
}

/// TLS for peers, if any peer URL or flag requires it.
fn peer_tls(config: &Config) -> Result<Option<PeerTls>, Fatal> {
    let given = &config.peer_tls;
    let files = [&given.cert_file, &given.client_cert_file, &given.trusted_ca_file];
    let listens = config.listen_peer_urls.iter().any(|url| url.tls);
    let peer_urls = config.initial_cluster.iter().map(|(_, url)| url).chain(&config.initial_advertise_peer_urls);
    let configured = given.auto || files.into_iter().any(Option::is_some);
    if !listens && !configured && !peer_urls.into_iter().any(|url| url.starts_with("https://")) {
        return Ok(None);
    }
    let tls = PeerTls::open(config)?;
    if listens && !tls.can_listen() {
        return Err(Fatal::Other(
            "a peer URL uses https, but there is no certificate for it: set --peer-cert-file".into(),
        ));
    }
    for url in config.listen_peer_urls.iter().filter(|url| !url.tls && tls.can_listen()) {
        let address = url.to_string();
        log_warn!(
            "scheme is HTTP or unix while certificates for peers are given: they do not protect this URL",
            "peer-url" = &address
        );
    }
    Ok(Some(tls))
}

fn log_client_urls(config: &Config) {
    let certificates = config.client_tls.cert_file.is_some() || config.client_tls.auto;
    for url in &config.listen_client_urls {
        let address = url.to_string();
        if url.tls {
            log_info!("serving client traffic securely", "traffic" = "grpc+http", "address" = &address);
            continue;
        }
        log_info!(
            "serving client traffic insecurely; this is strongly discouraged!",
            "traffic" = "grpc+http",
            "address" = &address
        );
        if certificates {
            log_warn!(
                "scheme is HTTP or unix while certificates are given: they do not protect this URL",
                "client-url" = &address
            );
        }
        if config.client_tls.client_cert_auth {
            log_warn!(
                "scheme is HTTP or unix while --client-cert-auth is enabled: clients of this URL present no \
                 certificate",
                "client-url" = &address
            );
        }
    }
}

/// Starts the thread for background jobs. A single-member cluster has a leader and has published its name when this
/// returns; in a larger one that happens later.
fn run_maintenance(store: &Store, config: &Config) -> Result<(JoinHandle<()>, oneshot::Sender<()>), Fatal> {
    let failed = |error: std::io::Error| Fatal::Other(format!("cannot start the maintenance thread: {error}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let (stop, stopped) = oneshot::channel();
    let (published, ready) = std::sync::mpsc::sync_channel(1);
    let has_peers = store.read(|state| state.members().len()) > 1;
    let ending = store.shared().ending.watch();
    let store = store.as_system();
    let config = config.clone();
    let maintenance = move || {
        let local = tokio::task::LocalSet::new();
        local.block_on(&runtime, async move {
            let work = async {
                let mut rivals = RivalCheck::new(store.shared());
                rivals.check_start(maintenance::publish(&store, &config)).await;
                let _ = published.send(());

                let jobs = async {
                    // A member that holds back may lead others that serve, and must then let their leases expire.
                    if !has_peers {
                        store.shared().lifecycle.reached(Phase::Serving).await;
                    }
                    maintenance::run_maintenance(store.clone(), config).await;
                };
                tokio::join!(jobs, rivals.keep_checking());
            };
            tokio::select! {
                () = work => {}
                () = maintenance::check_regularly(&store) => {}
                _ = stopped => {}
            }
        });
    };
    let thread = std::thread::Builder::new().name("maintenance".into()).spawn(maintenance).map_err(failed)?;
    if has_peers {
        return Ok((thread, stop));
    }
    let started = Instant::now();
    while ready.recv_timeout(LEAD_POLL).is_err() {
        if let Some(why) = ending.borrow().clone() {
            return Err(Fatal::Other(why));
        }
        if started.elapsed() > LEAD_TIMEOUT {
            let why = "this single-member cluster has not elected a leader: see the log lines above";
            return Err(Fatal::Other(why.into()));
        }
    }
    Ok((thread, stop))
}
