//! L0 deletes, which are stored in separate segments. Where Milvus can't import those, each segment gets the L0 deletes
//! that may apply to it, in addition to its own.

use eyrie_milvus::logical::layout;
use eyrie_milvus::logical::meta::{ALL_PARTITIONS, SegmentBackup};
use futures::{StreamExt, TryStreamExt};

use super::import::REST_IMPORTS;
use super::plan::Item;
use super::{Origin, Run};
use crate::Result;
use crate::client::milvus::Version;

/// Since this version, Milvus rejects imports of L0 deletes by default.
const NO_DELETES_ALONE: Version = Version(3, 0, 0);

/// An L0 delta log: its key in the backup and its length.
pub(super) type Delete = (String, u64);

impl Run<'_> {
    /// Whether L0 deletes are merged into the segments.
    pub(super) fn merges_deletes(&self) -> bool {
        let version = self.milvus.version();
        matches!(self.origin, Origin::Backup(..)) && !(REST_IMPORTS..NO_DELETES_ALONE).contains(&version)
    }

    /// The L0 delta logs that may apply to a segment: those of its channel, if known, and of its partition or all
    /// partitions.
    pub(super) fn deletes_for(&self, item: &Item, segment: &SegmentBackup) -> Vec<Delete> {
        if !self.merges_deletes() || segment.is_l0 {
            return Vec::new();
        }
        let one_channel = |other: &SegmentBackup| {
            let known = !other.v_channel.is_empty() && !segment.v_channel.is_empty();
            !known || other.v_channel == segment.v_channel
        };
        let meant = item
            .l0_segments()
            .map(|(_, other)| other)
            .filter(|other| one_channel(other) && [ALL_PARTITIONS, segment.partition_id].contains(&other.partition_id));
        meant.flat_map(|other| layout::logs(other, item.grouping)).collect()
    }

    /// Copies these delta logs and the segment's own into one folder in Milvus's storage; returns its path for Milvus.
    pub(super) async fn merged(&self, item: &Item, segment: &SegmentBackup, more: Vec<Delete>) -> Result<String> {
        let folder = format!("{}/{}", self.temporary(item), layout::delta_folder(segment, item.grouping));
        let own = layout::logs(segment, item.grouping).into_iter().filter(|(key, _)| key.contains("/delta_log/"));
        // Milvus requires numeric names; the values do not matter.
        let copies = futures::stream::iter(own.chain(more).zip(1..)).map(|((key, len), number)| {
            let to = format!("{folder}{number}");
            async move { self.copy_log(&key, len, &to).await }
        });
        copies.buffer_unordered(self.settings.concurrency.copies).try_collect::<()>().await?;
        Ok(self.settings.storage.for_milvus(&folder))
    }
}
