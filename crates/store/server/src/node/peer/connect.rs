//! Connects to a peer and sends what its link has queued, until the connection breaks.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use eyrie_api::client::root_cause;
use eyrie_api::connection::{Connection, Connector};
use eyrie_api::peer::Pulse;
use eyrie_api::peer::part::What;
use eyrie_api::peer::peer_client::PeerClient;
use eyrie_basics::Backoff;
use eyrie_disk::datadir::DataDir;
use eyrie_raft::Input;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::config::PeerTimeouts;
use crate::limits::{PEER_DIAL_PAUSE_MAX, PEER_DIAL_PAUSE_MIN, PEER_PING_INTERVAL};
use crate::node::MemberState;
use crate::node::peer::{Link, NOT_ADMITTED, REMOVED, update_roster};
use crate::tls::PeerTls;
use crate::{log_error, log_info, log_warn};

/// HTTP/2 flow-control window: one large batch.
const WINDOW_BYTES: u32 = 4 << 20;

/// How this member connects to others.
#[derive(Clone)]
pub(crate) struct Dialer {
    /// TLS for peers whose URL says https.
    pub(crate) tls: Option<PeerTls>,
    pub(crate) timeouts: PeerTimeouts,
}

/// Connects, and reconnects, until the link is closed.
pub(super) async fn keep_connected(shared: Arc<MemberState>, link: Arc<Link>) {
    let mut backoff = Backoff::new(PEER_DIAL_PAUSE_MIN, PEER_DIAL_PAUSE_MAX);
    let mut last_logged = String::new();
    while !link.is_closed() {
        let begun = Instant::now();
        let why = run_stream(&shared, &link).await;
        let was_up = link.lost();
        if link.is_closed() {
            return;
        }
        if was_up {
            shared.inbox.put_from_peer(vec![Input::PeerLost(link.member)]);
        }
        let peer = format!("{:x}", link.member);
        let error = why.to_string();
        if is_removal(&why) && DataDir::is_replacing(&shared.data_dir, shared.identity.member) {
            return shared.ending.end_to_rebuild("it requested its own replacement, which was interrupted".into());
        }
        if is_removal(&why) {
            log_error!("the member has been permanently removed from the cluster", "told-by" = &peer);
            shared.ending.end(removal_message());
            return;
        }
        if last_logged != error {
            let urls = link.urls().join(",");
            if error.contains(NOT_ADMITTED) {
                log_info!("waiting for the other members to accept a new member", "remote-peer-id" = &peer);
            } else {
                log_warn!(
                    "cannot connect to a peer; will retry",
                    "remote-peer-id" = &peer,
                    "peer-urls" = &urls,
                    "error" = &error
                );
            }
            last_logged = error;
        }
        if was_up && begun.elapsed() > PEER_DIAL_PAUSE_MAX {
            last_logged.clear();
            backoff.reset();
        }
        link.pause(backoff.next_pause()).await;
    }
}

/// The shutdown reason of a removed member.
pub(crate) fn removal_message() -> String {
    format!(
        "{REMOVED}. Its data was not changed, but cannot be used again. To add this machine again, run `etcdctl \
         member add --learner`, start it with an empty --data-dir and --initial-cluster-state=existing, and promote it \
         (docs/clusters.md#replace-a-member)"
    )
}

fn is_removal(status: &Status) -> bool {
    status.code() == Code::PermissionDenied && status.message() == REMOVED
}

/// Runs one connection, and returns why it ended.
async fn run_stream(shared: &Arc<MemberState>, link: &Arc<Link>) -> Status {
    // Stores the roster, if a full disk has prevented that so far. The greeting does without it.
    let _ = update_roster(shared, |_| ()).await;
    let timeout = shared.peers.dialer.timeouts.connection;
    let channel = match shared.peers.dialer.connect(link).await {
        Ok(channel) => channel,
        Err(error) => return Status::unavailable(root_cause(&error).to_string()),
    };

    let mut client = PeerClient::new(channel);
    let hello = shared.peers.hello(link.member);
    let answer = match tokio::time::timeout(timeout, client.talk(link.stream(hello))).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(status)) => return explained(status),
        Err(_) => return Status::deadline_exceeded("the peer accepted the connection, but did not respond"),
    };
    link.established();
    let peer = format!("{:x}", link.member);
    log_info!("established TCP streaming connection with remote peer", "remote-peer-id" = &peer);
    let mut pulses = answer.into_inner();
    let begun = Instant::now();
    let mut ping = tokio::time::interval(PEER_PING_INTERVAL);
    let mut last_response = Instant::now();
    loop {
        tokio::select! {
            pulse = pulses.message() => match pulse {
                Ok(Some(pulse)) => {
                    last_response = Instant::now();
                    note(link, begun, &pulse);
                }
                Ok(None) => return Status::unavailable("the peer closed the connection"),
                Err(status) => return status,
            },
            _ = ping.tick() => {
                if last_response.elapsed() > timeout {
                    return Status::deadline_exceeded("the peer stopped responding");
                }
                let nanos = u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
                // A full queue is ignored here; the time limit for silence detects a stalled peer.
                let _ = link.push(0, What::Ping(nanos));
            }
        }
    }
}

