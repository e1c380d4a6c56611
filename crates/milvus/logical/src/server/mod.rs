//! `server`: milvus-backup's REST API, extended with token authentication, persistent tasks and cancellation.
//!
//! ```text
//! request ─▶ authentication ─▶ wire: parse ─▶ task: recorded, run, recorded ─▶ response {requestId, code, msg, data}
//! ```
//!
//! The codes in the body are those of milvus-backup. The HTTP status matches them, whereas milvus-backup always returns
//! 200.

mod connections;
mod resume;
mod secondary;
mod tasks;
mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_recursion::async_recursion as boxed;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use eyrie_api::listener::Listener;
use eyrie_api::sites::Sites;
use eyrie_milvus_formats::logical::BackupName;
use eyrie_object_storage::bucket::Secret;
use eyrie_object_storage::progress::Reporter;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use self::tasks::{NewTask, TaskKind, Tasks};
use super::Clients;
use super::config::Settings;
use crate::commands::{check, create, restore};
use crate::repository::store::Store;
use crate::{Error, ErrorKind, Result};

/// The OpenAPI description of this API.
pub const OPENAPI: &str = include_str!("openapi.json");

/// State shared by all requests.
struct App {
    settings: Settings,
    store: Store,
    tasks: Tasks,
    token: Option<Secret>,
}

/// Why a request has failed, with the task that it has begun if the client needs that.
struct Failure {
    error: Error,
    task: Option<Box<Value>>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, task: None }
    }
}

type Shared = State<Arc<App>>;
type Parameters = Query<BTreeMap<String, String>>;

/// Serves until `stop` is ready and all open requests are answered. Several servers may share the backup storage: each
/// runs its own tasks, and tasks of a server that is no longer active are reported as failed.
///
/// # Errors
/// The backup storage can't be read or written.
#[boxed]
pub async fn serve(
    settings: Settings,
    listener: Listener,
    token: Option<Secret>,
    stop: BoxFuture<'static, ()>,
) -> Result<()> {
    let store = Store::open(&settings)?;
    // Held here to release the lock when the server stops, even if tasks are still running.
    let (tasks, _claim) = Tasks::open(store.bucket()).await?;
    // A browser does not add the token by itself.
    let sites = if token.is_some() { Sites::Any } else { listener.sites() };
    let app = Arc::new(App { settings, store, tasks, token });
    connections::serve(listener, router(app).layer(from_fn_with_state(sites, check_site)), stop).await;
    Ok(())
}

fn router(app: Arc<App>) -> Router {
    let guarded = Router::new()
        .route("/create", post(create_backup))
        .route("/list", get(list))
        .route("/get_backup", get(get_backup))
        .route("/delete", delete(delete_backup))
        .route("/restore", post(|app, headers, body| submit(app, headers, body, begin_restore)))
        .route("/restore_secondary", post(|app, headers, body| submit(app, headers, body, secondary::begin)))
        .route("/resume_restore", post(|app, headers, body| submit(app, headers, body, resume::resume)))
        .route("/cleanup_failed_restore", post(|app, headers, body| submit(app, headers, body, resume::clean_up)))
        .route("/has_l0", get(has_l0))
        .route("/l0compact", post(compact_l0))
        .route("/get_l0compact", get(compact_l0))
        .route("/get_restore", get(get_restore))
        .route("/tasks", get(list_tasks))
        .route("/cancel", delete(cancel))
        .route("/check", get(check_all))
        .layer(from_fn_with_state(app.clone(), guard));
    let open = Router::new()
        .route("/hello", get(hello))
        .route("/docs/openapi.json", get(|| async { ([(header::CONTENT_TYPE, "application/json")], OPENAPI) }));
    Router::new().nest("/api/v1", guarded.merge(open)).route("/", get(hello)).with_state(app)
}

async fn hello() -> &'static str {
    "Hello, this is the backup service"
}

