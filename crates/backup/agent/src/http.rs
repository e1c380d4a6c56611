//! HTTP endpoints of the agent: `/metrics`, `/healthz`, `/readyz`, `/status`. Read-only; they expose no secrets.

use std::sync::Arc;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use eyrie_basics::UnixMillis;
use serde_json::Value;

use crate::clock::Now;
use crate::status::Status;

/// State shared by the HTTP handlers.
#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) status: Arc<Status>,
    pub(crate) backup_id: String,
}

pub(crate) fn router(pages: Pages) -> Router {
    Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(health))
        .route("/readyz", get(ready))
        .route("/status", get(status))
        .with_state(pages)
}

async fn metrics(State(pages): State<Pages>) -> Response {
    pages.status.note_poll();
    let text = pages.status.metrics(UnixMillis::now());
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response()
}

/// Fails exactly while `status` does, and lists the alarms, one on each line.
async fn health(State(pages): State<Pages>, headers: HeaderMap) -> (StatusCode, String) {
    // a probe of Kubernetes tells nobody
    if !headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"kube-probe")) {
        pages.status.note_poll();
    }
    let health = pages.status.health();
    if health.is_healthy {
        return (StatusCode::OK, "ok\n".into());
    }

    let standby = pages.status.now().trouble.filter(|_| health.alarms.is_empty());
    let standby = standby.map(|why| format!("this agent is on standby: {why}\n"));
    let alarms = health.alarms.iter().map(|alarm| format!("{}: {}\n", alarm.level.name(), health.describe(alarm)));
    (StatusCode::SERVICE_UNAVAILABLE, eyrie_text::safe_text(&alarms.chain(standby).collect::<String>()))
}

/// Succeeds if the tail is running.
async fn ready(State(pages): State<Pages>) -> (StatusCode, &'static str) {
    if pages.status.now().running {
        (StatusCode::OK, "ok\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "continuous backup is not running yet\n")
    }
}

/// `status` and `check` say in the query that a script has run them.
async fn status(State(pages): State<Pages>, RawQuery(query): RawQuery) -> Response {
    if query.is_some_and(|query| query.strip_prefix("monitor=") == Some(&pages.backup_id)) {
        pages.status.note_poll();
    }
    let state = pages.status.now();
    let mut response = serde_json::to_value(&state).unwrap_or_default();
    response["backup_id"] = pages.backup_id.into();
    response["lag_ms"] = state.lag_ms(Now::read()).into();
    if let Ok(Value::Object(health)) = serde_json::to_value(pages.status.health()) {
        health.into_iter().for_each(|(name, value)| response[name] = value);
    }
    ([(header::CONTENT_TYPE, "application/json")], eyrie_text::safe_json(&response.to_string())).into_response()
}
