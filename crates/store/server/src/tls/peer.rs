//! TLS between members: each is server and client.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use eyrie_tls::{CertificateNames, Tls, TlsFiles};
use tokio::io::{AsyncRead, AsyncWrite};

use crate::config::{Config, TlsConfig};
use crate::errors::{Fatal, TlsError};
use crate::limits::HANDSHAKE_TIMEOUT;
use crate::tls::reload::Reloading;
use crate::tls::server::{ServerStream, ServerTls, Side};
use crate::tls::suites;
use crate::tls::verify::PeerVerifier;

/// An outgoing TLS connection to a peer.
pub type ClientStream<S> = tokio_rustls::client::TlsStream<S>;

/// The TLS configuration for peers. Cheap to clone; reloads changed files.
#[derive(Debug, Clone)]
pub struct PeerTls {
    /// `None` without a certificate: then only outgoing connections are possible.
    server: Option<ServerTls>,
    client: Arc<Reloading<(Tls, PeerVerifier)>>,
    skip_san: bool,
}

impl PeerTls {
    /// Reads the files for peers (`--peer-cert-file` etc., or `--peer-auto-tls`).
    ///
    /// # Errors
    /// The file that cannot be used, and why.
    pub fn open(config: &Config) -> Result<Self, Fatal> {
        let given = Side::Peers.resolve(config)?;
        let server = match given.cert_file {
            Some(_) => Some(ServerTls::with(Side::Peers, given.clone(), config.tls.clone())?),
            None => None,
        };
        let skip_san = given.skip_client_san_verification;
        let outgoing = client_files(&given);
        let mut files: Vec<PathBuf> = [&outgoing.cacert, &outgoing.cert, &outgoing.key]
            .into_iter()
            .filter(|path| !path.is_empty())
            .map(PathBuf::from)
            .collect();
        files.extend(given.crl_file.clone());
        let bounds = config.tls.clone();
        let make = move || {
            let tls = Tls::read_within(&outgoing, &suites::provider(&bounds), &suites::versions(&bounds))
                .map_err(TlsError::Client)?;
            Ok((tls, PeerVerifier::read(&given)?))
        };
        let client = Reloading::new("connecting to peers", files, make)?;
        Ok(Self { server, client: Arc::new(client), skip_san })
    }

    /// Whether there is a certificate, which is required for accepting connections.
    pub fn can_listen(&self) -> bool {
        self.server.is_some()
    }

    /// Does the handshake with a peer that connected from `from`, within a time limit, and verifies its certificate:
    /// issued by a trusted CA, not revoked, with an allowed name, and valid for the source address. The last check is
    /// skipped if it is disabled, or for a unix socket (`None`). `members` are the host names in the members' peer
    /// URLs, for certificates with wildcards. If none of them fits such a certificate, the peer may be a member that this
    /// one has not heard of: then the caller must check the returned source before it trusts the connection.
    ///
    /// # Errors
    /// The handshake or one of these checks failed.
    pub async fn accept<S>(
        &self,
        stream: S,
        from: Option<IpAddr>,
        members: &[String],
    ) -> io::Result<(ServerStream<S>, Option<PeerSource>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let Some(server) = &self.server else {
            return Err(io::Error::other(
                "this member has no peer certificate: set --peer-cert-file and --peer-key-file",
            ));
        };
        let handshake = async {
            let (stream, _) = server.accept(stream).await?;
            let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
            if let (Some(certificate), Some(from)) = (certificate.filter(|_| !self.skip_san), from) {
                let names = CertificateNames::read(certificate).map_err(io::Error::other)?;
                let source = PeerSource { names: Arc::new(names), from };
                match source.check(members).await {
                    Ok(()) => {}
                    Err(_) if source.names.hosts.iter().any(|host| host.starts_with('*')) => {
                        return Ok((stream, Some(source)));
                    }
                    Err(error) => return Err(error),
                }
            }
            Ok((stream, None))
        };
        tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or_else(|_| Err(timed_out(HANDSHAKE_TIMEOUT)))
    }

