//! Loads a restored collection as its source was loaded.

use std::time::Instant;

use eyrie_api::milvus as pb;
use eyrie_milvus_client::limits::MILVUS_POLL;
use eyrie_milvus_client::{Milvus, request};
use eyrie_milvus_formats::logical::meta::{CollectionBackup, CollectionSchema, FieldSchema};
use eyrie_milvus_formats::logical::{CollectionName, is_load_wanted};

use super::Run;
use crate::limits::LOAD_SILENCE_MAX;
use crate::{Error, ErrorKind, Result};

const DEFAULT_RESOURCE_GROUP: &str = "__default_resource_group";

/// How a collection is loaded. By default, its properties and Milvus's settings decide.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadSettings {
    /// The number of replicas.
    pub replicas: i32,
    /// The resource group of each replica.
    pub resource_groups: Vec<String>,
    /// The loaded fields; none stands for all.
    pub fields: Vec<String>,
    /// Whether the dynamic field stays on disk.
    pub skips_dynamic_field: bool,
}

impl LoadSettings {
    /// The settings of a request after which Milvus has recorded these groups and IDs of fields.
    pub(crate) fn new(schema: &CollectionSchema, replicas: i32, groups: &[String], field_ids: &[i64]) -> Self {
        let mut settings = Self { replicas, ..Self::default() };
        if groups.iter().any(|group| !group.is_empty() && group != DEFAULT_RESOURCE_GROUP) {
            settings.resource_groups = groups.to_vec();
        }

        // A field that was added after the request is loaded too.
        let Some(newest) = field_ids.iter().max() else { return settings };
        let is_loaded = |field: &FieldSchema| {
            field_ids.contains(&field.field_id) || (field.nullable || field.is_dynamic) && field.field_id > *newest
        };
        settings.skips_dynamic_field =
            schema.list_stored_fields().iter().any(|field| field.is_dynamic && !is_loaded(field));
        if !schema.fields.iter().all(is_loaded) {
            let plain = schema.fields.iter().filter(|field| is_loaded(field)).map(|field| &field.name);
            let arrays = schema.struct_array_fields.iter().filter(|array| array.fields.iter().any(is_loaded));
            settings.fields = plain.chain(arrays.map(|array| &array.name)).cloned().collect();
        }
        settings
    }
}

/// The partitions to load; none stands for the whole collection.
pub(super) fn list_loaded_partitions(collection: &CollectionBackup) -> Vec<String> {
    let all = &collection.partition_backups;
    let loaded = all.iter().filter(|partition| is_load_wanted(&partition.load_state));
    let names: Vec<String> = loaded.map(|partition| partition.partition_name.clone()).collect();
    if names.len() == all.len() { Vec::new() } else { names }
}

/// Marks as loaded what the live collection serves, and the partitions that it lacks. Returns whether it serves any.
pub(super) async fn adopt_load(
    milvus: &Milvus,
    live: &CollectionName,
    replacement: &mut CollectionBackup,
) -> Result<bool> {
    if !milvus.is_loaded(live, &[]).await? {
        return Ok(false);
    }
    let existing = milvus.list_partitions(live).await?.partition_names;

    "Loaded".clone_into(&mut replacement.load_state);
    for partition in &mut replacement.partition_backups {
        let name = &partition.partition_name;
        if !existing.contains(name) || milvus.is_loaded(live, std::slice::from_ref(name)).await? {
            "Loaded".clone_into(&mut partition.load_state);
        }
    }
    Ok(true)
}

impl Run<'_> {
    /// Loads some partitions, or with none the whole collection, and waits until they can be searched.
    pub(super) async fn load(
        &self,
        target: &CollectionName,
        partitions: &[String],
        settings: &LoadSettings,
    ) -> Result<()> {
        self.reporter.step(format!("{target}: loading"));
        let plain = LoadSettings { replicas: 1, ..LoadSettings::default() };
        match self.request_load(target, partitions, settings.clone()).await {
            Err(failure) if failure.kind == ErrorKind::Refused && *settings != plain => {
                let resource_groups = vec![DEFAULT_RESOURCE_GROUP.into()];
                self.request_load(target, partitions, LoadSettings { resource_groups, ..plain }).await?;
                let why = failure.line();
                self.reporter.warn(format!(
                    "{target} is loaded with 1 replica in the default resource group, because its earlier load \
                     settings failed: {why}"
                ));
            }
            requested => requested?,
        }
        self.wait_until_loaded(target, partitions).await
    }

    async fn request_load(&self, target: &CollectionName, partitions: &[String], settings: LoadSettings) -> Result<()> {
        let whole = pb::LoadCollectionRequest {
            resource_groups: settings.resource_groups,
            load_fields: settings.fields,
            skip_load_dynamic_field: settings.skips_dynamic_field,
            ..request!(target, LoadCollectionRequest { replica_number: settings.replicas })
        };
        if partitions.is_empty() {
            return self.milvus.load_collection(whole).await.map(drop);
        }

        let request = pb::LoadPartitionsRequest {
            db_name: whole.db_name,
            collection_name: whole.collection_name,
            partition_names: partitions.to_vec(),
            replica_number: whole.replica_number,
            resource_groups: whole.resource_groups,
            load_fields: whole.load_fields,
            skip_load_dynamic_field: whole.skip_load_dynamic_field,
        };
        self.milvus.load_partitions(request).await.map(drop)
    }

    async fn wait_until_loaded(&self, target: &CollectionName, partitions: &[String]) -> Result<()> {
        let mut last = -1;
        let mut since = Instant::now();
        loop {
            let request = request!(target, GetLoadingProgressRequest { partition_names: partitions.to_vec() });
            let progress = self.milvus.get_loading_progress(request).await?.progress;
            if progress >= 100 {
                return Ok(());
            }

            if progress != last {
                (last, since) = (progress, Instant::now());
            }
            if since.elapsed() > LOAD_SILENCE_MAX {
                let what = format!("loading is stuck at {progress} %; check the memory of Milvus's query nodes");
                return Err(Error::new(ErrorKind::Refused, what));
            }
            tokio::time::sleep(MILVUS_POLL).await;
        }
    }
}
