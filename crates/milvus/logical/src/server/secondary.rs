//! `POST /restore_secondary`: fills a new standby cluster.

use std::sync::Arc;

use eyrie_milvus_formats::logical::CollectionName;
use eyrie_object_storage::progress::Reporter;
use serde::Deserialize;
use serde_json::{Value, json};

use super::tasks::TaskKind;
use super::{App, Failure, wire};
use crate::commands::secondary::{self, Options};
use crate::{Clients, Error, ErrorKind, Result};

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct RestoreSecondary {
    #[serde(rename = "requestId")]
    request_id: String,
    backup_name: String,
    #[serde(rename = "sourceClusterID")]
    source_cluster_id: String,
    #[serde(rename = "targetClusterID")]
    target_cluster_id: String,
    #[serde(rename = "async")]
    in_background: bool,
    path: String,
    #[serde(rename = "enableResume")]
    enable_resume: bool,
}

pub(super) async fn begin(app: Arc<App>, request: RestoreSecondary) -> Result<Value, Failure> {
    if request.enable_resume {
        return Err(secondary::refuse_resumption().into());
    }
    let name = wire::name(&request.backup_name)?;
    let options = Options::new(&request.source_cluster_id, &request.target_cluster_id)?;
    if app.tasks.running(TaskKind::Restore, name.as_str()).await.is_some() {
        let what = format!("the backup {name} is already being restored");
        return Err(Error::new(ErrorKind::Exists, what).advise("wait until it finishes (GET /api/v1/tasks)").into());
    }
    // Report errors that can be detected in advance in the response, not in the task.
    let settings = wire::elsewhere(&app.settings, "", &request.path)?;
    let clients = Clients::open(&settings).await?;
    secondary::plan(&clients, &settings, &name, &options).await?;
    let task = app.tasks.name_after(&request.request_id, TaskKind::Restore, name.as_str()).await?;
    let run = async move |reporter: Reporter| {
        let clients = Clients::open(&settings).await?;
        let never = Box::pin(std::future::pending());
        let filled = secondary::restore(&clients, &settings, &name, &options, &reporter, never).await?;
        let task = |(name, rows): &(CollectionName, u64)| wire::collection_task(name, 2, "", Some(*rows));
        let collections: Vec<Value> = filled.collections.iter().map(task).collect();
        Ok(json!({ "collection_restore_tasks": collections }))
    };
    let task = app.tasks.begin(task, run).await?;
    app.tasks.answer(&task, !request.in_background).await
}
