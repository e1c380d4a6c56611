//! Puts small change-log segments into their records, so that a second of changes costs one request.
//!
//! They stay there only until their interval is merged. Those that no merge replaces get their files afterwards.

use std::time::Instant;

use bytes::Bytes;
use eyrie_archive::Result;
use eyrie_archive::unguarded::upload::{self, Packed};
use eyrie_catalog::names::Encoding;
use eyrie_catalog::record::{Inline, Segment, TailStored};
use eyrie_catalog::{Catalog, Revision, StoredPath, TimelineId};
use eyrie_object_storage::bucket::Bucket;
use eyrie_object_storage::crypto::Recipients;
use futures::{StreamExt, TryStreamExt};

use crate::limits::{FILES_AFTER_PAUSE, INLINE_LEN_MAX, INLINE_PAUSE, INLINE_STORED_AT_ONCE};

/// Counts the segments that have followed each other closely.
#[derive(Debug, Default)]
pub(super) struct Streak {
    segments: u32,
    last_at: Option<Instant>,
}

/// Inline segments of one timeline that need files.
pub(super) struct Leftovers {
    timeline: TimelineId,
    segments: Vec<Segment>,
}

impl Streak {
    /// Counts a segment, and returns whether changes keep arriving. An isolated change gets a file at once.
    pub(super) fn add(&mut self, now: Instant) -> bool {
        let continues = self.last_at.replace(now).is_some_and(|at| now - at < INLINE_PAUSE);
        self.segments = if continues { self.segments.saturating_add(1) } else { 1 };
        self.segments > FILES_AFTER_PAUSE
    }
}

impl Leftovers {
    /// Finds inline segments. Those from the position `merged_from` on are left to a merge.
    pub(super) fn find(catalog: &Catalog, merged_from: Option<(TimelineId, Revision)>) -> Option<Self> {
        catalog.timelines().find_map(|line| {
            let is_left = |segment: &&Segment| {
                segment.inline.is_some() && merged_from.is_none_or(|from| (line.id, segment.first) < from)
            };
            let left = line.tail.values().map(|piece| &piece.segment).filter(is_left);
            let segments: Vec<Segment> = left.take(INLINE_STORED_AT_ONCE).cloned().collect();
            (!segments.is_empty()).then_some(Self { timeline: line.id, segments })
        })
    }

    /// Writes their files, and returns what to record.
    pub(super) async fn store(self, bucket: Bucket) -> Result<TailStored> {
        let stored =
            TailStored { timeline: self.timeline, segments: self.segments.iter().map(|one| one.first).collect() };
        let writes: Vec<_> = self.segments.into_iter().map(|segment| write_file(bucket.clone(), segment)).collect();
        futures::stream::iter(writes).buffer_unordered(bucket.parallel()).try_collect::<()>().await?;
        Ok(stored)
    }
}

/// Encodes a segment as its file would be. Returns the bytes if they fit into a record, and uploads them otherwise.
pub(super) async fn encode_or_upload(
    bucket: &Bucket,
    to: &Recipients,
    name: impl FnOnce(Encoding) -> Result<StoredPath, eyrie_catalog::Error>,
    plain: Bytes,
) -> Result<(Packed, Option<Inline>)> {
    let memory = Bucket::memory();
    let packed = upload::bytes(&memory, to, name, plain).await?;
    let bytes = memory.read(packed.stored.path.as_str()).await?;
    if packed.stored.len <= INLINE_LEN_MAX {
        return Ok((packed, Some(Inline::new(&bytes))));
    }
    bucket.put(packed.stored.path.as_str(), bytes).await?;
    Ok((packed, None))
}

async fn write_file(bucket: Bucket, segment: Segment) -> Result<()> {
    let Some(inline) = segment.inline else { return Ok(()) };
    Ok(bucket.put(segment.stored.path.as_str(), inline.bytes().to_vec()).await?)
}
