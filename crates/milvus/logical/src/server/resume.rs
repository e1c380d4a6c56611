//! `POST /resume_restore` and `POST /cleanup_failed_restore`.

use std::sync::Arc;

use eyrie_object_storage::progress::Reporter;
use serde::Deserialize;
use serde_json::{Value, json};

use super::tasks::{BackupLocation, NewTask, TaskKind};
use super::{App, Failure, start_restore, wire};
use crate::commands::restore::{self, TaskId};
use crate::{Clients, ErrorKind};

/// Further fields are refused: they would look like a change of the restore's options.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Control {
    id: String,
    #[serde(default, rename = "requestId")]
    _request_id: String,
}

/// Responds as soon as the restore runs again.
pub(super) async fn resume(app: Arc<App>, request: Control) -> Result<Value, Failure> {
    let id = TaskId::parse(&request.id)?;
    let location = app.tasks.find_resumable(&id).await?.unwrap_or_default();
    let settings = wire::elsewhere(&app.settings, &location.bucket_name, &location.path)?;
    let (name, options) = restore::find_unfinished(&Clients::open(&settings).await?, &id).await?;

    let task = NewTask { id, kind: TaskKind::Restore, name: name.to_string(), resumable: Some(location) };
    let id = start_restore(&app, task, settings, name, options).await?;
    app.tasks.answer(&id, false).await
}

pub(super) async fn clean_up(app: Arc<App>, request: Control) -> Result<Value, Failure> {
    let id = TaskId::parse(&request.id)?;
    let resumable = app.tasks.find_resumable(&id).await?;
    let BackupLocation { bucket_name, path } = resumable.clone().unwrap_or_default();
    let settings = wire::elsewhere(&app.settings, &bucket_name, &path)?;
    let clients = Clients::open(&settings).await?;

    let mut task = app.tasks.get(id.as_str()).await?.unwrap_or_else(|| json!({ "id": id }));
    match restore::find_unfinished(&clients, &id).await {
        // it has succeeded, or this request is repeated
        Err(failure) if failure.kind == ErrorKind::NotFound && resumable.is_some() => return Ok(task),
        found => drop(found?),
    }

    let incomplete = restore::clean_up(&clients, &settings, &id, &Reporter::none()).await?;
    task["incomplete"] = incomplete.iter().map(ToString::to_string).collect();
    Ok(task)
}
