//! Stores any number of lines as one index file.

use async_recursion::async_recursion as boxed;
use eyrie_catalog::index::{Part, PartList, encode_piece, split_into_parts};
use eyrie_catalog::record::Stored;
use eyrie_catalog::{Catalog, Line, Seq, Sha256, names};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::ids;
use futures::{StreamExt, TryStreamExt};

use crate::Result;
use crate::limits::INDEX_PARTS_AT_ONCE;
use crate::unguarded::upload;

/// Stores lines that are sorted by their paths, in parts if they are many. The file has no effect until a record
/// names it.
///
/// # Errors
/// The bucket failed.
pub async fn store_sorted(
    bucket: &Bucket,
    catalog: &Catalog,
    lines: impl Iterator<Item = Line> + Send,
) -> Result<Stored> {
    store_parts(bucket, catalog.head().seq, &mut split_into_parts(lines)).await
}

#[boxed]
async fn store_parts(
    bucket: &Bucket,
    after: Seq,
    parts: &mut (dyn Iterator<Item = Vec<Line>> + Send),
) -> Result<Stored> {
    let nonce = ids::random_hex(4);
    let mut parts = parts.peekable();
    let first = parts.next().unwrap_or_default();
    if parts.peek().is_none() {
        let name = |encoding| names::index(after, &nonce, encoding);
        return Ok(upload::bytes(bucket, &Recipients::none(), name, encode_piece(&first).into()).await?.stored);
    }

    let numbered = futures::stream::iter((1..).zip(std::iter::once(first).chain(parts)));
    let uploads = numbered.map(|(number, lines)| store_part(bucket, after, &nonce, number, lines));
    let list = PartList { parts: uploads.buffered(INDEX_PARTS_AT_ONCE).try_collect().await? }.encode();

    let path = names::index_list(after, &nonce)?;
    let stored = Stored { path, len: list.len() as u64, hash: Sha256::of(&list).into(), locked_until_ms: None };
    bucket.put(stored.path.as_str(), list).await?;
    Ok(stored)
}

async fn store_part(bucket: &Bucket, after: Seq, nonce: &str, number: usize, lines: Vec<Line>) -> Result<Part> {
    let first = lines[0].source().clone();
    let last = lines[lines.len() - 1].source().clone();
    let content = encode_piece(&lines);
    drop(lines);

    let name = |encoding| names::index_part(after, nonce, number, encoding);
    let stored = upload::bytes(bucket, &Recipients::none(), name, content.into()).await?.stored;
    Ok(Part { first, last, stored })
}
