//! HTTP clients for buckets: trusted certificates and error classification.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use eyrie_api::client::Tls;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use reqwest::redirect::Policy;

use crate::config::BucketConfig;
use crate::limits::{CONNECT_TIMEOUT, LOCAL_CONNECT_TIMEOUT, PARALLEL_MAX};
use crate::store_error::StoreError;

/// Percent-encoding for queries, and for names with escaped slashes, as request signatures require it.
pub(crate) const QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// Percent-encoding for paths.
pub(crate) const PATH: &AsciiSet = &QUERY.remove(b'/');
/// Advice for servers with an untrusted certificate.
const UNTRUSTED: &str = "set `ca-file` to the certificate (PEM) of the server or of the authority that signed it";

/// Creates a client.
///
/// # Errors
/// A description of the problem with `ca-file`.
pub(crate) fn client(config: &BucketConfig, redirects: Policy) -> Result<reqwest::Client, StoreError> {
    // Fails if a provider is already installed, which is fine.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let system_file = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let trust = trust(config.ca_file.as_deref(), system_file.as_deref())?;
    let builder = reqwest::Client::builder()
        .tls_backend_preconfigured(trust)
        .redirect(redirects)
        // No read timeout: it would include the upload time. `Bucket` limits each call by its size.
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_max_idle_per_host(PARALLEL_MAX);
    builder.build().map_err(|error| StoreError::config(format!("cannot create an HTTP client: {}", chain(&error))))
}

/// Trusts the system's certificates and `ca_file`. Without that, the file of `SSL_CERT_FILE` takes its place, so that
/// it may be a server's self-signed certificate, as for programs in Go.
fn trust(ca_file: Option<&Path>, system_file: Option<&Path>) -> Result<rustls::ClientConfig, StoreError> {
    // A bundle may have certificates that cannot be parsed. It still counts as the system's, where they are skipped.
    if ca_file.is_none()
        && system_file.is_some()
        && let Ok(trust) = Tls::trusting(system_file)
    {
        return Ok(trust);
    }
    Tls::trusting(ca_file).map_err(|error| StoreError::config(format!("`ca-file`: {error}")))
}

/// Creates a client for services on this machine or in its cluster, which use plain HTTP without a proxy.
///
/// # Errors
/// If the client can't be built; no cause is known.
pub(crate) fn local_client() -> Result<reqwest::Client, StoreError> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder
        .map_err(|error| StoreError::config(error.to_string()))?
        .with_root_certificates(rustls::RootCertStore::empty());
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(builder.with_no_client_auth())
        .no_proxy()
        .connect_timeout(LOCAL_CONNECT_TIMEOUT);
    client.build().map_err(|error| StoreError::config(format!("cannot create an HTTP client: {}", chain(&error))))
}

/// Classifies a request to `server` that got no complete response.
pub(crate) fn broken(server: &str, error: reqwest::Error) -> StoreError {
    // The URL may be signed, which makes it a secret while the signature is valid.
    let error = error.without_url();
    let cause = format!("{server}: {}", chain(&error));
    match is_untrusted(&error) {
        true => StoreError::config(cause).advising(UNTRUSTED),
        false => StoreError::transient(cause),
    }
}

/// Whether the error is a rejected server certificate.
fn is_untrusted(error: &(dyn Error + 'static)) -> bool {
    let mut next = Some(error);
    while let Some(error) = next {
        if matches!(error.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))) {
            return true;
        }
        // An `io::Error` returns the source of its inner error as its own, which would skip the inner error.
        let held = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        next = held.map(|held| held as &(dyn Error + 'static)).or_else(|| error.source());
    }
    false
}

/// Formats an error with all its causes, but without the URL, which may be signed.
pub fn cause(error: reqwest::Error) -> String {
    chain(&error.without_url())
}

/// Formats an error with all its causes.
pub(crate) fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        source = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind;
    use crate::bucket::{Bucket, BucketUrl, RetryConfig, Secret, SecretSource};
    use crate::testing::self_signed::self_signed;

    #[tokio::test]
    async fn a_self_signed_server_is_trusted_by_its_certificate_and_else_named() {
        let dir = tempfile::tempdir().unwrap();
        let (endpoint, certificate) = self_signed(dir.path()).await;
        let secret = || Some(SecretSource::Given(Secret::new("test")));
        let config = BucketConfig {
            endpoint: Some(endpoint),
            access_key: secret(),
            secret_key: secret(),
            ca_file: Some(certificate),
            retry: RetryConfig::NONE,
            ..BucketConfig::new(BucketUrl::parse("s3://birds").unwrap())
        };
        assert_eq!(Bucket::open(&config).unwrap().read("a").await.unwrap(), "birds");
        let error = Bucket::open(&BucketConfig { ca_file: None, ..config }).unwrap().read("a").await.unwrap_err();
        assert!(error.kind == ErrorKind::Config && error.to_string().contains("`ca-file`"), "{error}");
    }

    #[tokio::test]
    async fn ssl_cert_file_may_be_a_self_signed_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let (endpoint, certificate) = self_signed(dir.path()).await;
        let get = async |system_file: &Path| {
            let client = reqwest::Client::builder().tls_backend_preconfigured(trust(None, Some(system_file)).unwrap());
            client.no_proxy().build().unwrap().get(&endpoint).send().await
        };

        assert!(get(&certificate).await.is_ok());
        assert!(is_untrusted(&get(&dir.path().join("missing")).await.unwrap_err()));
    }
}
