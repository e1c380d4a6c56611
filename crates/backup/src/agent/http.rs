//! HTTP endpoints of the agent: `/metrics`, `/healthz`, `/readyz`, `/status`. Read-only; they expose no secrets.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Router, serve};
use eyrie_object_storage::time::TimeMs;
use tokio::net::TcpListener;

use super::status::Status;

/// State shared by the HTTP handlers.
#[derive(Clone)]
pub(super) struct Pages {
    pub(super) status: Arc<Status>,
    pub(super) healthy_lag: Duration,
}

/// Serves the endpoints until `stop` completes.
pub(super) async fn serve_pages(listener: TcpListener, pages: Pages, stop: impl Future<Output = ()> + Send + 'static) {
    let router = Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(health))
        .route("/readyz", get(ready))
        .route("/status", get(status))
        .with_state(pages);
    if let Err(error) = serve(listener, router).with_graceful_shutdown(stop).await {
        eprintln!("warning: the agent's HTTP server stopped: {error}");
    }
}

async fn metrics(State(pages): State<Pages>) -> Response {
    let text = pages.status.metrics(TimeMs::now());
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response()
}

/// Succeeds if the source is being watched and the restorable state does not lag too far behind it.
async fn health(State(pages): State<Pages>) -> (StatusCode, String) {
    let healthy_lag_ms = u64::try_from(pages.healthy_lag.as_millis()).unwrap_or(u64::MAX);
    match pages.status.now().unhealthy_reason(healthy_lag_ms, TimeMs::now()) {
        Some(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
        None => (StatusCode::OK, "ok\n".into()),
    }
}

/// Succeeds if the tail is running.
async fn ready(State(pages): State<Pages>) -> (StatusCode, &'static str) {
    if pages.status.now().running {
        (StatusCode::OK, "ok\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "continuous backup is not running yet\n")
    }
}

async fn status(State(pages): State<Pages>) -> Response {
    let state = pages.status.now();
    let mut response = serde_json::to_value(&state).unwrap_or_default();
    response["lag_ms"] = state.lag_ms(TimeMs::now()).into();
    ([(header::CONTENT_TYPE, "application/json")], response.to_string()).into_response()
}
