//! Indexes, analyzers, load state and counting queries of the fake Milvus.
//!
//! The rule for names of indexes is that of milvus-backup 0.5.16 (`core/restore/coll_ddl_task.go`), which has it from
//! Milvus 2.5.

use std::collections::BTreeMap;

use eyrie_api::milvus as pb;
use eyrie_milvus_formats::salvage::PrimaryKey;

use super::aliases::refusal;
use super::{FakeMilvus, field, ok};

impl FakeMilvus {
    /// Gives a collection an index on its vectors, and loads it.
    pub(crate) fn index_and_load(&self, name: &str) {
        let params = vec![pair("index_type", "FLAT"), pair("metric_type", "L2")];
        let mut state = self.state.lock().unwrap();
        let collection = state.collections.get_mut(name).unwrap();
        collection.indexes.push(index("vector", "vector", params));
        collection.is_loaded = true;
    }

    /// Adds a nullable JSON field `meta`, with an index on `meta["price"]` whose name Milvus chose.
    pub(crate) fn add_json_index(&self, name: &str) {
        let params = vec![pair("index_type", "INVERTED"), pair("json_path", r#"meta["price"]"#)];
        let mut state = self.state.lock().unwrap();
        let collection = state.collections.get_mut(name).unwrap();
        collection.schema.fields.push(pb::FieldSchema { nullable: true, ..field(102, "meta", 23, false) });
        collection.indexes.push(index("meta", "meta/price", params));
    }

    /// The indexes of a collection, each as its field and parameters.
    pub(crate) fn indexes(&self, name: &str) -> Vec<String> {
        let describe = |index: pb::IndexDescription| {
            let params = index.params.iter().map(|pair| format!(" {}={}", pair.key, pair.value));
            std::iter::once(index.field_name).chain(params).collect()
        };
        self.find(name).unwrap().indexes.into_iter().map(describe).collect()
    }

    /// Changes the schema of a collection, without a change of its segments.
    pub(crate) fn alter_fields(&self, name: &str, alter: impl FnOnce(&mut Vec<pb::FieldSchema>)) {
        alter(&mut self.state.lock().unwrap().collections.get_mut(name).unwrap().schema.fields);
    }

    /// Sets whether it refuses every new index.
    pub(crate) fn refuse_indexes(&self, refuses: bool) {
        self.state.lock().unwrap().refuses_indexes = refuses;
    }

    /// Gives the first index of a collection more parameters.
    pub(crate) fn alter_index_now(&self, name: &str, params: Vec<pb::KeyValuePair>) {
        self.state.lock().unwrap().collections.get_mut(name).unwrap().indexes[0].params.extend(params);
    }

    /// Sets a property of a collection.
    pub(crate) fn set_property(&self, name: &str, key: &str, value: &str) {
        self.state.lock().unwrap().collections.get_mut(name).unwrap().properties.push(pair(key, value));
    }

    /// Makes a compaction remove one row of each restored export at once.
    pub(crate) fn compact_deletes_at_once(&self) {
        self.state.lock().unwrap().compacts_deletes = true;
    }

    /// Makes queries miss this number of rows.
    pub(crate) fn hide_rows(&self, rows: i64) {
        self.state.lock().unwrap().hidden_rows = rows;
    }

    /// Sets the hashes of the tokens that the English analyzer finds in each text.
    pub(crate) fn set_english_tokens(&self, hashes: BTreeMap<String, Vec<u32>>) {
        self.state.lock().unwrap().english_tokens = hashes;
    }

    pub(super) fn analyze_now(&self, request: &pb::RunAnalyzerRequest) -> pb::RunAnalyzerResponse {
        assert_eq!((request.analyzer_params.as_str(), request.with_hash), (r#"{"type":"english"}"#, true));
        let known = &self.state.lock().unwrap().english_tokens;
        let results = request.placeholder.iter().map(|text| {
            let hashes = &known[str::from_utf8(text).unwrap()];
            pb::AnalyzerResult { tokens: hashes.iter().map(|hash| pb::AnalyzerToken { hash: *hash }).collect() }
        });
        pb::RunAnalyzerResponse { status: Some(ok()), results: results.collect() }
    }

    pub(super) fn create_index_now(&self, request: pb::CreateIndexRequest) -> pb::Status {
        if request.index_name.contains('/') {
            return refusal("index name can only contain numbers, letters and underscores");
        }
        if self.state.lock().unwrap().refuses_indexes
            || request.extra_params.iter().any(|pair| pair.key == "mmap.enabled")
        {
            return refusal("invalid parameter");
        }
        let index = index(&request.field_name, &request.index_name, request.extra_params);
        self.state.lock().unwrap().collections.get_mut(&request.collection_name).unwrap().indexes.push(index);
        ok()
    }

    /// Adds a row, as an application would.
    pub(crate) fn insert_now(&self, name: &str, key: i64, time: u64) {
        self.state.lock().unwrap().collections.get_mut(name).unwrap().came.push((PrimaryKey::Number(key), time));
    }

    /// Answers a count, or a query for keys with all keys.
    pub(super) fn query_now(&self, request: &pb::QueryRequest) -> pb::QueryResults {
        if request.expr.is_empty() {
            return self.count_now(&request.collection_name);
        }
        let data =
            self.came(&request.collection_name).iter().map(|(key, _)| key.to_string().parse().unwrap()).collect();
        let scalars = Some(pb::ScalarField { long_data: Some(pb::LongArray { data }), string_data: None });
        let column = pb::FieldData { field_name: request.output_fields[0].clone(), scalars, ..Default::default() };
        pb::QueryResults { status: Some(ok()), fields_data: vec![column] }
    }

    fn count_now(&self, name: &str) -> pb::QueryResults {
        let rows = self.find(name).unwrap().came.len() as i64 - self.state.lock().unwrap().hidden_rows;
        let scalars = Some(pb::ScalarField { long_data: Some(pb::LongArray { data: vec![rows] }), string_data: None });
        pb::QueryResults { status: Some(ok()), fields_data: vec![pb::FieldData { scalars, ..Default::default() }] }
    }
}

fn index(field: &str, name: &str, params: Vec<pb::KeyValuePair>) -> pb::IndexDescription {
    pb::IndexDescription { field_name: field.into(), index_name: name.into(), params, ..Default::default() }
}

fn pair(key: &str, value: &str) -> pb::KeyValuePair {
    pb::KeyValuePair { key: key.into(), value: value.into() }
}
