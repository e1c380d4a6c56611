//! HTTP client for Milvus's REST and management APIs.

use std::path::Path;
use std::time::Duration;

use eyrie_tls::Tls;

use crate::limits::MILVUS_DIAL_LIMIT;
use crate::{Error, ErrorKind, Result};

/// Creates a client with `limit` as the default request timeout. It trusts the system's CA certificates and the
/// certificates in the file `ca`, including a self-signed server certificate.
pub fn client(ca: Option<&String>, limit: Duration) -> Result<reqwest::Client> {
    // Fails if a provider is already installed, which is fine: the process uses only this one.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let trust = Tls::trusting(ca.map(Path::new)).map_err(invalid)?;
    let builder = reqwest::Client::builder().tls_backend_preconfigured(trust);
    builder.connect_timeout(MILVUS_DIAL_LIMIT).timeout(limit).build().map_err(invalid)
}

fn invalid(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::new(ErrorKind::Config, error.to_string()).caused_by(error)
}

/// The error of a request without a usable response.
pub fn unavailable(why: impl Into<String>) -> Error {
    Error::new(ErrorKind::Unavailable, why)
}

#[cfg(test)]
mod tests {
    use eyrie_object_storage::bucket::{cause, self_signed};

    use super::*;

    #[tokio::test]
    async fn a_self_signed_milvus_is_trusted_by_its_certificate_and_else_the_cause_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let (address, certificate) = self_signed(dir.path()).await;
        let certificate = certificate.to_str().unwrap().to_owned();
        let answer = client(Some(&certificate), MILVUS_DIAL_LIMIT).unwrap().get(&address).send().await.unwrap();
        assert_eq!(answer.text().await.unwrap(), "birds");
        let error = client(None, MILVUS_DIAL_LIMIT).unwrap().get(&address).send().await.unwrap_err();
        let why = cause(error);
        assert!(why.contains("certificate") && !why.contains(&address), "{why}");
    }
}
