//! Checks that a collection can be loaded, counted and searched.
//!
//! If Milvus rejects one of these requests as invalid, the fault is the request's: the check is not done, and has not failed.

use std::net::SocketAddr;

use async_recursion::async_recursion as boxed;
use eyrie_api::milvus as pb;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::logical::meta::FieldSchema;
use eyrie_milvus_formats::row_bounds::{Counting, rows_expire};
use eyrie_milvus_formats::salvage::schema::type_name;
use eyrie_milvus_formats::undo::quote;
use eyrie_object_storage::bucket::Secret;
use serde::Serialize;

use crate::collections::COUNTS_BY_QUERY;
use crate::reason::Reason;
use crate::{Error, ErrorKind, Milvus, MilvusSettings, Result, Tls, request, schema};

/// The property of a collection whose searches must name one value of its partition key.
const ISOLATION: &str = "partitionkey.isolation";
/// The data type of a text in a search.
const VARCHAR: i32 = 21;

/// What Milvus answered for a collection.
#[derive(Debug, Clone, Serialize)]
pub struct Searched {
    /// The collection, as `database.name`.
    pub collection: String,
    pub rows: u64,
    /// Whether the collection was loaded. That needs an index on each vector field.
    pub loaded: bool,
    /// The results of a search for ten neighbours; `None` if it is not loaded, or has no dense vectors.
    pub results: Option<usize>,
    /// Whether the collection's rows have a time to live.
    pub rows_expire: bool,
    /// The checks whose requests Milvus has rejected as invalid, each with its answer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub not_done: Vec<String>,
}

impl Searched {
    /// How its rows were counted.
    pub fn counting(&self) -> Counting {
        Counting { is_query: self.loaded, may_lose_rows: self.rows_expire }
    }
}

/// The result of a check, or `None` after a line in `not_done` if Milvus has rejected its request as invalid.
///
/// # Errors
/// Any other failure.
pub fn unless_invalid<T>(check: &str, outcome: Result<T>, not_done: &mut Vec<String>) -> Result<Option<T>> {
    match outcome {
        Err(failure) if failure.details.reason == Some(Reason::InvalidRequest) => {
            not_done.push(format!("{check} was not done: {}", failure.what()));
            Ok(None)
        }
        outcome => outcome.map(Some),
    }
}

/// Connects without TLS, and lists the collections.
///
/// # Errors
/// Milvus is not ready.
#[boxed]
pub async fn connect(address: SocketAddr, login: Option<(String, Secret)>) -> Result<Milvus> {
    let (user, password) = login.unzip();
    let port = address.port();
    let address = address.ip().to_string();
    let tls = Tls::Disabled;
    let settings = MilvusSettings {
        address,
        port,
        user,
        password,
        tls,
        ca: Default::default(),
        server_name: Default::default(),
        identity: Default::default(),
        rest: Default::default(),
        management: Default::default(),
    };
    connect_ready(&settings).await
}

/// Connects, and lists the collections.
///
/// # Errors
/// Milvus is not ready.
#[boxed]
pub async fn connect_ready(settings: &MilvusSettings) -> Result<Milvus> {
    let milvus = Milvus::connect(settings).await?;
    milvus.show_collections(pb::ShowCollectionsRequest::default()).await?;
    Ok(milvus)
}

/// Begins to load a collection; once it is loaded, counts its rows and searches each field with dense vectors.
///
/// # Errors
/// It is not loaded yet, or Milvus failed.
#[boxed]
pub async fn load_and_search(milvus: &Milvus, name: &CollectionName) -> Result<Searched> {
    let fields = schema::read(&milvus.collection(name).await?)?.fields;
    let indexes = milvus.indexes(name).await?;
    let mut vectors = fields.iter().filter(|field| type_name(field.data_type).ends_with("Vector"));
    let can_load = vectors.all(|field| indexes.iter().any(|index| index.field_name == field.name));

    let load = request!(name, LoadCollectionRequest { replica_number: 1 });
    if can_load && milvus.load_collection(load.clone()).await.is_err() {
        // it was loaded with more replicas, or only in part
        release(milvus, name).await?;
        milvus.load_collection(load).await?;
    }
    inspect(milvus, name, can_load).await
}

/// Counts the rows of a collection, and searches it if Milvus is meant to load it. Loads and releases nothing.
///
/// # Errors
/// It is not loaded yet, or Milvus failed.
#[boxed]
pub async fn count_and_search(milvus: &Milvus, name: &CollectionName, is_loaded: bool) -> Result<Searched> {
    let mut searched = inspect(milvus, name, is_loaded && milvus.version() >= COUNTS_BY_QUERY).await?;
    if is_loaded && !searched.loaded {
        searched.results = search_vectors(milvus, name, &mut searched.not_done).await?;
    }
    Ok(searched)
}

/// Counts and searches a collection that must be `loaded`, or else reads its statistics.
async fn inspect(milvus: &Milvus, name: &CollectionName, loaded: bool) -> Result<Searched> {
    let properties = milvus.collection(name).await?.properties;
    let rows_expire = rows_expire(properties.iter().map(|pair| (pair.key.as_str(), pair.value.as_str())));
    let mut not_done = Vec::new();
    let mut queried = None;
    let mut results = None;
    if loaded {
        let not_loaded = || Error::new(ErrorKind::Unavailable, "the collection is not loaded");
        let counted = milvus.count_loaded(name, &[]).await.and_then(|rows| rows.ok_or_else(not_loaded));
        queried = unless_invalid("the count by a query", counted, &mut not_done)?;
        results = search_vectors(milvus, name, &mut not_done).await?;
    }

    let rows = match queried {
        Some(rows) => rows,
        None => milvus.count_stored(name).await?,
    };
    Ok(Searched { collection: name.to_string(), rows, loaded: queried.is_some(), results, rows_expire, not_done })
}

