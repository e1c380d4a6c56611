//! The calls with which a physical backup finds and flushes writes that are only in Milvus's message queue.

use async_recursion::async_recursion as boxed;
use eyrie_api::milvus as pb;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::logical::CollectionName;

use crate::{Milvus, Result};

/// The rows of a loaded collection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RowCounts {
    /// The rows that a query returns. A delete changes this at once.
    pub live: u64,
    /// The rows in the collection's segments, with deleted ones until they are compacted.
    pub stored: u64,
}

/// The ID of the collection that has this name.
///
/// # Errors
/// There is none, or Milvus failed.
#[boxed]
pub async fn collection_id(milvus: &Milvus, name: &CollectionName) -> Result<CollectionId> {
    Ok(CollectionId(milvus.collection(name).await?.collection_id))
}

/// Counts the rows. `None` if the collection is not loaded, or this release can't count. It never loads a collection.
///
/// # Errors
/// Milvus failed.
#[boxed]
pub async fn count_rows(milvus: &Milvus, name: &CollectionName) -> Result<Option<RowCounts>> {
    let Some(live) = milvus.count_loaded(name, &[]).await? else { return Ok(None) };
    Ok(Some(RowCounts { live, stored: milvus.count_stored(name).await? }))
}

/// Starts a flush, and retries while Milvus's rate limit rejects it. The flush has ended when all checkpoints of the
/// collection have reached the returned time. Old releases return none.
///
/// # Errors
/// Milvus failed; it may have started the flush.
#[boxed]
pub async fn start_flush(milvus: &Milvus, name: &CollectionName) -> Result<Option<HybridTs>> {
    let request = pb::FlushRequest { db_name: name.database.clone(), collection_names: vec![name.name.clone()] };
    let response = milvus.flush(request).await?;
    Ok(response.coll_flush_ts.get(&name.name).copied().filter(|at| *at != 0).map(HybridTs))
}
