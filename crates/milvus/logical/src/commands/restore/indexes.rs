//! Drops and creates the indexes of a restored collection.

use eyrie_api::milvus as pb;
use eyrie_milvus_client::request;
use eyrie_milvus_formats::logical::meta::IndexInfo;
use eyrie_milvus_formats::logical::{CollectionName, is_vector_type};

use super::Run;
use super::left_to_do::LeftToDo;
use super::plan::{Action, Item};
use crate::Result;

/// The properties that an index can get later. With them, Milvus refuses to create an AUTOINDEX.
const ALTERABLE: [&str; 3] = ["mmap.enabled", "indexoffsetcache.enabled", "warmup"];

impl Run<'_> {
    /// Drops all indexes of a collection.
    pub(super) async fn drop_indexes(&self, target: &CollectionName) -> Result<()> {
        for index in self.milvus.indexes(target).await? {
            // The name of the index is enough, and Milvus refuses some of its own field names, such as `$meta`.
            self.milvus.drop_index(request!(target, DropIndexRequest { index_name: index.index_name })).await?;
        }
        Ok(())
    }

    /// Creates the indexes of the backup, except those that an earlier run has created.
    pub(super) async fn create_indexes(&self, item: &Item, left: &mut LeftToDo) -> Result<()> {
        let target = &item.target;
        self.reporter.step(format!("{target}: creating indexes"));
        let existing = match item.action {
            Action::GoOn | Action::Keep => self.milvus.indexes(target).await?,
            _ => Vec::new(),
        };

        for index in &item.collection.index_infos {
            let known = existing.iter().find(|known| known.index_name == index.index_name);
            let step = format!("create the index {} on {} with {:?}", index.index_name, index.field_name, index.params);
            left.record(&step, self.create_index(item, index, known).await)?;
        }
        Ok(())
    }

    async fn create_index(
        &self,
        item: &Item,
        index: &IndexInfo,
        existing: Option<&pb::IndexDescription>,
    ) -> Result<()> {
        let params = self.index_params(item, index);
        let (mut properties, others): (Vec<_>, Vec<_>) =
            params.iter().cloned().partition(|pair| ALTERABLE.contains(&&*pair.key));
        let request = |extra_params| {
            let index_name = name_to_request(&index.index_name).to_owned();
            request!(item.target, CreateIndexRequest { field_name: index.field_name.clone(), index_name, extra_params })
        };

        match existing {
            Some(existing) => properties.retain(|pair| !existing.params.contains(pair)),
            None => match self.milvus.create_index(request(params)).await {
                Err(failure) if failure.kind.is_rejection() && !properties.is_empty() => {
                    self.milvus.create_index(request(others)).await?;
                }
                created => return created.map(drop),
            },
        }
        if properties.is_empty() {
            return Ok(());
        }

        let index_name = index.index_name.clone();
        let request = request!(item.target, AlterIndexRequest { index_name, extra_params: properties });
        let altered = self.milvus.alter_index(request).await;
        altered.map(drop).map_err(|failure| failure.context("cannot set the properties of the index"))
    }

    fn index_params(&self, item: &Item, index: &IndexInfo) -> Vec<pb::KeyValuePair> {
        let pair = |key: &str, value: &str| pb::KeyValuePair { key: key.into(), value: value.into() };
        let mut fields = item.collection.fields();
        let is_vector = fields.any(|field| field.name == index.field_name && is_vector_type(field.data_type));
        if self.options.use_auto_index && is_vector {
            let metric = index.params.get("metric_type").map(|metric| pair("metric_type", metric));
            return metric.into_iter().chain([pair("index_type", "AUTOINDEX")]).collect();
        }

        // Milvus returns this index type under a name that it does not accept.
        let params = index.params.iter();
        params.map(|(key, value)| pair(key, if value == "marisa-trie" { "Trie" } else { value })).collect()
    }
}

/// The name for `CreateIndex`. Milvus names an unnamed index after its field and JSON path, such as `meta/price`, but
/// refuses such a name in a request. Without one, it chooses the same again.
fn name_to_request(name: &str) -> &str {
    let is_valid = name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    if is_valid && !name.starts_with(|first: char| first.is_ascii_digit()) { name } else { "" }
}
