//! Reads from Milvus's management API what its other APIs do not show.

use std::collections::BTreeSet;

use eyrie_object_storage::bucket::{Secret, cause};
use serde_json::Value;

use crate::http::{self, unavailable};
use crate::limits::MILVUS_CALL_LIMIT;
use crate::rest::number;
use crate::{MilvusSettings, Result, Tls};

/// The segments that Milvus hides, since their import is not committed, of a collection that has segments.
pub async fn list_hidden_segments(milvus: &MilvusSettings, collection_id: i64) -> Result<BTreeSet<i64>> {
    // Without `in`, Milvus lists the segments that its data nodes are writing.
    let listed = get(milvus, &format!("_dc/segments?in=dc&collection_id={collection_id}")).await?;
    let segments = listed.as_array().ok_or_else(|| unavailable("the response is not a list"))?;
    if segments.is_empty() {
        return Err(unavailable(
            "the management API does not know the collection, so the API may belong to another Milvus",
        ));
    }

    let hidden = segments.iter().filter(|segment| segment["is_importing"] == true);
    Ok(hidden.filter_map(|segment| number(&segment["segment_id"])).collect())
}

/// Requests a path below `/api/v1`.
pub(crate) async fn get(milvus: &MilvusSettings, path: &str) -> Result<Value> {
    if milvus.management.is_empty() {
        return Err(unavailable("the address of the management API is not set"));
    }
    let url = format!("{}/api/v1/{path}", milvus.management);
    let mut request = http::client(milvus.ca.as_ref(), MILVUS_CALL_LIMIT)?.get(url);
    if let Some((user, password)) = find_login(milvus) {
        request = request.basic_auth(user, Some(password.reveal()));
    }

    let response = request.send().await.map_err(cause).map_err(unavailable)?;
    let status = response.status();
    if !status.is_success() {
        return Err(unavailable(format!("unexpected response: {status}")));
    }
    let text = response.text().await.map_err(cause).map_err(unavailable)?;
    serde_json::from_str(&text).map_err(|error| unavailable("the response is not JSON").caused_by(error))
}

/// The user and the password, if the management API may get them.
pub fn find_login(milvus: &MilvusSettings) -> Option<(String, Secret)> {
    if may_get_password(milvus) { milvus.user.clone().zip(milvus.password.clone()) } else { None }
}

/// The password goes only to the host that gets it anyway, and with no less encryption.
fn may_get_password(milvus: &MilvusSettings) -> bool {
    reqwest::Url::parse(&milvus.management).is_ok_and(|url| {
        url.host_str() == Some(milvus.address.as_str()) && (url.scheme() == "https" || milvus.tls == Tls::Disabled)
    })
}
