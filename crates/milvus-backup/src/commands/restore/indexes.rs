//! Drops and creates the indexes of a restored collection.

use eyrie_api::milvus as pb;
use eyrie_milvus::logical::meta::IndexInfo;
use eyrie_milvus::logical::{CollectionName, is_vector_type};

use super::Run;
use super::plan::{Action, Item};
use crate::Result;

impl Run<'_> {
    /// Drops all indexes of a collection.
    pub(super) async fn drop_indexes(&self, target: &CollectionName) -> Result<()> {
        for index in self.milvus.indexes(&target.database, &target.name).await? {
            let request = pb::DropIndexRequest {
                db_name: target.database.clone(),
                collection_name: target.name.clone(),
                // The name of the index is enough, and Milvus refuses some of its own field names, such as `$meta`.
                field_name: String::new(),
                index_name: index.index_name,
            };
            self.milvus.drop_index(request).await?;
        }
        Ok(())
    }

    /// Creates the indexes of the backup, except those that an earlier run has created.
    pub(super) async fn create_indexes(&self, item: &Item) -> Result<()> {
        let target = &item.target;
        self.reporter.step(format!("{target}: creating indexes"));
        let existing = match item.action {
            Action::GoOn => self.milvus.indexes(&target.database, &target.name).await?,
            _ => Vec::new(),
        };

        let is_missing = |index: &&IndexInfo| !existing.iter().any(|known| known.index_name == index.index_name);
        for index in item.collection.index_infos.iter().filter(is_missing) {
            let request = pb::CreateIndexRequest {
                db_name: target.database.clone(),
                collection_name: target.name.clone(),
                field_name: index.field_name.clone(),
                index_name: name_to_request(&index.index_name).to_owned(),
                extra_params: self.index_params(item, index),
            };
            let created = self.milvus.create_index(request).await;
            created.map_err(|failure| failure.context(format!("index {} of {target}", index.index_name)))?;
        }
        Ok(())
    }

    fn index_params(&self, item: &Item, index: &IndexInfo) -> Vec<pb::KeyValuePair> {
        let pair = |key: &str, value: &str| pb::KeyValuePair { key: key.into(), value: value.into() };
        let mut fields = item.collection.schema.iter().flat_map(|schema| &schema.fields);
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
