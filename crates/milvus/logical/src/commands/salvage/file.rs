//! Reads a schema file: YAML or JSON from `salvage schema`, or the metadata of an old backup.

use eyrie_milvus_formats::logical::meta::{BackupInfo, CollectionBackup, CollectionSchema};
use eyrie_milvus_formats::salvage::schema::{Partition, Schema, of_backup};
use eyrie_text::yaml;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::{Error, ErrorKind, Result};
use eyrie_milvus_formats::row_bounds::TTL;

/// Reads a schema for the collection with this id. Accepts the edited output of `salvage schema`, the output of
/// `milvus-backup get` for an old backup, and the collection or schema object within that.
///
/// # Errors
/// The text is in none of these formats.
pub fn read_schema(text: &str, collection: i64) -> Result<Schema> {
    let wrong = |why: String| {
        let next = "start with the output of `salvage schema --collection ID`, or with the output of `get -n NAME` for \
            an old backup";
        Error::new(ErrorKind::Request, format!("cannot read the schema: {why}")).advise(next)
    };
    let value: Value = yaml::parse_data(text).map_err(|error| wrong(error.to_string()))?;
    if value.get("collection_backups").is_some() {
        let info: BackupInfo = part(value).map_err(wrong)?;
        let of = |one: &CollectionBackup| one.collection_id == collection;
        let found = info.collection_backups.into_iter().find(of);
        return of_collection(found.ok_or_else(|| wrong(format!("the backup has no collection {collection}")))?)
            .ok_or_else(|| wrong("the backup has no schema for the collection".into()));
    }
    if value.get("schema").is_some() {
        let one: CollectionBackup = part(value).map_err(wrong)?;
        return of_collection(one).ok_or_else(|| wrong("the file contains no schema".into()));
    }
    let fields = value.get("fields").and_then(Value::as_array);
    if fields.is_some_and(|fields| fields.iter().any(|field| field.get("fieldID").is_some())) {
        let schema: CollectionSchema = part(value).map_err(wrong)?;
        return Ok(of_backup(&schema, Vec::new()));
    }
    // Parse the text again for errors with line numbers.
    yaml::parse_data(text).map_err(|error| wrong(error.to_string()))
}

fn part<T: DeserializeOwned>(value: Value) -> std::result::Result<T, String> {
    serde_json::from_value(value).map_err(|error| error.to_string())
}

fn of_collection(one: CollectionBackup) -> Option<Schema> {
    let partitions = one.partition_backups.iter();
    let partitions = partitions.map(|part| Partition { id: part.partition_id, name: part.partition_name.clone() });
    let mut schema = of_backup(&one.schema?, partitions.collect());
    schema.collection = Some(one.collection_id);
    schema.shards = one.shards_num.max(1);

    // With a time to live, Milvus would discard the older rows at once.
    let properties = one.properties.into_iter().filter(|pair| pair.key != TTL);
    schema.properties = properties.map(|pair| (pair.key, pair.value)).collect();
    Some(schema)
}