    /// Does the handshake with the peer at `host` (a name or address), within a time limit, and verifies its
    /// certificate: issued by a trusted CA, not revoked, with an allowed name, and valid for `host`.
    ///
    /// # Errors
    /// The handshake or one of these checks failed, or the peer rejected this member's certificate.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<ClientStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let current = self.client.current();
        let (tls, rules) = &*current;
        let Ok(handshake) = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.connect(host, stream)).await else {
            return Err(timed_out(HANDSHAKE_TIMEOUT));
        };
        let stream = handshake.map_err(io::Error::other)?;
        if let Some((certificate, intermediates)) = stream.get_ref().1.peer_certificates().and_then(<[_]>::split_first)
        {
            rules.verify(certificate, intermediates).map_err(|error| io::Error::other(format!("tls: {error}")))?;
        }
        Ok(stream)
    }
}

fn timed_out(limit: Duration) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, format!("no TLS handshake within {limit:?}"))
}

/// Certificate and CA files for outgoing connections.
fn client_files(given: &TlsConfig) -> TlsFiles {
    let text =
        |file: &Option<PathBuf>| file.as_ref().map(|file| file.to_string_lossy().into_owned()).unwrap_or_default();
    let own = given.client_cert_file.is_none();
    TlsFiles {
        cacert: text(&given.trusted_ca_file),
        cert: text(if own { &given.cert_file } else { &given.client_cert_file }),
        key: text(if own { &given.key_file } else { &given.client_key_file }),
        insecure_transport: false,
        // Self-signed certificates cannot be verified by other members.
        insecure_skip_verify: given.auto,
    }
}

/// The address from which a peer connects, and the names in its certificate.
#[derive(Debug, Clone)]
pub struct PeerSource {
    names: Arc<CertificateNames>,
    from: IpAddr,
}

impl PeerSource {
    /// Checks that the certificate is valid for the address. Its wildcards stand for these hosts.
    ///
    /// # Errors
    /// It is not.
    pub async fn check(&self, hosts: &[String]) -> io::Result<()> {
        if allows_source(&self.names, self.from, hosts).await {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "tls: {:?} does not match any of DNSNames {:?} nor an IP address of the certificate",
            self.from.to_string(),
            self.names.hosts
        )))
    }
}

/// Whether `from` matches one of the names. Like in etcd, a certificate without names is valid for all addresses.
async fn allows_source(names: &CertificateNames, from: IpAddr, members: &[String]) -> bool {
    let from = from.to_canonical();
    if (names.hosts.is_empty() && names.addresses.is_empty()) || names.addresses.contains(&from) {
        return true;
    }

    for host in candidates(names, members) {
        let Ok(found) = tokio::net::lookup_host((host, 0)).await else { continue };
        if found.map(|found| found.ip().to_canonical()).any(|found| found == from) {
            return true;
        }
    }
    false
}

/// Names without a wildcard, and for each wildcard the members' host names below it, at any depth as in etcd.
fn candidates<'a>(names: &'a CertificateNames, members: &'a [String]) -> Vec<&'a str> {
    let mut found = Vec::new();
    for host in &names.hosts {
        let Some(suffix) = host.strip_prefix('*').map(str::to_ascii_lowercase) else {
            found.push(host.as_str());
            continue;
        };
        let is_below = |member: &&String| member.trim_end_matches('.').to_ascii_lowercase().ends_with(&suffix);
        found.extend(members.iter().filter(is_below).map(String::as_str));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcards_match_the_members_host_names() {
        let names = CertificateNames { hosts: vec!["localhost".into(), "*.etcd".into()], addresses: vec![] };
        let members = ["a.etcd".to_owned(), "b.other".to_owned(), "c.ETCD.".to_owned()];
        assert_eq!(candidates(&names, &members), ["localhost", "a.etcd", "c.ETCD."]);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let allow =
            |names: &CertificateNames, from: [u8; 4]| runtime.block_on(allows_source(names, IpAddr::from(from), &[]));
        assert!(allow(&names, [127, 0, 0, 1]));
        assert!(!allow(&names, [127, 0, 0, 9]));
        let nameless = CertificateNames { hosts: vec![], addresses: vec![] };
        assert!(allow(&nameless, [127, 0, 0, 9]));
        let by_address = CertificateNames { hosts: vec![], addresses: vec![[127, 0, 0, 9].into()] };
        assert!(allow(&by_address, [127, 0, 0, 9]) && !allow(&by_address, [127, 0, 0, 1]));
    }
}
