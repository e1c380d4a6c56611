//! Compares a store with the end of a timeline as a backup would, but writes nothing.

use async_recursion::async_recursion as boxed;
use eyrie_archive::{ErrorKind, Result};
use eyrie_catalog::catalog::UNKNOWN_CLUSTER;
use eyrie_catalog::{Revision, Timeline};
use eyrie_source::etcd::Source;
use eyrie_state::ClusterId;

use super::begin::known_end;
use crate::watch::{ChangeStream, ResumePoint, SourceEvent};

/// Why the store does not continue the timeline; `None` if nothing shows that.
///
/// # Errors
/// The store does not respond, or rejects a request.
#[boxed]
pub async fn find_other_history(source: &Source, line: &Timeline) -> Result<Option<String>> {
    let Some(revision) = line.newest_revision() else { return Ok(None) };
    // a rebuilt catalog does not know its source
    if line.source.cluster == UNKNOWN_CLUSTER {
        return find_other_milvus(source, line, revision).await;
    }
    let cluster = ClusterId(u64::from_str_radix(&line.source.cluster, 16).unwrap_or_default());
    let (digest, _) = known_end(line, revision);

    match ChangeStream::follow(source, ResumePoint { cluster, revision, digest }, None).next().await {
        Err(error) if error.kind == ErrorKind::HistoryReplaced => Ok(Some(error.cause)),
        Ok(SourceEvent::Revisions(_) | SourceEvent::UpToDate { .. }) if digest.is_some() => Ok(None),
        // the store no longer has the changes of that revision, or the archive does not know them
        _ => find_other_milvus(source, line, revision).await,
    }
}

/// Looks for the IDs of the archived collections, which no other Milvus has.
async fn find_other_milvus(source: &Source, line: &Timeline, revision: Revision) -> Result<Option<String>> {
    let ids = line.summary_at(revision).map(|known| known.summary.ids).unwrap_or_default();
    let roots = line.newest_full().and_then(|full| full.taken.milvus_roots.clone()).unwrap_or_default();
    let roots = if line.source.milvus_roots.is_empty() { &roots } else { &line.source.milvus_roots };
    if ids.is_empty() || roots.is_empty() {
        return Ok(None);
    }

    let endings: Vec<String> = ids.iter().map(|id| format!("/{id}")).collect();
    let mut is_found = false;
    for root in roots {
        // Milvus's default folder has few keys, and is searched first
        for prefix in [format!("{root}/meta/root-coord"), root.clone()] {
            let first = format!("{prefix}/");
            let end = format!("{prefix}0");
            let read = source.keys_between(first.as_bytes(), end.as_bytes(), |pair| {
                is_found |= endings.iter().any(|ending| pair.key.ends_with(ending.as_bytes()));
            });
            read.await?;
            if is_found {
                return Ok(None);
            }
        }
    }
    Ok(Some("the source has none of the archived collections".into()))
}
