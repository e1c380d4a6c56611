//! TLS settings of clients: trusted CAs and the client's certificate.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use eyrie_text::{Flaw, ReadError, os_error};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, ring, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    SupportedProtocolVersion,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::certificate::{CertificateNames, CertificateUsage, is_ca_as_end_entity, is_trusted_by_go};

/// TLS configuration of a client.
#[derive(Clone, Debug)]
pub struct Tls {
    /// The rustls configuration.
    config: Arc<ClientConfig>,
    /// Whether to use TLS for addresses without a scheme.
    pub wanted: bool,
    /// The name that the server's certificate must match, if it differs from the address.
    expected: Option<String>,
}

/// Certificate files and options, named like etcdctl's flags. An empty path means that the file was not given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// Trusted CA certificates; if empty, those of the system.
    pub cacert: String,
    /// The client's certificate and its chain.
    pub cert: String,
    /// The private key of the certificate.
    pub key: String,
    /// Connect without TLS to addresses without a scheme, unless files are given.
    pub insecure_transport: bool,
    /// Accept any server certificate.
    pub insecure_skip_verify: bool,
}

/// A file or a setting of [`TlsFiles`] that cannot be used, in Go's wording where it has one.
#[derive(Debug, thiserror::Error)]
pub enum TlsFileError {
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {cert}]")]
    NoKeyPair { key: String, cert: String },
    #[error("open {path}: {source}")]
    InvalidPath { path: String, source: Flaw },
    #[error("open {path}: {}", os_error(.source))]
    Unreadable { path: String, source: std::io::Error },
    #[error("tls: failed to find any PEM data in {path}: {source}")]
    NotPem { path: String, source: Flaw },
    #[error("tls: failed to find any PEM data in certificate input ({0})")]
    NoCertificate(String),
    #[error("tls: failed to find any PEM data in key input ({path})")]
    NoKey { path: String, source: pem::Error },
    #[error("tls: private key does not match public key")]
    KeyMismatch,
    #[error("tls: {0}")]
    InvalidKey(#[source] Error),
    #[error("{path}: {source}")]
    InvalidCa { path: String, source: Error },
    #[error("{0}")]
    VersionMismatch(#[source] Error),
}

/// Why a TLS connection was not established, in Go's wording where it has one.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    #[error("{0} is not a valid host name for a certificate")]
    InvalidName(String),
    #[error("authentication handshake failed: {}", handshake_text(.0))]
    Failed(#[source] std::io::Error),
}

impl HandshakeError {
    /// The cause without Go's wording.
    pub fn plain_cause(&self) -> String {
        match self {
            Self::InvalidName(_) => self.to_string(),
            Self::Failed(error) => format!("the TLS handshake failed: {}", handshake_text(error)),
        }
    }
}

impl Tls {
    /// Reads the files. Without a CA file, the system's CA certificates are trusted.
    ///
    /// # Errors
    /// A file cannot be read, or a certificate has no key.
    pub fn read(files: &TlsFiles) -> Result<Tls, TlsFileError> {
        Tls::read_within(files, &Arc::new(ring::default_provider()), rustls::DEFAULT_VERSIONS)
    }

    /// As [`Tls::read`], with these cipher suites and protocol versions.
    ///
    /// # Errors
    /// As [`Tls::read`].
    pub fn read_within(
        files: &TlsFiles,
        provider: &Arc<CryptoProvider>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<Tls, TlsFileError> {
        let TlsFiles { cacert, cert, key, insecure_transport, insecure_skip_verify } = files;
        if cert.is_empty() != key.is_empty() {
            return Err(TlsFileError::NoKeyPair { key: key.clone(), cert: cert.clone() });
        }
        // Read in etcd's order, so that the same one of several invalid files is reported.
        let identity = if cert.is_empty() { None } else { Some(identity(cert, key)?) };
        let provider = provider.clone();
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(versions)
            .map_err(TlsFileError::VersionMismatch)?;
        let builder = if *insecure_skip_verify {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(TrustAnyone { provider }))
        } else {
            builder.dangerous().with_custom_certificate_verifier(Arc::new(TrustGiven::new(provider, cacert)?))
        };
        let mut config = match identity {
            None => builder.with_no_client_auth(),
            Some((chain, key)) => builder.with_client_auth_cert(chain, key).map_err(|error| match error {
                Error::InconsistentKeys(_) => TlsFileError::KeyMismatch,
                other => TlsFileError::InvalidKey(other),
            })?,
        };
        config.alpn_protocols = vec![b"h2".to_vec()];
        let wanted = !(cacert.is_empty() && cert.is_empty() && *insecure_transport);
        Ok(Tls { config: Arc::new(config), wanted, expected: None })
    }

    /// Requires the server's certificate to match this name, regardless of the address.
    #[must_use]
    pub fn expecting(mut self, name: &str) -> Tls {
        self.expected = Some(name.to_owned());
        self
    }

    /// This configuration without ALPN, for plain HTTP.
    pub fn for_pages(&self) -> Tls {
        let mut config = ClientConfig::clone(&self.config);
        config.alpn_protocols.clear();
        Tls { config: Arc::new(config), wanted: self.wanted, expected: self.expected.clone() }
    }

    /// A configuration for HTTP clients that trusts the system's CA certificates and those in the file `beside`.
    ///
    /// # Errors
    /// The file cannot be read or has no certificates.
    pub fn trusting(beside: Option<&Path>) -> Result<ClientConfig, TlsFileError> {
        let provider = Arc::new(ring::default_provider());
        let mut trust = TrustGiven::new(provider.clone(), "")?;
        if let Some(path) = beside {
            trust.add(&path.to_string_lossy())?;
        }
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let builder = builder.map_err(TlsFileError::VersionMismatch)?;
        Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(trust)).with_no_client_auth())
    }

    /// Performs the TLS handshake with `host`. The server's certificate must match that name or address.
    ///
    /// # Errors
    /// Why the handshake failed, in Go's wording where it has one.
    pub async fn connect<S>(&self, host: &str, stream: S) -> Result<TlsStream<S>, HandshakeError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let host = self.expected.as_deref().unwrap_or(host);
        let name = ServerName::try_from(host.to_owned()).map_err(|_| HandshakeError::InvalidName(host.into()))?;
        TlsConnector::from(self.config.clone()).connect(name, stream).await.map_err(HandshakeError::Failed)
    }
}

