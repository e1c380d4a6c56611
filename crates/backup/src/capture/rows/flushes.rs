//! Compares Milvus's flushes with the inserts that the follower has read.

use eyrie_archive::RecordBody;
use eyrie_archive::record::{Collection, SegmentFault, SegmentFaultKind};
use eyrie_milvus::Key;

use super::{Failure, Follower};

impl Follower {
    /// Has each segment recorded whose inserts a checkpoint has passed without a flush. While the source does not respond,
    /// that waits for a later round.
    pub(super) async fn check_flushes(&mut self) -> Result<(), Failure> {
        let (Some(log), Some(positions)) = (&mut self.log, &self.positions) else { return Ok(()) };
        let (revision, _) = positions.revisions;
        if self.flushes_checked_at == Some(revision) {
            return Ok(());
        }

        for (path, checkpoint) in log.inserts.list_passed(&positions.keys) {
            let (key, mut value) = (Key::Segment(path).print(&self.roots), None);
            let read = self.backup.source.pairs_now(key.as_bytes(), |pair| {
                if pair.key == key.as_bytes() {
                    value = Some(pair.value);
                }
            });
            if read.await.is_err() {
                return Ok(());
            }

            if let Some(time) = self.log.as_mut().and_then(|log| log.inserts.settle(path, checkpoint, value.as_deref()))
            {
                let fault = SegmentFault {
                    kind: SegmentFaultKind::Skipped,
                    collection: Collection { id: path.collection.0, name: None },
                    segment: path.segment.0,
                    before: self.flushes_checked_at,
                    skipped_ts: Some(time.0),
                    binlog: None,
                    mended_at: None,
                };
                self.send(RecordBody::SegmentFault(fault)).await.map_err(Failure::Fatal)?;
            }
        }
        self.flushes_checked_at = Some(revision);
        Ok(())
    }
}
