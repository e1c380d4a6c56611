//! The peer port of a member without data. It fails every call, and says there whether it is ready to found a cluster.
//!
//! To members without `--auto-membership`, and to earlier releases, that is the same as no response.

use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use eyrie_api::connection::Connection;
use eyrie_api::draining_body::drain_when_dropped;
use eyrie_state::{ClusterId, Member};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::sync::{Semaphore, watch};
use tonic::body::Body;

use crate::config::Config;
use crate::errors::Fatal;
use crate::limits::{ACCEPT_PAUSE, PEER_CONNECTIONS_MAX};
use crate::node::peer::{Dialer, hosts_of, no_data_status};
use crate::socket::{Listener, bind};
use crate::tls::PeerTls;

/// Serves until it is dropped, which frees the port.
pub(super) struct WaitingPeerPort {
    /// Closing it stops the thread.
    offer: Option<watch::Sender<Option<ClusterId>>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Clone)]
struct Endpoint {
    offer: watch::Receiver<Option<ClusterId>>,
    tls: Option<PeerTls>,
    hosts: Arc<[String]>,
    /// Time limit of a connection, which is needed for one call only.
    timeout: Duration,
}

impl WaitingPeerPort {
    pub(super) fn open(config: &Config, dialer: &Dialer, others: &[Member]) -> Result<Self, Fatal> {
        let failed = |error: std::io::Error| Fatal::Other(format!("cannot start the peer thread: {error}"));
        let (sender, mut offer) = watch::channel(None);
        let hosts: Arc<[String]> = others.iter().flat_map(|member| hosts_of(&member.peer_urls)).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;

        for url in &config.listen_peer_urls {
            let tls = if url.tls { dialer.tls.clone() } else { None };
            let timeout = dialer.timeouts.connection;
            runtime.spawn(accept(bind(url)?, Endpoint { offer: offer.clone(), tls, hosts: hosts.clone(), timeout }));
        }
        let serve = move || runtime.block_on(async { while offer.changed().await.is_ok() {} });
        let thread = std::thread::Builder::new().name("peer".into()).spawn(serve).map_err(failed)?;
        Ok(Self { offer: Some(sender), thread: Some(thread) })
    }

    /// Sets the cluster that this member is ready to found.
    pub(super) fn offer(&self, cluster: Option<ClusterId>) {
        if let Some(offer) = &self.offer {
            offer.send_replace(cluster);
        }
    }
}

impl Drop for WaitingPeerPort {
    fn drop(&mut self) {
        self.offer = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

async fn accept(listener: Listener, endpoint: Endpoint) -> std::io::Result<()> {
    match listener {
        Listener::Tcp(listener) => {
            let listener = tokio::net::TcpListener::from_std(listener)?;
            let next = || async { listener.accept().await.map(|(stream, from)| (stream, Some(from.ip()))) };
            endpoint.serve_all(next).await
        }
        Listener::Unix(listener) => {
            let listener = tokio::net::UnixListener::from_std(listener)?;
            let next = || async { listener.accept().await.map(|(stream, _)| (stream, None)) };
            endpoint.serve_all(next).await
        }
    }
}

impl Endpoint {
    async fn serve_all<S, F>(self, next: impl Fn() -> F) -> std::io::Result<()>
    where
        S: Connection + 'static,
        F: Future<Output = std::io::Result<(S, Option<IpAddr>)>>,
    {
        let slots = Arc::new(Semaphore::new(PEER_CONNECTIONS_MAX));
        while let Ok(slot) = slots.clone().acquire_owned().await {
            let Ok((stream, from)) = next().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let serving = tokio::time::timeout(self.timeout, self.clone().serve(Box::new(stream), from));
            tokio::spawn(async move {
                let _ = serving.await;
                drop(slot);
            });
        }
        Ok(())
    }

    /// Errors are ignored: the caller logs them.
    async fn serve(self, stream: Box<dyn Connection>, from: Option<IpAddr>) {
        let stream: Box<dyn Connection> = match &self.tls {
            None => stream,
            Some(tls) => match tls.accept(stream, from, &self.hosts).await {
                Ok((stream, _)) => Box::new(stream),
                Err(_) => return,
            },
        };

        let offer = self.offer;
        let respond = service_fn(move |request| {
            drop(drain_when_dropped(request));
            let cluster = *offer.borrow();
            std::future::ready(Ok::<_, Infallible>(no_data_status(cluster).into_http::<Body>()))
        });
        let builder = auto::Builder::new(TokioExecutor::new());
        let _ = builder.serve_connection(TokioIo::new(stream), respond).await;
    }
}