fn note(link: &Link, begun: Instant, pulse: &Pulse) {
    let round_trip = begun.elapsed().saturating_sub(Duration::from_nanos(pulse.ping));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let then = now.saturating_sub(round_trip / 2).as_nanos();
    let ahead = i128::from(pulse.clock) - i128::try_from(then).unwrap_or_default();
    link.pulse(round_trip, i64::try_from(ahead).unwrap_or_default());
}

/// Adds an explanation to the error with which an etcd member responds to an unknown method.
fn explained(status: Status) -> Status {
    let inner = root_cause(&status).to_string();
    if inner.contains("received fatal alert") {
        return Status::unavailable(format!(
            "the peer rejected this member's TLS connection: {inner}. Check the certificates of both members, and the peer's log (rejected connection)"
        ));
    }
    match status.code() {
        Code::Unimplemented | Code::Unknown | Code::Internal => Status::new(
            status.code(),
            format!(
                "the server at this URL does not use Eyrie's peer protocol ({}): it may be an etcd member, or a \
                 client port. etcd and Eyrie members cannot share a cluster: adopt all members, or migrate the data \
                 with a snapshot",
                status.message()
            ),
        ),
        _ => status,
    }
}

impl Dialer {
    /// A new connection to a peer.
    pub(super) async fn connect(&self, link: &Arc<Link>) -> Result<Channel, tonic::transport::Error> {
        self.connector(link).connect(self.endpoint()).await
    }

    /// A new connection to whoever has this URL.
    pub(super) async fn connect_to(&self, url: &str) -> Result<Channel, tonic::transport::Error> {
        self.connect(&Arc::new(Link::new(0, vec![url.to_owned()]))).await
    }

    /// A channel for unary calls, apart from the message stream; it connects on first use.
    pub(super) fn channel(&self, link: &Arc<Link>) -> Channel {
        link.channel(|| self.connector(link).connect_lazily(self.endpoint()))
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint::from_static("http://peer.eyrie")
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .http2_keep_alive_interval(self.timeouts.connection)
            .keep_alive_timeout(self.timeouts.connection)
            .keep_alive_while_idle(true)
    }

    /// Connects to a peer at the URLs that its link has at that time.
    fn connector(&self, link: &Arc<Link>) -> Connector {
        let dialer = self.clone();
        let link = link.clone();
        Connector::new(move || dialer.clone().connect_any(link.urls_to_dial()))
    }

    /// Connects to the first of several URLs that responds.
    async fn connect_any(self, urls: Vec<String>) -> std::io::Result<Box<dyn Connection>> {
        let mut why = std::io::Error::other("the member has no peer URL");
        for url in urls {
            let timed_out = |_| Err(std::io::Error::new(std::io::ErrorKind::TimedOut, "no response in time"));
            let connected = tokio::time::timeout(self.timeouts.connection, connect(self.tls.as_ref(), &url)).await;
            match connected.unwrap_or_else(timed_out) {
                Ok(connection) => return Ok(connection),
                Err(error) => why = std::io::Error::new(error.kind(), format!("{url}: {error}")),
            }
        }
        Err(why)
    }
}

pub(super) async fn connect(tls: Option<&PeerTls>, url: &str) -> std::io::Result<Box<dyn Connection>> {
    let other = |why: &str| std::io::Error::other(why.to_owned());
    let scheme_wrong = || other("peer URLs must begin with http://, https://, unix:// or unixs://");
    let (scheme, place) = url.split_once("://").ok_or_else(scheme_wrong)?;
    let secure = match scheme {
        "http" | "unix" => None,
        "https" | "unixs" => {
            let words = "this member was started without peer TLS: set --peer-trusted-ca-file, --peer-cert-file and \
                         --peer-key-file";
            Some(tls.ok_or_else(|| other(words))?)
        }
        _ => return Err(scheme_wrong()),
    };
    if scheme.starts_with("unix") {
        // Like in etcd, the path of a unix socket may look like an address: `unix://localhost:2380`.
        let stream = tokio::net::UnixStream::connect(place).await?;
        return encrypted(secure, host_of(place), stream).await;
    }
    let place = place.trim_end_matches('/');
    let stream = tokio::net::TcpStream::connect(place).await?;
    stream.set_nodelay(true)?;
    encrypted(secure, host_of(place), stream).await
}

async fn encrypted<S: Connection + 'static>(
    tls: Option<&PeerTls>,
    host: &str,
    stream: S,
) -> std::io::Result<Box<dyn Connection>> {
    match tls {
        None => Ok(Box::new(stream)),
        Some(tls) => Ok(Box::new(tls.connect(host, stream).await?)),
    }
}

/// The host of `host:port`, without the brackets of an IPv6 address.
pub(super) fn host_of(place: &str) -> &str {
    let host = place.rsplit_once(':').map_or(place, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}
