//! Creates a collection with its fields and properties, in whichever way Milvus accepts each of them.

use eyrie_api::milvus as pb;
use eyrie_milvus_client::{Version, request, schema};
use eyrie_milvus_formats::broadcast::TRUNCATING;
use eyrie_milvus_formats::logical::MAX_FIELD_ID;
use eyrie_milvus_formats::logical::meta::CollectionSchema;
use eyrie_milvus_formats::snapshot_jobs::PRESERVE_FIELD_IDS;

use super::import::REST_IMPORTS;
use super::left_to_do::LeftToDo;
use super::{Item, Run};
use crate::{ErrorKind, Result};

/// The property with which Milvus does not call the models of functions to test them, and its first release.
const SKIP_MODEL_TEST: &str = "disable_func_runtime_check";
const SKIPS_MODEL_TEST: Version = Version(2, 6, 8);
/// Milvus sets the properties of its encryption itself, and lets nobody alter them.
const ENCRYPTION_PREFIX: &str = "cipher.";
/// The properties that record what Milvus has done with the original. Only the end of a truncate would remove the
/// first. With the second, a new dynamic field gets no valid ID. Nobody may alter the third.
const OF_ORIGINAL: [&str; 3] = [TRUNCATING, PRESERVE_FIELD_IDS, MAX_FIELD_ID];

impl Run<'_> {
    /// Creates the collection; returns its ID. [`Run::complete_properties`] must follow.
    pub(super) async fn create(&self, item: &Item) -> Result<i64> {
        let target = &item.target;
        self.reporter.step(format!("{target}: creating the collection"));
        let mut made = schema::for_creation(item.schema()?, &target.name);
        let later = schema::fields_added_later(&mut made);
        made.properties.retain(|pair| !OF_ORIGINAL.contains(&pair.key.as_str()));

        let properties = list_properties(item);
        match self.request_creation(item, &made, properties.clone()).await {
            Err(failure) if failure.kind == ErrorKind::Refused && !properties.is_empty() => {
                made.properties.clear();
                self.request_creation(item, &made, Vec::new()).await?;
            }
            created => created?,
        }

        for field in later {
            let schema = field.encode().map_err(schema::refuse_encoding)?;
            let request = request!(target, AddCollectionFieldRequest { schema });
            self.milvus.add_collection_field(request).await?;
        }
        self.same_schema(item).await
    }

    /// Sets the properties that the new collection lacks, and removes the one that only its creation has needed.
    pub(super) async fn complete_properties(&self, item: &Item, left: &mut LeftToDo) -> Result<()> {
        let mut existing = self.milvus.collection(&item.target).await?.properties;
        let wanted = list_properties(item);

        let skips_test = |pairs: &[pb::KeyValuePair]| pairs.iter().any(|pair| pair.key == SKIP_MODEL_TEST);
        if skips_test(&existing) && !skips_test(&wanted) {
            let removal = request!(item.target, AlterCollectionRequest { delete_keys: vec![SKIP_MODEL_TEST.into()] });
            left.record(&format!("drop the property {SKIP_MODEL_TEST}"), self.milvus.alter_collection(removal).await)?;
        }

        for pair in wanted {
            if existing.contains(&pair) || pair.key.starts_with(ENCRYPTION_PREFIX) {
                continue;
            }
            // Old releases replace all properties.
            let mut properties = if self.milvus.version() < REST_IMPORTS { existing.clone() } else { Vec::new() };
            properties.push(pair.clone());
            let altered =
                self.milvus.alter_collection(request!(item.target, AlterCollectionRequest { properties })).await;
            if left.record(&format!("set the property {} to {}", pair.key, pair.value), altered)?.is_some() {
                existing.push(pair);
            }
        }
        Ok(())
    }

    async fn request_creation(
        &self,
        item: &Item,
        schema: &CollectionSchema,
        mut properties: Vec<pb::KeyValuePair>,
    ) -> Result<()> {
        // Imported rows have the outputs of functions already, so no model has to be reachable.
        if !schema.functions.is_empty() && self.milvus.version() >= SKIPS_MODEL_TEST {
            properties.retain(|pair| pair.key != SKIP_MODEL_TEST);
            properties.push(pb::KeyValuePair { key: SKIP_MODEL_TEST.into(), value: "true".into() });
        }

        let by_key = schema.fields.iter().any(|field| field.is_partition_key);
        let request = pb::CreateCollectionRequest {
            schema: schema.encode().map_err(schema::refuse_encoding)?,
            shards_num: item.collection.shards_num,
            consistency_level: item.collection.consistency_level,
            num_partitions: if by_key { item.collection.partition_backups.len() as i64 } else { 0 },
            ..request!(item.target, CreateCollectionRequest { properties })
        };
        self.milvus.create_collection(request).await.map(drop)
    }
}

fn list_properties(item: &Item) -> Vec<pb::KeyValuePair> {
    let mut properties = schema::pairs_back(&item.collection.properties);
    properties.retain(|pair| !OF_ORIGINAL.contains(&pair.key.as_str()));
    properties
}
