//! HTTP endpoints of the agent: `/metrics`, `/healthz`, `/readyz`, `/status`. Read-only; they expose no secrets.

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use eyrie_basics::UnixMillis;
use eyrie_catalog::assessment::Judge;
use serde_json::Value;

use crate::assessment::describe;
use crate::clock::Now;
use crate::status::Status;

/// State shared by the HTTP handlers.
#[derive(Clone)]
pub(crate) struct Pages {
    pub(crate) status: Arc<Status>,
    /// The configuration file, quoted for a shell.
    pub(crate) config_word: String,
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
    let text = pages.status.metrics(UnixMillis::now());
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4")], text).into_response()
}

/// Fails while the newest point in time cannot be restored, or an alarm is critical. Lists the alarms that cause notices, one on each line.
async fn health(State(pages): State<Pages>) -> (StatusCode, String) {
    let health = pages.status.health();
    let alarms = health.alarms.iter().filter(|alarm| alarm.is_urgent());
    let lines: Vec<String> =
        alarms.map(|alarm| format!("{}: {}\n", alarm.level.name(), alarm.text(&pages.config_word))).collect();

    match pages.status.now().trouble {
        _ if health.is_healthy => (StatusCode::OK, format!("ok\n{}", lines.concat())),
        Some(why) if lines.is_empty() => {
            (StatusCode::SERVICE_UNAVAILABLE, eyrie_text::safe_text(&format!("this agent is on standby: {why}\n")))
        }
        None if lines.is_empty() => {
            let findings = health.assessment.findings_for(Judge::Backup).map(|finding| describe(finding) + "\n");
            (StatusCode::SERVICE_UNAVAILABLE, eyrie_text::safe_text(&findings.collect::<String>()))
        }
        _ => (StatusCode::SERVICE_UNAVAILABLE, lines.concat()),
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
    response["backup_id"] = pages.backup_id.into();
    response["lag_ms"] = state.lag_ms(Now::read()).into();
    if let Ok(Value::Object(health)) = serde_json::to_value(pages.status.health()) {
        health.into_iter().for_each(|(name, value)| response[name] = value);
    }
    ([(header::CONTENT_TYPE, "application/json")], eyrie_text::safe_json(&response.to_string())).into_response()
}