async fn check_site(State(sites): State<Sites>, request: Request, next: Next) -> Response {
    let Err(rejection) = sites.check(request.uri(), request.headers()) else { return next.run(request).await };
    let failure = Error::new(ErrorKind::Denied, rejection.to_string()).advise("or start it with --token-file FILE");
    (StatusCode::FORBIDDEN, answer(&HeaderMap::new(), "", Err(failure))).into_response()
}

/// Checks the bearer token, if one is configured.
async fn guard(State(app): Shared, request: Request, next: Next) -> Response {
    let Some(token) = &app.token else { return next.run(request).await };
    let given = request.headers().get(header::AUTHORIZATION).and_then(|value| value.to_str().ok());
    match given.and_then(|given| given.strip_prefix("Bearer ")) {
        Some(given) if same(given.as_bytes(), token.reveal().as_bytes()) => next.run(request).await,
        _ => {
            let failure = Error::new(ErrorKind::Denied, "the token is missing or wrong")
                .advise("send Authorization: Bearer TOKEN");
            answer(&HeaderMap::new(), "", Err(failure))
        }
    }
}

/// Compares in constant time, so that response times do not reveal the token.
fn same(a: &[u8], b: &[u8]) -> bool {
    a.len() == b.len() && a.iter().zip(b).fold(0, |all, (a, b)| all | (a ^ b)) == 0
}

/// Parses a request that starts a task, and responds with its ID.
async fn submit<T, F>(State(app): Shared, headers: HeaderMap, body: Bytes, begin: fn(Arc<App>, T) -> F) -> Response
where
    T: DeserializeOwned,
    F: Future<Output = Result<Value, Failure>>,
{
    match (wire::parse(&body), wire::parse(&body)) {
        (Ok(request), Ok(wire::RequestId { id })) => respond(&headers, &id, begin(app, request).await),
        (Err(failure), _) | (_, Err(failure)) => answer(&headers, "", Err(failure)),
    }
}

/// The ID of the request becomes that of the task, so it is also taken from the header.
async fn create_backup(State(app): Shared, headers: HeaderMap, body: Bytes) -> Response {
    match wire::parse::<wire::Create>(&body) {
        Ok(request) => {
            let id = find_request_id(&headers, &request.request_id).to_owned();
            respond(&headers, &id, begin_create(app, request, &id).await)
        }
        Err(failure) => answer(&headers, "", Err(failure)),
    }
}

async fn begin_create(app: Arc<App>, request: wire::Create, request_id: &str) -> Result<Value, Failure> {
    let wait = !request.in_background;
    let mut options = request.options()?;
    options.recipients = app.settings.recipients()?;
    let name = options.name.get_or_insert_with(create::name_of_now).clone();
    let settings = request.settings(&app.settings)?;
    // Each task opens its own connections, since they are bound to its thread.
    let run = async move |reporter: Reporter| {
        let clients = Clients::open(&settings).await?;
        let created = create::create(&clients, &settings, &options, &reporter).await?;
        let failed: Vec<String> = created.failed.iter().map(|one| format!("{}.{}", one.database, one.name)).collect();
        let mut data = wire::summary(&created.info);
        data["failed"] = json!(failed);
        Ok(data)
    };
    if app.tasks.running(TaskKind::Create, name.as_str()).await.is_some() {
        let next = "wait for it (GET /api/v1/get_backup), or cancel it (DELETE /api/v1/cancel)";
        return Err(Error::new(ErrorKind::Exists, format!("backup {} is already being created", name.as_str()))
            .advise(next)
            .into());
    }
    let task = app.tasks.name_after(request_id, TaskKind::Create, name.as_str()).await?;
    let task = app.tasks.begin(task, run).await?;
    app.tasks.answer(&task, wait).await
}

async fn begin_restore(app: Arc<App>, request: wire::Restore) -> Result<Value, Failure> {
    let task = request.task()?;
    let (name, options) = request.options(&task.id)?;
    let id = start_restore(&app, task, request.settings(&app.settings)?, name, options).await?;
    app.tasks.answer(&id, !request.in_background).await
}

