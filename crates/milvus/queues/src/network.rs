//! What the clients of the brokers share: TLS, frames with a length, time limits and retries.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use eyrie_basics::Backoff;
use eyrie_object_storage::bucket::{Secret, SecretSource, plain_cause};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;

use crate::files::run_blocking;
use crate::{Error, ErrorKind, Result, limits};

/// Files for TLS with a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct BrokerTls {
    /// CA certificates that are trusted in addition to those of the system.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<PathBuf>,
    /// The client's certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_file: Option<PathBuf>,
    /// The private key of the client's certificate, without a password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_file: Option<PathBuf>,
}

/// The content of the files and variables that the settings name.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) tls: Option<Arc<ClientConfig>>,
    /// A password or a token.
    pub(crate) secret: Option<Secret>,
}

/// A connection to a broker. In both directions, each frame begins with its length in four bytes.
pub(crate) struct Socket {
    stream: Box<dyn Stream>,
    received: BytesMut,
    /// The socket's `host:port`.
    pub(crate) address: String,
    /// The broker, for messages.
    pub(crate) name: String,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Pauses between the attempts of an operation that a restart of a broker, or a move of a topic, has interrupted.
pub(crate) struct Retries {
    backoff: Backoff,
    /// Set at the first failure.
    deadline: Option<Instant>,
}

impl BrokerTls {
    pub(crate) fn check(&self) -> Result<()> {
        if self.cert_file.is_some() != self.key_file.is_some() {
            return Err(Error::config("the queue's `tls` needs both `cert-file` and `key-file`, or neither"));
        }
        Ok(())
    }

    fn read(&self) -> Result<ClientConfig> {
        let mut config =
            eyrie_tls::Tls::trusting(self.ca_file.as_deref()).map_err(|error| Error::of(ErrorKind::Config, error))?;
        let (Some(cert), Some(key)) = (&self.cert_file, &self.key_file) else { return Ok(config) };

        let invalid = |path: &Path| Error::config(format!("cannot use {}", path.display()));
        let read = |path: &Path| eyrie_text::read_pem(path).map_err(|error| invalid(path).because(error));
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(cert)?).collect();
        let chain = chain.map_err(|error| invalid(cert).because(error))?;
        // the parser's error is dropped, since it may quote a line of the key
        let private_key = PrivateKeyDer::from_pem_slice(&read(key)?)
            .map_err(|_| invalid(key).because("the file contains no unencrypted private key"))?;

        let identity = CertifiedKey::from_der(chain, private_key, config.crypto_provider());
        let identity = identity.map_err(|error| invalid(cert).because(error))?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
        Ok(config)
    }
}

impl Credentials {
    /// Reads them again, so that renewed ones take effect.
    pub(crate) async fn read(tls: Option<&BrokerTls>, secret: Option<&SecretSource>) -> Result<Self> {
        let tls = tls.cloned();
        let secret = secret.cloned();
        run_blocking(move || {
            let tls = tls.as_ref().map(BrokerTls::read).transpose()?.map(Arc::new);
            let secret = secret.as_ref().map(SecretSource::resolve).transpose();
            Ok(Self { tls, secret: secret.map_err(|error| Error::config(&error.cause).caused_by(error))? })
        })
        .await
    }
}

impl Socket {
    /// Connects to `host:port` of a broker of this `product`.
    pub(crate) async fn connect(product: &str, address: &str, credentials: &Credentials) -> Result<Self> {
        let name = format!("{product} at {address}");
        let limit = limits::BROKER_REQUEST_TIMEOUT;
        let plain = finish_within(&name, limit, TcpStream::connect(address)).await?;
        let _ = plain.set_nodelay(true);

        let Some(tls) = &credentials.tls else {
            return Ok(Self { stream: Box::new(plain), received: BytesMut::new(), address: address.into(), name });
        };
        let host = ServerName::try_from(host_of(address).trim_matches(['[', ']']).to_owned());
        let host = host.map_err(|_| Error::config(format!("{name} has no valid name for a certificate")))?;
        let secure = finish_within(&name, limit, TlsConnector::from(Arc::clone(tls)).connect(host, plain)).await?;
        Ok(Self { stream: Box::new(secure), received: BytesMut::new(), address: address.into(), name })
    }

