//! Finds the writes of an ended row log that are neither in Milvus's queue nor flushed.
//!
//! The heads of the log's files count the rows of each collection and second, so this needs no private key.

use std::collections::BTreeMap;

use eyrie_archive::Result;
use eyrie_archive::rows::{RowCount, millis_of};
use eyrie_archive::unguarded::row_files::read_counts;
use eyrie_catalog::UnixMillis;
use eyrie_catalog::record::{ChannelMark, CheckState, Collection, MissingWrites};
use eyrie_catalog::rows::RowLog;
use eyrie_milvus_formats::Roots;
use eyrie_milvus_formats::ids::{CollectionId, HybridTs};
use eyrie_milvus_formats::wal::{Body, LogMessage, LogPositions, StoredSegments, Transactions};
use eyrie_milvus_queues::kind_of_type;
use eyrie_source::queue::earliest_id;

use super::stored_deletes::StoredDeletes;
use super::{CheckResult, CurrentQueue, WriteChecker};

/// Milvus keeps the key of a dropped segment for three hours by default. Later, rows without a segment may have been deleted.
const SEGMENTS_KEPT_MS: u64 = 3 * 3_600_000;

/// Inserted and deleted rows, by collection and second.
type QueuedRows = BTreeMap<(CollectionId, u64), (u64, u64)>;

impl WriteChecker {
    /// Waits until the open log, which has the marks `open`, shows that Milvus has continued.
    pub(crate) async fn check_ended_log(&self, log: &RowLog, open: &[ChannelMark]) -> Result<CheckResult> {
        let ([roots], true) = (&self.instances[..], self.is_queue_followed) else {
            return Ok((CheckState::Waiting, Vec::new()));
        };
        let positions = self.read_positions(roots).await?;
        let Some(mut queue) = self.open_queue(&positions)? else {
            return Ok((CheckState::Waiting, Vec::new()));
        };
        if !lacks_last_read(&mut queue, log).await? {
            return Ok((CheckState::Closed, Vec::new()));
        }
        if !has_continued(&mut queue, log, open).await? {
            return Ok((CheckState::Waiting, Vec::new()));
        }
        let mut queued = count_queued(&mut queue, log.mark.newest_ms).await?;

        let mut missing = Vec::new();
        for (collection, counts) in self.read_unflushed_counts(log).await? {
            let Some(checkpoint) = find_newest_checkpoint(&positions, collection) else { continue };
            let stored =
                self.read_segments(roots, vec![StoredSegments::prefix_of_collection(roots, collection)]).await?;
            let deletes = if log.start.is_streaming { Some(self.read_deletes(roots, collection).await?) } else { None };
            for count in counts {
                if let Some(lost) = find_lost(count, millis_of(checkpoint), &stored, deletes.as_ref(), &mut queued) {
                    lost.add_to(&mut missing);
                }
            }
        }
        Ok((if missing.is_empty() { CheckState::Closed } else { CheckState::Missing }, missing))
    }

    async fn read_deletes(&self, roots: &Roots, collection: CollectionId) -> Result<StoredDeletes> {
        let mut stored = StoredDeletes::default();
        for prefix in StoredDeletes::list_prefixes(roots, collection) {
            self.backup.source.pairs_now(prefix.as_bytes(), |pair| stored.put(roots, &pair.key, &pair.value)).await?;
        }
        Ok(stored)
    }

    /// The writes that Milvus was not known to have flushed when the log ended.
    async fn read_unflushed_counts(&self, log: &RowLog) -> Result<BTreeMap<CollectionId, Vec<RowCount>>> {
        let checkpoint_ms = log.mark.checkpoint_ms;
        let first = log.files.partition_point(|one| one.file.newest_ms < checkpoint_ms);

        let mut counts: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for one in &log.files[first..] {
            for count in read_counts(self.backup.bucket(), &one.file).await? {
                if count.at_ms >= checkpoint_ms {
                    counts.entry(count.collection).or_default().push(count);
                }
            }
        }
        Ok(counts)
    }
}

