//! The REST API of the fake Milvus: binlog lists of segments, and imports as in 2.4 and newer.

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;
use axum::routing::{get, post};
use eyrie_milvus_formats::salvage::PrimaryKey;
use futures::TryStreamExt;
use serde_json::{Value, json};

use super::{Deleted, FakeMilvus};

/// A requested import.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Asked {
    pub(crate) partition: String,
    pub(crate) files: Vec<Vec<String>>,
    pub(crate) options: Value,
}

impl FakeMilvus {
    /// Serves the API on a free port; returns its URL.
    pub(crate) async fn serve_rest(&self) -> String {
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let router = Router::new()
            .route("/v2/vectordb/segments/describe", post(describe))
            .route("/v2/vectordb/jobs/import/create", post(create))
            .route("/v2/vectordb/jobs/import/describe", post(state))
            .route("/api/v1/_collection/desc", get(describe_birds))
            .route("/api/v1/_dc/segments", get(list_segments_of_birds))
            .route("/other/api/v1/_dc/segments", get(|| async { "[]" }))
            .route("/v2/vectordb/jobs/import/commit", post(commit))
            .route("/v2/vectordb/jobs/import/list", post(list))
            .with_state(self.clone());
        tokio::spawn(async move { axum::serve(listener, router).await });
        address
    }

    /// All imports requested over REST.
    pub(crate) fn asked(&self) -> Vec<Asked> {
        self.state.lock().unwrap().asked.clone()
    }

    /// From now on, an import needs a commit by its client.
    pub(crate) fn replicate(&self) {
        self.state.lock().unwrap().replicates = true;
    }

    /// Sets whether requests for the state of an import are refused.
    pub(crate) fn withhold_import_states(&self, withholds: bool) {
        self.state.lock().unwrap().withholds_import_states = withholds;
    }

    /// Reports all earlier imports as failed ones that do not exist. Their rows stay.
    pub(crate) fn forget_imports(&self) {
        for (job, outcome) in &mut self.state.lock().unwrap().imports {
            *outcome = Err(format!("import job does not exist, jobID={job}"));
        }
    }

    /// Forgets each import before it reports its state.
    pub(crate) fn forget_imports_at_once(&self) {
        self.state.lock().unwrap().forgets_imports_at_once = true;
    }

    /// Lists an import that waits for its commit.
    pub(crate) fn leave_uncommitted(&self, job: i64) {
        self.state.lock().unwrap().uncommitted.push(job);
    }
}

/// The management API's view of the collection `birds`, whose dynamic field has the ID 103.
async fn describe_birds(State(fake_milvus): State<FakeMilvus>) -> String {
    let fields = json!([{ "field_id": "\"100\"" }, { "field_id": "\"103\"", "is_dynamic": true }]);
    json!({ "collection_id": fake_milvus.stored("birds").0.to_string(), "fields": fields }).to_string()
}

/// The management API's list of the segments of `birds`. The first one belongs to an uncommitted import.
async fn list_segments_of_birds(State(fake_milvus): State<FakeMilvus>, RawQuery(query): RawQuery) -> String {
    if !query.unwrap_or_default().split('&').any(|pair| pair == "in=dc") {
        return "[]".to_owned();
    }

    let segments = fake_milvus.stored("birds").2.into_iter().enumerate();
    let listed = segments.map(|(n, one)| json!({ "segment_id": one.segment_id.to_string(), "is_importing": n == 0 }));
    Value::Array(listed.collect()).to_string()
}

async fn describe(State(fake_milvus): State<FakeMilvus>, body: String) -> String {
    let body: Value = serde_json::from_str(&body).unwrap();
    let collections: Vec<_> = fake_milvus.state.lock().unwrap().collections.values().cloned().collect();
    let mut infos = Vec::new();
    let uncounted = fake_milvus.state.lock().unwrap().uncounted.clone();
    for id in body["segmentIds"].as_array().unwrap() {
        let found = collections.iter().flat_map(|one| &one.segments).find(|one| Some(one.segment_id) == id.as_i64());
        let Some(info) = found else { return json!({ "code": 1100, "message": "segment not found" }).to_string() };
        let logs = async |kind: &str| {
            let folder = format!("{kind}/{}/{}/{}/", info.collection_id, info.partition_id, info.segment_id);
            let listed: Vec<_> = fake_milvus.bucket.list(&folder).try_collect().await.unwrap();
            let counted = listed.iter().filter(|entry| !uncounted.contains(&entry.key));
            let ids = counted.map(|entry| {
                let parts: Vec<i64> = entry.key[folder.len()..].split('/').map(|id| id.parse().unwrap()).collect();
                let field = if parts.len() > 1 { parts[0] } else { 0 };
                json!({ "fieldID": field, "logIDs": [parts[parts.len() - 1].to_string()] })
            });
            ids.collect::<Vec<Value>>()
        };
        let inserts = logs("insert_log").await;
        let deletes = logs("delta_log").await;
        infos.push(json!({
            "segmentID": info.segment_id, "vChannel": "by-dev-rootcoord-dml_0_1v0", "insertLogs": inserts, "deltaLogs": deletes,
        }));
    }
    json!({ "code": 0, "data": { "segmentInfos": infos } }).to_string()
}

