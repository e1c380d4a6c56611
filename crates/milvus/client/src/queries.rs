//! Queries whose time is known by Milvus's clock, for a comparison with a backup. None of them changes or loads anything.

use async_recursion::async_recursion as boxed;
use eyrie_api::milvus as pb;
use eyrie_milvus_formats::comparison::QueryPeriod;
use eyrie_milvus_formats::ids::HybridTs;
use eyrie_milvus_formats::logical::CollectionName;
use prost::Message;

use crate::milvus::{Repeat, WithStatus};
use crate::request;
use crate::{Error, ErrorKind, Milvus, Result};

/// The consistency level at which a query waits for the time that it names.
const CUSTOMIZED: i32 = 4;
/// A time before every row. The lowest numbers stand for consistency levels.
const BEFORE_ALL_ROWS: HybridTs = HybridTs(1 << 32);

/// The rows that are asked for.
#[derive(Debug)]
pub struct QueryTarget<'a> {
    /// The connection.
    pub milvus: &'a Milvus,
    /// The queries' collection.
    pub name: CollectionName,
    /// The queries' partitions; none stands for all.
    pub partitions: Vec<String>,
}

/// The result of a query with its columns still encoded, so that they can have any type.
#[derive(Clone, PartialEq, Message)]
struct EncodedResults {
    #[prost(message, optional, tag = "1")]
    status: Option<pb::Status>,
    #[prost(bytes, repeated, tag = "2")]
    columns: Vec<Vec<u8>>,
}

impl QueryTarget<'_> {
    /// Whether the rows can be queried.
    ///
    /// # Errors
    /// Milvus failed.
    #[boxed]
    pub async fn is_loaded(&self) -> Result<bool> {
        self.milvus.is_loaded(&self.name, &self.partitions).await
    }

    /// Counts all rows. The period is a single time if Milvus shows that it can count as of one.
    ///
    /// # Errors
    /// Milvus failed.
    #[boxed]
    pub async fn count_all(&self) -> Result<(u64, QueryPeriod)> {
        let from = self.milvus.read_clock().await?;
        let count = self.count_at("", from).await?;
        let to = self.milvus.read_clock().await?;

        let is_exact = count > 0 && matches!(self.count_at("", BEFORE_ALL_ROWS).await, Ok(0));
        Ok((count, QueryPeriod { from, to: if is_exact { from } else { to } }))
    }

    /// Counts the rows that match an expression, at this time or, in older releases, a later one.
    ///
    /// # Errors
    /// Milvus failed.
    #[boxed]
    pub async fn count_at(&self, expr: &str, time: HybridTs) -> Result<u64> {
        // Milvus hides later writes only from the pages of an iterator.
        let query_params = vec![pb::KeyValuePair { key: "iterator".into(), value: "true".into() }];
        let request = pb::QueryRequest { query_params, ..self.build_request(expr, "count(*)", time) };
        let count = self.milvus.query_count(request).await?;
        count.ok_or_else(|| Error::new(ErrorKind::Refused, "a query returned no count"))
    }

    /// The encoded `FieldData` of the rows that match an expression. `field` is a name, or `*` for all.
    ///
    /// # Errors
    /// Milvus failed.
    #[boxed]
    pub async fn read_rows(&self, expr: &str, field: &str) -> Result<(Vec<Vec<u8>>, QueryPeriod)> {
        let from = self.milvus.read_clock().await?;
        let request = self.build_request(expr, field, from);
        let database = request.db_name.clone();
        let results: EncodedResults = self.milvus.call_as("query", Repeat::Read, &database, request).await?;
        Ok((results.columns, QueryPeriod { from, to: self.milvus.read_clock().await? }))
    }

    fn build_request(&self, expr: &str, field: &str, time: HybridTs) -> pb::QueryRequest {
        pb::QueryRequest {
            expr: expr.to_owned(),
            output_fields: vec![field.to_owned()],
            guarantee_timestamp: time.0,
            consistency_level: CUSTOMIZED,
            ..request!(self.name, QueryRequest { partition_names: self.partitions.clone() })
        }
    }
}

impl WithStatus for EncodedResults {
    fn status(&self) -> pb::Status {
        self.status.clone().unwrap_or_default()
    }
}