/// Returns the ID of the task.
async fn start_restore(
    app: &App,
    task: NewTask,
    settings: Settings,
    name: BackupName,
    options: restore::Options,
) -> Result<String> {
    let clients = Clients::open(&settings).await?;
    // Report errors that can be detected in advance in the response, not in the task.
    restore::plan(&clients, &settings, &name, &options).await?;
    let run = async move |reporter: Reporter| {
        let clients = Clients::open(&settings).await?;
        let restored = restore::restore(&clients, &settings, &name, &options, &reporter).await?;
        let collections: Vec<Value> = restored
            .done
            .iter()
            .map(|(name, rows)| wire::collection_task(name, 2, "", Some(*rows)))
            .chain(restored.failed.iter().map(|(name, why)| wire::collection_task(name, 3, &why.line(), None)))
            .collect();
        match restored.failed.first() {
            None => Ok(json!({ "collection_restore_tasks": collections })),
            Some((name, why)) => Err(why.clone().context(name)),
        }
    };
    app.tasks.begin(task, run).await
}

async fn list(State(app): Shared, headers: HeaderMap, Query(asked): Parameters) -> Response {
    if asked.get("collection_name").is_some_and(|name| !name.is_empty()) {
        let failure = Error::new(ErrorKind::Request, "backups cannot be listed by `collection_name`")
            .advise("omit it; GET /api/v1/get_backup shows the collections of a backup");
        return answer(&headers, "", Err(failure));
    }
    let listed = app.store.list().await.map(|listed| {
        let infos = listed.iter().filter(|one| one.state.is_finished()).filter_map(|one| one.info.as_ref());
        infos
            .map(|b| json!({ "id": b.id, "name": b.name, "size": b.size, "milvus_version": b.milvus_version }))
            .collect()
    });
    answer(&headers, "", listed)
}

async fn get_backup(State(app): Shared, headers: HeaderMap, Query(asked): Parameters) -> Response {
    answer(&headers, "", find(&app, &asked).await)
}

async fn find(app: &App, asked: &BTreeMap<String, String>) -> Result<Value> {
    if let Some(id) = asked.get("backup_id").filter(|id| !id.is_empty()) {
        if let Some(task) = app.tasks.get(id).await? {
            return Ok(task);
        }
        let listed = app.store.list().await?;
        let found = listed.into_iter().find(|one| one.info.as_ref().is_some_and(|info| info.id == *id));
        let none = || {
            Error::new(ErrorKind::NotFound, format!("there is no backup with the id {id}"))
                .advise("GET /api/v1/list lists all backups")
        };
        let backup = app.store.read(&found.ok_or_else(none)?.name).await?;
        return Ok(wire::summary(&backup.info));
    }
    let text = |key: &str| asked.get(key).map_or("", String::as_str);
    let name = wire::name(text("backup_name"))?;
    if let Some(task) = app.tasks.running(TaskKind::Create, name.as_str()).await {
        return Ok(task);
    }
    if !text("bucket_name").is_empty() || !text("path").is_empty() {
        let settings = wire::elsewhere(&app.settings, text("bucket_name"), text("path"))?;
        return Ok(wire::summary(&Store::open(&settings)?.read(&name).await?.info));
    }
    Ok(wire::summary(&app.store.read(&name).await?.info))
}

/// Whether a backup has segments with only deletes.
async fn has_l0(State(app): Shared, headers: HeaderMap, Query(asked): Parameters) -> Response {
    let text = |key: &str| asked.get(key).map_or("", String::as_str);
    let found = async {
        let name = wire::name(text("backup_name"))?;
        let settings = wire::elsewhere(&app.settings, text("bucket_name"), text("path"))?;
        let collections = Store::open(&settings)?.read(&name).await?.info.collection_backups;
        let has_l0 = collections.iter().any(|one| !one.l0_segments.is_empty() || one.segments().any(|one| one.is_l0));
        Ok(json!({ "backup_name": name.as_str(), "has_l0": has_l0 }))
    };
    answer(&headers, "", found.await)
}

