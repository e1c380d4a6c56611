//! The receipt that a restore leaves among the restored keys, and by which the backup recognizes its result.

use std::collections::BTreeMap;

use eyrie_archive::point_in_time::format_at;
use eyrie_archive::{RequestedPoint, Result};
use eyrie_catalog::record::NamedPoint;
use eyrie_catalog::{Catalog, EndBound, PointInTime, Revision, Scope, Timeline, TimelineId, UnixMillis};
use eyrie_milvus_formats::wal::ReplayedShard;
use serde::{Deserialize, Serialize};

use crate::etcd::{DownloadedSnapshot, Source};
use crate::limits::{RECEIPT_READ_LIMIT, RESTORED_REVISION_JUMP};

/// The receipt's key. It is outside of Milvus's root path.
pub const RECEIPT_KEY: &[u8] = b"__eyrie/restore-receipt";

/// What a store was restored from. It has no time and no random part, since all members must get the same keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReceipt {
    /// As [`Catalog::origin`].
    pub archive: String,
    /// The restored timeline.
    pub timeline: TimelineId,
    /// The restored revision.
    pub revision: Revision,
    /// The revision at which the restored store begins.
    pub first_revision: Revision,
    /// What the restore has put into the queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replay: Option<ReplaySummary>,
}

/// The writes that a restore has put into Milvus's queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplaySummary {
    /// The time that was asked for, if the point in time was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until_ms: Option<UnixMillis>,
    /// The last millisecond of the replay, by Milvus's clock.
    pub end_ms: u64,
    /// By physical channel.
    pub channels: BTreeMap<String, Vec<ReplayedShard>>,
}

/// Whether the source shows in time that it has a receipt that [is new](RestoreReceipt::is_new).
pub async fn has_new_receipt(source: &Source, catalog: &Catalog) -> bool {
    let read = tokio::time::timeout(RECEIPT_READ_LIMIT, RestoreReceipt::read(source)).await;
    matches!(read, Ok(Ok(Some(receipt))) if receipt.is_new(catalog))
}

impl RestoreReceipt {
    /// The value of its key.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a receipt can always be serialized")
    }

    /// The receipt that the source has now.
    ///
    /// # Errors
    /// The source can't be read.
    pub async fn read(source: &Source) -> Result<Option<Self>> {
        Ok(Self::read_with_revision(source).await?.0)
    }

    /// Like `read`, but with the source's revision.
    ///
    /// # Errors
    /// The source can't be read.
    pub async fn read_with_revision(source: &Source) -> Result<(Option<Self>, Revision)> {
        let mut pairs = Vec::new();
        let revision = source.pairs_now(RECEIPT_KEY, |pair| pairs.push(pair)).await?;
        let pair = pairs.iter().find(|pair| pair.key == RECEIPT_KEY);
        Ok((pair.and_then(|pair| Self::decode(&pair.value, revision)), revision))
    }

    /// The receipt in a full snapshot.
    ///
    /// # Errors
    /// The temporary file can't be read.
    pub fn find_in(snapshot: &DownloadedSnapshot) -> Result<Option<Self>> {
        let mut receipt = None;
        if snapshot.milvus.count() > 0 {
            snapshot.history(|changes| {
                if let Some(event) = changes.events.iter().rfind(|event| event.key()[..] == *RECEIPT_KEY) {
                    receipt = event.value().and_then(|value| Self::decode(value, snapshot.revision));
                }
            })?;
        }
        Ok(receipt)
    }

    /// Whether the restore has read this archive, or a replica of it.
    pub fn is_from(&self, catalog: &Catalog) -> bool {
        self.archive == catalog.origin().to_string()
    }

    /// Whether the receipt explains a replaced source. A restore raises the revision above all archived ones, so the first
    /// backup of its result uses the receipt up. With a `--bump-revision` that stays below them, the receipt is never
    /// new, and the agent reports a broken history.
    pub fn is_new(&self, catalog: &Catalog) -> bool {
        let mut archived = catalog.timelines().filter_map(Timeline::newest_revision);
        self.is_from(catalog) && archived.all(|revision| revision < self.first_revision)
    }

    /// The point in time that gives the replayed writes again. The receipt cannot name it: whether that is `latest` changes
    /// while the archive grows.
    pub fn name_point(&self, catalog: &Catalog) -> NamedPoint {
        let Self { timeline, revision, .. } = *self;
        let resolve = |at| catalog.resolve(RequestedPoint::named(at, Some(timeline)).with_scope(Scope::Everything));
        let end = resolve(PointInTime::Latest).map(|point| point.stop);
        let is_latest = matches!(end, Ok(EndBound::Revision(last)) if last <= revision);

        let at = match self.replay.as_ref().and_then(|replay| replay.until_ms) {
            Some(until_ms) if resolve(PointInTime::Time(until_ms)).is_ok() => PointInTime::Time(until_ms),
            // only a hold still reaches that time
            Some(until_ms) => {
                let mut holds = catalog.holds().map(|hold| hold.held);
                let point = (timeline, revision, Some(until_ms));
                let held = holds.find(|held| (held.timeline, held.revision, held.until_ms) == point);
                held.map_or(PointInTime::Time(until_ms), |held| PointInTime::Held(held.label))
            }
            // as a revision, it may lose the writes after the next revision
            None if is_latest => PointInTime::Latest,
            None => PointInTime::Revision(revision),
        };
        NamedPoint { timeline, revision, at: format_at(at) }
    }

    /// `None` also for a receipt that was only copied along with other keys, which the store's revision shows.
    fn decode(value: &[u8], store_revision: Revision) -> Option<Self> {
        let receipt: Self = serde_json::from_slice(value).ok()?;
        let growth = store_revision.0.saturating_sub(receipt.first_revision.0);
        (0..RESTORED_REVISION_JUMP).contains(&growth).then_some(receipt)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: &str = concat!(
        r#"{"archive":"a","timeline":1,"revision":7,"first_revision":1100000000,"replay":{"until_ms":9,"end_ms":9,"#,
        r#""channels":{"dml_0":[{"collection":1,"inserts":4,"deletes":0,"newest_ts":8,"segments":[{"path":"#,
        r#"{"collection":1,"partition":2,"segment":3},"rows":4,"newest_ts":8}]}]}}}"#
    );

    #[test]
    fn a_stored_receipt_counts_only_in_the_store_that_it_was_written_for() {
        let decode = |revision| RestoreReceipt::decode(STORED.as_bytes(), Revision(revision));
        assert_eq!(decode(1_100_000_050).unwrap().encode(), STORED.as_bytes());
        assert_eq!((decode(50), decode(2_200_000_000)), (None, None));
    }
}
