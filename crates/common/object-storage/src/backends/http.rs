//! HTTP clients for buckets: trusted certificates and error classification.

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use eyrie_tls::Tls;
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
const UNTRUSTED: &str = "set `ca-file` (in backup.yaml, `eyrie.storage.caCertPath`) to the certificate (PEM) of the server or \
                         of the authority that signed it";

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
    Tls::trusting(ca_file).map_err(|error| StoreError::config(format!("`ca-file` or `caCertPath`: {error}")))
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

/// Whether all three clouds document this status as a reason to repeat a request.
pub(crate) fn is_transient(status: http::StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502..=506 | 508..)
}

/// Classifies a request to `server` that got no complete response.
pub(crate) fn broken(server: &str, error: reqwest::Error) -> StoreError {
    // The URL may be signed, which makes it a secret while the signature is valid.
    let error = error.without_url();
    let cause = format!("{server}: {}", chain(&error));
    let fault = match is_untrusted(&error) {
        true => StoreError::config(cause).advising(UNTRUSTED),
        false => StoreError::transient(cause),
    };
    fault.explained_as(format!("{server}: {}", plain_cause(&error)))
}

/// The error itself, and then its causes.
fn list_causes<'e>(error: &'e (dyn Error + 'static)) -> impl Iterator<Item = &'e (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| {
        // An `io::Error` returns the source of its inner error as its own, which would skip the inner error.
        let held = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        held.map(|held| held as &(dyn Error + 'static)).or_else(|| error.source())
    })
}

/// Whether the error is a rejected server certificate.
fn is_untrusted(error: &(dyn Error + 'static)) -> bool {
    list_causes(error).any(|cause| matches!(cause.downcast_ref(), Some(rustls::Error::InvalidCertificate(_))))
}

/// The [`plain_cause`] of a failed request, without the URL, which may be signed.
pub fn cause(error: reqwest::Error) -> String {
    plain_cause(&error.without_url())
}

/// The one cause that a user can act on, without the layers of libraries above it and the number of an OS error.
pub fn plain_cause(error: &(dyn Error + 'static)) -> String {
    let root = list_causes(error).last().unwrap_or(error);
    let text = root.to_string();
    if root.downcast_ref::<io::Error>().is_some_and(|root| root.kind() == io::ErrorKind::ConnectionRefused) {
        return "the server is not running, or the address is wrong (connection refused)".to_owned();
    }
    // The resolver's errors have no kind.
    if let Some(why) = text.strip_prefix("failed to lookup address information: ") {
        return format!("the host name cannot be resolved ({why})");
    }

    match root.downcast_ref::<rustls::Error>() {
        Some(rustls::Error::InvalidCertificate(_)) => format!("the server's certificate is not trusted ({text})"),
        Some(rustls::Error::InvalidMessage(_)) => format!("the server's response is not valid TLS ({text})"),
        _ => text.split(" (os error").next().unwrap_or_default().to_owned(),
    }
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
    use crate::store_error::Action;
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
    async fn a_refused_connection_has_one_plain_cause_and_its_chain_as_the_source() {
        // A socket that does not listen refuses connections, and keeps its port from other tests.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        let refused = local_client().unwrap().get(url).send().await.unwrap_err();

        let error = broken("minio", refused).at("s3://birds", Action::Read, "a");

        assert!(error.cause.ends_with("(connection refused)") && error.cause.matches(':').count() == 1, "{error}");
        assert!(error.source().unwrap().to_string().contains("os error"), "{error:?}");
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
