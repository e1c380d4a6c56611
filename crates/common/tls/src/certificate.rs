//! Go's rules for certificates, where they accept more than rustls's. Certificates that work with etcd must work here.

use std::net::IpAddr;

use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use rustls::{CertificateError, Error, OtherError};
use x509_parser::der_parser::asn1_rs::Any;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

/// The alternative names of a certificate.
#[derive(Debug, Default)]
pub struct CertificateNames {
    /// Host names, which may begin with a wildcard.
    pub hosts: Vec<String>,
    pub addresses: Vec<IpAddr>,
}

/// The side of a connection that shows a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateUsage {
    /// The certificate's holder accepted the connection.
    Server,
    /// The certificate's holder opened the connection.
    Client,
}

impl CertificateNames {
    /// Reads the names of a certificate.
    ///
    /// # Errors
    /// The certificate is malformed.
    pub fn read(certificate: &CertificateDer<'_>) -> Result<Self, Error> {
        let parsed = parse(certificate).ok_or(CertificateError::BadEncoding)?;
        let extension = parsed.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?;

        let mut names = Self::default();
        for name in extension.iter().flat_map(|extension| &extension.value.general_names) {
            match name {
                GeneralName::DNSName(host) => names.hosts.push((*host).to_owned()),
                GeneralName::IPAddress(bytes) => names.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        Ok(names)
    }

    /// Whether the certificate is valid for this host name or address. A wildcard stands for exactly one label, also
    /// above a single one: `*.etcd` is usual for a Kubernetes service, and rustls alone rejects it.
    pub fn matches(&self, host: &str) -> bool {
        if let Ok(address) = host.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
            return self.addresses.contains(&address.to_canonical());
        }

        let name = host.strip_suffix('.').unwrap_or(host);
        let parent = name.split_once('.').filter(|(label, parent)| !label.is_empty() && !parent.is_empty());
        self.hosts.iter().any(|pattern| match pattern.strip_prefix("*.") {
            Some(suffix) => parent.is_some_and(|(_, parent)| parent.eq_ignore_ascii_case(suffix)),
            None => pattern.eq_ignore_ascii_case(name) || pattern.eq_ignore_ascii_case(host),
        })
    }
}

/// Whether Go trusts a certificate that rustls has rejected with `error`, given the certificates of the CA file:
///
/// - one that is itself in that file;
/// - one that is marked as a CA, as `openssl req -x509` does by default, and was issued directly by a CA of the file.
pub fn is_trusted_by_go(
    error: &Error,
    certificate: &CertificateDer<'_>,
    usage: CertificateUsage,
    trusted: &[CertificateDer<'_>],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    // rustls has checked the dates before it returns either error.
    let is_listed = trusted.iter().any(|listed| listed == certificate);
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => is_listed,
        Error::InvalidCertificate(CertificateError::Other(why)) if is_ca_as_end_entity(why) => {
            let is_issued = |parsed: X509Certificate<'_>| {
                let mut issuers = trusted.iter().filter_map(parse);
                permits(&parsed, usage) && issuers.any(|issuer| is_issued_by(&parsed, &issuer, algorithms))
            };
            is_listed || parse(certificate).is_some_and(is_issued)
        }
        _ => false,
    }
}

pub(crate) fn is_ca_as_end_entity(why: &OtherError) -> bool {
    why.0.to_string() == "CaUsedAsEndEntity"
}

fn parse<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let address = <[u8; 4]>::try_from(bytes).map(IpAddr::from).or(<[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.ok().map(|address| address.to_canonical())
}

fn permits(certificate: &X509Certificate<'_>, usage: CertificateUsage) -> bool {
    certificate.extended_key_usage().is_ok_and(|extension| {
        extension.is_none_or(|extension| match usage {
            CertificateUsage::Server => extension.value.server_auth,
            CertificateUsage::Client => extension.value.client_auth,
        })
    })
}

/// Whether `issuer` has signed the certificate. An issuer with name constraints does not count: they are not checked.
fn is_issued_by(
    certificate: &X509Certificate<'_>,
    issuer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> bool {
    // Version 1 has no extension that could mark a CA.
    let is_ca = issuer.is_ca() || issuer.version() == X509Version::V1;
    let is_unconstrained_ca = is_ca && matches!(issuer.name_constraints(), Ok(None));
    if !is_unconstrained_ca || certificate.issuer().as_raw() != issuer.subject().as_raw() {
        return false;
    }

    // The key's type is the content of the first element of its sequence.
    let key = issuer.public_key();
    let Ok((_, key_type)) = Any::from_der(key.raw).and_then(|(_, sequence)| Any::from_der(sequence.data)) else {
        return false;
    };
    let signed = certificate.tbs_certificate.as_ref();
    algorithms.iter().filter(|algorithm| algorithm.public_key_alg_id().as_ref() == key_type.data).any(|algorithm| {
        algorithm.verify_signature(&key.subject_public_key.data, signed, &certificate.signature_value.data).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_match_as_in_go() {
        let hosts = ["*.store", "Exact.example", "a*.partial", "*", "10.0.0.2"].map(str::to_owned).into();
        let names = CertificateNames { hosts, addresses: vec![[10, 0, 0, 1].into()] };

        for host in ["s-0.store", "S-0.STORE.", "*.store", "exact.example", "10.0.0.1", "[::ffff:10.0.0.1]"] {
            assert!(names.matches(host), "{host}");
        }
        for host in ["store", ".store", "a.b.store", "a.restore", "a.store.evil", "ab.partial", "10.0.0.2", ""] {
            assert!(!names.matches(host), "{host}");
        }
    }
}
