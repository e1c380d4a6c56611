//! Checks that a collection can be loaded and searched, for restore drills.

use std::net::SocketAddr;

use async_recursion::async_recursion as boxed;
use eyrie_api::milvus as pb;
use eyrie_milvus::logical::CollectionName;
use eyrie_milvus::salvage::schema::type_name;
use eyrie_milvus::undo::quote;
use eyrie_object_storage::bucket::Secret;
use serde::Serialize;

use crate::client::milvus::Version;
use crate::commands::restore::{TTL, count, count_loaded};
use crate::config::{MilvusSettings, Tls};
use crate::{Error, ErrorKind, Milvus, Result};

/// The property of a collection whose searches must name one value of its partition key.
const ISOLATION: &str = "partitionkey.isolation";

/// What Milvus answered for a collection.
#[derive(Debug, Clone, Serialize)]
pub struct Searched {
    /// The collection, as `database.name`.
    pub collection: String,
    /// Its rows.
    pub rows: u64,
    /// Whether it was loaded. That needs an index on each vector field.
    pub loaded: bool,
    /// The results of a search for ten neighbours; `None` if it is not loaded, or has no dense vectors.
    pub results: Option<usize>,
    /// Whether its rows have a time to live.
    pub rows_expire: bool,
}

/// Connects without TLS, and lists the collections.
///
/// # Errors
/// Milvus is not ready.
#[boxed]
pub async fn connect(address: SocketAddr, login: Option<(String, Secret)>) -> Result<Milvus> {
    let ((user, password), (ca, server_name, identity, rest, management)) = (login.unzip(), Default::default());
    let (address, port, tls) = (address.ip().to_string(), address.port(), Tls::Disabled);
    let settings = MilvusSettings { address, port, user, password, tls, ca, server_name, identity, rest, management };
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
    let described = milvus.collection(name).await?;
    let rows_expire = described.properties.iter().any(|one| one.key == TTL && one.value != "0");
    let (collection, indexes) = (name.to_string(), milvus.indexes(&name.database, &name.name).await?);
    let fields = described.schema.unwrap_or_default().fields;
    let mut vectors = fields.iter().filter(|field| type_name(field.data_type).ends_with("Vector"));
    if !vectors.all(|field| indexes.iter().any(|index| index.field_name == field.name)) {
        return Ok(Searched {
            collection,
            rows: count(milvus, name).await?,
            loaded: false,
            results: None,
            rows_expire,
        });
    }
    let (db_name, collection_name) = (name.database.clone(), name.name.clone());
    let load = pb::LoadCollectionRequest { db_name, collection_name, replica_number: 1, ..Default::default() };
    if milvus.load_collection(load.clone()).await.is_err() {
        // it was loaded with more replicas, or only in part
        release(milvus, name).await?;
        milvus.load_collection(load).await?;
    }
    let rows =
        count_loaded(milvus, name).await?.ok_or_else(|| Error::new(ErrorKind::Unavailable, "it is not loaded"))?;
    Ok(Searched { collection, rows, loaded: true, results: search_vectors(milvus, name).await?, rows_expire })
}

/// Counts the rows of a collection, and searches it if Milvus is meant to load it. Loads and releases nothing.
///
/// # Errors
/// It is not loaded yet, or Milvus failed.
#[boxed]
pub async fn count_and_search(milvus: &Milvus, name: &CollectionName, is_loaded: bool) -> Result<Searched> {
    let rows_expire = milvus.collection(name).await?.properties.iter().any(|one| one.key == TTL && one.value != "0");
    let collection = name.to_string();
    // Queries can count since 2.3.
    if !is_loaded || milvus.version() < Version(2, 3, 0) {
        let results = if is_loaded { search_vectors(milvus, name).await? } else { None };
        return Ok(Searched { collection, rows: count(milvus, name).await?, loaded: false, results, rows_expire });
    }

    let rows =
        count_loaded(milvus, name).await?.ok_or_else(|| Error::new(ErrorKind::Unavailable, "it is not loaded"))?;
    Ok(Searched { collection, rows, loaded: true, results: search_vectors(milvus, name).await?, rows_expire })
}

