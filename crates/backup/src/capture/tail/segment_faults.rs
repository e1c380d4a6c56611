//! Records the segments that Milvus has stored wrongly.

use eyrie_archive::limits::COLLECTIONS_NAMED_MAX;
use eyrie_archive::record::{Collection, SegmentFault, SegmentFaultKind};
use eyrie_archive::{RecordBody, Revision};
use eyrie_milvus::ids::{CollectionId, SegmentId};

use super::run::Run;
use crate::Result;
use crate::progress::Event;

/// A segment that has the same messages twice, but not yet at the revision `before`.
pub(super) fn describe_doubled(
    (collection, segment): (CollectionId, SegmentId),
    before: Option<Revision>,
) -> SegmentFault {
    let collection = Collection { id: collection.0, name: None };
    SegmentFault { kind: SegmentFaultKind::Doubled, collection, segment: segment.0, before }
}

impl Run<'_> {
    /// Records those that the change log has shown.
    pub(super) async fn record_doubled_segments(&mut self) -> Result<()> {
        if !self.anchored || self.is_state_unknown {
            return Ok(());
        }
        for fault in std::mem::take(&mut self.collections.doubled) {
            self.record_segment_fault(fault).await?;
        }
        Ok(())
    }

    /// Records it, unless it is known, or so many others are that it changes nothing.
    pub(super) async fn record_segment_fault(&mut self, mut fault: SegmentFault) -> Result<()> {
        let line = self.writer.catalog().current();
        let is_known = line.segment_faults.iter().chain(&line.accepted_faults).any(|known| known.is_same(&fault));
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
