//! Takes the ID of the dynamic field from the archived keys. Milvus hides that field, and the IDs of the others do not
//! imply it once one of them was dropped.

use eyrie_archive::{Error, ErrorKind, Result};
use eyrie_catalog::PointInTime;
use eyrie_milvus_client::rows::LiveCollection;
use eyrie_milvus_formats::logical::meta::{CollectionBackup, CollectionSchema};
use eyrie_milvus_formats::logical::{MAX_FIELD_ID, find_max_field_id};
use eyrie_text::{advice, command};

use super::super::metadata::Instance;
use super::super::point::{Reader, Wanted};

/// The present schema of a collection, from which the IDs of all its fields follow.
pub(super) async fn complete_schema(reader: &mut Reader<'_>, collection: &LiveCollection) -> Result<CollectionSchema> {
    let mut schema = collection.schema.clone();
    let max_field_id = collection.properties.get(MAX_FIELD_ID).and_then(|id| id.parse().ok()).unwrap_or(0);
    if !schema.is_dynamic_id_ambiguous(max_field_id) {
        return Ok(schema);
    }

    let (timeline, keys) = reader.keys(PointInTime::Latest, None).await?;
    let instance = Instance::find(&keys, timeline, reader.root, &reader.wanted)?.filter(|one| one.has(collection.id));
    let stored = instance.map(|instance| instance.describe(collection.id, &Wanted::default())).transpose()?;
    let id = stored.and_then(|stored| find_id(&stored.archived.backup, max_field_id)).ok_or_else(|| {
        let cause = format!("the archive does not have the current fields of {} yet", collection.name);
        Error::new(ErrorKind::Request, cause).advise(advice!(
            "run `{}` to confirm that the backup of this Milvus is running, then run the same command again",
            command!("check")
        ))
    })?;
    schema.set_dynamic_field(id);
    Ok(schema)
}

/// An archived ID is still that of the dynamic field if Milvus has assigned no other since.
fn find_id(archived: &CollectionBackup, max_field_id: i64) -> Option<i64> {
    let schema = archived.schema.as_ref()?;
    if find_max_field_id(&archived.properties) != max_field_id {
        return None;
    }
    schema.list_stored_fields().into_iter().find(|field| field.is_dynamic).map(|field| field.field_id)
}

#[cfg(test)]
mod tests {
    use eyrie_milvus_formats::logical::meta::KeyValue;

    use super::*;

    #[test]
    fn an_archived_id_counts_only_until_milvus_assigns_another() {
        let mut schema = CollectionSchema { enable_dynamic_field: true, ..CollectionSchema::default() };
        schema.set_dynamic_field(103);
        let properties = vec![KeyValue { key: MAX_FIELD_ID.into(), value: "103".into() }];
        let archived = CollectionBackup { schema: Some(schema), properties, ..CollectionBackup::default() };

        assert_eq!((find_id(&archived, 103), find_id(&archived, 104)), (Some(103), None));
    }
}
