//! Databases and collections at a point in time.

use std::cmp::Reverse;

use eyrie_milvus_formats::history::{CollectionSummary, SegmentSummary};
use eyrie_text::printable;
use serde_json::{Value, json};

use super::{Call, Json, Problem, RouteResult};
use crate::limits::{DETAILS_MAX, PAGE_LEN};

pub(super) async fn collections(call: Call) -> RouteResult {
    let (read, milvus) = call.moment().await?.milvus().await?;
    let mut all = milvus.collections();
    let find = call.text("find").to_lowercase();
    let totals = totals(&all);
    all.retain(|one| format!("{}.{}", one.database, one.name).to_lowercase().contains(&find));
    all.sort_by_key(|one| Reverse((one.bytes, one.rows)));
    let mut selected = all.iter().skip(call.offset()?);
    Ok(Json(json!({
        "read": read,
        "roots": milvus.roots(),
        "databases": milvus.databases(),
        "totals": totals,
        "collections": selected.by_ref().take(PAGE_LEN).map(figures).collect::<Vec<_>>(),
        "more": selected.next().is_some(),
    })))
}

pub(super) async fn collection(call: Call) -> RouteResult {
    let (read, milvus) = call.moment().await?.milvus().await?;
    let found = milvus.collections().into_iter().find(|one| one.id == call.text("collection"));
    let one = found.ok_or_else(|| {
        Problem::not_found("this collection does not exist at that point in time", "choose another point in time")
    })?;
    Ok(Json(json!({
        "read": read,
        "collection": figures(&one),
        "fields": one.fields,
        "partitions": one.partitions,
        "indexes": one.indexes,
        "aliases": one.aliases,
        "segments": one.segments.iter().take(DETAILS_MAX).map(segment).collect::<Vec<_>>(),
    })))
}

pub(super) fn totals(all: &[CollectionSummary]) -> Value {
    let rows = all.iter().map(|one| one.rows).fold(0, i64::saturating_add);
    json!({"collections": all.len(), "rows": rows, "bytes": size(all.iter().flat_map(|one| &one.segments))})
}

/// The size of these segments; `None` if the metadata lacks that of one with rows, as some versions of Milvus do.
fn size<'a>(segments: impl IntoIterator<Item = &'a SegmentSummary>) -> Option<u64> {
    segments
        .into_iter()
        .try_fold(0, |sum: u64, one| (one.bytes > 0 || one.rows == 0).then(|| sum.saturating_add(one.bytes)))
}

fn segment(one: &SegmentSummary) -> Value {
    json!({"id": one.id, "state": one.state, "rows": one.rows, "bytes": size([one])})
}

fn figures(one: &CollectionSummary) -> Value {
    json!({
        "id": one.id, "root": one.root, "database": printable(&one.database), "name": printable(&one.name),
        "loaded": one.loaded, "rows": one.rows, "deletes": one.deletes, "bytes": size(&one.segments),
        "segments": one.segments.len(), "indexes": one.indexes.len(),
    })
}
