//! Addresses, signs and sends single requests. A request is repeated only with refreshed credentials or another region.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use md5::{Digest, Md5};
use parking_lot::RwLock;
use reqsign_aws_v4::{Credential, RequestSigner};
use reqsign_core::{Context, SignRequest, StaticEnv};
use reqwest::redirect::Policy;
use reqwest::{Method, Response};

use super::place::{BucketAddress, no_address};
use super::response::ErrorResponse;
use crate::ErrorKind;
use crate::backends::http::{broken, chain, client};
use crate::bucket::BucketConfig;
use crate::bucket::hash::run_hashing;
use crate::bucket::link::Link;
use crate::bucket::traffic::Request;
use crate::credentials::{Identity, aws};
use crate::limits::RESPONSE_BYTES_MAX;
use crate::store_error::StoreError;

/// Why a request failed.
#[derive(Debug)]
pub(super) enum Failure {
    /// The store returned an error.
    Refused(ErrorResponse),
    /// The request was not sent, or no complete response arrived.
    Broken(StoreError),
}

impl From<Failure> for StoreError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => refusal.fault(),
            Failure::Broken(fault) => fault,
        }
    }
}

impl From<StoreError> for Failure {
    fn from(fault: StoreError) -> Self {
        Self::Broken(fault)
    }
}

/// A request to the store.
#[derive(Clone)]
pub(super) struct Call<'a> {
    pub(super) method: Method,
    /// The object's name. Empty for the bucket itself.
    pub(super) key: &'a str,
    pub(super) query: Vec<(&'a str, &'a str)>,
    pub(super) headers: Vec<(&'static str, String)>,
    pub(super) body: Bytes,
}

impl<'a> Call<'a> {
    pub(super) fn new(method: Method, key: &'a str, query: &[(&'a str, &'a str)]) -> Self {
        Self { method, key, query: query.to_vec(), headers: Vec::new(), body: Bytes::new() }
    }

    /// Adds a body with its Content-MD5. Stores verify uploads with that, and buckets with Object Lock require it.
    pub(super) async fn with_checked_body(mut self, body: Bytes) -> Result<Self, StoreError> {
        self.body = body.clone();
        let md5 = run_hashing(body.len(), move || STANDARD.encode(Md5::digest(&body[..]))).await?;
        self.headers.push(("content-md5", md5));
        Ok(self)
    }

    fn class(&self) -> Request {
        let has = |wanted: &str| self.query.iter().any(|(name, _)| *name == wanted);
        match self.method.as_str() {
            "GET" if self.key.is_empty() || has("uploadId") => Request::Listing,
            "GET" | "HEAD" => Request::Read,
            "DELETE" => Request::Delete,
            "POST" if has("delete") => Request::Delete,
            _ => Request::Write,
        }
    }
}

/// Sends requests to one bucket. Clones share their state.
#[derive(Clone)]
pub(super) struct Client(Arc<Shared>);

struct Shared {
    http: reqwest::Client,
    link: &'static Link,
    place: BucketAddress,
    /// The configured region, until the store names another one.
    region: RwLock<String>,
    identity: Identity<Credential>,
    /// Whether a response came from MinIO.
    is_minio: AtomicBool,
    /// Whether the server has accepted a part without confirming its CRC-32C.
    ignores_crc: AtomicBool,
}

impl Client {
    /// Creates the client without sending a request.
    ///
    /// # Errors
    /// A description of the invalid setting or secret.
    pub(super) fn new(config: &BucketConfig, bucket: &str, env: &StaticEnv) -> Result<Self, StoreError> {
        // A request signed for one server is invalid on another.
        let http = client(config, Policy::none())?;
        let (place, region) = BucketAddress::of(config, bucket, |name| std::env::var(name).ok());
        let identity = aws::identity(config, &http, env)?;
        let region = RwLock::new(region.unwrap_or_else(|| "us-east-1".into()));
        let is_minio = AtomicBool::new(false);
        let ignores_crc = AtomicBool::new(false);
        Ok(Self(Arc::new(Shared { http, link: Link::of(config), place, region, identity, is_minio, ignores_crc })))
    }

    /// Whether parts are sent with a CRC-32C. Only MinIO is known to check one that the upload has not announced.
    pub(super) fn checks_crc(&self) -> bool {
        self.0.is_minio.load(Relaxed) && !self.0.ignores_crc.load(Relaxed)
    }

    /// Sends all further parts with their MD5.
    pub(super) fn stop_sending_crc(&self) {
        self.0.ignores_crc.store(true, Relaxed);
    }

