//! Connections of any kind behind one type, so that HTTP and gRPC are compiled once.

use std::io;

use async_recursion::async_recursion as boxed;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::transport::{Channel, Endpoint, Error, Uri};
use tower::util::BoxService;

/// A TCP or unix socket, with or without TLS.
pub trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

/// Opens the connections of a gRPC channel.
pub struct Connector(BoxService<Uri, TokioIo<Box<dyn Connection>>, io::Error>);

impl Connector {
    /// `open` is called for the first connection, and whenever one has broken.
    pub fn new<F>(open: impl Fn() -> F + Send + 'static) -> Self
    where
        F: Future<Output = io::Result<Box<dyn Connection>>> + Send + 'static,
    {
        Self(BoxService::new(tower::service_fn(move |_| {
            let opened = open();
            async { opened.await.map(TokioIo::new) }
        })))
    }

    /// A connected channel.
    ///
    /// # Errors
    /// The first connection failed.
    #[boxed]
    pub async fn connect(self, endpoint: Endpoint) -> Result<Channel, Error> {
        endpoint.connect_with_connector(self.0).await
    }

    /// A channel that connects on first use.
    pub fn connect_lazily(self, endpoint: Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(self.0)
    }
}
