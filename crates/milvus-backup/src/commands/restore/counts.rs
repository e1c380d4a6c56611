//! Compares Milvus's row counts with the rows that were imported.
//!
//! Milvus's statistics include deleted and expired rows until a compaction removes them; a query never does.

use eyrie_api::milvus as pb;
use eyrie_milvus::logical::CollectionName;

use super::Run;
use super::load::list_loaded_partitions;
use super::plan::{Action, Item};
use crate::client::milvus::{Milvus, Version};
use crate::repository::journal::Journal;
use crate::{Error, ErrorKind, Result};

/// Property that makes rows expire.
pub(crate) const TTL: &str = "collection.ttl.seconds";
/// Property that names a field with the time at which each row expires (3.0).
const TTL_FIELD: &str = "ttl_field";
/// Load state of a collection that can be searched.
const LOADED: i32 = 3;

impl Run<'_> {
    /// Compares Milvus's statistics with the imported rows.
    pub(super) async fn check_imported_rows(&self, item: &Item, journal: &Journal, imported: u64) -> Result<()> {
        let target = &item.target;
        let expected = journal.head().map_or(0, |head| head.before) + imported;
        let found = count(self.milvus, target).await?;
        if found == expected {
            return Ok(());
        }

        let what = format!("Milvus counts {found} rows in {target}, but {expected} were imported");
        if rows_expire(item) || item.action == Action::Fill {
            self.reporter.warn(format!("{what}; rows may have been added, deleted or expired meanwhile"));
            return journal.change(|head| head.is_bounded = true).await;
        }
        journal.change(|head| head.wrong = Some(what.clone())).await?;
        let next = "do not use this collection: restore again with --drop_exist_collection; if the error persists, \
                    verify the backup";
        Err(Error::new(ErrorKind::Damaged, what).advise(next))
    }

    /// Compares the result of a query with the imported rows.
    pub(super) async fn check_loaded_rows(&self, item: &Item, journal: &Journal, imported: u64) -> Result<()> {
        // The number of deleted rows in an export is unknown.
        if self.options.meta_only || item.as_exported.is_some() {
            return Ok(());
        }
        let partitions = list_loaded_partitions(&item.collection);
        let imported = if partitions.is_empty() { imported } else { rows_in(item, journal, &partitions) };
        let Some(found) = count_loaded_in(self.milvus, &item.target, &partitions).await? else { return Ok(()) };
        self.compare_loaded_rows(item, imported, found)?;
        // Rows may have expired, but that is not proven: a collection that this one replaces must stay.
        if found != imported {
            journal.change(|head| head.is_bounded = true).await?;
        }
        Ok(())
    }

    /// Fails unless expired rows explain a difference between the imported and the found rows.
    pub(super) fn compare_loaded_rows(&self, item: &Item, imported: u64, found: u64) -> Result<()> {
        if found == imported {
            return Ok(());
        }

        let target = &item.target;
        let what = format!("{target} has {found} rows after loading, but {imported} were imported");
        if found < imported && rows_expire(item) {
            self.reporter.warn(format!("{what}; rows may have expired"));
            return Ok(());
        }
        let next = "do not use this collection: restore again with --drop_exist_collection";
        Err(Error::new(ErrorKind::Damaged, what).advise(next))
    }
}

/// The imported rows of some partitions. The journal has those of each import under its first segment.
pub(super) fn rows_in(item: &Item, journal: &Journal, partitions: &[String]) -> u64 {
    let imports = journal.segments();
    let segments = item.segments().filter(|(partition, _)| partitions.iter().any(|name| name == partition));
    segments.filter_map(|(_, segment)| imports.get(&segment.segment_id)?.rows).sum()
}

/// Whether rows of the collection expire.
pub(super) fn rows_expire(item: &Item) -> bool {
    let of_schema = item.collection.schema.iter().flat_map(|schema| &schema.properties);
    let mut properties = item.collection.properties.iter().chain(of_schema);
    properties.any(|pair| pair.key == TTL_FIELD || pair.key == TTL && pair.value != "0")
}

/// Milvus's row count of a collection, including deleted rows that are not compacted yet.
pub(crate) async fn count(milvus: &Milvus, target: &CollectionName) -> Result<u64> {
    let request =
        pb::GetCollectionStatisticsRequest { db_name: target.database.clone(), collection_name: target.name.clone() };
    let stats = milvus.get_collection_statistics(request).await?.stats;
    let rows = stats.iter().find(|pair| pair.key == "row_count").and_then(|pair| pair.value.parse().ok());
    rows.ok_or_else(|| {
        Error::new(ErrorKind::Refused, format!("Milvus returned no row count for {target}"))
            .advise("run the same command again")
    })
}

/// Counts the rows of a loaded collection with a strongly consistent query; `None` if it is not loaded or Milvus does
/// not support such queries.
pub(crate) async fn count_loaded(milvus: &Milvus, target: &CollectionName) -> Result<Option<u64>> {
    count_loaded_in(milvus, target, &[]).await
}

/// Whether some partitions can be searched; none stands for the whole collection.
pub(super) async fn is_loaded(milvus: &Milvus, target: &CollectionName, partitions: &[String]) -> Result<bool> {
    let (db_name, collection_name) = (target.database.clone(), target.name.clone());
    let state = pb::GetLoadStateRequest { db_name, collection_name, partition_names: partitions.to_vec() };
    Ok(milvus.get_load_state(state).await?.state == LOADED)
}

/// Like [`count_loaded`], for some partitions; none stands for the whole collection.
pub(super) async fn count_loaded_in(
    milvus: &Milvus,
    target: &CollectionName,
    partitions: &[String],
) -> Result<Option<u64>> {
    // Queries can count since 2.3.
    if milvus.version() < Version(2, 3, 0) || !is_loaded(milvus, target, partitions).await? {
        return Ok(None);
    }
    let request = pb::QueryRequest {
        db_name: target.database.clone(),
        collection_name: target.name.clone(),
        output_fields: vec!["count(*)".into()],
        partition_names: partitions.to_vec(),
        ..pb::QueryRequest::default()
    };
    let fields = milvus.query(request).await?.fields_data;
    let counted =
        fields.first().and_then(|field| field.scalars.as_ref()).and_then(|scalars| scalars.long_data.as_ref());
    Ok(counted.and_then(|data| data.data.first()).and_then(|rows| u64::try_from(*rows).ok()))
}