async fn create(State(fake_milvus): State<FakeMilvus>, body: String) -> String {
    let body: Value = serde_json::from_str(&body).unwrap();
    let files: Vec<Vec<String>> = serde_json::from_value(body["files"].clone()).unwrap();
    let text = |key: &str| body[key].as_str().unwrap_or_default().to_owned();
    let asked = Asked { partition: text("partitionName"), files, options: body["options"].clone() };
    let commits_itself = asked.options["auto_commit"] != "false";
    if commits_itself && fake_milvus.state.lock().unwrap().replicates {
        return json!({ "code": 1100, "message": "auto_commit=true is refused while replicating" }).to_string();
    }
    fake_milvus.state.lock().unwrap().asked.push(asked.clone());
    assert_eq!(asked.options["backup"], "true", "the stand-in imports only binlogs with rows");
    let target = match fake_milvus.find(&text("collectionName")) {
        Ok(target) => target,
        Err(status) => return json!({ "code": status.code, "message": status.reason }).to_string(),
    };

    let mut segments = Vec::new();
    for paths in &asked.files {
        segments.extend(fake_milvus.list_segments(paths).await);
    }
    if segments.is_empty() {
        return json!({ "code": 2100, "message": "no binlog to import: importing data failed" }).to_string();
    }

    let mut came: Vec<(PrimaryKey, u64)> = Vec::new();
    let mut failed = None;
    for folders in &segments {
        match fake_milvus.import_now(folders, Deleted::Before).await {
            Ok(rows) => {
                fake_milvus.store(&target, &asked.partition, &folders[0], rows.len() as i64).await;
                came.extend(rows);
            }
            Err(why) => failed = Some(why),
        }
    }

    if failed.is_none() {
        fake_milvus.add_imported(&target, &came);
    }

    let task = fake_milvus.id();
    let mut state = fake_milvus.state.lock().unwrap();
    let rows = came.len() as i64;
    if !commits_itself {
        state.uncommitted.push(task);
    }
    state.imports.insert(task, failed.map_or(Ok(rows), Err));
    json!({ "code": 0, "data": { "jobId": task.to_string() } }).to_string()
}

async fn state(State(fake_milvus): State<FakeMilvus>, headers: HeaderMap, body: String) -> String {
    let body: Value = serde_json::from_str(&body).unwrap();
    // Milvus 2.6.20 takes the database of this call only from the header.
    if headers.get("DB-Name").and_then(|name| name.to_str().ok()) != body["dbName"].as_str() {
        return json!({ "code": 1800, "message": "permission deny in the `default` database" }).to_string();
    }

    let job: i64 = body["jobId"].as_str().unwrap().parse().unwrap();
    if fake_milvus.state.lock().unwrap().withholds_import_states {
        return json!({ "code": 1, "message": "service not ready" }).to_string();
    }
    let forgets_at_once = fake_milvus.state.lock().unwrap().forgets_imports_at_once;
    if forgets_at_once {
        fake_milvus.forget_imports();
    }
    let is_uncommitted = fake_milvus.state.lock().unwrap().uncommitted.contains(&job);
    let data = match &fake_milvus.state.lock().unwrap().imports[&job] {
        Ok(_) if is_uncommitted => json!({ "state": "Uncommitted", "progress": 99 }),
        Ok(rows) => json!({ "state": "Completed", "progress": 100, "importedRows": rows }),
        Err(why) => json!({ "state": "Failed", "reason": why }),
    };
    json!({ "code": 0, "data": data }).to_string()
}

async fn commit(State(fake_milvus): State<FakeMilvus>, body: String) -> String {
    let body: Value = serde_json::from_str(&body).unwrap();
    let job: i64 = body["jobId"].as_str().unwrap().parse().unwrap();
    fake_milvus.state.lock().unwrap().uncommitted.retain(|other| *other != job);
    json!({ "code": 0, "data": {} }).to_string()
}

async fn list(State(fake_milvus): State<FakeMilvus>, _body: String) -> String {
    let jobs = fake_milvus.state.lock().unwrap().uncommitted.clone();
    let records = Vec::from_iter(jobs.iter().map(|job| json!({ "jobId": job.to_string(), "state": "Uncommitted" })));
    json!({ "code": 0, "data": { "records": records } }).to_string()
}
