//! Members that run inside a test, on unix sockets.
#![allow(dead_code, unreachable_pub)]

use std::path::Path;
use std::time::{Duration, Instant};

use eyrie_api::client::{self, Client, Repeat};
use eyrie_api::pb::{self, PutRequest, StatusRequest, StatusResponse};
use eyrie_server::config::{Address, Url};
use eyrie_server::{Config, EtcdRelease, Server};
use eyrie_tls::{Tls, TlsFiles};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// Time limit for everything that a cluster does by itself.
const PATIENCE: Duration = Duration::from_secs(30);

/// A running member, with a client for it.
pub struct Member {
    pub server: Option<Server>,
    pub config: Config,
    pub client: Client,
    runtime: Handle,
    _stop_runtime: oneshot::Sender<()>,
}

impl Member {
    /// Starts a cluster of one member.
    pub fn start(dir: &Path, release: EtcdRelease) -> Self {
        Self::start_all(dir, &[release]).remove(0)
    }

    /// Starts a cluster whose members report these releases.
    pub fn start_all(dir: &Path, releases: &[EtcdRelease]) -> Vec<Self> {
        let socket = |member: usize, kind: &str| dir.join(format!("{member}-{kind}"));
        let url = |member: usize, kind: &str| format!("unix://{}", socket(member, kind).display());
        let all: Vec<_> = (0..releases.len()).map(|member| (format!("m{member}"), url(member, "peer"))).collect();
        let config = |(member, release): (usize, &EtcdRelease)| {
            let listen = |kind| vec![Url { tls: false, address: Address::Unix(socket(member, kind)) }];
            Config {
                name: format!("m{member}"),
                data_dir: socket(member, "data"),
                listen_client_urls: listen("client"),
                listen_peer_urls: listen("peer"),
                advertise_client_urls: vec![url(member, "client")],
                initial_advertise_peer_urls: vec![url(member, "peer")],
                initial_cluster: all.clone(),
                etcd_release: *release,
                request_threads: 1,
                unsafe_no_fsync: true,
                ..Config::default()
            }
        };
        // Each waits for the others.
        let configs: Vec<Config> = releases.iter().enumerate().map(config).collect();
        let started = std::thread::scope(|threads| {
            let starting: Vec<_> = configs.iter().map(|config| threads.spawn(|| Server::start(config))).collect();
            starting.into_iter().map(|one| one.join().unwrap().unwrap()).collect::<Vec<_>>()
        });
        started.into_iter().zip(configs).map(|(server, config)| Self::of(server, config)).collect()
    }

    fn of(server: Server, config: Config) -> Self {
        // A thread of its own serves the connections, also while the test does something else.
        let clients = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let runtime = clients.handle().clone();
        let (stop_runtime, stopped) = oneshot::channel::<()>();
        std::thread::spawn(move || clients.block_on(stopped));
        let address = client::Address::new(config.advertise_client_urls[0].clone());
        let client = runtime.block_on(async {
            server.ready().await;
            Client::new(client::Config::new(vec![address], without_tls())).await.unwrap()
        });
        Self { server: Some(server), config, client, runtime, _stop_runtime: stop_runtime }
    }

    /// Stops the member and starts it again with another release.
    pub fn restart(mut self, release: EtcdRelease) -> Self {
        self.server.take().unwrap().stop().unwrap();
        let config = Config { etcd_release: release, ..self.config.clone() };
        Self::of(Server::start(&config).unwrap(), config)
    }

    /// Runs a future that uses the member.
    pub fn run<T>(&self, work: impl AsyncFnOnce(&Client) -> T) -> T {
        self.runtime.block_on(async { tokio::time::timeout(PATIENCE, work(&self.client)).await.expect("in time") })
    }

    pub fn put(&self, key: &str, value: Vec<u8>) {
        let put = PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() };
        self.run(async |client| client.call(None, Repeat::Write, put).await.map(drop).unwrap());
    }

    /// Puts as many keys in each transaction as the member allows.
    pub fn put_all(&self, keys: impl Iterator<Item = (String, Vec<u8>)>) {
        let put = |(key, value): (String, Vec<u8>)| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(PutRequest {
                key: key.into(),
                value: value.into(),
                ..PutRequest::default()
            })),
        };
        let puts: Vec<_> = keys.map(put).collect();
        for success in puts.chunks(128) {
            let txn = pb::TxnRequest { success: success.to_vec(), ..pb::TxnRequest::default() };
            self.run(async |client| client.call(None, Repeat::Write, txn).await.map(drop).unwrap());
        }
    }

    pub fn status(&self) -> StatusResponse {
        self.run(async |client| client.call(None, Repeat::Read, StatusRequest {}).await.unwrap())
    }

    /// An HTTP page of the client port.
    pub fn page(&self, path: &str) -> String {
        let address = self.client.endpoints()[0].clone();
        self.run(async |_| client::page(&address, &without_tls(), path, PATIENCE).await.unwrap().body)
    }

    /// Waits until the page `/version` has this text.
    pub fn wait_for_version(&self, expected: &str) {
        let end = Instant::now() + PATIENCE;
        while self.page("/version") != expected {
            assert!(Instant::now() < end, "{} instead of {expected}", self.page("/version"));
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

fn without_tls() -> Tls {
    Tls::read(&TlsFiles { insecure_transport: true, ..TlsFiles::default() }).unwrap()
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(server) = self.server.take() {
            let _ = server.stop();
        }
    }
}
