//! TLS versions, and cipher suites with Go's names.

use std::sync::Arc;

use rustls::crypto::{CryptoProvider, ring};
use rustls::{CipherSuite, SupportedProtocolVersion, version};

use crate::config::{TlsBounds, TlsVersion};
use crate::errors::TlsError;

/// Supported suites: Go's name and number. Those of TLS 1.3 are always enabled, as in Go.
const SUPPORTED: [(&str, CipherSuite); 11] = [
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256),
    ("TLS_AES_128_GCM_SHA256", CipherSuite::TLS13_AES_128_GCM_SHA256),
    ("TLS_AES_256_GCM_SHA384", CipherSuite::TLS13_AES_256_GCM_SHA384),
    ("TLS_CHACHA20_POLY1305_SHA256", CipherSuite::TLS13_CHACHA20_POLY1305_SHA256),
];

/// Suites that Go supports and this server does not: without forward secrecy, or with a weak cipher.
const UNSUPPORTED: [&str; 15] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
];

/// Checks a list of suites; returns those that Go supports and this server ignores.
///
/// # Errors
/// etcd's error text for an unknown name, or that no supported suite remains.
pub fn check_suites(bounds: &TlsBounds) -> Result<Vec<String>, TlsError> {
    let mut ignored = Vec::new();
    for name in &bounds.cipher_suites {
        if SUPPORTED.iter().any(|(ours, _)| ours == name) {
            continue;
        }
        if !UNSUPPORTED.contains(&name.as_str()) && name != "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256" {
            return Err(TlsError::UnknownSuite(name.clone()));
        }
        ignored.push(name.clone());
    }
    let only_12 = bounds.max == Some(TlsVersion::Tls12);
    if !bounds.cipher_suites.is_empty() && only_12 && chosen(bounds).next().is_none() {
        let offered: Vec<_> = SUPPORTED.iter().filter(|(_, suite)| is_12(*suite)).map(|(name, _)| *name).collect();
        return Err(TlsError::NoSuite { offered });
    }
    Ok(ignored)
}

/// The crypto provider with the allowed suites. A list applies to TLS 1.2 only: as in Go, those of TLS 1.3 are always
/// enabled.
pub(super) fn provider(bounds: &TlsBounds) -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    if !bounds.cipher_suites.is_empty() {
        let chosen: Vec<CipherSuite> = chosen(bounds).collect();
        provider.cipher_suites.retain(|suite| !is_12(suite.suite()) || chosen.contains(&suite.suite()));
    }
    Arc::new(provider)
}

/// The allowed versions.
pub(super) fn versions(bounds: &TlsBounds) -> Vec<&'static SupportedProtocolVersion> {
    let min = bounds.min.unwrap_or(TlsVersion::Tls12);
    let max = bounds.max.unwrap_or(TlsVersion::Tls13);
    // Without a suite for TLS 1.2, rustls requires that this version is disabled.
    let any_12 = bounds.cipher_suites.is_empty() || chosen(bounds).next().is_some();
    let all = [(TlsVersion::Tls12, &version::TLS12), (TlsVersion::Tls13, &version::TLS13)];
    let allowed = |of: TlsVersion| min <= of && of <= max && (of == TlsVersion::Tls13 || any_12);
    all.into_iter().filter(|(of, _)| allowed(*of)).map(|(_, version)| version).collect()
}

/// The supported suites for TLS 1.2 in the list.
fn chosen(bounds: &TlsBounds) -> impl Iterator<Item = CipherSuite> {
    let of = |name: &String| SUPPORTED.iter().find(|(ours, _)| ours == name).map(|(_, suite)| *suite);
    bounds.cipher_suites.iter().filter_map(of).filter(|suite| is_12(*suite))
}

/// The suites of TLS 1.3 are numbered 0x13xx.
fn is_12(suite: CipherSuite) -> bool {
    u16::from(suite) >> 8 != 0x13
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bounds(suites: &[&str], max: Option<TlsVersion>) -> TlsBounds {
        TlsBounds { cipher_suites: suites.iter().map(|name| name.to_string()).collect(), max, ..TlsBounds::default() }
    }

    #[test]
    fn suites_have_gos_names() {
        let one = "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
        let weak = "TLS_RSA_WITH_AES_256_CBC_SHA";
        assert_eq!(check_suites(&bounds(&[one], None)).unwrap(), [""; 0]);
        assert_eq!(check_suites(&bounds(&[one, weak], None)).unwrap(), [weak]);
        assert_eq!(
            check_suites(&bounds(&["RC4"], None)).unwrap_err().to_string(),
            "unexpected TLS cipher suite \"RC4\""
        );
        assert!(
            check_suites(&bounds(&[weak], Some(TlsVersion::Tls12)))
                .unwrap_err()
                .to_string()
                .contains("no supported suite")
        );
        let all = |names: &[&str]| bounds(names, None);
        assert_eq!(provider(&all(&[one])).cipher_suites.len(), 4, "three of TLS 1.3 and the one");
        assert_eq!(provider(&all(&[])).cipher_suites.len(), ring::default_provider().cipher_suites.len());
        assert_eq!(versions(&all(&[one])).len(), 2);
        assert_eq!(versions(&all(&[weak])), [&version::TLS13]);
        assert_eq!(versions(&bounds(&[], Some(TlsVersion::Tls12))), [&version::TLS12]);
        // rustls supports every suite in the table.
        for (name, suite) in SUPPORTED {
            assert!(ring::default_provider().cipher_suites.iter().any(|made| made.suite() == suite), "{name}");
        }
    }
}
