//! Asks Milvus for the segments of a collection, until its list has all rows.
//!
//! Milvus makes that list in several steps. If a compaction ends between them, the list has neither the old segments
//! nor the new one, and nothing in it tells so.

use std::collections::BTreeSet;

use eyrie_api::milvus::PersistentSegmentInfo;
use eyrie_milvus_client::milvus::poll_backoff;
use eyrie_milvus_formats::logical::CollectionName;
use eyrie_milvus_formats::value::SegmentState;
use tokio::time::Instant;

use super::Run;
use crate::limits::FLUSH_LIMIT;
use crate::{Error, ErrorKind, Result};

/// States that a segment soon leaves: its flush or compaction is being completed, or a compaction has replaced it.
const PASSING: [SegmentState; 2] = [SegmentState::Flushing, SegmentState::Dropped];

impl Run<'_> {
    /// The segments that together have all flushed rows.
    pub(super) async fn list_all_flushed(&self, name: &CollectionName) -> Result<Vec<PersistentSegmentInfo>> {
        let began = Instant::now();
        let mut backoff = poll_backoff();
        let mut earlier = self.milvus.list_segments(name).await?;
        loop {
            let later = self.milvus.list_segments(name).await?;
            if is_complete(&earlier, &later) {
                return Ok(keep_flushed(later));
            }

            if began.elapsed() > FLUSH_LIMIT {
                let seconds = FLUSH_LIMIT.as_secs();
                let what = format!("Milvus did not stop flushing or compacting segments of {name} within {seconds} s");
                let next = "check Milvus's data nodes, then run again; or back up everything with eyrie backup";
                return Err(Error::new(ErrorKind::Unavailable, what).advise(next));
            }
            tokio::time::sleep(backoff.next_pause()).await;
            earlier = later;
        }
    }
}

/// Whether the later of two lists has all rows: no segment is between two states, and no compaction has removed one.
/// New segments do not matter, so a collection that takes writes all the time can be listed.
fn is_complete(earlier: &[PersistentSegmentInfo], later: &[PersistentSegmentInfo]) -> bool {
    let listed: BTreeSet<i64> = later.iter().map(|info| info.segment_id).collect();
    earlier.iter().all(|info| listed.contains(&info.segment_id))
        && !later.iter().any(|info| PASSING.contains(&SegmentState::from_number(info.state)))
}

/// The segments whose rows are in object storage.
pub(super) fn keep_flushed(mut infos: Vec<PersistentSegmentInfo>) -> Vec<PersistentSegmentInfo> {
    infos.retain(|info| SegmentState::from_number(info.state) == SegmentState::Flushed);
    infos
}
