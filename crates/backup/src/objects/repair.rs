//! Copies damaged objects again from Milvus's bucket, for a separate command. The agent's tail does the same while it
//! runs.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::index::encode_piece;
use eyrie_archive::limits::NAMED_MAX;
use eyrie_archive::record::ObjectsMirrored;
use eyrie_archive::{Line, RecordBody, names};
use eyrie_milvus::object::may_change;
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use eyrie_object_storage::ids;
use futures::StreamExt;

use super::copy::{self, Copied, CopyFault};
use super::read_index;
use super::tracker::Content;
use crate::Result;
use crate::repository::catalog::{Writer, now};
use crate::repository::upload;

/// Result of a repair.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Repaired {
    /// Objects copied again.
    pub copied: u64,
    /// Objects that the source no longer has: the revisions that need them stay unrecoverable.
    pub gone: Vec<String>,
    /// Objects that could not be copied, with the reason.
    pub failed: Vec<String>,
}

/// Copies these objects again and records them. Ignores objects that are not in the index.
///
/// # Errors
/// The archive can't be read or written.
#[boxed(?Send)]
pub async fn objects(
    writer: &mut Writer,
    from: &Bucket,
    parallel: usize,
    seal_to: &Recipients,
    files: &[String],
) -> Result<Repaired> {
    let to = writer.bucket().clone();
    let index = read_index(&to, writer.catalog()).await?;
    let wanted: BTreeSet<&str> = files.iter().map(String::as_str).filter(|file| index.get(file).is_some()).collect();
    let mut repaired = Repaired::default();
    let to_copy = &to;
    let copies = wanted.into_iter().map(|file| {
        let content = index.get(file).filter(|_| may_change(file)).map(Content::from);
        async move { (file, copy::repair(from, file, to_copy, seal_to, content.as_ref()).await) }
    });
    let mut copies = futures::stream::iter(copies).buffer_unordered(parallel.max(1));
    let mut done: Vec<Copied> = Vec::new();
    while let Some((file, outcome)) = copies.next().await {
        match outcome {
            Ok(copied) => done.push(copied),
            Err(CopyFault::Gone) => repaired.gone.push(file.to_owned()),
            Err(CopyFault::Transient(error) | CopyFault::Permanent(error)) => repaired.failed.push(error.to_string()),
        }
        if done.len() >= NAMED_MAX {
            repaired.copied += record(writer, &to, std::mem::take(&mut done)).await?;
        }
    }
    repaired.copied += record(writer, &to, done).await?;
    Ok(repaired)
}

async fn record(writer: &mut Writer, to: &Bucket, done: Vec<Copied>) -> Result<u64> {
    if done.is_empty() {
        return Ok(0);
    }
    let lived_ms = writer.catalog().lived_at(now());
    let lines: Vec<Line> = done.iter().map(|one| Line::Mirrored(one.entry(lived_ms, Vec::new()))).collect();
    let (after, nonce) = (writer.catalog().head().seq, ids::random_hex(4));
    let name = |wrap| names::index(after, &nonce, wrap);
    let piece = upload::bytes(to, &Recipients::none(), name, encode_piece(&lines).into()).await?.stored;
    let copied = done.len() as u64;
    let repaired = done.into_iter().map(|one| one.stored.path).collect();
    let record = ObjectsMirrored { piece, objects: 0, bytes: 0, stored_bytes: 0, mirrored_to: None, repaired };
    writer.append(RecordBody::ObjectsMirrored(record)).await?;
    Ok(copied)
}
