//! The routes below `/api/v1`, their parameters and their errors. `openapi.yaml` defines them.

mod actions;
mod jobs;
mod keys;
mod milvus;
mod overview;
mod timeline;
mod trends;

use std::collections::HashMap;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequestParts, Query, Request, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use eyrie_archive::point_in_time::parse_at;
use eyrie_archive::{Error, ErrorKind};
use eyrie_catalog::{PointInTime, TimelineId};
use eyrie_object_storage as storage;
use eyrie_text::{ArchiveFlags, printable, safe_text};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::moment::Moment;
use crate::server::Shared;

const OPENAPI: &str = include_str!("../../openapi.yaml");

type RouteResult = Result<Json, Problem>;

/// A response. Its texts are escaped by [`printable`], except for their line ends.
struct Json(Value);

/// A request with its parameters.
struct Call {
    shared: Arc<Shared>,
    parameters: HashMap<String, String>,
}

/// Why a request failed, and what to do.
#[derive(Serialize)]
pub(crate) struct Problem {
    #[serde(skip)]
    status: StatusCode,
    error: String,
    next: String,
}

fn routes() -> [(&'static str, MethodRouter<Arc<Shared>>); 18] {
    [
        ("/openapi.json", get(async || Json(definition()))),
        ("/overview", get(overview::overview)),
        ("/live", get(overview::live)),
        ("/cluster", get(overview::cluster)),
        ("/timeline", get(|call| with_names(call, timeline::timeline))),
        ("/events", get(timeline::events)),
        ("/point", get(|call| with_names(call, |call| reading(call, timeline::point)))),
        ("/collections", get(|call| reading(call, milvus::collections))),
        ("/collection", get(|call| reading(call, milvus::collection))),
        ("/keys", get(|call| reading(call, keys::keys))),
        ("/key", get(|call| reading(call, keys::key))),
        ("/key-changes", get(|call| reading(call, keys::changes))),
        ("/jobs", get(jobs::jobs)),
        ("/jobs/{job}/{action}", post(jobs::act)),
        ("/trends", get(trends::trends)),
        ("/actions", get(actions::list)),
        ("/actions/{verb}", post(actions::act)),
        ("/plans", post(|call| reading(call, actions::plan))),
    ]
}

/// `signed_in` serves the clients with a token.
pub(crate) fn router(shared: Arc<Shared>, signed_in: Arc<Shared>) -> Router {
    let api = routes().into_iter().fold(Router::new(), |router, (path, route)| router.route(path, route));
    let api = api.fallback(async || Problem::not_found("there is no such route", "see /api/v1/openapi.json"));
    Router::new().nest("/api/v1", api.layer(from_fn_with_state(signed_in, admit)).with_state(shared))
}

fn definition() -> Value {
    eyrie_text::yaml::parse(OPENAPI).expect("a test reads the definition")
}

async fn admit(State(signed_in): State<Arc<Shared>>, request: Request, next: Next) -> Result<Response, Problem> {
    let (mut head, body) = request.into_parts();
    let role = signed_in.access.check(&head).await?;
    head.extensions.insert(role);
    // The check has refused a wrong token.
    if head.headers.contains_key(header::AUTHORIZATION) {
        head.extensions.insert(signed_in);
    }
    Ok(next.run(Request::from_parts(head, body)).await)
}

/// Runs a route that reads keys on a thread of its own, few at a time. It ends when its client has gone.
async fn reading<F: Future<Output = RouteResult> + 'static>(call: Call, route: fn(Call) -> F) -> RouteResult {
    let permit = call.shared.reads.clone().acquire_owned().await;
    let (mut sender, receiver) = tokio::sync::oneshot::channel();
    tokio::task::spawn_blocking(move || {
        tokio::runtime::Handle::current().block_on(async {
            tokio::select! {
                answer = route(call) => drop(sender.send(answer)),
                () = sender.closed() => {}
            }
        });
        drop(permit);
    });
    receiver.await.map_err(|_| Error::new(ErrorKind::Internal, "the request ended unexpectedly"))?
}

/// Runs a route whose response may have IDs in the place of the names of collections.
async fn with_names<F: Future<Output = RouteResult>>(call: Call, route: fn(Call) -> F) -> RouteResult {
    let shared = call.shared.clone();
    let mut response = route(call).await?;
    shared.archive.fill_in_names(&shared.config, &mut response.0).await;
    Ok(response)
}

