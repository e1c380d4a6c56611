//! Saves records while Milvus is idle: its clock and checkpoints wait longer, and the row log's mark travels with them.
//!
//! The archive never claims what waits here. It is up to date until its last record, as always.

use std::time::Instant;

use eyrie_archive::Result;
use eyrie_archive::change::{Event, RevisionChanges};
use eyrie_catalog::RecordBody;
use eyrie_catalog::record::{RowMark, RowsCut};

use super::run::Run;

/// Whether a revision only advances Milvus's clocks, or its positions in the message queue.
pub(super) fn is_idle_change(changes: &RevisionChanges) -> bool {
    changes.events.iter().all(|event| {
        let Event::Put { key, version, .. } = event else { return false };
        *version > 1 && str::from_utf8(key).is_ok_and(is_clock_or_checkpoint)
    })
}

fn is_clock_or_checkpoint(key: &str) -> bool {
    key.ends_with("/gid/timestamp")
        || key.ends_with("/gid/idTimestamp")
        || key.contains("/datacoord-meta/channel-cp/")
        || key.contains("/streamingnode-meta/") && key.ends_with("/consume-checkpoint")
}

impl Run<'_> {
    /// Ends an idle period if anything waits for the change log.
    pub(super) fn end_idle_if_awaited(&mut self, now: Instant) {
        let line = self.writer.catalog().current();
        let awaits_full = self.full_wanted || self.is_taking_full();
        let awaits_objects = line.source.objects && line.mirrored_to < line.tail_head;
        if !self.may_combine_records() || awaits_full || awaits_objects || self.unresponsive.is_failing() {
            self.batcher.note_activity(now);
        }
    }

    /// Whether a record may contain a segment or a further mark. `take` writes too few records to gain from it.
    pub(super) fn may_combine_records(&self) -> bool {
        self.goal.is_none()
    }

    /// Whether a record of the row log says only that nothing was written, so that it can wait for the next segment.
    pub(super) fn is_renewal(&self, cut: &RowsCut) -> bool {
        let rows = &self.writer.catalog().current().rows;
        let Some(known) = rows.open_log().filter(|log| log.start == cut.log).map(|log| &log.mark) else { return false };
        let channels = |mark: &RowMark| mark.channels.iter().map(|one| one.name.clone()).collect::<Vec<_>>();

        // a restore lacks the newest writes until a recorded mark has passed them
        let is_settled = known.until_ms.0 > 0 && known.newest_ms <= known.complete_ms && rows.stopped.is_none();
        let is_same = (known.parts, known.needs) == (cut.mark.parts, cut.mark.needs);
        self.may_combine_records()
            && cut.file.is_none()
            && is_settled
            && is_same
            && known.until_ms >= *self.rows.awaited_ms.borrow()
            && channels(known) == channels(&cut.mark)
    }

    /// Records the waiting mark by itself, unless a segment is about to take it along.
    pub(super) async fn record_renewal_if_due(&mut self, now: Instant) -> Result<()> {
        if self.storing.is_some() || self.batcher.weight() > 0 || self.batcher.is_idle(now) {
            return Ok(());
        }
        self.record_renewal().await
    }

    pub(super) async fn record_renewal(&mut self) -> Result<()> {
        let Some(renewal) = self.rows.renewal.take() else { return Ok(()) };
        self.writer.append(RecordBody::RowsCut(renewal)).await
    }
}