async fn compact_l0(headers: HeaderMap) -> Response {
    answer(&headers, "", Err(restore::refuse_l0_compaction()))
}

async fn delete_backup(State(app): Shared, headers: HeaderMap, Query(asked): Parameters) -> Response {
    let deleted = async {
        let name: BackupName = wire::name(asked.get("backup_name").map_or("", String::as_str))?;
        let keys = app.store.plan_delete(&name).await?;
        app.store.delete(&keys, &Reporter::none()).await?;
        Ok(json!({ "objects": keys.len() }))
    };
    answer(&headers, "", deleted.await)
}

async fn get_restore(State(app): Shared, headers: HeaderMap, Query(asked): Parameters) -> Response {
    let id = asked.get("id").map_or("", String::as_str);
    let none = || {
        Error::new(ErrorKind::NotFound, format!("there is no task {id}")).advise("GET /api/v1/tasks lists all tasks")
    };
    answer(&headers, "", app.tasks.get(id).await.and_then(|task| task.ok_or_else(none)))
}

async fn list_tasks(State(app): Shared, headers: HeaderMap) -> Response {
    answer(&headers, "", app.tasks.all().await)
}

async fn cancel(State(app): Shared, headers: HeaderMap, Query(asked): Parameters) -> Response {
    answer(&headers, "", app.tasks.cancel(asked.get("id").map_or("", String::as_str)).await)
}

async fn check_all(State(app): Shared, headers: HeaderMap) -> Response {
    let seen = check::check(&app.settings).await.map(|seen| {
        json!({
            "milvus": seen.milvus, "storage": seen.storage, "storage_is_empty": seen.storage_is_empty, "objects_below": seen.objects_below,
            "backup": seen.backup, "server_side_copy": seen.server_side,
        })
    });
    answer(&headers, "", seen)
}

/// The ID in the body of a request, or else that in its header.
fn find_request_id<'a>(headers: &'a HeaderMap, of_body: &'a str) -> &'a str {
    let header = headers.get("request_id").and_then(|value| value.to_str().ok()).unwrap_or_default();
    if of_body.is_empty() { header } else { of_body }
}

/// The response to a request that begins no task.
fn answer(headers: &HeaderMap, id: &str, data: Result<Value>) -> Response {
    respond(headers, id, data.map_err(Failure::from))
}

/// Formats a response like milvus-backup, with a matching HTTP status.
fn respond(headers: &HeaderMap, id: &str, data: Result<Value, Failure>) -> Response {
    let id = find_request_id(headers, id);
    let (status, code, message, data) = match data {
        // Tasks that an earlier release has recorded contain hashes.
        Ok(data) => (StatusCode::OK, 0, "success".to_owned(), wire::without_password_hashes(data)),
        Err(Failure { error: failure, task }) => {
            let (status, code) = match failure.kind {
                ErrorKind::Request | ErrorKind::Config => (StatusCode::BAD_REQUEST, 400),
                ErrorKind::NotFound => (StatusCode::NOT_FOUND, 404),
                ErrorKind::Exists => (StatusCode::CONFLICT, 3),
                ErrorKind::Denied => (StatusCode::UNAUTHORIZED, 2),
                ErrorKind::Unsupported => (StatusCode::NOT_IMPLEMENTED, 1),
                ErrorKind::Unavailable | ErrorKind::Store => (StatusCode::BAD_GATEWAY, 3),
                ErrorKind::Refused | ErrorKind::RateLimited | ErrorKind::Damaged | ErrorKind::Unfinished => {
                    (StatusCode::INTERNAL_SERVER_ERROR, 3)
                }
            };
            (status, code, failure.to_string(), task.map_or(Value::Null, |task| *task))
        }
    };
    let body = json!({ "requestId": id, "code": code, "msg": message, "data": data });
    (status, [(header::CONTENT_TYPE, "application/json")], Body::from(body.to_string())).into_response()
}
