//! Connecting: all endpoints are tried concurrently, and the first that responds is used.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use eyrie_basics::Backoff;
use eyrie_text::os_error;
use eyrie_tls::{HandshakeError, Tls};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinSet;
use tonic::codegen::http::uri::InvalidUri;
use tonic::transport::{Channel, Endpoint, Uri};

use super::Disconnection;
use super::{Address, AddressError, CallError, Config, Deadline};
use crate::connection::{Connection, Connector};

/// Initial and maximum delay after all endpoints failed.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// gRPC's timeout of a connection attempt, and of a keep-alive ping.
const GRPC_TIMEOUT: Duration = Duration::from_secs(20);
/// The shortest keep-alive interval that servers accept.
const KEEPALIVE_MIN: Duration = Duration::from_secs(10);

/// Why an endpoint cannot be used, in Go's wording where it has one.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("Error while dialing dial tcp: {0}")]
    Address(#[from] AddressError),
    #[error("Error while dialing dial tcp: address {authority}: {source}")]
    Authority { authority: String, source: InvalidUri },
    #[error("{}", refusal(.address, .source))]
    Unreachable { address: Address, source: io::Error },
    #[error("{}", dial_text(.0, "i/o timeout"))]
    TimedOut(Address),
    #[error(transparent)]
    Tls(#[from] HandshakeError),
    #[error("{}", root_cause(.0))]
    Transport(#[source] tonic::transport::Error),
    #[error("the connection broke: {0}")]
    Broken(#[source] io::Error),
    #[error("the response is not HTTP")]
    NotHttp,
    #[error("no response within {0:?}")]
    NoResponse(Duration),
}

impl ConnectError {
    /// The cause without Go's wording.
    pub fn plain_cause(&self) -> String {
        match self {
            Self::Address(error) => error.to_string(),
            Self::Authority { authority, source } => format!("address {authority}: {source}"),
            Self::Unreachable { source, .. } if source.raw_os_error().is_some() => os_error(source),
            Self::Unreachable { address, source } => {
                format!("cannot resolve the host name {}", lookup_text(address, source))
            }
            Self::TimedOut(_) => "the connection attempt timed out".into(),
            Self::Tls(error) => error.plain_cause(),
            Self::Transport(error) => {
                Self::find_in(root_cause(error)).map_or_else(|| self.to_string(), Self::plain_cause)
            }
            Self::Broken(_) | Self::NotHttp | Self::NoResponse(_) => self.to_string(),
        }
    }

    pub(super) fn is_refused(&self) -> bool {
        match self {
            Self::Unreachable { source, .. } => source.kind() == io::ErrorKind::ConnectionRefused,
            Self::Transport(error) => Self::find_in(root_cause(error)).is_some_and(Self::is_refused),
            _ => false,
        }
    }

    /// The error of a connector, as tonic passes it on.
    pub(super) fn find_in<'a>(cause: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        cause.downcast_ref::<io::Error>()?.get_ref()?.downcast_ref()
    }
}

/// Connects to the first endpoint that responds. Retries until the deadline.
///
/// # Errors
/// The deadline passed. The error has the last connection error.
#[boxed]
pub(super) async fn any(config: &Config, deadline: Deadline) -> Result<Channel, CallError> {
    let mut last_error = None;
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
    let connecting = async {
        loop {
            if let Some(channel) = first(config, &mut last_error).await {
                return channel;
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    };

    let Some(at) = deadline else { return Ok(connecting.await) };
    let connected = tokio::time::timeout_at(at, connecting).await;
    connected.map_err(|_| CallError::Deadline(last_error))
}

/// Tries all endpoints once.
async fn first(config: &Config, last_error: &mut Option<Arc<Disconnection>>) -> Option<Channel> {
    let mut dials = JoinSet::new();
    for address in &config.endpoints {
        let address = address.clone();
        let config = config.clone();
        dials.spawn(async move { dial(&address, &config).await });
    }
    while let Some(dialled) = dials.join_next().await {
        match dialled {
            Ok(Ok(channel)) => return Some(channel),
            Ok(Err(error)) => *last_error = Some(Disconnection::of_dial(&error)),
            Err(_) => {}
        }
    }
    None
}

/// Connects to one endpoint of any gRPC service, without authentication. The channel reconnects automatically.
///
/// # Errors
/// Why the endpoint is unreachable or not trusted.
#[boxed]
pub async fn dial(address: &Address, config: &Config) -> Result<Channel, ConnectError> {
    // Without a scheme, the TLS settings decide.
    let secure = address.is_secure() || (config.tls.wanted && !address.is_plain());
    let scheme = if secure { "https" } else { "http" };
    let authority = if address.is_unix() {
        "localhost"
    } else {
        address.host_port()?;
        address.dialled()
    };
    let invalid = |source| ConnectError::Authority { authority: authority.into(), source };
    let origin = format!("{scheme}://{authority}").parse::<Uri>().map_err(invalid)?;

    let mut endpoint = Endpoint::from(origin);
    if !config.keepalive_time.is_zero() {
        endpoint = endpoint
            .http2_keep_alive_interval(config.keepalive_time.max(KEEPALIVE_MIN))
            .keep_alive_timeout(default_if_zero(config.keepalive_timeout).max(Duration::from_secs(1)))
            .keep_alive_while_idle(true);
    }

    let address = address.clone();
    let tls = secure.then(|| config.tls.clone());
    let limit = default_if_zero(config.dial_timeout);
    let connector = Connector::new(move || {
        let address = address.clone();
        let tls = tls.clone();
        async move {
            let stream = tokio::time::timeout(limit, stream(&address, tls))
                .await
                .unwrap_or_else(|_| Err(ConnectError::TimedOut(address.clone())));
            stream.map(|(stream, _)| stream).map_err(io::Error::other)
        }
    });
    connector.connect(endpoint).await.map_err(ConnectError::Transport)
}

fn default_if_zero(timeout: Duration) -> Duration {
    if timeout.is_zero() { GRPC_TIMEOUT } else { timeout }
}

/// Opens a socket and, if required, performs the TLS handshake. Also returns the server's certificate.
pub(super) async fn stream(
    address: &Address,
    tls: Option<Tls>,
) -> Result<(Box<dyn Connection>, Option<Vec<u8>>), ConnectError> {
    let failed = |source: io::Error| ConnectError::Unreachable { address: address.clone(), source };
    let (host, plain): (&str, Box<dyn Connection>) = if address.is_unix() {
        let stream = UnixStream::connect(address.dialled()).await.map_err(failed)?;
        ("localhost", Box::new(stream))
    } else {
        let (host, port) = address.host_port()?;
        let stream = TcpStream::connect((host, port)).await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        (host, Box::new(stream))
    };
    let Some(tls) = tls else { return Ok((plain, None)) };
    let stream = tls.connect(host, plain).await?;
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|shown| shown.to_vec());
    Ok((Box::new(stream), shown))
}

fn dial_text(address: &Address, why: &str) -> String {
    let network = if address.is_unix() { "unix" } else { "tcp" };
    format!("Error while dialing dial {network} {}: {why}", address.dialled())
}

/// The error of a failed connection, in Go's wording.
fn refusal(address: &Address, error: &io::Error) -> String {
    match error.raw_os_error() {
        Some(_) => dial_text(address, &format!("connect: {}", os_error(error))),
        // Name resolution errors of the C library have no OS error code.
        None => format!("Error while dialing dial tcp: lookup {}", lookup_text(address, error)),
    }
}

fn lookup_text(address: &Address, error: &io::Error) -> String {
    let host = address.host_port().map_or(address.dialled(), |(host, _)| host);
    let why = if error.to_string().contains("not known") { "no such host".into() } else { os_error(error) };
    format!("{host}: {why}")
}

/// The error that explains a failed connection: the last of the sources, or a [`ConnectError`], which describes its own.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let inner = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
    let is_described = inner.is_some_and(|inner| inner.is::<ConnectError>());
    match error.source() {
        Some(source) if !is_described => root_cause(source),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use eyrie_tls::TlsFiles;
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::pb::RangeRequest;
    use crate::pb::kv_client::KvClient;

    #[tokio::test]
    async fn a_failed_dial_names_the_address_and_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("missing").display().to_string();
        let address = Address::new(format!("unix://{socket}"));
        let config = Config::new(vec![address.clone()], Tls::read(&TlsFiles::default()).unwrap());

        let error = dial(&address, &config).await.unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("Error while dialing dial unix {socket}: connect: no such file or directory")
        );
    }

    /// How long a call waits for a server that greets and then says nothing. `None`: for an hour and more.
    async fn wait_for_silent_server(keepalive_time: Duration, keepalive_timeout: Duration) -> Option<u64> {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("silent");
        let listener = tokio::net::UnixListener::bind(&socket).unwrap();
        let greet = async {
            const EMPTY_SETTINGS_FRAME: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.write_all(&EMPTY_SETTINGS_FRAME).await.unwrap();
            connection
        };

        let address = Address::new(format!("unix://{}", socket.display()));
        let plain = Tls::read(&TlsFiles { insecure_transport: true, ..TlsFiles::default() }).unwrap();
        let defaults = Config::new(vec![address.clone()], plain);
        let config = Config { dial_timeout: Duration::ZERO, keepalive_time, keepalive_timeout, ..defaults };
        let (channel, _connection) = tokio::join!(dial(&address, &config), greet);

        tokio::time::pause();
        let began = tokio::time::Instant::now();
        let mut client = KvClient::new(channel.unwrap());
        let reply = tokio::time::timeout(Duration::from_secs(3600), client.range(RangeRequest::default())).await;
        let waited = began.elapsed().as_secs();
        tokio::time::resume();
        reply.is_ok().then_some(waited)
    }

    #[tokio::test]
    async fn zero_means_no_pings_and_grpcs_timeout_of_a_ping() {
        assert_eq!(wait_for_silent_server(Duration::ZERO, Duration::from_secs(6)).await, None);

        let waited = wait_for_silent_server(KEEPALIVE_MIN, Duration::ZERO).await.unwrap();
        assert!(waited >= GRPC_TIMEOUT.as_secs(), "{waited} seconds");
    }
}