    /// The server, for messages and comparisons.
    pub(super) fn server(&self) -> String {
        self.0.place.server(&self.region())
    }

    /// The region for which requests are signed.
    pub(super) fn region(&self) -> String {
        self.0.region.read().clone()
    }

    /// Sends a request. If the store rejects the credentials or the region, it is sent again with refreshed ones, if
    /// available.
    ///
    /// # Errors
    /// If the store returns an error or no response arrives.
    pub(super) async fn send(&self, call: &Call<'_>) -> Result<Response, Failure> {
        if let Some(why) = no_address(call.key) {
            return Err(StoreError::config(why).into());
        }
        let mut credential = self.0.identity.credential().await?;
        let mut has_renewed = false;
        let mut has_moved = false;
        loop {
            let region = self.region();
            let response = self.exchange(call, &region, &credential).await?;
            if response.status().is_success() {
                if response.headers().get("server").is_some_and(|name| name == "MinIO") {
                    self.0.is_minio.store(true, Relaxed);
                }
                return Ok(response);
            }
            let refusal = self.refusal(response).await?;
            if let Some(other) = refusal.region.as_ref().filter(|other| **other != region && !has_moved) {
                has_moved = true;
                self.0.region.write().clone_from(other);
                continue;
            }
            if !has_renewed
                && refusal.concerns_credentials()
                && let Some(other) = self.0.identity.other_than(&credential).await?
            {
                (has_renewed, credential) = (true, other);
                continue;
            }
            return Err(Failure::Refused(refusal));
        }
    }

    /// Sends a request and reads the complete response. An error in the body counts whatever the status.
    ///
    /// # Errors
    /// See [`Client::send`].
    pub(super) async fn text(&self, call: &Call<'_>) -> Result<String, Failure> {
        let response = self.send(call).await?;
        let status = response.status();
        let headers = response.headers().clone();
        let text = self.body(response).await?;
        let refusal = ErrorResponse::read(status.as_u16(), &headers, &text);
        if refusal.code.is_empty() { Ok(text) } else { Err(Failure::Refused(refusal)) }
    }

    async fn exchange(&self, call: &Call<'_>, region: &str, credential: &Credential) -> Result<Response, StoreError> {
        let wrong = |error: String| StoreError::config(format!("cannot create the request: {error}"));
        let address = self.0.place.address(region, call.key, &call.query);
        let mut request = http::Request::builder().method(call.method.clone()).uri(address);
        for (name, value) in &call.headers {
            request = request.header(*name, value);
        }
        let request = request.body(()).map_err(|error| wrong(error.to_string()))?;
        let (mut parts, ()) = request.into_parts();
        let signer = RequestSigner::new("s3", region);
        let signed = signer.sign_request(&Context::new(), &mut parts, Some(credential), None).await;
        signed.map_err(|error| wrong(chain(&error)))?;

        let body = call.body.clone();
        let request = self.0.http.request(parts.method, parts.uri.to_string()).headers(parts.headers);
        // Some stores require the length of an empty body, too.
        let request = match call.method == Method::PUT || call.method == Method::POST {
            true => request.header("content-length", body.len()).body(body),
            false => request,
        };
        let response = request.send().await.map_err(|error| broken(&self.server(), error))?;
        self.0.link.count_request(call.class(), call.body.len());
        Ok(response)
    }

    /// Reads an error response. Responses to HEAD have no body, so only the status is known.
    async fn refusal(&self, response: Response) -> Result<ErrorResponse, StoreError> {
        let status = response.status();
        let headers = response.headers().clone();
        let body = self.body(response).await?;
        let mut refusal = ErrorResponse::read(status.as_u16(), &headers, &body);
        if status.is_redirection() && refusal.region.is_none() {
            let to = headers.get("location").and_then(|to| to.to_str().ok()).unwrap_or("another address");
            refusal.message = format!("the server redirects to {to}; set `endpoint` to that server");
        }
        Ok(refusal)
    }

    /// Reads a complete response that is not object data.
    async fn body(&self, mut response: Response) -> Result<String, StoreError> {
        let mut text = Vec::new();
        while let Some(piece) = response.chunk().await.map_err(|error| broken(&self.server(), error))? {
            if text.len() + piece.len() > RESPONSE_BYTES_MAX {
                return Err(StoreError::permanent(ErrorKind::Damaged, "the object store's response is too long"));
            }
            self.0.link.count_received(piece.len());
            text.extend_from_slice(&piece);
        }
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}
