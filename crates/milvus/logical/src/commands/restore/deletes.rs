//! L0 deletes, which are stored in segments of their own. They are never imported as such: each segment with rows gets
//! those that apply to it.
//!
//! Milvus 2.3 and 3.0 cannot import L0 segments. Milvus 2.6 can, but compacts them in the order of their import, and at
//! the next load skips the deletes that are older than those that a segment has by then.

use std::collections::BTreeMap;

use eyrie_milvus_formats::delete_rule::segment_reaches;
use eyrie_milvus_formats::ids::PartitionId;
use eyrie_milvus_formats::logical::meta::SegmentBackup;
use eyrie_milvus_formats::logical::{Deletes, layout};

use super::Run;
use super::plan::Item;
use crate::Result;

/// The L0 deletes of a collection, by partition and virtual channel. Empty if Milvus has encrypted them.
#[derive(Debug, Default)]
pub(crate) struct L0Deletes(BTreeMap<(i64, String), Deletes>);

impl L0Deletes {
    /// The deletes that may apply to a segment.
    pub(super) fn of(&self, segment: &SegmentBackup) -> impl Iterator<Item = &Deletes> {
        let applicable = self.0.iter().filter(|((partition, channel), _)| reaches(*partition, channel, segment));
        applicable.map(|(_, deletes)| deletes)
    }
}

impl Run<'_> {
    /// Reads all L0 deletes of a collection.
    pub(crate) async fn read_l0_deletes(&self, item: &Item) -> Result<L0Deletes> {
        let mut all = L0Deletes::default();
        if item.key.is_some() {
            return Ok(all);
        }

        for segment in item.l0_segments() {
            let deletes = all.0.entry((segment.partition_id, segment.v_channel.clone())).or_default();
            self.read_delta_logs(item, segment, deletes).await?;
        }
        Ok(all)
    }

    /// Adds the deletes in the delta logs of one segment, up to its time limit.
    pub(super) async fn read_delta_logs(
        &self,
        item: &Item,
        segment: &SegmentBackup,
        deletes: &mut Deletes,
    ) -> Result<()> {
        for log in layout::delta_logs(segment, item.grouping) {
            let bytes = self.read_log(&log).await?;
            deletes.add_log(&bytes, item.until(segment)).map_err(|cause| self.damaged(&log, &cause))?;
        }
        Ok(())
    }
}

/// The L0 segments whose deletes may apply to a segment.
pub(super) fn l0_segments_of<'i>(item: &'i Item, segment: &SegmentBackup) -> impl Iterator<Item = &'i SegmentBackup> {
    item.l0_segments().filter(|l0| reaches(l0.partition_id, &l0.v_channel, segment))
}

/// Whether deletes of this partition and channel may apply to a segment. Old backups do not name channels.
fn reaches(partition: i64, channel: &str, segment: &SegmentBackup) -> bool {
    let shares_channel = channel.is_empty() || segment.v_channel.is_empty() || channel == segment.v_channel;
    shares_channel && segment_reaches(PartitionId(partition), PartitionId(segment.partition_id))
}
