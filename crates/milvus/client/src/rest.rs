//! Client for Milvus's REST API, needed for what gRPC lacks: imports (2.4 and newer) and the binlogs of a segment
//! (2.5.8).

use std::time::Duration;

use eyrie_object_storage::bucket::{Secret, cause};
use serde_json::Value;

use crate::http;
use crate::limits::MILVUS_CALL_LIMIT;
use crate::reason::Reason;
use crate::{Error, ErrorKind, MilvusSettings, Result};

/// Server-side timeout of a request in seconds: listing the files of an import can take long.
const REQUEST_TIMEOUT_SECS: &str = "600";

/// REST client.
pub struct Rest {
    /// The client, or why it could not be created.
    client: Result<reqwest::Client>,
    address: String,
    login: Option<(String, Secret)>,
}

impl Rest {
    /// Creates a client with the address and credentials in the settings.
    pub fn new(milvus: &MilvusSettings) -> Rest {
        Rest {
            client: http::client(milvus.ca.as_ref(), MILVUS_CALL_LIMIT),
            address: milvus.rest.clone(),
            login: milvus.user.clone().zip(milvus.password.clone()),
        }
    }

    /// Sends a request; returns the `data` of the response.
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`] if there was no response, [`ErrorKind::Refused`] if Milvus returned an error.
    pub async fn post(&self, path: &str, body: &Value, limit: Duration) -> Result<Value> {
        let away = |why: String| {
            let next = "check milvus.rest.endpoint (default: Milvus's address and port)";
            Error::new(
                ErrorKind::Unavailable,
                format!("request to Milvus's REST API at {} failed: {why}", self.address),
            )
            .advise(next)
        };
        let client = self.client.as_ref().map_err(|error| away(error.what().clone()))?;
        let mut request = client.post(format!("{}{path}", self.address)).timeout(limit);
        request = request.header("Request-Timeout", REQUEST_TIMEOUT_SECS).header("Content-Type", "application/json");
        if let Some((user, password)) = &self.login {
            request = request.bearer_auth(format!("{user}:{}", password.reveal()));
        }
        // For some calls, Milvus checks privileges in the database of this header, and ignores that of the body.
        if let Some(database) = body["dbName"].as_str() {
            request = request.header("DB-Name", database);
        }

        let answer = request.body(body.to_string()).send().await;
        let answer = answer.map_err(|error| away(cause(error)))?;
        let status = answer.status();
        let text = answer.text().await.map_err(|error| away(cause(error)))?;
        let value: Value =
            serde_json::from_str(&text).map_err(|_| away(format!("unexpected response: {status}, not JSON")))?;
        // The success code is 200 in 2.4 and 0 in newer versions.
        match value["code"].as_i64() {
            Some(0 | 200) => Ok(value["data"].clone()),
            code => {
                let why = value["message"].as_str().unwrap_or("no reason given");
                let what = format!("Milvus rejected the request: {why} (code {})", code.unwrap_or_default());
                let mut error = Error::new(ErrorKind::Refused, what);
                error.details.reason = Reason::parse(path, why);
                Err(error)
            }
        }
    }
}

/// State of an import in Milvus.
pub enum ImportState {
    /// Milvus tells none.
    Unknown,
    /// In progress.
    Working,
    /// Complete but invisible until the commit.
    Uncommitted,
    /// Committed, with this number of rows.
    Completed(u64),
    /// Failed, with Milvus's message and the reason in it.
    Failed(String, Option<Reason>),
}

impl ImportState {
    /// Reads the description of an import. Also returns a value that changes as the import progresses.
    pub fn parse(data: &Value) -> (ImportState, String) {
        let name = data["state"].as_str().unwrap_or_default();
        let state = match name {
            "" => ImportState::Unknown,
            "Uncommitted" => ImportState::Uncommitted,
            "Completed" => {
                let rows = number(&data["importedRows"]).or_else(|| number(&data["totalRows"])).unwrap_or_default();
                ImportState::Completed(u64::try_from(rows).unwrap_or_default())
            }
            "Failed" => {
                let why = data["reason"].as_str().unwrap_or("no reason given");
                ImportState::Failed(why.to_owned(), Reason::parse("jobs/import/describe", why))
            }
            _ => ImportState::Working,
        };
        (state, format!("{name} {} %", data["progress"]))
    }
}

/// A 64-bit integer, which some responses encode as a string.
pub fn number(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}
