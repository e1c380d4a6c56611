//! Reads from the source where Milvus is in its queue.

use eyrie_api::mvccpb::KeyValue;
use eyrie_archive::Result;
use eyrie_catalog::Revision;
use eyrie_milvus_formats::wal::{LogPositions, WoodpeckerSegment};
use eyrie_milvus_formats::{QueueKind, RootFinder, Roots};
use eyrie_source::etcd::Source;

/// Returns the positions, with the revisions at which their first and their last keys were read. If the keys name
/// Woodpecker or the caller expects it, and its logs are not where `roots` has them, they are searched below the root.
pub(crate) async fn read_positions(
    source: &Source,
    roots: &Roots,
    expects_woodpecker: bool,
) -> Result<(LogPositions, (Revision, Revision))> {
    let (positions, revisions) = read_at(source, roots).await?;
    let is_named = positions.newest_kind() == Some(QueueKind::Woodpecker)
        || positions.list_named_kinds().contains(&QueueKind::Woodpecker);
    let needs_logs = (expects_woodpecker || is_named) && positions.is_streaming();
    if !needs_logs || positions.has_woodpecker_logs() {
        return Ok((positions, revisions));
    }

    let mut finder = RootFinder::default();
    for (first, end) in roots.list_other_ranges() {
        source.keys_between(first.as_bytes(), end.as_bytes(), |pair| finder.see(&pair.key)).await?;
    }
    let woodpecker = finder.find_woodpecker(roots);
    if woodpecker.is_none() || woodpecker == roots.woodpecker {
        return Ok((positions, revisions));
    }
    read_at(source, &Roots { woodpecker, ..roots.clone() }).await
}

/// Whether a Woodpecker service may have a segment that these positions do not know.
pub(super) async fn has_new_segment(source: &Source, positions: &LogPositions) -> Result<bool> {
    let mut reads = Vec::new();
    for key in positions.list_next_segment_keys() {
        reads.push(has_key(source, key));
    }
    Ok(futures::future::try_join_all(reads).await?.contains(&true))
}

/// Whether the next message of a log of Woodpecker can only be in the next block of this segment. `prefix` is that of
/// the keys of its segments. Woodpecker writes the key of a segment before its first entry.
pub(super) async fn is_next_segment(source: &Source, prefix: &str, segment: i64) -> Result<bool> {
    let name_key = |offset: i64| format!("{prefix}{}", segment.saturating_add(offset));
    match read_pair(source, name_key(0)).await? {
        Some(pair) if WoodpeckerSegment::is_active_and_embedded(&pair.value) => {
            Ok(read_pair(source, name_key(1)).await?.is_none())
        }
        Some(_) => Ok(false),
        // Milvus has completed the segment before, and not begun this one. Keys that have neither prove nothing.
        None => Ok(read_pair(source, name_key(-1)).await?.is_some()),
    }
}

/// Reads exactly this key.
pub(super) async fn read_pair(source: &Source, key: String) -> Result<Option<KeyValue>> {
    let mut found = None;
    let keep = |pair: KeyValue| {
        if pair.key == key.as_bytes() {
            found = Some(pair);
        }
    };
    source.pairs_now(key.as_bytes(), keep).await?;
    Ok(found)
}

async fn has_key(source: &Source, key: String) -> Result<bool> {
    let mut is_there = false;
    source.pairs_now(key.as_bytes(), |_| is_there = true).await?;
    Ok(is_there)
}

async fn read_at(source: &Source, roots: &Roots) -> Result<(LogPositions, (Revision, Revision))> {
    let mut pairs = Vec::new();
    let mut revisions = Vec::new();
    for prefix in LogPositions::prefixes(roots) {
        let read = source.pairs_now(prefix.as_bytes(), |pair| pairs.push((pair.key, pair.value)));
        revisions.push(Revision(read.await?.0));
    }

    let at = |revision: Option<&Revision>| revision.copied().unwrap_or_default();
    Ok((LogPositions::read(roots, pairs), (at(revisions.first()), at(revisions.last()))))
}
