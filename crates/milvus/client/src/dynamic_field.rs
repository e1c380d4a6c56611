//! Asks Milvus for the ID of a collection's dynamic field. Only its management API shows that field.

use eyrie_milvus_formats::logical::CollectionName;
use eyrie_text::{advice, command};
use serde_json::Value;

use crate::management;
use crate::{Error, ErrorKind, MilvusSettings, Result};

/// Returns the ID of the field.
///
/// # Errors
/// The management API is unreachable, or is that of another Milvus.
pub async fn read_id(milvus: &MilvusSettings, name: &CollectionName, collection_id: i64) -> Result<i64> {
    // `eyrie.yaml` has no address for that API.
    if milvus.management.is_empty() {
        let what = format!("fields of {name} were dropped, so Milvus does not report the ID of its dynamic field");
        let next = advice!("restore into a new collection: `{}`", command!("restore --collection NAME --as NEW_NAME"));
        return Err(Error::new(ErrorKind::Unsupported, what).advise(next));
    }

    let path = format!("_collection/desc?db_name={}&collection_name={}", name.database, name.name);
    let described = management::get(milvus, &path).await;
    let id = described.and_then(|described| {
        find_id(&described, collection_id)
            .ok_or_else(|| Error::new(ErrorKind::NotFound, "the response describes another collection"))
    });
    id.map_err(|error| {
        let what = format!(
            "fields of {name} were dropped, so only Milvus's management API reports which binlogs contain the dynamic \
             field. The request to {} failed: {}",
            milvus.management,
            error.what()
        );
        let next =
            format!("set backup.gcPause.address (v2: milvus.management.endpoint) to http://{}:9091", milvus.address);
        Error::new(ErrorKind::Request, what).advise(next).caused_by(error)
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
