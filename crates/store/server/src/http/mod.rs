//! The HTTP pages of the client port: health, version, metrics, and the JSON gateway.
//!
//! ```text
//! request ─ access (host check, CORS, OPTIONS) ─▶ /health /livez /readyz    health
//!                                               ─▶ /metrics                 metrics
//!                                               ─▶ /version /debug/vars     info
//!                                               ─▶ /v3/...                  gateway ─▶ gRPC services
//! ```
//!
//! Independent of the store: reads through [`HealthSource`], and calls the gRPC services for everything else.

mod access;
mod gateway;
mod health;
mod info;
pub(crate) mod source;

use std::pin::Pin;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use http::{HeaderValue, Method, Request, StatusCode, header};

pub use self::gateway::{BoxError, GrpcService};
use crate::config::EtcdRelease;
use crate::errors::ServeError;
use crate::telemetry::metrics::Metrics;

/// A boxed future, for methods of trait objects.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The member's status, as needed by the HTTP pages.
pub trait HealthSource: Send + Sync + 'static {
    /// The active alarms by etcd's name (`NOSPACE`, `CORRUPT`).
    fn alarms(&self) -> Vec<&'static str>;
    /// Whether a leader is known.
    fn has_leader(&self) -> bool;
    /// Whether this member is a learner.
    fn is_learner(&self) -> bool {
        false
    }
    /// Whether the member's disk is full while another member leads.
    fn is_full_follower(&self) -> bool {
        false
    }
    /// Reads one key without credentials.
    fn read(&self, linearizable: bool) -> BoxFuture<'_, Result<(), ServeError>>;
    /// Why a write would fail now without an alarm: a name for `exclude`, and the reason.
    fn write_trouble(&self) -> BoxFuture<'_, Option<(&'static str, String)>> {
        Box::pin(async { None })
    }
    /// The etcd release that this member reports.
    fn release(&self) -> EtcdRelease {
        EtcdRelease::DEFAULT
    }
    /// The cluster version; `None` before it is decided.
    fn cluster_version(&self) -> Option<String>;
    /// The Raft status, for `/debug/vars`.
    fn raft_status(&self) -> serde_json::Value;
}

/// The dependencies and settings of the pages.
#[derive(Clone)]
pub struct Context {
    /// All gRPC services, called in-process; `None` disables the JSON gateway.
    pub gateway: Option<GrpcService>,
    /// The member's status.
    pub health: Arc<dyn HealthSource>,
    /// The metrics for `/metrics`.
    pub metrics: Arc<Metrics>,
    /// Allowed CORS origins; `*` for all.
    pub cors: Arc<[String]>,
    /// Allowed Host headers; `*` for all.
    pub host_whitelist: Arc<[String]>,
    /// `--max-request-bytes`, from which the limits for JSON follow.
    pub request_bytes_max: usize,
}

/// Wraps any service for gRPC requests, like `tonic::service::Routes`.
pub fn grpc_service<S>(service: S) -> GrpcService
where
    S: tower::Service<Request<tonic::body::Body>, Response = http::Response<tonic::body::Body>>,
    S: Clone + Send + Sync + 'static,
    S::Error: Into<BoxError>,
    S::Future: Send + 'static,
{
    GrpcService::new(tower::util::MapErr::new(service, Into::into))
}

/// The router for the client port.
pub fn router(context: Context) -> Router {
    Router::new().fallback(client_port).with_state(context)
}

/// The router for `--listen-metrics-urls`: metrics and health only.
pub fn metrics_router(context: Context) -> Router {
    Router::new().fallback(metrics_port).with_state(context)
}

async fn client_port(State(context): State<Context>, mut request: Request<Body>) -> Response {
    if let Some(rejection) = access::reject_unknown_host(&context.host_whitelist, &request) {
        return rejection;
    }
    let origin = access::allowed_origin(&context.cors, &request);
    // browsers apply CORS to no WebSocket
    if origin.is_none()
        && request.headers().contains_key(header::ORIGIN)
        && request.headers().contains_key(header::UPGRADE)
    {
        return plain(StatusCode::FORBIDDEN, "--cors does not list this origin\n");
    }
    let mut response = if request.method() == Method::OPTIONS {
        Response::new(Body::empty())
    } else {
        access::rewrite_beta(&mut request);
        page(&context, request).await
    };
    if let Some(origin) = origin {
        access::add_cors(&mut response, origin);
    }
    response
}

async fn page(context: &Context, request: Request<Body>) -> Response {
    let path = request.uri().path();
    if path == "/version" {
        return get_only(&request).unwrap_or_else(|| info::version(context));
    }
    if path == "/debug/vars" {
        return get_only(&request).unwrap_or_else(|| info::vars(context));
    }
    if let Some(gateway) = &context.gateway {
        if path == "/v3" {
            return moved_to_v3();
        }
        if path.starts_with("/v3/") {
            return gateway::answer(gateway.clone(), request, context.request_bytes_max).await;
        }
    }
    metrics_port(State(context.clone()), request).await
}

async fn metrics_port(State(context): State<Context>, request: Request<Body>) -> Response {
    match request.uri().path() {
        "/metrics" => info::metrics(&context, &request),
        path if path == "/health" || health::is_check(path) => match get_only(&request) {
            Some(rejection) => rejection,
            None => health::respond(&context, request.uri()).await,
        },
        _ => plain(StatusCode::NOT_FOUND, "404 page not found\n"),
    }
}

/// The rejection of all methods but GET, with the text of Go's handlers.
fn get_only(request: &Request<Body>) -> Option<Response> {
    (request.method() != Method::GET).then(|| {
        let mut response = plain(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
        response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
        response
    })
}

fn moved_to_v3() -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::MOVED_PERMANENTLY;
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static("/v3/"));
    response
}

/// A plain-text response that browsers must not interpret as another type.
fn plain(status: StatusCode, text: impl Into<Body>) -> Response {
    let mut response = Response::new(text.into());
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

#[cfg(test)]
mod tests;