    /// Sends frames, which have their lengths already.
    pub(crate) async fn send(&mut self, frames: &[u8]) -> Result<()> {
        // the limit is for a stall, not for a large message on a slow network
        for part in frames.chunks(limits::WRITE_BYTES) {
            finish_within(&self.name, limits::BROKER_TRANSFER_TIMEOUT, self.stream.write_all(part)).await?;
        }
        finish_within(&self.name, limits::BROKER_TRANSFER_TIMEOUT, self.stream.flush()).await
    }

    /// Receives the next frame, without its length. Fails if no byte arrives for `limit`.
    pub(crate) async fn receive(&mut self, limit: Duration) -> Result<Bytes> {
        self.fill(size_of::<u32>(), limit).await?;
        let len = self.received.get_u32() as usize;
        if len > limits::RECORD_BYTES_MAX {
            return Err(Error::config(format!(
                "{} uses another protocol: check the port and the setting `tls`",
                self.name
            )));
        }

        self.fill(len, limit).await?;
        Ok(self.received.split_to(len).freeze())
    }

    async fn fill(&mut self, len: usize, limit: Duration) -> Result<()> {
        while self.received.len() < len {
            self.received.reserve((len - self.received.len()).clamp(limits::READ_AHEAD_BYTES, limits::COMPARE_BYTES));
            if finish_within(&self.name, limit, self.stream.read_buf(&mut self.received)).await? == 0 {
                return Err(Error::unavailable(format!("{} has closed the connection", self.name)));
            }
        }
        Ok(())
    }
}

impl Retries {
    pub(crate) fn new() -> Self {
        Self { backoff: Backoff::new(limits::BROKER_FIRST_PAUSE, limits::BROKER_LONGEST_PAUSE), deadline: None }
    }

    /// Waits for the next attempt. Returns the error if it is final.
    pub(crate) async fn pause_after(&mut self, error: Error) -> Result<()> {
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + limits::BROKER_OUTAGE_MAX);
        if error.kind != ErrorKind::Unavailable || Instant::now() >= deadline {
            return Err(error);
        }
        log::debug!("{error}; trying again");
        tokio::time::sleep(self.backoff.next_pause()).await;
        Ok(())
    }
}

/// Runs the attempts at once, so that a silent broker delays nothing, and returns the first that succeeds.
pub(crate) async fn race<T>(attempts: impl Iterator<Item = impl Future<Output = Result<T>>>) -> Result<T> {
    let mut attempts: FuturesUnordered<_> = attempts.collect();
    let mut failure = Error::config("no broker is configured");
    let mut is_first = true;
    while let Some(outcome) = attempts.next().await {
        match outcome {
            Ok(value) => return Ok(value),
            // a refusal says more than silence
            Err(error) if std::mem::take(&mut is_first) || failure.kind == ErrorKind::Unavailable => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

/// Checks the setting `brokers` of this `product`.
pub(crate) fn check_addresses(product: &str, brokers: &[String], example: &str) -> Result<()> {
    // The address is not quoted, since it may contain a password.
    if brokers.is_empty() || !brokers.iter().all(|broker| is_host_and_port(broker)) {
        return Err(Error::config(format!(
            "{product} needs one or more brokers, each as host:port, such as {example}"
        )));
    }
    Ok(())
}

/// The host of `host:port`.
pub(crate) fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn is_host_and_port(broker: &str) -> bool {
    let Some((host, port)) = broker.rsplit_once(':') else { return false };
    let is_host = !host.is_empty() && host.chars().all(|letter| letter.is_alphanumeric() || ".-_:[]".contains(letter));
    is_host && port.parse::<u16>().is_ok_and(|port| port > 0)
}

async fn finish_within<T>(name: &str, limit: Duration, work: impl Future<Output = std::io::Result<T>>) -> Result<T> {
    let Ok(outcome) = tokio::time::timeout(limit, work).await else {
        return Err(Error::unavailable(format!("{name} did not respond within {} s", limit.as_secs())));
    };
    outcome.map_err(|error| {
        let kind = match error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidMessage(_)) => ErrorKind::Config,
            Some(_) => ErrorKind::Denied,
            None => ErrorKind::Unavailable,
        };
        Error::new(kind, format!("{name}: {}", plain_cause(&error))).caused_by(error)
    })
}
