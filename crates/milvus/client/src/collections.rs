//! Finds, describes and counts the collections of a Milvus.

use std::collections::{BTreeMap, BTreeSet};

use eyrie_api::milvus as pb;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_object_storage::progress::Reporter;

use crate::reason::Reason;
use crate::request;
use crate::{Error, ErrorKind, Milvus, Result, Version};

/// First version whose queries can count.
pub(crate) const COUNTS_BY_QUERY: Version = Version(2, 3, 0);
/// First version that is known to list aliases.
const LISTS_ALIASES: Version = Version(2, 4, 0);
/// Load state of a collection that can be searched.
const LOADED: i32 = 3;

impl Milvus {
    /// The names of the databases. Before 2.2.9 there was a single one without a name.
    pub async fn databases(&self) -> Result<Vec<String>> {
        match self.list_databases(pb::ListDatabasesRequest {}).await {
            Err(failure) if failure.kind == ErrorKind::Unsupported => Ok(vec!["default".to_owned()]),
            listed => Ok(listed?.db_names),
        }
    }

    /// The names and IDs of the collections of an existing database.
    pub async fn list_collections(&self, database: &str) -> Result<pb::ShowCollectionsResponse> {
        self.show_collections(pb::ShowCollectionsRequest { db_name: database.to_owned() }).await
    }

    /// The IDs of the collections of a database, by name; none if it does not exist.
    pub async fn collection_ids(&self, database: &str) -> Result<BTreeMap<String, i64>> {
        if !self.databases().await?.iter().any(|name| name == database) {
            return Ok(BTreeMap::new());
        }
        let shown = self.list_collections(database).await?;
        Ok(shown.collection_names.into_iter().zip(shown.collection_ids).collect())
    }

    /// The ID of the collection with this name. An alias does not count.
    pub async fn find_id(&self, name: &CollectionName) -> Result<Option<i64>> {
        Ok(self.collection_ids(&name.database).await?.get(&name.name).copied())
    }

    /// The names that a collection has, in their order.
    pub async fn select_existing(&self, names: &[CollectionName]) -> Result<Vec<CollectionName>> {
        let mut existing: BTreeSet<CollectionName> = BTreeSet::new();
        for database in self.databases().await? {
            if names.iter().any(|name| name.database == database) {
                let shown = self.list_collections(&database).await?.collection_names;
                existing.extend(shown.iter().map(|name| CollectionName::new(&database, name)));
            }
        }
        Ok(names.iter().filter(|name| existing.contains(*name)).cloned().collect())
    }

    /// Describes a collection. The aliases in the response may be outdated: use [`Self::aliases`].
    pub async fn collection(&self, name: &CollectionName) -> Result<pb::DescribeCollectionResponse> {
        self.describe_collection(request!(name, DescribeCollectionRequest {})).await
    }

    /// The aliases of a collection.
    ///
    /// Milvus 2.6 describes a collection from a cache, which a change of an alias does not renew. So the description is
    /// used only if Milvus does not list the aliases.
    pub async fn aliases(&self, name: &CollectionName, reporter: &Reporter) -> Result<Vec<String>> {
        if self.version() >= LISTS_ALIASES {
            match self.list_aliases(request!(name, ListAliasesRequest {})).await {
                Err(failure) if failure.kind == ErrorKind::Unsupported => {}
                Err(failure) if failure.kind == ErrorKind::Denied => reporter.warn(format!(
                    "the aliases of {name} come from Milvus's cache, and may be outdated. To read the current aliases, \
                     grant the privilege ListAliases to the user in milvus.user"
                )),
                listed => return Ok(listed?.aliases),
            }
        }
        Ok(self.collection(name).await?.aliases)
    }

    /// The names and IDs of a collection's partitions.
    pub async fn list_partitions(&self, name: &CollectionName) -> Result<pb::ShowPartitionsResponse> {
        self.show_partitions(request!(name, ShowPartitionsRequest {})).await
    }

    /// The persisted segments of a collection.
    pub async fn list_segments(&self, name: &CollectionName) -> Result<Vec<pb::PersistentSegmentInfo>> {
        Ok(self.get_persistent_segment_info(request!(name, GetPersistentSegmentInfoRequest {})).await?.infos)
    }

    /// The indexes of a collection; an empty list if there are none.
    pub async fn indexes(&self, name: &CollectionName) -> Result<Vec<pb::IndexDescription>> {
        match self.describe_index(request!(name, DescribeIndexRequest {})).await {
            Err(failure) if failure.details.reason == Some(Reason::NoIndex) => Ok(Vec::new()),
            described => Ok(described?.index_descriptions),
        }
    }

    /// Whether some partitions can be searched; none stands for the whole collection.
    pub async fn is_loaded(&self, name: &CollectionName, partitions: &[String]) -> Result<bool> {
        let request = request!(name, GetLoadStateRequest { partition_names: partitions.to_vec() });
        Ok(self.get_load_state(request).await?.state == LOADED)
    }

    /// The row count in Milvus's statistics, if they have one. It includes deleted rows that are not compacted yet.
    pub async fn read_row_count(&self, name: &CollectionName) -> Result<Option<u64>> {
        let stats = self.get_collection_statistics(request!(name, GetCollectionStatisticsRequest {})).await?.stats;
        Ok(stats.iter().find(|pair| pair.key == "row_count").and_then(|pair| pair.value.parse().ok()))
    }

    /// Like [`Milvus::read_row_count`], but fails without a count.
    pub async fn count_stored(&self, name: &CollectionName) -> Result<u64> {
        self.read_row_count(name).await?.ok_or_else(|| {
            Error::new(ErrorKind::Refused, format!("Milvus returned no row count for {name}"))
                .advise("run the same command again")
        })
    }

    /// Counts the rows of some partitions, or with none of the whole collection, with a strongly consistent query.
    /// `None` if they are not loaded, or Milvus does not support such queries.
    pub async fn count_loaded(&self, name: &CollectionName, partitions: &[String]) -> Result<Option<u64>> {
        if self.version() < COUNTS_BY_QUERY || !self.is_loaded(name, partitions).await? {
            return Ok(None);
        }
        self.query_count(request!(name, QueryRequest { partition_names: partitions.to_vec() })).await
    }

    /// Counts the rows that a query selects; `None` if the response has no count.
    pub(crate) async fn query_count(&self, query: pb::QueryRequest) -> Result<Option<u64>> {
        let request = pb::QueryRequest { output_fields: vec!["count(*)".into()], ..query };
        let columns = self.query(request).await?.fields_data;
        let count = columns.first().and_then(|column| column.scalars.as_ref()?.long_data.as_ref()?.data.first());
        Ok(count.and_then(|count| u64::try_from(*count).ok()))
    }
}
