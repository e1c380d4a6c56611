//! Reads PEM files: certificates, keys, revocation lists. Every error names its file.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use eyrie_text::ReadError;
use rustls::RootCertStore;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::prelude::{CertificateRevocationList, FromDer, X509Certificate};

use crate::errors::TlsError;

/// A certificate with its chain, and its key, which must match.
///
/// # Errors
/// The file, what is wrong with it, and what to do.
pub(super) fn key_pair(cert_file: &Path, key_file: &Path) -> Result<Arc<CertifiedKey>, TlsError> {
    let chain = certificates(cert_file)?;
    let der = PrivateKeyDer::from_pem_slice(&read(key_file)?)
        .map_err(|source| TlsError::NoKey { file: key_file.into(), source })?;
    let pair = CertifiedKey::from_der(chain, der, &ring::default_provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => TlsError::KeyMismatch { key: key_file.into(), cert: cert_file.into() },
        rustls::Error::InvalidCertificate(why) => TlsError::InvalidCertificate { file: cert_file.into(), why },
        source => TlsError::UnsupportedKey { file: key_file.into(), source },
    })?;
    Ok(Arc::new(pair))
}

/// All certificates of a file; at least one.
///
/// # Errors
/// The file, what is wrong with it, and what to do.
pub(super) fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(file)?).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_) => Err(TlsError::NoCertificate { file: file.into() }),
        Err(source) => Err(TlsError::NotPem { file: file.into(), source }),
    }
}

/// The trusted CA certificates: those of a file, or the system's.
///
/// # Errors
/// The file, what is wrong with it, and what to do. Also, if the system has no CA certificates.
pub(super) fn roots(file: Option<&Path>) -> Result<(RootCertStore, Vec<CertificateDer<'static>>), TlsError> {
    let mut roots = RootCertStore::empty();
    let Some(file) = file else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if roots.is_empty() {
            return Err(TlsError::NoSystemCa);
        }
        return Ok((roots, Vec::new()));
    };
    let given = certificates(file)?;
    for certificate in &given {
        roots.add(certificate.clone()).map_err(|source| TlsError::InvalidCa { file: file.into(), source })?;
    }
    Ok((roots, given))
}

/// The revoked serial numbers in a file, PEM or DER.
///
/// # Errors
/// The file, what is wrong with it, and what to do.
pub(super) fn revoked(file: &Path) -> Result<HashSet<Vec<u8>>, TlsError> {
    let text = read(file)?;
    let pem: Vec<_> = CertificateRevocationListDer::pem_slice_iter(&text).filter_map(Result::ok).collect();
    let lists: Vec<&[u8]> = if pem.is_empty() { vec![&text] } else { pem.iter().map(AsRef::as_ref).collect() };
    let mut serials = HashSet::new();
    for list in lists {
        let (_, list) = CertificateRevocationList::from_der(list)
            .map_err(|source| TlsError::InvalidRevocationList { file: file.into(), source })?;
        serials.extend(list.iter_revoked_certificates().map(|entry| serial(entry.raw_serial())));
    }
    Ok(serials)
}

/// Normalises a serial number for comparison: removes leading zeros.
pub(super) fn serial(raw: &[u8]) -> Vec<u8> {
    let zeros = raw.iter().take_while(|byte| **byte == 0).count();
    raw[zeros..].to_vec()
}

/// Parses a certificate; `None` if it is invalid.
pub(super) fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

fn read(file: &Path) -> Result<Vec<u8>, TlsError> {
    eyrie_text::read_pem(file).map_err(|error| match error {
        ReadError::Io(source) => TlsError::Unreadable { file: file.into(), source },
        ReadError::Flaw(source) => TlsError::NotText { file: file.into(), source },
    })
}
