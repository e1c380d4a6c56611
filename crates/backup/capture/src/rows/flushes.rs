//! Compares Milvus's flushes with the inserts that the follower has read.
//!
//! When it replays its queue on a busy machine, Milvus can store rows wrongly. No known change of its metadata prevents
//! that.
//!
//! - 2.3.5: a data node that lists its channels just after their assignment starts each of them twice. If it flushes
//!   between the starts, as it does for rows older than ten minutes, it stores the rows twice.
//! - 2.6.0 to 2.6.13: a streaming node abandons a flush, but advances its checkpoint. By Milvus's source, another flush
//!   makes up for that, unless the skipped flush was the last of its segment, as it is after a restore.
//!
//! A skipped flush of inserts that the follower has not read shows only in Milvus's log: `skip sync and start to drop`.

use eyrie_archive::wording::plural;
use eyrie_catalog::record::{Collection, SegmentFault, SegmentFaultKind, UnseenRows};
use eyrie_catalog::{RecordBody, Revision, UnixMillis};
use eyrie_milvus_formats::census::Census;
use eyrie_milvus_formats::ids::{FieldId, HybridTs, SegmentPath};
use eyrie_milvus_formats::{Key, LogKind};

use super::keys::read_pair;
use super::{Failure, Follower};

impl Follower {
    /// Rows that Milvus has flushed must have passed through the queue. If some have not, no round counts until they arrive,
    /// or until later inserts show that the queue is in use; a new log then begins.
    pub(super) fn check_flushed_rows(&mut self) -> Result<(), Failure> {
        let (Some(log), Some(positions)) = (&mut self.log, &self.positions) else { return Ok(()) };
        log.mark.unseen.take_if(|unseen| unseen.count == 0);
        if log.mark.unseen.is_none() {
            let compared = std::mem::take(&mut self.flushed).into_values().filter_map(|flushed| {
                let shard = positions.keys.shards.iter().find(|shard| shard.channel == flushed.shard);
                let channel = shard.and_then(|shard| log.mark.channels.iter().find(|mark| mark.name == shard.physical));
                log.seen.find_unseen(&flushed, channel)
            });
            if let Some(oldest) = compared.min_by_key(|unseen| unseen.from_ms) {
                log.withdraw_after(UnixMillis(oldest.from_ms.0 - 1));
                log.mark.unseen = Some(Box::new(oldest));
            }
        }

        let Some(unseen) = log.mark.unseen.clone() else { return Ok(()) };
        let UnseenRows { channel, segment, count, from_ms, .. } = &*unseen;
        let cause = format!(
            "Milvus has flushed {} that the backup never saw in the message queue (segment {segment}, written from {from_ms} on)",
            plural(*count, "row")
        );
        if log.seen.has_passed(&unseen) || positions.channel(channel).is_none() {
            return Err(Failure::Lost(cause));
        }
        Err(Failure::Unproven(format!(
            "{cause}. Flushed rows are still archived. Check that `milvus.queue` points to the queue of this Milvus, \
             and not to a copy. If the setting is correct, the next insert into that collection begins a new row log"
        )))
    }

    /// Has each segment recorded whose inserts a checkpoint has passed without a flush. While the source does not respond,
    /// that waits for a later round.
    pub(super) async fn check_flushes(&mut self) -> Result<(), Failure> {
        let (Some(log), Some(positions)) = (&mut self.log, &self.positions) else { return Ok(()) };
        let (revision, _) = positions.revisions;
        if self.flushes_checked_at == Some(revision) {
            return Ok(());
        }

        for (path, checkpoint) in log.inserts.list_passed(&positions.keys) {
            let key = Key::Segment(path).print(&self.roots);
            let Ok(pair) = read_pair(&self.backup.source, key).await else { return Ok(()) };
            let value = pair.map(|pair| pair.value);

            if let Some(time) = self.log.as_mut().and_then(|log| log.inserts.settle(path, checkpoint, value.as_deref()))
            {
                let fault = SegmentFault {
                    kind: SegmentFaultKind::Skipped,
                    collection: Collection { id: path.collection.0, name: None },
                    segment: path.segment.0,
                    before: self.find_revision_before_skip(path, time).await,
                    skipped_ts: Some(time.0),
                    binlog: None,
                    forgotten_rows: None,
                    mended_at: None,
                };
                self.send(RecordBody::SegmentFault(fault)).await.map_err(Failure::Fatal)?;
            }
        }
        self.flushes_checked_at = Some(revision);
        Ok(())
    }

    /// A revision from which the skipped insert is replayed. A flush of later rows hides it, even before the checkpoint moves.
    async fn find_revision_before_skip(&mut self, path: SegmentPath, skipped: HybridTs) -> Option<Revision> {
        let checked = self.flushes_checked_at?;
        let key = Key::Logs(LogKind::Insert, path, FieldId(0)).print(&self.roots);
        let binlogs = read_pair(&self.backup.source, key).await.ok()?;
        let hiding = binlogs.filter(|pair| Census::begins_after(&pair.value, skipped));
        Some(hiding.map_or(checked, |pair| checked.min(Revision(pair.create_revision).before())))
    }
}