/// Counts the rows of a loaded collection that match an expression, with strong consistency.
///
/// # Errors
/// Milvus failed.
#[boxed]
pub async fn count_matching(milvus: &Milvus, name: &CollectionName, expr: String) -> Result<u64> {
    let counted = milvus.query_count(request!(name, QueryRequest { expr })).await?;
    counted.ok_or_else(|| Error::new(ErrorKind::Unavailable, "a query returned no count"))
}

/// Searches each field with dense vectors of a loaded collection. Returns the lowest number of results, if there is
/// such a field.
pub async fn search_vectors(
    milvus: &Milvus,
    name: &CollectionName,
    not_done: &mut Vec<String>,
) -> Result<Option<usize>> {
    let described = milvus.collection(name).await?;
    let fields = schema::read(&described)?.fields;
    let is_isolated = described.properties.iter().any(|pair| pair.key == ISOLATION);
    let filter = match fields.iter().find(|field| field.is_partition_key && is_isolated) {
        Some(key) => unless_invalid("the search", select_any_tenant(milvus, name, key).await, not_done)?,
        None => Some(String::new()),
    };
    let Some(filter) = filter else { return Ok(None) };

    let mut found = Vec::new();
    for index in milvus.indexes(name).await? {
        let Some(field) = fields.iter().find(|field| field.name == index.field_name) else { continue };
        let Some(request) = search_request(name, field, &index) else { continue };
        let answer = match milvus.search(pb::SearchRequest { dsl: filter.clone(), ..request }).await {
            // A collection may be loaded without some of its fields.
            Err(failure) if failure.details.reason == Some(Reason::FieldNotLoaded(field.name.clone())) => continue,
            answer => unless_invalid(&format!("the search in {}", field.name), answer, not_done)?,
        };
        let Some(answer) = answer else { continue };
        let results = answer.results.map_or(0, |results| results.scores.len());
        // No row needs to have a nullable vector, and an index of hashes finds only similar vectors.
        let may_find_none =
            field.nullable || is_minhash_output(field) || index.params.iter().any(|pair| pair.value == "MINHASH_LSH");
        found.extend((results > 0 || !may_find_none).then_some(results));
    }
    Ok(found.into_iter().min())
}

/// A filter for one value of the partition key: one with rows, if there are any.
async fn select_any_tenant(milvus: &Milvus, name: &CollectionName, key: &FieldSchema) -> Result<String> {
    let query_params = vec![pb::KeyValuePair { key: "limit".into(), value: "1".into() }];
    let request = request!(name, QueryRequest { output_fields: vec![key.name.clone()], query_params });
    let mut columns = milvus.query(request).await?.fields_data.into_iter();
    let values =
        columns.find(|column| column.field_name == key.name).and_then(|column| column.scalars).unwrap_or_default();

    let tenant = match type_name(key.data_type).as_str() {
        "Int64" => values.long_data.and_then(|mut numbers| numbers.data.pop()).unwrap_or_default().to_string(),
        _ => quote(&values.string_data.and_then(|mut texts| texts.data.pop()).unwrap_or_default()),
    };
    Ok(format!("{} == {tenant}", key.name))
}

/// Releases a collection.
///
/// # Errors
/// Milvus failed.
#[boxed]
pub async fn release(milvus: &Milvus, name: &CollectionName) -> Result<()> {
    milvus.release_collection(request!(name, ReleaseCollectionRequest {})).await.map(drop)
}

/// Only a `MinHash` function has binary output. Milvus accepts only a text for a search in it.
fn is_minhash_output(field: &FieldSchema) -> bool {
    field.is_function_output && type_name(field.data_type) == "BinaryVector"
}

/// A search for a constant; `None` for a field without a dimension.
fn search_request(
    name: &CollectionName,
    field: &FieldSchema,
    index: &pb::IndexDescription,
) -> Option<pb::SearchRequest> {
    let dimension: usize = field.type_params.iter().find(|one| one.key == "dim")?.value.parse().ok()?;
    let bits = match type_name(field.data_type).as_str() {
        "BinaryVector" => 1,
        "Int8Vector" => 8,
        "Float16Vector" | "BFloat16Vector" => 16,
        _ => 32,
    };
    // 0x3c is a small positive number in each of these types
    let (data_type, value) = match is_minhash_output(field) {
        true => (VARCHAR, b"a text for the search".to_vec()),
        false => (field.data_type, vec![0x3c; dimension * bits / 8]),
    };
    let placeholders = vec![pb::PlaceholderValue { tag: "$0".into(), data_type, values: vec![value] }];
    let params = [("anns_field", field.name.as_str()), ("topk", "10"), ("params", "{}"), ("round_decimal", "-1")];
    let params = params.into_iter().map(|(key, value)| pb::KeyValuePair { key: key.into(), value: value.into() });
    let search_params = params.chain(index.params.iter().filter(|one| one.key == "metric_type").cloned()).collect();
    let placeholder_group = Some(pb::PlaceholderGroup { placeholders });
    Some(request!(name, SearchRequest { placeholder_group, dsl_type: 1, search_params, nq: 1 }))
}