/// Reads the client's certificate chain and its key.
pub fn identity(cert: &str, key: &str) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsFileError> {
    let cert_text = read(cert)?;
    let key_text = read(key)?;
    let chain = certificates(&cert_text).ok_or_else(|| TlsFileError::NoCertificate(cert.into()))?;
    let key =
        PrivateKeyDer::from_pem_slice(&key_text).map_err(|source| TlsFileError::NoKey { path: key.into(), source })?;
    Ok((chain, key))
}

/// Parses all certificates of a PEM file; `None` if there are none.
fn certificates(text: &[u8]) -> Option<Vec<CertificateDer<'static>>> {
    let found: Vec<_> = CertificateDer::pem_slice_iter(text).collect::<Result<_, _>>().ok()?;
    if found.is_empty() { None } else { Some(found) }
}

fn read(path: &str) -> Result<Vec<u8>, TlsFileError> {
    eyrie_text::path(path).map_err(|source| TlsFileError::InvalidPath { path: path.into(), source })?;
    eyrie_text::read_pem(Path::new(path)).map_err(|error| match error {
        ReadError::Io(source) => TlsFileError::Unreadable { path: path.into(), source },
        ReadError::Flaw(source) => TlsFileError::NotPem { path: path.into(), source },
    })
}

/// The error of a failed handshake, in Go's wording where it has one.
fn handshake_text(error: &std::io::Error) -> String {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    match inner {
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "x509: certificate signed by unknown authority".into()
        }
        // A self-signed certificate that is not among the trusted ones.
        Some(Error::InvalidCertificate(CertificateError::Other(why))) if is_ca_as_end_entity(why) => {
            "x509: certificate signed by unknown authority".into()
        }
        Some(Error::InvalidCertificate(
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. },
        )) => "x509: certificate has expired or is not yet valid".into(),
        Some(Error::InvalidCertificate(
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. },
        )) => {
            "tls: the server's certificate has a kind of key (such as P-521, which etcd's --auto-tls makes) that this \
               program cannot check; give the server an ECDSA P-256 or RSA certificate"
                .into()
        }
        Some(Error::InvalidMessage(_)) => "tls: first record does not look like a TLS handshake".into(),
        Some(other) => format!("tls: {other}"),
        None if error.kind() == std::io::ErrorKind::UnexpectedEof => "EOF".into(),
        None => os_error(error),
    }
}