/// Whether this queue has lost a message that the log has read from it. Before a switch, Milvus flushes everything.
async fn lacks_last_read(queue: &mut CurrentQueue<'_>, log: &RowLog) -> Result<bool> {
    for mark in &log.mark.channels {
        let is_same_queue = kind_of_type(mark.queue.as_ref().unwrap_or(&log.start.queue)) == Some(queue.kind);
        if is_same_queue && mark.time.is_some() && queue.probe(&mark.name).find_last_read(mark).await?.is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether Milvus has written to the queue after the log's end. A restore also replaces the queue, and that is no loss.
async fn has_continued(queue: &mut CurrentQueue<'_>, log: &RowLog, open: &[ChannelMark]) -> Result<bool> {
    let end = log.mark.channels.iter().filter_map(|mark| mark.time).max();
    for mark in open {
        if mark.time > end
            && let Some(last) = queue.probe(&mark.name).find_last_read(mark).await?
            && !last.decode().is_closing_tick()
        {
            return Ok(true);
        }
    }
    Ok(open.is_empty())
}

/// Counts the writes from Milvus's checkpoints up to a time.
async fn count_queued(queue: &mut CurrentQueue<'_>, until_ms: UnixMillis) -> Result<QueuedRows> {
    let mut queued = QueuedRows::new();
    for physical in queue.positions.channels(queue.kind) {
        let mut transactions = Transactions::default();

        let count = |message: &LogMessage<'_>| {
            if millis_of(message.time) > until_ms {
                return message.body == Body::Tick;
            }
            let Some(request) = transactions.push(message, message.body) else { return false };
            for body in &request.messages {
                let (Body::Insert(rows) | Body::Delete(rows)) = body else { continue };
                let (inserts, deletes) =
                    queued.entry((rows.path.collection, request.time.unix_ms() / 1000)).or_default();
                let total = if matches!(body, Body::Insert(_)) { inserts } else { deletes };
                *total = total.saturating_add(rows.count);
            }
            false
        };
        let from = earliest_id(queue.kind, &physical.checkpoints);
        queue.probe(&physical.name).search(from, count).await?;
    }
    Ok(queued)
}

/// `None` for a dropped collection.
fn find_newest_checkpoint(positions: &LogPositions, collection: CollectionId) -> Option<HybridTs> {
    positions.shards.iter().filter(|shard| shard.collection == collection).map(|shard| shard.checkpoint).max()
}

/// The part of these writes that is certainly not flushed, less what it takes from `queued`.
fn find_lost(
    count: RowCount,
    checkpoint_ms: UnixMillis,
    stored: &StoredSegments,
    stored_deletes: Option<&StoredDeletes>,
    queued: &mut QueuedRows,
) -> Option<MissingWrites> {
    let at_ms = count.at_ms.since(UnixMillis(0));
    let second = at_ms / 1000;
    let (queued_inserts, queued_deletes) = queued.entry((count.collection, second)).or_default();
    let subtract = |rows: u64, queued: &mut u64| {
        let rows = rows.saturating_add(count.upserted);
        let found = rows.min(*queued);
        *queued -= found;
        rows - found
    };

    // A Milvus that starts without these writes moves its checkpoint past them, too. So only a segment proves a flush.
    let from = HybridTs::from_unix_ms(at_ms);
    let to = HybridTs::from_unix_ms((second + 1) * 1000);
    let is_too_old = checkpoint_ms.since(count.at_ms) > SEGMENTS_KEPT_MS;
    let may_have_inserts = is_too_old || stored.may_have_rows_of(from, to);
    let may_have_deletes =
        is_too_old || stored_deletes.map_or(count.at_ms <= checkpoint_ms, |deletes| deletes.may_have(from, to));
    let inserts = if may_have_inserts { 0 } else { subtract(count.inserted, queued_inserts) };
    let deletes = if may_have_deletes { 0 } else { subtract(count.deleted, queued_deletes) };

    let collection = Collection { id: count.collection.0, name: None };
    (inserts > 0 || deletes > 0).then_some(MissingWrites { collection, inserts, deletes, from_ms: Some(count.at_ms) })
}
