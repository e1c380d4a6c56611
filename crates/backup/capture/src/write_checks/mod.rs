//! Finds out whether Milvus has writes that only its queue had: after a restore, and after a loss of the queue.
//!
//! A check reads the source and the queue, and keeps no state. So any later process can repeat it.

mod ended_log;
mod replay;
mod stored_deletes;

use eyrie_archive::Result;
use eyrie_catalog::record::{CheckState, MissingWrites};
use eyrie_milvus_formats::wal::{LogPositions, StoredSegments};
use eyrie_milvus_formats::{QueueKind, Roots};
use eyrie_milvus_queues::{Channel, Queue, QueueReader};
use eyrie_source::milvus_bucket::MilvusBucket;
use eyrie_source::queue::{Probe, locate_queue};

use crate::rows::read_positions;
use crate::snapshot::BackupJob;

/// Looks for the evidence.
pub(crate) struct WriteChecker {
    pub(crate) backup: BackupJob,
    /// The Milvus instances that are backed up.
    pub(crate) instances: Vec<Roots>,
    /// Whether the row log grows. Otherwise, the configured queue may not be Milvus's, and proves nothing.
    pub(crate) is_queue_followed: bool,
}

/// The queue that Milvus uses now.
struct CurrentQueue<'p> {
    reader: Box<dyn QueueReader>,
    kind: QueueKind,
    positions: &'p LogPositions,
}

/// The new state of a check, with the missing writes.
pub(crate) type CheckResult = (CheckState, Vec<MissingWrites>);

impl WriteChecker {
    async fn read_positions(&self, roots: &Roots) -> Result<LogPositions> {
        let configured = self.backup.config.milvus.as_ref().and_then(|section| section.queue.as_ref());
        let expects_woodpecker = configured.is_some_and(|queue| queue.kind() == QueueKind::Woodpecker);
        Ok(read_positions(&self.backup.source, roots, expects_woodpecker).await?.0)
    }

    async fn read_segments(&self, roots: &Roots, prefixes: Vec<String>) -> Result<StoredSegments> {
        let mut stored = StoredSegments::default();
        for prefix in prefixes {
            self.backup.source.pairs_now(prefix.as_bytes(), |pair| stored.put(roots, &pair.key, &pair.value)).await?;
        }
        Ok(stored)
    }

    /// Opens the queue that Milvus uses now, if it is known.
    fn open_queue<'p>(&self, positions: &'p LogPositions) -> Result<Option<CurrentQueue<'p>>> {
        let Some(section) = &self.backup.config.milvus else { return Ok(None) };
        let (Some(configured), true) = (&section.queue, self.is_queue_followed) else { return Ok(None) };

        let kind = positions.newest_kind().unwrap_or(configured.kind());
        let bucket = self.backup.milvus.as_ref().map(MilvusBucket::with_root);
        let reader = Queue::new(&locate_queue(section, kind)?, bucket)?.reader();
        Ok(Some(CurrentQueue { reader, kind, positions }))
    }
}

impl CurrentQueue<'_> {
    fn probe(&mut self, channel: &str) -> Probe<'_> {
        Probe { reader: &mut *self.reader, kind: self.kind, channel: Channel::of(self.positions, channel) }
    }
}
