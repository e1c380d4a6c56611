//! The TLS flags: files for clients and for peers, and limits for both.
//!
//! Invariant: a member configured for TLS does not start without it. The server checks the content of the files.

use std::path::PathBuf;

use eyrie_server::Config;
use eyrie_server::config::{TlsBounds, TlsConfig, TlsVersion};
use eyrie_server::tls::check_suites;

use super::flag_values::{FlagValues, Stop};
use super::settings::{number, path, switch};

/// TLS settings for clients.
pub(super) fn clients(given: &FlagValues) -> TlsConfig {
    TlsConfig {
        cert_file: path(given, "cert-file"),
        key_file: path(given, "key-file"),
        client_cert_file: None,
        client_key_file: None,
        client_cert_auth: switch(given, "client-cert-auth", false),
        trusted_ca_file: path(given, "trusted-ca-file"),
        crl_file: path(given, "client-crl-file"),
        allowed_cns: names(given, "client-cert-allowed-cn"),
        allowed_hostnames: names(given, "client-cert-allowed-hostname"),
        skip_client_san_verification: true,
        auto: switch(given, "auto-tls", false),
    }
}

/// TLS settings for peers.
pub(super) fn peers(given: &FlagValues) -> TlsConfig {
    TlsConfig {
        cert_file: path(given, "peer-cert-file"),
        key_file: path(given, "peer-key-file"),
        client_cert_file: path(given, "peer-client-cert-file"),
        client_key_file: path(given, "peer-client-key-file"),
        client_cert_auth: switch(given, "peer-client-cert-auth", false),
        trusted_ca_file: path(given, "peer-trusted-ca-file"),
        crl_file: path(given, "peer-crl-file"),
        allowed_cns: names(given, "peer-cert-allowed-cn"),
        allowed_hostnames: names(given, "peer-cert-allowed-hostname"),
        skip_client_san_verification: switch(given, "peer-skip-client-san-verification", false),
        auto: switch(given, "peer-auto-tls", false),
    }
}

/// Protocol versions and cipher suites for both.
///
/// # Errors
/// etcd's message.
pub(super) fn bounds(given: &FlagValues) -> Result<TlsBounds, Stop> {
    let text = |name: &str| given.get(name).unwrap_or_default();
    let version = |name: &str| match text(name) {
        "TLS1.2" => Some(TlsVersion::Tls12),
        "TLS1.3" => Some(TlsVersion::Tls13),
        _ => None,
    };
    let bounds = TlsBounds {
        min: version("tls-min-version"),
        max: version("tls-max-version"),
        cipher_suites: eyrie_text::list(text("cipher-suites")),
        // 0 means the default, as in etcd's configuration file.
        self_signed_cert_validity_years: number(given, "self-signed-cert-validity", 1).max(1),
    };
    if let (Some(min), Some(max)) = (bounds.min, bounds.max)
        && min > max
    {
        let min = text("tls-min-version");
        let max = text("tls-max-version");
        return Err(Stop::verify(format!("min version ({min}) is greater than max version ({max})")));
    }
    if bounds.min == Some(TlsVersion::Tls13) && !bounds.cipher_suites.is_empty() {
        return Err(Stop::verify("cipher suites cannot be configured when only TLS1.3 is enabled"));
    }
    check_suites(&bounds).map_err(Stop::verify)?;
    Ok(bounds)
}

/// The allowed Host headers. As in etcd, a member that serves clients only over TLS allows all: the list protects against
/// DNS rebinding, which a certificate prevents.
pub(super) fn host_whitelist(config: &Config) -> Vec<String> {
    let is_tls_only = config.listen_client_urls.iter().chain(&config.listen_client_http_urls).all(|url| url.tls);
    if is_tls_only { vec!["*".to_owned()] } else { config.host_whitelist.clone() }
}

/// Checks the consistency of the flags.
///
/// # Errors
/// The conflicting flags and the solution.
pub(super) fn check(config: &Config) -> Result<(), Stop> {
    let client_urls = [&config.listen_client_urls, &config.listen_client_http_urls, &config.listen_metrics_urls]
        .into_iter()
        .flatten();
    for (prefix, tls, mut urls) in [
        ("", &config.client_tls, client_urls.collect::<Vec<_>>().into_iter()),
        ("peer-", &config.peer_tls, config.listen_peer_urls.iter().collect::<Vec<_>>().into_iter()),
    ] {
        pair(&format!("--{prefix}cert-file"), &format!("--{prefix}key-file"), &tls.cert_file, &tls.key_file)?;
        pair("--peer-client-cert-file", "--peer-client-key-file", &tls.client_cert_file, &tls.client_key_file)?;
        let side = if prefix.is_empty() { "client" } else { "peer" };
        if let Some(url) = urls.find(|url| url.tls)
            && tls.cert_file.is_none()
            && !tls.auto
        {
            return Err(Stop::verify(format!(
                "TLS key/cert (--{prefix}cert-file, --{prefix}key-file) must be provided for {side} url {url} with HTTPS \
                 scheme (or --{prefix}auto-tls, which encrypts without authentication)"
            )));
        }
        if !tls.allowed_cns.is_empty() && !tls.allowed_hostnames.is_empty() {
            return Err(Stop::verify(format!(
                "AllowedCN and AllowedHostname are mutually exclusive (cn={:?}, hostname={:?})",
                tls.allowed_cns, tls.allowed_hostnames
            )));
        }
        let asks = tls.client_cert_auth || tls.trusted_ca_file.is_some();
        let names = !tls.allowed_cns.is_empty() || !tls.allowed_hostnames.is_empty();
        if !asks && (names || tls.crl_file.is_some()) {
            return Err(Stop::verify(format!(
                "allowed names and the revocation list need {side} certificates, which are not requested: \
                 add --{prefix}client-cert-auth and --{prefix}trusted-ca-file"
            )));
        }
    }
    Ok(())
}

/// A certificate and its key must be given together.
fn pair(cert_flag: &str, key_flag: &str, cert: &Option<PathBuf>, key: &Option<PathBuf>) -> Result<(), Stop> {
    if cert.is_some() == key.is_some() {
        return Ok(());
    }
    let shown = |file: &Option<PathBuf>| file.as_ref().map(|file| file.display().to_string()).unwrap_or_default();
    Err(Stop::verify(format!(
        "KeyFile and CertFile must both be present[key: {}, cert: {}]: set {cert_flag} and {key_flag}",
        shown(key),
        shown(cert)
    )))
}

fn names(given: &FlagValues, name: &str) -> Vec<String> {
    eyrie_text::list(given.get(name).unwrap_or_default())
}
