//! The server side of a TLS handshake, for clients and peers.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use eyrie_basics::UnixMillis;
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;

use crate::config::{Config, TlsBounds, TlsConfig};
use crate::errors::{Fatal, TlsError};
use crate::limits::CERTIFICATE_WARNING;
use crate::log_warn;
use crate::tls::reload::Reloading;
use crate::tls::verify::{ClientVerifier, common_name};
use crate::tls::{auto, files, suites};

/// An incoming TLS connection.
pub type ServerStream<S> = tokio_rustls::server::TlsStream<S>;

/// The identity in a client's verified certificate.
///
/// It is in the extensions of each gRPC request of the connection. Calls of the JSON gateway have none; they
/// authenticate with a token only.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The common name of the subject; never empty.
    pub common_name: Arc<str>,
}

/// Selects one of the two certificate settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    /// For clients (`--cert-file` etc.).
    Clients,
    /// For peers (`--peer-cert-file` etc.).
    Peers,
}

impl Side {
    pub(super) fn name(self) -> &'static str {
        match self {
            Side::Clients => "clients",
            Side::Peers => "peers",
        }
    }

    /// The settings for this side, with a generated certificate if `--auto-tls` is set and none is given.
    ///
    /// # Errors
    /// The certificate could not be generated.
    pub(super) fn resolve(self, config: &Config) -> Result<TlsConfig, Fatal> {
        let (given, urls) = match self {
            Side::Clients => (&config.client_tls, &config.listen_client_urls),
            Side::Peers => (&config.peer_tls, &config.listen_peer_urls),
        };
        if !given.auto {
            return Ok(given.clone());
        }
        if given.cert_file.is_some() || given.key_file.is_some() {
            log_warn!("ignoring automatic TLS since certificates are given", "for" = self.name());
            return Ok(TlsConfig { auto: false, ..given.clone() });
        }
        Ok(auto::generate(given, self, urls, config)?)
    }
}

/// The TLS configuration of a listener. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct ServerTls {
    current: Arc<Reloading<ServerConfig>>,
}

impl ServerTls {
    /// Reads the files of one side.
    ///
    /// # Errors
    /// The file that cannot be used, and why.
    pub(crate) fn open(side: Side, config: &Config) -> Result<Self, Fatal> {
        Self::with(side, side.resolve(config)?, config.tls.clone())
    }

    pub(super) fn with(side: Side, given: TlsConfig, bounds: TlsBounds) -> Result<Self, Fatal> {
        let files = [&given.cert_file, &given.key_file, &given.trusted_ca_file, &given.crl_file];
        let files: Vec<PathBuf> = files.into_iter().flatten().cloned().collect();
        let make = move || server_config(side, &given, &bounds).map_err(Fatal::Tls);
        let current = Reloading::new(side.name(), files, make)?;
        Ok(Self { current: Arc::new(current) })
    }

    /// Does the handshake with the current files. Has no time limit.
    ///
    /// # Errors
    /// The client does not use TLS, has no valid certificate, or disconnected.
    pub(crate) async fn accept<S>(&self, stream: S) -> io::Result<(ServerStream<S>, Option<ClientIdentity>)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let stream = TlsAcceptor::from(self.current.current()).accept(stream).await?;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let name = certificate.and_then(common_name).filter(|name| !name.is_empty());
        Ok((stream, name.map(|name| ClientIdentity { common_name: name.into() })))
    }
}

fn server_config(side: Side, given: &TlsConfig, bounds: &TlsBounds) -> Result<ServerConfig, TlsError> {
    let (Some(cert), Some(key)) = (&given.cert_file, &given.key_file) else {
        return Err(TlsError::NoKeyPair { side: side.name() });
    };
    let pair = files::key_pair(cert, key)?;
    warn_if_expiring(cert, &pair.cert);
    let provider = suites::provider(bounds);
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&suites::versions(bounds))
        .map_err(TlsError::VersionMismatch)?;
    // Like in etcd, a CA file implies that client certificates are required.
    let builder = if given.client_cert_auth || given.trusted_ca_file.is_some() {
        builder.with_client_cert_verifier(Arc::new(ClientVerifier::new(given, provider)?))
    } else {
        builder.with_no_client_auth()
    };
    let mut made = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(pair)));
    made.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    made.session_storage = Arc::new(NoServerSessionStorage {});
    made.send_tls13_tickets = 0;
    Ok(made)
}

/// Logs a certificate that has expired or will soon. The member starts anyway, since clients may not check this.
fn warn_if_expiring(file: &std::path::Path, chain: &[rustls::pki_types::CertificateDer<'_>]) {
    let Some(certificate) = chain.first().and_then(files::parse) else { return };
    let now = UnixMillis::now().seconds().cast_signed();
    let ends = certificate.validity().not_after.timestamp();
    let file = file.display().to_string();
    let left = Duration::from_secs(u64::try_from(ends - now).unwrap_or_default());
    if ends <= now {
        log_warn!(
            "the certificate has expired: clients that verify it reject this member. Replace the file; no restart is \
             needed",
            "cert-file" = &file
        );
    } else if certificate.validity().not_before.timestamp() > now {
        log_warn!("the certificate is not valid yet: check this machine's clock", "cert-file" = &file);
    } else if left < CERTIFICATE_WARNING {
        log_warn!(
            "the certificate expires soon. Replace the file; no restart is needed",
            "cert-file" = &file,
            "days-left" = left.as_secs() / 86_400
        );
    }
}