impl Call {
    /// A parameter; empty if it is missing.
    fn text(&self, name: &str) -> &str {
        self.parameters.get(name).map_or("", String::as_str)
    }

    fn get<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Problem> {
        self.parse(name, str::parse)
    }

    fn parse<T, E: Display>(&self, name: &str, parse: impl Fn(&str) -> Result<T, E>) -> Result<Option<T>, Problem> {
        let given = Some(self.text(name)).filter(|text| !text.is_empty());
        given.map(parse).transpose().map_err(|why| Problem::invalid(format!("`{name}`: {why}")))
    }

    /// A parameter that names a variant of an enum.
    fn choice<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, Problem> {
        self.parse(name, |text| serde_json::from_value(text.into()))
    }

    /// The parameter `at`; `None` for the present.
    fn at(&self) -> Result<Option<PointInTime>, Problem> {
        if self.text("at") == "now" { Ok(None) } else { self.parse("at", parse_at) }
    }

    fn timeline(&self) -> Result<Option<TimelineId>, Problem> {
        Ok(self.get("timeline")?.map(TimelineId))
    }

    async fn moment(&self) -> Result<Moment, Problem> {
        Ok(Moment::find(&self.shared, self.at()?, self.timeline()?).await?)
    }

    fn offset(&self) -> Result<usize, Problem> {
        Ok(self.get("offset")?.unwrap_or(0))
    }
}

impl FromRequestParts<Arc<Shared>> for Call {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, shared: &Arc<Shared>) -> Result<Self, Problem> {
        let Query(parameters) = Query::try_from_uri(&parts.uri).map_err(Problem::invalid)?;
        Ok(Self { shared: parts.extensions.get().unwrap_or(shared).clone(), parameters })
    }
}

impl Json {
    fn encode(mut self) -> String {
        escape(&mut self.0);
        self.0.to_string()
    }
}

fn escape(value: &mut Value) {
    match value {
        Value::String(text) if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) => {}
        Value::String(text) => *text = text.split('\n').map(printable).collect::<Vec<_>>().join("\n"),
        Value::Array(all) => all.iter_mut().for_each(escape),
        Value::Object(all) => all.values_mut().for_each(escape),
        _ => {}
    }
}

impl IntoResponse for Json {
    fn into_response(self) -> Response {
        ([(header::CONTENT_TYPE, "application/json")], self.encode()).into_response()
    }
}

impl Problem {
    pub(crate) fn new(status: StatusCode, error: impl Display, next: &str) -> Self {
        Self { status, error: safe_text(&error.to_string()), next: safe_text(next) }
    }

    fn invalid(error: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error, "correct the request")
    }

    /// The problem of an error whose advice is for this request, not for a page that only reads.
    fn with_own_advice(error: Error) -> Self {
        let next = safe_text(&error.next_step(ArchiveFlags::NONE));
        Self { next, ..error.into() }
    }

    fn not_found(error: &str, next: &str) -> Self {
        Self::new(StatusCode::NOT_FOUND, error, next)
    }
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let own = error.next_step(ArchiveFlags::NONE);
        let (status, next) = match error.kind {
            ErrorKind::Request => (StatusCode::BAD_REQUEST, own.as_str()),
            ErrorKind::NotRestorable => (StatusCode::NOT_FOUND, "choose another point in time"),
            ErrorKind::Storage(storage::ErrorKind::NoMatchingKey) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "reading archived data needs the private key. If the agent has the key, sign in. Otherwise run `eyrie \
                 console --identity FILE`, or set `console.identity`",
            ),
            _ => (StatusCode::SERVICE_UNAVAILABLE, own.as_str()),
        };
        Self::new(status, error.what(), next)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let challenge = (self.status == StatusCode::UNAUTHORIZED).then_some([(header::WWW_AUTHENTICATE, "Bearer")]);
        (self.status, challenge, Json(json!(self))).into_response()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_definition_has_exactly_the_routes() {
        let definition = definition();
        let defined: BTreeSet<&str> = definition["paths"].as_object().unwrap().keys().map(String::as_str).collect();
        assert_eq!(defined, routes().map(|(path, _)| path).into());
    }
}
