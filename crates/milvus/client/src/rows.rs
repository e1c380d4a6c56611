//! Writes and deletes rows in a running Milvus. A request is never repeated.

use std::collections::BTreeMap;

use async_recursion::async_recursion as boxed;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs, PartitionId};
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::CollectionSchema;
use eyrie_milvus_formats::salvage::PrimaryKey;
use eyrie_milvus_formats::undo::decode_keys;

use crate::{Milvus, Result};
use crate::{request, schema};

/// A collection as Milvus has it now.
#[derive(Debug, Clone, PartialEq)]
pub struct LiveCollection {
    /// The collection's name, even if it was asked for by an alias.
    pub name: CollectionName,
    pub id: CollectionId,
    pub schema: CollectionSchema,
    /// The collection's properties, and those of its schema.
    pub properties: BTreeMap<String, String>,
    /// The names of its partitions.
    pub partitions: BTreeMap<PartitionId, String>,
}

/// A request that changes rows. Columns are encoded `FieldData`.
#[derive(Debug)]
pub enum RowWrite {
    /// Adds rows, whichever rows have their keys.
    Insert { columns: Vec<Vec<u8>>, rows: u32 },
    /// Replaces the rows with these keys.
    Upsert { columns: Vec<Vec<u8>>, rows: u32 },
    /// Deletes the rows that an expression selects.
    Delete(String),
}

/// What Milvus has acknowledged.
#[derive(Debug)]
pub struct Written {
    /// The time of the request, if this release returns it. For several shards of the streaming service, the latest one.
    pub time: Option<HybridTs>,
    /// The keys of the inserted rows, in their order.
    pub keys: Vec<PrimaryKey>,
}

/// Describes the collection with this name or alias.
///
/// # Errors
/// It does not exist, or Milvus failed.
#[boxed]
pub async fn describe(milvus: &Milvus, name: &CollectionName) -> Result<LiveCollection> {
    let described = milvus.collection(name).await?;
    let schema = schema::read(&described)?;
    let name = CollectionName::new(&name.database, &schema.name);
    let listed = milvus.list_partitions(&name).await?;

    let properties = schema.properties.iter().cloned().chain(schema::pairs(described.properties));
    Ok(LiveCollection {
        name,
        id: CollectionId(described.collection_id),
        properties: properties.map(|pair| (pair.key, pair.value)).collect(),
        schema,
        partitions: listed.partition_ids.into_iter().map(PartitionId).zip(listed.partition_names).collect(),
    })
}

/// Sends a request for one partition. Without one, a delete applies to all, and Milvus chooses that of a row.
///
/// # Errors
/// Milvus has rejected it, or has not responded. It may have been executed nevertheless.
#[boxed]
pub async fn write(
    milvus: &Milvus,
    name: &CollectionName,
    partition: Option<&str>,
    write: RowWrite,
) -> Result<Written> {
    let partition_name = partition.unwrap_or_default().to_owned();
    let result = match write {
        RowWrite::Insert { columns: fields_data, rows: num_rows } => {
            milvus.insert(request!(name, InsertRequest { partition_name, fields_data, num_rows })).await?
        }
        RowWrite::Upsert { columns: fields_data, rows: num_rows } => {
            milvus.upsert(request!(name, UpsertRequest { partition_name, fields_data, num_rows })).await?
        }
        RowWrite::Delete(expr) => milvus.delete(request!(name, DeleteRequest { partition_name, expr })).await?,
    };
    Ok(Written { time: (result.timestamp > 0).then_some(HybridTs(result.timestamp)), keys: decode_keys(&result.ids) })
}
