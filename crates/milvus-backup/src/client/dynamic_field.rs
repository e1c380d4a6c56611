//! Asks Milvus for the ID of a collection's dynamic field. Only its management API shows that field.

use eyrie_milvus::logical::CollectionName;
use eyrie_object_storage::bucket::cause;
use serde_json::Value;

use super::http;
use crate::config::{MilvusSettings, Tls};
use crate::limits::MILVUS_CALL_LIMIT;
use crate::{Error, ErrorKind, Result};

/// Returns the ID of the field.
///
/// # Errors
/// The management API is unreachable, or is that of another Milvus.
pub(crate) async fn read_id(milvus: &MilvusSettings, name: &CollectionName, collection_id: i64) -> Result<i64> {
    // `eyrie.yaml` has no address for that API.
    if milvus.management.is_empty() {
        let what = format!("fields of {name} were dropped, so Milvus does not tell the ID of its dynamic field");
        let next = "restore into a new collection: `eyrie backup restore --collection NAME --as NEW_NAME`";
        return Err(Error::new(ErrorKind::Unsupported, what).advise(next));
    }

    let described = describe(milvus, name).await;
    let id = described.and_then(|described| {
        find_id(&described, collection_id).ok_or_else(|| "it describes another collection".to_owned())
    });
    id.map_err(|why| {
        let what = format!(
            "fields of {name} were dropped, so only Milvus's management API tells which binlogs have its dynamic \
             field. The request to {} failed: {why}",
            milvus.management
        );
        let next =
            format!("set backup.gcPause.address (v2: milvus.management.endpoint) to http://{}:9091", milvus.address);
        Error::new(ErrorKind::Request, what).advise(next)
    })
}

async fn describe(milvus: &MilvusSettings, name: &CollectionName) -> Result<Value, String> {
    let CollectionName { database, name } = name;
    let url = format!("{}/api/v1/_collection/desc?db_name={database}&collection_name={name}", milvus.management);
    let mut request = http::client(milvus.ca.as_ref(), MILVUS_CALL_LIMIT)?.get(url);
    if let (Some(user), Some(password)) = (&milvus.user, &milvus.password)
        && may_get_password(milvus)
    {
        request = request.bearer_auth(format!("{user}:{}", password.reveal()));
    }

    let response = request.send().await.map_err(cause)?;
    let status = response.status();
    if !status.is_success() {
        return Err(format!("unexpected response: {status}"));
    }
    let text = response.text().await.map_err(cause)?;
    serde_json::from_str(&text).map_err(|_| "the response is not JSON".to_owned())
}

/// The password goes only to the host that gets it anyway, and with no less encryption.
fn may_get_password(milvus: &MilvusSettings) -> bool {
    reqwest::Url::parse(&milvus.management).is_ok_and(|url| {
        url.host_str() == Some(milvus.address.as_str()) && (url.scheme() == "https" || milvus.tls == Tls::Disabled)
    })
}

fn find_id(described: &Value, collection_id: i64) -> Option<i64> {
    // Milvus encodes some IDs as text twice.
    let read_number = |value: &Value| value.as_str()?.trim_matches('"').parse::<i64>().ok();
    if read_number(&described["collection_id"])? != collection_id {
        return None;
    }
    let field = described["fields"].as_array()?.iter().find(|field| field["is_dynamic"] == true)?;
    read_number(&field["field_id"])
}
