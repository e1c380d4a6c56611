//! Connecting: all endpoints are tried concurrently, and the first that responds is used.

use std::time::Duration;

use async_recursion::async_recursion as boxed;
use tokio::net::{TcpStream, UnixStream};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Uri};

use super::failure::os_error;
use super::tls::Tls;
use super::{Address, CallError, Config, Deadline};
use crate::backoff::Backoff;
use crate::connection::{Connection, Connector};

/// Initial and maximum delay after all endpoints failed.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The shortest keep-alive interval that servers accept.
const KEEPALIVE_MIN: Duration = Duration::from_secs(10);

/// Connects to the first endpoint that responds. Retries until the deadline.
///
/// # Errors
/// The deadline passed. The error has the last connection error.
#[boxed]
pub(super) async fn any(config: &Config, deadline: Deadline) -> Result<Channel, CallError> {
    let mut last_error = None;
    let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
    loop {
        let round = first(config, &mut last_error);
        let channel = match deadline {
            None => round.await,
            Some(at) => match tokio::time::timeout_at(at, round).await {
                Ok(channel) => channel,
                Err(_) => return Err(CallError::Deadline(last_error)),
            },
        };
        if let Some(channel) = channel {
            return Ok(channel);
        }
        let until = Instant::now() + backoff.next_pause();
        match deadline {
            Some(at) if at <= until => {
                tokio::time::sleep_until(at).await;
                return Err(CallError::Deadline(last_error));
            }
            _ => tokio::time::sleep_until(until).await,
        }
    }
}

/// Tries all endpoints once.
async fn first(config: &Config, last_error: &mut Option<String>) -> Option<Channel> {
    let mut dials = JoinSet::new();
    for address in &config.endpoints {
        let (address, config) = (address.clone(), config.clone());
        dials.spawn(async move { channel(&address, &config).await });
    }
    while let Some(dialled) = dials.join_next().await {
        match dialled {
            Ok(Ok(channel)) => return Some(channel),
            Ok(Err(text)) => *last_error = Some(format!("connection error: desc = \"transport: {text}\"")),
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
pub async fn dial(address: &Address, config: &Config) -> Result<Channel, String> {
    channel(address, config).await
}

/// Connects to one endpoint. The channel reconnects automatically.
async fn channel(address: &Address, config: &Config) -> Result<Channel, String> {
    // Without a scheme, the TLS settings decide.
    let secure = address.is_secure() || (config.tls.wanted && !address.is_plain());
    let scheme = if secure { "https" } else { "http" };
    let authority = if address.is_unix() {
        "localhost"
    } else {
        address.host_port().map_err(|why| format!("Error while dialing dial tcp: {why}"))?;
        address.dialled()
    };
    let bad = |error: &dyn std::fmt::Display| format!("Error while dialing dial tcp: address {authority}: {error}");
    let origin: Uri = format!("{scheme}://{authority}").parse().map_err(|error| bad(&error))?;
    let endpoint = Endpoint::from(origin)
        .http2_keep_alive_interval(config.keepalive_time.max(KEEPALIVE_MIN))
        .keep_alive_timeout(config.keepalive_timeout.max(Duration::from_secs(1)))
        .keep_alive_while_idle(true);
    let (address, tls) = (address.clone(), secure.then(|| config.tls.clone()));
    let limit = config.dial_timeout.max(Duration::from_millis(1));
    let connector = Connector::new(move || {
        let (address, tls) = (address.clone(), tls.clone());
        async move {
            let stream = tokio::time::timeout(limit, stream(&address, tls))
                .await
                .unwrap_or_else(|_| Err(dial_text(&address, "i/o timeout")));
            stream.map(|(stream, _)| stream).map_err(std::io::Error::other)
        }
    });
    connector.connect(endpoint).await.map_err(|error| deepest(&error).to_string())
}

/// Opens a socket and, if required, performs the TLS handshake. Also returns the server's certificate.
pub(super) async fn stream(
    address: &Address,
    tls: Option<Tls>,
) -> Result<(Box<dyn Connection>, Option<Vec<u8>>), String> {
    let (host, plain): (&str, Box<dyn Connection>) = if address.is_unix() {
        let stream = UnixStream::connect(address.dialled()).await.map_err(|error| refusal(address, &error))?;
        ("localhost", Box::new(stream))
    } else {
        let (host, port) = address.host_port().map_err(|why| format!("Error while dialing dial tcp: {why}"))?;
        let stream = TcpStream::connect((host, port)).await.map_err(|error| refusal(address, &error))?;
        stream.set_nodelay(true).map_err(|error| refusal(address, &error))?;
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
fn refusal(address: &Address, error: &std::io::Error) -> String {
    match error.raw_os_error() {
        Some(_) => dial_text(address, &format!("connect: {}", os_error(error))),
        // Name resolution errors of the C library have no OS error code.
        None => {
            let host = address.host_port().map_or(address.dialled(), |(host, _)| host);
            let unknown = error.to_string().contains("not known");
            let why = if unknown { "no such host".into() } else { os_error(error) };
            format!("Error while dialing dial tcp: lookup {host}: {why}")
        }
    }
}

fn deepest<'a>(error: &'a (dyn std::error::Error + 'static)) -> &'a (dyn std::error::Error + 'static) {
    let mut deepest = error;
    while let Some(source) = deepest.source() {
        deepest = source;
    }
    deepest
}