/// Accepts certificates signed by the given CAs, or the system's, by Go's rules.
#[derive(Debug)]
struct TrustGiven {
    given: Vec<CertificateDer<'static>>,
    given_roots: RootCertStore,
    /// The given roots and the system's, which are read at the first handshake: most connections are plain. `None` if only
    /// the given ones count.
    with_system: Option<OnceLock<RootCertStore>>,
    provider: Arc<CryptoProvider>,
}

impl TrustGiven {
    /// If the system has no CA certificates, every handshake fails with an error that says so.
    fn new(provider: Arc<CryptoProvider>, cacert: &str) -> Result<TrustGiven, TlsFileError> {
        let with_system = cacert.is_empty().then(OnceLock::new);
        let mut trust = TrustGiven { given: Vec::new(), given_roots: RootCertStore::empty(), with_system, provider };
        if !cacert.is_empty() {
            trust.add(cacert)?;
        }
        Ok(trust)
    }

    /// Also trusts the certificates in a file.
    fn add(&mut self, cacert: &str) -> Result<(), TlsFileError> {
        self.given = certificates(&read(cacert)?).ok_or_else(|| TlsFileError::NoCertificate(cacert.into()))?;
        for certificate in &self.given {
            self.given_roots
                .add(certificate.clone())
                .map_err(|source| TlsFileError::InvalidCa { path: cacert.into(), source })?;
        }
        Ok(())
    }

    fn load_roots(&self) -> &RootCertStore {
        let Some(with_system) = &self.with_system else { return &self.given_roots };
        with_system.get_or_init(|| {
            let mut roots = self.given_roots.clone();
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            roots
        })
    }
}

impl ServerCertVerifier for TrustGiven {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, self.load_roots(), between, now, algorithms) {
            Err(error) if is_trusted_by_go(&error, certificate, CertificateUsage::Server, &self.given, algorithms) => {}
            verdict => verdict?,
        }

        if let Err(error) = verify_server_name(&parsed, name)
            && !CertificateNames::read(certificate)?.matches(&name.to_str())
        {
            return Err(error);
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.provider.signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Accepts any certificate (`--insecure-skip-tls-verify`), including those with keys that rustls cannot verify, such as
/// those of etcd's `--auto-tls`.
#[derive(Debug)]
struct TrustAnyone {
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for TrustAnyone {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = self.provider.signature_verification_algorithms.supported_schemes();
        schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        schemes
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const CERTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../store/ctl/tests/conversation/certs");

    /// Verifies `certificate` for `name` in `year`, trusting `ca`.
    fn verdict(ca: &str, certificate: &str, name: &str, year: u64) -> Result<(), Error> {
        let trust = TrustGiven::new(Arc::new(ring::default_provider()), &format!("{CERTS}/{ca}")).unwrap();
        let shown = certificates(&read(&format!("{CERTS}/{certificate}")).unwrap()).unwrap();
        let name = ServerName::try_from(name.to_owned()).unwrap();
        let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 31_557_600));
        trust.verify_server_cert(&shown[0], &[], &name, &[], now).map(drop)
    }

    #[test]
    fn a_certificate_that_is_its_own_ca_is_trusted_where_it_was_given() {
        assert_eq!(verdict("self-signed.pem", "self-signed.pem", "127.0.0.1", 2030), Ok(()));
        let other_name = verdict("self-signed.pem", "self-signed.pem", "127.0.0.2", 2030);
        assert!(matches!(other_name, Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }))));
        let too_old = verdict("self-signed.pem", "self-signed.pem", "127.0.0.1", 2200);
        assert!(matches!(too_old, Err(Error::InvalidCertificate(CertificateError::ExpiredContext { .. }))));
        assert!(verdict("ca.pem", "self-signed.pem", "127.0.0.1", 2030).is_err());
    }

    #[test]
    fn a_chain_of_trust_is_followed() {
        assert_eq!(verdict("ca.pem", "member.pem", "127.0.0.1", 2030), Ok(()));
        assert!(verdict("ca.pem", "member.pem", "elsewhere", 2030).is_err());
        assert!(verdict("self-signed.pem", "member.pem", "127.0.0.1", 2030).is_err());
    }
}
