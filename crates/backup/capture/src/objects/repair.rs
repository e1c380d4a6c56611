//! Copies damaged objects again from Milvus's bucket, for a separate command. The agent's tail does the same while it
//! runs.

use std::collections::BTreeSet;

use async_recursion::async_recursion as boxed;
use eyrie_archive::Result;
use eyrie_archive::unguarded::catalog::Writer;
use eyrie_archive::unguarded::index::read_index;
use eyrie_basics::UnixMillis;
use eyrie_catalog::limits::REPAIRED_NAMED_MAX;
use eyrie_catalog::{Entry, Line, StoredPath};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use futures::StreamExt;

use super::copy::{Copier, CopyFault};
use super::recording::store_repairs;
use super::tracker::Content;

/// Result of a repair.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Repaired {
    /// Objects copied again.
    pub copied: u64,
    /// Objects whose content the source no longer has: the revisions that need them stay unrecoverable.
    pub gone: Vec<String>,
    /// Objects that could not be copied, with the reason.
    pub failed: Vec<String>,
}

/// Copies these objects again and records them. They are encrypted for the archive's recipients. Ignores
/// objects that are not in the index.
///
/// # Errors
/// The archive can't be read or written.
#[boxed(?Send)]
pub async fn objects(writer: &mut Writer, from: &Bucket, parallel: usize, files: &[String]) -> Result<Repaired> {
    let seal_to = Recipients::parse(writer.catalog().sealed_to().iter().map(String::as_str))?;
    let copier = Copier::new(from.clone(), writer.bucket().clone(), seal_to);
    let index = read_index(&copier.to, writer.catalog()).await?;

    // the versions that are known to be damaged, or else the newest one
    let mut entries: Vec<Entry> = Vec::new();
    for newest in files.iter().collect::<BTreeSet<_>>().into_iter().filter_map(|file| index.get(file)) {
        let damaged = index.versions(&newest.source).filter(|entry| writer.catalog().is_damaged(&entry.stored.path));
        let damaged: Vec<Entry> = damaged.collect();
        entries.extend(if damaged.is_empty() { vec![newest] } else { damaged });
    }

    let copies =
        entries.iter().map(async |entry| (entry, copier.repair(entry.source.as_str(), &Content::of(entry)).await));
    let mut copies = futures::stream::iter(copies).buffer_unordered(parallel.max(1));
    let mut repaired = Repaired::default();
    let mut done = Vec::new();
    while let Some((entry, outcome)) = copies.next().await {
        match outcome {
            Ok(copied) => done.push((entry.stored.path.clone(), copied)),
            Err(CopyFault::Missed(_)) => repaired.gone.push(entry.source.to_string()),
            Err(CopyFault::Transient(error) | CopyFault::Permanent(error)) => repaired.failed.push(error.to_string()),
        }
        if done.len() >= REPAIRED_NAMED_MAX {
            repaired.copied += record(writer, std::mem::take(&mut done)).await?;
        }
    }
    repaired.copied += record(writer, done).await?;
    Ok(repaired)
}

/// Records new copies, each with the damaged file that it replaces.
async fn record(writer: &mut Writer, done: Vec<(StoredPath, Entry)>) -> Result<u64> {
    if done.is_empty() {
        return Ok(0);
    }
    let lived_ms = writer.catalog().lived_at(UnixMillis::now());
    let (repaired, lines): (Vec<StoredPath>, Vec<Line>) =
        done.into_iter().map(|(damaged, one)| (damaged, Line::Mirrored(Entry { lived_ms, ..one }))).unzip();

    let record = store_repairs(writer.bucket(), writer.catalog(), &lines, repaired).await?;
    writer.append(record).await?;
    Ok(lines.len() as u64)
}
