//! A TCP listener with optional TLS, for the HTTP servers of the backup.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_tls::{TlsFileError, identity};
use rustls::ServerConfig;
use rustls::crypto::ring;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::connection::Connection;
use crate::sites::Sites;

/// Time for a TLS handshake.
const HANDSHAKE_LIMIT: Duration = Duration::from_secs(10);
/// Handshakes at once.
const HANDSHAKES_MAX: usize = 256;
/// Pause after a failed `accept`, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why a listener cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("cannot listen on {address}: {source}")]
    Address { address: SocketAddr, source: io::Error },
    #[error(transparent)]
    File(#[from] TlsFileError),
    #[error("cannot use {} with the key {}: {source}", .certificate.display(), .key.display())]
    KeyPair { certificate: PathBuf, key: PathBuf, source: rustls::Error },
}

pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
    tls: Option<Arc<ServerConfig>>,
    sites: Sites,
    handshakes: JoinSet<io::Result<(Box<dyn Connection>, SocketAddr)>>,
}

impl Listener {
    /// Listens on an address; with the files of a certificate and its key, for TLS.
    ///
    /// # Errors
    /// Describes why the address or a file can't be used.
    #[boxed]
    pub async fn bind(address: SocketAddr, tls: Option<(&Path, &Path)>) -> Result<Self, ListenError> {
        let tls = tls.map(|(certificate, key)| tls_config(certificate, key)).transpose()?;
        let bound = TcpListener::bind(address).await.and_then(|socket| Ok((socket.local_addr()?, socket)));
        let (address, socket) = bound.map_err(|source| ListenError::Address { address, source })?;
        Ok(Self { socket, address, tls, sites: Sites::of(address.ip(), false), handshakes: JoinSet::new() })
    }

    /// Sets whether pages of other web sites may use the server, which they may not by default.
    #[must_use]
    pub fn allow_other_sites(self, is_allowed: bool) -> Self {
        Self { sites: Sites::of(self.address.ip(), is_allowed), ..self }
    }

    /// Offers HTTP/2 in the TLS handshake, for a server that speaks it.
    #[must_use]
    pub fn offer_http2(mut self) -> Self {
        if let Some(config) = &mut self.tls {
            Arc::make_mut(config).alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        }
        self
    }

    /// The rule that the server has to apply to each request.
    pub fn sites(&self) -> Sites {
        self.sites
    }

    /// The address, with the port that was chosen for port 0.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address with `http://` or `https://`.
    pub fn url(&self) -> String {
        format!("http{}://{}", if self.tls.is_some() { "s" } else { "" }, self.address)
    }

    /// Runs a task for each connection, at most `limit` at once. Dropping the future ends them all.
    pub async fn serve<F>(mut self, limit: usize, serve: impl Fn(Box<dyn Connection>, SocketAddr) -> F) -> Infallible
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let mut connections = JoinSet::new();
        loop {
            tokio::select! {
                (stream, client) = self.accept(), if connections.len() < limit => drop(connections.spawn(serve(stream, client))),
                Some(_) = connections.join_next() => {}
            }
        }
    }

    /// The next connection with the address of its client, after the handshake. Can be cancelled without losing one.
    #[boxed]
    async fn accept(&mut self) -> (Box<dyn Connection>, SocketAddr) {
        loop {
            let accepted = tokio::select! {
                accepted = self.socket.accept(), if self.handshakes.len() < HANDSHAKES_MAX => accepted,
                Some(ended) = self.handshakes.join_next() => match ended {
                    Ok(Ok(connection)) => return connection,
                    _ => continue,
                },
            };
            let Ok((stream, client)) = accepted else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let _ = stream.set_nodelay(true);
            let Some(tls) = &self.tls else { return (Box::new(stream), client) };
            let handshake = tokio::time::timeout(HANDSHAKE_LIMIT, TlsAcceptor::from(tls.clone()).accept(stream));
            self.handshakes.spawn(async move { Ok((Box::new(handshake.await??) as Box<dyn Connection>, client)) });
        }
    }
}

fn tls_config(certificate: &Path, key: &Path) -> Result<Arc<ServerConfig>, ListenError> {
    let (chain, private) = identity(&certificate.to_string_lossy(), &key.to_string_lossy())?;
    let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, private))
        .map_err(|source| ListenError::KeyPair { certificate: certificate.into(), key: key.into(), source })?;
    Ok(Arc::new(config))
}
