//! Imports over REST, for Milvus 2.4 and newer.

use eyrie_milvus_client::limits::MILVUS_CALL_LIMIT;
use eyrie_milvus_client::reason::Reason;
use eyrie_milvus_client::rest::{ImportState, number};
use serde_json::{Map, Value, json};

use super::Run;
use super::import::Import;
use super::plan::Item;
use crate::{Error, ErrorKind, Result};

impl Run<'_> {
    pub(super) async fn start_by_rest(&self, item: &Item, import: &Import<'_>) -> Result<String> {
        let mut options = Map::new();
        let mut add = |key: &str, value: String| drop(options.insert(key.to_owned(), Value::String(value)));
        add("backup", "true".to_owned());
        if import.storage_version > 0 {
            add("storage_version", import.storage_version.to_string());
        }
        if let Some(until) = import.until {
            add("end_ts", until.to_string());
        }
        if let Some(key) = &item.key {
            add("ezk", key.clone());
        }
        let mut body = json!({
            "dbName": item.target.database, "collectionName": item.target.name, "partitionName": import.partition,
            "files": import.files, "options": options,
        });
        let created = self.ask("create", &body).await;
        let data = match created {
            Err(refusal) if refusal.details.reason == Some(Reason::NeedsOwnCommit) => {
                body["options"]["auto_commit"] = json!("false");
                self.ask("create", &body).await?
            }
            Err(refusal) if refusal.details.reason == Some(Reason::NeedsImportPrivilege) => {
                let grant = "grant the user the privilege ImportBinlog on all databases and collections (`*`, `*`)";
                return Err(refusal.advise(self.then(grant)));
            }
            created => created?,
        };
        let job = data["jobId"].as_str().map(str::to_owned).or_else(|| number(&data["jobId"]).map(|id| id.to_string()));
        // Don't include the response in the error: it may repeat secrets of the request.
        job.ok_or_else(|| Error::new(ErrorKind::Refused, "Milvus did not start the import and gave no reason"))
    }

    /// The state of an import, and a value that changes as it progresses.
    pub(crate) async fn describe_import(&self, item: &Item, job: &str) -> Result<(ImportState, String)> {
        Ok(ImportState::parse(&self.ask_about("describe", item, job).await?))
    }

    /// Describes or commits an import; returns the `data` of the response.
    pub(super) async fn ask_about(&self, call: &str, item: &Item, job: &str) -> Result<Value> {
        self.ask(call, &json!({ "dbName": item.target.database, "jobId": job })).await
    }

    /// Calls the import API; returns the `data` of the response.
    async fn ask(&self, call: &str, body: &Value) -> Result<Value> {
        let limit = if call == "create" { MILVUS_CALL_LIMIT * 10 } else { MILVUS_CALL_LIMIT };
        let answer = self.rest.post(&format!("/v2/vectordb/jobs/import/{call}"), body, limit).await;
        answer.map_err(|failure| match failure.kind {
            ErrorKind::Refused => failure.advise(self.then("fix the reported cause")),
            _ => failure,
        })
    }
}
