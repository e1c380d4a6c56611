//! Verifies certificates: issued by a trusted CA, not revoked, with an allowed name.

use std::collections::HashSet;
use std::sync::Arc;

use eyrie_tls::{CertificateNames, CertificateUsage, is_trusted_by_go};
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::config::TlsConfig;
use crate::errors::TlsError;
use crate::tls::files;

/// Verifies client certificates. Clients without one are rejected.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    webpki: Arc<dyn ClientCertVerifier>,
    /// The certificates in the CA file.
    given: Vec<CertificateDer<'static>>,
    provider: Arc<CryptoProvider>,
    rules: PeerVerifier,
}

impl ClientVerifier {
    /// Reads the CA file and the rules.
    ///
    /// # Errors
    /// The file that cannot be used.
    pub(super) fn new(config: &TlsConfig, provider: Arc<CryptoProvider>) -> Result<Self, TlsError> {
        let (roots, given) = files::roots(config.trusted_ca_file.as_deref())?;
        let webpki = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build()?;
        Ok(Self { webpki, given, provider, rules: PeerVerifier::read(config)? })
    }
}

/// Rules for certificates in addition to the trusted CA.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    revoked: HashSet<Vec<u8>>,
    common_names: Vec<String>,
    hostnames: Vec<String>,
}

impl PeerVerifier {
    /// Reads the rules.
    ///
    /// # Errors
    /// The file that cannot be used.
    pub(super) fn read(config: &TlsConfig) -> Result<Self, TlsError> {
        let revoked = config.crl_file.as_deref().map(files::revoked).transpose()?.unwrap_or_default();
        Ok(Self { revoked, common_names: config.allowed_cns.clone(), hostnames: config.allowed_hostnames.clone() })
    }

    /// Checks a certificate and its intermediates.
    ///
    /// # Errors
    /// One of them is revoked, or the certificate has no allowed name.
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), Error> {
        for certificate in std::iter::once(certificate).chain(intermediates) {
            if self.is_revoked(certificate)? {
                return Err(Error::InvalidCertificate(CertificateError::Revoked));
            }
        }
        if !self.has_allowed_name(certificate)? {
            return Err(Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure));
        }
        Ok(())
    }

    fn is_revoked(&self, certificate: &CertificateDer<'_>) -> Result<bool, Error> {
        if self.revoked.is_empty() {
            return Ok(false);
        }
        let parsed = files::parse(certificate).ok_or(Error::InvalidCertificate(CertificateError::BadEncoding))?;
        Ok(self.revoked.contains(&files::serial(parsed.raw_serial())))
    }

    fn has_allowed_name(&self, certificate: &CertificateDer<'_>) -> Result<bool, Error> {
        if self.common_names.is_empty() && self.hostnames.is_empty() {
            return Ok(true);
        }
        let name = common_name(certificate).unwrap_or_default();
        if self.common_names.contains(&name) {
            return Ok(true);
        }
        let names = CertificateNames::read(certificate)?;
        Ok(self.hostnames.iter().any(|hostname| names.matches(hostname)))
    }
}

/// The common name of a certificate's subject; the last one if there are several, as in Go.
pub(super) fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let parsed = files::parse(certificate)?;
    let name = parsed.subject().iter_common_name().last()?.as_str().ok()?;
    Some(name.to_owned())
}

impl ClientCertVerifier for ClientVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let algorithms = self.provider.signature_verification_algorithms.all;
        match self.webpki.verify_client_cert(certificate, intermediates, now) {
            Err(error) if is_trusted_by_go(&error, certificate, CertificateUsage::Client, &self.given, algorithms) => {}
            result => _ = result?,
        }
        self.rules.verify(certificate, intermediates)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}
