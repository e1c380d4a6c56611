//! Records the segments that Milvus has stored wrongly.

use eyrie_archive::Result;
use eyrie_archive::change::RevisionChanges;
use eyrie_archive::progress::Event;
use eyrie_catalog::limits::COLLECTIONS_NAMED_MAX;
use eyrie_catalog::record::{Collection, SegmentFault, SegmentFaultKind};
use eyrie_catalog::{RecordBody, Revision};
use eyrie_milvus_formats::census::{Census, DoubledSegment, ShrunkSegment};
use eyrie_milvus_formats::ids::{CollectionId, HybridTs, SegmentId};

use super::run::Run;

/// A segment that has the same messages twice, but not yet at the revision `before`.
pub(super) fn describe_doubled(doubled: DoubledSegment, before: Option<Revision>) -> SegmentFault {
    SegmentFault {
        kind: SegmentFaultKind::Doubled,
        collection: Collection { id: doubled.collection.0, name: None },
        segment: doubled.segment.0,
        before,
        skipped_ts: None,
        binlog: Some(doubled.binlog.0),
        forgotten_rows: None,
        mended_at: None,
    }
}

/// A segment that has lost rows, which it still had at the revision `before`.
pub(super) fn describe_shrunk(shrunk: ShrunkSegment, before: Revision) -> SegmentFault {
    SegmentFault {
        kind: SegmentFaultKind::Skipped,
        collection: Collection { id: shrunk.collection.0, name: None },
        segment: shrunk.segment.0,
        before: Some(before),
        skipped_ts: None,
        binlog: None,
        forgotten_rows: Some(shrunk.rows),
        mended_at: None,
    }
}

impl Run<'_> {
    /// Milvus 2.6 names all binlogs of a segment with each flush, so a later one makes up for one that was skipped.
    pub(super) fn find_mended_segments(&mut self, changes: &RevisionChanges) {
        let is_mended = |fault: &&SegmentFault| {
            let Some(time) = fault.skipped_ts.map(HybridTs) else { return false };
            let mut puts = changes.events.iter().filter_map(|event| Some((event.key(), event.value()?)));
            puts.any(|(key, value)| Census::stores_rows_of(key, value, SegmentId(fault.segment), time))
        };
        let mended = self.writer.catalog().current().segment_faults.iter().filter(is_mended);
        self.collections
            .faults
            .extend(mended.map(|fault| SegmentFault { mended_at: Some(changes.revision), ..fault.clone() }));
    }

    /// Records what the change log has shown.
    pub(super) async fn record_segment_faults(&mut self) -> Result<()> {
        if !self.anchored || self.is_state_unknown {
            return Ok(());
        }
        for fault in std::mem::take(&mut self.collections.faults) {
            match fault.mended_at {
                Some(_) => self.writer.append(RecordBody::SegmentFault(fault)).await?,
                None => self.record_segment_fault(fault).await?,
            }
        }
        Ok(())
    }

    /// Records it, unless it is known, or so many others are that it changes nothing.
    pub(super) async fn record_segment_fault(&mut self, mut fault: SegmentFault) -> Result<()> {
        let catalog = self.writer.catalog();
        let line = self.writer.catalog().current();
        // one that a snapshot shows may have been restored with the keys
        let accepted =
            catalog.timelines().flat_map(|earlier| &earlier.accepted_faults).filter(|_| fault.before.is_none());
        let is_known = line.all_segment_faults().chain(accepted).any(|known| known.is_same(&fault));
        if is_known || line.segment_faults.len() >= COLLECTIONS_NAMED_MAX {
            return Ok(());
        }

        // a revision from before the row log would be restored without the rows in question
        let has_queue = self.backup.config.milvus.as_ref().is_some_and(|milvus| milvus.queue.is_some());
        let has_rows =
            |before: &Revision| !has_queue || line.rows.open_log().is_some_and(|log| log.start.from <= *before);
        fault.before = fault.before.filter(has_rows);
        let name = self.collections.census.name(CollectionId(fault.collection.id));
        fault.collection.name = name.filter(|_| self.backup.seal_to.is_empty()).map(str::to_owned);

        self.backup.reporter.report(Event::failed("rows", fault.to_string()));
        self.writer.append(RecordBody::SegmentFault(fault)).await
    }
}
