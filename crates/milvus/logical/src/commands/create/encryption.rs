//! Databases with encryption at rest: their binlogs need the wrapped key that Milvus exports.

use eyrie_milvus_client::http;
use eyrie_milvus_client::limits::MILVUS_CALL_LIMIT;
use eyrie_milvus_formats::logical::meta::DatabaseBackup;
use eyrie_object_storage::bucket::cause;
use serde::Deserialize;

use super::Run;
use crate::{Error, ErrorKind, Result};

/// Property that marks an encrypted database.
const ENCRYPTED: &str = "cipher.enabled";

#[derive(Deserialize)]
struct KeyResponse {
    #[serde(default)]
    ezk: String,
}

impl Run<'_> {
    /// The wrapped key of a database; empty if it is not encrypted.
    pub(super) async fn key_of(&self, database: &DatabaseBackup) -> Result<String> {
        if !database.properties.iter().any(|pair| pair.key == ENCRYPTED && pair.value == "true") {
            return Ok(String::new());
        }
        let name = &database.db_name;
        let unknown = |why: String| {
            let what = format!("the database {name} is encrypted, and Milvus did not return its key: {why}");
            let next = "check milvus.management.endpoint (v1: backup.gcPause.address), or exclude the database with \
                        --filter";
            Error::new(ErrorKind::Unavailable, what).advise(next)
        };
        let client =
            http::client(self.settings.milvus.ca.as_ref(), MILVUS_CALL_LIMIT).map_err(|error| unknown(error.what()))?;
        let address = format!("{}/management/rootcoord/ez/backup", self.settings.milvus.management);
        let address = reqwest::Url::parse_with_params(&address, [("db_name", name)]);
        let address = address.map_err(|error| unknown(error.to_string()))?;
        let answer = client.get(address).send().await.map_err(|error| unknown(cause(error)))?;
        let status = answer.status();
        let text = answer.text().await.map_err(|error| unknown(cause(error)))?;
        match serde_json::from_str::<KeyResponse>(&text) {
            Ok(answer) if status.is_success() && !answer.ezk.is_empty() => Ok(answer.ezk),
            _ => Err(unknown(format!("unexpected response: {status}"))),
        }
    }
}
