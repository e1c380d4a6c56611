//! Accepts connections, and checks sites, signatures and bucket names.

use std::convert::Infallible;
use std::sync::Arc;

use eyrie_api::draining_body::drain_when_dropped;
use eyrie_api::listener::Listener;
use eyrie_api::sites::Rejection;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::host::{S3Host, VirtualHost};
use s3s::service::S3ServiceBuilder;
use s3s::{S3Result, s3_error};

use crate::api::{Api, Warn};
use crate::bucket::LayeredBucket;
use crate::limits::{BLOCK_LEN, CONNECTIONS_MAX, IDLE_LIMIT};

/// What a client must know.
#[derive(Clone)]
pub struct Access {
    /// The name of the bucket.
    pub bucket: String,
    /// The access key ID.
    pub access_key: String,
    pub secret_key: String,
}

impl Access {
    /// Whether S3 allows this name for a bucket.
    pub fn is_bucket_name(name: &str) -> bool {
        s3s::path::check_bucket_name(name)
    }
}

/// Serves the bucket until the future is dropped, which closes all connections. `warn` receives the failures that an
/// operator must know.
pub async fn serve(
    listener: Listener,
    bucket: LayeredBucket,
    access: Access,
    warn: Arc<dyn Fn(String) + Send + Sync>,
) -> Infallible {
    let mut service = S3ServiceBuilder::new(Api { bucket, name: access.bucket.clone(), warn: warn.clone() });
    let guard = Guard { access, warn: warn.clone() };
    service.set_auth(guard.clone());
    service.set_access(guard.clone());
    service.set_host(guard);
    let service = service.build();

    let sites = listener.sites();
    let service = service_fn(move |request: Request<Incoming>| {
        let request = drain_when_dropped(request);
        let service = service.clone();
        let warn = warn.clone();
        async move {
            match sites.check(request.uri(), request.headers()) {
                Ok(()) => {
                    let response = service.call(request.map(s3s::Body::http_body)).await;
                    response.map(|response| explain_wrong_signature(response, &warn))
                }
                Err(rejection) => Ok(forbidden(rejection)),
            }
        }
    });

    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_LIMIT).max_buf_size(BLOCK_LEN);
    listener.serve(CONNECTIONS_MAX, move |stream, _| http.serve_connection(TokioIo::new(stream), service.clone())).await
}

fn forbidden(rejection: Rejection) -> Response<s3s::Body> {
    let error = format!("<Error><Code>AccessDenied</Code><Message>{rejection}</Message></Error>");
    let mut response = Response::new(error.into());
    *response.status_mut() = StatusCode::FORBIDDEN;
    response
}

/// `s3s` compares signatures by itself, and gives the client no reason.
fn explain_wrong_signature(mut response: Response<s3s::Body>, warn: &Warn) -> Response<s3s::Body> {
    const CODE: &str = "<Code>SignatureDoesNotMatch</Code>";
    let rejection = if response.status() == StatusCode::FORBIDDEN { response.body().bytes() } else { None };
    let Some(rejection) = rejection else { return response };
    let error = String::from_utf8_lossy(&rejection);

    if error.contains(CODE) && !error.contains("<Message>") {
        warn("a client was rejected: its signature does not match. Check its secret key".into());
        let explained = format!("{CODE}<Message>The signature does not match. Check the secret key.</Message>");
        *response.body_mut() = error.replace(CODE, &explained).into();
    }
    response
}

#[derive(Clone)]
struct Guard {
    access: Access,
    warn: Warn,
}

#[async_trait::async_trait]
impl S3Auth for Guard {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        if access_key == self.access.access_key {
            return Ok(self.access.secret_key.as_str().into());
        }
        (self.warn)(format!("a client was rejected: its access key is not `{}`", self.access.access_key));
        Err(s3_error!(InvalidAccessKeyId, "The access key is unknown."))
    }
}

#[async_trait::async_trait]
impl S3Access for Guard {
    async fn check(&self, context: &mut S3AccessContext<'_>) -> S3Result<()> {
        let only = &self.access.bucket;
        if context.credentials().is_none() {
            return Err(s3_error!(AccessDenied, "The request is not signed."));
        }
        match context.s3_path().get_bucket_name() {
            Some(name) if name != only => {
                (self.warn)(format!("a client requested the bucket `{name}`, but the only bucket is `{only}`"));
                Err(s3_error!(NoSuchBucket, "The only bucket is {only}."))
            }
            _ => Ok(()),
        }
    }
}

/// A host name that begins with the bucket's name means virtual-host style, any other one path style.
impl S3Host for Guard {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let bucket = self.access.bucket.as_str();
        Ok(match host.strip_prefix(bucket).and_then(|rest| rest.strip_prefix('.')) {
            Some(domain) => VirtualHost::new(domain).with_bucket(bucket),
            None => VirtualHost::new(host),
        })
    }
}