/// Counts the rows of a loaded collection that match an expression, with strong consistency.
///
/// # Errors
/// Milvus failed.
#[boxed]
pub async fn count_matching(milvus: &Milvus, name: &CollectionName, expr: String) -> Result<u64> {
    let (db_name, collection_name, output_fields) = (name.database.clone(), name.name.clone(), vec!["count(*)".into()]);
    let request = pb::QueryRequest { db_name, collection_name, expr, output_fields, ..pb::QueryRequest::default() };
    let fields = milvus.query(request).await?.fields_data;
    let counted = fields.first().and_then(|field| field.scalars.as_ref()?.long_data.as_ref()?.data.first().copied());
    counted.map(i64::unsigned_abs).ok_or_else(|| Error::new(ErrorKind::Unavailable, "a query returned no count"))
}

/// Searches each field with dense vectors of a loaded collection. Returns the lowest number of results, if there is
/// such a field.
pub(crate) async fn search_vectors(milvus: &Milvus, name: &CollectionName) -> Result<Option<usize>> {
    let described = milvus.collection(name).await?;
    let fields = described.schema.unwrap_or_default().fields;
    let is_isolated = described.properties.iter().any(|pair| pair.key == ISOLATION);
    let filter = match fields.iter().find(|field| field.is_partition_key && is_isolated) {
        Some(key) => select_any_tenant(milvus, name, key).await?,
        None => String::new(),
    };

    let mut found = Vec::new();
    for index in milvus.indexes(&name.database, &name.name).await? {
        let Some(field) = fields.iter().find(|field| field.name == index.field_name) else { continue };
        let Some(request) = search_request(name, field, &index) else { continue };
        let results = match milvus.search(pb::SearchRequest { dsl: filter.clone(), ..request }).await {
            // A collection may be loaded without some of its fields.
            Err(failure) if failure.what.contains(&format!("field \"{}\" not loaded", field.name)) => continue,
            answer => answer?.results.map_or(0, |results| results.scores.len()),
        };
        // No row needs to have a nullable vector, and an index of hashes finds only similar vectors.
        let may_find_none = field.nullable || index.params.iter().any(|pair| pair.value == "MINHASH_LSH");
        found.extend((results > 0 || !may_find_none).then_some(results));
    }
    Ok(found.into_iter().min())
}

/// A filter for one value of the partition key: one with rows, if there are any.
async fn select_any_tenant(milvus: &Milvus, name: &CollectionName, key: &pb::FieldSchema) -> Result<String> {
    let request = pb::QueryRequest {
        db_name: name.database.clone(),
        collection_name: name.name.clone(),
        output_fields: vec![key.name.clone()],
        query_params: vec![pb::KeyValuePair { key: "limit".into(), value: "1".into() }],
        ..pb::QueryRequest::default()
    };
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
    let (db_name, collection_name) = (name.database.clone(), name.name.clone());
    milvus.release_collection(pb::ReleaseCollectionRequest { db_name, collection_name }).await.map(drop)
}

/// A search for a constant vector; `None` for a field without a dimension.
fn search_request(
    name: &CollectionName,
    field: &pb::FieldSchema,
    index: &pb::IndexDescription,
) -> Option<pb::SearchRequest> {
    let dimension: usize = field.type_params.iter().find(|one| one.key == "dim")?.value.parse().ok()?;
    let bits = match type_name(field.data_type).as_str() {
        "BinaryVector" => 1,
        "Int8Vector" => 8,
        "Float16Vector" | "BFloat16Vector" => 16,
        _ => 32,
    };
    // a small positive number in each of these types
    let values = vec![vec![0x3c; dimension * bits / 8]];
    let placeholders = vec![pb::PlaceholderValue { tag: "$0".into(), data_type: field.data_type, values }];
    let params = [("anns_field", field.name.as_str()), ("topk", "10"), ("params", "{}"), ("round_decimal", "-1")];
    let params = params.into_iter().map(|(key, value)| pb::KeyValuePair { key: key.into(), value: value.into() });
    Some(pb::SearchRequest {
        db_name: name.database.clone(),
        collection_name: name.name.clone(),
        placeholder_group: Some(pb::PlaceholderGroup { placeholders }),
        dsl: String::new(),
        dsl_type: 1,
        search_params: params.chain(index.params.iter().filter(|one| one.key == "metric_type").cloned()).collect(),
        nq: 1,
    })
}
