//! Signs the requests to GCS and Azure, and marks the failures that are transient.
//!
//! `opendal` can sign them too, but its search for credentials drops errors and goes on to other identities.

use std::fmt;

use http::request::Parts;
use http::{Request, Response, StatusCode};
use opendal::{Buffer, Error, ErrorKind, HttpBody, HttpTransport};
use reqsign_core::{Context, SignRequest};

use super::http::{chain, is_transient};
use crate::credentials::{Credential, Identity};
use crate::store_error::StoreError;

/// Who signs the requests.
pub(crate) enum Signer {
    /// An emulator of Google needs no signature.
    Nobody,
    Google(Identity<reqsign_google::Credential>),
    Azure(Identity<reqsign_azure_storage::Credential>),
}

/// A transport that signs each request. It comes after every change of a request.
pub(crate) struct Signing<T> {
    pub(crate) sender: T,
    pub(crate) signer: Signer,
}

/// Carries the error of an identity through the library.
#[derive(Debug)]
pub(crate) struct Unsigned(pub(crate) StoreError);

impl fmt::Display for Unsigned {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.cause)
    }
}

impl std::error::Error for Unsigned {}

impl<T: HttpTransport> HttpTransport for Signing<T> {
    async fn fetch(&self, request: Request<Buffer>) -> opendal::Result<Response<HttpBody>> {
        let response = match &self.signer {
            Signer::Nobody => self.sender.fetch(request).await?,
            Signer::Google(identity) => {
                self.send(request, identity, reqsign_google::RequestSigner::new("storage")).await?
            }
            Signer::Azure(identity) => {
                self.send(request, identity, reqsign_azure_storage::RequestSigner::new()).await?
            }
        };

        // The library repeats a request after these statuses, but not after the other transient ones.
        let status = response.status();
        if is_transient(status) && !matches!(status.as_u16(), 429 | 500 | 502..=504) {
            return Err(Error::new(ErrorKind::Unexpected, format!("HTTP status {}", status.as_u16())).set_temporary());
        }
        Ok(response)
    }
}

impl<T: HttpTransport> Signing<T> {
    /// If the store rejects the credentials, the request is sent again with refreshed ones, if available.
    async fn send<C: Credential>(
        &self,
        request: Request<Buffer>,
        identity: &Identity<C>,
        signing: impl SignRequest<Credential = C>,
    ) -> opendal::Result<Response<HttpBody>> {
        let (parts, body) = request.into_parts();
        let credential = identity.credential().await.map_err(carry)?;
        let signed = sign(&signing, parts.clone(), &credential).await?;
        let response = self.sender.fetch(Request::from_parts(signed, body.clone())).await?;

        let is_wrong_key = response.headers().get("x-ms-error-code").is_some_and(|code| code == "AuthenticationFailed");
        if (response.status() == StatusCode::UNAUTHORIZED || is_wrong_key)
            && let Some(other) = identity.other_than(&credential).await.map_err(carry)?
        {
            return self.sender.fetch(Request::from_parts(sign(&signing, parts, &other).await?, body)).await;
        }
        Ok(response)
    }
}

async fn sign<S: SignRequest>(signing: &S, mut parts: Parts, credential: &S::Credential) -> opendal::Result<Parts> {
    let signed = signing.sign_request(&Context::new(), &mut parts, Some(credential), None).await;
    // a token may have expired since it was checked
    signed.map_err(|error| carry(StoreError::transient(format!("cannot sign the request: {}", chain(&error)))))?;
    // Google ends an HTTP/2 stream that has this header.
    parts.headers.remove(http::header::HOST);
    Ok(parts)
}

fn carry(fault: StoreError) -> Error {
    let is_temporary = fault.passing;
    Error::new(ErrorKind::Unexpected, "no credentials").with_temporary(is_temporary).set_source(Unsigned(fault))
}
